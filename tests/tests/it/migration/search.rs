//! Search indexes and their aliases, in and out.
//!
//! No test has RediSearch. Its files are written by hand, and a [`front`] answers its commands.

use std::io::Read as _;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use neokv_resp::client::{decode, encode_command, encode_value};
use neokv_tests::cluster::{Cluster, Options};
use neokv_tests::migration::Tool;

use super::cutover::named_differences;
use super::follow::{failure, url};
use super::*;

const BOOKS: &str = "FT.CREATE books PREFIX 1 book: SCHEMA title TEXT year NUMERIC";
const BOOK: &str = "HSET book:1 title machines year 1895";
const FOUND: &str = r#"[1 "book:1"]"#;

/// An index with every type of field, and most options.
const RICH: &str = "FT.CREATE rich ON JSON PREFIX 2 b: a: LANGUAGE german SCORE 0.5 \
    STOPWORDS 2 der die \
    SCHEMA $.t AS t TEXT SORTABLE UNF NOSTEM WEIGHT 0.1 $.g AS g TAG SEPARATOR ; CASESENSITIVE \
    INDEXEMPTY $.n AS n NUMERIC SORTABLE NOINDEX $.p AS p GEO INDEXMISSING \
    $.v AS v VECTOR HNSW 10 TYPE INT8 DIM 3 DISTANCE_METRIC IP M 5 EF_RUNTIME 77";

/// What FT.INFO says about the definition of an index, and its aliases.
fn definition(server: &Server, name: &str) -> String {
    let info = array(&mut server.connect().unwrap(), &format!("FT.INFO {name}"));
    let wanted = ["index_name", "index_definition", "attributes", "stopwords_list", "aliases"];
    let pairs = info.chunks(2).filter(|pair| wanted.contains(&pair[0].as_text().unwrap()));
    pairs.map(|pair| show(&pair[1])).collect()
}

fn search(server: &Server, name: &str, query: &str) -> String {
    ask(&mut server.connect().unwrap(), &format!("FT.SEARCH {name} {query} NOCONTENT"))
}

fn neokv_with(lines: &[&str]) -> Server {
    let server = Server::neokv(&[]).unwrap();
    run_all(&mut server.connect().unwrap(), lines);
    server
}

#[test]
fn indexes_and_aliases_come_from_a_running_server() {
    let alter = "FT.ALTER books SCHEMA ADD genre TAG";
    let source = neokv_with(&[BOOK, BOOKS, alter, RICH, "FT.ALIASADD shelf books"]);
    let from = url(&source);
    for extra in [&[][..], &["--scan"]] {
        let target = neokv(&[]);
        let (answer, _) = succeed(&target, &[&["import", "--from", &from, "-w"], extra].concat());
        assert_eq!(answer["indexes"], 2);
        assert_eq!(search(&target, "shelf", "machine"), FOUND);
        for name in ["books", "rich"] {
            assert_eq!(definition(&target, name), definition(&source, name));
        }
    }
    let target = neokv(&[]);
    let other = ["import", "--from", &from, "-w", "--database=0", "--into-database=1"];
    assert!(fail(&target, &other, 5).contains("only in database 0"));
    run_all(&mut source.connect().unwrap(), &["ACL SETUSER default -ft._list"]);
    assert!(fail(&target, &other[..4], 5).contains("FT._LIST: NOPERM"));
    check(&mut target.connect().unwrap(), &[("DBSIZE", "0")]);
}

