use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use neokv_search::Document;

use crate::support::{ALL, Store, words};

const DIMENSIONS: usize = 24;

/// A store, and the vectors that it should have.
struct Vectors {
    store: Store,
    all: BTreeMap<u32, Vec<f32>>,
    random: Rng,
}

fn blob(vector: &[f32]) -> Bytes {
    vector.iter().flat_map(|it| it.to_le_bytes()).collect()
}

fn distance(metric: &str, left: &[f32], right: &[f32]) -> f64 {
    let dot = |a: &[f32], b: &[f32]| {
        a.iter().zip(b).map(|(a, b)| f64::from(*a) * f64::from(*b)).sum::<f64>()
    };
    match metric {
        "L2" => dot(left, left) + dot(right, right) - 2.0 * dot(left, right),
        "IP" => 1.0 - dot(left, right),
        _ => 1.0 - dot(left, right) / (dot(left, left) * dot(right, right)).sqrt(),
    }
}

impl Vectors {
    fn new(algorithm: &str, metric: &str) -> Vectors {
        let options = format!("TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC {metric}");
        let store = Store::new(&format!("SCHEMA n NUMERIC v VECTOR {algorithm} {options}"));
        Vectors { store, all: BTreeMap::new(), random: Rng::with_seed(3) }
    }

    /// A vector near one of 30 centres.
    fn draw(&mut self) -> Vec<f32> {
        let mut centre = Rng::with_seed(self.random.u64(..30));
        Vec::from_iter(
            (0..DIMENSIONS).map(|_| centre.f32() - 0.5 + 0.4 * (self.random.f32() - 0.5)),
        )
    }

    fn put(&mut self, number: u32) {
        let (vector, mut document) = (self.draw(), Document::new(0));
        document.push("v", blob(&vector), 0);
        document.push("n", (number % 100).to_string(), 0);
        self.store.put(&number.to_string(), Some(document));
        self.all.insert(number, vector);
    }

    fn found(&self, query: &str, vector: &[f32], shares: &[std::ops::Range<u16>]) -> Vec<u32> {
        let options = words("NOCONTENT LIMIT 0 10000 DIALECT 2 PARAMS 2 q");
        let reply = self
            .store
            .reply(&[vec![query.to_owned().into()], options, vec![blob(vector)]].concat(), shares);
        reply
            .trim_end_matches(']')
            .split(' ')
            .skip(1)
            .map(|key| key.parse().expect(&reply))
            .collect()
    }

    /// The documents whose `n` is below a percentage, by their distance.
    fn exact(&self, metric: &str, vector: &[f32], percent: u32) -> Vec<(f64, u32)> {
        let kept = self.all.iter().filter(|(number, _)| *number % 100 < percent);
        let mut all =
            Vec::from_iter(kept.map(|(number, it)| (distance(metric, vector, it), *number)));
        all.sort_by(|left, right| left.0.total_cmp(&right.0));
        all
    }

    fn recall(&mut self, percent: u32) -> f64 {
        let hits = (0..100).map(|_| {
            let vector = self.draw();
            let found = self.found(&format!("@n<{percent}=>[KNN 10 @v $q]"), &vector, &[ALL]);
            self.exact("COSINE", &vector, percent)[..10]
                .iter()
                .filter(|it| found.contains(&it.1))
                .count()
        });
        hits.sum::<usize>() as f64 / 1000.0
    }
}

#[test]
fn flat_and_ranges_equal_brute_force() {
    for metric in ["L2", "IP", "COSINE"] {
        let mut vectors = Vectors::new("FLAT 6", metric);
        (0..1500).for_each(|number| vectors.put(number));
        for (percent, count) in [(100, 10), (30, 1), (1, 40), (100, 300)] {
            let vector = vectors.draw();
            let exact = vectors.exact(metric, &vector, percent);
            let nearest = Vec::from_iter(exact.iter().take(count).map(|it| it.1));
            let query = format!("@n<{percent}=>[KNN {count} @v $q]");
            assert_eq!(vectors.found(&query, &vector, &[ALL]), nearest, "{metric} {query}");
            assert_eq!(vectors.found(&query, &vector, &[0..7000, 7000..16384]), nearest);

            let radius = (exact[9].0 + exact[10].0) / 2.0;
            let query = format!("@v:[VECTOR_RANGE {radius} $q] @n<{percent}");
            let mut inside = vectors.found(&query, &vector, &[ALL]);
            inside.sort_by_key(|number| exact.iter().position(|it| it.1 == *number));
            assert_eq!(
                inside,
                Vec::from_iter(exact[..10].iter().map(|it| it.1)),
                "{metric} {query}"
            );
        }
    }
}

#[test]
fn the_graph_keeps_its_recall_while_every_vector_is_replaced_or_most_are_deleted() {
    let mut vectors = Vectors::new("HNSW 10 M 8 EF_CONSTRUCTION 40", "COSINE");
    (0..7000).for_each(|number| vectors.put(number));
    assert!(vectors.recall(100) >= 0.98);
    (0..7000).for_each(|number| vectors.put(number));
    for percent in [100, 80, 1] {
        let recall = vectors.recall(percent);
        assert!(recall >= 0.98, "{percent}: {recall}");
    }
    for number in 0..2800 {
        vectors.store.put(&number.to_string(), None);
        vectors.all.remove(&number);
    }
    assert!(vectors.recall(100) >= 0.98);
    // This shows that the graph has answered, and not a scan.
    let kind = |key: &[u8]| key[neokv_search::Index::row_range((0, 1)).start.len()];
    vectors.store.rows.retain(|key, _| kind(key) != b'v');
    assert!(vectors.recall(100) >= 0.98, "the codes of the graph are cached");
    assert_eq!(vectors.recall(1), 0.0, "a scan reads the rows");
}

#[test]
fn every_type_is_decoded_and_equal_vectors_have_no_distance() {
    for (name, bytes) in [
        ("FLOAT16", &b"\x00\x3c\x00\xc0"[..]),
        ("BFLOAT16", b"\x80\x3f\x00\xc0"),
        ("FLOAT32", b"\0\0\x80\x3f\0\0\0\xc0"),
        ("FLOAT64", b"\0\0\0\0\0\0\xf0\x3f\0\0\0\0\0\0\0\xc0"),
        ("INT8", b"\x01\xfe"),
    ] {
        let schema = format!(
            "ON JSON SCHEMA $.v AS v VECTOR FLAT 6 TYPE {name} DIM 2 DISTANCE_METRIC COSINE"
        );
        let mut store = Store::new(&schema);
        store.set("same", &[("$.v", "[1,-2]")]);
        store.set("across", &[("$.v", "[2,1]")]);
        store.set("short", &[("$.v", "[1]")]);
        let search = |bytes: &'static [u8]| {
            let query = vec!["*=>[KNN 5 @v $q AS d]".into()];
            store.reply(
                &[query, words("RETURN 1 d PARAMS 2 q"), vec![bytes.into()]].concat(),
                &[ALL],
            )
        };
        assert_eq!(search(bytes), "[2 same [d=0] across [d=1]]", "{name}");
        assert!(search(b"odd").starts_with("ERR the vector has a blob size of 3, expected"));
    }
}
