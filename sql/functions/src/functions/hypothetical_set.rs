//! Hypothetical-set aggregates: the rank that a row would have if it were added to a group.
//!
//! The function gets three arguments for each sort key: the hypothetical value, whether the order is descending, and
//! whether NULLs come first. The last argument is an array with a record of sort keys for each row, or NULL for none.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::{Body, FunctionEval, FunctionSig};
use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::types::Type;
use crate::value::Value;

/// The function that computes the aggregate `name` from `arguments`; `None` if there is no such aggregate.
pub fn hypothetical_function(name: &str, arguments: Vec<Type>) -> Option<FunctionSig> {
    let (result, eval): (Type, FunctionEval) = match name {
        "rank" => (Type::Int64, |_, a| Ok(Value::Int64(Position::of(a)?.before.len() as i64 + 1))),
        "dense_rank" => {
            (Type::Int64, |_, a| Ok(Value::Int64(BTreeSet::from_iter(Position::of(a)?.before).len() as i64 + 1)))
        }
        "percent_rank" => (Type::Float8, |_, a| {
            let Position { before, rows, .. } = Position::of(a)?;
            Ok(Value::Float8(before.len() as f64 / rows.max(1) as f64))
        }),
        "cume_dist" => (Type::Float8, |_, a| {
            let Position { before, peers, rows } = Position::of(a)?;
            Ok(Value::Float8((before.len() + peers + 1) as f64 / (rows + 1) as f64))
        }),
        _ => return None,
    };
    let function = FunctionSig::new(&format!("{name}_final"), arguments, result, Body::Code(eval));
    Some(FunctionSig { strict: false, feature_level: 5, ..function })
}

/// Where the hypothetical row sorts among the rows of its group.
struct Position<'a> {
    before: Vec<&'a [Value]>,
    peers: usize,
    rows: usize,
}

impl<'a> Position<'a> {
    fn of(arguments: &'a [Value]) -> Result<Position<'a>, Error> {
        let (keys, rows) = match arguments {
            [keys @ .., Value::Array(rows)] => (keys, rows.values()),
            _ => (&[][..], &[][..]),
        };
        let mut position = Position { before: Vec::new(), peers: 0, rows: rows.len() };
        for row in rows {
            check_interrupt()?;
            let row = row.as_record()?.values();
            match row.iter().zip(keys.as_chunks().0).map(|(value, key)| order(value, key)).find(|it| it.is_ne()) {
                Some(Ordering::Less) => position.before.push(row),
                Some(_) => {}
                None => position.peers += 1,
            }
        }
        Ok(position)
    }
}

fn order(value: &Value, [hypothetical, descending, nulls_first]: &[Value; 3]) -> Ordering {
    let (order, reverses) = match value.is_null() || hypothetical.is_null() {
        true => (value.is_null().cmp(&hypothetical.is_null()), nulls_first),
        false => (value.cmp(hypothetical), descending),
    };
    if *reverses == Value::Bool(true) { order.reverse() } else { order }
}
