//! Where the parts of a screen are. Drawing and the mouse both go by this.

use clap::ValueEnum as _;
use neoctl::survey::SourceKind;
use neokv_encoding::slot::{SLOTS, SlotRange};
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Margin, Position, Rect};

use crate::header::Header;
use crate::keymap::Action;
use crate::model::{Model, Pane};
use crate::screen::Screen;

/// From so many columns on, details stand beside a narrow list.
const WIDE: u16 = 120;

/// With fewer lines, only the pane is shown that gets the keys.
const TALL: u16 = 16;

/// Most rows of the map of slots.
const MAP_ROWS: u16 = 32;

/// The parts. Panes are with their borders, and empty if they are not shown.
pub(crate) struct Areas {
    pub(crate) tabs: Rect,
    pub(crate) focus: Rect,
    /// All panes together.
    pub(crate) body: Rect,
    pub(crate) list: Rect,
    pub(crate) details: Rect,
    pub(crate) footer: Rect,
    pub(crate) dashboard: Dashboard,
}

/// The panes that only the Overview has.
#[derive(Default)]
pub(crate) struct Dashboard {
    pub(crate) graphs: [Rect; 4],
    pub(crate) regions: Rect,
    pub(crate) events: Rect,
    pub(crate) operators: Rect,
    pub(crate) files: Rect,
}

impl Dashboard {
    /// Divides the Overview. Returns the list and the details too.
    ///
    /// ```text
    ///   graph     │ graph               graph │ graph │ graph │ graph
    ///   graph     │ graph               stores
    ///   stores                          events          │ operators
    ///   Regions   │ events              findings
    ///   operators │ findings
    /// ```
    ///
    /// Outside a cluster, files replace the operators. A directory has no graphs and no events.
    fn new(model: &Model, kind: SourceKind, body: Rect, stores: usize) -> (Dashboard, [Rect; 2]) {
        let list = u16::try_from(stores.max(1) + 3).unwrap_or(u16::MAX).min(body.height / 2);
        let rest = body.height - list;
        let (graph_rows, graph_height) = match rest {
            _ if kind == SourceKind::Files => (0, 0),
            26.. => (2, rest * 23 / 100),
            12.. if body.width < 72 => (2, 4),
            8.. => (1, (rest / 3).max(4)),
            _ => (0, 0),
        };
        let [top, list, lower] =
            Layout::vertical([Length(graph_rows * graph_height), Length(list), Fill(1)])
                .areas(body);
        let graphs = if graph_rows == 2 {
            let rows: [Rect; 2] = Layout::vertical([Fill(1); 2]).areas(top);
            let [[a, b], [c, d]] = rows.map(|row| Layout::horizontal([Fill(1); 2]).areas(row));
            // The two latencies are one above the other.
            [a, b, d, c]
        } else {
            Layout::horizontal([Fill(1); 4]).areas(top)
        };
        let mut panes = Dashboard { graphs, ..Dashboard::default() };
        // Other views than the findings are tables that need the room.
        let is_expanded = model.pane != Pane::List
            || model.views.get(&Screen::Overview).is_some_and(|view| *view != 0);
        let details =
            if is_expanded || lower.height < 8 { lower } else { panes.divide(kind, lower) };
        (panes, [list, details])
    }

    /// Places the panels below the stores. Returns what is left for the findings.
    fn divide(&mut self, kind: SourceKind, area: Rect) -> Rect {
        let beside = |area, left, right| Layout::horizontal([Fill(left), Fill(right)]).areas(area);
        let upper =
            if kind == SourceKind::Files { area.height * 2 / 5 } else { area.height.div_ceil(2) };
        let [upper, mut details] = Layout::vertical([Length(upper), Fill(1)]).areas(area);
        let side;
        if kind == SourceKind::Files {
            [self.regions, side] = beside(upper, 1, 1);
        } else if area.width >= WIDE && area.height >= 12 {
            [self.regions, self.events] = beside(upper, 2, 3);
            [side, details] = beside(details, 2, 3);
        } else {
            [self.events, side] = beside(upper, 2, 1);
        }
        *(if kind == SourceKind::Cluster { &mut self.operators } else { &mut self.files }) = side;
        details
    }
}

