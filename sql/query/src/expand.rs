//! Set-returning functions: for each row of the input, as many as its longest set has values, a batch at a time.
//!
//! The engine's own operator wants every set whole, as a list, and a series may have no end to speak of. Here the arguments of the functions are columns of
//! the input, and the first argument of each is replaced by its values; NULL stands where a shorter one has ended. The engine is told of no order.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::UInt32Array;
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{Field, FieldRef, Schema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema, DFSchemaRef, Result as EngineResult, internal_err};
use datafusion::execution::context::QueryPlanner;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    Expr as EngineExpr, Extension, LogicalPlan, UserDefinedLogicalNode, UserDefinedLogicalNodeCore,
};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties as _, Partitioning, PlanProperties,
};
use datafusion::physical_planner::{DefaultPhysicalPlanner, ExtensionPlanner, PhysicalPlanner};
use futures::{TryStreamExt as _, stream};
use quorate_sql::error::Error;
use quorate_sql::plan::series::{Series, SeriesPlan};
use quorate_sql::types::Type;
use quorate_sql::value::{Array, Value};

use crate::column::{ColumnBuilder, ColumnReader, data_type};
use crate::error::{from_engine, to_engine};
use crate::expression::Shared;

/// One call of a set-returning function.
#[derive(Debug)]
pub struct Set {
    /// Names and types of the columns that are its arguments; at least one.
    pub arguments: Vec<(String, Type)>,
    /// The series, whose expressions see the arguments as their row. `None`: the one argument is an array.
    pub series: Option<SeriesPlan>,
    /// The type of its values.
    pub element: Type,
}

impl Set {
    /// The name of the column of its values.
    pub fn column(&self) -> &str {
        &self.arguments[0].0
    }
}

/// The sets of one operator, which is told from others by their names.
#[derive(Clone)]
struct Sets {
    calls: Arc<[Set]>,
    shared: Arc<Shared>,
}

impl Sets {
    fn columns(&self) -> impl Iterator<Item = &str> {
        self.calls.iter().map(Set::column)
    }

    /// What a column of the input is in the output.
    fn field(&self, field: &FieldRef) -> FieldRef {
        let set = self.calls.iter().find(|set| set.column() == field.name());
        set.map_or_else(|| field.clone(), |set| Arc::new(Field::new(set.column(), data_type(&set.element), true)))
    }
}

impl fmt::Debug for Sets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.columns()).finish()
    }
}

impl PartialEq for Sets {
    fn eq(&self, other: &Self) -> bool {
        self.columns().eq(other.columns())
    }
}

impl Eq for Sets {}

impl Hash for Sets {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.columns().for_each(|name| name.hash(state));
    }
}

