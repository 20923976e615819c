//! Partition pruning: which leaves can hold rows that pass a filter.
//!
//! The same code runs while planning, when only constants are known, and at the start of each scan, with parameters
//! and the values of outer rows. A condition that it cannot use keeps all partitions. The filter is still applied to
//! every row, so keeping too many is harmless.

use std::sync::Arc;

use super::{Child, PartitionTree};
use crate::catalog::{BoundValue, PartitionKey, Partitioning, range_end};
use crate::collation::KeyOrder;
use crate::functions::BinaryOp;
use crate::logical::conditions::{KeyValues, one_of, ordered_bound, same};
use crate::logical::expression::{Expr, Scope};
use crate::parse::ddl::{PartitionBound, PartitionStrategy};
use crate::types::Type;
use crate::value::Value;

/// The most regions that combining two lists of alternatives may produce.
const REGIONS_MAX: usize = 1000;

/// A condition on one partition key. The numbers are those of the key's parts.
#[derive(Debug)]
enum Restriction {
    Compare(usize, BinaryOp, Expr),
    In(usize, KeyValues),
    IsNull(usize),
    IsNotNull(usize),
    /// True if it is empty.
    All(Vec<Restriction>),
    Any(Vec<Restriction>),
}

/// The values of one part of a key, as a half-open interval of their encodings.
#[derive(Clone)]
struct Interval {
    start: Vec<u8>,
    end: Vec<u8>,
    /// The only value in it, if that is known.
    point: Option<Value>,
}

/// One interval for each part of a key.
type Region = Vec<Interval>;

/// The first encoding after `encoded` and all keys that begin with it.
fn after(encoded: &[u8]) -> Vec<u8> {
    [encoded, BoundValue::NULL, BoundValue::NULL].concat()
}

impl Interval {
    fn new(start: &[u8], end: &[u8]) -> Interval {
        Interval { start: start.to_vec(), end: end.to_vec(), point: None }
    }

    fn everything() -> Interval {
        Interval::new(&[], &after(BoundValue::NULL))
    }

    fn of_comparison(op: BinaryOp, value: &Value, order: &KeyOrder) -> Option<Interval> {
        let encoded = BoundValue::encode(value, order).ok()?;
        Some(match op {
            BinaryOp::Equal => Interval { end: after(&encoded), start: encoded, point: Some(value.clone()) },
            BinaryOp::Less => Interval::new(&[], &encoded),
            BinaryOp::LessEqual => Interval::new(&[], &after(&encoded)),
            BinaryOp::Greater => Interval::new(&after(&encoded), BoundValue::NULL),
            BinaryOp::GreaterEqual => Interval::new(&encoded, BoundValue::NULL),
            _ => Interval::new(&[], BoundValue::NULL),
        })
    }

    fn contains(&self, encoded: &[u8]) -> bool {
        self.start[..] <= *encoded && *encoded < self.end[..]
    }

    fn intersection(&self, other: &Interval) -> Option<Interval> {
        let (start, end) = ((&self.start).max(&other.start), (&self.end).min(&other.end));
        (start < end)
            .then(|| Interval { point: self.point.clone().or(other.point.clone()), ..Interval::new(start, end) })
    }
}

