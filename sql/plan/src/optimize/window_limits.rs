//! Rules that give a window operator only the rows that the first rows of its result depend on.
//!
//! The result for a row never depends on other partitions, and for most functions not on later peer groups either. So
//! the input can be sorted and cut after the wanted rows and their ties, and an index or a top-N sort can serve that.

use super::Optimizer;
use super::rel::{Id, Key, Rel};
use super::rewrite::replace;
use crate::functions::BinaryOp;
use crate::logical::conditions::is_row_independent;
use crate::logical::expression::Expr;
use crate::logical::relational::{FrameBound, FrameUnit, WindowCall, WindowFunction};
use crate::value::Value;

/// The last row of a partition that a result can depend on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lookahead {
    CurrentRow,
    LastPeer,
    LastRow,
}

fn lookahead(call: &WindowCall) -> Lookahead {
    let is_backwards = |offset: &Expr| matches!(offset, Expr::Constant(rows) if rows.as_i64() >= Some(0));
    match &call.function {
        WindowFunction::RowNumber => Lookahead::CurrentRow,
        WindowFunction::Lag if call.arguments.get(1).is_none_or(is_backwards) => Lookahead::CurrentRow,
        WindowFunction::Rank | WindowFunction::DenseRank => Lookahead::LastPeer,
        WindowFunction::Aggregate(_)
        | WindowFunction::FirstValue
        | WindowFunction::LastValue
        | WindowFunction::NthValue => match (call.frame.unit, &call.frame.end) {
            (FrameUnit::Rows, FrameBound::Current | FrameBound::Preceding(_)) => Lookahead::CurrentRow,
            (_, FrameBound::Current) => Lookahead::LastPeer,
            _ => Lookahead::LastRow,
        },
        _ => Lookahead::LastRow,
    }
}

fn column(expr: &Expr) -> Option<Id> {
    if let Expr::Column(id) = expr { Some(*id) } else { None }
}

/// The columns of PARTITION BY and the keys of ORDER BY, if all calls have the same ones.
fn common_window(calls: &[(Id, WindowCall)]) -> Option<(Vec<Id>, Vec<Key>)> {
    let window = |(_, call): &(Id, WindowCall)| {
        let partition = call.partition_by.iter().map(|(key, _)| column(key)).collect::<Option<Vec<Id>>>()?;
        let order = call.order_by.iter().map(|(key, _, descending, nulls_first)| {
            Some(Key { column: column(key)?, descending: *descending, nulls_first: *nulls_first })
        });
        Some((partition, order.collect::<Option<Vec<Key>>>()?))
    };
    let first = window(calls.first()?)?;
    calls.iter().all(|call| window(call).as_ref() == Some(&first)).then_some(first)
}

/// The highest value that `condition` allows for the column `id`, as an argument of LIMIT.
fn upper_bound(condition: &Expr, id: Id) -> Option<Expr> {
    let Expr::Binary(binary) = condition else { return None };
    let (function, left, right) = &**binary;
    let (op, bound) = match (column(left), column(right)) {
        (Some(own), _) if own == id => (function.op, right),
        (_, Some(own)) if own == id => (function.op.commuted()?, left),
        _ => return None,
    };
    let is_bound = matches!(op, BinaryOp::Equal | BinaryOp::Less | BinaryOp::LessEqual);
    (is_bound && function.left.is_integer() && function.right.is_integer() && is_row_independent(bound)).then(|| {
        match bound {
            Expr::Constant(rows) => Expr::Constant(Value::Int64(rows.as_i64().unwrap_or(0).max(0))),
            _ => Expr::MinMax { operands: vec![bound.clone(), Expr::Constant(Value::Int64(0))], greatest: true },
        }
    })
}

fn is_limited(rel: &Rel) -> bool {
    match rel {
        Rel::Filter { input, .. } | Rel::Map { input, .. } => is_limited(input),
        other => matches!(other, Rel::Limit { limit: Some(_), .. }),
    }
}

impl Optimizer<'_, '_> {
    /// Limits the input of a window operator whose rows are filtered by an upper bound on `row_number` or `rank`.
    pub(super) fn limit_ranked_rows(&self, rel: &mut Rel, conditions: &[Expr]) {
        let Rel::Window { calls, .. } = &*rel else { return };
        let is_rank = |call: &WindowCall| {
            call.partition_by.is_empty() && matches!(call.function, WindowFunction::RowNumber | WindowFunction::Rank)
        };
        let mut ranks = calls.iter().filter(|(_, call)| is_rank(call));
        let bound = ranks.find_map(|(id, _)| conditions.iter().find_map(|condition| upper_bound(condition, *id)));
        if let Some(count) = bound {
            self.limit_window_input(rel, &[], &count, false);
        }
    }

    /// Limits the input of a window operator, of whose rows only the first `count` by `wanted` are read. Without
    /// `wanted`, they are the first in the window's own order. `with_ties`: so are the rows that tie with them.
    pub(super) fn limit_window_input(&self, rel: &mut Rel, wanted: &[Key], count: &Expr, with_ties: bool) {
        if let Rel::Map { input, values } = rel {
            if !values.iter().any(|(_, value)| self.is_volatile(value)) {
                self.limit_window_input(input, wanted, count, with_ties);
            }
            return;
        }
        if !matches!(rel, Rel::Window { .. }) || self.has_volatile_values(rel) {
            return;
        }
        let Rel::Window { input, calls } = rel else { return };
        let Some((partition, order)) = common_window(calls).filter(|_| !is_limited(input)) else { return };
        // Partitions may come in any order, so they take the wanted one.
        let mut keys = Vec::from_iter(wanted.iter().copied().take_while(|key| partition.contains(&key.column)));
        for column in partition {
            if keys.iter().all(|key| key.column != column) {
                keys.push(Key { column, descending: false, nulls_first: false });
            }
        }
        let agrees = |keys: &[Key]| keys.iter().zip(wanted).all(|(own, wanted)| own == wanted);
        let (whole, mut lookahead) = ([&keys[..], &order].concat(), calls.iter().map(|(_, it)| lookahead(it)).max());
        if lookahead < Some(Lookahead::LastRow) && agrees(&whole) {
            keys = whole;
        } else {
            lookahead = Some(Lookahead::LastRow);
        }
        if with_ties {
            keys.truncate(wanted.len());
        }
        let needs_ties = with_ties || lookahead > Some(Lookahead::CurrentRow) || wanted.len() > keys.len();
        if agrees(&keys) && !(needs_ties && keys.is_empty()) {
            let ties = if needs_ties { keys.iter().map(|key| key.column).collect() } else { Vec::new() };
            replace(input, |input| self.limit(self.sort(input, keys), Some(count.clone()), None, ties));
        }
    }
}
