//! `ts_rank` and `ts_rank_cd`. Each step has the precision that it has in PostgreSQL, so that rows sort alike.

use super::matching::Occurrences;
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::extended::text_search::{Item, Operator, Position, Term, TsQuery, TsVector};
use crate::value::Value;

/// The factors for the weights D, C, B and A.
type Weights = [f32; 4];

const DEFAULT_WEIGHTS: Weights = [0.1, 0.2, 0.4, 1.0];

/// The sum of 1/n², with PostgreSQL's rounding.
const SERIES_LIMIT: f64 = 1.644_934_066_85;

/// The bits of the normalization argument.
const BY_LOG_LENGTH: i64 = 1;
const BY_LENGTH: i64 = 2;
const BY_COVER_DISTANCE: i64 = 4;
const BY_UNIQUE_WORDS: i64 = 8;
const BY_LOG_UNIQUE_WORDS: i64 = 16;
const BY_ITSELF: i64 = 32;

fn read_weights(value: &Value) -> Result<Weights, Error> {
    let array = value.as_array()?;
    if array.dimensions().len() != 1 {
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "array of weight must be one-dimensional"));
    }
    if array.values().len() < DEFAULT_WEIGHTS.len() {
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "array of weight is too short"));
    }
    if array.values().iter().any(Value::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array of weight must not contain nulls"));
    }
    let mut weights = DEFAULT_WEIGHTS;
    for (weight, given) in weights.iter_mut().zip(array.values()) {
        match *given {
            Value::Float4(given) if given > 1.0 => {
                return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "weight out of range"));
            }
            Value::Float4(given) if given >= 0.0 => *weight = given,
            _ => {}
        }
    }
    Ok(weights)
}

/// Reads `[weights,] vector, query [, normalization]`.
fn read_arguments(arguments: &[Value]) -> Result<(Weights, &TsVector, &TsQuery, i64), Error> {
    let (weights, rest) = match arguments {
        [weights @ Value::Array(_), rest @ ..] => (read_weights(weights)?, rest),
        _ => (DEFAULT_WEIGHTS, arguments),
    };
    Ok((weights, rest[0].datum()?, rest[1].datum()?, rest.get(2).and_then(Value::as_i64).unwrap_or(0)))
}

fn document_length(vector: &TsVector) -> f64 {
    vector.lexemes().map(|lexeme| lexeme.positions.len().max(1)).sum::<usize>() as f64
}

fn log2(number: f64) -> f64 {
    libm::log(number) / std::f64::consts::LN_2
}

/// `ts_rank`: by the frequency of the terms or, if all are required, by their distances.
pub(super) fn by_frequency(arguments: &[Value]) -> Result<Value, Error> {
    let (weights, vector, query, normalization) = read_arguments(arguments)?;
    let mut terms: Vec<&Term> = query.terms().rev().collect();
    terms.sort_by_key(|term| &term.text);
    terms.dedup_by_key(|term| term.text.clone());
    let unique = vector.lexemes().len() as f64;
    if terms.is_empty() || unique == 0.0 {
        return Ok(Value::Float4(0.0));
    }
    let requires_all = matches!(query.items().last(), Some(Item::Binary(Operator::And | Operator::Phrase(_))));
    let mut rank = match requires_all && terms.len() > 1 {
        true => proximity(&weights, vector, &terms)?,
        false => frequency(&weights, vector, &terms),
    };
    let length = document_length(vector);
    let divisors = [
        (BY_LOG_LENGTH, log2(length + 1.0)),
        (BY_LENGTH, length),
        (BY_UNIQUE_WORDS, unique),
        (BY_LOG_UNIQUE_WORDS, log2(unique + 1.0)),
    ];
    for (_, divisor) in divisors.into_iter().filter(|(bit, _)| normalization & bit != 0) {
        rank = (f64::from(rank) / divisor) as f32;
    }
    Ok(Value::Float4(if normalization & BY_ITSELF != 0 { rank / (rank + 1.0) } else { rank }))
}

/// The positions of a lexeme. A stripped one counts as occurring once, at the end.
fn or_last<'a>(positions: &'a [Position], last: &'a [Position; 1]) -> &'a [Position] {
    if positions.is_empty() { last } else { positions }
}

/// The nth occurrence of a lexeme adds its weight divided by n², and the heaviest adds its whole weight.
fn frequency(weights: &Weights, vector: &TsVector, terms: &[&Term]) -> f32 {
    let (mut rank, last) = (0.0_f32, [Position::new(Position::MAX, 0)]);
    for lexeme in terms.iter().flat_map(|term| vector.find(&term.text, term.is_prefix)) {
        let (mut sum, mut heaviest, mut its_share) = (0.0_f32, -1.0_f32, 0.0);
        for (n, position) in or_last(lexeme.positions, &last).iter().enumerate() {
            let weight = weights[usize::from(position.weight())];
            let share = weight / ((n + 1) * (n + 1)) as f32;
            sum += share;
            if weight > heaviest {
                (heaviest, its_share) = (weight, share);
            }
        }
        rank = (f64::from(rank) + f64::from(heaviest + sum - its_share) / SERIES_LIMIT) as f32;
    }
    rank / terms.len() as f32
}

