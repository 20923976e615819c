//! `tsquery`: lexemes combined with AND, OR, NOT and phrase operators, and its binary format and order.

use std::cmp::Ordering;

use bytes::{BufMut, BytesMut};

use super::query_text::{Syntax, parse_query, print};
use super::{MAX_LEXEME_BYTES, MAX_TOTAL_BYTES, Reader, legacy_crc};
use crate::error::{Error, SqlState};
use crate::extended::Encoding;
use crate::format::FormatSettings;
use crate::types::{Extended, Type};
use crate::value::Datum;

/// The most nodes of a query. A query of terms alone reaches the limit on bytes first.
const MAX_ITEMS: usize = 1 << 21;
const MAX_DISTANCE: u16 = 1 << 14;

/// A lexeme to search for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Term {
    /// The lexeme.
    pub text: Box<str>,
    /// Whether it matches every lexeme that begins with it.
    pub is_prefix: bool,
    /// One bit for each weight that matches, from D upwards. Zero matches any weight.
    pub weights: u8,
}

impl Term {
    /// Whether a position with this weight matches.
    pub fn accepts(&self, weight: u8) -> bool {
        self.weights == 0 || self.weights & (1 << weight) != 0
    }
}

/// An operator with two operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operator {
    /// `&`
    And,
    /// `|`
    Or,
    /// `<N>`: the right operand follows at this distance.
    Phrase(u16),
}

impl Operator {
    /// The phrase operator with a distance that a user gave.
    ///
    /// # Errors
    /// 22023 if it is out of range.
    pub fn phrase(distance: i64) -> Result<Operator, Error> {
        u16::try_from(distance).ok().filter(|it| *it <= MAX_DISTANCE).map(Operator::Phrase).ok_or_else(|| {
            let message = "distance in phrase operator must be an integer value between zero and 16384 inclusive";
            Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
        })
    }
}

/// One node of a query in postfix order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Item {
    /// An operand.
    Term(Term),
    /// `!`
    Not,
    /// An operator on the two operands before it.
    Binary(Operator),
}

impl Item {
    /// The number of its operands.
    pub fn arity(&self) -> usize {
        match self {
            Item::Term(_) => 0,
            Item::Not => 1,
            Item::Binary(_) => 2,
        }
    }

    /// The number of an operator in the binary format.
    fn code(&self) -> u8 {
        match self {
            Item::Term(_) => 0,
            Item::Not => 1,
            Item::Binary(Operator::And) => 2,
            Item::Binary(Operator::Or) => 3,
            Item::Binary(Operator::Phrase(_)) => 4,
        }
    }
}

/// A node with the results for its operands, as [`TsQuery::fold`] presents it.
#[derive(Debug)]
pub enum Node<'a, T> {
    /// An operand.
    Term(&'a Term),
    /// `!`
    Not(T),
    /// An operator with its left and right operands.
    Binary(Operator, T, T),
}

/// A value of type `tsquery`. The empty query matches nothing.
///
/// Unlike in PostgreSQL, queries that differ only in weights or prefix marks are unequal. The planner relies on equal
/// constants giving equal results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TsQuery(Vec<Item>);

impl TsQuery {
    /// A query from its nodes in postfix order.
    ///
    /// # Errors
    /// 54000 if it is too large, and 22P03 if the nodes do not form one tree.
    pub fn new(items: Vec<Item>) -> Result<TsQuery, Error> {
        let trees = items.iter().try_fold(0_usize, |trees, item| Some(trees.checked_sub(item.arity())? + 1));
        if trees.is_none_or(|trees| trees > 1) {
            let message = "invalid tsquery: operators and operands do not match";
            return Err(Error::new(SqlState::INVALID_BINARY_REPRESENTATION, message));
        }
        let query = TsQuery(items);
        if let Some(term) = query.terms().find(|term| term.text.len() > MAX_LEXEME_BYTES) {
            let message = format!("word is too long in tsquery ({} bytes, max {MAX_LEXEME_BYTES})", term.text.len());
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        if query.0.len() > MAX_ITEMS || query.text_bytes() > MAX_TOTAL_BYTES {
            return Err(too_large());
        }
        Ok(query)
    }

    /// The nodes in postfix order.
    pub fn items(&self) -> &[Item] {
        &self.0
    }

    /// The operands, from left to right.
    pub fn terms(&self) -> impl DoubleEndedIterator<Item = &Term> {
        self.0.iter().filter_map(|item| if let Item::Term(term) = item { Some(term) } else { None })
    }

    /// Computes a result bottom-up, visiting the nodes in postfix order. `None` for the empty query.
    pub fn fold<'a, T>(&'a self, mut visit: impl FnMut(Node<'a, T>) -> T) -> Option<T> {
        let mut results = Vec::new();
        for item in &self.0 {
            let node = match item {
                Item::Term(term) => Node::Term(term),
                Item::Not => Node::Not(results.pop()?),
                Item::Binary(operator) => {
                    let right = results.pop()?;
                    Node::Binary(*operator, results.pop()?, right)
                }
            };
            results.push(visit(node));
        }
        results.pop()
    }

    /// For each node, the index of the first node of its subtree. The right operand of the node at `n` is at `n - 1`,
    /// and the left one is just before the subtree of the right one.
    pub fn subtree_starts(&self) -> Vec<usize> {
        let mut starts = Vec::with_capacity(self.0.len());
        self.fold(|node| {
            let start = match node {
                Node::Term(_) => starts.len(),
                Node::Not(start) | Node::Binary(_, start, _) => start,
            };
            starts.push(start);
            start
        });
        starts
    }

    fn text_bytes(&self) -> usize {
        self.terms().map(|term| term.text.len() + 1).sum()
    }

    fn write_binary(&self, out: &mut impl BufMut) {
        out.put_u32(self.0.len() as u32);
        for item in self.0.iter().rev() {
            if let Item::Term(term) = item {
                out.put_slice(&[1, term.weights, term.is_prefix.into()]);
                out.put_slice(term.text.as_bytes());
                out.put_u8(0);
            } else {
                out.put_slice(&[2, item.code()]);
            }
            if let Item::Binary(Operator::Phrase(distance)) = item {
                out.put_u16(*distance);
            }
        }
    }

    /// PostgreSQL's order, followed by the binary format and its length.
    fn sort_key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        key.put_u32(self.0.len() as u32);
        key.put_u32(self.text_bytes() as u32);
        // The distance of a phrase counts after its operands.
        let (starts, mut phrases) = (self.subtree_starts(), Vec::new());
        for (index, item) in self.0.iter().enumerate().rev() {
            key.put_u8(!item.code());
            match item {
                Item::Term(term) => {
                    key.put_u32(legacy_crc(term.text.as_bytes()) ^ (u32::MAX >> 1));
                    key.put_slice(term.text.as_bytes());
                    key.put_u8(0);
                }
                Item::Binary(Operator::Phrase(distance)) => phrases.push((starts[index], *distance)),
                _ => {}
            }
            while let Some((_, distance)) = phrases.pop_if(|(start, _)| *start == index) {
                key.put_u16(!distance);
            }
        }
        let start = key.len();
        self.write_binary(&mut key);
        key.put_u32((key.len() - start) as u32);
        key
    }
}

