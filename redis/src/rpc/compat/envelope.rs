//! The fields of a [`Request`] for which the released `LogCommand` has no room.
//!
//! A Region's queue holds `LogCommand`s, because that is the released command type of its state
//! machine. There, and between stores below format level 6, the fields travel among the words:
//!
//! ```text
//! user          the first word is command · client · name · rules, separated by line feeds
//! report_keys   a transaction that ends in CLIENT CACHING queued, or in CLIENT CACHING alone
//! ```
//!
//! A client can send neither: no command's name has a line feed, and its own CLIENT CACHING runs on
//! its connection. Neither enters the log.

use std::borrow::Cow;

use bytes::Bytes;

use crate::rpc::{Forwarded, Request, User};

const ALONE: [&str; 3] = ["client", "caching", "alone"];
const QUEUED: [&str; 3] = ["client", "caching", "queued"];

/// The first word of a command that runs as this user.
pub(crate) fn with_user(command: &[u8], user: &User) -> Bytes {
    [command, &user.client, &user.name, &user.rules].join(&b'\n').into()
}

/// The name of a command and its user, if it has one.
pub(crate) fn user_of(words: &[Bytes]) -> Option<(Bytes, User)> {
    let first = words.first().filter(|word| word.contains(&b'\n'))?;
    let mut lines = first.splitn(4, |byte| *byte == b'\n');
    let [command, client, name, rules] =
        std::array::from_fn(|_| first.slice_ref(lines.next().unwrap_or_default()));
    Some((command, User { client, name, rules, commands: Vec::new() }))
}

/// The last command of a transaction that asks for a report.
pub(crate) fn report_marker(is_transaction: bool) -> Vec<Bytes> {
    if is_transaction { QUEUED } else { ALONE }.map(Bytes::from).to_vec()
}

/// If these words ask for a report: whether the client has sent a transaction.
pub(crate) fn marked_transaction(words: &[Bytes]) -> Option<bool> {
    (*words == QUEUED || *words == ALONE).then(|| *words == QUEUED)
}

/// Moves the user of the command at `index` into its request.
pub(in crate::rpc) fn take_user<'w>(
    request: &mut Request,
    index: u32,
    words: &'w [Bytes],
) -> Cow<'w, [Bytes]> {
    let Some((command, user)) = user_of(words) else { return words.into() };
    request.user.get_or_insert_with(|| user.into()).commands.push(index);
    std::iter::once(command).chain(words.iter().skip(1).cloned()).collect()
}

/// Undoes [`take_user`]. `None` if an index is invalid.
pub(in crate::rpc) fn put_user(forwarded: &mut Forwarded, user: &User) -> Option<()> {
    // Commands of one name share their word, so that long rules are not copied for each.
    let mut shared: Vec<(Bytes, Bytes)> = Vec::new();
    for index in &user.commands {
        let first = match forwarded {
            Forwarded::Command(words) => words.first_mut()?,
            Forwarded::Transaction { commands, .. } => {
                commands.get_mut(usize::try_from(*index).ok()?)?.1.first_mut()?
            }
        };
        if shared.len() < MAX_NAMES && shared.iter().all(|(name, _)| name != first) {
            shared.push((first.clone(), with_user(first, user)));
        }
        *first = shared.iter().find(|(name, _)| name == first)?.1.clone();
    }
    Some(())
}

/// More than there are commands that run scripts.
const MAX_NAMES: usize = 16;

/// Moves the wish for a report into the request.
pub(in crate::rpc) fn take_report<W: AsRef<[Bytes]>>(
    request: &mut Request,
    mut forwarded: Forwarded<W>,
) -> Forwarded<W> {
    let Forwarded::Transaction { commands, .. } = &mut forwarded else { return forwarded };
    let marked = commands.last().and_then(|(_, words)| marked_transaction(words.as_ref()));
    let Some(is_transaction) = marked else { return forwarded };
    request.report_keys = true;
    commands.pop();
    let is_alone = !is_transaction && commands.len() == 1;
    commands.pop_if(|_| is_alone).map_or(forwarded, |(_, words)| Forwarded::Command(words))
}

/// Undoes [`take_report`].
pub(in crate::rpc) fn put_report(forwarded: Forwarded, namespace: u32) -> Forwarded {
    let marker = report_marker(matches!(forwarded, Forwarded::Transaction { .. }));
    let (watches, mut commands) = match forwarded {
        Forwarded::Command(words) => (Vec::new(), vec![(namespace, words)]),
        Forwarded::Transaction { watches, commands } => (watches, commands),
    };
    commands.push((commands.first().map_or(0, |(namespace, _)| *namespace), marker));
    Forwarded::Transaction { watches, commands }
}
