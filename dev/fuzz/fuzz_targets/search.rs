//! Any bytes as the arguments of FT.CREATE, FT.SEARCH and FT.AGGREGATE, separated by line feeds: no
//! panic, bounded memory, and no sound index is called corrupt.
#![no_main]

use std::collections::BTreeMap;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use neokv_resp::Protocol;
use neokv_search::{Batch, Cache, Definition, Document, Error, Index, Scope, Search};

const SCHEMA: &str = "SCHEMA s TEXT INDEXEMPTY t TAG INDEXMISSING n NUMERIC g GEO \
    v VECTOR HNSW 6 TYPE UINT8 DIM 2 DISTANCE_METRIC COSINE";

fn run(words: &[Bytes]) -> Result<(), Error> {
    let mut document = Document::new(0);
    for (path, value) in [("s", "red hats"), ("t", "a,b"), ("n", "1"), ("g", "1,2"), ("v", "xy")] {
        document.push(path, value, 0);
    }
    let documents = BTreeMap::from([(vec![b'a'], document), (vec![b'b'], Document::new(0))]);
    let schema = Vec::from_iter(SCHEMA.split(' ').map(Bytes::from));
    let empty = BTreeMap::new();
    let batch = Batch::new(&empty);
    let mut index = Index::create((0, 0), Definition::parse(&schema)?, &Cache::new(0), &batch);
    index.backfill(&documents, &batch, &|| false)?;
    let rows = BTreeMap::from_iter(batch.take().filter_map(|(key, value)| Some((key, value?))));
    let memory = neokv_search::Memory::of(1 << 20);
    let scope = Scope::new(&index, (&rows, &documents), 0).limited(&memory, &|| false);
    if let Ok(search) = Search::parse(index.definition(), words) {
        search.reply(vec![search.run(&scope, None)?], Protocol::Resp3);
    }
    let search = Search::parse_aggregate(index.definition(), words)?;
    search.aggregate(vec![search.run(&scope, None)?], &memory, &|| false).map(drop)
}

fuzz_target!(|bytes: &[u8]| {
    let words = Vec::from_iter(bytes.split(|byte| *byte == b'\n').map(Bytes::copy_from_slice));
    let _refused = Definition::parse(&words);
    assert!(!matches!(run(&words), Err(Error::Corrupt(_) | Error::Storage(_))));
});
