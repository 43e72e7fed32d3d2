//! From the model to cells.
//!
//! ```text
//!   1 Overview 2 Regions …                            the screens
//!   "greeting" › slot 12714 › Region 52 › store 2     the focus, the health and the time
//!   ┌ list ─────────┐┌ neoctl dump-key greeting ──┐
//!   └───────────────┘└ bytes · value · … ─────────┘   the views of the selection
//!   ? help  q quit …                                  keys, a notice, or what is being typed
//! ```

mod confirm;
mod dashboard;
mod map;

use neoctl::output::escape::is_unprintable;
use ratatui::buffer::Buffer;
use ratatui::layout::{Position, Rect};
use ratatui::style::{Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Clear, Paragraph, Widget as _};

use crate::content::{Content, View};
use crate::header::Header;
use crate::keymap::{Action, Prompt};
use crate::layout::{self, Areas, inside};
use crate::menu::{self, Entry};
use crate::model::{Model, Pane, Typing};
use crate::screen::Screen;
use crate::text::{truncated, wrapped};
use crate::theme::{self, Look};

/// The screen in cells of its own.
#[must_use]
pub fn cells(model: &Model) -> Buffer {
    let mut cells = Buffer::empty(Rect::from((Position::ORIGIN, model.size)));
    view(model, &mut cells);
    cells
}

/// Draws the screen into empty cells of the model's size.
pub fn view(model: &Model, cells: &mut Buffer) {
    let content = Content::of(model);
    let areas = content.areas(model);
    let tab = |(screen, name)| {
        model.theme.span(if screen == model.screen { Look::Selected } else { Look::Plain }, name)
    };
    layout::tabs(model).map(tab).collect::<Line<'_>>().render(areas.tabs, cells);
    Header::of(model).draw(areas.focus, cells);
    match model.screen {
        Screen::Slots => map::draw(model, &content, areas.list, cells),
        _ => list(model, &content, &areas, cells),
    }
    details(model, &content, areas.details, cells);
    dashboard::draw(model, &areas.dashboard, cells);
    if let Some(open) = &model.confirmation {
        confirm::draw(model, open, areas.body, cells);
    }
    match (&model.typing, &model.notice) {
        (Some(typing), _) => {
            menu(model, typing, areas.body, cells);
            typed(model, typing, areas.footer, cells);
        }
        (None, Some(notice)) => {
            let notice = model.theme.span(Look::Warning, notice);
            truncated(notice, areas.footer.width).render(areas.footer, cells);
        }
        // The dialog names the only keys that work.
        (None, None) if model.confirmation.is_some() => {}
        (None, None) => footer(model).render(areas.footer, cells),
    }
    for cell in &mut cells.content {
        // Keys and values are escaped already. This covers paths, errors and typed text.
        if cell.symbol().contains(is_unprintable) {
            let kept: String = cell.symbol().chars().filter(|it| !is_unprintable(*it)).collect();
            cell.set_symbol(if kept.is_empty() { " " } else { kept.as_str() });
        }
        if model.is_ascii && !cell.symbol().is_ascii() {
            let plain = theme::ascii(cell.symbol()).to_owned();
            cell.set_symbol(&plain);
        }
    }
}

/// The border of a pane, with a text in each corner.
struct Frame {
    border: Style,
    title: Line<'static>,
    /// Top right.
    corner: Line<'static>,
    /// Bottom left.
    legend: Line<'static>,
    /// Bottom right.
    status: Line<'static>,
}

impl Frame {
    fn new(model: &Model, has_keys: bool, title: &str) -> Frame {
        let border = model.theme.style(if has_keys { Look::Accent } else { Look::Dim });
        let (corner, legend, status) = Default::default();
        Frame {
            border,
            title: model.theme.span(Look::Heading, title).into(),
            corner,
            legend,
            status,
        }
    }

    /// Where both texts of a border do not fit, the left one is truncated.
    fn draw(self, area: Rect, cells: &mut Buffer) {
        Block::bordered().border_style(self.border).render(area, cells);
        let rows = area.rows().next().into_iter().chain(area.rows().skip(1).last());
        for (row, texts) in rows.zip([[self.corner, self.title], [self.status, self.legend]]) {
            let mut room = row.width.saturating_sub(2);
            for (text, is_right) in texts.into_iter().zip([true, false]) {
                let text = truncated(text, room.saturating_sub(2));
                if text.width() == 0 {
                    continue;
                }
                let width = u16::try_from(text.width() + 2).unwrap_or(room);
                room = room.saturating_sub(width);
                let place = Rect { x: row.x + 1 + if is_right { room } else { 0 }, width, ..row };
                Clear.render(place, cells);
                text.render(Rect { x: place.x + 1, width: width - 2, ..place }, cells);
            }
        }
    }
}

