//! Indexes three documents in a map, and searches them.
//!
//! `cargo run -p neokv-search --example in_memory`

use std::collections::BTreeMap;

use bytes::Bytes;
use neokv_resp::Protocol;
use neokv_search::{Batch, Cache, Definition, Document, Error, Index, Scope, Search};

fn words(words: &[&'static str]) -> Vec<Bytes> {
    words.iter().copied().map(Bytes::from).collect()
}

fn main() -> Result<(), Error> {
    let mut documents = BTreeMap::new();
    for (key, title, year) in [
        ("paper:1", "Time, clocks, and the ordering of events", "1978"),
        ("paper:2", "The log-structured merge-tree", "1996"),
        ("paper:3", "Logical physical clocks", "2014"),
    ] {
        let mut document = Document::new(0);
        document.push("title", title, 0);
        document.push("year", year, 0);
        documents.insert(Vec::from(key), document);
    }

    let schema = words(&["PREFIX", "1", "paper:", "SCHEMA", "title", "TEXT", "year", "NUMERIC"]);
    let mut rows = BTreeMap::new();
    let batch = Batch::new(&rows);
    let mut index = Index::create((0, 1), Definition::parse(&schema)?, &Cache::new(0), &batch);
    index.backfill(&documents, &batch, &|| false)?;
    for (key, value) in batch.take() {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }

    let search = Search::parse(index.definition(), &words(&["clock @year:[2000 +inf]"]))?;
    let part = search.run(&Scope::new(&index, (&rows, &documents), 0), None)?;
    println!("{:?}", search.reply(vec![part], Protocol::Resp2));
    Ok(())
}
