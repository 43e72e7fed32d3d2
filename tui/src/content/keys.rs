//! Keys: the user keys by slot, each with its bytes, its value, its history and its files.

use neokv_inspect::key_dump::KeyState;

use super::{Content, Pick, Row, key_arguments, or_dash};
use crate::keymap::Action;
use crate::model::Model;
use crate::query::{Answer, Query};
use crate::theme::Look;

/// Most characters of a name in the list.
const NAME: usize = 200;

pub(super) fn fill(content: &mut Content, model: &Model) {
    let focus = &model.focus;
    let query = Query::Keys { from: focus.keys_from, store: focus.store.and(model.asked_store()) };
    if let Some(Answer::Keys(list)) = content.ask(model, query) {
        let rows = list.keys.iter().map(|listed| {
            let user = &listed.user;
            let mut name: String = user.key.escape_ascii().take(NAME).map(char::from).collect();
            if user.namespace != 0 {
                name += &format!(" (namespace {})", user.namespace);
            }
            let name = match listed.state {
                KeyState::Live => name.into(),
                KeyState::Damaged => model.theme.span(Look::Problem, name + " ⚠"),
                state => model.theme.span(Look::Dim, format!("{name} ({})", state.name())),
            };
            Row::new(
                Pick::Key(user.clone()),
                &[&user.slot, &or_dash(listed.kind.map(|kind| kind.name())), &or_dash(listed.size)],
            )
            .and(name)
        });
        let is_wanted = |pick: &Pick| match (pick, &focus.key) {
            (Pick::Key(user), Some(key)) => key == user,
            (Pick::Key(user), None) => user.slot >= focus.slot,
            _ => false,
        };
        content.list(model, &["slot", "type", "size", "key"], rows, is_wanted);
        // A key that was asked for by name stays, also if the list does not have it.
        if model.filter.is_empty() && !content.pick().is_some_and(is_wanted) {
            content.selected = None;
        }
        if list.more || focus.keys_from > 0 {
            content.title = format!("Keys from slot {} on", focus.keys_from);
            content.legend = format!("{} loads more", model.keymap.key(Action::Load(1)));
        }
        content.legend.extend(list.problems.first().map(|problem| format!(" ⚠ {problem}")));
    }
    if let Some(key) = focus.key.as_ref().map(key_arguments) {
        for (name, command) in [
            ("bytes", "dump-key"),
            ("value", "get"),
            ("log entries", "time"),
            ("files", "sst list --key"),
        ] {
            content.command(model, name, format!("{command} {key}"));
        }
    }
}