/// With a blank at each end, unless it is empty.
fn padded(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(" {text} ") }
}

fn list(model: &Model, content: &Content, areas: &Areas, cells: &mut Buffer) {
    let filter =
        if model.filter.is_empty() { String::new() } else { format!(" /{}", model.filter) };
    let place = content.selected.filter(|_| content.rows.len() > areas.rows().height.into());
    let corner = place.map(|place| format!("{} of {}", place + 1, content.rows.len()));
    Frame {
        corner: corner.unwrap_or_default().into(),
        legend: model.theme.span(Look::Dim, &content.legend).into(),
        ..Frame::new(model, model.pane == Pane::List, &format!("{}{filter}", content.title))
    }
    .draw(areas.list, cells);
    if content.rows.is_empty() {
        let is_asked = content.query.as_ref().is_some_and(|query| model.answer(query).is_none());
        return model
            .theme
            .span(Look::Dim, if is_asked { " loading …" } else { " none" })
            .render(inside(areas.list), cells);
    }
    let titles: Vec<Line<'_>> =
        content.titles.iter().map(|title| model.theme.span(Look::Dim, title).into()).collect();
    let rows = content
        .rows
        .iter()
        .enumerate()
        .map(|(number, row)| (row.cells.as_slice(), Some(number) == content.selected));
    table(
        model,
        [(titles.as_slice(), false)].into_iter().chain(rows.skip(model.offset)),
        content.graphs_from,
        inside(areas.list),
        cells,
    );
}

/// Rows of cells, and whether each is selected. What does not fit ends in `…`. The highlight of the
/// selection ends before the column `graphs_from`.
fn table<'a>(
    model: &Model,
    rows: impl Iterator<Item = (&'a [Line<'a>], bool)> + Clone,
    graphs_from: Option<usize>,
    area: Rect,
    cells: &mut Buffer,
) {
    let rows = rows.take(area.height.into());
    let width =
        |column: usize| rows.clone().filter_map(|(row, _)| row.get(column)).map(Line::width).max();
    let widths: Vec<usize> = (0..).map_while(width).collect();
    let highlighted = graphs_from.map(|end| widths.iter().take(end).map(|width| width + 2).sum());
    for ((row, is_selected), area) in rows.zip(area.rows()) {
        let mut line = Line::from(if is_selected { "▸" } else { " " });
        for (cell, width) in row.iter().zip(&widths) {
            line.extend(
                cell.spans.iter().cloned().chain([" ".repeat(width - cell.width() + 2).into()]),
            );
        }
        truncated(line, area.width).render(area, cells);
        if is_selected {
            highlight(model, area.positions().take(highlighted.unwrap_or(usize::MAX)), cells);
        }
    }
}

/// Makes cells one bar, in which only warnings and problems keep their colour.
fn highlight(model: &Model, positions: impl Iterator<Item = Position>, cells: &mut Buffer) {
    let kept = [Look::Warning, Look::Problem].map(|look| model.theme.style(look).add_modifier);
    for at in positions {
        let Some(cell) = cells.cell_mut(at) else { continue };
        if kept.contains(&cell.modifier) {
            cell.modifier.insert(Modifier::REVERSED);
        } else {
            cell.modifier.remove(Modifier::DIM);
            cell.set_style(model.theme.style(Look::Selected));
        }
    }
}

fn details(model: &Model, content: &Content, pane: Rect, cells: &mut Buffer) {
    let (shown, page, room) = (content.view(model), content.page(model), inside(pane));
    let title = match content.views.get(shown) {
        Some((_, View::Command(line))) => format!("neoctl {line}"),
        Some((_, View::Findings(line))) => format!("Findings, with neoctl {line}"),
        Some((name, View::Text(_))) => name.clone(),
        None => String::new(),
    };
    let mut frame = Frame::new(model, model.pane != Pane::List, &title);
    if content.views.len() > 1 {
        frame
            .legend
            .extend([model.theme.span(Look::Accent, model.keymap.key(Action::View)), " ".into()]);
        let look = |number| {
            if number == shown { Look::Selected } else { Look::Plain }
        };
        let names = content.views.iter().map(|(name, _)| padded(name)).enumerate();
        frame.legend.extend(names.map(|(number, name)| model.theme.span(look(number), name)));
    }
    let scroll = model.scroll.min(page.lines().count().saturating_sub(1));
    let lines = page
        .lines()
        .skip(scroll)
        .flat_map(|line| wrapped(&model.theme.line(line), room.width.into()));
    let lines: Vec<_> = lines.take(usize::from(room.height) + 1).collect();
    frame.status = Line::from(if lines.len() > room.height.into() { "↓ more" } else { "" });
    frame.draw(pane, cells);
    Paragraph::new(lines).render(room, cells);
}

