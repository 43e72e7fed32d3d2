//! The member lists that a dependant can spell out in full, so that one more member breaks it.
//!
//! | item | the dependant's code | list |
//! | --- | --- | --- |
//! | enum | a `match` without a wildcard | `{ A, B }` |
//! | struct without private fields, variant | a literal or a pattern | `{ x, y }`, `( 0 )`, `unit` |
//! | trait | an implementation | `requires { f, Output }` |
//! | trait | `dyn Trait` | `is dyn compatible` |
//!
//! `#[non_exhaustive]` items have no list.

use std::collections::BTreeSet;

use serde_json::Value;

const REQUIRES: &str = " requires {";

/// The lists of the item with this id in rustdoc's index.
pub fn lists(index: &Value, id: u32) -> Vec<String> {
    let item = &index[id.to_string()];
    let Some((kind, inner)) = item["inner"].as_object().and_then(|it| it.iter().next()) else {
        return Vec::new();
    };
    if item["attrs"].as_array().unwrap().contains(&"non_exhaustive".into()) {
        return Vec::new();
    }
    match kind.as_str() {
        // Only the documented view strips variants, and it is not the one that is checked.
        "enum" if inner["has_stripped_variants"] == true => Vec::new(),
        "enum" => vec![format!("{{ {} }}", names(members(index, &inner["variants"])))],
        "struct" | "variant" => fields(index, &inner["kind"]).into_iter().collect(),
        "trait" => {
            let required = members(index, &inner["items"]).filter(|item| is_required(item));
            let mut lists = vec![format!("requires {{ {} }}", names(required))];
            lists.extend((inner["is_dyn_compatible"] == true).then(|| "is dyn compatible".into()));
            lists
        }
        _ => Vec::new(),
    }
}

/// Whether a released line still holds. A trait may come to require less.
pub fn is_kept(current: &BTreeSet<String>, released: &str) -> bool {
    let Some((item, required)) = released.split_once(REQUIRES) else {
        return current.contains(released);
    };
    let words = |list: &str| list.split([' ', ',']).map(str::to_owned).collect::<BTreeSet<_>>();
    let prefix = format!("{item}{REQUIRES}");
    let now = current.iter().find_map(|line| line.strip_prefix(&prefix));
    now.is_some_and(|now| words(now).is_subset(&words(required)))
}

/// The fields of a struct or variant. `None` if one is private.
fn fields(index: &Value, kind: &Value) -> Option<String> {
    if kind.is_string() {
        Some("unit".to_owned())
    } else if let Some(ids) = kind.get("tuple") {
        let is_public = !ids.as_array().unwrap().contains(&Value::Null);
        is_public.then(|| format!("( {} )", names(members(index, ids))))
    } else {
        let named = kind.get("plain").or(kind.get("struct")).unwrap();
        let is_public = !named["has_stripped_fields"].as_bool().unwrap();
        is_public.then(|| format!("{{ {} }}", names(members(index, &named["fields"]))))
    }
}

fn is_required(item: &Value) -> bool {
    let inner = &item["inner"];
    inner["function"]["has_body"] == false
        || inner.get("assoc_type").is_some_and(|it| it["type"].is_null())
        || inner.get("assoc_const").is_some_and(|it| it["value"].is_null())
}

fn members<'a>(index: &'a Value, ids: &'a Value) -> impl Iterator<Item = &'a Value> {
    ids.as_array().unwrap().iter().map(|id| &index[id.to_string()])
}