/// The plan that expands the rows of `input`.
pub fn expand(input: LogicalPlan, sets: Vec<Set>, shared: Arc<Shared>) -> EngineResult<LogicalPlan> {
    let node = Expand::new(input, Sets { calls: sets.into(), shared })?;
    Ok(LogicalPlan::Extension(Extension { node: Arc::new(node) }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Expand {
    input: LogicalPlan,
    sets: Sets,
    schema: DFSchemaRef,
}

impl Expand {
    fn new(input: LogicalPlan, sets: Sets) -> EngineResult<Expand> {
        let fields = input.schema().iter().map(|(table, field)| (table.cloned(), sets.field(field))).collect();
        let schema = Arc::new(DFSchema::new_with_metadata(fields, input.schema().metadata().clone())?);
        Ok(Expand { input, sets, schema })
    }
}

impl PartialOrd for Expand {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for Expand {
    fn name(&self) -> &'static str {
        "Expand"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<EngineExpr> {
        let arguments = self.sets.calls.iter().flat_map(|set| &set.arguments);
        arguments.map(|(name, _)| EngineExpr::Column(Column::new_unqualified(name))).collect()
    }

    fn prevent_predicate_push_down_columns(&self) -> HashSet<String> {
        self.sets.columns().map(str::to_owned).collect()
    }

    fn necessary_children_exprs(&self, output_columns: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![output_columns.to_vec()])
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Expand: {:?}", self.sets)
    }

    fn with_exprs_and_inputs(&self, _: Vec<EngineExpr>, mut inputs: Vec<LogicalPlan>) -> EngineResult<Self> {
        match inputs.pop() {
            Some(input) if inputs.is_empty() => Expand::new(input, self.sets.clone()),
            _ => internal_err!("what is expanded is one plan"),
        }
    }
}

/// The engine's planner, which knows of this operator too.
#[derive(Debug)]
pub struct Planner;

#[async_trait]
impl QueryPlanner for Planner {
    async fn create_physical_plan(
        &self,
        plan: &LogicalPlan,
        session: &dyn Session,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let planner = DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(Planner)]);
        planner.create_physical_plan(plan, session).await
    }
}

#[async_trait]
impl ExtensionPlanner for Planner {
    async fn plan_extension(
        &self,
        _: &dyn PhysicalPlanner,
        node: &dyn UserDefinedLogicalNode,
        _: &[&LogicalPlan],
        inputs: &[Arc<dyn ExecutionPlan>],
        _: &dyn Session,
        _: &PhysicalPlanningContext,
    ) -> EngineResult<Option<Arc<dyn ExecutionPlan>>> {
        let expand = node.as_any().downcast_ref::<Expand>();
        expand.map(|expand| ExpandExec::over(inputs, &expand.sets)).transpose()
    }
}

#[derive(Debug)]
struct ExpandExec {
    input: Arc<dyn ExecutionPlan>,
    sets: Sets,
    properties: Arc<PlanProperties>,
}

impl ExpandExec {
    fn over(inputs: &[Arc<dyn ExecutionPlan>], sets: &Sets) -> EngineResult<Arc<dyn ExecutionPlan>> {
        let [input] = inputs else { return internal_err!("what is expanded is one plan") };
        let fields: Vec<FieldRef> = input.schema().fields().iter().map(|field| sets.field(field)).collect();
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::new(Schema::new(fields))),
            Partitioning::UnknownPartitioning(input.output_partitioning().partition_count()),
            input.pipeline_behavior(),
            input.boundedness(),
        );
        Ok(Arc::new(ExpandExec { input: input.clone(), sets: sets.clone(), properties: Arc::new(properties) }))
    }
}

impl DisplayAs for ExpandExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ExpandExec: {:?}", self.sets)
    }
}

impl ExecutionPlan for ExpandExec {
    fn name(&self) -> &'static str {
        "ExpandExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> EngineResult<TreeNodeRecursion>,
    ) -> EngineResult<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> EngineResult<Arc<dyn ExecutionPlan>> {
        ExpandExec::over(&children, &self.sets)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> EngineResult<SendableRecordBatchStream> {
        let (sets, schema, rows_max) = (self.sets.clone(), self.schema(), context.session_config().batch_size());
        let expanded = self.input.execute(partition, context)?.map_ok(move |input| {
            let expansion = Expansion {
                input,
                sets: sets.clone(),
                schema: schema.clone(),
                rows_max,
                unpaused: 0,
                row: 0,
                running: Vec::new(),
            };
            stream::try_unfold(expansion, |mut expansion| async move {
                // It waits for nothing, and may have thousands of millions of values.
                if expansion.unpaused >= crate::BATCH_ROWS {
                    expansion.unpaused = 0;
                    tokio::task::yield_now().await;
                }
                let batch = expansion.next_batch().map_err(to_engine)?;
                EngineResult::Ok(batch.map(|batch| (batch, expansion)))
            })
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), expanded.try_flatten())))
    }
}

/// The values of one set for one row.
enum Values {
    Ended,
    Series(Series),
    Elements(Arc<Array>, usize),
}