fn footer(model: &Model) -> Line<'static> {
    let mut line = Line::default();
    let may_change = model.may_write && model.is_cluster();
    // A lesson names its own keys.
    for binding in model
        .keymap
        .on(model.screen)
        .filter(|it| !matches!(it.action, Action::Choose(_) | Action::Show(_)))
        .filter(|it| !matches!(it.action, Action::Propose(_)) || may_change)
        .filter(|it| !it.keys.is_empty())
    {
        let key = model.keymap.key(binding.action);
        if line.width() + key.len() + 1 + binding.name.len() > model.size.width.into() {
            break;
        }
        line.extend([model.theme.span(Look::Accent, key), format!(" {}  ", binding.name).into()]);
    }
    line
}

fn typed(model: &Model, typing: &Typing, area: Rect, cells: &mut Buffer) {
    let question = match (typing.prompt, model.screen) {
        (Prompt::Help, _) => "search: ",
        (Prompt::Palette, _) => ":",
        (Prompt::Filter, _) => "/",
        (Prompt::Trace, _) => "Redis command: ",
        (Prompt::GoTo, Screen::Slots) => "key or slot: ",
        (Prompt::GoTo, Screen::Log) => "key or index: ",
        (Prompt::GoTo, Screen::Regions | Screen::Raft) => "key or Region: ",
        (Prompt::GoTo | Prompt::Hash, _) => "key: ",
    };
    let (cursor, theme) = (typing.input.cursor(), model.theme);
    let letters = typing.input.value().chars().chain([' ']).enumerate().map(|(at, letter)| {
        theme.span(if at == cursor { Look::Selected } else { Look::Plain }, letter)
    });
    // Scroll until the cursor is visible.
    let to_cursor: usize = letters.clone().take(cursor + 1).map(|letter| letter.width()).sum();
    let mut excess = (question.len() + to_cursor).saturating_sub(area.width.into());
    let letters = letters.skip_while(move |letter| {
        let is_hidden = excess > 0;
        excess = excess.saturating_sub(letter.width());
        is_hidden
    });
    [theme.span(Look::Accent, question)]
        .into_iter()
        .chain(letters)
        .collect::<Line<'_>>()
        .render(area, cells);
}

fn menu(model: &Model, typing: &Typing, pane: Rect, cells: &mut Buffer) {
    let Some(entries) = menu::entries(model, typing) else { return };
    let rows = entries.iter().map(|entry| match entry {
        Entry::Action(it) if typing.prompt == Prompt::Help => {
            let keys = if it.keys.is_empty() { format!(":{}", it.name) } else { it.keys.clone() };
            [model.theme.span(Look::Accent, keys).into(), it.help.into()]
        }
        Entry::Action(it) => [model.theme.span(Look::Accent, it.name).into(), it.help.into()],
        Entry::Command(line) => {
            [model.theme.span(Look::Accent, "neoctl").into(), Line::from(*line)]
        }
    });
    let rows: Vec<[Line<'_>; 2]> = rows.collect();
    let title = match typing.prompt {
        Prompt::Help => "Key bindings. Screens 1 to 9 share the selected key, Region and store",
        _ => "Actions and neoctl commands",
    };
    Clear.render(pane, cells);
    let hint = format!(
        "{} of {} · down selects · enter runs · esc closes",
        rows.len().min(typing.entry + 1),
        rows.len()
    );
    Frame { legend: hint.into(), ..Frame::new(model, true, title) }.draw(pane, cells);
    let hidden = (typing.entry + 1).saturating_sub(inside(pane).height.into());
    table(
        model,
        rows.iter().enumerate().skip(hidden).map(|(at, row)| (row.as_slice(), at == typing.entry)),
        None,
        inside(pane),
        cells,
    );
}
