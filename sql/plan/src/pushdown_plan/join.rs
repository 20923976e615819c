//! Joins in a pushdown plan: their wire format, and the steps that each driving row passes through.
//!
//! [`crate::physical::join_pushdown`] chooses the steps. Keys are compared by their key encoding, which is equal
//! exactly for equal values. A key with a NULL matches nothing.

use std::collections::HashMap;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use super::columns::{Columns, CurrentRow, DecodedColumns, codec_of};
use super::filter::Filter;
use super::kernel::Compiler;
use super::wire::malformed;
use super::{encode_filter, layout_of};
use crate::error::Error;
use crate::key;
use crate::logical::expression::{Expr, Scope};
use crate::physical::join_pushdown::{JoinMethod, JoinStep};
use crate::physical::operator::JoinType;
use crate::physical::pushdown_expr::{self, ConstEvaluator, PushdownExpr, SessionInputs};
use crate::row::RowCodec;
use crate::types::Type;
use crate::value::{Row, Value};

/// The most bytes of broadcast rows in a plan, which is sent with the request for every page.
const BROADCAST_BYTES_MAX: usize = 128 << 10;
/// The most rows that all broadcasts together may make of one driving row.
const FAN_OUT_MAX: usize = 64;
/// The same if those rows are returned. That many rows of the largest size fit into a response.
const RETURNED_FAN_OUT_MAX: usize = 3;
/// No plan has a wider combined row.
const WIDTH_MAX: usize = 1 << 16;

/// The stored rows that a join may look up beside its driving rows.
pub trait JoinedRows {
    /// Visits the rows of the [joined range](crate::storage::Scan::joined) with this number whose keys begin with
    /// `prefix`, until `visit` breaks. Returns `false` if they could not be read.
    fn look_up(&mut self, range: usize, prefix: &[u8], visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> bool;
}

/// The parts from which a join is encoded.
#[derive(Debug)]
pub struct JoinSpec<'a> {
    pub steps: &'a [JoinStep<'a>],
    pub width: usize,
    /// Whether the joined rows are grouped instead of returned.
    pub is_grouped: bool,
    /// One for each joined relation.
    pub inputs: &'a [JoinInput],
}

/// The broadcast rows and key filters of a joined relation, for one execution.
#[derive(Debug, Default)]
pub struct JoinInput {
    /// The rows of a broadcast.
    pub rows: Vec<Row>,
    /// The encoded [key filters](super::KeyFilter) of a table.
    pub key_filters: bytes::Bytes,
}

#[derive(Serialize, Deserialize)]
pub(super) struct JoinPlan {
    width: usize,
    steps: Vec<StepPlan>,
}

#[derive(Serialize, Deserialize)]
enum StepPlan {
    Join {
        join_type: JoinType,
        relation: Box<RelationPlan>,
        offset: usize,
        keys: Vec<PushdownExpr>,
        equal: Vec<(usize, usize)>,
        on: Option<PushdownExpr>,
    },
    Filter(PushdownExpr),
    Equal(usize, usize),
}

#[derive(Serialize, Deserialize)]
enum RelationPlan {
    /// The n-th table of a plan is read in the n-th joined range.
    Table {
        storage_id: u32,
        /// The keys are the whole primary key.
        is_unique: bool,
        layout: Vec<(Type, Value)>,
        stored_ordinals: Vec<usize>,
        filter: Option<PushdownExpr>,
        key_filters: bytes::Bytes,
        projection: Vec<usize>,
    },
    Rows {
        width: usize,
        key_ordinals: Vec<usize>,
        rows: Vec<Row>,
    },
}

/// The numbers of the rows by their encoded keys.
type RowIndex = HashMap<Vec<u8>, Vec<usize>>;

fn index_rows(rows: &[Row], key_ordinals: &[usize]) -> Result<RowIndex, Error> {
    let mut index = RowIndex::with_capacity(rows.len());
    for (number, row) in rows.iter().enumerate() {
        let (mut key, values) = (Vec::new(), key_ordinals.iter().map(|ordinal| &row[*ordinal]));
        if !values.clone().any(Value::is_null) {
            values.into_iter().try_for_each(|value| key::encode_value(value, &mut key))?;
            index.entry(key).or_default().push(number);
        }
    }
    Ok(index)
}

