//! From a statement and the stages of its queries to nodes.
//!
//! Physical plans refer to columns by position. Each description therefore returns the [`Field`]s of its rows, from
//! which the nodes above take their names.

use std::collections::{BTreeMap, HashMap};

use super::advice::TableScan;
use super::grow_stack;
use super::node::{Actual, Child, PlanNode};
use super::replica_joins::add_join_details;
use super::scans::{lock_options, own_row};
use crate::catalog::{Column as TableColumn, Distribution, Table};
use crate::context::EvalContext;
use crate::logical::cte::CteId;
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::logical::relational::AggregateCall;
use crate::physical::estimate::{Estimate, Estimates};
use crate::physical::measurements::{CHANGE_SCAN, Measurements, PlanActuals, Stage, Timing};
use crate::physical::pushdown::conditions;
use crate::physical::select::{Cte, SelectPlan, Source};
use crate::physical::statement::ReturningPlan;
use crate::physical::statement::{Body, ChangePlan, InsertPlan, InsertSource, PlannedInitPlan};
use crate::physical::system_lookup::SystemLookup;
use crate::plan::Plan;
use crate::types::Type;

/// A computed column is named by its expression up to this length. Nested queries could double it at every level.
const NAME_BYTES_MAX: usize = 200;
/// The width assumed for values of varying length.
const VARYING_WIDTH: usize = 32;
/// The groups assumed below a LIMIT, where the plan keeps no estimate of them.
const GROUPS: f64 = 200.0;

/// A column of a node's rows.
#[derive(Clone)]
pub(super) struct Field {
    pub name: String,
    pub width: usize,
    /// The scan that it comes from unchanged, and its position in that table.
    pub origin: Option<(usize, usize)>,
}

impl Field {
    pub(super) fn new(name: impl Into<String>, ty: &Type) -> Field {
        Field { name: name.into(), width: width_of([ty]), origin: None }
    }

    /// For a column whose type the plan does not record.
    pub(super) fn untyped(name: String) -> Field {
        Field::new(name, &Type::Int64)
    }
}

fn width_of<'t>(types: impl IntoIterator<Item = &'t Type>) -> usize {
    types.into_iter().map(|ty| usize::try_from(ty.length()).unwrap_or(VARYING_WIDTH)).sum()
}

pub(super) fn row_width(row: &[Field]) -> usize {
    row.iter().map(|field| field.width).sum()
}

/// The same columns above an operator through which an index on them would not help.
pub(super) fn detached(row: Vec<Field>) -> Vec<Field> {
    row.into_iter().map(|field| Field { origin: None, ..field }).collect()
}

/// A node and the columns of its rows.
pub(super) type Described = (PlanNode, Vec<Field>);

/// The state of describing one statement.
pub(super) struct Describer<'a> {
    pub context: &'a dyn EvalContext,
    pub verbose: bool,
    /// Columns are named with their tables.
    qualifies: bool,
    pub measurements: Option<&'a Measurements>,
    pub scans: Vec<TableScan>,
    /// The name of the outer column of each argument.
    pub arguments: HashMap<usize, String>,
    /// By argument: the input of an incremental sort or grouping, which is shown in place of its chunks.
    pub chunks: HashMap<usize, Described>,
    /// By argument: the columns of a recursive query's work table.
    pub work_tables: HashMap<usize, Vec<Field>>,
    /// The subplans of the expressions shown since the last [`Describer::attach_subplans`].
    pub subplans: Vec<Child>,
    /// The addresses of the plans that are part of a join at the replicas.
    pub joined_plans: Vec<*const SelectPlan>,
    /// The CTEs of the statement whose references have been shown.
    referenced_ctes: Vec<usize>,
    /// The number of references shown, by the name of their CTE.
    cte_scans: HashMap<String, usize>,
    subplan_count: usize,
    relation_count: usize,
}

