//! How far the operand of an operator reaches.
//!
//! After an operand, the next token either extends it or ends it. Redis decides that by the
//! operator and the token alone, and not consistently with any order of the operators:
//!
//! | query | dialect 1 | dialect 2 and later |
//! | --- | --- | --- |
//! | `a* b\|c` | `a* (b\|c)` | `(a* b)\|c` |
//! | `-a\|b` | `-(a\|b)` | `(-a)\|b` |
//! | `@t:a\|b` | `@t:(a\|b)` | `(@t:a)\|b` |
//! | `-@g:{x} @n:[0 4]` | `-(@g:{x} @n:[0 4])` | `(-@g:{x}) @n:[0 4]` |
//! | `-a -b` | `(-a) (-b)` | `(-a) (-b)` |
//! | `a\|b @n:[0 4]` | `(a\|b) @n:[0 4]` | `a\|(b @n:[0 4])` |
//! | `a\|b\|c @n:[0 4]` | `(a\|b\|c) @n:[0 4]` | `(a\|b\|c) @n:[0 4]` |
//! | `-a b*` | `-(a b*)` | `-(a b*)` |
//!
//! In dialect 1, a run of plain words is also one operand, so `a b|c` is `(a b)|c`.

use super::token::Token;

/// What an expression is the operand of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    /// The whole query, or parentheses.
    Group,
    Intersection,
    Union,
    /// A union that has two operands already, and has named no field.
    TextUnion,
    Not,
    Optional,
    /// `@field:`
    Field,
}

impl Operator {
    /// The operator by which the next token extends this one's operand. `None` if it ends there.
    pub(super) fn extended_by(self, next: Token, dialect: u8) -> Option<Operator> {
        let is_extended = match dialect {
            _ if next == Token::End => false,
            1 => self.takes_in_dialect_1(next),
            _ => self.takes_in_dialect_2(next),
        };
        let join = if next == Token::Bar { Operator::Union } else { Operator::Intersection };
        is_extended.then_some(join)
    }

    fn takes_in_dialect_1(self, next: Token) -> bool {
        match self {
            Operator::Group => true,
            Operator::Optional => next != Token::Tilde,
            Operator::Not => !matches!(next, Token::Tilde | Token::Minus | Token::Phrase),
            Operator::Intersection | Operator::Field => next == Token::Bar,
            Operator::Union | Operator::TextUnion => false,
        }
    }

    fn takes_in_dialect_2(self, next: Token) -> bool {
        match self {
            Operator::Group => true,
            Operator::Union => next != Token::Bar,
            Operator::TextUnion => !matches!(next, Token::Bar | Token::Field),
            Operator::Not | Operator::Optional | Operator::Field => {
                matches!(next, Token::Number(_) | Token::Affixed | Token::Fuzzy | Token::Wildcard)
            }
            Operator::Intersection => false,
        }
    }
}
