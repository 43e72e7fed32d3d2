//! The program as a process: streams, colour, another process that holds the directory.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};

use neokv_encoding::family::Family;
use neokv_encoding::metadata::encode_string;
use neokv_engine::Durability;

use crate::golden::neoctl_with;
use crate::stores;

fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_neoctl"));
    command.env_remove("NEOKV_DIR").env_remove("NO_COLOR").env_remove("CLICOLOR_FORCE");
    command
}

#[test]
fn a_reader_that_leaves_is_no_failure() {
    let dir = tempfile::tempdir().unwrap();
    let engine = stores::small(dir.path());
    let mut batch = engine.batch();
    // Far more than a pipe holds.
    batch.put(
        Family::Metadata,
        stores::user("big").metadata(),
        encode_string(0, &vec![b'x'; 4 << 20]),
    );
    engine.write(batch, Durability::Synced).unwrap();
    drop(engine);
    for form in ["table", "json", "jsonl", "yaml", "csv", "raw"] {
        let mut program = program();
        program.args(["-o", form, "get", "big"]).env("NEOKV_DIR", dir.path());
        let mut child = program.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let output = child.wait_with_output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && !stderr.contains("error"), "{form}: {stderr}");
    }
}

#[test]
fn a_directory_that_another_process_holds_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let engine = stores::small(dir.path());
    let output = program().arg("--dir").arg(dir.path()).args(["region", "list"]).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(stdout.contains(&format!("server running, pid {}", std::process::id())), "{stdout}");
    assert!(stdout.contains("0-16383"), "{stdout}");
    drop(engine);
}

#[test]
fn bytes_come_through_a_pipe() {
    let mut child = program()
        .args(["explain", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"\x2f\x96\0\0\0\0foo").unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("metadata key, 9 bytes"));
}

#[test]
fn colour_follows_the_flag_then_the_environment_then_the_screen() {
    let painted = |words: &[&str], env: &[(&'static str, &'static str)], columns| {
        let words = ["neoctl", "slot", "of", "a"].iter().chain(words).map(OsString::from).collect();
        let env: HashMap<&str, &str> = env.iter().copied().collect();
        neoctl_with(words, b"", &env, columns).1.contains('\x1b')
    };
    let screen = Some(80);
    assert!(painted(&[], &[], screen));
    assert!(!painted(&[], &[], None));
    assert!(!painted(&[], &[("NO_COLOR", "1")], screen));
    assert!(painted(&[], &[("NO_COLOR", "")], screen), "an empty NO_COLOR counts as unset");
    assert!(!painted(&[], &[("TERM", "dumb")], screen));
    assert!(painted(&[], &[("CLICOLOR_FORCE", "1")], None));
    assert!(!painted(&[], &[("CLICOLOR_FORCE", "0")], None));
    assert!(painted(&["--color=always"], &[("NO_COLOR", "1")], None));
    assert!(!painted(&["--color=never"], &[("CLICOLOR_FORCE", "1")], screen));
}

#[test]
fn colour_does_not_move_a_single_letter() {
    let dir = tempfile::tempdir().unwrap();
    drop(stores::small(dir.path()));
    for words in [
        &["dump-key", "user:{42}"][..],
        &["raft", "log"],
        &["store", "show"],
        &["region", "show", "1"],
    ] {
        let dir = format!("--dir={}", dir.path().display());
        let arguments = |color: &str| {
            let first = ["neoctl", &dir, "--width=80", color];
            first.iter().chain(words).map(OsString::from).collect::<Vec<_>>()
        };
        let plain = neoctl_with(arguments("--color=never"), b"", &HashMap::new(), None).1;
        let painted = neoctl_with(arguments("--color=always"), b"", &HashMap::new(), None).1;
        assert_ne!(painted, plain);
        assert_eq!(without_codes(&painted), plain);
        let widest = plain.lines().skip(1).map(|line| line.chars().count()).max();
        assert!(widest <= Some(80), "{words:?}: {widest:?}\n{plain}");
    }
}