impl Restriction {
    /// The usable part of a condition. `keys` has each part of the key that the rows of the scan contain.
    fn of(condition: &Expr, keys: &[Option<(Expr, &Type, &KeyOrder)>]) -> Restriction {
        let on_part = |(at, key): (usize, &Option<(Expr, &Type, &KeyOrder)>)| {
            let (key, ty, order) = key.as_ref()?;
            let truth = |value| Restriction::Compare(at, BinaryOp::Equal, Expr::boolean(value));
            match condition {
                Expr::IsNull { operand, negated: false } if same(operand, key) => Some(Restriction::IsNull(at)),
                Expr::IsNull { operand, negated: true } if same(operand, key) => Some(Restriction::IsNotNull(at)),
                Expr::Not(operand) if same(operand, key) => Some(truth(false)),
                _ if same(condition, key) => Some(truth(true)),
                _ => (ordered_bound(condition, key, ty, order).map(|(op, value)| Restriction::Compare(at, op, value)))
                    .or_else(|| Some(Restriction::In(at, one_of(condition, key, ty)?))),
            }
        };
        match condition {
            Expr::And(parts) => Restriction::All(parts.iter().map(|part| Restriction::of(part, keys)).collect()),
            Expr::Or(parts) => Restriction::Any(parts.iter().map(|part| Restriction::of(part, keys)).collect()),
            _ => keys.iter().enumerate().find_map(on_part).unwrap_or(Restriction::All(Vec::new())),
        }
    }

    /// The regions that contain all keys which meet it. `known` gives the value of an expression if it can.
    fn regions(&self, keys: &[PartitionKey], known: &dyn Fn(&Expr) -> Option<Value>) -> Vec<Region> {
        let everything = || vec![Interval::everything(); keys.len()];
        let with = |at: usize, interval: Option<Interval>| {
            let mut region = everything();
            region[at] = interval.unwrap_or_else(|| Interval::new(&[], BoundValue::NULL));
            region
        };
        let compared = |at: usize, op: BinaryOp, values: Option<Vec<Value>>| match values {
            None => vec![with(at, None)],
            Some(values) => values
                .iter()
                .filter(|it| !it.is_null())
                .map(|it| with(at, Interval::of_comparison(op, it, &keys[at].order)))
                .collect(),
        };
        match self {
            Restriction::Compare(at, op, value) => compared(*at, *op, known(value).map(|value| vec![value])),
            Restriction::In(at, KeyValues::Array(array)) => {
                let elements = known(array).and_then(|array| match array {
                    Value::Array(array) => Some(array.values().to_vec()),
                    _ => None,
                });
                compared(*at, BinaryOp::Equal, elements)
            }
            Restriction::In(at, list) => compared(*at, BinaryOp::Equal, list.expressions().iter().map(known).collect()),
            Restriction::IsNull(at) => {
                vec![with(*at, Interval::of_comparison(BinaryOp::Equal, &Value::Null, &keys[*at].order))]
            }
            Restriction::IsNotNull(at) => vec![with(*at, None)],
            Restriction::Any(parts) => parts.iter().flat_map(|part| part.regions(keys, known)).collect(),
            Restriction::All(parts) => parts.iter().fold(vec![everything()], |regions, part| {
                let others = part.regions(keys, known);
                if regions.len().min(others.len()) > 1 && regions.len() * others.len() > REGIONS_MAX {
                    return regions;
                }
                let pairs = regions.iter().flat_map(|region| others.iter().map(move |other| region.iter().zip(other)));
                pairs.filter_map(|pair| pair.map(|(a, b)| a.intersection(b)).collect()).collect()
            }),
        }
    }

    /// Whether it requires a part of the key to equal a value that only execution knows.
    fn has_late_equality(&self) -> bool {
        match self {
            Restriction::Compare(_, op, value) => *op == BinaryOp::Equal && !matches!(value, Expr::Constant(_)),
            Restriction::All(parts) => parts.iter().any(Restriction::has_late_equality),
            _ => false,
        }
    }
}

