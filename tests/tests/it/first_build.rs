//! `scripts/compiler/c++` compiles many sources at once, and the result has all of them.

use std::fs;
use std::path::Path;
use std::process::Command;

/// More than one piece.
const SOURCES: usize = 30;

/// Compiles every source as the build of RocksDB does, one request each, and links them with a
/// program that needs all of them.
fn build_and_run(folder: &Path, text: impl Fn(usize) -> String) -> bool {
    let compiler = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/compiler/c++");
    fs::create_dir(folder.join("rocksdb")).unwrap();
    let names: Vec<String> = (0..SOURCES).map(|number| format!("part{number}.cc")).collect();
    fs::write(folder.join("rocksdb_lib_sources.txt"), names.join("\n") + "\n").unwrap();
    let mut main = String::new();
    for (number, name) in names.iter().enumerate() {
        fs::write(folder.join("rocksdb").join(name), text(number)).unwrap();
        main += &format!("int part{number}();\n");
    }
    let sum: Vec<String> = (0..SOURCES).map(|number| format!("part{number}()")).collect();
    let expected: usize = (0..SOURCES).sum();
    main += &format!("int main() {{ return {} == {expected} ? 0 : 1; }}\n", sum.join(" + "));
    fs::write(folder.join("main.cc"), main).unwrap();
    let call = |arguments: &[&str]| {
        let done = Command::new(&compiler).args(arguments).current_dir(folder).status().unwrap();
        assert!(done.success(), "{arguments:?}");
    };
    let mut objects = vec!["main.cc".to_owned()];
    for name in &names {
        let object = format!("{name}.o");
        call(&["-O0", "-o", &object, "-c", &format!("rocksdb/{name}")]);
        objects.push(object);
    }
    let mut link = vec!["-o", "main"];
    link.extend(objects.iter().map(String::as_str));
    call(&link);
    Command::new(folder.join("main")).status().unwrap().success()
}

#[test]
fn sources_that_are_compiled_together_are_all_there() {
    let folder = tempfile::tempdir().unwrap();
    let text = |number| format!("int part{number}() {{ return {number}; }}\n");
    assert!(build_and_run(folder.path(), text));
}

#[test]
fn sources_that_do_not_go_together_are_compiled_one_by_one() {
    let folder = tempfile::tempdir().unwrap();
    let text = |number| {
        format!("static int own() {{ return {number}; }}\nint part{number}() {{ return own(); }}\n")
    };
    assert!(build_and_run(folder.path(), text));
}

#[test]
fn the_scripts_of_two_checkouts_do_not_call_each_other() {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts");
    let other = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(&scripts, other.path().join("scripts")).unwrap();
    let (own, other) = (scripts.display(), other.path().display());
    let rest = std::env::var("PATH").unwrap();
    let path = format!("{own}/compiler:{other}/scripts/compiler:{rest}");
    // The limit only ends a loop.
    let done = Command::new("timeout").args(["60", "c++", "--version"]).env("PATH", path).output();
    assert!(done.unwrap().status.success());
}
