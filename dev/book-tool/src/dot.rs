//! Figures that Graphviz lays out.
//!
//! Its output differs between versions and with the installed fonts. So a figure ends with a hash
//! of its source and its drawing, and is checked against that, without Graphviz.

use std::io::Write;
use std::process::Command;

use crate::svg::{INK, MONO, MUTED, SANS};

/// The font that Graphviz measures. Any other in [`SANS`] is about as wide.
const MEASURED: &str = "DejaVu Sans";

/// What precedes the hash.
const STAMP: &str = "<!-- Drawn by `make book`. Hash of the source and the lines above: ";

/// The book's style, as default attributes of graphs, nodes and edges.
fn style() -> String {
    let text = format!(r#"fontname="{MEASURED}" fontsize=10.5 fontcolor="{INK}""#);
    let line = format!(r#"color="{INK}" penwidth=0.9"#);
    format!(
        "graph [{text} bgcolor=white pad=0.17 nodesep=0.3 ranksep=0.35 pencolor=\"{MUTED}\"] \
         node [{text} {line} shape=box style=\"filled,rounded\" fillcolor=aliceblue height=0.36 \
         margin=\"0.12,0.07\"] edge [{text} {line} fontsize=9.5 arrowsize=0.7]"
    )
}

/// Runs Graphviz on `source`, and returns the SVG.
///
/// # Errors
/// Graphviz is missing, or reports an error or a warning.
pub fn draw(source: &str) -> Result<String, String> {
    // Options such as `-N` would override the source's own defaults. The line numbers stay.
    let (head, body) = source.split_once("graph {").ok_or("expected `digraph {` or `graph {`")?;
    let run = || {
        let mut file = tempfile::NamedTempFile::new()?;
        write!(file, "{head}graph {{ {} {body}", style())?;
        Command::new("dot").arg("-Tsvg").stdin(file.reopen()?).output()
    };
    let output = run().map_err(|error| format!("failed to run dot (package graphviz): {error}"))?;
    if !output.status.success() || !output.stderr.is_empty() {
        return Err(format!("dot failed: {}", String::from_utf8_lossy(&output.stderr).trim_end()));
    }
    let svg = String::from_utf8_lossy(&output.stdout);
    // The prolog names the version, and comments and titles repeat the IDs of the source.
    let lines = svg.lines().skip_while(|line| !line.starts_with("<svg"));
    let lines = lines.filter(|line| !line.starts_with("<!--") && !line.starts_with("<title>"));
    let drawing: String = lines.flat_map(|line| [line, "\n"]).collect();
    // The space after a bold word starts the next element.
    let mut drawing = drawing.replace("<text ", r#"<text xml:space="preserve" "#);
    // Graphviz rounds the width of these characters down, which leaves them too little room.
    drawing = drawing.replace(r#"monospace" font-size="10.50""#, r#"monospace" font-size="10""#);
    for (measured, fonts) in [(MEASURED, SANS), ("monospace", MONO)] {
        let [from, to] = [measured, fonts].map(|it| format!(r#"font-family="{it}""#));
        drawing = drawing.replace(&from, &to);
    }
    Ok(stamped(source, &drawing))
}

/// Whether `svg` was drawn from `source` in today's style, and not edited since.
#[must_use]
pub fn is_current(source: &str, svg: &str) -> bool {
    svg.rsplit_once(STAMP).is_some_and(|(drawing, _)| svg == stamped(source, drawing))
}

fn stamped(source: &str, drawing: &str) -> String {
    let hashed = [&style(), SANS, MONO, source, drawing].join("\0");
    format!("{drawing}{STAMP}{} -->\n", sha1_smol::Sha1::from(hashed).digest())
}