impl JoinSpec<'_> {
    /// The bytes that its plan may have beyond those of another.
    pub(super) fn extra_bytes(&self) -> usize {
        BROADCAST_BYTES_MAX + self.inputs.iter().map(|input| input.key_filters.len()).sum::<usize>()
    }

    /// `None` if an expression cannot be pushed down, or the broadcasts have too many rows for one key.
    pub(super) fn encode(&self, session_inputs: SessionInputs, eval_const: ConstEvaluator<'_>) -> Option<JoinPlan> {
        let (mut inputs, mut steps, mut fan_out) = (self.inputs.iter(), Vec::new(), 1);
        let fan_out_max = if self.is_grouped { FAN_OUT_MAX } else { RETURNED_FAN_OUT_MAX };
        for step in self.steps {
            let joined = match step {
                JoinStep::Join(joined) => joined,
                JoinStep::Filter(condition) => {
                    steps.push(StepPlan::Filter(pushdown_expr::of(condition, session_inputs, eval_const)?));
                    continue;
                }
                JoinStep::Equal(a, b) => {
                    steps.push(StepPlan::Equal(*a, *b));
                    continue;
                }
            };
            let JoinInput { rows, key_filters } = inputs.next()?;
            let relation = match &joined.method {
                JoinMethod::Lookup { table, projection, .. } => RelationPlan::Table {
                    storage_id: table.access.table.storage_id,
                    is_unique: joined.keys.len() == table.access.table.key_columns().len(),
                    layout: layout_of(&table.access.codec),
                    stored_ordinals: table.access.stored_ordinals.clone(),
                    filter: encode_filter(table.filter, session_inputs, eval_const)?,
                    key_filters: key_filters.clone(),
                    projection: projection.clone(),
                },
                JoinMethod::Broadcast { plan, key_ordinals } => {
                    if matches!(joined.join_type, JoinType::Inner | JoinType::Left) {
                        fan_out *= index_rows(rows, key_ordinals).ok()?.values().map(Vec::len).max().unwrap_or(1);
                    }
                    let (width, key_ordinals) = (plan.columns.len(), key_ordinals.clone());
                    (fan_out <= fan_out_max).then(|| RelationPlan::Rows { width, key_ordinals, rows: rows.clone() })?
                }
            };
            let keys = joined.keys.iter().map(|key| pushdown_expr::of(key, session_inputs, eval_const));
            steps.push(StepPlan::Join {
                join_type: joined.join_type,
                relation: Box::new(relation),
                offset: joined.offset,
                keys: keys.collect::<Option<_>>()?,
                equal: joined.equal.clone(),
                on: encode_filter(&joined.on, session_inputs, eval_const)?,
            });
        }
        Some(JoinPlan { width: self.width, steps })
    }
}

/// A join at work on one page.
pub(super) struct Join {
    steps: Vec<Step>,
    /// The columns of the driving row that the steps need.
    columns: Columns,
}

enum Step {
    Join(Box<Probe>),
    Filter(Expr),
    Equal(usize, usize),
}

struct Probe {
    join_type: JoinType,
    relation: Relation,
    /// The ordinals of its columns.
    columns: std::ops::Range<usize>,
    keys: Vec<Expr>,
    /// The current key, after a prefix of `prefix_length` bytes.
    key: Vec<u8>,
    prefix_length: usize,
    condition: MatchCondition,
}

struct MatchCondition {
    equal: Vec<(usize, usize)>,
    on: Option<Expr>,
}

enum Relation {
    Table(Table),
    Rows { rows: Vec<Row>, index: RowIndex },
}

struct Table {
    range: usize,
    is_unique: bool,
    codec: RowCodec,
    filter: Filter,
    projection: Vec<usize>,
    /// The columns of the projection that the filter does not decode.
    columns: Columns,
    /// The last row that has passed the filter.
    values: Row,
    /// For unique keys: the previous one, and whether `values` is its row. Neighbouring driving rows often share it.
    previous: (Vec<u8>, bool),
}

