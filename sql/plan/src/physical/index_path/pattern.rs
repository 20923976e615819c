//! Conditions whose matches are adjacent in an index, although they are not comparisons: a fixed prefix of a text, a
//! subtree of an `ltree`, and the addresses of a network. The matches of a condition on a range lie in several runs.
//!
//! The range of a pattern has all matching keys, and may have others.

use std::ops::Range;

use bytes::Bytes;

use crate::catalog::{IndexKey, RangeOperator};
use crate::error::Error;
use crate::extended::ltree::{LabelPath, PathPattern};
use crate::extended::network::Inet;
use crate::functions::{BinaryOp, is_postgres_regex};
use crate::key;
use crate::logical::assumptions;
use crate::logical::conditions::{is_key_operand, is_row_independent, same};
use crate::logical::expression::{Expr, SpecialForm};
use crate::types::{Extended, Type};
use crate::value::{Value, mismatch};

/// The bytes that end the encoding of a text or a path.
const TERMINATOR_LENGTH: usize = 2;

/// How a value selects keys.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PatternKind {
    /// With the escape character.
    Like(Option<char>),
    StartsWith,
    Regex,
    /// The descendants of a path, and the path itself.
    Subtree,
    /// An `lquery`.
    PathQuery,
    /// The addresses and networks within a network.
    Subnet,
    /// On the [interval part](crate::catalog::Index::interval_part).
    Interval(RangeOperator),
}

/// The pattern in `condition`, if the interval part of an index can serve it. That part is on `key`, of type `ty`.
pub(super) fn interval_in(condition: &Expr, key: &Expr, ty: &Type) -> Option<(Expr, PatternKind)> {
    let Expr::Binary(binary) = condition else { return None };
    let (function, left, right) = &**binary;
    let is_commuted = !same(left, key);
    let (operand, value, other) =
        if is_commuted { (right, left, &function.left) } else { (left, right, &function.right) };
    let operator = RangeOperator::of(function.op.symbol(), is_commuted, ty, other)?;
    (same(operand, key) && is_row_independent(value)).then(|| (value.clone(), PatternKind::Interval(operator)))
}

/// The pattern in `condition`, if an index part on `key` can serve it.
pub(super) fn pattern_in(condition: &Expr, key: &Expr, part: &IndexKey) -> Option<(Expr, PatternKind)> {
    let is_text = matches!(part.ty, Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Name);
    let is_path = part.ty.extended() == Some(Extended::Ltree);
    let is_address = matches!(part.ty.extended(), Some(Extended::Inet | Extended::Cidr));
    let (operand, pattern, kind) = match condition {
        Expr::Binary(binary) => {
            let (function, left, right) = &**binary;
            let types = (function.left.extended(), function.right.extended());
            let are_paths = is_path && types == (Some(Extended::Ltree), Some(Extended::Ltree));
            match (function.op, function.op.symbol()) {
                (BinaryOp::Like, _) if is_text => (left, right, PatternKind::Like(Some('\\'))),
                (BinaryOp::Match, _) if is_text => (left, right, PatternKind::Regex),
                (BinaryOp::Match, _) if is_path && types.1 == Some(Extended::Lquery) => {
                    (left, right, PatternKind::PathQuery)
                }
                (_, "^@") if is_text => (left, right, PatternKind::StartsWith),
                (_, "<@") if are_paths => (left, right, PatternKind::Subtree),
                (_, "@>") if are_paths => (right, left, PatternKind::Subtree),
                (_, "<<" | "<<=") if is_address => (left, right, PatternKind::Subnet),
                (_, ">>" | ">>=") if is_address => (right, left, PatternKind::Subnet),
                _ => return None,
            }
        }
        Expr::Special(SpecialForm::Like { operands, escape, insensitive: false, negated: false }) if is_text => {
            (&operands.0, &operands.1, PatternKind::Like(*escape))
        }
        Expr::Function(function, arguments) if is_text && function.name == "starts_with" => {
            (arguments.first()?, arguments.get(1)?, PatternKind::StartsWith)
        }
        _ => return None,
    };
    if part.order.collation.is_some() || !is_key_operand(operand, key, &part.ty) || !is_row_independent(pattern) {
        return None;
    }
    let is_selective = match (kind, pattern) {
        (PatternKind::Subtree | PatternKind::Subnet | PatternKind::Interval(_), _)
        | (_, Expr::Constant(Value::Null)) => true,
        // Most of these have no fixed prefix, and reading a whole index is slower than a scan.
        (PatternKind::Regex | PatternKind::PathQuery, _) | (_, Expr::Constant(_)) => {
            kind.is_known_to_have_prefix(pattern)
        }
        (PatternKind::Like(_) | PatternKind::StartsWith, _) => true,
    };
    is_selective.then(|| (pattern.clone(), kind))
}

