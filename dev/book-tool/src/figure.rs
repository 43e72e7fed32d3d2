//! The figures: SVG files that are drawn from the sources beside them, and committed.

use std::collections::BTreeSet;
use std::path::Path;

use crate::page::{Fault, Page};
use crate::{bytes, dot, links, logs, sequence};

/// The folder of the figures and their sources, relative to the repository's root.
pub const FIGURES: &str = "docs/book/figures";

/// The widest figure, in pixels, whose text is still legible when a page shrinks it to fit.
const MAX_WIDTH: f64 = 960.0;

/// Turns a source into an SVG file, or says what is wrong with it.
type Draw = fn(&str) -> Result<String, String>;

/// The kinds that this crate draws itself, always with the same result, by their extension.
const DRAWN: &[(&str, Draw)] =
    &[("bytes", bytes::draw), ("seq", sequence::draw), ("logs", logs::draw)];

/// The source of a figure.
#[derive(Clone, Debug)]
pub struct Figure {
    /// Its file name, without the extension.
    pub name: String,
    /// Its extension.
    pub kind: String,
    /// Its text.
    pub source: String,
}

impl Figure {
    /// The path of the source, relative to the repository's root.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{FIGURES}/{}.{}", self.name, self.kind)
    }

    /// The path of the SVG file, relative to the repository's root.
    #[must_use]
    pub fn svg_path(&self) -> String {
        format!("{FIGURES}/{}.svg", self.name)
    }

    /// A fault of the source.
    #[must_use]
    pub fn fault(&self, message: impl Into<String>) -> Fault {
        fault(&self.path(), message)
    }

    /// Draws the SVG file again if it is stale, and returns whether it was.
    ///
    /// # Errors
    /// The source has a mistake, or the file cannot be written.
    pub fn refresh(&self, root: &Path) -> Result<bool, Fault> {
        if self.is_current(root)? {
            return Ok(false);
        }
        std::fs::write(root.join(self.svg_path()), self.draw()?)
            .map_err(|error| fault(&self.svg_path(), format!("failed to write: {error}")))?;
        Ok(true)
    }

    fn is_current(&self, root: &Path) -> Result<bool, Fault> {
        let svg = std::fs::read_to_string(root.join(self.svg_path())).unwrap_or_default();
        Ok(match self.kind.as_str() {
            "dot" => dot::is_current(&self.source, &svg),
            _ => svg == self.draw()?,
        })
    }

    fn draw(&self) -> Result<String, Fault> {
        let svg = match DRAWN.iter().find(|(kind, _)| *kind == self.kind) {
            Some((_, draw)) => draw(&self.source),
            None if self.kind == "dot" => dot::draw(&self.source),
            None => Err(format!("no kind of figure has the extension `{}`", self.kind)),
        };
        let svg = svg.map_err(|why| self.fault(why))?;
        match width(&svg) {
            Some(width) if width <= MAX_WIDTH => Ok(svg),
            Some(width) => Err(self.fault(format!("{width:.0} pixels wide, over {MAX_WIDTH}"))),
            None => Err(self.fault("the drawing has no width")),
        }
    }
}

/// The width of an SVG in pixels. Graphviz gives it in points.
fn width(svg: &str) -> Option<f64> {
    let (width, _) = svg.split_once(" width=\"")?.1.split_once('"')?;
    match width.strip_suffix("pt") {
        Some(points) => Some(points.parse::<f64>().ok()? * 96.0 / 72.0),
        None => width.parse().ok(),
    }
}

fn fault(path: &str, message: impl Into<String>) -> Fault {
    Page::parse(path, "").fault(0, message)
}

/// The name and extension of every file in the folder, hidden ones aside.
fn files(root: &Path) -> Result<BTreeSet<(String, String)>, Fault> {
    let failed = |error| fault(FIGURES, format!("failed to list: {error}"));
    let mut files = BTreeSet::new();
    for entry in std::fs::read_dir(root.join(FIGURES)).map_err(failed)? {
        let file = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        if let Some((name, kind)) = file.split_once('.').filter(|(name, _)| !name.is_empty()) {
            files.insert((name.to_owned(), kind.to_owned()));
        }
    }
    Ok(files)
}

/// All sources, by name.
///
/// # Errors
/// The folder or a source cannot be read.
pub fn all(root: &Path) -> Result<Vec<Figure>, Fault> {
    let sources = files(root)?.into_iter().filter(|(_, kind)| kind != "svg");
    let read = |(name, kind)| {
        let figure = Figure { name, kind, source: String::new() };
        Ok(Figure { source: Page::read(root, &figure.path())?.text, ..figure })
    };
    sources.map(read).collect()
}

/// The paths of the figures that `page` shows.
#[must_use]
pub fn shown(root: &Path, page: &Page) -> Vec<String> {
    let images = page.links.iter().filter(|link| link.alt.is_some());
    let targets = images.filter_map(|link| links::resolve(root, page, link).ok()?);
    targets.map(|target| target.path).filter(|path| path.starts_with(FIGURES)).collect()
}

/// The figures that are stale, have no source, or are shown by none of `pages`.
///
/// # Errors
/// The folder or a source cannot be read.
pub fn faults(root: &Path, pages: &[Page]) -> Result<Vec<Fault>, Fault> {
    let figures = all(root)?;
    let used: BTreeSet<String> = pages.iter().flat_map(|page| shown(root, page)).collect();
    let mut faults = Vec::new();
    for figure in &figures {
        match figure.is_current(root) {
            Ok(false) => faults.push(figure.fault("the figure is stale: run `make book`")),
            other => faults.extend(other.err()),
        }
        if !used.contains(&figure.svg_path()) {
            faults.push(figure.fault("no page of the book shows this figure"));
        }
    }
    for (name, kind) in files(root)? {
        if !figures.iter().any(|figure| figure.name == name) {
            faults.push(fault(&format!("{FIGURES}/{name}.{kind}"), "the figure has no source"));
        }
    }
    Ok(faults)
}