#[test]
fn every_file_of_neokv_has_its_indexes_and_loads_into_redis() {
    let alter = "FT.ALTER books SCHEMA ADD genre TAG";
    let source = neokv_with(&[BOOK, BOOKS, alter, RICH, "FT.ALIASADD shelf books", "SAVE"]);
    let dir = tempfile::tempdir().unwrap();
    let [exported, fetched] =
        ["a.rdb", "b.rdb"].map(|it| dir.path().join(it).display().to_string());
    succeed(&source, &["export", &exported]);
    let port = source.port().to_string();
    let output = Command::new("redis-cli").args(["-p", &port, "--rdb", &fetched]).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
    let expected = state(&redis_with(&[], &[&[BOOK]]));
    for file in [&saved(&source), &exported, &fetched] {
        let target = neokv(&[]);
        assert_eq!(succeed(&target, &["import", file, "-w"]).0["indexes"], 2, "{file}");
        assert_eq!(search(&target, "shelf", "machine"), FOUND);
        for name in ["books", "rich"] {
            assert_eq!(definition(&target, name), definition(&source, name));
        }
        assert_eq!(state_of_file(|copy| drop(std::fs::copy(file, copy))), expected);
    }
    let target = neokv_with(&["FT.CREATE books SCHEMA own TAG"]);
    assert!(fail(&target, &["import", &exported, "-w"], 4).contains("search index \"books\""));
    check(&mut target.connect().unwrap(), &[("DBSIZE", "0")]);
}

#[test]
fn an_index_of_the_target_is_replaced_only_on_request() {
    let source = neokv_with(&[BOOK, BOOKS]);
    let target = neokv_with(&["FT.CREATE books SCHEMA own TAG"]);
    let import = ["import", "--from", &url(&source), "-w"];
    assert!(fail(&target, &import, 4).contains("search index \"books\""));
    check(&mut target.connect().unwrap(), &[("DBSIZE", "0")]);
    succeed(&target, &[&import[..], &["--keep-existing"]].concat());
    assert!(definition(&target, "books").contains("own"));
    succeed(&target, &[&import[..], &["--replace"]].concat());
    assert_eq!(search(&target, "books", "machine"), FOUND);
}

