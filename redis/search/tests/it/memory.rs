//! What searches keep, and that a shared budget learns of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use neokv_resp::Protocol;
use neokv_search::{Error, Memory, Part, Result, Search, Table};

use crate::support::{ALL, Store, show, words};

/// Bytes that several searches share.
struct Budget {
    limit: usize,
    used: Arc<AtomicUsize>,
}

impl Budget {
    fn new(limit: usize) -> Budget {
        Budget { limit, used: Arc::default() }
    }

    fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    fn memory(&self) -> Memory {
        let used = Arc::clone(&self.used);
        let limit = self.limit;
        let mut own = 0;
        Memory::new(usize::MAX, move |bytes| {
            let total = used.load(Ordering::Relaxed) - own + bytes;
            if total <= limit {
                used.store(total, Ordering::Relaxed);
                own = bytes;
            }
            total <= limit
        })
    }

    fn part(&self, store: &Store, search: &Search) -> Result<Part> {
        search.run(&store.scope(ALL).limited(&self.memory(), &|| false), None)
    }

    fn table(&self, store: &Store, arguments: &str) -> Result<Table> {
        let search = Search::parse_aggregate(store.index.definition(), &words(arguments))?;
        search.aggregate(vec![self.part(store, &search)?], &self.memory(), &|| false)
    }
}

/// 2,000 documents of 1 KB.
fn store() -> Store {
    let mut store = Store::new("SCHEMA g TAG n NUMERIC");
    let filler = "x,".repeat(500);
    for n in 0..2000 {
        let group = (n % 2).to_string();
        store.set(&format!("k{n}"), &[("g", &group), ("n", &n.to_string()), ("f", &filler)]);
    }
    store
}

#[test]
fn steps_keep_only_what_their_result_needs() {
    let store = store();
    let budget = Budget::new(200_000);
    let reply = |it| show(&budget.table(&store, it).unwrap().read(None, Protocol::Resp2));
    let sums = "[2 [g=0 s=999000] [g=1 s=1000000]]";
    assert_eq!(reply("* GROUPBY 1 @g REDUCE SUM 1 @n AS s"), sums);
    assert_eq!(reply("* LOAD * GROUPBY 1 @g REDUCE SUM 1 @n AS s"), sums);
    assert_eq!(reply("* LOAD * GROUPBY 0 REDUCE COUNT_DISTINCT 1 @f AS d"), "[1 [d=1]]");
    assert_eq!(reply("* LOAD * GROUPBY 0 REDUCE FIRST_VALUE 4 @n BY @n DESC AS n"), "[1 [n=1999]]");
    assert_eq!(budget.used(), 0);

    let mut table =
        budget.table(&store, "* LOAD * SORTBY 1 @n MAX 20 WITHCURSOR COUNT 10").unwrap();
    assert!((20_000..40_000).contains(&budget.used()), "{}", budget.used());
    table.read(None, Protocol::Resp2);
    assert!((10_000..20_000).contains(&budget.used()), "{}", budget.used());
    drop(table);
    assert_eq!(budget.used(), 0);
}

#[test]
fn whatever_grows_with_the_documents_is_counted() {
    let store = store();
    let budget = Budget::new(200_000);
    for arguments in [
        "* LOAD 1 @n",
        "* SORTBY 1 @n MAX 2000",
        "* GROUPBY 1 @n",
        "* GROUPBY 0 REDUCE TOLIST 1 @n",
        "* GROUPBY 0 REDUCE COUNT_DISTINCT 1 @__key",
        "@n:[1] LOAD * APPLY split(@f) AS a APPLY split(@f) AS b APPLY split(@f) AS c FILTER 0",
    ] {
        assert_eq!(budget.table(&store, arguments).err(), Some(Error::OutOfMemory), "{arguments}");
        assert_eq!(budget.used(), 0);
    }
}

#[test]
fn a_part_holds_its_memory_until_it_is_replied_or_sent() {
    let store = store();
    let budget = Budget::new(300_000);
    let search = Search::parse(store.index.definition(), &words("* LIMIT 0 100")).unwrap();
    let part = budget.part(&store, &search).unwrap();
    assert_eq!(budget.part(&store, &search).err(), Some(Error::OutOfMemory));
    search.reply(vec![part], Protocol::Resp2);
    assert_eq!(budget.used(), 0);

    let budget = Budget::new(400_000);
    let sent = budget.part(&store, &search).unwrap().into_bytes().unwrap();
    assert_eq!(budget.used(), sent.len());
    let received = Part::from_bytes(&sent, &budget.memory()).unwrap();
    assert!(budget.used() > 2 * sent.len());
    assert_eq!(Part::from_bytes(&sent, &budget.memory()).err(), Some(Error::OutOfMemory));
    drop((sent, received));
    assert_eq!(budget.used(), 0);
}