pub(super) fn too_large() -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "tsquery is too large").with_hint("Search for fewer words.")
}

/// A subtree under construction.
#[derive(Clone, Copy, Debug, Default)]
struct Operand {
    /// False if it consisted of stop words.
    exists: bool,
    /// The distances that removed stop words add to a phrase on either side.
    before: u16,
    after: u16,
}

/// Builds a query in postfix order, and removes stop words while keeping the distances of phrases.
#[derive(Debug, Default)]
pub struct QueryBuilder {
    items: Vec<Item>,
    operands: Vec<Operand>,
}

impl QueryBuilder {
    /// Adds a node.
    ///
    /// # Errors
    /// 54000 if the query grows too large.
    pub fn push(&mut self, item: Item) -> Result<(), Error> {
        if self.items.len().max(self.operands.len()) > MAX_ITEMS {
            return Err(too_large());
        }
        match item {
            Item::Binary(operator) => self.combine(operator),
            Item::Not => self.items.extend(self.operands.last().is_some_and(|last| last.exists).then_some(item)),
            Item::Term(_) => {
                self.items.push(item);
                self.operands.push(Operand { exists: true, ..Operand::default() });
            }
        }
        Ok(())
    }

    /// Adds an operand that is left out of the query.
    pub fn push_stop_word(&mut self) {
        self.operands.push(Operand::default());
    }

    fn combine(&mut self, operator: Operator) {
        let right = self.operands.pop().unwrap_or_default();
        let left = self.operands.pop().unwrap_or_default();
        let exists = left.exists || right.exists;
        let Operator::Phrase(distance) = operator else {
            self.operands.push(match (left.exists, right.exists) {
                (true, true) => Operand { exists, before: 0, after: 0 },
                (true, false) => left,
                (false, true) => right,
                (false, false) => std::cmp::max_by_key(left, right, |operand| operand.before),
            });
            self.items.extend((left.exists && right.exists).then_some(Item::Binary(operator)));
            return;
        };
        let gap = (left.after + distance + right.before).min(MAX_DISTANCE);
        let before = if left.exists { left.before } else { gap };
        let after = if right.exists { right.after } else { gap };
        self.operands.push(Operand { exists, before, after });
        self.items.extend((left.exists && right.exists).then_some(Item::Binary(Operator::Phrase(gap))));
    }

    /// The query.
    ///
    /// # Errors
    /// As [`TsQuery::new`].
    pub fn finish(self) -> Result<TsQuery, Error> {
        TsQuery::new(self.items)
    }
}

impl PartialOrd for TsQuery {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for TsQuery {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl Datum for TsQuery {
    fn ty(&self) -> Type {
        Extended::TsQuery.ty()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.0[..]) + self.text_bytes()
    }
}

impl Encoding for TsQuery {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        parse_query(text, Syntax::Standard, |term, builder| builder.push(Item::Term(term)))
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(print(self).as_bytes());
    }

    fn receive(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        let (mut reader, mut items) = (Reader { bytes, type_name: "tsquery" }, Vec::new());
        let count = reader.u32()?;
        if count as usize > MAX_ITEMS {
            return Err(too_large());
        }
        for _ in 0..count {
            items.push(match (reader.u8()?, reader.u8()?) {
                (1, weights @ 0..16) => {
                    Item::Term(Term { weights, is_prefix: reader.u8()? != 0, text: reader.lexeme()?.into() })
                }
                (2, 1) => Item::Not,
                (2, 2) => Item::Binary(Operator::And),
                (2, 3) => Item::Binary(Operator::Or),
                (2, 4) => Item::Binary(Operator::phrase(reader.u16()?.into())?),
                _ => return Err(reader.invalid("unknown node type")),
            });
        }
        reader.finish()?;
        items.reverse();
        TsQuery::new(items)
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        self.write_binary(out);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let binary = bytes
            .split_last_chunk()
            .and_then(|(rest, length)| rest.get(rest.len().checked_sub(u32::from_be_bytes(*length) as usize)?..));
        Self::receive(binary.ok_or_else(|| Error::corrupted("the key of a tsquery is truncated"))?, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.extend(self.sort_key());
        Ok(())
    }
}