/// The tree of a statement.
pub(super) fn statement(
    plan: &Plan,
    verbose: bool,
    measurements: Option<&Measurements>,
    context: &dyn EvalContext,
) -> PlanNode {
    let describe = |qualifies: bool| {
        let mut describer = Describer {
            context,
            verbose,
            qualifies,
            measurements,
            scans: Vec::new(),
            arguments: HashMap::new(),
            chunks: HashMap::new(),
            work_tables: HashMap::new(),
            subplans: Vec::new(),
            joined_plans: Vec::new(),
            referenced_ctes: Vec::new(),
            cte_scans: HashMap::new(),
            subplan_count: 0,
            relation_count: 0,
        };
        let mut root = describer.root(plan);
        describer.add_suggestions(&mut root);
        (root, describer.relation_count + describer.subplan_count)
    };
    match describe(true) {
        (_, 0 | 1) => describe(false).0,
        (root, _) => root,
    }
}

impl Describer<'_> {
    fn body(&mut self, body: &Body) -> PlanNode {
        match body {
            Body::Merge(merge) => {
                let input = self.select(&merge.rows).0;
                self.modify("Merge", &merge.target.table, merge.returning.as_ref(), input)
            }
            Body::Select(select) => self.select(select).0,
            Body::Insert(insert) => self.insert(insert),
            Body::Change(change) => self.change(change),
            Body::CopyIn(_) | Body::CopyOut(..) | Body::Explain(_) | Body::Utility(_) => {
                PlanNode::new("Result", "Utility statement")
            }
        }
    }

    fn root(&mut self, plan: &Plan) -> PlanNode {
        let mut root = self.body(&plan.body);
        let mut init_plans = Vec::new();
        for (init_plan_id, mut init_plan) in plan.init_plans.iter().enumerate() {
            while let PlannedInitPlan::Timed(timed) = init_plan {
                init_plan = &timed.init_plan;
            }
            let node = match init_plan {
                PlannedInitPlan::Scalar(select)
                | PlannedInitPlan::List(select, _)
                | PlannedInitPlan::Exists(select) => self.select(select).0,
                PlannedInitPlan::Part(part) => {
                    // Only the statement as a whole is measured as a change.
                    PlanNode { actual: None, ..self.body(&part.body) }
                }
                PlannedInitPlan::Unused | PlannedInitPlan::Timed(_) => continue,
                PlannedInitPlan::TxidCurrent => {
                    self.constant_rows(PlanNode::new("Result", "Current transaction ID"), 1)
                }
                PlannedInitPlan::TxidStatus(_) => self.constant_rows(PlanNode::new("Result", "Transaction status"), 1),
            };
            init_plans.push(Child {
                relationship: "InitPlan",
                name: Some(format!("InitPlan {}", init_plan_id + 1)),
                node,
            });
        }
        let mut ctes = BTreeMap::new();
        while let Some(index) = self.referenced_ctes.pop() {
            ctes.entry(index).or_insert_with(|| self.cte(&plan.ctes[index]));
        }
        root.children.splice(..0, ctes.into_values().chain(init_plans));
        root
    }

    pub(super) fn cte(&mut self, cte: &Cte) -> Child {
        Child {
            relationship: "InitPlan",
            name: Some(format!("CTE {}", cte.header.name)),
            node: self.select(&cte.plan).0,
        }
    }

    /// For a node that runs once and always returns this many rows.
    fn constant_rows(&self, node: PlanNode, rows: usize) -> PlanNode {
        let actual = self.measurements.map(|_| Actual { loops: 1, rows: rows as u64, timing: Timing::default() });
        PlanNode { estimate: Estimate { rows: rows as f64, ..Estimate::default() }, actual, ..node }
    }

    pub(super) fn actuals(&self, id: usize) -> Option<PlanActuals> {
        self.measurements.map(|measured| measured.plans.get(&id).copied().unwrap_or_default())
    }

    fn actual(&self, id: usize, stage: Stage) -> Option<Actual> {
        self.actuals(id).map(|actuals| Actual {
            loops: actuals.loops,
            rows: actuals.rows[stage as usize],
            timing: if stage == Stage::Source { actuals.source } else { actuals.whole },
        })
    }

    /// Describes a subquery of an expression, and returns its name.
    pub(super) fn subplan(&mut self, describe: impl FnOnce(&mut Self) -> PlanNode) -> String {
        self.subplan_count += 1;
        let name = format!("SubPlan {}", self.subplan_count);
        let earlier = std::mem::take(&mut self.subplans);
        let node = describe(self);
        self.subplans = earlier;
        self.subplans.push(Child { relationship: "SubPlan", name: Some(name.clone()), node });
        name
    }

    /// Puts the subplans of the expressions just shown below `node`.
    pub(super) fn attach_subplans(&mut self, node: &mut PlanNode) {
        node.children.append(&mut self.subplans);
    }

    pub(super) fn select(&mut self, plan: &SelectPlan) -> Described {
        let Estimates { id, source, result } = plan.estimates;
        let chunked = self.chunked_input(plan);
        // Chunks, and a subquery without a filter, are not steps of their own.
        let is_step = chunked.is_none() && (!matches!(plan.source, Source::Subquery(..)) || plan.filter.is_some());
        let join = self.join_at_replicas(plan);
        let (mut node, mut row) = chunked.unwrap_or_else(|| grow_stack(|| self.source(plan)));
        if let Some(join) = &join {
            add_join_details(&mut node, join);
            node.actual = self.actual(id, Stage::Source);
            self.rows_read(&mut node, id);
        }
        let width = width_of(plan.columns.iter().map(|column| &column.ty).chain(&plan.hidden));
        if is_step {
            node.actual = self.actual(id, Stage::Source).filter(|_| !self.is_joined_at_replicas(plan));
            node.width = if plan.grouping.is_some() { row_width(&row) } else { width };
            if source.total > 0.0 || node.children.is_empty() {
                node.estimate = source;
            }
        }
        let is_limited = plan.limit.is_some() || plan.offset.is_some();
        let limit = if let Some(Expr::Constant(limit)) = &plan.limit { limit.as_i64() } else { None };
        let is_cut = is_limited && limit.is_none_or(|limit| result.rows >= limit as f64);
        let blocking = |rows: f64| match is_cut {
            true => Estimate { rows: rows.max(result.rows), startup: result.startup, total: result.startup },
            false => result,
        };
        let stage = |this: &Self, node: PlanNode, stage: Stage, estimate: Estimate| PlanNode {
            estimate,
            width,
            actual: this.actual(id, stage),
            ..node
        };
        if let Some(grouping) = &plan.grouping {
            let keys: Vec<_> = grouping.keys.iter().zip(&grouping.types).collect();
            let sets = grouping.sets.as_ref().map(Vec::len);
            let groups = if keys.is_empty() { 1.0 } else { source.rows.min(GROUPS) };
            (node, row) = self.group((node, row), &keys, &grouping.aggregates, sets, &grouping.groupings);
            node = stage(self, node, Stage::Group, blocking(groups));
            self.filter(&mut node, conditions(&grouping.having), &row);
        }
        let types = plan.columns.iter().map(|column| &column.ty).chain(&plan.hidden);
        row = self.project(plan.output.iter().zip(types), &row);
        if self.verbose {
            output(&mut node, &row);
        }
        self.attach_subplans(&mut node);
        if plan.distinct {
            let estimate = blocking(node.estimate.rows.min(GROUPS));
            node = stage(self, PlanNode::new("Unique", "Distinct").with_inputs([node]), Stage::Distinct, estimate);
            row = detached(row);
        }
        if !plan.order_by.is_empty() {
            if plan.limit.is_some() {
                self.suggest_for_order(&plan.order_by, &row, result.rows / node.estimate.rows.max(1.0));
            }
            let estimate = blocking(node.estimate.rows);
            node = stage(self, sort(&plan.order_by, &row).with_inputs([node]), Stage::Sort, estimate);
        }
        if is_limited {
            let limit = self.limit(plan.limit.as_ref(), plan.offset.as_ref()).with_inputs([node]);
            (node, row) = (stage(self, limit, Stage::Limit, result), detached(row));
        }
        row.truncate(plan.columns.len());
        (node, row)
    }

    /// The source of a plan with its filter.
    fn source(&mut self, plan: &SelectPlan) -> Described {
        let (mut node, row) = match &plan.source {
            Source::Table(access) => {
                let (mut node, row) = self.scan(access, conditions(&plan.filter));
                self.scan_filter(&mut node, plan, access);
                self.rows_read(&mut node, plan.estimates.id);
                return (node, row);
            }
            Source::OneRow => (PlanNode::new("Result", "One row"), Vec::new()),
            Source::Values(rows) => (values(rows.len()), self.qualified("values", own_columns(plan))),
            Source::Series(series) => {
                let [start, stop, step] = [&series.start, &series.stop, &series.step].map(|it| self.show(it, &[]));
                let node = PlanNode::new("Function Scan", format!("Series from {start} to {stop} by {step}"));
                (node.with("Function Name", "generate_series"), vec![Field::new("generate_series", &series.ty)])
            }
            Source::Unnest(array, element) => {
                let node = PlanNode::new("Function Scan", format!("Unnest {}", self.show(array, &[])));
                (node.with("Function Name", "unnest"), vec![Field::new("unnest", element)])
            }
            Source::InitPlanRows(init_plan_id) => {
                let name = format!("InitPlan {}", init_plan_id + 1);
                let row = self.qualified(&format!("({name})"), own_columns(plan));
                (PlanNode::new("CTE Scan", format!("Rows of {name}")).with("CTE Name", name), row)
            }
            Source::Cte(scan) => {
                if let CteId::Statement(index) = scan.header.id {
                    self.referenced_ctes.push(index);
                }
                let name = scan.header.name.as_str();
                let earlier = self.cte_scans.entry(name.to_owned()).or_default();
                let (alias, title) = match *earlier {
                    0 => (name.to_owned(), format!("CTE scan on {name}")),
                    n => (format!("{name}_{n}"), format!("CTE scan on {name} {name}_{n}")),
                };
                *earlier += 1;
                let row = self.qualified(&alias, scan.described().map(|(name, ty)| Field::new(name, ty)).collect());
                (PlanNode::new("CTE Scan", title).with("CTE Name", name), row)
            }
            Source::Virtual(table, wanted) => {
                let name = format!("{}.{}", table.schema(), table.name());
                let node = match plan.filter.as_ref().and_then(|filter| SystemLookup::of(*table, wanted, filter)) {
                    Some(_) => PlanNode::new("Index Scan", format!("Lookup in system table {name}")),
                    None => PlanNode::new("Seq Scan", format!("System table {name}")),
                };
                let all = table.columns();
                let row = wanted.iter().map(|column| Field::new(all[*column].0, &all[*column].1)).collect();
                (
                    node.with("Relation Name", table.name()).with("Schema", table.schema()),
                    self.qualified(table.name(), row),
                )
            }
            Source::Subquery(inner, wanted) => {
                let (input, row) = self.select(inner);
                let row = wanted.iter().filter_map(|column| row.get(*column).cloned()).collect();
                match plan.filter {
                    Some(_) => (PlanNode::new("Subquery Scan", "Subquery").with_inputs([input]), row),
                    None => (input, row),
                }
            }
            Source::Locked(locked) => {
                let (input, row) = self.select(&locked.rows);
                let mut node = PlanNode::new("LockRows", "Lock rows").with_inputs([input]);
                let tables = locked.tables.iter();
                let locks = tables.map(|it| format!("the rows of {}{}", it.access.table.name, lock_options(it.lock)));
                node.detail("Locks", locks.collect::<Vec<_>>().join(", "));
                (node, row)
            }
            Source::Operator(operator) => self.operator(operator, plan),
        };
        self.filter(&mut node, conditions(&plan.filter), &row);
        (node, row)
    }

    /// The columns of a relation, as the nodes above it name them.
    pub(super) fn qualified(&mut self, relation: &str, mut row: Vec<Field>) -> Vec<Field> {
        self.relation_count += 1;
        for field in row.iter_mut().filter(|_| self.qualifies) {
            field.name = format!("{relation}.{}", field.name);
        }
        row
    }

    pub(super) fn filter(&mut self, node: &mut PlanNode, conditions: &[Expr], row: &[Field]) {
        if !conditions.is_empty() {
            node.detail("Filter", self.conjunction(conditions, row));
        }
        self.attach_subplans(node);
    }

    fn rows_read(&self, node: &mut PlanNode, id: usize) {
        if let Some(PlanActuals { rows_read, .. }) = self.actuals(id).filter(|actuals| actuals.loops > 0) {
            node.line(format!("Rows Read: {rows_read}"), "Rows Read", rows_read);
        }
    }

    pub(super) fn project<'e>(
        &mut self,
        output: impl IntoIterator<Item = (&'e Expr, &'e Type)>,
        row: &[Field],
    ) -> Vec<Field> {
        let field = |(expr, ty): (&Expr, &Type)| match expr {
            Expr::Column(ordinal) if *ordinal < row.len() => Field { width: width_of([ty]), ..row[*ordinal].clone() },
            _ => {
                let mut name = self.show(expr, row);
                if name.len() > NAME_BYTES_MAX {
                    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
                    name += "...";
                }
                Field::new(name, ty)
            }
        };
        output.into_iter().map(field).collect()
    }

    pub(super) fn group(
        &mut self,
        (input, row): Described,
        keys: &[(&Expr, &Type)],
        aggregates: &[AggregateCall],
        sets: Option<usize>,
        groupings: &[Vec<usize>],
    ) -> Described {
        let mut grouped = detached(self.project(keys.iter().copied(), &row));
        let names = names(&grouped);
        let node = match sets {
            None if keys.is_empty() => PlanNode::new("Aggregate", "Aggregate").with("Strategy", "Plain"),
            _ => {
                let sets = sets.map(|sets| format!("{sets} sets of ")).unwrap_or_default();
                let node = PlanNode::new("Aggregate", format!("Group by {sets}{}", names.join(", ")));
                node.with("Strategy", "Hashed").with("Group Key", names.clone())
            }
        };
        grouped.extend(aggregates.iter().map(|call| Field::new(self.aggregate(call, &row), &call.function.result)));
        grouped.extend(groupings.iter().map(|ordinals| {
            let keys: Vec<&str> =
                ordinals.iter().filter_map(|ordinal| names.get(*ordinal)).map(String::as_str).collect();
            Field::new(format!("GROUPING({})", keys.join(", ")), &Type::Int32)
        }));
        (node.with_inputs([input]), grouped)
    }

    pub(super) fn limit(&mut self, limit: Option<&Expr>, offset: Option<&Expr>) -> PlanNode {
        let title = match [limit, offset].map(|count| count.map(|count| self.show(count, &[]))) {
            [Some(limit), Some(offset)] => format!("Limit {limit} offset {offset}"),
            [Some(limit), None] => format!("Limit {limit}"),
            [None, offset] => format!("Offset {}", offset.as_deref().unwrap_or("0")),
        };
        PlanNode::new("Limit", title)
    }

    /// The node of INSERT, UPDATE or DELETE. Its rows are those of RETURNING.
    fn modify(&self, operation: &str, table: &Table, returning: Option<&ReturningPlan>, input: PlanNode) -> PlanNode {
        let actual = self.measurements.map(|measured| Actual {
            loops: 1,
            rows: measured.rows,
            timing: Timing { first_row: None, total: measured.time },
        });
        let width = returning.map_or(0, |returning| width_of(returning.columns.iter().map(|column| &column.ty)));
        let node = PlanNode::new("ModifyTable", format!("{operation} on {}", table.name));
        let node = node.with("Operation", operation).with("Relation Name", table.name.as_str());
        PlanNode { estimate: input.estimate, width, actual, ..node }.with_inputs([input])
    }

    fn insert(&mut self, plan: &InsertPlan) -> PlanNode {
        let table = &plan.target.table;
        let input = match &plan.source {
            InsertSource::Rows(rows) => {
                let width = width_of(table.columns.iter().map(|column| &column.ty));
                self.constant_rows(PlanNode { width, ..values(rows.count()) }, rows.count())
            }
            InsertSource::Query(query, _) => self.select(query).0,
        };
        let mut node = self.modify("Insert", table, plan.returning.as_ref(), input);
        let placement = match &table.distribution {
            _ if table.home.is_some() => "home".to_owned(),
            Distribution::Hash(columns) => {
                let names: Vec<&str> = columns.iter().map(|column| table.columns[*column].name.as_str()).collect();
                format!("by hash of {}", names.join(", "))
            }
            Distribution::RowId => "with the transaction's other writes".to_owned(),
            Distribution::Duplicate => "all replica sets".to_owned(),
        };
        node.detail("Placement", placement);
        let Some(upsert) = &plan.upsert else { return node };
        let arbiters: Vec<&str> = upsert.arbiters.iter().map(|arbiter| arbiter.index.name.as_str()).collect();
        let action = if upsert.new_row.is_some() { "update" } else { "nothing" };
        let line = format!("On conflict in ({}): {action}", arbiters.join(", "));
        node.line(line, "Conflict Resolution", action.to_uppercase());
        let field = |row: &str, column: &TableColumn| Field::new(format!("{row}.{}", column.name), &column.ty);
        let rows = [table.name.as_str(), "excluded"].into_iter();
        let row: Vec<Field> = rows.flat_map(|row| table.columns.iter().map(move |column| field(row, column))).collect();
        let computed: Vec<String> = upsert.computed.iter().map(|value| self.computed(value, &row)).collect();
        if let Some(filter) = &upsert.filter {
            let shown = computed.into_iter().next().unwrap_or_else(|| self.show(filter, &row));
            node.detail("Conflict Filter", shown);
        }
        self.attach_subplans(&mut node);
        node.with("Conflict Arbiter Indexes", arbiters)
    }

    fn change(&mut self, plan: &ChangePlan) -> PlanNode {
        let input = if let Some(query) = &plan.source_query {
            self.select(query).0
        } else {
            let (mut node, row) = self.scan(&plan.access, conditions(&plan.filter));
            self.filter(&mut node, conditions(&plan.filter), &own_row(&plan.access));
            self.rows_read(&mut node, CHANGE_SCAN);
            PlanNode {
                estimate: plan.estimate,
                width: row_width(&row),
                actual: self.actual(CHANGE_SCAN, Stage::Source),
                ..node
            }
        };
        let operation = if plan.is_update() { "Update" } else { "Delete" };
        self.modify(operation, &plan.access.table, plan.returning.as_ref(), input)
    }
}

