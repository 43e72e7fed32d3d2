//! What each action of the keymap does.

use std::mem;

use clap::ValueEnum as _;
use neoctl::output::paint::Tone;

use super::{Effect, change, refuse};
use crate::content::{Content, Pick, keys};
use crate::keymap::{Action, Prompt};
use crate::layout::{Map, inside};
use crate::model::{Lesson, Model, Pane, Typing};
use crate::query::{Answer, ENTRIES, KeysAt, Query};
use crate::screen::Screen;
use crate::text::wrapped;
use crate::theme::Theme;

/// Most jumps that can be undone.
const JUMPS: usize = 100;

pub(super) fn act(model: &mut Model, action: Action) -> Option<Effect> {
    let content = Content::of(model);
    let areas = content.areas(model);
    match action {
        Action::Show(screen) => jump(model, screen),
        Action::Open => return open(model, &content),
        Action::Back => return back(model),
        Action::Move(rows) => step(model, &content, rows),
        Action::Page(panes) => {
            let pane = if model.pane == Pane::List { areas.rows() } else { inside(areas.details) };
            step(
                model,
                &content,
                panes * usize::from(pane.height.saturating_sub(1).max(1)).cast_signed(),
            );
        }
        Action::Side(cells) => move_cell(model, cells, Map::new(areas.list)),
        Action::Load(direction) => return load(model, &content, direction),
        Action::Region(by) => {
            let ids: Vec<_> = model.regions().map(|region| region.descriptor.id).collect();
            model.focus_region(next(&ids, &model.focus.region, by)?);
        }
        Action::Store if !model.is_cluster() => {
            return refuse(model, "only one store is connected; use --meta to view a cluster");
        }
        Action::Store => {
            let stores: Vec<_> =
                model.region()?.descriptor.peers.iter().map(|peer| peer.store).collect();
            model.focus_store(next(&stores, &model.store()?, 1)?);
        }
        Action::Fold | Action::Unfold => return fold(model, action),
        Action::Copy => return copy(model, &content),
        Action::Pane => {
            model.pane = if model.pane == Pane::List { Pane::Details } else { Pane::List }
        }
        Action::Zoom => {
            model.pane = if model.pane == Pane::Zoomed { Pane::List } else { Pane::Zoomed }
        }
        Action::View => {
            return next_view(model, &content, "", "no other details view is available");
        }
        Action::Diff => {
            return next_view(
                model,
                &content,
                "diff",
                "no other peer is reachable; connect to the cluster with --meta",
            );
        }
        Action::Order => *model.orders.entry(model.screen).or_default() += 1,
        Action::Ask(prompt) => {
            let typed = if prompt == Prompt::Filter { model.filter.as_str() } else { "" };
            model.typing = Some(Typing { prompt, input: typed.into(), entry: 0 });
        }
        Action::Choose(choice) => return choose(model, &content, choice),
        Action::Propose(proposed) => return change::propose(model, proposed),
        Action::Pause if model.paused.is_some() => model.paused = None,
        Action::Pause => scrub(model, 0),
        Action::Scrub(by) => scrub(model, by),
        Action::Refresh => model.answers.clear(),
        Action::Theme => model.theme = next(Theme::value_variants(), &model.theme, 1)?,
        Action::Export(format) => return Some(Effect::Export(format)),
        Action::Quit => return Some(Effect::Quit),
    }
    None
}

/// Folds the smallest branch with the focused key that is open, or unfolds the largest that is not.
fn fold(model: &mut Model, action: Action) -> Option<Effect> {
    let branches = keys::branches(model);
    let open = branches.iter().take_while(|path| !model.folded.contains(*path)).count();
    match (action, branches.split_at(open)) {
        (Action::Fold, ([.., path], _)) => model.folded.insert(path.clone()),
        (Action::Fold, _) => return refuse(model, "this branch cannot be collapsed further"),
        (_, (_, [path, ..])) => model.folded.remove(path),
        _ => return refuse(model, "this branch is already expanded"),
    };
    None
}

fn copy(model: &mut Model, content: &Content) -> Option<Effect> {
    let text = Tone::pieces(&content.page(model)).into_iter().map(|(_, text)| text).collect();
    model.notice = Some("details copied to the clipboard, if the terminal supports it".into());
    Some(Effect::Copy(text))
}

