//! Every released JSON field is still printed: each example is run again with `-o json`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::examples::{META, all, needs_stores, run, run_backups, run_live};
use crate::live::Live;
use crate::real::Real;
use crate::{promised, stores};

/// Follows a path that is null or an empty list, and so shows nothing of its fields.
const VACANT: &str = " (vacant)";

/// The fields seen so far, as `neoctl.store answer.families[].rows`.
#[derive(Default)]
struct Fields(BTreeSet<String>);

impl Fields {
    /// Takes the output of a command. Some commands, such as `man`, print no JSON.
    fn read(&mut self, stdout: &str) {
        let values = serde_json::Deserializer::from_str(stdout).into_iter::<Value>();
        for value in values.map_while(Result::ok) {
            let (Some(schema), Some(fields)) = (value["schema"].as_str(), value.as_object()) else {
                continue;
            };
            fields.iter().for_each(|(name, field)| self.walk(format!("{schema} {name}"), field));
        }
    }

    fn walk(&mut self, path: String, value: &Value) {
        match value {
            Value::Object(fields) => {
                fields.iter().for_each(|(name, field)| self.walk(format!("{path}.{name}"), field));
            }
            Value::Array(items) => {
                // Spans nest to any depth, with the same fields at each.
                let path = format!("{path}[]").replace(".children[].children[]", ".children[]");
                items.iter().for_each(|item| self.walk(path.clone(), item));
            }
            _ => {}
        }
        if value.is_null() || value.as_array().is_some_and(Vec::is_empty) {
            self.0.insert(format!("{path}{VACANT}"));
        }
        self.0.insert(path);
    }
}

/// The examples that `keep` selects, asking for JSON.
fn examples(keep: impl Fn(&str) -> bool) -> Vec<String> {
    let kept = all().into_iter().filter(|example| keep(example));
    let kept = kept.filter(|example| !example.starts_with("neoctl tui"));
    let plain = kept.map(|example| example.replace(" -o json", "").replace(" -o csv", ""));
    plain.map(|example| example.replacen("neoctl ", "neoctl -o json ", 1)).collect()
}

/// Compares with a list. What a live cluster has to say differs from run to run, so a field is not
/// missed if the object that would hold it was absent.
fn check(list: &str, fields: Fields) {
    let (vacant, current): (BTreeSet<_>, _) =
        fields.0.into_iter().partition(|path| path.ends_with(VACANT));
    promised::check(list, current, |current, path| {
        let mut parents = path.match_indices(['.', '[']).map(|(at, _)| &path[..at]);
        let is_shown = |parent: &str| {
            let below = |other: &String| other.strip_prefix(parent).is_some_and(starts_field);
            current.iter().any(below)
        };
        let is_absent = |parent| vacant.contains(&format!("{parent}{VACANT}")) && !is_shown(parent);
        current.contains(path) || parents.any(is_absent)
    });
}

fn starts_field(rest: &str) -> bool {
    rest.starts_with(['.', '['])
}

#[test]
fn released_json_fields_of_a_directory_still_exist() {
    let mut fields = Fields::default();
    for make in [stores::small, stores::damaged] {
        let dir = tempfile::tempdir().unwrap();
        drop(make(dir.path()));
        for example in examples(|example| !example.contains("--meta")) {
            fields.read(&run(&example, dir.path()).1);
        }
    }
    // The examples have no file to show.
    let dir = tempfile::tempdir().unwrap();
    let engine = stores::small(dir.path());
    engine.flush().unwrap();
    let mut batch = engine.log_batch();
    batch.delete(neokv_encoding::family::Family::Default, "gone");
    engine.write_log(batch, neokv_engine::Durability::Buffered).unwrap();
    engine.flush().unwrap();
    drop(engine);
    fields.read(&run("neoctl -o json sst tombstones", dir.path()).1);
    let files = run("neoctl -o json sst list", dir.path()).1;
    fields.read(&files);
    let name = &serde_json::from_str::<Value>(&files).unwrap()["answer"]["rows"][1]["name"];
    for command in ["props", "keys"] {
        let (exit, stdout, stderr) =
            run(&format!("neoctl -o json sst {command} {name}"), dir.path());
        assert_eq!(exit, 0, "sst {command}: {stderr}");
        fields.read(&stdout);
    }
    check("json-directory.txt", fields);
}

#[test]
fn released_json_fields_of_meta_servers_still_exist() {
    let (mut fields, mut unchanged) = (Fields::default(), None);
    for example in examples(|example| example.contains("--meta") && !needs_stores(example)) {
        let begin = || Live::begin(&["a", "b", "c", "d"].map(str::to_owned));
        let live = unchanged.take().unwrap_or_else(begin);
        let is_change = example.ends_with(" -w") || example.ends_with(" --write");
        // A change of a namespace waits for the stores.
        live.set_silent(is_change && !example.contains(" namespace "));
        fields.read(&run_live(&example, &live).1);
        unchanged = (!is_change).then_some(live);
    }
    // Its example needs real stores, but its fields are in this list.
    fields.read(&run_live(&format!("{META}-o json doctor"), &Live::begin(&[])).1);
    // The examples only plan these.
    let live = Live::begin(&["a", "b", "c", "d"].map(str::to_owned));
    live.set_silent(true);
    for line in ["region add-peer 5 4 --replace 3 -w", "region show 5", "meta cancel 5 -w"] {
        let (exit, stdout, stderr) = run_live(&format!("{META}-o json {line}"), &live);
        assert_eq!(exit, 0, "{line}: {stderr}");
        fields.read(&stdout);
    }
    check("json-meta.txt", fields);
}

#[test]
fn released_json_fields_of_stores_still_exist() {
    let (mut fields, real) = (Fields::default(), Real::cluster(1));
    real.transfer(2);
    real.transfer(1);
    for example in examples(needs_stores) {
        ["raft diff 2", "raft diff 3"].iter().for_each(|line| real.until(line, "agree"));
        fields.read(&real.run(&example.replace("-o json ", "").replace(META, "-o json ")).1);
    }
    check("json-stores.txt", fields);
}

#[test]
fn released_json_fields_of_backups_still_exist() {
    let mut fields = Fields::default();
    run_backups(&["-o", "json"], |_, (_, stdout, _), _| fields.read(&stdout));
    check("json-backups.txt", fields);
}