/// Each pair of occurrences of different terms adds evidence, which falls with their distance.
fn proximity(weights: &Weights, vector: &TsVector, terms: &[&Term]) -> Result<f32, Error> {
    let closeness = |distance: usize| match distance {
        1..=100 => (1.0 / (1.005 + 0.05 * libm::exp(distance as f64 / 1.5 - 2.0))) as f32,
        _ => 1e-30,
    };
    let weight = |position: &Position| weights[usize::from(position.weight())];
    let (mut rank, last) = (None::<f32>, [Position::new(Position::MAX, 0)]);
    // Of the lexemes that match an earlier prefix, only the last one counts.
    let mut earlier: Vec<&[Position]> = Vec::new();
    for term in terms {
        let mut latest = None;
        for own in vector.find(&term.text, term.is_prefix).map(|lexeme| lexeme.positions) {
            for other in &earlier {
                check_interrupt()?;
                let others = or_last(other, &last);
                for (a, b) in or_last(own, &last).iter().flat_map(|a| others.iter().map(move |b| (a, b))) {
                    let distance = a.number().abs_diff(b.number());
                    if distance > 0 || own.is_empty() || other.is_empty() {
                        let evidence = (weight(a) * weight(b) * closeness(distance)).sqrt();
                        let combine = |rank: f32| (1.0 - (1.0 - f64::from(rank)) * (1.0 - f64::from(evidence))) as f32;
                        rank = Some(rank.map_or(evidence, combine));
                    }
                }
            }
            latest = Some(own);
        }
        earlier.extend(latest);
    }
    Ok(rank.unwrap_or(1e-20))
}

/// The positions in a vector that match a term, in the order of the document, and the occurrences among them.
fn matching_words(vector: &TsVector, query: &TsQuery) -> Result<(Vec<Position>, Occurrences), Error> {
    let (mut hits, mut occurrences) = (Vec::new(), Occurrences(Vec::new()));
    for (ordinal, term) in query.terms().enumerate() {
        check_interrupt()?;
        occurrences.0.push(Vec::new());
        for lexeme in vector.find(&term.text, term.is_prefix) {
            let accepted = lexeme.positions.iter().filter(|position| term.accepts(position.weight()));
            hits.extend(accepted.map(|position| (*position, lexeme.text, ordinal)));
        }
        super::limit_occurrences(hits.len())?;
    }
    hits.sort_unstable();
    let mut words = Vec::new();
    for group in hits.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
        for (position, _, term) in group {
            occurrences.0[*term].push((words.len(), position.number()));
        }
        words.push(group[0].0);
    }
    Ok((words, occurrences))
}

/// The first and last word of the first shortest range that begins at or after `from` and satisfies the query.
fn next_cover(
    query: &TsQuery,
    found: &Occurrences,
    from: usize,
    count: usize,
) -> Result<Option<(usize, usize)>, Error> {
    for last in from..count {
        if found.satisfy(query, from..=last)? {
            let mut first = last;
            while first > from && !found.satisfy(query, first..=last)? {
                first -= 1;
            }
            return Ok(Some((first, last)));
        }
    }
    Ok(None)
}

/// `ts_rank_cd`: by the number and density of the shortest ranges that satisfy the query.
pub(super) fn by_cover_density(arguments: &[Value]) -> Result<Value, Error> {
    let (weights, vector, query, normalization) = read_arguments(arguments)?;
    let (words, occurrences) = matching_words(vector, query)?;
    if words.is_empty() {
        return Ok(Value::Float4(0.0));
    }
    let (mut rank, mut middles, mut from) = (0.0, Vec::new(), 0);
    while let Some((first, last)) = next_cover(query, &occurrences, from, words.len())? {
        let inverse = words[first..=last].iter().map(|word| 1.0 / f64::from(weights[usize::from(word.weight())]));
        let (start, end, steps) = (words[first].number(), words[last].number(), last - first);
        let other_words = (end - start).checked_sub(steps).unwrap_or(steps / 2);
        rank += (steps + 1) as f64 / inverse.sum::<f64>() / (1 + other_words) as f64;
        middles.push((start + end) as f64 / 2.0);
        from = first + 1;
    }
    let closeness: f64 = middles.windows(2).filter(|it| it[1] > it[0]).map(|it| 1.0 / (it[1] - it[0])).sum();
    let (length, unique) = (document_length(vector), vector.lexemes().len() as f64);
    let divisors = [
        (BY_LOG_LENGTH, libm::log(length + 1.0)),
        (BY_LENGTH, length),
        (BY_COVER_DISTANCE, if closeness > 0.0 { middles.len() as f64 / closeness } else { 1.0 }),
        (BY_UNIQUE_WORDS, unique),
        (BY_LOG_UNIQUE_WORDS, log2(unique + 1.0)),
    ];
    for (_, divisor) in divisors.into_iter().filter(|(bit, _)| normalization & bit != 0) {
        rank /= divisor;
    }
    Ok(Value::Float4(if normalization & BY_ITSELF != 0 { rank / (rank + 1.0) } else { rank } as f32))
}
