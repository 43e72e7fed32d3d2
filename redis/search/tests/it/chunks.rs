//! Documents with several vectors in one field, against a brute-force model.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use fastrand::Rng;
use neokv_search::{Document, Index};

use crate::support::{ALL, Store, words};

const PATH: &str = "$.parts[*].v";

/// A store, and the vectors that each of its documents should have.
struct Library {
    store: Store,
    model: BTreeMap<u32, Vec<Vec<f32>>>,
    dimensions: usize,
    random: Rng,
}

impl Library {
    fn new(algorithm: &str, dimensions: usize) -> Library {
        let vector = format!("VECTOR {algorithm} TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC L2");
        let store = Store::new(&format!("ON JSON SCHEMA $.n AS n NUMERIC {PATH} AS v {vector}"));
        Library { store, model: BTreeMap::new(), dimensions, random: Rng::with_seed(5) }
    }

    /// Multiples of 1/256, so that every distance is exact.
    fn near(&mut self, centre: &[f32], spread: i16) -> Vec<f32> {
        centre.iter().map(|it| it + f32::from(self.random.i16(-spread..=spread)) / 256.0).collect()
    }

    /// A vector near one of 20 topics.
    fn draw(&mut self) -> Vec<f32> {
        let mut topic = Rng::with_seed(self.random.u64(..20));
        let centre = Vec::from_iter((0..self.dimensions).map(|_| f32::from(topic.i8(-1..=1))));
        self.near(&centre, 128)
    }

    /// Writes a document. The chunks of every other one are close together.
    fn put(&mut self, number: u32, chunks: Range<usize>) {
        let centre = self.draw();
        let count = self.random.usize(chunks);
        let is_close = number.is_multiple_of(2);
        let chunk = |_| if is_close { self.near(&centre, 16) } else { self.draw() };
        let vectors = Vec::from_iter((0..count).map(chunk));
        self.write(number, vectors);
    }

    fn write(&mut self, number: u32, vectors: Vec<Vec<f32>>) {
        let mut document = Document::new(0);
        document.push("$.n", (number % 100).to_string(), 0);
        for vector in &vectors {
            let numbers = Vec::from_iter(vector.iter().map(|it| f64::from(*it).to_string()));
            document.push(PATH, format!("[{}]", numbers.join(",")), 0);
        }
        self.store.put(&format!("{number:05}"), Some(document));
        self.model.insert(number, vectors);
    }

    fn delete(&mut self, number: u32) {
        self.store.put(&format!("{number:05}"), None);
        self.model.remove(&number);
    }

    /// Deletes, replaces, shortens or extends a document.
    fn change(&mut self, number: u32, chunks: Range<usize>) {
        let mut vectors = self.model.get(&number).cloned().unwrap_or_default();
        match self.random.u8(..4) {
            0 => return self.delete(number),
            1 => return self.put(number, chunks),
            2 => vectors.truncate(vectors.len() / 2),
            _ => vectors.insert(self.random.usize(..=vectors.len()), self.draw()),
        }
        self.write(number, vectors);
    }

    /// The documents whose `n` is below a percentage, by the distance of their nearest vector.
    fn exact(&self, target: &[f32], percent: u32) -> Vec<(f64, u32)> {
        let distance = |vector: &Vec<f32>| {
            vector.iter().zip(target).map(|(a, b)| f64::from(a - b).powi(2)).sum::<f64>()
        };
        let kept = self.model.iter().filter(|(number, _)| *number % 100 < percent);
        let mut all = Vec::from_iter(kept.filter_map(|(number, vectors)| {
            Some((vectors.iter().map(distance).reduce(f64::min)?, *number))
        }));
        all.sort_by(|left, right| left.0.total_cmp(&right.0));
        all
    }

    /// The documents that a query finds, by the distance that it names `d`.
    fn found(&self, query: &str, target: &[f32], shares: &[Range<u16>]) -> Vec<u32> {
        let blob = Bytes::from_iter(target.iter().flat_map(|it| it.to_le_bytes()));
        let options = words("NOCONTENT SORTBY d LIMIT 0 10000 DIALECT 2 PARAMS 2 q");
        let arguments = [vec![query.to_owned().into()], options, vec![blob]].concat();
        let reply = self.store.reply(&arguments, shares);
        let keys = reply.trim_end_matches(']').split(' ').skip(1);
        keys.map(|key| key.parse().expect(&reply)).collect()
    }