#[test]
fn indexes_are_imported_with_kvrocks() {
    let source = Server::kvrocks(&[], &[]).unwrap();
    let lines = [
        "FT.CREATE docs ON JSON PREFIX 1 doc: SCHEMA tags TAG CASESENSITIVE year NUMERIC \
         v VECTOR HNSW 6 TYPE FLOAT64 DIM 2 DISTANCE_METRIC L2",
        r#"JSON.SET doc:1 $ '{"tags":"Old,rare","year":1895,"v":[1,2]}'"#,
    ];
    run_all(&mut source.connect().unwrap(), &lines);
    let target = neokv(&[]);
    let (_, notes) = succeed(&target, &["import", "--from", &url(&source), "-w"]);
    assert!(notes.contains("\"docs\" is rebuilt from FT.INFO"), "{notes}");
    assert_eq!(search(&target, "docs", "'@tags:{Old} @year:[0 1900]'"), r#"[1 "doc:1"]"#);
    assert_eq!(search(&target, "docs", "@tags:{old}"), "[0]");
}

/// The record of a module type, from small integers, numbers with a point, and strings.
fn module_data(name: &str, version: u64, fields: &str) -> Vec<u8> {
    let alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = name.chars().fold(0, |id, letter| id << 6 | alphabet.find(letter).unwrap() as u64);
    let mut bytes = [&[0xf7, 0x81][..], &(id << 10 | version).to_be_bytes()].concat();
    for field in fields.split_whitespace() {
        bytes.extend(match (field.parse::<u32>(), field.parse::<f64>()) {
            (Ok(integer), _) => [&[2, 0x80][..], &integer.to_be_bytes()].concat(),
            (_, Ok(double)) => [&[4][..], &double.to_le_bytes()].concat(),
            _ => [&[5, u8::try_from(field.len()).unwrap() + 1], field.as_bytes(), b"\0"].concat(),
        });
    }
    bytes.push(0);
    bytes
}

/// A file with [`BOOK`] between these records, and without a checksum.
fn rdb_file(before: &[u8], after: &[u8]) -> tempfile::NamedTempFile {
    let book = b"\x04\x06book:1\x01\x05title\x08machines";
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(&[b"REDIS0012", before, book, after, &[0xff], &[0; 8]].concat()).unwrap();
    file
}

/// An index of Redis 8.8 with one text field, which has these flags, and the alias `shelf`.
fn saved_index(name: &str, field_flags: u32) -> String {
    format!("{name} 83 1 title 0 1 {field_flags} 0 0 1.0 HASH 1 book: 0 0 0 0 1.0 0 0 0 1 shelf")
}

#[test]
fn a_file_brings_its_indexes_or_names_them() {
    let books = saved_index("books", 0);
    let one = module_data("ft_index0", 26, &format!("1 1 {books}"));
    let file = rdb_file(&one, &module_data("scdtype00", 1, "2 0"));
    let target = neokv(&[]);
    succeed(&target, &["import", file.path().to_str().unwrap(), "-w"]);
    assert_eq!(search(&target, "shelf", "machine"), FOUND);

    let two = module_data("ft_index0", 26, &format!("1 2 {books} {}", saved_index("names", 8)));
    for (before, after, cause, indexes) in [
        (two, vec![], "search index \"names\": NeoKV lacks PHONETIC", 1),
        (one, module_data("scdtype00", 1, "2 1 slang 1 word 1.0"), "dictionary \"slang\"", 1),
        (module_data("ft_index0", 99, "1 0"), vec![], "encoding is unknown", 0),
        (vec![], module_data("Vk-Search", 1, "2 0"), "indexes of valkey-search", 0),
    ] {
        let file = rdb_file(&before, &after);
        let import = ["import", file.path().to_str().unwrap(), "-w", "--skip-unsupported"];
        run_all(&mut target.connect().unwrap(), &["FLUSHALL"]);
        assert!(fail(&target, &import[..3], 5).contains(cause), "{cause}");
        check(&mut target.connect().unwrap(), &[("DBSIZE", "0"), ("FT._LIST", "[]")]);
        let (answer, notes) = succeed(&target, &import);
        assert!(notes.contains(cause), "{notes}");
        assert_eq!([&answer["keys"], &answer["indexes"], &answer["unsupported"]], [1, indexes, 1]);
    }
}

#[test]
fn a_refusal_of_the_target_itself_comes_before_any_key() {
    let unusable = saved_index("books", 0).replace("HASH", "JSON").replace("title", "$[");
    let file = rdb_file(&module_data("ft_index0", 26, &format!("1 1 {unusable}")), &[]);
    let target = neokv(&[]);
    let said = fail(&target, &["import", file.path().to_str().unwrap(), "-w"], 5);
    assert!(said.contains("search index \"books\""), "{said}");
    check(&mut target.connect().unwrap(), &[("DBSIZE", "0")]);
}

fn log_file(lines: &[&str]) -> tempfile::NamedTempFile {
    let mut bytes = BytesMut::new();
    lines.iter().for_each(|line| encode_command(&Vec::from_iter(line.split(' ')), &mut bytes));
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(&bytes).unwrap();
    file
}

#[test]
fn replicated_changes_of_indexes_are_applied() {
    let file = log_file(&[
        "FT.CREATE flushed SCHEMA a TAG",
        "FLUSHALL",
        "FT._CREATEIFNX old SCHEMA a TAG",
        "FT._ALIASADDIFNX shelf old",
        BOOK,
        "_FT._CREATEIFNX books SKIPINITIALSCAN PREFIX 1 book: SCHEMA title TEXT",
        "_FT._ALTERIFNX books SKIPINITIALSCAN SCHEMA ADD year NUMERIC",
        // As after a kill.
        "_FT._ALTERIFNX books SCHEMA ADD year NUMERIC",
        "_FT.ALIASUPDATE shelf books",
        "FT._ALIASADDIFNX gone books",
        "_FT._ALIASDELIFX gone",
        "_FT._ALIASDELIFX gone",
        "HSET doomed a b",
        "MULTI",
        "DEL doomed",
        "FT._DROPINDEXIFX old _FORCEKEEPDOCS",
        "EXEC",
        "FT._DROPINDEXIFX old _FORCEKEEPDOCS",
    ]);
    let target = neokv_with(&["FT.CREATE books SCHEMA own TAG"]);
    let import = ["import", file.path().to_str().unwrap(), "-w", "--replace"];
    assert!(fail(&target, &import[..3], 4).contains("search index \"books\""));
    succeed(&target, &import);
    let mut client = target.connect().unwrap();
    check(&mut client, &[("FT._LIST", r#"["books"]"#), ("KEYS *", r#"["book:1"]"#)]);
    assert_eq!(search(&target, "shelf", "'@year:[0 1900]'"), FOUND);
    assert!(send(&mut client, "FT.INFO gone").is_error());

    let file = log_file(&[BOOK, "FT._CREATEIFNX maps SCHEMA area GEOSHAPE"]);
    let import = ["import", file.path().to_str().unwrap(), "-w", "--skip-unsupported"];
    run_all(&mut client, &["FLUSHALL"]);
    assert!(fail(&target, &import[..3], 3).contains("search index \"maps\""));
    check(&mut client, &[("DBSIZE", "0")]);
    assert!(succeed(&target, &import).1.contains("left out FT._CREATEIFNX of search index"));
}

/// The URL of a proxy that sends `FT.*` to `module`, and all else to `redis`. It is a Redis whose
/// indexes are in neither its snapshot nor its stream, as if an import had left them out.
fn front(redis: &Server, module: &Server) -> String {
    front_with(redis, module, |_, _| None)
}

/// The reply that the proxy gives itself to a command, in a database.
type Script = fn(&str, &str) -> Option<&'static str>;

fn front_with(redis: &Server, module: &Server, script: Script) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let ports = [redis.port(), module.port()];
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || serve(client, ports, script));
        }
    });
    url
}