/// Sets the flag of each partition that may hold a key of `region`.
fn mark(partitioning: &Partitioning, region: &Region, is_kept: &mut [bool]) {
    let points: Vec<Value> = region.iter().map_while(|interval| interval.point.clone()).collect();
    if points.len() == region.len() {
        match partitioning.find(&points) {
            Ok(found) => found.into_iter().for_each(|ordinal| is_kept[ordinal] = true),
            Err(_) => is_kept.fill(true),
        }
        return;
    }
    let prefix: Vec<u8> = region[..points.len()].iter().flat_map(|interval| &interval.start).copied().collect();
    let next = &region[points.len()];
    let (start, end) = ([&prefix[..], &next.start].concat(), [&prefix[..], &next.end].concat());
    // Ranges come in order. The default partition is needed unless they leave no gap.
    let mut covered = start.clone();
    for (partition, is_kept) in partitioning.partitions.iter().zip(is_kept) {
        *is_kept |= match &partition.bound {
            PartitionBound::Hash { .. } => true,
            PartitionBound::List(values) => values.iter().any(|value| next.contains(&value.encoded)),
            PartitionBound::Range { from, to } => {
                let (from, to) = (range_end(from), range_end(to));
                let overlaps = from < end && start < to;
                if from <= covered && covered < to {
                    covered = to;
                }
                overlaps
            }
            PartitionBound::Default => {
                partitioning.strategy == PartitionStrategy::List
                    || covered < end
                    || region.iter().any(|interval| interval.contains(BoundValue::NULL))
            }
        };
    }
}

/// The conditions of one scan on the keys of a partition tree.
#[derive(Debug)]
pub struct Pruning {
    tree: Arc<PartitionTree>,
    /// One for each node of the tree.
    restrictions: Vec<Restriction>,
}

impl Pruning {
    /// `conditions` are over rows that have the columns at `positions` of the tree's table.
    pub(crate) fn new(tree: Arc<PartitionTree>, positions: &[usize], conditions: &[Expr]) -> Pruning {
        let ordinal = |column: usize| positions.iter().position(|position| *position == column);
        let placed = |part: &Expr| {
            let mut part = part.columns().into_iter().all(|column| ordinal(column).is_some()).then(|| part.clone())?;
            part.map_columns(&mut |column| ordinal(column).unwrap_or(column));
            Some(part)
        };
        let restrictions = tree.nodes.iter().map(|node| {
            let keys = node.key.parts.iter().zip(&node.key.partitioning.keys);
            let keys =
                Vec::from_iter(keys.map(|(part, key)| Some((placed(part)?, key.type_in(&node.key.table), &key.order))));
            Restriction::All(conditions.iter().map(|condition| Restriction::of(condition, &keys)).collect())
        });
        Pruning { restrictions: restrictions.collect(), tree }
    }

    /// The sorted indexes of the leaves that constants do not exclude.
    pub(crate) fn planned_leaves(&self) -> Vec<usize> {
        self.leaves(&|expr| if let Expr::Constant(value) = expr { Some(value.clone()) } else { None })
    }

    /// The sorted indexes of the leaves to read in `scope`. An error in a value is left for the filter to report.
    pub fn leaves_in(&self, scope: &Scope<'_>) -> Vec<usize> {
        self.leaves(&|expr| expr.eval(scope, &[]).ok())
    }

    /// Whether execution is likely to choose one partition of the top level.
    pub(crate) fn chooses_one(&self) -> bool {
        self.restrictions.first().is_some_and(Restriction::has_late_equality)
    }

    fn leaves(&self, known: &dyn Fn(&Expr) -> Option<Value>) -> Vec<usize> {
        if self.tree.nodes.is_empty() {
            return (0..self.tree.leaves.len()).collect();
        }
        let (mut leaves, mut pending) = (Vec::new(), vec![0]);
        while let Some(index) = pending.pop() {
            let node = &self.tree.nodes[index];
            let mut is_kept = vec![false; node.children.len()];
            for region in self.restrictions[index].regions(&node.key.partitioning.keys, known) {
                mark(&node.key.partitioning, &region, &mut is_kept);
            }
            for (child, _) in node.children.iter().zip(is_kept).filter(|(_, is_kept)| *is_kept) {
                match child {
                    Child::Leaf(leaf) => leaves.push(*leaf),
                    Child::Node(next) => pending.push(*next),
                    Child::Unused => {}
                }
            }
        }
        leaves.sort_unstable();
        leaves
    }
}
