//! Which of our types each signature mentions, by a public path.
//!
//! The lines of [`api`](crate::api) drop the modules of types, so there two types of one name look
//! alike. A line here holds under any path that leads to the same type.

use std::collections::{BTreeMap, BTreeSet};

use public_api::tokens::Token;
use serde_json::Value;

#[derive(Default)]
pub struct Mentions {
    /// Where each public path of a type or trait is defined.
    definitions: BTreeMap<String, String>,
    /// For the public path of each item, the paths in its signature.
    signatures: BTreeMap<String, Vec<String>>,
}

impl Mentions {
    /// Adds an item that is no `impl`, with its entry in rustdoc's table of paths.
    pub fn add(&mut self, tokens: &[&Token], summary: &Value) {
        let is_in_path = |token: &&Token| {
            matches!(token, Token::Identifier(_) | Token::Type(_) | Token::Function(_))
                || token.text() == "::"
        };
        let runs = tokens.split(|token| !is_in_path(token));
        let texts = runs.map(|run| String::from_iter(run.iter().map(|token| token.text())));
        let mut paths = texts.filter(|path| path.contains("::")).peekable();
        let Some(mut own) = paths.next() else { return };
        // Generic parameters interrupt the path of a method.
        own.extend(paths.next_if(|path| path.starts_with("::")));
        if let Some("struct" | "enum" | "trait" | "type_alias") = summary["kind"].as_str() {
            let segments = summary["path"].as_array().unwrap().iter().filter_map(Value::as_str);
            self.definitions.insert(own.clone(), Vec::from_iter(segments).join("::"));
        }
        self.signatures.entry(own).or_default().extend(paths);
    }

    /// For each item that mentions any of our types: its path, and then theirs.
    pub fn lines(&self) -> BTreeSet<String> {
        let public = BTreeMap::from_iter(self.definitions.iter().map(|(path, at)| (&**at, path)));
        let line = |(own, types): (&String, &Vec<String>)| {
            let ours = types.iter().filter_map(|it| public.get(self.definition(it)));
            let paths = Vec::from_iter(ours.map(|path| path.as_str()));
            (!paths.is_empty()).then(|| format!("{own} {}", paths.join(" ")))
        };
        self.signatures.iter().filter_map(line).collect()
    }

    /// Whether the item of a released line still mentions those types, in that order.
    pub fn holds(&self, line: &str) -> bool {
        let (own, paths) = line.split_once(' ').unwrap();
        let mut mentioned = self.signature(own).into_iter().flatten();
        paths
            .split(' ')
            .all(|path| mentioned.any(|it| self.definition(it) == self.definition(path)))
    }

    /// A signature names a type of its own crate by a public path, and others by their definition.
    fn definition<'a>(&'a self, path: &'a str) -> &'a str {
        self.definitions.get(path).map_or(path, String::as_str)
    }

    /// rustdoc lists a method under only one path of its type.
    fn signature(&self, own: &str) -> Option<&Vec<String>> {
        self.signatures.get(own).or_else(|| {
            let (parent, name) = own.rsplit_once("::")?;
            let definition = self.definitions.get(parent)?;
            let mut others = self.definitions.iter().filter(|(_, at)| *at == definition);
            others.find_map(|(path, _)| self.signatures.get(&format!("{path}::{name}")))
        })
    }
}