/// The one so many places behind this one, in a circle.
fn next<T: Copy + PartialEq>(all: &[T], this: &T, by: isize) -> Option<T> {
    let place = all.iter().position(|other| other == this).unwrap_or(0);
    all.get((place + all.len()).saturating_add_signed(by).checked_rem(all.len())?).copied()
}

/// Shows a screen about the same focus.
pub(super) fn jump(model: &mut Model, screen: Screen) {
    model.jumps.push((model.screen, model.focus.clone()));
    model.jumps.drain(..model.jumps.len().saturating_sub(JUMPS));
    show(model, screen);
}

fn show(model: &mut Model, screen: Screen) {
    model.pane =
        if screen == Screen::Learn && model.lesson.is_some() { Pane::Zoomed } else { Pane::List };
    (model.screen, model.scroll, model.filter) = (screen, 0, String::new());
}

fn back(model: &mut Model) -> Option<Effect> {
    if model.screen == Screen::Learn && model.lesson.take().is_some() {
        show(model, Screen::Learn);
        return Some(Effect::Dismiss);
    }
    if mem::take(&mut model.pane) == Pane::List && mem::take(&mut model.filter).is_empty() {
        let (screen, focus) = model.jumps.pop()?;
        model.focus = focus;
        show(model, screen);
    }
    None
}

/// Follows the selection: store → Region → Raft → messages → log → key → slot → Region.
fn open(model: &mut Model, content: &Content) -> Option<Effect> {
    match (model.screen, content.pick()) {
        (Screen::Overview | Screen::Slots, _) => jump(model, Screen::Regions),
        (Screen::Regions, _) => jump(model, Screen::Raft),
        (Screen::Raft, _) if model.pane != Pane::Zoomed => {
            model.views.remove(&Screen::Raft);
            (model.pane, model.scroll) = (Pane::Zoomed, 0);
        }
        (Screen::Raft, _) => jump(model, Screen::Log),
        (Screen::Keys, _) => jump(model, Screen::Slots),
        (_, Some(Pick::Entry(_, Some(key)))) => {
            jump(model, Screen::Keys);
            model.focus_key(key.clone());
        }
        (_, Some(&Pick::File(_, Some(slot)))) => {
            jump(model, Screen::Keys);
            if slot != model.focus.slot {
                model.focus_slot(slot);
            }
        }
        (Screen::Log | Screen::Sst, _) => {
            return refuse(model, "the selected item does not refer to a user key");
        }
        (Screen::Trace, _) => return act(model, Action::Ask(Prompt::Trace)),
        (Screen::Learn, _) if model.lesson.is_some() && model.pane != Pane::List => {
            return act(model, Action::Page(1));
        }
        (Screen::Learn, _) => {
            (model.lesson, model.lessons_begun) =
                (Some(Lesson::default()), model.lessons_begun + 1);
            show(model, Screen::Learn);
            let columns = model.size.width.saturating_sub(2).min(100);
            return Some(Effect::Teach {
                number: model.lessons_begun,
                lesson: model.focus.lesson,
                columns,
            });
        }
    }
    None
}

/// Moves the selection, or scrolls the details.
fn step(model: &mut Model, content: &Content, rows: isize) {
    let areas = content.areas(model);
    if model.pane != Pane::List {
        let last = first_of_last_pane(model, content).max(model.scroll);
        model.scroll = model.scroll.saturating_add_signed(rows).min(last);
    } else if model.screen == Screen::Slots {
        move_slot(model, rows, Map::new(areas.list).row());
    } else if model.screen == Screen::Log && rows == isize::MAX {
        (model.focus.index, model.focus.log_to, model.focus.key) = (None, None, None);
    } else {
        let row = content.selected.map_or(0, |selected| selected.saturating_add_signed(rows));
        select(model, content, row.min(content.rows.len().saturating_sub(1)));
    }
}

/// The line of the details from which on their end shows.
fn first_of_last_pane(model: &Model, content: &Content) -> usize {
    let (room, page) = (inside(content.areas(model).details), content.page(model));
    let mut height = 0;
    let fitting = page.lines().rev().take_while(|line| {
        height += wrapped(&model.theme.line(line), room.width.into()).len();
        height <= room.height.into()
    });
    page.lines().count().saturating_sub(fitting.count().max(1))
}

