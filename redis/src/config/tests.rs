//! The promises of the option table and of the layers above it.

use super::*;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;

fn words<'a>(list: &'a [&'a str]) -> impl Iterator<Item = OsString> + 'a {
    std::iter::once("neokv").chain(list.iter().copied()).map(OsString::from)
}

fn pairs<'a>(list: &'a [(&'a str, &'a str)]) -> impl Iterator<Item = (OsString, OsString)> + 'a {
    list.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)))
}

fn serve(flags: &[&str], environment: &[(&str, &str)]) -> Result<Settings, ConfigError> {
    match load(words(flags), pairs(environment))? {
        Request::Serve(settings) => Ok(settings),
        Request::PrintConfig(_) => panic!("expected to serve"),
    }
}

/// A configuration file that lives as long as the returned directory.
fn file(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().expect("temporary directory");
    let path = dir.path().join("neokv.toml");
    std::fs::write(&path, text).expect("write");
    let path = path.to_str().expect("UTF-8").to_owned();
    (dir, path)
}

#[test]
fn every_default_is_allowed_and_typed() {
    let settings = defaults().expect("the table is consistent");
    assert_eq!(settings.list.len(), Program::Neokv.options().count());
    assert!(settings.list.iter().all(|setting| setting.source == Source::Default));
    let config = settings.config;
    assert_eq!((config.port, config.sync, config.cluster_mode), (Some(16379), Sync::Always, false));
    assert_eq!(config.bind, [IpAddr::from([127, 0, 0, 1])]);
    assert_eq!(config.proto_max_bulk_len, 512 << 20);
    assert_eq!(config.metrics_bind, None);
    assert_eq!(settings.notes, Vec::<String>::new());
}

#[test]
fn names_are_unique_in_every_place() {
    for names in [
        OPTIONS.iter().map(|option| option.name.to_owned()).collect::<Vec<_>>(),
        OPTIONS.iter().map(ConfigOption::env).collect(),
        OPTIONS.iter().map(ConfigOption::toml).collect(),
        OPTIONS.iter().map(|option| option.config_get.to_owned()).collect(),
    ] {
        let distinct: BTreeSet<&String> = names.iter().collect();
        assert_eq!(distinct.len(), names.len(), "{names:?}");
    }
    let port = OPTIONS.iter().find(|option| option.name == "max-args").expect("exists");
    assert_eq!((port.env().as_str(), port.toml().as_str()), ("NEOKV_MAX_ARGS", "limits.max-args"));
}

#[test]
fn the_first_layer_that_speaks_wins() {
    let (_dir, path) = file("[network]\nport = 3\nmaxclients = 3\ntimeout = 3\n");
    let environment = [
        ("NEOKV_PORT", "2"),
        ("NEOKV_MAXCLIENTS", "2"),
        ("NEOKV_CONFIG", path.as_str()),
        ("PORT", "9"),
    ];
    let settings = serve(&["--port", "1"], &environment).expect("loads");
    let config = &settings.config;
    assert_eq!((config.port, config.maxclients, config.timeout.as_secs()), (Some(1), 2, 3));
    let source = |name: &str| {
        settings
            .list
            .iter()
            .find(|setting| setting.option.name == name)
            .map(|setting| setting.source.to_string())
    };
    assert_eq!(source("port").as_deref(), Some("flag --port"));
    assert_eq!(source("maxclients").as_deref(), Some("environment variable NEOKV_MAXCLIENTS"));
    assert_eq!(source("timeout"), Some(format!("configuration file {path}, key network.timeout")));
    assert_eq!(source("dir").as_deref(), Some("default"));
}

#[test]
fn the_flag_names_the_file_before_the_environment_does() {
    let (_first, flag) = file("[network]\nport = 1\n");
    let (_second, variable) = file("[network]\nport = 2\n");
    let settings = serve(&["--config", &flag], &[("NEOKV_CONFIG", &variable)]).expect("loads");
    assert_eq!(settings.config.port, Some(1));
}

#[test]
fn flags_stand_alone_or_take_a_word() {
    assert!(serve(&["--cluster-mode"], &[]).expect("loads").config.cluster_mode);
    assert!(!serve(&["--cluster-mode=no"], &[]).expect("loads").config.cluster_mode);
    assert!(serve(&[], &[("NEOKV_CLUSTER_MODE", "on")]).expect("loads").config.cluster_mode);
    let config = serve_store(&["--proxy", "--cluster-mode", "no"]).expect("loads").config;
    assert_eq!((config.proxy, config.cluster_mode), (true, false));
    let error = serve(&["--cluster-mode", "maybe"], &[]).expect_err("no boolean").to_string();
    assert!(error.contains("invalid value 'maybe' for cluster-mode"), "{error}");
}

