//! The functions that make and combine queries.

use std::collections::HashSet;

use super::analyzer::Analyzer;
use super::{Context, text, with_analyzer};
use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::extended::text_search::{Item, Node, Operator, QueryBuilder, Syntax, Term, TsQuery, parse_query};
use crate::format::to_text;
use crate::value::Value;

/// `<->`
pub(super) const FOLLOWED_BY: Operator = Operator::Phrase(1);

/// Adds the lexemes of an operand's text as one subtree, joined by `operator`.
fn add_words(analyzer: &Analyzer<'_>, operand: &Term, operator: Operator, out: &mut QueryBuilder) -> Result<(), Error> {
    check_interrupt()?;
    let mut previous = None;
    analyzer.for_each_word(&operand.text, 0, |word| {
        let Some(lexeme) = word.lexeme else { return Ok(()) };
        out.push(Item::Term(Term { text: lexeme.into(), is_prefix: operand.is_prefix, weights: operand.weights }))?;
        // Stop words between two lexemes add to their distance.
        match previous.replace(word.position).map(|previous| word.position - previous) {
            None => Ok(()),
            Some(distance @ 1..) if operator == FOLLOWED_BY => {
                out.push(Item::Binary(Operator::Phrase(distance as u16)))
            }
            Some(_) => out.push(Item::Binary(Operator::And)),
        }
    })?;
    if previous.is_none() {
        out.push_stop_word();
    }
    Ok(())
}

/// `to_tsquery` and `websearch_to_tsquery`
pub(super) fn from_syntax(context: Context<'_>, arguments: &[Value], syntax: Syntax) -> Result<Value, Error> {
    let (ref analyzer, arguments) = with_analyzer(context, arguments)?;
    parse_query(text(&arguments[0])?, syntax, |term, out| add_words(analyzer, &term, FOLLOWED_BY, out)).map(Value::of)
}

/// `plainto_tsquery` and `phraseto_tsquery`
pub(super) fn from_words(context: Context<'_>, arguments: &[Value], operator: Operator) -> Result<Value, Error> {
    let (ref analyzer, arguments) = with_analyzer(context, arguments)?;
    let mut builder = QueryBuilder::default();
    let operand = Term { text: text(&arguments[0])?.into(), is_prefix: false, weights: 0 };
    add_words(analyzer, &operand, operator, &mut builder)?;
    builder.finish().map(Value::of)
}

/// Joins two queries. An empty one is left out.
pub(super) fn join(left: &Value, right: &Value, operator: Operator) -> Result<Value, Error> {
    match (left.datum::<TsQuery>()?.items(), right.datum::<TsQuery>()?.items()) {
        ([], _) => Ok(right.clone()),
        (_, []) => Ok(left.clone()),
        (left, right) => TsQuery::new([left, right, &[Item::Binary(operator)]].concat()).map(Value::of),
    }
}

/// `!! query`
pub(super) fn negate(query: &Value) -> Result<Value, Error> {
    match query.datum::<TsQuery>()?.items() {
        [] => Ok(query.clone()),
        items => TsQuery::new([items, &[Item::Not]].concat()).map(Value::of),
    }
}

/// `outer @> inner`: whether `outer` has all lexemes of `inner`, whatever the operators.
pub(super) fn contains(outer: &Value, inner: &Value) -> Result<Value, Error> {
    let lexemes: HashSet<_> = outer.datum::<TsQuery>()?.terms().map(|term| &term.text).collect();
    Ok(inner.datum::<TsQuery>()?.terms().all(|term| lexemes.contains(&term.text)).into())
}

/// `querytree`: the part of a query that an index can search for, or `T` if there is none.
pub(super) fn querytree(context: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let mut kept = Vec::new();
    // The result for a subtree is where its remaining nodes begin.
    let root = arguments[0].datum::<TsQuery>()?.fold(|node| match node {
        Node::Term(term) => {
            kept.push(Item::Term(term.clone()));
            Some(kept.len() - 1)
        }
        Node::Binary(operator, Some(start), Some(_)) => {
            kept.push(Item::Binary(operator));
            Some(start)
        }
        Node::Not(start) | Node::Binary(Operator::Or, start, None) | Node::Binary(Operator::Or, None, start) => {
            kept.truncate(start?);
            None
        }
        Node::Binary(_, left, right) => left.or(right),
    });
    Ok(match root {
        Some(None) => Value::text("T"),
        _ => Value::text(to_text(&Value::of(TsQuery::new(kept)?), context.format())),
    })
}