fn without_codes(text: &str) -> String {
    let mut out = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        if letter == '\x1b' {
            letters.by_ref().find(|letter| *letter == 'm');
        } else {
            out.push(letter);
        }
    }
    out
}

#[test]
fn a_watch_outlasts_an_error_and_ends_with_its_reader() {
    let dir = tempfile::tempdir().unwrap();
    let (made, watched) = (dir.path().join("made"), dir.path().join("watched"));
    drop(stores::small(&made));
    let mut child = program()
        .args(["get", "greeting", "--watch", "50ms"])
        .env("NEOKV_DIR", &watched)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut notes = BufReader::new(child.stderr.take().unwrap()).lines();
    let has_failed = notes.any(|line| line.unwrap().starts_with("error[NEO-D-0001]"));
    drop(notes);
    std::fs::rename(made, watched).unwrap();
    let lines: Vec<_> = BufReader::new(child.stdout.take().unwrap()).lines().take(2).collect();
    assert_eq!((child.wait().unwrap().code(), has_failed, lines.len()), (Some(0), true, 2));
    for line in lines {
        let line: serde_json::Value = serde_json::from_str(&line.unwrap()).unwrap();
        assert_eq!(line["answer"]["type"], "string");
    }
}

#[test]
fn a_profile_comes_after_the_command_line_and_in_place_of_the_environment() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("neokv")).unwrap();
    let profiles = "[sheet]\noutput = 'csv'\n[rash]\nwrite = 'true'\n[odd]\nwidth = 'wide'";
    std::fs::write(home.path().join("neokv/neoctl.toml"), profiles).unwrap();
    let run = |words: &str| {
        let mut program = program();
        program.env("XDG_CONFIG_HOME", home.path()).env("NEOKV_OUTPUT", "yaml");
        program.env("NEOKV_META", "127.0.0.1:1").args(["slot", "of", "a", "--profile"]);
        let output = program.args(words.split(' ')).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    assert_eq!(run("sheet"), (Some(0), "key,hashed,slot\na,a,15495\n".into()));
    assert_eq!(run("sheet -o raw"), (Some(0), "a\ta\t15495\n".into()));
    for (name, why) in
        [("rash", "write cannot be set in a profile"), ("none", "sheet"), ("odd", "wide")]
    {
        let (exit, said) = run(name);
        assert!(exit == Some(2) && said.contains(why), "{said}");
    }
}

#[test]
fn answers_that_follow_each_other_are_one_text_of_their_form() {
    let lines = |form: &str| {
        let mut program = program();
        program.args(["slot", "of", "a", "-o", form, "--watch", "1ms"]);
        let mut child = program.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().take(50);
        let lines: Vec<_> = lines.map(Result::unwrap).collect();
        assert!(child.wait().unwrap().success());
        lines.join("\n")
    };
    assert_eq!(lines("csv"), "key,hashed,slot".to_owned() + &"\na,a,15495".repeat(49));
    let yaml = lines("yaml");
    assert!(yaml.starts_with("---\nschema") && yaml.contains("[]\n---\nschema"), "{yaml}");
}

#[test]
fn a_source_on_the_command_line_comes_before_any_of_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    drop(stores::small(dir.path()));
    let run = |name, value, options: &[&str]| {
        let mut program = program();
        program.env("NEOKV_DIR", dir.path()).env(name, value).args(["get", "greeting"]);
        program.args(options).output().unwrap().status.code().unwrap()
    };
    assert_eq!(run("NEOKV_SERVER", "127.0.0.1:1", &[]), 3);
    assert_eq!(run("NEOKV_SERVER", "127.0.0.1:1", &["--offline"]), 0);
    assert_eq!(run("NEOKV_STORE", "2", &["--offline"]), 0);
    assert_eq!(run("NEOKV_OFFLINE", "1", &["--server", "127.0.0.1:1"]), 3);
    let both = ["NEOKV_SERVER", "NEOKV_META"].map(|name| (name, "127.0.0.1:1"));
    assert_eq!(program().envs(both).args(["get", "a"]).output().unwrap().status.code(), Some(2));
    let other =
        program().env("NEOKV_STORE", "2").args(["--meta=a:1", "trace", "DEL", "a"]).output();
    assert!(String::from_utf8_lossy(&other.unwrap().stderr).contains("where: a:1\n"));
}