#[test]
fn toml_values_keep_their_natural_types() {
    let (_dir, path) = file(
        "[network]\nbind = [\"127.0.0.1\", \"::1\"]\ncluster-mode = true\n\
         [storage]\nsync = \"everysec\"\n\
         block-cache = \"2mb\"\n",
    );
    let config = serve(&["--config", &path], &[]).expect("loads").config;
    assert_eq!(config.bind.len(), 2);
    assert!(config.cluster_mode);
    assert_eq!((config.sync, config.block_cache), (Sync::EverySec, 2 << 20));
}

#[test]
fn the_plain_port_is_off_only_beside_one_for_tls() {
    let config = serve(&["--port", "off", "--redis-tls-port", "7"], &[]).expect("loads").config;
    assert_eq!((config.port, config.redis_tls_port), (None, Some(7)));
    let error = serve(&[], &[("NEOKV_PORT", "off")]).expect_err("no port").to_string();
    assert!(error.starts_with("error: invalid value 'off' for port\n"), "{error}");
    assert!(error.contains("where: environment variable NEOKV_PORT\n"), "{error}");
}

#[test]
fn an_error_names_the_place_and_what_is_allowed() {
    let error = serve(&["--port", "70000"], &[]).expect_err("out of range").to_string();
    assert_eq!(
        error,
        "error: invalid value '70000' for port\n  where: flag --port\n  \
         allowed: a whole number from 0 to 65535, or off\n  \
         try: see --help for a description of this option"
    );
    let error = serve(&[], &[("NEOKV_SYNC", "often")]).expect_err("no such word").to_string();
    assert!(
        error.contains("where: environment variable NEOKV_SYNC\n  allowed: always, everysec, no\n"),
        "{error}"
    );
    let (_dir, path) = file("[network]\nbind = \"nowhere\"\n");
    let error = serve(&["--config", &path], &[]).expect_err("no address").to_string();
    assert!(
        error.contains(&format!("where: configuration file {path}, key network.bind\n")),
        "{error}"
    );
}

#[test]
fn unknown_keys_are_refused_with_a_suggestion() {
    for (text, key, hint) in [
        ("[network]\nprot = 1\n", "network.prot", "did you mean 'network.port'?"),
        ("port = 1\n", "port", "did you mean 'network.port'?"),
        ("[storage]\nmaxclients = 1\n", "storage.maxclients", "did you mean 'network.maxclients'?"),
        ("[elsewhere]\nxyzzyplugh = 1\n", "elsewhere.xyzzyplugh", "remove the key"),
    ] {
        let (_dir, path) = file(text);
        let error = serve(&["--config", &path], &[]).expect_err("unknown").to_string();
        assert!(error.starts_with(&format!("error: unknown key '{key}'\n")), "{error}");
        assert!(error.ends_with(&format!("try: {hint}")), "{error}");
    }
}

#[test]
fn a_file_that_cannot_be_used_is_an_error() {
    let error =
        serve(&["--config", "/nonexistent/neokv.toml"], &[]).expect_err("missing").to_string();
    assert!(error.contains("where: /nonexistent/neokv.toml\n  why: No such file"), "{error}");
    let (_dir, path) = file("[network\n");
    assert!(matches!(serve(&["--config", &path], &[]), Err(ConfigError::File { .. })));
}

#[test]
fn unknown_variables_and_open_doors_are_noted() {
    let notes = serve(&["--bind", "0.0.0.0"], &[("NEOKV_PROT", "1")]).expect("loads").notes;
    assert_eq!(notes.len(), 2, "{notes:?}");
    assert!(notes[0].starts_with(
        "ignoring unknown environment variable NEOKV_PROT; did you mean 'NEOKV_PORT'?"
    ));
    assert!(notes[1].contains("without a password"));
    assert!(
        serve(&["--bind", "0.0.0.0", "--requirepass", "x"], &[]).expect("loads").notes.is_empty()
    );
}

