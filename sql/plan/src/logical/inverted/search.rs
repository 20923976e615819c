//! The conditions that an inverted index can serve, and their translation into terms once their values are known.
//!
//! Every row that satisfies a condition matches its [`TermQuery`]. The reverse does not hold.

use std::ops::Range;

use bytes::Bytes;

use super::{EMPTY_ARRAY, Term, element_terms, jsonb, pair_term, prefix_range, scalar_term, term_prefix, text_of};
use crate::catalog::{Index, IntervalKey, RangeOperator, TermKind, interval_key};
use crate::error::Error;
use crate::extended::hstore::Hstore;
use crate::functions::BinaryFn;
use crate::functions::trigram::threshold;
use crate::logical::conditions::{KeyValues, equal_to, has_same_key_encoding, is_row_independent, one_of, same};
use crate::logical::expression::{Expr, Scope, SpecialForm};
use crate::logical::target::BoundIndex;
use crate::types::{Extended, Type};
use crate::value::Value;

/// An AND searches for at most this many of its terms. The recheck covers the others.
const REQUIRED_TERMS_MAX: usize = 64;

/// A set of rows, described by index entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TermQuery {
    /// All rows: the index cannot help.
    Everything,
    /// The rows that have a term, given by the start of the keys of its entries.
    Term(Bytes),
    /// The rows that have an entry in a range, which may span many terms.
    Range(Range<Bytes>),
    /// The rows that match at least this many of the queries, and at least one.
    AtLeast(usize, Vec<TermQuery>),
}

impl TermQuery {
    pub(super) const NOTHING: TermQuery = TermQuery::AtLeast(1, Vec::new());

    pub(super) fn at_least(count: usize, mut queries: Vec<TermQuery>) -> TermQuery {
        let before = queries.len();
        queries.retain(|query| *query != TermQuery::Everything);
        let count = count.saturating_sub(before - queries.len());
        queries.retain(|query| *query != TermQuery::NOTHING);
        match (count, queries.len()) {
            (0, _) => TermQuery::Everything,
            (count, left) if count > left => TermQuery::NOTHING,
            (_, 1) => queries.swap_remove(0),
            (count, left) if count == left => {
                // Spread evenly, because neighbouring terms tend to occur together.
                let kept: Vec<_> = queries.into_iter().step_by(left.div_ceil(REQUIRED_TERMS_MAX)).collect();
                TermQuery::AtLeast(kept.len(), kept)
            }
            (count, _) => TermQuery::AtLeast(count, queries),
        }
    }

    pub(crate) fn all(queries: Vec<TermQuery>) -> TermQuery {
        TermQuery::at_least(queries.len(), queries)
    }

    pub(super) fn any(queries: Vec<TermQuery>) -> TermQuery {
        TermQuery::at_least(1, queries)
    }
}

/// An operator with the indexed value on its left.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Strategy {
    Equal,
    JsonContains,
    PairsContain,
    HasKey,
    HasAnyKey,
    HasAllKeys,
    ArrayContains,
    ArrayContained,
    ArrayOverlaps,
    ArrayEqual,
    Range(RangeOperator),
    RangeEqual,
    TextMatch,
    TextEqual,
    /// LIKE or ILIKE, with the escape character.
    Like(Option<char>),
    Regex,
    /// With an operator that has the same threshold.
    Similar(&'static str),
}