fn serve(mut client: TcpStream, ports: [u16; 2], script: Script) -> std::io::Result<()> {
    let mut servers = Vec::new();
    for port in ports {
        let server = TcpStream::connect(("127.0.0.1", port))?;
        let mut replies = server.try_clone()?;
        let mut output = client.try_clone()?;
        std::thread::spawn(move || std::io::copy(&mut replies, &mut output));
        servers.push(server);
    }
    let mut input = BytesMut::new();
    let mut piece = [0; 4096];
    let mut database = "0".to_owned();
    while let Ok(length @ 1..) = client.read(&mut piece) {
        input.extend_from_slice(&piece[..length]);
        while let Ok(Some(command)) = decode(&mut input) {
            let line = show(&command).replace(['[', ']', '"'], "");
            if let Some(selected) = line.strip_prefix("SELECT ") {
                selected.clone_into(&mut database);
            }
            if let Some(reply) = script(&line, &database) {
                client.write_all(reply.as_bytes())?;
                continue;
            }
            let mut bytes = BytesMut::new();
            encode_value(&command, &mut bytes);
            servers[usize::from(line.starts_with("FT."))].write_all(&bytes)?;
        }
    }
    servers.iter().try_for_each(|server| server.shutdown(Shutdown::Both))
}

fn following(server: &Server, words: &[&str]) -> Tool {
    let mut tool = Tool::start(neoctl(server, words).args(["--follow", "-w"])).unwrap();
    until("the copy", || !tool.has_succeeded().unwrap() && tool.output().contains("following"));
    tool
}

#[test]
fn an_import_is_not_cut_over_without_its_indexes() {
    let redis = redis_with(&[], &[&[BOOK]]);
    let module = neokv_with(&[BOOKS]);
    let from = front(&redis, &module);
    let target = neokv_with(&["FT.CREATE books SCHEMA own TAG"]);
    let import = ["import", "--from", &from];
    let refused = Tool::start(neoctl(&target, &import).args(["--follow", "-w"])).unwrap();
    assert!(failure(refused).contains("search index \"books\" may differ"));
    let _tool = following(&target, &[&import[..], &["--full-copy"]].concat());
    let mut client = target.connect().unwrap();
    check(&mut client, &[("FT._LIST", "[]")]);

    let cut_over =
        [&import[..], &["--cut-over", "-w", "--max-pause=60s", "--timeout=60s"]].concat();
    assert_eq!(named_differences(&target, &cut_over), ["books index"]);
    run_all(&mut client, &[&BOOKS.replace("NUMERIC", "TAG")]);
    assert_eq!(named_differences(&target, &cut_over), ["books index"]);
    run_all(&mut client, &["FT.DROPINDEX books", BOOKS]);
    run_all(&mut module.connect().unwrap(), &["FT.ALIASADD shelf books"]);
    assert_eq!(named_differences(&target, &cut_over), ["books index"]);
    run_all(&mut client, &["FT.ALIASADD shelf books"]);
    assert_eq!(succeed(&target, &cut_over).0["is_cut_over"], true);
}

