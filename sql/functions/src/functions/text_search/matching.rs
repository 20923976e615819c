//! Decides whether a query matches a vector, or a range of the words of a document.
//!
//! Under a phrase operator, a subquery yields the positions at which its matches end. Elsewhere it is true or false.

use std::ops::RangeInclusive;

use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::extended::text_search::{Item, Lexeme, Node, Operator, Term, TsQuery, TsVector};

/// The places where a subquery matches.
#[derive(Default)]
struct Spans {
    /// The positions of their last words, ascending.
    ends: Vec<usize>,
    /// The distance from their first word to their last.
    width: usize,
    /// Whether the subquery matches everywhere except at `ends`.
    is_negated: bool,
}

impl Spans {
    fn exist(&self) -> bool {
        self.is_negated || !self.ends.is_empty()
    }

    fn combine(operator: Operator, mut left: Spans, mut right: Spans) -> Spans {
        if operator != Operator::Or && !(left.exist() && right.exist()) {
            return Spans::default();
        }
        for side in [&mut left, &mut right].into_iter().filter(|side| !side.exist()) {
            side.width = 0;
        }
        let (width, left_shift, right_shift) = match operator {
            Operator::Phrase(distance) => {
                let shift = usize::from(distance) + right.width;
                (left.width + shift, shift, 0)
            }
            // Alternatives of different widths are aligned at their starts.
            _ => {
                let width = left.width.max(right.width);
                (width, width - left.width, width - right.width)
            }
        };
        left.ends.iter_mut().for_each(|end| *end += left_shift);
        right.ends.iter_mut().for_each(|end| *end += right_shift);
        let apply = |a: bool, b: bool| if operator == Operator::Or { a || b } else { a && b };
        let holds = |side: &Spans, end: &usize| side.ends.binary_search(end).is_ok() != side.is_negated;
        let is_negated = apply(left.is_negated, right.is_negated);
        let candidates = left.ends.iter().chain(&right.ends).copied();
        let mut ends =
            Vec::from_iter(candidates.filter(|end| apply(holds(&left, end), holds(&right, end)) != is_negated));
        ends.sort_unstable();
        ends.dedup();
        Spans { ends, width, is_negated }
    }
}

/// Evaluates a query. `occurs` and `positions` get a term and its ordinal. `positions` returns `None` if the term
/// occurs at unknown positions; no phrase that depends on it matches.
fn evaluate(
    query: &TsQuery,
    occurs: impl Fn(&Term, usize) -> bool,
    positions: impl Fn(&Term, usize) -> Option<Vec<usize>>,
) -> bool {
    let has_phrase = query.items().iter().any(|item| matches!(item, Item::Binary(Operator::Phrase(_))));
    let mut terms = 0;
    let result = query.fold(|node: Node<'_, (bool, Option<Spans>)>| match node {
        Node::Term(term) => {
            let ends = if has_phrase { positions(term, terms) } else { None };
            terms += 1;
            (occurs(term, terms - 1), ends.map(|ends| Spans { ends, ..Spans::default() }))
        }
        Node::Not((truth, spans)) => (!truth, spans.map(|spans| Spans { is_negated: !spans.is_negated, ..spans })),
        Node::Binary(operator, left, right) => {
            let spans = match (left.1, right.1) {
                (Some(left), Some(right)) => Some(Spans::combine(operator, left, right)),
                (Some(known), None) | (None, Some(known)) if operator != Operator::Or && !known.exist() => {
                    Some(Spans::default())
                }
                _ => None,
            };
            match operator {
                Operator::And => (left.0 && right.0, spans),
                Operator::Or => (left.0 || right.0, spans),
                Operator::Phrase(_) => (spans.as_ref().is_some_and(Spans::exist), spans),
            }
        }
    });
    result.is_some_and(|(truth, _)| truth)
}

/// `vector @@ query`
pub(super) fn matches(vector: &TsVector, query: &TsQuery) -> bool {
    let occurs = |term: &Term, _| {
        let is_accepted = |found: Lexeme<'_>| {
            found.positions.is_empty() || found.positions.iter().any(|it| term.accepts(it.weight()))
        };
        vector.find(&term.text, term.is_prefix).any(is_accepted)
    };
    evaluate(query, occurs, |term, _| {
        let mut numbers = Vec::new();
        for found in vector.find(&term.text, term.is_prefix) {
            found.positions.first()?;
            numbers.extend(found.positions.iter().filter(|it| term.accepts(it.weight())).map(|it| it.number()));
        }
        numbers.sort_unstable();
        numbers.dedup();
        Some(numbers)
    })
}

/// For each term of a query, its occurrences in a list of words: the index of the word and its position, ascending.
pub(super) struct Occurrences(pub Vec<Vec<(usize, usize)>>);

impl Occurrences {
    /// Whether the query matches if only the words in this range are considered.
    pub fn satisfy(&self, query: &TsQuery, words: RangeInclusive<usize>) -> Result<bool, Error> {
        check_interrupt()?;
        let within = |term: usize| {
            let all = &self.0[term];
            &all[all.partition_point(|it| it.0 < *words.start())..all.partition_point(|it| it.0 <= *words.end())]
        };
        let positions = |_: &Term, term| Some(within(term).iter().map(|it| it.1).collect());
        Ok(evaluate(query, |_, term| !within(term).is_empty(), positions))
    }
}