impl Strategy {
    /// `is_commuted`: the indexed value is the right operand. `other` is the type of the remaining one.
    fn of(kind: TermKind, symbol: &str, is_commuted: bool, indexed: &Type, other: &Type) -> Option<Strategy> {
        let is_jsonb = other.extended() == Some(Extended::Jsonb);
        Some(match (kind, symbol, is_commuted) {
            (TermKind::Jsonb | TermKind::JsonbPaths, "@>", false) if is_jsonb => Strategy::JsonContains,
            (TermKind::Jsonb | TermKind::JsonbPaths, "<@", true) if is_jsonb => Strategy::JsonContains,
            (TermKind::Pairs, "@>", false) | (TermKind::Pairs, "<@", true) => Strategy::PairsContain,
            (TermKind::Jsonb | TermKind::Pairs, "?", false) => Strategy::HasKey,
            (TermKind::Jsonb | TermKind::Pairs, "?|", false) => Strategy::HasAnyKey,
            (TermKind::Jsonb | TermKind::Pairs, "?&", false) => Strategy::HasAllKeys,
            (TermKind::Elements, ..) if !has_same_key_encoding(indexed.element()?, other.element()?) => return None,
            (TermKind::Elements, "@>", false) | (TermKind::Elements, "<@", true) => Strategy::ArrayContains,
            (TermKind::Elements, "<@", false) | (TermKind::Elements, "@>", true) => Strategy::ArrayContained,
            (TermKind::Elements, "&&", _) => Strategy::ArrayOverlaps,
            (TermKind::Elements, "=", _) => Strategy::ArrayEqual,
            (TermKind::Interval, "=", _) if other.extended() == indexed.extended() => Strategy::RangeEqual,
            (TermKind::Interval, ..) => Strategy::Range(RangeOperator::of(symbol, is_commuted, indexed, other)?),
            (TermKind::Lexemes, "@@" | "@@@", _) if other.extended() == Some(Extended::TsQuery) => Strategy::TextMatch,
            (TermKind::Trigrams, ..) if !matches!(other, Type::Text | Type::Varchar(_)) => return None,
            (TermKind::Trigrams, "=", _) => Strategy::TextEqual,
            (TermKind::Trigrams, "~~" | "~~*", false) => Strategy::Like(Some('\\')),
            (TermKind::Trigrams, "~" | "~*", false) => Strategy::Regex,
            (TermKind::Trigrams, "%", _) => Strategy::Similar("%"),
            (TermKind::Trigrams, "%>", false) | (TermKind::Trigrams, "<%", true) => Strategy::Similar("%>"),
            (TermKind::Trigrams, "%>>", false) | (TermKind::Trigrams, "<<%", true) => Strategy::Similar("%>>"),
            _ => return None,
        })
    }
}

/// Makes the queries for one part of an index.
pub(super) struct Part<'a> {
    pub index: &'a Index,
    pub number: usize,
}

impl Part<'_> {
    pub(super) fn term(&self, term: &[u8]) -> Result<TermQuery, Error> {
        Ok(TermQuery::Term(term_prefix(self.index, self.number, term)?.into()))
    }

    /// One query for each distinct term.
    pub(super) fn each(&self, mut terms: Vec<Term>) -> Result<Vec<TermQuery>, Error> {
        terms.sort_unstable();
        terms.dedup();
        terms.iter().map(|term| self.term(term)).collect()
    }

    fn query(&self, strategy: Strategy, value: &Value, scope: &Scope<'_>) -> Result<TermQuery, Error> {
        let keys = |keys: &[Value]| self.each(keys.iter().filter_map(Value::as_str).map(jsonb::key_term).collect());
        let items = || value.as_array().map(|array| array.values());
        let elements = || self.each(element_terms(items()?)?);
        let ty = &self.index.keys[self.number].ty;
        Ok(match strategy {
            Strategy::Equal => self.term(&scalar_term(value)?)?,
            Strategy::JsonContains => {
                let with_keys = self.index.term_kind(&self.index.keys[self.number]) == Some(TermKind::Jsonb);
                TermQuery::all(self.each(jsonb::contained_terms(value, with_keys)?)?)
            }
            Strategy::PairsContain => {
                TermQuery::all(self.each(value.datum::<Hstore>()?.pairs().iter().map(pair_term).collect())?)
            }
            Strategy::HasKey => TermQuery::all(keys(std::slice::from_ref(value))?),
            Strategy::HasAnyKey => TermQuery::any(keys(items()?)?),
            Strategy::HasAllKeys => TermQuery::all(keys(items()?)?),
            Strategy::ArrayEqual if items()?.is_empty() => self.term(&EMPTY_ARRAY)?,
            Strategy::ArrayContains | Strategy::ArrayEqual => TermQuery::all(elements()?),
            Strategy::RangeEqual => self.term(&interval_key(ty, value)?)?,
            Strategy::Range(operator) => {
                let entries = |interval: &IntervalKey| prefix_range(self.index, self.number, interval);
                let windows = operator.windows(ty, value)?.into_iter();
                let queries =
                    windows.map(|it| Ok(TermQuery::Range(entries(it.start())?.start..entries(it.end())?.end)));
                TermQuery::any(queries.collect::<Result<_, Error>>()?)
            }
            Strategy::TextMatch => self.text_query(value.datum()?)?,
            Strategy::TextEqual => self.similarity_query(text_of(value)?, 1.0)?,
            Strategy::Like(escape) => self.like_query(text_of(value)?, escape)?,
            Strategy::Regex => self.regex_query(text_of(value)?)?,
            Strategy::Similar(symbol) => self.similarity_query(text_of(value)?, threshold(scope.context, symbol)?)?,
            Strategy::ArrayOverlaps => TermQuery::any(elements()?),
            Strategy::ArrayContained => TermQuery::any([elements()?, vec![self.term(&EMPTY_ARRAY)?]].concat()),
        })
    }
}

