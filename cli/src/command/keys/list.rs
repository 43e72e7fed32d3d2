//! The answer of `keys list`. A long one is printed while its keys still arrive.

use std::cell::LazyCell;
use std::fmt::Display;
use std::io::Write;
use std::sync::mpsc::{self, Receiver};

use bytes::Bytes;
use neokv_inspect::key_list::{KeyListing, KeySummary};
use serde::Serialize;
use serde::ser::{SerializeStruct as _, Serializer};

use crate::command::cursor;
use crate::output::Answer;
use crate::output::json::{Number, Timestamp, UserBytes};
use crate::output::table::{Overflow, Page, Row, Table};

/// Some keys of a store. They can be printed once.
pub(super) struct Keys<'a> {
    /// All keys but the last ones.
    batches: Receiver<Vec<KeySummary>>,
    /// The last keys, and how the walk has ended. A look at it waits for that end.
    rest: LazyCell<KeyListing, Box<dyn FnOnce() -> KeyListing + 'a>>,
}

impl<'a> Keys<'a> {
    pub(super) fn whole(list: KeyListing) -> Keys<'a> {
        Keys::arriving(mpsc::channel().1, || list)
    }

    pub(super) fn arriving(
        batches: Receiver<Vec<KeySummary>>,
        rest: impl FnOnce() -> KeyListing + 'a,
    ) -> Keys<'a> {
        Keys { batches, rest: LazyCell::new(Box::new(rest)) }
    }

    fn each(&self) -> impl Iterator<Item = KeySummary> {
        self.batches.iter().chain(std::iter::once_with(|| self.rest.keys.clone())).flatten()
    }
}

/// One key for scripts. JSON gives name and time in several ways, a cell in one.
#[derive(Serialize)]
struct KeyView<K, T> {
    key: K,
    namespace: u32,
    slot: u16,
    /// Type as TYPE answers it; null if the record cannot be read.
    #[serde(rename = "type")]
    kind: Option<&'static str>,
    /// live, expired, damaged, or meta for a record of the meta servers.
    state: &'static str,
    /// Number of elements, or bytes of a string.
    size: Option<Number>,
    /// When it expires; null for never.
    expire: Option<T>,
}

impl<K, T> KeyView<K, T> {
    fn new(listed: KeySummary, key: impl Fn(Bytes) -> K, time: fn(u64) -> T) -> KeyView<K, T> {
        KeyView {
            key: key(listed.user.key),
            namespace: listed.user.namespace,
            slot: listed.user.slot,
            kind: listed.kind.map(|kind| kind.name()),
            state: listed.state.name(),
            size: listed.size.map(Number),
            expire: listed.expire_ms.map(time),
        }
    }
}

/// `{keys: […], more, cursor}`.
impl Serialize for Keys<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Each<'a, 'b>(&'a Keys<'b>);
        impl Serialize for Each<'_, '_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer
                    .collect_seq(self.0.each().map(|it| KeyView::new(it, UserBytes, Timestamp)))
            }
        }
        let mut fields = serializer.serialize_struct("Keys", 3)?;
        fields.serialize_field("keys", &Each(self))?;
        fields.serialize_field("more", &self.rest.next.is_some())?;
        fields.serialize_field("cursor", &self.cursor())?;
        fields.end()
    }
}

impl Answer for Keys<'_> {
    const SCHEMA: &'static str = "keys-list";
    const ROWS: Option<&'static str> = Some("keys");

    fn page(&self, page: &mut Page) {
        let rows: Vec<Row> = self.each().map(row).collect();
        if rows.is_empty() {
            page.text(if self.rest.next.is_some() {
                "no matching keys so far"
            } else {
                "no matching keys"
            });
        } else {
            let titles = vec![">slot", ">namespace", "type", ">size", "state", "expires", "key"];
            page.table(&Table { titles, rows, overflow: Overflow::Cut });
        }
        if let Some(cursor) = self.cursor() {
            page.dim("more keys available: raise --limit (0 lists all), or resume with");
            page.verbatim(&format!("--from {cursor}"));
        }
        self.rest.problems.iter().for_each(|problem| page.problem(problem));
    }

    fn escaped_cells(
        &self,
        csv: &mut csv::Writer<impl Write>,
        escape: fn(&[u8]) -> String,
    ) -> Option<csv::Result<()>> {
        let view = |it| KeyView::new(it, |key| escape(&key), |ms| Timestamp(ms).to_string());
        Some(self.each().try_for_each(|listed| csv.serialize(view(listed))))
    }

    fn cursor(&self) -> Option<String> {
        self.rest.next.as_ref().map(cursor)
    }

    fn is_negative(&self) -> bool {
        self.rest.keys.is_empty()
    }

    fn problems(&self) -> Vec<String> {
        self.rest.problems.clone()
    }
}

fn row(listed: KeySummary) -> Row {
    let KeySummary { user, kind, state, expire_ms, size, .. } = listed;
    let expire = expire_ms.map(Timestamp);
    let values: [&dyn Display; 7] = [
        &user.slot,
        &user.namespace,
        &kind.map_or("-", |kind| kind.name()),
        size.as_ref().map_or(&"-", |size| size),
        &state.name(),
        expire.as_ref().map_or(&"-", |at| at),
        &UserBytes(user.key),
    ];
    Row::of(&values)
}