#[test]
fn an_import_is_not_cut_over_while_it_would_lose_something_of_search_with_valkey() {
    let program = std::env::home_dir().unwrap().join(".cache/neokv/valkey/bin/valkey-server");
    let valkey = Server::valkey_at(&program, &[]).unwrap();
    let module = neokv_with(&[BOOKS]);
    let target = neokv(&[]);
    let _tool = following(&target, &["import", "--from", &url(&valkey)]);
    run_all(&mut target.connect().unwrap(), &[BOOKS]);
    let unlisted: Script = |line, _| (line == "FT._LIST").then_some("-ERR not now\r\n");
    let elsewhere: Script = |line, database| match (line, database) {
        ("FT._LIST", "3") => Some("*1\r\n+far\r\n"),
        ("FT.INFO far", _) => Some("*2\r\n+backfill_in_progress\r\n+0\r\n"),
        _ => None,
    };
    let synonyms: Script =
        |line, _| (line == "FT.SYNDUMP books").then_some("*2\r\n+tome\r\n*1\r\n+group\r\n");
    let patient = ["--cut-over", "-w", "--max-pause=60s", "--timeout=60s"];
    let mut from = String::new();
    for (script, cause) in
        [(unlisted, "FT._LIST: ERR not now"), (elsewhere, "in database 3"), (synonyms, "synonyms")]
    {
        from = front_with(&valkey, &module, script);
        let output = neoctl(&target, &["import", "--from", &from]).args(patient).output().unwrap();
        assert!(!output.status.success() && stderr(&output).contains(cause), "{output:?}");
    }
    let agreed = [&["import", "--from", &from, "--skip-unsupported"], &patient[..]].concat();
    assert_eq!(succeed(&target, &agreed).0["is_cut_over"], true);
}

#[test]
fn indexes_move_into_a_cluster_and_out_of_it() {
    let source = neokv_with(&[BOOK, BOOKS, RICH, "FT.ALIASADD shelf books"]);
    let options =
        Options { meta_arguments: vec!["--initial-regions=3".into()], ..Options::default() };
    let cluster = Cluster::start(options).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.neoctl(&format!("import --from {}", url(&source))).unwrap();
    for store in 0..3 {
        let search = || cluster.ask(store, "FT.SEARCH shelf machine NOCONTENT").unwrap();
        until("the index", || show(&search()) == FOUND);
    }
    let back = neokv(&[]);
    succeed(&back, &["import", "--from", &url(cluster.server(0).unwrap()), "-w"]);
    assert_eq!(search(&back, "shelf", "machine"), FOUND);
    assert_eq!(definition(&back, "rich"), definition(&source, "rich"));
}