/// A condition that an inverted index serves.
#[derive(Clone, Debug)]
pub struct SearchCondition {
    /// The condition, over whole rows.
    pub(crate) condition: Expr,
    part: usize,
    strategy: Strategy,
    /// The condition holds for one of these.
    values: KeyValues,
}

/// Whether `operand` is `key`, apart from a cast that changes no value.
fn is_key(operand: &Expr, key: &Expr) -> bool {
    let keeps = |from: &Type, to: &Type| {
        *to == from.base() || matches!((from, to), (Type::Text | Type::Varchar(_), Type::Text | Type::Varchar(None)))
    };
    match operand {
        _ if same(operand, key) => true,
        Expr::Cast(cast) => {
            let (from, to) = (&cast.0.from, &cast.0.to);
            let (from, to) = from.element().zip(to.element()).unwrap_or((from, to));
            keeps(from, to) && is_key(&cast.1, key)
        }
        // The index may be on `column::text`, and the condition on the column itself.
        _ => matches!(key, Expr::Cast(cast) if keeps(&cast.0.from, &cast.0.to) && same(operand, &cast.1)),
    }
}

fn recognize(condition: &Expr, key: &Expr, ty: &Type, kind: TermKind) -> Option<(Strategy, KeyValues)> {
    if kind == TermKind::Scalar {
        let values = equal_to(condition, key, ty).map(KeyValues::One).or_else(|| one_of(condition, key, ty))?;
        return Some((Strategy::Equal, values));
    }
    let strategy = |function: &BinaryFn, is_commuted: bool| {
        let other = if is_commuted { &function.left } else { &function.right };
        Strategy::of(kind, function.op.symbol(), is_commuted, ty, other)
    };
    match condition {
        Expr::Binary(binary) => {
            let (function, left, right) = &**binary;
            let is_commuted = !is_key(left, key);
            let (operand, value) = if is_commuted { (right, left) } else { (left, right) };
            (is_key(operand, key) && is_row_independent(value)).then_some(())?;
            Some((strategy(function, is_commuted)?, KeyValues::One(value.clone())))
        }
        Expr::Special(SpecialForm::Like { operands, escape, negated: false, .. }) if kind == TermKind::Trigrams => {
            let (text, pattern) = &**operands;
            (is_key(text, key) && is_row_independent(pattern))
                .then(|| (Strategy::Like(*escape), KeyValues::One(pattern.clone())))
        }
        Expr::Quantified(any)
            if !any.all && !any.negated && is_key(&any.operand, key) && is_row_independent(&any.array) =>
        {
            Some((strategy(&any.op, false)?, KeyValues::Array(any.array.clone())))
        }
        _ => None,
    }
}

impl SearchCondition {
    /// The conditions, which are over whole rows, that an inverted index can serve.
    pub(crate) fn find(bound: &BoundIndex, conditions: &[Expr]) -> Vec<SearchCondition> {
        let mut found = Vec::new();
        for (part, (key, definition)) in bound.keys.iter().zip(&bound.index.keys).enumerate() {
            let Some(kind) = bound.index.term_kind(definition) else { continue };
            for condition in conditions {
                if let Some((strategy, values)) = recognize(condition, key, &definition.ty, kind) {
                    found.push(SearchCondition { condition: condition.clone(), part, strategy, values });
                }
            }
        }
        found
    }

    pub(crate) fn values(&self) -> &KeyValues {
        &self.values
    }

    /// Whether it compares a scalar column, whose statistics give its selectivity.
    pub(crate) fn is_equality(&self) -> bool {
        self.strategy == Strategy::Equal
    }

    /// Whether its values are constants that give no term to search for.
    pub(crate) fn is_useless(&self, index: &Index, scope: &Scope<'_>) -> bool {
        self.values.expressions().iter().all(|value| !value.needs_execution())
            && self.query(index, scope) == Ok(TermQuery::Everything)
    }

    pub(crate) fn query(&self, index: &Index, scope: &Scope<'_>) -> Result<TermQuery, Error> {
        let Some(values) = self.values.eval(scope)? else { return Ok(TermQuery::Everything) };
        let part = Part { index, number: self.part };
        values.iter().map(|value| part.query(self.strategy, value, scope)).collect::<Result<_, _>>().map(TermQuery::any)
    }
}
