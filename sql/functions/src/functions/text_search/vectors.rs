//! The functions that edit vectors and convert them to and from arrays.

use std::collections::HashSet;

use super::{Context, text};
use crate::error::{Error, SqlState};
use crate::extended::text_search::{Lexeme, Position, TsVector};
use crate::functions::FunctionSig;
use crate::types::Type;
use crate::value::{Array, Value};

/// A copy of a vector with new positions for each lexeme. `None` leaves the lexeme out.
fn edited(vector: &Value, edit: impl Fn(Lexeme<'_>) -> Option<Vec<Position>>) -> Result<Value, Error> {
    let lexemes = vector.datum::<TsVector>()?.lexemes();
    TsVector::new(lexemes.filter_map(|lexeme| Some((lexeme.text, edit(lexeme)?)))).map(Value::of)
}

fn weight(letter: &Value) -> Result<u8, Error> {
    let letter = text(letter)?;
    letter.chars().next().and_then(Position::weight_of).ok_or_else(|| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized weight: \"{letter}\""))
            .with_hint("The weights are A, B, C and D.")
    })
}

/// A text, or the elements of an array that are not NULL.
fn texts(value: &Value) -> HashSet<&str> {
    let values = if let Value::Array(array) = value { array.values() } else { std::slice::from_ref(value) };
    values.iter().filter_map(Value::as_str).collect()
}

fn without_nulls<'a>(array: &'a Value, subject: &str) -> Result<&'a [Value], Error> {
    let values = array.as_array()?.values();
    match values.iter().any(Value::is_null) {
        true => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{subject} array may not contain nulls"))),
        false => Ok(values),
    }
}

/// `left || right`. The positions of `right` continue after those of `left`.
pub(super) fn concat(_: Context<'_>, left: &Value, right: &Value) -> Result<Value, Error> {
    let (left, right) = (left.datum::<TsVector>()?, right.datum::<TsVector>()?);
    let last = left.lexemes().filter_map(|lexeme| lexeme.positions.last()).max().map_or(0, |last| last.number());
    let shifted = [(left, 0), (right, last)].into_iter().flat_map(|(vector, shift)| {
        let moved = move |position: &Position| Position::new(position.number() + shift, position.weight());
        vector.lexemes().map(move |lexeme| (lexeme.text, lexeme.positions.iter().map(moved).collect()))
    });
    TsVector::new(shifted).map(Value::of)
}

/// `setweight(vector, weight [, lexemes])`
pub(super) fn setweight(_: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let (weight, only) = (weight(&arguments[1])?, arguments.get(2).map(texts));
    edited(&arguments[0], |lexeme| match only.as_ref().is_none_or(|only| only.contains(lexeme.text)) {
        true => Some(lexeme.positions.iter().map(|position| Position::new(position.number(), weight)).collect()),
        false => Some(lexeme.positions.to_vec()),
    })
}

pub(super) fn strip(_: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    edited(&arguments[0], |_| Some(Vec::new()))
}

pub(super) fn delete(_: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let unwanted = texts(&arguments[1]);
    edited(&arguments[0], |lexeme| (!unwanted.contains(lexeme.text)).then(|| lexeme.positions.to_vec()))
}

pub(super) fn filter(_: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let weights = without_nulls(&arguments[1], "weight")?.iter().map(weight).collect::<Result<HashSet<_>, _>>()?;
    edited(&arguments[0], |lexeme| {
        let kept = lexeme.positions.iter().filter(|position| weights.contains(&position.weight()));
        Some(Vec::from_iter(kept.copied())).filter(|kept| !kept.is_empty())
    })
}

pub(super) fn to_array(_: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let lexemes = arguments[0].datum::<TsVector>()?.lexemes();
    Ok(Array::new(Type::Text, lexemes.map(|lexeme| Value::text(lexeme.text)).collect()).into())
}

pub(super) fn from_array(_: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let lexemes = without_nulls(&arguments[0], "lexeme")?.iter().filter_map(Value::as_str);
    if lexemes.clone().any(str::is_empty) {
        return Err(Error::new(SqlState::new("2200F"), "lexeme array may not contain empty strings"));
    }
    TsVector::new(lexemes.map(|lexeme| (lexeme, Vec::new()))).map(Value::of)
}

pub(super) fn unnest(_: Context<'_>, signature: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    Ok(signature.rows(arguments[0].datum::<TsVector>()?.lexemes().map(|lexeme| {
        let column = |ty: Type, of: fn(&Position) -> Value| match lexeme.positions {
            [] => Value::Null,
            positions => Array::new(ty, positions.iter().map(of).collect()).into(),
        };
        vec![
            Value::text(lexeme.text),
            column(Type::Int16, |position| Value::Int16(position.number() as i16)),
            column(Type::Text, |position| Value::text(position.letter().to_string())),
        ]
    })))
}