#[test]
fn an_option_of_one_command_has_a_variable_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    drop(stores::small(dir.path()));
    let run = |name: &str, value: &str, line: &str| {
        let mut program = program();
        program.env("NEOKV_DIR", dir.path()).env(name, value).args(line.split(' '));
        let output = program.args(["-o", "raw"]).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        (output.status.code().unwrap(), output.stdout.lines().count(), stderr)
    };
    let rows = |value, line| run("NEOCTL_KEYS_LIST_LIMIT", value, line).1;
    assert_eq!([rows("1", "keys scan"), rows("1", "keys list --limit 2")], [1, 2]);
    assert_eq!(rows("", "keys list"), rows("0", "keys list"));
    assert_eq!(rows("1", "get board"), rows("", "get board"));
    assert_eq!(run("NEOCTL_RAFT_LOG_FOLLOW", "0", "raft log --to 3").0, 0);
    assert_eq!(run("NEOKV_WRITE", "1", "flush").0, 4);
    for (name, value, line) in [
        ("NEOCTL_KEYS_LIST_LIMIT", "many", "keys scan"),
        ("NEOCTL_RAFT_LOG_FOLLOW", "1", "raft log --to 3"),
    ] {
        let (exit, _, said) = run(name, value, line);
        assert!(exit == 2 && said.contains(&format!("note: {name} is set")), "{said}");
    }
}

#[test]
fn servers_do_not_warn_about_the_variables_of_neoctl() {
    let neoctl = neoctl::args::declaration();
    for variable in neoctl.get_arguments().filter_map(|arg| arg.get_env()) {
        let loaded = neokv_redis::config::load(["neokv".into()], [(variable.into(), "1".into())]);
        let Ok(neokv_redis::config::Request::Serve(settings)) = loaded else { panic!() };
        assert_eq!(settings.notes, [""; 0], "{variable:?}");
    }
}

#[test]
fn no_variable_means_two_things() {
    let (mut commands, mut without) = (vec![neoctl::args::declaration()], Vec::new());
    let mut names: Vec<_> = neokv_redis::config::OPTIONS.iter().map(|it| it.env()).collect();
    let mut twice = Vec::new();
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().cloned());
        for arg in command.get_arguments() {
            match arg.get_env().map(|name| name.display().to_string()) {
                Some(name) if names.contains(&name) => twice.push(name),
                Some(name) => names.push(name),
                None => without.extend(arg.get_long().map(str::to_owned)),
            }
        }
    }
    // These say the same to a server and to its tools.
    let shared = ["DIR", "META", "TLS_CA", "TLS_CERT", "TLS_KEY", "TLS_NAME", "CLUSTER_SECRET"];
    twice.retain(|name| name != "NEOKV_CLUSTER_SECRET_FILE" && name != "NEOKV_PASSWORD_FILE");
    assert_eq!(twice, shared.map(|name| format!("NEOKV_{name}")));
    without.sort();
    assert_eq!(
        without.join(" "),
        "allow-busy allow-cross-slot allow-other-settings allow-other-settings allow-stale \
         allow-uncompared at-cut backup backup bytes-per-second \
         commands-per-second cut-over cut-over database dry-run follow follow from from-ca \
         from-cert from-key from-password-file from-skip-hostname-check full-copy full-copy \
         in-place into-database keep keep-days keep-existing keep-existing keep-source-writable \
         keep-source-writable labels lost lost max-element-size max-pause max-pause \
         max-spool-size max-wait maxmemory maxmemory-policy merge min-regions name new-token \
         preflight quiet-period replace replace replace \
         replicas resume-writes reuse-keys scan skip-unsupported skip-unsupported split \
         split-size spool-dir \
         store-limit to to to-ca to-cert to-key to-password-file to-skip-hostname-check \
         token-file watch without-source write yes"
    );
}