#[test]
fn wrong_flags_are_usage_errors_with_a_suggestion() {
    let Err(ConfigError::Usage(error)) = serve(&["--prot", "1"], &[]) else {
        panic!("expected a usage error")
    };
    assert_eq!(error.exit_code(), 2);
    assert!(error.to_string().contains("'--port'"), "{error}");
    let Err(ConfigError::Usage(error)) = serve(&["--help"], &[]) else { panic!("expected help") };
    assert_eq!(error.exit_code(), 0);
}

#[test]
fn printed_settings_are_read_back() {
    let flags = [
        "--port",
        "7000",
        "--sync",
        "no",
        "--bind",
        "127.0.0.1,::1",
        "--metrics-bind",
        "127.0.0.1:1",
    ];
    let settings = serve(&flags, &[]).expect("loads");
    let text = print(&settings);
    assert!(text.contains("port = 7000   # from flag --port\n"), "{text}");
    let (_dir, path) = file(&text);
    let again = serve(&["--config", &path], &[]).expect("the printed file loads");
    assert_eq!(again.config, settings.config);
}

#[test]
fn a_printed_password_is_hidden() {
    let text = print(&serve(&["--requirepass", "hush"], &[]).expect("loads"));
    assert!(!text.contains("hush"), "{text}");
    assert!(text.contains("# requirepass = \"(hidden)\"   # from flag --requirepass\n"), "{text}");
}

#[test]
fn durations_sizes_and_paths_follow_the_common_grammar() {
    for (text, seconds) in [("30", 30), ("30s", 30), ("5min", 300), ("1.5h", 5400), ("1h30m", 5400)]
    {
        let config = serve(&["--timeout", text], &[]).expect("loads").config;
        assert_eq!(config.timeout.as_secs(), seconds, "{text}");
    }
    let (_dir, path) = file(
        "\u{feff}[storage]\r\ndir = \"~/data\"\r\nblock-cache = \"1GiB\"\r\n\
         [limits]\r\nmemory = \"1.5gb\"\r\n",
    );
    let config = serve(&["--config", &path], &[]).expect("loads").config;
    assert_eq!(config.dir, std::env::home_dir().expect("a home").join("data"));
    assert_eq!((config.block_cache, config.memory), (1 << 30, 1536 << 20));
}

#[test]
fn a_large_file_is_refused_with_the_limit() {
    let (_dir, path) = file("");
    std::fs::File::create(&path).expect("create").set_len(50_000_000).expect("grow");
    let error = serve(&["--config", &path], &[]).expect_err("too large").to_string();
    assert!(error.contains("why: the file is larger than the limit of 1 MiB\n"), "{error}");
}

#[test]
fn secrets_are_read_from_files() {
    let (_dir, path) = file("\u{feff}hunter2\r\n");
    let flags = ["--requirepass-file", path.as_str(), "--cluster-secret-file", path.as_str()];
    let settings = serve_store(&flags).expect("loads");
    assert_eq!(settings.config.requirepass, "hunter2");
    assert_eq!(settings.config.cluster_secret, "hunter2");
    let text = print(&settings);
    assert!(!text.contains("hunter2"), "{text}");
    let (_printed, printed) = file(&text);
    assert_eq!(serve_store(&["--config", &printed]).expect("loads").config, settings.config);
    let (_empty, empty) = file("\n");
    let error = serve(&["--requirepass-file", &empty], &[]).expect_err("empty").to_string();
    assert!(error.ends_with(&format!("why: {empty}: the file is empty")), "{error}");
}

#[test]
fn precedence_decides_between_a_password_and_its_file() {
    let (_dir, path) = file("filed\n");
    let password = |flags: &[&str], environment: &[(&str, &str)]| {
        serve(flags, environment).expect("loads").config.requirepass
    };
    let variable = [("NEOKV_REQUIREPASS_FILE", path.as_str())];
    assert_eq!(password(&["--requirepass", "typed"], &variable), "typed");
    assert_eq!(password(&["--requirepass", ""], &variable), "filed");
    assert_eq!(password(&["--requirepass-file", &path], &[("NEOKV_REQUIREPASS", "x")]), "filed");
    let both = serve(&["--requirepass", "x", "--requirepass-file", &path], &[]);
    assert!(matches!(both, Err(ConfigError::Secret { .. })));
}

