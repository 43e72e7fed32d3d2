//! Keys: a tree of the user keys, each with its bytes, its value, its history and its files.
//!
//! ```text
//!   slot    type     key
//!   3486    string   over
//!   8000  ┌ hash   ┌ cart:{42}
//!         │        └ user:{42}
//!         └ set      + 3 keys        a branch that is folded
//! ```
//!
//! A branch shares its row with its first key, because most slots have only one. The other order
//! has the types first.

use neoctl::output::amount::Size;
use neokv_encoding::explain::columns::cut;
use neokv_encoding::metadata::KeyType;
use neokv_encoding::opaque::Opaque;
use neokv_inspect::key_dump::KeyState;
use neokv_inspect::key_list::KeySummary;
use ratatui::text::{Line, Span};

use super::{Content, Pick, Row, View, key_arguments, or_dash};
use crate::fuzzy::fuzzy;
use crate::keymap::{Action, Prompt};
use crate::model::Model;
use crate::query::{Answer, KeyPage, Query};
use crate::theme::Look;

/// Most columns of a name in the list.
const NAME: usize = 200;

/// Columns of the name of a branch: those of "string".
const BRANCH: usize = 6;

/// A key, with the names of the two branches that lead to it.
struct Leaf<'a> {
    path: [String; 2],
    listed: &'a KeySummary,
}

pub(super) fn fill(content: &mut Content, model: &Model) {
    content.query = Some(query(model));
    let [outer, inner] = levels(model);
    content.title = format!("Keys by {outer}");
    if let Some(page) = page(model) {
        let (focus, mut rows) = (&model.focus, Vec::new());
        for branch in leaves(model).chunk_by(|one, other| one.path.first() == other.path.first()) {
            draw(model, branch, 1, Default::default(), &mut rows);
        }
        // Without a key: the first slot from the focused one on, or else the last.
        let mut slots = page.list.keys.iter().map(|listed| listed.user.slot);
        let slot = slots.clone().find(|slot| *slot >= focus.slot).or(slots.next_back());
        let is_wanted = |pick: &Pick| match (pick, &focus.key) {
            (Pick::Key(user), Some(key)) => key == user,
            (Pick::Key(user), None) => Some(user.slot) == slot,
            _ => false,
        };
        let title = format!("{outer:BRANCH$}   {inner:BRANCH$}   key");
        content.list(model, &[&title], rows.into_iter(), is_wanted);
        // A key that was asked for by name stays, also if the list does not have it.
        if model.filter.is_empty() && focus.key.is_some() && !content.pick().is_some_and(is_wanted)
        {
            content.selected = None;
        }
        content.legend = legend(model, page);
    }
    if let Some(key) = model.focus.key.as_ref().map(|user| key_arguments(model, user)) {
        for (name, command) in [
            ("bytes", "dump-key"),
            ("value", "get"),
            ("log entries", "time"),
            ("files", "sst list --key"),
        ] {
            content.command(model, name, format!("{command} {key}"));
        }
        content.views.push(("all sizes".into(), View::Command("keys sizes".into())));
    }
}

/// While a filter is being typed it holds for the keys that are loaded. Then the store is searched.
fn query(model: &Model) -> Query {
    let is_typed = model.typing.as_ref().is_some_and(|typing| typing.prompt == Prompt::Filter);
    Query::Keys {
        at: model.focus.keys_at.clone(),
        filter: if is_typed { String::new() } else { model.filter.clone() },
        store: model.focus.store.and(model.asked_store()),
    }
}

/// The keys that are loaded.
pub(crate) fn page(model: &Model) -> Option<&KeyPage> {
    if let Answer::Keys(page) = model.answer(&query(model))? { Some(page) } else { None }
}

/// The branches with several keys that have the focused key, the larger one first.
pub(crate) fn branches(model: &Model) -> Vec<Vec<String>> {
    let leaves = leaves(model);
    let focused = leaves.iter().find(|leaf| Some(&leaf.listed.user) == model.focus.key.as_ref());
    let paths = [1, 2].into_iter().filter_map(|depth| focused?.path.get(..depth));
    let has_several =
        |path: &&[String]| leaves.iter().filter(|it| it.path.starts_with(path)).count() > 1;
    paths.filter(has_several).map(<[String]>::to_vec).collect()
}

fn levels(model: &Model) -> [&'static str; 2] {
    model.order([["slot", "type"], ["type", "slot"]]).unwrap_or_default()
}