impl Values {
    fn of(set: &Set, arguments: &[Value], shared: &Shared) -> Result<Values, Error> {
        Ok(match (&set.series, arguments) {
            (Some(plan), _) => plan.start(&shared.scope(), arguments)?.map_or(Values::Ended, Values::Series),
            (None, [Value::Array(array)]) => Values::Elements(array.clone(), 0),
            (None, _) => Values::Ended,
        })
    }

    /// The next ones; fewer than `most` only at the end.
    fn take(&mut self, set: &Set, most: usize, shared: &Shared) -> Result<Vec<Value>, Error> {
        let mut values = Vec::new();
        let goes_on = match (&mut *self, &set.series) {
            (Values::Series(series), Some(plan)) => series.take(plan, &shared.context, most, &mut values)?,
            (Values::Elements(array, taken), _) => {
                values.extend(array.values()[*taken..].iter().take(most).cloned());
                *taken += values.len();
                true
            }
            _ => false,
        };
        if !goes_on {
            *self = Values::Ended;
        }
        Ok(values)
    }
}

/// One batch of the input, while it is expanded.
struct Expansion {
    input: RecordBatch,
    sets: Sets,
    schema: SchemaRef,
    rows_max: usize,
    /// Rows that were made since others could run. Beside wide values a batch has very few.
    unpaused: usize,
    /// The row at hand, and its sets once they are begun.
    row: usize,
    running: Vec<Values>,
}

impl Expansion {
    fn next_batch(&mut self) -> Result<Option<RecordBatch>, Error> {
        let Sets { calls, shared } = &self.sets;
        let place_of = |name: &str| self.schema.index_of(name).map_err(|error| from_engine(error.into()));
        let reader = |(name, ty): &(String, Type)| ColumnReader::new(self.input.column(place_of(name)?).clone(), ty);
        let readers = calls.iter().map(|set| set.arguments.iter().map(reader).collect());
        let readers: Vec<Vec<ColumnReader>> = readers.collect::<Result<_, _>>()?;
        let mut made: Vec<_> = calls.iter().map(|set| ColumnBuilder::new(&set.element, self.rows_max)).collect();
        let mut origins: Vec<u32> = Vec::new();
        while origins.len() < self.rows_max && self.row < self.input.num_rows() {
            if self.running.is_empty() {
                for (set, readers) in calls.iter().zip(&readers) {
                    let arguments = readers.iter().map(|reader| reader.value(self.row));
                    self.running.push(Values::of(set, &arguments.collect::<Result<Vec<_>, _>>()?, shared)?);
                }
            }
            let room = self.rows_max - origins.len();
            let taken = self.running.iter_mut().zip(&**calls).map(|(values, set)| values.take(set, room, shared));
            let taken: Vec<Vec<Value>> = taken.collect::<Result<_, _>>()?;
            let count = taken.iter().map(Vec::len).max().unwrap_or(0);
            for (column, values) in made.iter_mut().zip(&taken) {
                (0..count).try_for_each(|at| column.push(values.get(at).unwrap_or(&Value::Null)))?;
            }
            origins.resize(origins.len() + count, self.row as u32);
            if count < room {
                self.running.clear();
                self.row += 1;
            }
            quorate_budget::check()?;
        }
        if origins.is_empty() {
            return Ok(None);
        }
        self.unpaused += origins.len();
        let origins = UInt32Array::from(origins);
        let made: Vec<_> = made.into_iter().map(ColumnBuilder::finish).collect();
        let columns = self.schema.fields().iter().zip(self.input.columns()).map(|(field, column)| {
            match calls.iter().position(|set| set.column() == field.name()) {
                Some(at) => Ok(made[at].clone()),
                None => take(column, &origins, None),
            }
        });
        let batch = columns.collect::<Result<_, _>>().and_then(|all| RecordBatch::try_new(self.schema.clone(), all));
        batch.map(Some).map_err(|error| from_engine(error.into()))
    }
}
