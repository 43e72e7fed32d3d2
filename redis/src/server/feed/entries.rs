//! The changes that one client may see, as the entries of a stream.

use std::sync::LazyLock;

use bytes::Bytes;
use neokv_encoding::journal::feed::STREAM;
use neokv_encoding::journal::{Change, Effect, Id, Page, Position};
use neokv_resp::Reply;

use crate::access::acl::Denial;
use crate::access::databases::Databases;
use crate::command::{Command, table};
use crate::session::Session;

/// A reply ends once the changes that were scanned for it weigh this much.
const MAX_SCANNED: usize = 1 << 20;

/// A client sees the keys for which it may run this.
static DUMP: LazyLock<&Command> = LazyLock::new(|| {
    table::lookup(b"dump").unwrap_or_else(|| unreachable!("DUMP is in the table of commands"))
});

/// The reply to one XREAD, while it is collected.
pub(super) struct Entries {
    /// Everything up to here has been scanned.
    pub(super) cursor: Id,
    /// The last change that was scanned, or else where the scan began.
    last: Position,
    count: u64,
    /// Each with whether its unit may have more that the client can see.
    visible: Vec<(Change, bool)>,
    /// Whether the client may be waiting for the end of a unit from its last read.
    is_in_unit: bool,
    /// Where that unit has ended, if the client sees none of its rest.
    hidden_end: Option<Position>,
    /// The weight of the changes up to the cursor.
    pub(super) scanned: usize,
    /// The bytes of its namespace's hidden effects. No reply counts those against its quota. Other
    /// namespaces cost it only run time, or a busy neighbour would use the quota up.
    pub(super) hidden_bytes: u64,
}

impl Entries {
    pub(super) fn new(cursor: Id, count: u64) -> Entries {
        let is_in_unit = cursor.position != cursor.position.after_record();
        Entries {
            cursor,
            last: cursor.position,
            count,
            visible: Vec::new(),
            is_in_unit,
            hidden_end: None,
            scanned: 0,
            hidden_bytes: 0,
        }
    }

    pub(super) fn has_visible(&self) -> bool {
        !self.visible.is_empty()
    }

    /// Whether the client must be answered before more is scanned.
    pub(super) fn is_full(&self) -> bool {
        let entries = self.visible.len() + usize::from(self.hidden_end.is_some());
        self.has_visible() && entries as u64 >= self.count || self.scanned >= MAX_SCANNED
    }

    /// Takes the changes of a page that follow the cursor, until the reply is full.
    pub(super) fn scan(&mut self, page: &Page, databases: &Databases, session: &Session) {
        let mut own = (session.namespace(), true);
        for change in page.since(self.cursor.position) {
            if self.is_full() {
                return;
            }
            let Change { position, effect } = change;
            if own.0 != effect.namespace() {
                own = (
                    effect.namespace(),
                    databases.owner(effect.namespace()) == session.namespace(),
                );
            }
            // A unit lies within one record and one namespace.
            self.is_in_unit &= own.1 && position.previous() == self.cursor.position;
            self.cursor.position = *position;
            self.last = *position;
            self.scanned += change.weight();
            if own.1 && may_see(session, effect, databases) {
                self.visible.push((change.clone(), effect.has_more()));
                continue;
            }
            self.hidden_bytes += if own.1 { effect.bytes().len() as u64 } else { 0 };
            match self.visible.last_mut() {
                _ if effect.has_more() => {}
                Some((_, has_more)) => *has_more = false,
                None if std::mem::take(&mut self.is_in_unit) => self.hidden_end = Some(*position),
                None => {}
            }
        }
        self.is_in_unit &= page.changes.last().is_some_and(|it| it.effect.has_more());
        self.cursor.position = page.end;
    }

    /// The visible entries, or else a `progress` entry at the cursor. Such an entry also ends a
    /// unit whose rest is hidden.
    pub(super) fn reply(&self, databases: &Databases) -> Reply {
        let entry = |id: Id, mut fields: Vec<Reply>, has_more: bool| {
            fields.extend(has_more.then(|| [text("more"), text("1")]).into_iter().flatten());
            Reply::Array(vec![Reply::bulk(id.to_string()), Reply::Array(fields)])
        };
        let entries = self.visible.iter().map(|(Change { position, effect }, has_more)| {
            entry(Id { position: *position, ..self.cursor }, fields(effect, databases), *has_more)
        });
        let progress = match self.has_visible() {
            true => self.hidden_end.map(|position| (position, false)),
            false => Some((self.cursor.position.anchored_to(self.last), self.is_in_unit)),
        };
        let progress = progress.map(|(position, more)| {
            entry(Id { position, ..self.cursor }, vec![text("op"), text("progress")], more)
        });
        let entries =
            progress.into_iter().chain(entries).take(self.count.try_into().unwrap_or(usize::MAX));
        Reply::Keyed(vec![(text(STREAM), Reply::Array(entries.collect()))])
    }
}

/// Whether the client may run DUMP at all. Otherwise its feed would look idle for ever.
pub(super) fn may_dump(session: &Session) -> bool {
    let call = [Bytes::from_static(b"dump"), Bytes::new()];
    session.user().is_none_or(|user| user.permissions.check(*DUMP, &call) != Err(Denial::Command))
}

/// A flush concerns every client of its database, and names no key.
fn may_see(session: &Session, effect: &Effect, databases: &Databases) -> bool {
    session.user().is_none_or(|user| {
        let call = [Bytes::from_static(b"dump"), effect.share(effect.key())];
        user.permissions.allow_database(databases.index(effect.namespace()))
            && (effect.flushed().is_some() || user.permissions.check(*DUMP, &call).is_ok())
    })
}

fn fields(effect: &Effect, databases: &Databases) -> Vec<Reply> {
    let word = |word| Reply::Bulk(effect.share(word));
    let mut fields = Vec::with_capacity(10);
    fields.extend([text("db"), number(databases.index(effect.namespace()).into())]);
    fields.extend([text("key"), word(effect.key()), text("op"), word(effect.op())]);
    for (index, argument) in (1..).zip(effect.arguments()) {
        fields.extend([number(index), word(argument)]);
    }
    if effect.is_expiry() {
        fields.extend([text("expired"), text("1")]);
    }
    fields
}

fn text(text: &'static str) -> Reply {
    Reply::Bulk(Bytes::from_static(text.as_bytes()))
}

fn number(number: usize) -> Reply {
    "0123456789".get(number..=number).map_or_else(|| Reply::bulk(number.to_string()), text)
}