#[test]
fn the_preflight_names_indexes_and_settings_that_do_not_move() {
    let settings = ["--maxmemory-policy", "allkeys-lru", "--notify-keyspace-events", "Ex"];
    let redis = redis_with(&settings, &[]);
    let module = neokv_with(&[BOOKS]);
    let from = front(&redis, &module);
    let target = neokv(&[]);
    let findings = |extra: &[&str]| {
        let mut command = neoctl(&target, &["import", "--preflight", "--from", &from]);
        let output = command.args(extra).output().unwrap();
        let printed: Json = serde_json::from_slice(&output.stdout).unwrap();
        let line = |it: &Json| ["stops", "why"].map(|name| it[name].as_str().unwrap()).join(": ");
        Vec::from_iter(printed["answer"]["findings"].as_array().unwrap().iter().map(line))
    };
    let eviction = "nothing: maxmemory-policy is allkeys-lru";
    assert_eq!(findings(&[]), [eviction, "cut_over: notify-keyspace-events is xE"]);
    let waived = findings(&["--allow-other-settings"]);
    assert_eq!(waived, [eviction, "nothing: notify-keyspace-events is xE"]);
    run_all(&mut target.connect().unwrap(), &["CONFIG SET notify-keyspace-events Ex"]);
    assert_eq!(findings(&[]), [eviction]);
    let moved = ["--database=0", "--into-database=1", "--skip-unsupported"];
    let lost = "search index \"books\": NeoKV has indexes only in database 0";
    assert_eq!(findings(&moved[..2]), [format!("follow: {lost}").as_str(), eviction]);
    assert_eq!(findings(&moved), [format!("cut_over: {lost}").as_str(), eviction]);
}

const JOURNAL: &str = "CONFIG SET journal-retention 1h";