/// Sorted, because the order of declaration is free to change.
fn names<'a>(items: impl Iterator<Item = &'a Value>) -> String {
    let names: BTreeSet<&str> = items.map(|item| item["name"].as_str().unwrap()).collect();
    Vec::from_iter(names).join(", ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;
    use std::process::Command;

    use super::is_kept;
    use crate::api::{Api, without_private_fields};

    fn api(source: &str, flags: &[&str]) -> Api {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.rs"), source).unwrap();
        let mut rustdoc =
            Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/rustdoc"));
        rustdoc.arg(dir.path().join("a.rs")).args(["--edition=2024", "--cap-lints=allow"]);
        assert!(
            rustdoc.args(flags).env("RUSTDOC_JSON_DIR", dir.path()).status().unwrap().success()
        );
        let mut api = Api::default();
        api.read(&dir.path().join("a.json"));
        api
    }

    fn is_compatible(released: &str, current: &str) -> bool {
        let (released, current) = (api(released, &[]), api(current, &["--document-hidden-items"]));
        let items = |api: &Api| api.items.iter().map(|it| without_private_fields(it)).collect();
        BTreeSet::is_subset(&items(&released), &items(&current))
            && released.members.iter().all(|line| is_kept(&current.members, line))
            && released.mentions.lines().iter().all(|line| current.mentions.holds(line))
    }

    #[test]
    fn types_of_one_name_are_told_apart_wherever_they_are_defined() {
        let types = "pub mod key { pub struct Kind; } pub mod old { pub struct Kind; }";
        let moved = "mod compat { pub struct Kind; } pub mod key { pub struct Kind; } \
            pub mod old { pub use crate::compat::Kind; }";
        for item in [
            "pub fn f(_: FIRST, _: SECOND) {}",
            "pub struct S { pub x: Option<FIRST>, pub y: SECOND }",
            "pub struct S<'a>(&'a u8); impl<'a> S<'a> \
             { pub fn f(_: FIRST) {} pub fn g(_: SECOND) {} }",
        ] {
            let source = |types: &str, [first, second]: [&str; 2]| {
                types.to_owned() + &item.replace("FIRST", first).replace("SECOND", second)
            };
            let (same, swapped) = (["key::Kind", "old::Kind"], ["old::Kind", "key::Kind"]);
            assert!(!is_compatible(&source(types, same), &source(types, swapped)), "{item}");
            assert!(is_compatible(&source(types, same), &source(moved, same)), "{item}");
        }
    }

    #[test]
    fn a_member_that_breaks_a_dependant_is_found() {
        for (released, current) in [
            ("pub enum E { A }", "pub enum E { A, B }"),
            ("pub enum E { A }", "pub enum E { A, #[doc(hidden)] B }"),
            ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }"),
            ("pub enum E { A }", "pub enum E { A { x: u8 } }"),
            ("pub struct S { pub x: u8 }", "pub struct S { pub x: u8, pub y: u8 }"),
            ("pub struct S { pub x: u8 }", "pub struct S { pub x: u8, y: u8 }"),
            ("pub struct S;", "pub struct S { x: u8 }"),
            ("pub struct S;", "pub struct S(u8);"),
            ("pub struct S(pub u8);", "pub struct S(pub u8, u8);"),
            ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self); fn g(&self); }"),
            ("pub trait T: Sized {}", "pub trait T: Sized { type Output; }"),
            ("pub trait T: Sized {}", "pub trait T: Sized { const N: u8; }"),
            ("pub trait T {}", "pub trait T { fn f<A>(&self) {} }"),
            (
                "#[non_exhaustive] pub enum E { A { x: u8 } }",
                "#[non_exhaustive] pub enum E { A { x: u8, y: u8 } }",
            ),
            ("pub mod m { pub enum E { A } }", "#[doc(hidden)] pub mod m { pub enum E { A, B } }"),
        ] {
            assert!(!is_compatible(released, current), "{current}");
        }
    }

    #[test]
    fn a_harmless_change_passes() {
        for (released, current) in [
            ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
            ("pub struct S { x: u8 }", "pub struct S { x: u8, pub y: u8 }"),
            ("pub struct S(u8, u8);", "pub struct S { x: u8 }"),
            ("pub struct S { pub x: u8, pub y: u8 }", "pub struct S { pub y: u8, pub x: u8 }"),
            ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} fn g(&self) {} }"),
            ("pub mod m { pub enum E { A } }", "#[doc(hidden)] pub mod m { pub enum E { A } }"),
            ("#[doc(hidden)] pub enum E { A }", ""),
        ] {
            assert!(is_compatible(released, current), "{current}");
        }
    }

    #[test]
    fn a_new_type_must_be_able_to_grow() {
        let released = api("pub enum Old { A }", &[]).members;
        let current = "pub enum Old { A } pub mod again { pub use super::Old; } \
            pub struct New { pub x: u8 } #[non_exhaustive] pub enum Open { A } \
            pub struct Opaque(u8); #[doc(hidden)] pub enum Plumbing { A }";
        assert_eq!(api(current, &[]).new_exhaustive_types(&released), ["pub struct a::New { x }"]);
    }
}
