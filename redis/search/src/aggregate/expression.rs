//! The expressions of APPLY and FILTER.

use std::cmp::Ordering;

use bytes::Bytes;

use super::cell_of;
use crate::error::{Result, invalid, shown, unsupported};
use crate::geo::Place;
use crate::part::Cell;
use crate::query::{Scanner, unescape};
use crate::text;
use crate::words::parse_double;

/// Binary operators, from the loosest to the tightest.
const LEVELS: [&[&str]; 6] =
    [&["||"], &["&&"], &["==", "!=", "<=", ">=", "<", ">"], &["+", "-"], &["*", "/", "%"], &["^"]];

/// The arguments are never null, except those of `exists`.
type Function = fn(&[Cell]) -> Option<Cell>;

/// With their numbers of arguments.
const FUNCTIONS: [(&str, usize, Function); 17] = [
    ("exists", 1, |args| Some(boolean(!args.first()?.is_null()))),
    ("abs", 1, |args| math(args, f64::abs)),
    ("ceil", 1, |args| math(args, f64::ceil)),
    ("floor", 1, |args| math(args, f64::floor)),
    ("sqrt", 1, |args| math(args, f64::sqrt)),
    ("exp", 1, |args| math(args, f64::exp)),
    ("log", 1, |args| math(args, f64::ln)),
    ("log2", 1, |args| math(args, f64::log2)),
    ("to_number", 1, |args| math(args, |number| number)),
    ("to_str", 1, |args| string(args, 0).map(Cell::of_text)),
    ("lower", 1, |args| Some(Cell::of_text(text::lower(string(args, 0)?.into())))),
    ("upper", 1, |args| {
        Some(Cell::of_text(str::from_utf8(&string(args, 0)?).ok()?.to_uppercase()))
    }),
    ("strlen", 1, |args| Some(Cell::of_number(string(args, 0)?.len() as f64))),
    ("startswith", 2, |args| Some(boolean(string(args, 0)?.starts_with(&string(args, 1)?)))),
    ("contains", 2, contains),
    ("substr", 3, substring),
    ("geodistance", 2, |args| {
        let [from, to] = [0, 1].map(|at| Place::parse(&string(args, at)?));
        Some(Cell::of_number((from?.distance(to?) * 100.0).round() / 100.0))
    }),
];