/// The keys that the filter keeps, in the order of the tree.
fn leaves(model: &Model) -> Vec<Leaf<'_>> {
    let (mut score, is_by_slot) = (fuzzy(&model.filter), matches!(levels(model), ["slot", _]));
    let keys = page(model).into_iter().flat_map(|page| &page.list.keys);
    let mut keys: Vec<_> =
        keys.filter(|it| score(&String::from_utf8_lossy(&it.user.key)).is_some()).collect();
    keys.sort_by_key(|it| (is_by_slot.then_some(it.user.slot), it.kind.map(KeyType::short_name)));
    let leaves = keys.into_iter().map(|listed| {
        let (slot, kind) =
            (listed.user.slot.to_string(), or_dash(listed.kind.map(KeyType::short_name)));
        Leaf { path: if is_by_slot { [slot, kind] } else { [kind, slot] }, listed }
    });
    leaves.collect()
}

/// Adds the rows of one branch, or at depth 3 of one key. `left` stands before its first row, and
/// before the others.
fn draw(model: &Model, leaves: &[Leaf<'_>], depth: usize, left: [String; 2], rows: &mut Vec<Row>) {
    let ([first, ..], [head, below]) = (leaves, left) else { return };
    let row = |leaf: &Leaf<'_>, line: Line<'static>| {
        Row::new(Pick::Key(leaf.listed.user.clone()), &[]).and(line)
    };
    let Some(path @ [.., name]) = first.path.get(..depth) else {
        let line = [head.into()].into_iter().chain(key(model, first.listed));
        return rows.push(row(first, line.collect()));
    };
    if leaves.len() > 1 && model.folded.contains(path) {
        let focused = leaves.iter().find(|it| Some(&it.listed.user) == model.focus.key.as_ref());
        let count = model.theme.span(Look::Accent, format!("+ {} keys", leaves.len()));
        let line = vec![format!("{head}{name:BRANCH$}   ").into(), count];
        return rows.push(row(focused.unwrap_or(first), line.into()));
    }
    let children = leaves.chunk_by(|one, other| {
        one.path.get(depth).is_some_and(|name| other.path.get(depth) == Some(name))
    });
    let children: Vec<_> = children.collect();
    for (number, child) in children.iter().enumerate() {
        let is_last = number + 1 == children.len();
        let head = match number {
            0 => format!("{head}{name:BRANCH$} {} ", if is_last { ' ' } else { '┌' }),
            _ => format!("{below}{:BRANCH$} {} ", "", if is_last { '└' } else { '├' }),
        };
        let below = format!("{below}{:BRANCH$} {} ", "", if is_last { ' ' } else { '│' });
        draw(model, child, depth + 1, [head, below], rows);
    }
}

/// The name of a key, and its size.
fn key(model: &Model, listed: &KeySummary) -> [Span<'static>; 2] {
    let mut name = cut(&model.display(&listed.user.key), NAME);
    if listed.user.namespace != 0 {
        name += &format!(" (namespace {})", listed.user.namespace);
    }
    let name = match listed.state {
        KeyState::Live => name.into(),
        KeyState::Damaged => model.theme.span(Look::Problem, name + " ⚠"),
        state => model.theme.span(Look::Dim, format!("{name} ({})", state.name())),
    };
    let size = listed.size.map(|size| match (listed.kind, size) {
        (Some(kind), 1) if kind.is_blob() => "  1 byte".into(),
        (Some(kind), _) if kind.is_blob() => format!("  {}", Size(size)),
        (Some(KeyType::Stream), 1) => "  1 entry".into(),
        (Some(KeyType::Stream), _) => format!("  {size} entries"),
        (Some(kind), 1) if Opaque::of(kind).is_some() => "  1 row".into(),
        (Some(kind), _) if Opaque::of(kind).is_some() => format!("  {size} rows"),
        (_, 1) => "  1 element".into(),
        _ => format!("  {size} elements"),
    });
    [name, model.theme.span(Look::Dim, size.unwrap_or_default())]
}

fn legend(model: &Model, page: &KeyPage) -> String {
    if let Some(problem) = page.list.problems.first() {
        return format!("⚠ {problem}");
    }
    let hints = [
        (page.first.is_some(), Action::Load(-1), "previous keys"),
        (page.list.next.is_some(), Action::Load(1), "more keys"),
        (true, Action::Fold, "fold"),
        (true, Action::Unfold, "unfold"),
    ];
    let hints = hints.into_iter().filter(|(counts, ..)| *counts);
    let hints = hints.map(|(_, action, does)| format!("{} {does}", model.keymap.key(action)));
    hints.collect::<Vec<_>>().join(" · ")
}