fn move_cell(model: &mut Model, by: isize, map: Map) {
    let cell = map.cell_of(model.focus.slot).saturating_add_signed(by);
    model.focus_slot(map.slots(cell).start);
}

fn move_slot(model: &mut Model, steps: isize, slots: u16) {
    let slot = usize::from(model.focus.slot)
        .saturating_add_signed(steps.saturating_mul(usize::from(slots).cast_signed()));
    model.focus_slot(u16::try_from(slot).unwrap_or(u16::MAX));
}

pub(super) fn select(model: &mut Model, content: &Content, row: usize) {
    let Some(row) = content.rows.get(row) else { return };
    match row.pick.clone() {
        Pick::Store(store) => model.focus_store(store),
        Pick::Region(region) => model.focus_region(region),
        Pick::Key(key) => model.focus_key(key),
        Pick::Entry(index, _) => {
            model.focus.index = Some(index);
            // The list stands still from now on. It is the same one, so it need not be asked for.
            if let Some(known) =
                model.answers.iter_mut().find(|it| Some(&it.query) == content.query.as_ref())
                && let (Query::Log { to, .. }, Answer::Log(entries)) =
                    (&mut known.query, &known.answer)
            {
                *to = to.or(entries.last().map(|last| last.index));
                model.focus.log_to = *to;
            }
        }
        Pick::File(name, _) => (model.focus.store, model.focus.file) = (model.store(), Some(name)),
        Pick::Run(number) => model.focus.run = number,
        Pick::Lesson(number) => model.focus.lesson = number,
    }
    model.scroll = 0;
}

/// Loads the part of a list behind this one, or before it.
fn load(model: &mut Model, content: &Content, direction: isize) -> Option<Effect> {
    match model.answer(content.query.as_ref()?)? {
        Answer::Log(entries) if direction > 0 || entries.len() == usize::from(ENTRIES) => {
            let later = entries.last().map(|last| last.index.saturating_add(ENTRIES.into()));
            let to = if direction > 0 { later } else { entries.first().map(|first| first.index) };
            (model.focus.log_to, model.focus.index) = (to, None);
        }
        Answer::Keys(page)
            if let Some(edge) = if direction > 0 { &page.list.next } else { &page.first } =>
        {
            let edge = edge.clone();
            model.focus_slot(edge.slot);
            model.focus.keys_at =
                if direction > 0 { KeysAt::From(edge) } else { KeysAt::Before(edge) };
        }
        _ => return refuse(model, "no more rows"),
    }
    None
}

/// Shows the next view whose name begins so.
fn next_view(model: &mut Model, content: &Content, name: &str, none: &str) -> Option<Effect> {
    let mut others = content
        .views
        .iter()
        .enumerate()
        .cycle()
        .skip(content.view(model) + 1)
        .take(content.views.len().saturating_sub(1));
    let Some((view, _)) = others.find(|(_, (other, _))| other.starts_with(name)) else {
        return refuse(model, none);
    };
    model.views.insert(model.screen, view);
    model.scroll = 0;
    None
}

fn choose(model: &mut Model, content: &Content, choice: usize) -> Option<Effect> {
    // Below the last choice are two more lines.
    if model.scroll + 2 < first_of_last_pane(model, content) {
        return refuse(
            model,
            format!(
                "scroll down to the question before answering; press {} to scroll",
                model.keymap.key(Action::Open)
            ),
        );
    }
    let choices = model.lesson.as_ref().map_or(0, |lesson| lesson.choices);
    if choices == 0 {
        return refuse(model, "no question is waiting for an answer");
    }
    if choice >= choices {
        let keys: Vec<_> = (0..choices).map(|it| model.keymap.key(Action::Choose(it))).collect();
        let why = format!("this question has {choices} choices; press one of {}", keys.join(", "));
        return refuse(model, why);
    }
    let lesson = model.lesson.as_mut()?;
    // What comes next begins below the question.
    model.scroll = lesson.text.lines().count().saturating_sub(mem::take(&mut lesson.choices) + 3);
    Some(Effect::Choose(choice))
}

/// Pauses, and moves through the surveys up to then.
fn scrub(model: &mut Model, by: isize) {
    let (surveys, at) = model
        .paused
        .get_or_insert_with(|| (model.surveys.clone(), model.surveys.len().saturating_sub(1)));
    *at = at.saturating_add_signed(by).min(surveys.len().saturating_sub(1));
}
