//! A canvas that writes SVG in the style of the book's figures.
//!
//! A page shows a figure as an image, which sees neither the page's theme nor its fonts. So every
//! figure is dark ink on its own white card, in fonts that systems have. Lengths are in pixels.

/// The colour of text and lines.
pub const INK: &str = "#1f2328";
/// The colour of notes and faint lines.
pub const MUTED: &str = "#57606a";
/// The fill of the card.
pub const WHITE: &str = "#ffffff";
/// The ordinary fill; `aliceblue` in Graphviz.
pub const BLUE: &str = "#f0f8ff";
/// The fill of what is live or leads; `honeydew`.
pub const GREEN: &str = "#f0fff0";
/// The fill of what the reader should look at; `cornsilk`.
pub const YELLOW: &str = "#fff8dc";
/// The fill of what has failed; `mistyrose`.
pub const RED: &str = "#ffe4e1";
/// The fill of what is dead or absent; `whitesmoke`.
pub const GREY: &str = "#f5f5f5";

/// Proportional fonts of about the same widths, for Linux, macOS and Windows.
pub const SANS: &str = "DejaVu Sans,Verdana,sans-serif";
/// Fixed-width fonts, likewise.
pub const MONO: &str = "DejaVu Sans Mono,Menlo,Consolas,monospace";

/// The look of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Font {
    /// Ordinary text, 14 pixels high.
    Sans,
    /// A title, 14 pixels high.
    Bold,
    /// A note, 12 pixels high and muted.
    Small,
    /// Code and bytes, 13 pixels high.
    Mono,
}

impl Font {
    /// An upper estimate of the width of `text`, since the reader's system chooses the font.
    #[must_use]
    pub fn width(self, text: &str) -> i32 {
        // In hundredths of the font's size.
        let advance = |c: char| match c {
            _ if self == Font::Mono => 61,
            'i' | 'j' | 'l' | ' ' | '.' | ',' | '\'' => 33,
            'f' | 'r' | 't' | 'I' | ':' | ';' | '(' | ')' | '-' | '"' | '/' => 44,
            'a'..='l' | 'n'..='v' | 'x'..='z' | '0'..='9' => 64,
            'A'..='L' | 'N'..='V' | 'X'..='Z' => 75,
            _ => 98,
        };
        let size = match self {
            Font::Sans => 14,
            Font::Bold => 16,
            Font::Small => 12,
            Font::Mono => 13,
        };
        text.chars().map(advance).fold(0, i32::saturating_add).saturating_mul(size) / 100
    }
}

/// The part of a text that is at its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anchor {
    /// Its left end.
    Start,
    /// Its centre.
    Middle,
    /// Its right end.
    End,
}

/// The look of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stroke {
    /// An ordinary line.
    Solid,
    /// A dashed line.
    Dashed,
    /// An emphasised line.
    Thick,
    /// A line in the background.
    Faint,
}

impl Stroke {
    fn attributes(self) -> String {
        match self {
            Stroke::Solid => format!(r#"stroke="{INK}" stroke-width="1.2""#),
            Stroke::Dashed => format!(r#"{} stroke-dasharray="5 4""#, Stroke::Solid.attributes()),
            Stroke::Thick => format!(r#"stroke="{INK}" stroke-width="2.6""#),
            Stroke::Faint => r##"stroke="#8c959f""##.to_owned(),
        }
    }
}

/// A figure that is being drawn. Later shapes cover earlier ones.
#[derive(Clone, Debug, Default)]
pub struct Svg {
    body: String,
}

impl Svg {
    /// Writes one line of text, with its baseline at `y`.
    pub fn text(&mut self, (x, y): (i32, i32), font: Font, anchor: Anchor, text: &str) {
        let font = match font {
            Font::Sans => String::new(),
            Font::Bold => r#" font-weight="bold""#.to_owned(),
            Font::Small => format!(r#" font-size="12" fill="{MUTED}""#),
            Font::Mono => format!(r#" font-size="13" font-family="{MONO}""#),
        };
        let anchor = match anchor {
            Anchor::Start => "",
            Anchor::Middle => r#" text-anchor="middle""#,
            Anchor::End => r#" text-anchor="end""#,
        };
        let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        self.add(&format!(r#"<text x="{x}" y="{y}"{font}{anchor}>{text}</text>"#));
    }

    /// Draws a rectangle from its top left corner.
    pub fn rect(&mut self, at: (i32, i32), size: (i32, i32), fill: &str, stroke: Option<Stroke>) {
        let ((x, y), (width, height)) = (at, size);
        let stroke = stroke.map(Stroke::attributes).unwrap_or_default();
        let place = format!(r#"x="{x}" y="{y}" width="{width}" height="{height}""#);
        self.add(&format!(r#"<rect {place} fill="{fill}" {stroke}/>"#));
    }

    /// Draws a straight line.
    pub fn line(&mut self, (x1, y1): (i32, i32), (x2, y2): (i32, i32), stroke: Stroke) {
        self.add(&format!(r#"<path d="M{x1} {y1}L{x2} {y2}" {}/>"#, stroke.attributes()));
    }

    /// Draws a straight line with an arrowhead whose tip is at `to`.
    pub fn arrow(&mut self, from: (i32, i32), to: (i32, i32), stroke: Stroke) {
        let (x, y) = (f64::from(to.0), f64::from(to.1));
        let (dx, dy) = (x - f64::from(from.0), y - f64::from(from.1));
        // Unlike `hypot`, `sqrt` gives the same result on every system.
        let scale = 9.0 / (dx * dx + dy * dy).sqrt().max(1.0);
        let (dx, dy) = (dx * scale, dy * scale);
        let point = |side: f64| format!("{:.1} {:.1}", x - dx + side * dy, y - dy - side * dx);
        let (start, end) = (format!("{} {}", from.0, from.1), point(0.0));
        self.add(&format!(r#"<path d="M{start}L{end}" {}/>"#, stroke.attributes()));
        self.add(&format!(r#"<path d="M{x} {y}L{}L{}z"/>"#, point(0.45), point(-0.45)));
    }

    /// The SVG file, with everything on a white card of this size.
    #[must_use]
    pub fn finish(self, (width, height): (i32, i32)) -> String {
        let size = format!(r#"width="{width}" height="{height}""#);
        let defaults = format!(r#"font-family="{SANS}" font-size="14" fill="{INK}""#);
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" {size} viewBox=\"0 0 {width} {height}\" \
             {defaults}>\n<rect {size} fill=\"{WHITE}\"/>\n{}</svg>\n",
            self.body
        )
    }

    fn add(&mut self, element: &str) {
        self.body.extend([element, "\n"]);
    }
}