#[test]
fn an_export_keeps_the_indexes_of_its_target_equal() {
    let source = neokv_with(&[JOURNAL, BOOK, BOOKS, RICH, "FT.ALIASADD old books"]);
    let target = neokv_with(&["FT.CREATE own SCHEMA a TAG"]);
    let export = ["export", "--to", &url(&target)];
    let said = fail(&source, &[&export[..], &["--follow", "-w"]].concat(), 3);
    assert!(said.contains("it has the search index \"own\""), "{said}");
    let tool = following(&source, &[&export[..], &["--full-copy"]].concat());
    assert_eq!(search(&target, "old", "machine"), FOUND);
    assert_eq!(definition(&target, "rich"), definition(&source, "rich"));

    let mut ours = source.connect().unwrap();
    let mut theirs = target.connect().unwrap();
    run_all(&mut ours, &["FT.DROPINDEX rich"]);
    until("the drop", || ask(&mut theirs, "FT._LIST") == r#"["books"]"#);
    drop(tool);
    let alter = "FT.ALTER books SCHEMA ADD genre TAG";
    run_all(&mut ours, &[alter, "FT.ALIASDEL old", "FT.ALIASADD shelf books"]);
    let dry_run = [&export[..], &["--cut-over", "--dry-run"]].concat();
    assert_eq!(named_differences(&source, &dry_run), ["books index"]);
    succeed(&source, &[&export[..], &["--cut-over", "-w"]].concat());
    assert_eq!(definition(&target, "shelf"), definition(&source, "books"));
}

#[test]
fn an_export_is_not_cut_over_while_the_target_builds_an_index() {
    static IS_INDEXING: AtomicBool = AtomicBool::new(false);
    let source = neokv_with(&[JOURNAL, BOOK, BOOKS]);
    let redis = redis_with(&[], &[]);
    let module = neokv(&[]);
    let target = front_with(&redis, &module, |line, _| {
        let is_asked = line == "FT.INFO books" && IS_INDEXING.load(Ordering::Relaxed);
        is_asked.then_some("*4\r\n+index_name\r\n+books\r\n+indexing\r\n:1\r\n")
    });
    let export = ["export", "--to", &target];
    drop(following(&source, &export));
    let cut_over = [&export[..], &["--cut-over", "-w"]].concat();
    IS_INDEXING.store(true, Ordering::Relaxed);
    let said = fail(&source, &cut_over, 6);
    assert!(said.contains("still building search index \"books\""), "{said}");
    IS_INDEXING.store(false, Ordering::Relaxed);
    assert_eq!(succeed(&source, &cut_over).0["is_cut_over"], true);
}

#[test]
fn a_source_that_hides_its_statistics_may_have_taken_writes() {
    let redis = redis_with(&[], &[&["SET a 1"]]);
    let module = neokv(&[]);
    let hide = |line: &str, _: &str| (line == "INFO commandstats").then_some("$0\r\n\r\n");
    let from = front_with(&redis, &module, hide);
    let target = neokv(&[]);
    let import = ["import", "--from", &from, "--scan", "-w", "--replace", "--allow-busy"];
    assert_eq!(neoctl(&target, &import[..6]).output().unwrap().status.code(), Some(5));
    assert!(succeed(&target, &import).1.contains("may have taken writes"));
}

#[test]
fn keys_that_a_master_lists_for_another_are_left_to_that_one() {
    // It has the slots up to 8191, and also lists `a`, of slot 15495.
    static SLOTS: OnceLock<String> = OnceLock::new();
    fn as_cluster(line: &str) -> Option<&'static str> {
        match line {
            "INFO cluster" => Some("$17\r\ncluster_enabled:1\r\n"),
            "CLUSTER SLOTS" => SLOTS.get().map(String::as_str),
            _ => None,
        }
    }
    let module = neokv(&[]);
    let former = redis_with(&[], &[&["SET a stale", "SET b 1"]]);
    let present = redis_with(&[], &[&["SET a 1"]]);
    let urls = [&former, &present].map(|it| front_with(it, &module, |line, _| as_cluster(line)));
    let ranges = [(0, 8191), (8192, 16383)].into_iter().zip(&urls).map(|((first, last), url)| {
        let port = url.rsplit(':').next().unwrap();
        format!("*3\r\n:{first}\r\n:{last}\r\n*2\r\n+127.0.0.1\r\n:{port}\r\n")
    });
    SLOTS.set(format!("*2\r\n{}", String::from_iter(ranges))).unwrap();
    let target = neokv(&[]);
    let (answer, _) = succeed(&target, &["import", "--from", &urls[0], "--scan", "-w"]);
    assert_eq!(answer["keys"], 2);
    check(&mut target.connect().unwrap(), &[("MGET a b", r#"["1" "1"]"#)]);
}

#[test]
fn an_export_names_the_indexes_that_it_cannot_take_along() {
    let source = neokv_with(&[JOURNAL, BOOK, BOOKS]);
    let (answer, notes) = succeed(&source, &["export", "unwritten.rdb", "--dry-run"]);
    assert_eq!(answer["indexes_left_out"][0], "books");
    assert!(notes.contains("only neoctl import reads the search index \"books\""), "{notes}");

    let target = redis_with(&[], &[]);
    let export = ["export", "--to", &url(&target)];
    for mode in ["--dry-run", "-w"] {
        let said = fail(&source, &[&export[..], &["--follow", mode]].concat(), 3);
        assert!(said.contains("search index \"books\": ERR unknown command"), "{said}");
    }
    check(&mut target.connect().unwrap(), &[("DBSIZE", "0")]);
    let tool = following(&source, &[&export[..], &["--skip-unsupported"]].concat());
    assert!(tool.output().contains("left out search index \"books\""), "{}", tool.output());
    let cut_over = [&export[..], &["--cut-over", "-w"]].concat();
    assert_eq!(named_differences(&source, &cut_over), ["books index"]);
    run_all(&mut source.connect().unwrap(), &["FT.DROPINDEX books"]);
    assert_eq!(succeed(&source, &cut_over).0["is_cut_over"], true);
}

/// Both directions rebuild a definition from FT.INFO, which must therefore show these options.
#[test]
fn an_index_keeps_its_filter_and_its_score_field() {
    let create = "FT.CREATE books FILTER @year<1900 SCORE_FIELD rank SCHEMA year NUMERIC";
    let source = neokv_with(&[JOURNAL, create, BOOK, "HSET book:2 year 1999"]);
    let imported = neokv(&[]);
    succeed(&imported, &["import", "--from", &url(&source), "-w"]);
    let exported = neokv_with(&[]);
    let _tool = following(&source, &["export", "--to", &url(&exported)]);
    for target in [&imported, &exported] {
        assert_eq!(search(target, "books", "*"), FOUND);
        assert!(definition(target, "books").contains("rank"));
    }
}