/// Receives each row that has passed all steps.
type Sink<'s> = &'s mut dyn FnMut(&mut CurrentRow<'_>) -> Result<(), Error>;

impl Join {
    /// Also widens `decoded` to the combined row.
    pub(super) fn new(JoinPlan { width, steps }: JoinPlan, decoded: &mut DecodedColumns<'_>) -> Result<Join, Error> {
        if width > WIDTH_MAX {
            return Err(malformed("a row that is too wide"));
        }
        decoded.widen(width);
        let (mut tables, mut used) = (0, Vec::new());
        let mut step = |plan: StepPlan| match plan {
            StepPlan::Filter(condition) => {
                let condition = condition.expr()?;
                used.push(condition.clone());
                Ok(Step::Filter(condition))
            }
            StepPlan::Equal(a, b) => {
                used.extend([a, b].map(Expr::Column));
                Ok(Step::Equal(a, b))
            }
            StepPlan::Join { join_type, relation, offset, keys, equal, on } => {
                let keys: Vec<Expr> = keys.into_iter().map(PushdownExpr::expr).collect::<Result<_, _>>()?;
                let on = on.map(PushdownExpr::expr).transpose()?;
                used.extend(keys.iter().chain(&on).cloned());
                used.extend(equal.iter().flat_map(|(a, b)| [*a, *b].map(Expr::Column)));
                let (relation, key, own_width) = Relation::new(*relation, &mut tables)?;
                if offset.saturating_add(own_width) > width {
                    return Err(malformed("a relation beyond the row"));
                }
                let (columns, prefix_length, condition) =
                    (offset..offset + own_width, key.len(), MatchCondition { equal, on });
                Ok(Step::Join(Box::new(Probe { join_type, relation, columns, keys, key, prefix_length, condition })))
            }
        };
        let steps = steps.into_iter().map(&mut step).collect::<Result<_, Error>>()?;
        Ok(Join { steps, columns: decoded.add(&used)? })
    }

    /// Passes the results for one driving row to `sink`.
    #[inline]
    pub(super) fn run(
        &mut self,
        row: &mut CurrentRow<'_>,
        joined: &mut dyn JoinedRows,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        row.decode(&self.columns)?;
        run_steps(&mut self.steps, row, joined, sink)
    }
}

fn run_steps(
    mut steps: &mut [Step],
    row: &mut CurrentRow<'_>,
    joined: &mut dyn JoinedRows,
    sink: Sink<'_>,
) -> Result<(), Error> {
    while let [step, rest @ ..] = steps {
        let passes = match step {
            Step::Filter(condition) => condition.holds(&row.scope, row.values)?,
            Step::Equal(a, b) => are_equal(row.values, (*a, *b)),
            Step::Join(probe) => probe.run(rest, row, joined, sink)?,
        };
        if !passes {
            return Ok(());
        }
        steps = rest;
    }
    sink(row)
}

fn are_equal(values: &[Value], (a, b): (usize, usize)) -> bool {
    !values[a].is_null() && values[a] == values[b]
}

impl MatchCondition {
    #[inline]
    fn holds(&self, scope: &Scope<'_>, values: &[Value]) -> Result<bool, Error> {
        Ok(self.equal.iter().all(|pair| are_equal(values, *pair))
            && self.on.as_ref().map_or(Ok(true), |on| on.holds(scope, values))?)
    }
}

impl Probe {
    /// Joins a row. Returns whether it goes on to the `rest` of the steps; broadcast matches are passed to them here.
    fn run(
        &mut self,
        rest: &mut [Step],
        row: &mut CurrentRow<'_>,
        joined: &mut dyn JoinedRows,
        sink: Sink<'_>,
    ) -> Result<bool, Error> {
        let (has_key, mut has_match) = (self.encode_key(row)?, false);
        let Probe { join_type, relation, columns, key, condition, .. } = self;
        let mut passes_match = true;
        match relation {
            _ if !has_key => {}
            Relation::Table(table) => has_match = table.find(key, (columns.start, condition), row, joined)?,
            Relation::Rows { rows, index } => {
                for number in index.get(&key[..]).into_iter().flatten() {
                    row.values[columns.clone()].clone_from_slice(&rows[*number]);
                    if !condition.holds(&row.scope, row.values)? {
                        continue;
                    }
                    has_match = true;
                    if matches!(join_type, JoinType::Semi | JoinType::Anti) {
                        break;
                    }
                    passes_match = false;
                    run_steps(rest, row, joined, sink)?;
                }
            }
        }
        if *join_type == JoinType::Left && !has_match {
            row.values[columns.clone()].fill(Value::Null);
        }
        Ok(if has_match { passes_match && *join_type != JoinType::Anti } else { join_type.keeps_outer() })
    }

    /// Returns `false` for a key with a NULL.
    #[inline]
    fn encode_key(&mut self, row: &CurrentRow<'_>) -> Result<bool, Error> {
        self.key.truncate(self.prefix_length);
        for part in &self.keys {
            let value = part.value(&row.scope, row.values)?;
            if value.is_null() {
                return Ok(false);
            }
            key::encode_value(&value, &mut self.key)?;
        }
        Ok(true)
    }
}

impl Relation {
    /// Also returns the prefix of its keys and its width. `tables` counts the tables so far.
    fn new(plan: RelationPlan, tables: &mut usize) -> Result<(Relation, Vec<u8>, usize), Error> {
        match plan {
            RelationPlan::Rows { width, key_ordinals, rows } => {
                if rows.iter().any(|row| row.len() != width) || key_ordinals.iter().any(|ordinal| *ordinal >= width) {
                    return Err(malformed("broadcast rows of another width"));
                }
                Ok((Relation::Rows { index: index_rows(&rows, &key_ordinals)?, rows }, Vec::new(), width))
            }
            RelationPlan::Table { storage_id, is_unique, layout, stored_ordinals, filter, key_filters, projection } => {
                let (codec, width) = (codec_of(layout, &stored_ordinals)?, stored_ordinals.len());
                let compiler = Compiler { codec: &codec, stored_ordinals: &stored_ordinals };
                let mut decoded = DecodedColumns::new(&compiler);
                let filter = Filter::new(filter, &key_filters, &mut decoded)?;
                let columns = decoded.missing(&Vec::from_iter(projection.iter().copied().map(Expr::Column)))?;
                let (range, values, previous) = (*tables, vec![Value::Null; width], (Vec::new(), false));
                *tables += 1;
                let table = Table { range, is_unique, codec, filter, projection, columns, values, previous };
                Ok((Relation::Table(table), key::storage_prefix(storage_id).to_vec(), width))
            }
        }
    }
}

impl Table {
    /// Puts the first match for `key` into the row from `offset` on, and returns whether there is one.
    fn find(
        &mut self,
        key: &[u8],
        (offset, condition): (usize, &MatchCondition),
        row: &mut CurrentRow<'_>,
        joined: &mut dyn JoinedRows,
    ) -> Result<bool, Error> {
        let matches = |table: &Table, row: &mut CurrentRow<'_>| {
            table
                .projection
                .iter()
                .for_each(|ordinal| row.values[offset + ordinal].clone_from(&table.values[*ordinal]));
            condition.holds(&row.scope, row.values)
        };
        if self.is_unique && self.previous.0 == key {
            return Ok(self.previous.1 && matches(self, row)?);
        }
        self.previous.0.clear();
        let (mut has_row, mut result) = (false, Ok(false));
        let is_read = joined.look_up(self.range, key, &mut |stored| {
            result = self.load(stored, row.scope).and_then(|passes| {
                has_row = passes;
                Ok(passes && matches(self, row)?)
            });
            if matches!(result, Ok(false)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        if !is_read {
            return Err(Error::internal("a joined table could not be read"));
        }
        let has_match = result?;
        self.previous.0.extend_from_slice(key);
        self.previous.1 = has_row;
        Ok(has_match)
    }

    /// Decodes a stored row into `values` if it passes the filter.
    #[inline]
    fn load(&mut self, stored: &[u8], scope: Scope<'_>) -> Result<bool, Error> {
        let stored = self.codec.view(stored)?;
        let Some(decided) = self.filter.apply_kernels(&stored) else { return Ok(false) };
        let mut row = CurrentRow { stored, codec: &self.codec, values: &mut self.values, scope };
        Ok(self.filter.passes_rest(decided, &mut row)? && row.decode(&self.columns).map(|()| true)?)
    }
}
