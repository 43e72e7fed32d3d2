//! From the text of an expression to its tree. The precedence is that of Redis 8.

use super::expression::Expression;
use super::functions::FUNCTIONS;
use crate::error::{Result, shown, unsupported};
use crate::part::Cell;
use crate::query::{Scanner, unescape};
use crate::words::parse_double;

/// The binary operators that group from the left, from the loosest to the tightest.
const LEVELS: [&[&str]; 5] =
    [&["||"], &["&&"], &["==", "!=", "<=", ">=", "<", ">"], &["+", "-"], &["*", "/", "%"]];

impl Expression {
    pub(crate) fn parse(text: &[u8]) -> Result<Expression> {
        let scanner = &mut Scanner::new(text);
        let expression = chain(scanner, &LEVELS)?;
        if scanner.peek().is_some() { scanner.expected("an operator") } else { Ok(expression) }
    }
}

fn chain(scanner: &mut Scanner<'_>, levels: &[&[&'static str]]) -> Result<Expression> {
    let Some((operators, tighter)) = levels.split_first() else { return power(scanner) };
    let first = chain(scanner, tighter)?;
    let mut rest = Vec::new();
    while let Some(operator) = operators.iter().find(|it| scanner.eat(it)) {
        rest.push((*operator, chain(scanner, tighter)?));
    }
    rest.shrink_to_fit();
    Ok(if rest.is_empty() { first } else { Expression::Chain(Box::new(first), rest) })
}

/// `^` groups from the right: `2^3^2` is `2^9`.
fn power(scanner: &mut Scanner<'_>) -> Result<Expression> {
    let base = operand(scanner)?;
    if !scanner.eat("^") {
        return Ok(base);
    }
    scanner.enter()?;
    let exponent = power(scanner)?;
    scanner.leave();
    Ok(Expression::Chain(Box::new(base), vec![("^", exponent)]))
}

fn operand(scanner: &mut Scanner<'_>) -> Result<Expression> {
    scanner.enter()?;
    let operand = match scanner.peek() {
        _ if scanner.eat("(") => {
            let inner = chain(scanner, &LEVELS)?;
            scanner.expect(")").map(|()| inner)?
        }
        _ if scanner.eat("!") => {
            // It covers a whole comparison: `!@n==2` is `!(@n==2)`.
            let [_or, _and, tighter @ ..] = &LEVELS;
            Expression::Not(Box::new(chain(scanner, tighter)?))
        }
        _ if scanner.eat("-") => times(-1.0, operand(scanner)?),
        _ if scanner.eat("+") => times(1.0, operand(scanner)?),
        _ if scanner.eat("@") => Expression::Property(scanner.name()?),
        Some(b'"' | b'\'') => Expression::Constant(Cell::of_text(unescape(scanner.quoted()?))),
        Some(b'0'..=b'9' | b'.') => Expression::Constant(Cell::of_number(literal(scanner)?)),
        _ => symbol(scanner)?,
    };
    scanner.leave();
    Ok(operand)
}

fn times(sign: f64, operand: Expression) -> Expression {
    let sign = Expression::Constant(Cell::of_number(sign));
    Expression::Chain(Box::new(sign), vec![("*", operand)])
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

/// A named constant or a call.
fn symbol(scanner: &mut Scanner<'_>) -> Result<Expression> {
    let name = scanner.name()?;
    match name.as_str() {
        _ if scanner.eat("(") => call(scanner, &name),
        "inf" => Ok(Expression::Constant(Cell::of_number(f64::INFINITY))),
        "NULL" => Ok(Expression::Constant(Cell::default())),
        _ => scanner.fail(format!("Unknown symbol {}; a property starts with @", shown(name))),
    }
}

fn call(scanner: &mut Scanner<'_>, name: &str) -> Result<Expression> {
    let Some(function) = FUNCTIONS.iter().find(|it| it.name.eq_ignore_ascii_case(name)) else {
        return unsupported(&format!("{name}()"));
    };
    let mut args = vec![chain(scanner, &LEVELS)?];
    while args.len() < *function.arguments.start() || scanner.sees(",") {
        if args.len() == *function.arguments.end() {
            return unsupported(&format!("{name}() with more than {} arguments", args.len()));
        }
        scanner.expect(",")?;
        args.push(chain(scanner, &LEVELS)?);
    }
    scanner.expect(")").map(|()| Expression::Call(function, args))
}
