//! Figures of rows as bytes, field by field, as `neoctl explain` reports them.
//!
//! ```text
//! * slot
//! = the key of a record
//! $ neoctl encode metadata-key foo
//! 2f 96 | slot | 12182
//! 00 00 00 00 | namespace | 0
//! 66 6f 6f | user key | "foo"
//! ```
//!
//! `*` names a field to emphasise, and `=` starts a row. The fields are [recorded](record) in the
//! source, so that drawing needs no build of `neoctl`.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::svg::{Anchor, BLUE, Font, Stroke, Svg, YELLOW};

const MARGIN: i32 = 16;
/// Where a row wraps.
const RIGHT: i32 = 884;
/// The height of a field's box.
const BOX: i32 = 26;
/// The height of a field with its name and value.
const LINE: i32 = 68;

/// Draws the rows of `source`.
///
/// # Errors
/// A line is not understood, or a field does not follow a command.
pub fn draw(source: &str) -> Result<String, String> {
    let mut svg = Svg::default();
    let mut emphasised = Vec::new();
    let (mut x, mut y, mut right) = (MARGIN, MARGIN, 0);
    // The suite checks only fields that follow a command.
    let mut has_command = false;
    for (number, line) in (1..).zip(source.lines()) {
        let field: Vec<&str> = line.splitn(3, " | ").collect();
        match (line.split_once(' ').unwrap_or((line, "")), field.as_slice()) {
            (("" | "#", _), _) => {}
            (("*", name), _) => emphasised.push(name),
            (("$", _), _) => has_command = true,
            (("=", caption), _) => {
                y += if x > MARGIN { LINE + 8 } else { 0 };
                svg.text((MARGIN, y + 13), Font::Bold, Anchor::Start, caption);
                right = right.max(MARGIN + Font::Bold.width(caption));
                (x, y, has_command) = (MARGIN, y + 23, false);
            }
            (_, [hex, name, value]) if has_command => {
                let texts = [(Font::Mono, hex), (Font::Small, name), (Font::Sans, value)];
                let width = texts.iter().map(|(font, it)| font.width(it)).fold(0, i32::max) + 14;
                if x > MARGIN && x + width > RIGHT {
                    (x, y) = (MARGIN, y + LINE + 4);
                }
                let (fill, stroke) = match emphasised.contains(name) {
                    true => (YELLOW, Stroke::Thick),
                    false => (BLUE, Stroke::Solid),
                };
                // Boxes stand apart, so that no border covers a thick one.
                svg.rect((x, y), (width - 4, BOX), fill, Some(stroke));
                for ((font, text), down) in texts.into_iter().zip([18, BOX + 16, BOX + 33]) {
                    svg.text((x + width / 2 - 2, y + down), font, Anchor::Middle, text);
                }
                x += width;
                right = right.max(x);
            }
            _ => {
                return Err(format!(
                    "line {number}: expected `* `, `= `, `$ ` or a command's field"
                ));
            }
        }
    }
    Ok(svg.finish((right + MARGIN, y + LINE + 8)))
}

/// `source` with the fields that the program `neoctl` reports for each command.
///
/// # Errors
/// A command is not `neoctl encode` or `neoctl explain`, or fails.
pub fn record(source: &str, neoctl: &Path) -> Result<String, String> {
    let mut text = String::new();
    for (number, line) in (1..).zip(source.lines()) {
        if line.is_empty() || line.starts_with(['#', '*', '=', '$']) {
            text.extend([line, "\n"]);
        }
        if let Some(command) = line.strip_prefix("$ ") {
            text += &fields(command, neoctl).map_err(|why| format!("line {number}: {why}"))?;
        }
    }
    Ok(text)
}

/// The lines for the fields of the bytes that `command` encodes or explains.
fn fields(command: &str, neoctl: &Path) -> Result<String, String> {
    let answer = match command.strip_prefix("neoctl ") {
        Some(words) if words.starts_with("explain ") => ask(neoctl, words)?,
        Some(words) if words.starts_with("encode ") => {
            ask(neoctl, text_at(&ask(neoctl, words)?, "/answer/explain")?)?
        }
        _ => return Err("expected `neoctl encode` or `neoctl explain`".to_owned()),
    };
    let tree = answer.pointer("/answer/readings/0/fields").ok_or("neoctl printed no fields")?;
    leaves(tree, text_at(&answer, "/answer/input/hex")?)
}

/// One line for each field that has no parts. Together they cover `hex`.
fn leaves(field: &Value, hex: &str) -> Result<String, String> {
    if let Some(children) = field.get("children").and_then(Value::as_array) {
        return children.iter().map(|child| leaves(child, hex)).collect();
    }
    let [start, end] = ["/range/0", "/range/1"].map(|at| field.pointer(at).and_then(Value::as_u64));
    let (start, end) = start.zip(end).ok_or("a field has no range")?;
    let byte = |at: u64| hex.get(usize::try_from(at.checked_mul(2)?).ok()?..)?.get(..2);
    let bytes: Vec<&str> = (start..end).map_while(byte).collect();
    let (name, value) = (text_at(field, "/field")?, text_at(field, "/value")?);
    // What follows a value in brackets, such as the date of a version, would not fit.
    let value = value.split_once(" (").map_or(value, |(short, _)| short);
    Ok(match bytes.is_empty() {
        true => String::new(),
        false => format!("{} | {name} | {value}\n", bytes.join(" ")),
    })
}

fn ask(neoctl: &Path, words: &str) -> Result<Value, String> {
    let mut command = Command::new(neoctl);
    // A developer's variables could change the bytes.
    command.env_clear().args(["-o", "json"]).args(words.split_whitespace());
    let output = command.output().map_err(|error| format!("failed to run neoctl: {error}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
        return Err(format!("`neoctl {words}` failed: {}", said.trim_end()));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| format!("invalid JSON: {error}"))
}

fn text_at<'a>(json: &'a Value, pointer: &str) -> Result<&'a str, String> {
    json.pointer(pointer).and_then(Value::as_str).ok_or(format!("neoctl printed no {pointer}"))
}