fn values(rows: usize) -> PlanNode {
    PlanNode::new("Values Scan", format!("Values: {rows} rows"))
}

/// The columns of a source that does not name them, under the names with which its plan returns them.
pub(super) fn own_columns(plan: &SelectPlan) -> Vec<Field> {
    let mut row: Vec<Field> = Vec::new();
    for (expr, column) in plan.output.iter().zip(plan.columns.iter()).filter(|_| plan.grouping.is_none()) {
        if let Expr::Column(ordinal) = expr {
            row.extend((row.len()..=*ordinal).map(|ordinal| Field::untyped(unnamed(ordinal))));
            if !column.name.starts_with('#') {
                row[*ordinal] = Field::new(column.name.as_str(), &column.ty);
            }
        }
    }
    row
}

pub(super) fn unnamed(ordinal: usize) -> String {
    format!("column{}", ordinal + 1)
}

pub(super) fn name_at(row: &[Field], ordinal: usize) -> String {
    row.get(ordinal).map_or_else(|| unnamed(ordinal), |field| field.name.clone())
}

pub(super) fn names(row: &[Field]) -> Vec<String> {
    row.iter().map(|field| field.name.clone()).collect()
}

/// Shows the columns that a node returns, in place of those shown before.
pub(super) fn output(node: &mut PlanNode, row: &[Field]) {
    node.details.retain(|line| !line.starts_with("Output: "));
    node.fields.retain(|(key, _)| *key != "Output");
    if !row.is_empty() {
        node.line(format!("Output: {}", names(row).join(", ")), "Output", names(row));
    }
}

/// The words after a sort key.
pub(super) fn direction(descending: bool, nulls_first: bool) -> &'static str {
    match (descending, nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}

pub(super) fn sort(keys: &[SortKey], row: &[Field]) -> PlanNode {
    let key = |key: &SortKey| name_at(row, key.ordinal) + direction(key.descending, key.nulls_first);
    let keys: Vec<String> = keys.iter().map(key).collect();
    PlanNode::new("Sort", format!("Sort by {}", keys.join(", "))).with("Sort Key", keys)
}