#[test]
fn a_password_with_an_invisible_character_is_kept_with_a_warning() {
    for (password, why) in [
        ("hunter2\n", "newline"),
        ("\u{feff}hunter2", "byte order mark"),
        ("hunter2 ", "whitespace"),
    ] {
        let settings = serve(&["--requirepass", password], &[]).unwrap();
        let notes = settings.notes.join("\n");
        assert_eq!(settings.config.requirepass, password);
        assert!(notes.contains(why) && !notes.contains("hunter2"), "{notes}");
    }
}

#[test]
fn no_error_shows_a_secret() {
    let (_dir, path) = file("[network]\nrequirepass = \"hunter2\n");
    let cases: [(&[&str], &str); 4] = [
        (&["--config", path.as_str()], "invalid TOML at line 2"),
        (&["--requirepass", "open", "hunter2"], "contains spaces, quote it"),
        (&["--port", "--requirepass=hunter2"], "invalid value '--requirepass' for port"),
        (&["--requirepas=hunter2"], "unexpected argument"),
    ];
    for (flags, why) in cases {
        let error = serve(flags, &[]).expect_err(why).to_string();
        assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn the_option_names_of_redis_point_to_ours() {
    for (name, ours) in [
        ("appendfsync", "--sync (storage.sync in the file)"),
        ("appendonly", "--sync"),
        ("save", "--sync"),
        ("loglevel", "--log-level"),
        ("tls-cert-file", "--redis-tls-cert"),
        ("hz", "no equivalent"),
    ] {
        let (_dir, path) = file(&format!("{name} = 1\n"));
        let variable = format!("NEOKV_{}", name.to_ascii_uppercase().replace('-', "_"));
        for text in [
            serve(&[format!("--{name}").as_str(), "1"], &[]).expect_err("a flag").to_string(),
            serve(&["--config", &path], &[]).expect_err("a key").to_string(),
            serve(&[], &[(variable.as_str(), "1")]).expect("loads").notes.concat(),
        ] {
            assert!(text.contains("is a Redis option") && text.contains(ours), "{text}");
        }
    }
    let error = serve_store(&["--appendfsync", "no"]).expect_err("a flag").to_string();
    assert!(error.contains("neostore logs and fsyncs every write"), "{error}");
}

/// Compares with a file of the repository, or rewrites it when `UPDATE_GOLDENFILES` is set.
fn golden(name: &str, actual: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(name);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, actual).expect("write the golden file");
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(actual, expected, "{} differs; UPDATE_GOLDENFILES=1 rewrites it", path.display());
}

#[test]
fn help_is_what_the_golden_files_say() {
    let help = |program| command(program).render_help().to_string();
    golden("src/config/help.short.txt", &help(Program::Neokv));
    let long = command(Program::Neokv).render_long_help().to_string();
    golden("src/config/help.long.txt", &long);
    golden("src/config/help.neostore.txt", &help(Program::Neostore));
}

fn serve_store(flags: &[&str]) -> Result<Settings, ConfigError> {
    match load_for(Program::Neostore, words(flags), [])? {
        Request::Serve(settings) => Ok(settings),
        Request::PrintConfig(_) => panic!("expected to serve"),
    }
}

#[test]
fn a_cluster_secret_in_the_file_must_be_a_string() {
    let (_dir, path) = file("[cluster]\ncluster-secret = 0x7331_3373\n");
    let error = serve_store(&["--config", &path]).unwrap_err().to_string();
    assert!(error.contains("must be a quoted string") && !error.contains("7331"), "{error}");
}

#[test]
fn each_program_has_the_options_that_mean_something_to_it() {
    let config = serve_store(&["--meta", "a:1,b:2"]).expect("loads").config;
    assert_eq!((config.sync, config.cluster_mode), (Sync::Always, true));
    assert_eq!(config.meta, ["a:1", "b:2"]);
    assert!(serve_store(&["--lease-reads"]).expect("loads").config.lease_reads);
    assert!(matches!(serve(&["--lease-reads"], &[]), Err(ConfigError::Usage(_))));
    assert!(matches!(serve_store(&["--sync", "no"]), Err(ConfigError::Usage(_))));
    assert!(matches!(serve(&["--meta", "a:1"], &[]), Err(ConfigError::Usage(_))));
}

#[test]
fn the_shipped_file_is_what_the_table_prints() {
    golden("../conf/neokv.toml", &print(&defaults().expect("the table is consistent")));
    golden("../conf/neostore.toml", &print(&serve_store(&[]).expect("the table is consistent")));
}
