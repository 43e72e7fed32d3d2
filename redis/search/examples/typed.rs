//! A typed schema and typed hits, over two maps.
//!
//! `cargo run -p neokv-search --example typed`

use std::collections::BTreeMap;

use neokv_search::{Batch, Cache, Document, Error, Field, Index, Order, Query, Schema};

fn main() -> Result<(), Error> {
    let paper = |title, year| Document::default().with("title", title).with("year", year);
    let documents = BTreeMap::from([
        (Vec::from("lamport"), paper("Time, clocks, and the ordering of events", "1978")),
        (Vec::from("oneil"), paper("The log-structured merge-tree", "1996")),
        (Vec::from("kulkarni"), paper("Logical physical clocks", "2014")),
    ]);
    let schema = Schema::default().field(Field::text("title")).field(Field::number("year"));

    // The index is rows in a store of your own. A batch says which to write.
    let mut rows = BTreeMap::new();
    let batch = Batch::new(&rows);
    let mut index = Index::create_empty((0, 1), schema.build()?, &Cache::new(0), &batch);
    for key in documents.keys() {
        index.update(key, &documents, &batch)?;
    }
    for (key, value) in batch.take() {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }

    let query = Query::new("clock").sort_by("year", Order::Descending);
    let hits = index.search(&query, &rows, &documents, 0)?;
    assert_eq!(hits.total, 2);
    for hit in hits.page {
        println!("{:?} in {:?}", hit.text("title"), hit.number("year"));
    }
    Ok(())
}