impl Areas {
    /// Of a screen whose list has so many rows.
    pub(crate) fn new(model: &Model, rows: usize) -> Areas {
        let all = Rect::from((Position::ORIGIN, model.size));
        let header = Header::of(model).height();
        let [tabs, focus, body, footer] =
            Layout::vertical([Length(1), Length(header), Fill(1), Length(1)]).areas(all);
        let below = |height| Layout::vertical([Length(height), Fill(1)]).areas(body);
        let source = model.survey().filter(|it| !it.asked.is_empty()).map(|it| it.kind);
        let mut dashboard = Dashboard::default();
        let [list, details] = match (model.pane, model.screen) {
            (Pane::Zoomed, _) => below(0),
            (Pane::Details, _) if all.height < TALL => below(0),
            (Pane::List, _) if all.height < TALL => below(body.height),
            (_, Screen::Overview) if let Some(kind) = source => {
                let panes;
                (dashboard, panes) = Dashboard::new(model, kind, body, rows);
                panes
            }
            (_, Screen::Slots) => {
                below(power_of_two(body.height.saturating_sub(9)).min(MAP_ROWS) + 3)
            }
            (_, Screen::Log | Screen::Keys | Screen::Sst) if all.width >= WIDE => {
                Layout::horizontal([Fill(2), Fill(3)]).areas(body)
            }
            (_, screen) => {
                let most = if screen == Screen::Learn { body.height - 4 } else { body.height / 2 };
                below(u16::try_from(rows.max(1) + 3).unwrap_or(u16::MAX).min(most))
            }
        };
        Areas { tabs, focus, body, list, details, footer, dashboard }
    }

    /// The rows of the list, below its titles.
    pub(crate) fn rows(&self) -> Rect {
        let [_, rows] = Layout::vertical([Length(1), Fill(1)]).areas(inside(self.list));
        rows
    }
}

/// A pane without its border.
pub(crate) fn inside(pane: Rect) -> Rect {
    pane.inner(Margin::new(1, 1))
}

/// The names in the first line, side by side. A narrow one names only the screen that is shown.
pub(crate) fn tabs(model: &Model) -> impl Iterator<Item = (Screen, String)> {
    Screen::value_variants().iter().map(|&screen| {
        let (key, title) = (model.keymap.key(Action::Show(screen)), screen.title());
        let name = match model.size.width {
            90.. => format!(" {key} {title} "),
            72.. => format!("{key} {title} "),
            _ if screen == model.screen => format!("{key} {title} "),
            _ => format!("{key} "),
        };
        (screen, name)
    })
}

/// The map of slots. Each row has the same number of slots, spread over the whole width.
#[derive(Clone, Copy)]
pub(crate) struct Map {
    /// Without the axes. Its height is a power of two.
    pub(crate) area: Rect,
}

impl Map {
    /// Columns of the labels at the left.
    const LABELS: u16 = 7;

    /// In the pane of a list.
    pub(crate) fn new(pane: Rect) -> Map {
        let [_, below] = Layout::vertical([Length(1), Fill(1)]).areas(inside(pane));
        let [_, room, _] =
            Layout::horizontal([Length(Self::LABELS), Fill(1), Length(1)]).areas(below);
        let rows = power_of_two(room.height).min(MAP_ROWS);
        Map {
            area: Rect {
                width: room.width.min(SLOTS / rows),
                height: rows.min(room.height),
                ..room
            },
        }
    }

    /// Slots of one row.
    pub(crate) fn row(self) -> u16 {
        SLOTS / self.area.height.max(1)
    }

    /// The number of cells. They are numbered row by row.
    pub(crate) fn cells(self) -> usize {
        usize::from(self.area.width.max(1)) * usize::from(self.area.height.max(1))
    }

    /// The cell that has a slot.
    pub(crate) fn cell_of(self, slot: u16) -> usize {
        usize::from(slot) * self.cells() / usize::from(SLOTS)
    }

    /// The slots of a cell.
    pub(crate) fn slots(self, cell: usize) -> SlotRange {
        let first = |cell: usize| {
            u16::try_from((cell * usize::from(SLOTS)).div_ceil(self.cells())).unwrap_or(SLOTS)
        };
        SlotRange { start: first(cell), end: first(cell + 1) }
    }

    /// The first slot of the cell at a position.
    pub(crate) fn slot_at(self, at: Position) -> Option<u16> {
        let Rect { x, y, width, .. } = self.area;
        let cell = || usize::from(at.y - y) * usize::from(width) + usize::from(at.x - x);
        self.area.contains(at).then(|| self.slots(cell()).start)
    }
}

/// The greatest one that is not above a number, and at least 1.
fn power_of_two(most: u16) -> u16 {
    1 << most.max(1).ilog2()
}