pub(crate) enum Expression {
    Constant(Cell),
    Property(String),
    Not(Box<Expression>),
    /// Applied from left to right. It is a list, so that a long sum needs no deep recursion.
    Chain(Box<Expression>, Vec<(&'static str, Expression)>),
    Call(&'static str, Function, Vec<Expression>),
}

impl Expression {
    pub(crate) fn parse(text: &[u8]) -> Result<Expression> {
        let scanner = &mut Scanner::new(text);
        let expression = chain(scanner, &LEVELS)?;
        if scanner.peek().is_some() { scanner.expected("an operator") } else { Ok(expression) }
    }

    /// The properties that it reads.
    pub(crate) fn properties(&self) -> Vec<&str> {
        match self {
            Expression::Constant(_) => Vec::new(),
            Expression::Property(name) => vec![name],
            Expression::Not(operand) => operand.properties(),
            Expression::Chain(first, rest) => {
                let operands = std::iter::once(&**first).chain(rest.iter().map(|it| &it.1));
                operands.flat_map(Expression::properties).collect()
            }
            Expression::Call(.., args) => args.iter().flat_map(Expression::properties).collect(),
        }
    }

    /// Its value in a row. What depends on a missing property is null.
    pub(crate) fn evaluate(&self, row: &[Cell]) -> Result<Cell> {
        match self {
            Expression::Constant(cell) => Ok(cell.clone()),
            Expression::Property(name) => match cell_of(row, name).map_or(&[][..], Cell::values) {
                [] => Ok(Cell::default()),
                [only] => Ok(only.clone()),
                _ => {
                    invalid(format!("{} has several values; an expression needs one", shown(name)))
                }
            },
            Expression::Call("exists", _, args) if let [Expression::Property(name)] = &args[..] => {
                Ok(boolean(cell_of(row, name).is_some_and(|cell| !cell.is_null())))
            }
            Expression::Not(operand) => Ok(boolean(!is_true(&operand.evaluate(row)?))),
            Expression::Chain(first, rest) => {
                let step = |left, (operator, right): &(&str, Expression)| {
                    apply(operator, &left, &right.evaluate(row)?)
                };
                rest.iter().try_fold(first.evaluate(row)?, step)
            }
            Expression::Call(name, function, args) => {
                let args: Vec<Cell> =
                    args.iter().map(|it| it.evaluate(row)).collect::<Result<_>>()?;
                if *name != "exists" && args.iter().any(Cell::is_null) {
                    return Ok(Cell::default());
                }
                function(&args).map_or_else(|| invalid(format!("invalid argument of {name}")), Ok)
            }
        }
    }
}

fn chain(scanner: &mut Scanner<'_>, levels: &[&[&'static str]]) -> Result<Expression> {
    let Some((operators, tighter)) = levels.split_first() else { return operand(scanner) };
    let (first, mut rest) = (chain(scanner, tighter)?, Vec::new());
    while let Some(operator) = operators.iter().find(|it| scanner.eat(it)) {
        rest.push((*operator, chain(scanner, tighter)?));
    }
    Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
}

fn operand(scanner: &mut Scanner<'_>) -> Result<Expression> {
    scanner.enter()?;
    let operand = match scanner.peek() {
        _ if scanner.eat("(") => {
            let inner = chain(scanner, &LEVELS)?;
            scanner.expect(")").map(|()| inner)?
        }
        _ if scanner.eat("!") => Expression::Not(Box::new(operand(scanner)?)),
        _ if scanner.eat("-") => {
            let zero = Box::new(Expression::Constant(Cell::of_number(0.0)));
            Expression::Chain(zero, vec![("-", operand(scanner)?)])
        }
        _ if scanner.eat("@") => Expression::Property(scanner.name()?),
        Some(b'"' | b'\'') => Expression::Constant(Cell::of_text(unescape(scanner.quoted()?))),
        Some(b'0'..=b'9' | b'.') => Expression::Constant(Cell::of_number(literal(scanner)?)),
        _ => call(scanner)?,
    };
    scanner.leave();
    Ok(operand)
}

fn literal(scanner: &mut Scanner<'_>) -> Result<f64> {
    let mut text = scanner.take_while(|it| it.is_ascii_digit() || b".eE".contains(&it)).to_vec();
    if let (Some(b'e' | b'E'), [sign @ (b'+' | b'-'), rest @ ..]) = (text.last(), scanner.rest) {
        scanner.rest = rest;
        text.push(*sign);
        text.extend(scanner.take_while(|it| it.is_ascii_digit()));
    }
    parse_double(&text).map_or_else(|| scanner.fail(format!("{} is no number", shown(&text))), Ok)
}

fn call(scanner: &mut Scanner<'_>) -> Result<Expression> {
    let name = scanner.name()?;
    if !scanner.eat("(") {
        return scanner.fail(format!("Unknown symbol {}; a property starts with @", shown(name)));
    }
    let found = FUNCTIONS.iter().find(|it| it.0.eq_ignore_ascii_case(&name));
    let Some((name, count, function)) = found else { return unsupported(&format!("{name}()")) };
    let mut args = vec![chain(scanner, &LEVELS)?];
    while args.len() < *count {
        scanner.expect(",")?;
        args.push(chain(scanner, &LEVELS)?);
    }
    if scanner.sees(",") {
        return unsupported(&format!("{name}() with more than {count} arguments"));
    }
    scanner.expect(")").map(|()| Expression::Call(name, *function, args))
}

fn apply(operator: &str, left: &Cell, right: &Cell) -> Result<Cell> {
    let math: fn(f64, f64) -> f64 = match operator {
        "||" => return Ok(boolean(is_true(left) || is_true(right))),
        "&&" => return Ok(boolean(is_true(left) && is_true(right))),
        _ if left.is_null() || right.is_null() => return Ok(Cell::default()),
        "+" => |a, b| a + b,
        "-" => |a, b| a - b,
        "*" => |a, b| a * b,
        "/" => |a, b| a / b,
        "%" => |a, b| a % b,
        "^" => f64::powf,
        comparison => return Ok(boolean(compare(comparison, left, right))),
    };
    match (number(left), number(right)) {
        (Some(left), Some(right)) => Ok(Cell::of_number(math(left, right))),
        _ => invalid(format!("the operands of {operator} must be numbers")),
    }
}

/// If one side is a number and the other can be read as one, they are compared as numbers.
fn compare(operator: &str, left: &Cell, right: &Cell) -> bool {
    let order = match (number(left), number(right)) {
        (Some(a), Some(b)) if left.number.or(right.number).is_some() => a.partial_cmp(&b),
        _ => Some(left.to_text().cmp(&right.to_text())),
    };
    match operator {
        "==" => order.is_some_and(Ordering::is_eq),
        "!=" => order.is_none_or(Ordering::is_ne),
        "<=" => order.is_some_and(Ordering::is_le),
        ">=" => order.is_some_and(Ordering::is_ge),
        "<" => order.is_some_and(Ordering::is_lt),
        _ => order.is_some_and(Ordering::is_gt),
    }
}

/// Its number, or its text read as one.
pub(super) fn number(cell: &Cell) -> Option<f64> {
    cell.number.or_else(|| parse_double(cell.text.as_ref()?))
}

pub(super) fn is_true(cell: &Cell) -> bool {
    cell.number.map_or_else(|| cell.text.as_ref().is_some_and(|it| !it.is_empty()), |it| it != 0.0)
}

fn boolean(holds: bool) -> Cell {
    Cell::of_number(u8::from(holds).into())
}

fn math(args: &[Cell], function: fn(f64) -> f64) -> Option<Cell> {
    number(args.first()?).map(function).map(Cell::of_number)
}

fn string(args: &[Cell], at: usize) -> Option<Bytes> {
    args.get(at)?.to_text()
}

/// How often the second string occurs in the first.
fn contains(args: &[Cell]) -> Option<Cell> {
    let (text, part) = (string(args, 0)?, string(args, 1)?);
    let count = String::from_utf8_lossy(&text).matches(&*String::from_utf8_lossy(&part)).count();
    Some(Cell::of_number(count as f64))
}

/// From an offset, which may count from the end. A negative length counts from the end too.
#[expect(clippy::cast_possible_truncation, reason = "both are clamped to the text")]
fn substring(args: &[Cell]) -> Option<Cell> {
    let (text, offset, count) = (string(args, 0)?, number(args.get(1)?)?, number(args.get(2)?)?);
    let length = text.len() as f64;
    let start = (if offset < 0.0 { length + offset } else { offset }).max(0.0).min(length);
    let end =
        (if count < 0.0 { length + count + 1.0 } else { start + count }).max(start).min(length);
    Some(Cell::of_text(text.slice(start as usize..end as usize)))
}
