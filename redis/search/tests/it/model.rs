//! Random writes and queries, against a model that looks at every document.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use fastrand::Rng;
use neokv_encoding::explain;
use neokv_encoding::family::Family;
use neokv_search::{Cache, Document, Documents, Index, KeyType, Result};

use crate::support::{ALL, Store, words};

const SCHEMA: &str =
    "SCHEMA t TAG n NUMERIC s TEXT v VECTOR HNSW 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";

#[derive(Clone)]
struct Model {
    tag: u8,
    number: Option<i32>,
    text: Vec<u8>,
}

type Test = Box<dyn Fn(&Model) -> bool>;

fn draw(random: &mut Rng) -> (Model, Document) {
    let text = Vec::from_iter((0..random.usize(..6)).map(|_| random.u8(..6)));
    let model =
        Model { tag: random.u8(..40), number: random.bool().then(|| random.i32(-50..50)), text };
    let mut document = Document::new(if random.bool() { 0 } else { random.u64(5000..6000) });
    document.push("t", format!("t{}", model.tag), 0);
    document.push("s", String::from_iter(model.text.iter().map(|it| format!("w{it} "))), 0);
    model.number.into_iter().for_each(|number| document.push("n", number.to_string(), 0));
    model.number.into_iter().for_each(|_| document.push("v", vec![model.tag], 0));
    (model, document)
}

fn query(random: &mut Rng, depth: u8) -> (String, Test) {
    let (tag, low, [a, b]) =
        (random.u8(..40), random.i32(-60..50), [(); 2].map(|()| random.u8(..6)));
    match random.u8(..if depth == 0 { 4 } else { 7 }) {
        0 => (format!("@t:{{t{tag}}}"), Box::new(move |it| it.tag == tag)),
        1 => {
            let test = move |it: &Model| it.number.is_some_and(|n| low < n && n <= low + 60);
            (format!("@n:[({low} {}]", low + 60), Box::new(test))
        }
        2 => (format!("w{a}"), Box::new(move |it| it.text.contains(&a))),
        3 => (
            format!("\"w{a} w{b}\""),
            Box::new(move |it| it.text.windows(2).any(|it| it == [a, b])),
        ),
        operator => {
            let ((left, first), (right, second)) =
                (query(random, depth - 1), query(random, depth - 1));
            match operator {
                4 => (format!("({left} {right})"), Box::new(move |it| first(it) && second(it))),
                5 => (format!("({left}|{right})"), Box::new(move |it| first(it) || second(it))),
                _ => (format!("(-{left})"), Box::new(move |it| !first(it))),
            }
        }
    }
}

/// Changes random keys. Unless `tells`, the index does not hear of it.
fn write(store: &mut Store, models: &mut BTreeMap<String, Model>, random: &mut Rng, tells: bool) {
    for _ in 0..700 {
        let (key, (model, document)) = (format!("k{}", random.u16(..2500)), draw(random));
        let document = (random.u8(..5) > 0).then_some(document);
        _ = if document.is_some() {
            models.insert(key.clone(), model)
        } else {
            models.remove(&key)
        };
        match document {
            document if tells => store.put(&key, document),
            Some(document) => drop(store.documents.insert(key.into(), document)),
            None => drop(store.documents.remove(key.as_bytes())),
        }
    }
}

#[test]
fn a_search_finds_what_a_model_does_however_its_slots_are_shared_out() {
    let (mut store, mut models, random) =
        (Store::new(SCHEMA), BTreeMap::new(), &mut Rng::with_seed(1));
    for _ in 0..5 {
        write(&mut store, &mut models, random, true);
        assert_eq!(store.problems(), [""; 0]);
        for _ in 0..40 {
            let (text, test) = query(random, 3);
            let expected =
                Vec::from_iter(models.iter().filter(|it| test(it.1)).map(|it| &it.0[..]));
            assert_eq!(store.keys(&text, "DIALECT 2"), expected.join(" "), "{text}");

            let options =
                ["WITHSCORES", "SORTBY n DESC", "SORTBY t", "SCORER TFIDF"][random.usize(..4)];
            let options = words(&format!("DIALECT 2 LIMIT {} 7 {options}", random.u8(..20)));
            let arguments = [vec![text.clone().into()], options].concat();
            let shared = store.reply(&arguments, &[0..3000, 3000..9000, 9000..16384]);
            assert_eq!(shared, store.reply(&arguments, &[ALL]), "{arguments:?}");
        }
    }
    // Without words all scores tie, so a page is in the order of the keys.
    let page = Vec::from_iter(models.keys().skip(5).take(3).map(String::as_str)).join(" ");
    assert_eq!(store.search("*", "NOCONTENT LIMIT 5 3"), format!("[{} {page}]", models.len()));
    for (key, value) in &store.rows {
        assert!(explain::key(Family::Default, key).is_clean(), "{key:?}");
        assert!(explain::value(Family::Default, key, value).is_clean(), "{key:?}");
    }
    models.keys().for_each(|key| store.put(key, None));
    assert_eq!(store.rows.len(), 2, "only the definition and the header remain");
}

