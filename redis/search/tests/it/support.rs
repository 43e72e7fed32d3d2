use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use neokv_resp::{Protocol, Reply};
use neokv_search::{Batch, Cache, Definition, Document, Index, Part, Result, Scope, Search};

pub const ALL: Range<u16> = 0..16384;

/// An index with its rows and documents.
pub struct Store {
    pub index: Index,
    pub rows: BTreeMap<Vec<u8>, Vec<u8>>,
    pub documents: BTreeMap<Vec<u8>, Document>,
    pub now_ms: u64,
}

pub fn words(line: &str) -> Vec<Bytes> {
    line.split_whitespace().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

impl Store {
    pub fn new(definition: &str) -> Store {
        let (rows, definition) = (BTreeMap::new(), Definition::parse(&words(definition)).unwrap());
        let batch = Batch::new(&rows);
        let index = Index::create((0, 1), definition, &Cache::new(64 << 20), &batch);
        let rows = batch.take().map(|(key, value)| (key, value.unwrap())).collect();
        let mut store = Store { index, rows, documents: BTreeMap::new(), now_ms: 1000 };
        store.change(|index, documents, batch| index.backfill(documents, batch, &|| false));
        store
    }

    pub fn change(
        &mut self,
        work: impl FnOnce(&mut Index, &BTreeMap<Vec<u8>, Document>, &Batch<'_>) -> Result<()>,
    ) {
        let batch = Batch::new(&self.rows);
        work(&mut self.index, &self.documents, &batch).unwrap();
        for (key, value) in batch.take() {
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
    }

    pub fn put(&mut self, key: &str, document: Option<Document>) {
        match document {
            Some(document) => self.documents.insert(key.into(), document),
            None => self.documents.remove(key.as_bytes()),
        };
        self.change(|index, documents, batch| index.update(key.as_bytes(), documents, batch));
    }

    pub fn set(&mut self, key: &str, fields: &[(&str, &str)]) {
        let mut document = Document::new(0);
        fields
            .iter()
            .for_each(|(path, value)| document.push(path.to_string(), value.to_string(), 0));
        self.put(key, Some(document));
    }

    pub fn scope(&self, slots: Range<u16>) -> Scope<'_> {
        Scope::new(&self.index, (&self.rows, &self.documents), 0).of_slots([(slots, self.now_ms)])
    }

    /// The parts of a search, as stores with these slots would send them.
    pub fn parts(&self, search: &Search, shares: &[Range<u16>]) -> Result<Vec<Part>> {
        let counts = shares.iter().map(|slots| search.statistics(&self.scope(slots.clone())));
        let totals = Part::sum(&counts.collect::<Result<Vec<_>>>()?);
        let part = |slots: &Range<u16>| {
            let part = search
                .run(&self.scope(slots.clone()), Some(&totals).filter(|_| shares.len() > 1))?;
            Part::from_bytes(&part.into_bytes()?, &neokv_search::Memory::default())
        };
        shares.iter().map(part).collect()
    }

    pub fn reply(&self, words: &[Bytes], shares: &[Range<u16>]) -> String {
        let run = || {
            let search = Search::parse(self.index.definition(), words)?;
            Ok(show(&search.reply(self.parts(&search, shares)?, Protocol::Resp2)))
        };
        run().unwrap_or_else(|error: neokv_search::Error| error.to_string())
    }

    /// The reply to a query with options, or its error.
    pub fn search(&self, query: &str, options: &str) -> String {
        self.reply(&[vec![query.to_owned().into()], words(options)].concat(), &[ALL])
    }

    /// The keys that a query finds, sorted, or its error.
    pub fn keys(&self, query: &str, options: &str) -> String {
        let reply = self.search(query, &format!("NOCONTENT LIMIT 0 10000 {options}"));
        let Some(items) = reply.strip_prefix('[') else { return reply };
        let mut keys = Vec::from_iter(items.trim_end_matches(']').split(' ').skip(1));
        keys.sort_unstable();
        keys.join(" ")
    }

    pub fn problems(&self) -> Vec<String> {
        let (mut problems, index) =
            (Vec::new(), Index::open((0, 1), &Cache::new(0), &self.rows).unwrap());
        index
            .verify((&self.rows, &self.documents), &|_| false, &mut |it| problems.push(it))
            .unwrap();
        problems
    }
}

pub fn show(reply: &Reply) -> String {
    let list = |items: Vec<String>| format!("[{}]", items.join(" "));
    match reply {
        Reply::Array(items) => list(items.iter().map(show).collect()),
        Reply::Map(pairs) => {
            list(pairs.iter().map(|(a, b)| format!("{}={}", show(a), show(b))).collect())
        }
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into(),
        Reply::Simple(text) => text.to_string(),
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        other => format!("{other:?}"),
    }
}
