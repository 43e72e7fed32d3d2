//! The expressions of APPLY and FILTER, and their values.
//!
//! A property that a row lacks is **missing**, and so is whatever is computed from it. A **null**
//! is a value: the literal `NULL`, the group of the rows that lack a property, or a date that
//! cannot be read. It equals only itself, and is less than everything else.

use std::cmp::Ordering;

use super::cell_of;
use super::functions::{Arguments, Function};
use crate::error::{Result, invalid, shown};
use crate::limits::Limits;
use crate::memory::{Measured, Memory};
use crate::part::Cell;

/// The memory of an expression that is no part of a search.
const MAX_BYTES: usize = 64 << 20;

#[derive(Debug)]
pub(crate) enum Expression {
    Constant(Cell),
    Property(String),
    Not(Box<Expression>),
    /// Applied from left to right. It is a list, so that a long sum needs no deep recursion.
    Chain(Box<Expression>, Vec<(&'static str, Expression)>),
    Call(&'static Function, Vec<Expression>),
}

impl Expression {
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
            Expression::Call(_, args) => args.iter().flat_map(Expression::properties).collect(),
        }
    }

    /// Its value in a row, outside a search.
    pub(crate) fn evaluate(&self, row: &[Cell]) -> Result<Cell> {
        self.evaluate_within(row, &Limits::new(&Memory::of(MAX_BYTES), &|| false))
    }

    /// Its value in a row.
    pub(crate) fn evaluate_within(&self, row: &[Cell], limits: &Limits<'_>) -> Result<Cell> {
        let value = match self {
            Expression::Constant(cell) => cell.clone(),
            Expression::Property(name) => match cell_of(row, name) {
                Some(cell) => only_value(cell, name)?,
                None => Cell::missing(),
            },
            Expression::Not(operand) => boolean(!is_true(&operand.evaluate_within(row, limits)?)),
            Expression::Chain(first, rest) => {
                let mut left = first.operand(row, limits)?;
                for (operator, right) in rest {
                    // Each level of nesting may keep a copy of a large value.
                    let _left = limits.memory.hold(left.text.heap_bytes())?;
                    left = match *operator {
                        "||" => boolean(is_true(&left) || is_true(&right.operand(row, limits)?)),
                        "&&" => boolean(is_true(&left) && is_true(&right.operand(row, limits)?)),
                        _ => apply(operator, &left, &right.operand(row, limits)?)?,
                    };
                }
                left
            }
            Expression::Call(function, args) => call(function, args, row, limits)?,
        };
        limits.spend(1 + (row.len() + value.heap_bytes()) / 64)?;
        Ok(value)
    }

    /// Its value where a list would not do.
    fn operand(&self, row: &[Cell], limits: &Limits<'_>) -> Result<Cell> {
        let value = self.evaluate_within(row, limits)?;
        match self {
            Expression::Call(function, _) => only_value(&value, function.name),
            _ => Ok(value),
        }
    }
}

fn only_value(cell: &Cell, name: &str) -> Result<Cell> {
    match cell.values() {
        [] if cell.is_missing() => Ok(Cell::missing()),
        [] => Ok(Cell::default()),
        [only] => Ok(only.clone()),
        _ => invalid(format!("{} has several values; an expression needs one", shown(name))),
    }
}

fn call(
    function: &Function,
    args: &[Expression],
    row: &[Cell],
    limits: &Limits<'_>,
) -> Result<Cell> {
    if let ("exists", [Expression::Property(name)]) = (function.name, args) {
        return Ok(boolean(cell_of(row, name).is_some_and(|cell| !cell.is_null())));
    }
    let mut held = limits.memory.empty();
    let mut cells = Vec::new();
    for arg in args {
        held.push(&mut cells, arg.operand(row, limits)?)?;
    }
    if function.name != "exists" && cells.iter().any(Cell::is_null) {
        return Ok(Cell::missing());
    }
    (function.run)(&Arguments { function: function.name, cells: &cells, limits })
}

fn apply(operator: &str, left: &Cell, right: &Cell) -> Result<Cell> {
    let math: fn(f64, f64) -> f64 = match operator {
        "+" => |a, b| a + b,
        "-" => |a, b| a - b,
        "*" => |a, b| a * b,
        "/" => |a, b| a / b,
        "%" => |a, b| a % b,
        "^" => f64::powf,
        comparison => return compare(comparison, left, right),
    };
    match (number(left), number(right)) {
        (Some(left), Some(right)) => Ok(Cell::of_number(math(left, right))),
        _ if left.is_null() || right.is_null() => Ok(Cell::missing()),
        _ => invalid(format!("the operands of {operator} must be numbers")),
    }
}

/// If one side is a number, the other is read as one.
fn compare(operator: &str, left: &Cell, right: &Cell) -> Result<Cell> {
    let is_equality = matches!(operator, "==" | "!=");
    let has_null = [left, right].iter().any(|cell| cell.is_null() && !cell.is_missing());
    // `@a == NULL` asks whether the property is missing.
    if (left.is_missing() || right.is_missing()) && !(is_equality && has_null) {
        return Ok(Cell::missing());
    }
    let order = if has_null {
        Some(right.is_null().cmp(&left.is_null()))
    } else if left.number.is_none() && right.number.is_none() {
        Some(left.text.cmp(&right.text))
    } else if let (Some(left), Some(right)) = (number(left), number(right)) {
        left.partial_cmp(&right)
    } else if is_equality {
        None
    } else {
        return invalid(format!("{operator} cannot compare a number with a text"));
    };
    Ok(boolean(match operator {
        "==" => order.is_some_and(Ordering::is_eq),
        "!=" => order.is_none_or(Ordering::is_ne),
        "<=" => order.is_some_and(Ordering::is_le),
        ">=" => order.is_some_and(Ordering::is_ge),
        "<" => order.is_some_and(Ordering::is_lt),
        _ => order.is_some_and(Ordering::is_gt),
    }))
}

/// Its number, or its text read as one. An empty text is 0.
pub(super) fn number(cell: &Cell) -> Option<f64> {
    cell.to_number().or_else(|| cell.text.as_ref()?.is_empty().then_some(0.0))
}

pub(crate) fn is_true(cell: &Cell) -> bool {
    match (cell.values(), cell.number) {
        ([], _) => false,
        (_, Some(number)) => number != 0.0,
        (_, None) => cell.text.as_ref().is_none_or(|text| !text.is_empty()),
    }
}

pub(super) fn boolean(holds: bool) -> Cell {
    Cell::of_number(u8::from(holds).into())
}
