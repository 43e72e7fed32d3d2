//! The second line of every screen: the focus, the health, and how recent the data is.
//!
//! A reason for bad health that does not fit there gets lines of its own.

use neoctl::learn::COURSE;
use neoctl::output::json::Timestamp;
use neoctl::survey::SourceKind;
use neokv_encoding::explain::columns::cut;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::Widget as _;

use crate::health::{self, Level};
use crate::model::Model;
use crate::screen::Screen;
use crate::text::{truncated, wrapped};
use crate::theme::Look;

/// The reason for the health is left out where it would get fewer columns.
const SHORTEST_REASON: usize = 12;

/// A screen with fewer lines has none to spare, and clips the reason.
const SPACIOUS: u16 = 20;

/// Maximum lines below the first one.
const MAX_EXTRA_LINES: usize = 3;

/// The text of the header.
pub(crate) struct Header {
    left: Line<'static>,
    right: Line<'static>,
    /// The reasons that do not fit between the two.
    below: Vec<Line<'static>>,
}

impl Header {
    pub(crate) fn of(model: &Model) -> Header {
        let width = usize::from(model.size.width);
        let (level, mut reason) = health::summary(model);
        let (colour, mut right) = badge(model, level, !reason.is_empty());
        let left_room = width.saturating_sub(right.width() + 1);
        let is_spacious = model.size.height >= SPACIOUS;
        let survey = model.survey().filter(|_| !is_taught(model));
        let problem = survey.and_then(|survey| survey.problem.as_ref());
        let mut warning = problem.map(|it| model.theme.span(Look::Problem, format!("⚠ {it}")));
        let moved = warning.take_if(|it| is_spacious && it.width() > left_room);
        let left = truncated(warning.unwrap_or_else(|| focus(model, width)), left_room);
        let room = width.saturating_sub(left.width() + right.width() + 3);
        // A failed poll says the same with more detail.
        let is_repeated = problem.is_some_and(|it| level == Level::Unreachable || *it == reason);
        let mut below = Vec::new();
        if is_spacious && Span::raw(reason.as_str()).width() > room {
            let reason = Span::styled(std::mem::take(&mut reason), colour);
            below.extend((!is_repeated).then_some(reason));
        }
        if room >= SHORTEST_REASON && !reason.is_empty() {
            right.spans.insert(0, Span::styled(cut(&reason, room) + " ", colour));
        }
        let below = below.into_iter().chain(moved).flat_map(|it| wrapped(&it.into(), width));
        let mut below: Vec<_> = below.collect();
        if below.len() > MAX_EXTRA_LINES {
            below.truncate(MAX_EXTRA_LINES);
            let last = below.pop().unwrap_or_default() + Span::raw(" …");
            below.push(truncated(last, width));
        }
        Header { left, right: truncated(right, width).right_aligned(), below }
    }

    pub(crate) fn height(&self) -> u16 {
        u16::try_from(1 + self.below.len()).unwrap_or(u16::MAX)
    }

    pub(crate) fn draw(self, area: Rect, cells: &mut Buffer) {
        self.left.render(area, cells);
        self.right.render(area, cells);
        for (line, row) in self.below.into_iter().zip(area.rows().skip(1)) {
            line.render(row, cells);
        }
    }
}

/// The colour of the health, and its name with the state of the polling.
fn badge(model: &Model, level: Level, has_reason: bool) -> (Style, Line<'static>) {
    let (look, name) = match level {
        Level::Healthy => (Look::Good, "HEALTHY"),
        Level::Unknown => (Look::Warning, "UNKNOWN"),
        Level::Offline => (Look::Plain, "OFFLINE"),
        Level::Degraded => (Look::Warning, "DEGRADED"),
        Level::Unavailable => (Look::Problem, "UNAVAILABLE"),
        Level::Unreachable => (Look::Problem, "UNREACHABLE"),
    };
    let colour = model.theme.style(look).remove_modifier(Modifier::all());
    let mut line = Line::from(Span::styled(format!(" {name} "), colour.bold().reversed()));
    // A narrow screen has room for the reason or for the time. While paused, the time matters more.
    let has_time = model.size.width >= if !has_reason || model.paused.is_some() { 60 } else { 100 };
    line.extend(recency(model, has_time).into_iter().flat_map(|it| [" ".into(), it]));
    (colour, line)
}

/// The state of the polling, and the time of the poll that is shown. It is never green: only the
/// health is.
fn recency(model: &Model, has_time: bool) -> Option<Span<'static>> {
    let survey = model.survey()?;
    let (look, state) = match survey.kind {
        _ if model.paused.is_some() => (Look::Warning, "PAUSED"),
        _ if survey.problem.is_some() => (Look::Problem, "WAITING"),
        _ if model.is_stale() => (Look::Warning, "STALE"),
        SourceKind::Files => (Look::Dim, "FILES"),
        SourceKind::Server | SourceKind::Cluster => (Look::Plain, "LIVE"),
    };
    let time = format!(" {:.8}Z", Timestamp(survey.at_ms).of_day());
    Some(model.theme.span(look, format!("{state}{}", if has_time { &time } else { "" })))
}

/// Whether a lesson is shown, which unlike the quiz does not use the source.
fn is_taught(model: &Model) -> bool {
    model.screen == Screen::Learn && model.lesson.is_some() && model.focus.lesson < COURSE.len()
}

fn focus(model: &Model, width: usize) -> Span<'static> {
    if is_taught(model) {
        return "This lesson uses its own servers, not yours.".into();
    }
    if model.survey().is_none() {
        return Span::default();
    }
    let leads = |store| model.region().is_some_and(|region| region.leader() == Some(store));
    let key = model.focus.key.as_ref();
    let parts = [
        key.map(|user| format!("\"{}\"", cut(&model.display(&user.key), width / 5))),
        Some(format!("slot {}", model.focus.slot)),
        model.region().map(|region| format!("Region {}", region.descriptor.id)),
        model
            .store()
            .map(|store| format!("store {store}{}", if leads(store) { " (leader)" } else { "" })),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" › ").into()
}