fn like_prefix(pattern: &str, escape: Option<char>) -> String {
    let mut characters = pattern.chars();
    let next = || match characters.next()? {
        character if Some(character) == escape => characters.next(),
        '%' | '_' => None,
        character => Some(character),
    };
    std::iter::from_fn(next).collect()
}

fn regex_prefix(regex: &str) -> String {
    let mut prefix = String::new();
    let Some(rest) = regex.strip_prefix('^').filter(|_| !regex.contains('|') && is_postgres_regex(regex, "")) else {
        return prefix;
    };
    let mut characters = rest.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next().filter(char::is_ascii_punctuation) {
                Some(escaped) => prefix.push(escaped),
                None => break,
            },
            // These may make the last character optional. A comment in parentheses may precede them.
            '*' | '?' | '{' | '(' => {
                prefix.pop();
                break;
            }
            '^' | '$' | '.' | '[' | ')' | '+' => break,
            literal => prefix.push(literal),
        }
    }
    prefix
}

/// The leading levels of an `lquery` that match exactly one label.
fn path_prefix(query: &str) -> String {
    let is_label = |level: &&str| level.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '-'));
    Vec::from_iter(query.split('.').take_while(is_label)).join(".")
}

/// The smallest range that has all keys with one of two prefixes.
fn spanning(a: Bytes, b: Bytes) -> Range<Bytes> {
    let (a, b) = (key::prefix_range(a), key::prefix_range(b));
    a.start.min(b.start)..a.end.max(b.end)
}

impl PatternKind {
    /// The operator, for EXPLAIN.
    pub(crate) fn operator(self) -> &'static str {
        match self {
            PatternKind::Like(_) => "LIKE",
            PatternKind::StartsWith => "^@",
            PatternKind::Regex | PatternKind::PathQuery => "~",
            PatternKind::Subtree => "<@",
            PatternKind::Subnet => "<<=",
            PatternKind::Interval(operator) => operator.symbol(),
        }
    }

    fn is_known_to_have_prefix(self, pattern: &Expr) -> bool {
        let has_prefix = move |pattern: &Value| self.fixed_prefix(pattern).is_ok_and(|prefix| !prefix.is_empty());
        assumptions::is_known_to_satisfy(pattern, &format!("prefix of {self:?}"), has_prefix)
    }

    /// The text, or the path, with which all matches begin.
    fn fixed_prefix(self, pattern: &Value) -> Result<String, Error> {
        let text = || pattern.as_str().ok_or_else(|| mismatch("text", pattern));
        Ok(match self {
            PatternKind::Like(escape) => like_prefix(text()?, escape),
            PatternKind::Regex => regex_prefix(text()?),
            PatternKind::Subtree => pattern.datum::<LabelPath>()?.as_str().to_owned(),
            PatternKind::PathQuery => path_prefix(&pattern.datum::<PathPattern>()?.to_string()),
            PatternKind::StartsWith | PatternKind::Subnet | PatternKind::Interval(_) => text()?.to_owned(),
        })
    }

    /// The keys that may match `pattern`, which is not NULL; `None` for all. `encode` returns the start of the keys
    /// that have a value in an index part of type `ty`.
    pub(super) fn range(
        self,
        pattern: &Value,
        ty: &Type,
        encode: &dyn Fn(&Value) -> Result<Bytes, Error>,
    ) -> Result<Option<Range<Bytes>>, Error> {
        let without_last = |bytes: usize, value: Value| encode(&value).map(|key| key.slice(..key.len() - bytes));
        Ok(match self {
            PatternKind::Like(_) | PatternKind::StartsWith | PatternKind::Regex => {
                let prefix = self.fixed_prefix(pattern)?;
                // The key of a `character(n)` has no trailing blanks.
                let prefix = if matches!(ty, Type::Char(_)) { prefix.trim_end_matches(' ') } else { &prefix };
                Some(key::prefix_range(without_last(TERMINATOR_LENGTH, Value::text(prefix))?))
            }
            PatternKind::Subtree | PatternKind::PathQuery => {
                let root = self.fixed_prefix(pattern)?;
                // The keys of all descendants begin like that of a child without its label. The empty path has no
                // such child, and neither has one of the greatest depth.
                let Ok(child) = LabelPath::new(&format!("{root}.a")) else { return Ok(None) };
                let descendants = without_last(TERMINATOR_LENGTH + 1, Value::of(child))?;
                Some(spanning(encode(&Value::of(LabelPath::new(&root)?))?, descendants))
            }
            PatternKind::Interval(_) => None,
            PatternKind::Subnet => {
                let network = pattern.datum::<Inet>()?.network();
                let (family, first) = (network.family(), network.address());
                let last = Inet::new(family, first | network.host_mask(), family.bits());
                Some(spanning(encode(&Value::of(network))?, encode(&Value::of(last))?))
            }
        })
    }
}