    fn check_exact_searches(&mut self) {
        for (percent, count) in [(100, 10), (100, 1), (30, 5), (2, 40), (100, 120)] {
            let target = self.draw();
            let exact = self.exact(&target, percent);
            let nearest = Vec::from_iter(exact.iter().take(count).map(|it| it.1));
            let query = format!("@n<{percent}=>[KNN {count} @v $q HYBRID_POLICY ADHOC_BF AS d]");
            assert_eq!(self.found(&query, &target, &[ALL]), nearest, "{query}");
            assert_eq!(self.found(&query, &target, &[0..7000, 7000..16384]), nearest, "{query}");

            let radius = exact[nearest.len() - 1].0;
            let inside = Vec::from_iter(exact.iter().filter(|it| it.0 <= radius).map(|it| it.1));
            let range = format!("@v:[VECTOR_RANGE {radius} $q]=>{{$YIELD_DISTANCE_AS: d}}");
            let query = format!("@n<{percent} {range}");
            assert_eq!(self.found(&query, &target, &[ALL]), inside, "{query}");
        }
        assert_eq!(self.store.problems(), [""; 0]);
    }

    fn recall(&mut self, percent: u32) -> f64 {
        let mut hits = 0;
        for _ in 0..50 {
            let target = self.draw();
            let found = self.found(&format!("@n<{percent}=>[KNN 5 @v $q AS d]"), &target, &[ALL]);
            let exact = self.exact(&target, percent);
            let in_order = exact.iter().map(|it| it.1).filter(|it| found.contains(it));
            assert_eq!(found, Vec::from_iter(in_order), "each once, by its nearest vector");
            hits += exact[..5].iter().filter(|it| found.contains(&it.1)).count();
        }
        hits as f64 / 250.0
    }

    fn rows_of_kind(&self, kind: u8) -> Vec<Vec<u8>> {
        let at = Index::row_range((0, 1)).start.len();
        self.store.rows.keys().filter(|key| key[at] == kind).cloned().collect()
    }
}

#[test]
fn scans_equal_brute_force_through_updates_and_deletes() {
    // In both, the longest documents need several blocks of codes.
    for (algorithm, dimensions, chunks) in [("FLAT 6", 1000, 0..70), ("HNSW 6", 1000, 0..18)] {
        let mut library = Library::new(algorithm, dimensions);
        (0..40).for_each(|number| library.put(number, chunks.clone()));
        library.check_exact_searches();
        (2..50).for_each(|number| library.change(number, chunks.clone()));
        library.check_exact_searches();
        (0..50).for_each(|number| library.delete(number));
        assert_eq!(library.store.rows.len(), 2, "the definition and the header");
    }
}

#[test]
fn the_graph_finds_the_nearest_documents_through_updates_and_deletes() {
    let mut library = Library::new("HNSW 10 M 8 EF_CONSTRUCTION 40", 16);
    (0..800).for_each(|number| library.put(number, 1..30));
    assert!(library.recall(100) >= 0.98);
    (0..800).for_each(|number| library.change(number, 1..30));
    (800..1000).for_each(|number| library.put(number, 1..30));
    library.check_exact_searches();
    for percent in [100, 80, 3] {
        let recall = library.recall(percent);
        assert!(recall >= 0.98, "{percent}: {recall}");
    }
    // Only the graph has the codes in its cache, so this shows that it has answered.
    for key in [library.rows_of_kind(b'v'), library.rows_of_kind(b'w')].concat() {
        library.store.rows.remove(&key);
    }
    assert!(library.recall(100) >= 0.98);
    assert_eq!(library.recall(3), 0.0);
}

#[test]
fn verify_notices_a_lost_or_a_stray_block() {
    let mut library = Library::new("FLAT 6", 4);
    library.put(1, 3..4);
    let key = library.rows_of_kind(b'w').remove(0);
    let block = library.store.rows.remove(&key).unwrap();
    let postings = "its postings do not agree with the entries of its documents";
    let count = "its count of the vectors of 'v' is wrong";
    let document = "the key '00001' is not indexed as it is stored";
    assert_eq!(library.store.problems(), [document, count, postings]);

    library.store.rows.insert([&key[..key.len() - 1], &[7]].concat(), block.clone());
    library.store.rows.insert(key, block);
    assert_eq!(library.store.problems(), [count, postings]);
}

#[test]
fn an_array_of_vectors_counts_too_and_nulls_do_not() {
    let vector = "VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";
    let mut store = Store::new(&format!("ON JSON SCHEMA $.v AS v {vector}"));
    let many = |count: usize| format!("[{}]", vec!["[48,53]"; count].join(","));
    store.set("array", &[("$.v", "[[9,9],null,[48,49]]")]);
    store.set("lines", &[("$.v", "null\n[48,50]\n[0,0]")]);
    store.set("most", &[("$.v", &many(4096))]);
    store.set("none", &[("$.v", "null\nnull")]);
    assert_eq!(store.index.failures(), 0);
    store.set("short", &[("$.v", "[48,48]\n[1]")]);
    assert_eq!(store.index.failures(), 1);
    let found = store.search("*=>[KNN 9 @v $q AS d]", "RETURN 1 d DIALECT 2 PARAMS 2 q 00");
    assert_eq!(found, "[3 array [d=1] lines [d=4] most [d=25]]");
}