#[test]
fn a_backfill_goes_on_after_every_restart() {
    let (mut store, mut models, random) =
        (Store::new(SCHEMA), BTreeMap::new(), &mut Rng::with_seed(2));
    write(&mut store, &mut models, random, true);
    write(&mut store, &mut models, random, false);
    assert!(store.problems().iter().any(|it| it.ends_with("is not indexed")));
    assert!(store.problems().iter().any(|it| it.ends_with("is not indexed as it is stored")));
    for slots in [9000..16384, 0..100, 50..9000] {
        store.change(|index, _, batch| {
            index.mark_stale(slots, batch);
            Ok(())
        });
    }
    let (steps, mut restarts) = (Cell::new(0), 0);
    while store.index.stale_slots(ALL) > 0 {
        store.index = Index::open((0, 1), &Cache::new(1 << 20), &store.rows).unwrap();
        let should_pause = || steps.replace(steps.get() + 1) % 50 > 47;
        store.change(|index, documents, batch| index.backfill(documents, batch, &should_pause));
        restarts += 1;
    }
    assert!((20..100).contains(&restarts), "{restarts}");
    assert_eq!((store.problems(), store.index.documents()), (vec![], models.len() as u64));
}

/// Has no keys, and notes which slots are scanned.
struct Scans(RefCell<Vec<Range<u16>>>);

impl Documents for Scans {
    fn read(&self, _: &[u8], _: KeyType, _: Option<&[&str]>) -> Result<Option<Document>> {
        Ok(None)
    }

    fn keys(
        &self,
        _: &[Bytes],
        slots: Range<u16>,
        _: &[u8],
        _: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<()> {
        self.0.borrow_mut().push(slots);
        Ok(())
    }
}

#[test]
fn a_backfill_scans_only_stale_slots_and_a_few_at_a_time() {
    let (mut store, scans) = (Store::new(SCHEMA), Scans(RefCell::default()));
    store.change(|index, _, batch| {
        [5..6, 9..10, 1000..1300].into_iter().for_each(|slots| index.mark_stale(slots, batch));
        index.backfill(&scans, batch, &|| false)
    });
    assert_eq!(scans.0.take(), [5..6, 9..10, 1000..1256, 1256..1300]);
}

#[test]
fn the_first_deadline_counts_before_and_after_a_restart() {
    let mut store = Store::new(SCHEMA);
    for (key, expire_ms) in [("late", 3000), ("early", 2000), ("lasting", 0)] {
        store.put(key, Some(Document::new(expire_ms)));
    }
    for _ in 0..2 {
        for (now_ms, left) in
            [(1999, "early lasting late"), (2000, "lasting late"), (3000, "lasting")]
        {
            store.now_ms = now_ms;
            assert_eq!(store.keys("*", ""), left);
        }
        store.index = Index::open((0, 1), &Cache::new(0), &store.rows).unwrap();
    }
}

#[test]
fn verify_finds_the_loss_of_any_row_that_searches_read() {
    let mut store = Store::new(SCHEMA);
    store.set("k", &[("t", "a"), ("n", "1"), ("s", "cats"), ("v", "x")]);
    let kind = |key: &[u8]| key[Index::row_range((0, 1)).start.len()];
    for (key, value) in
        store.rows.clone().into_iter().filter(|it| b"bdknstv".contains(&kind(&it.0)))
    {
        store.rows.remove(&key);
        assert_ne!(store.problems(), [""; 0], "{key:?}");
        store.rows.insert(key, value);
    }
}
