//! The physical plans of statements. A *whole row* has all columns of its table, in the table's order.

use std::sync::Arc;

use super::access::Access;
use super::estimate::Estimate;
use super::operator::SubplanExpr;
use super::select::SelectPlan;
use crate::catalog::Table;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::init_plan::{InitPlan, TimedInitPlan};
use crate::logical::statement::{CheckStage, CopyInPlan, InsertRows, RowAction};
use crate::logical::target::{BoundIndex, Target};
use crate::parse::Statement;
use crate::parse::ddl::TriggerEvent;
use crate::response::Column;
use crate::types::Type;

/// A planned [`InitPlan`].
pub type PlannedInitPlan = InitPlan<SelectPlan, Body>;

/// A planned [`Returning`](crate::logical::statement::Returning).
#[derive(Clone, Debug)]
pub struct ReturningPlan {
    pub output: Vec<Expr>,
    /// Takes the place of `output` if that has a correlated subquery. Otherwise empty.
    pub computed: Vec<SubplanExpr>,
    pub versions_at: Option<usize>,
    pub columns: Arc<[Column]>,
}

/// A planned [`TimedInitPlan`].
pub type PlannedTimedInitPlan = TimedInitPlan<SelectPlan, Body>;

/// The physical plan of a statement.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "each plan lives in an Arc of its own, and most are queries")]
pub enum Body {
    /// A query.
    Select(SelectPlan),
    /// INSERT.
    Insert(Box<InsertPlan>),
    /// UPDATE or DELETE.
    Change(Box<ChangePlan>),
    /// MERGE.
    Merge(Box<MergePlan>),
    /// COPY FROM STDIN.
    CopyIn(Box<CopyInPlan>),
    /// COPY TO STDOUT, with the id of its table unless it copies a query.
    CopyOut(Box<SelectPlan>, crate::format::copy::CopyOptions, Option<u32>),
    /// EXPLAIN without ANALYZE: its rows.
    Explain(Vec<String>),
    /// Nothing to plan: the session or the catalog does it.
    Utility(Arc<Statement>),
}

impl Body {
    /// The columns of its result; `None` if it has none.
    pub fn columns(&self) -> Option<Arc<[Column]>> {
        match self {
            Body::Select(select) => Some(select.columns.clone()),
            Body::Insert(insert) => insert.returning.as_ref().map(|returning| returning.columns.clone()),
            Body::Change(change) => change.returning.as_ref().map(|returning| returning.columns.clone()),
            Body::Merge(merge) => merge.returning.as_ref().map(|returning| returning.columns.clone()),
            Body::CopyIn(_) | Body::CopyOut(..) | Body::Explain(_) => None,
            Body::Utility(statement) => utility_columns(statement),
        }
    }

    /// The table whose rows it changes.
    pub fn target(&self) -> Option<&Arc<Table>> {
        self.bound_target().map(|target| &target.table)
    }

    pub(crate) fn bound_target(&self) -> Option<&Target> {
        match self {
            Body::Insert(insert) => Some(&insert.target),
            Body::Change(change) => Some(&change.target),
            Body::Merge(merge) => Some(&merge.target),
            Body::CopyIn(copy) => Some(&copy.target),
            Body::Select(_) | Body::CopyOut(..) | Body::Explain(_) | Body::Utility(_) => None,
        }
    }

    /// The name of a command that changes rows; otherwise SELECT.
    pub fn command(&self) -> &'static str {
        match self {
            Body::Insert(_) => "INSERT",
            Body::Change(change) if change.is_update() => "UPDATE",
            Body::Change(_) => "DELETE",
            Body::Merge(_) => "MERGE",
            Body::CopyIn(_) => "COPY FROM",
            Body::Select(_) | Body::CopyOut(..) | Body::Explain(_) | Body::Utility(_) => "SELECT",
        }
    }

    /// The target and the events of INSERT, UPDATE, DELETE or MERGE.
    pub fn trigger_events(&self) -> Option<(&Arc<Target>, Vec<TriggerEvent>)> {
        match self {
            Body::Insert(plan) => Some((&plan.target, plan.events())),
            Body::Change(plan) => Some((&plan.target, plan.events())),
            Body::Merge(plan) => Some((&plan.target, plan.events())),
            _ => None,
        }
    }
}

/// The columns of the utility statements that return rows. EXECUTE is replaced before it gets here.
pub fn utility_columns(statement: &Statement) -> Option<Arc<[Column]>> {
    match statement {
        Statement::CreateEpoch => Some(Arc::from([Column::plain("epoch", Type::Int64)])),
        Statement::Show(Some(name)) => {
            Some(Arc::from([Column::plain(crate::settings::display_name(name), Type::Text)]))
        }
        Statement::Show(None) => {
            let names = ["name", "setting", "description"];
            Some(names.iter().map(|name| Column::plain(*name, Type::Text)).collect())
        }
        _ => None,
    }
}

/// MERGE.
#[derive(Clone, Debug)]
pub struct MergePlan {
    /// In this table.
    pub target: Arc<Target>,
    /// Reads whole rows of it by their keys.
    pub access: Access,
    /// Its columns are the whole old row, the whole new row, the index of the WHEN clause that applies or NULL, the
    /// other columns of RETURNING, and last the old row's key if [`Table::needs_row_key`].
    pub rows: SelectPlan,
    /// By WHEN clause.
    pub actions: Vec<RowAction>,
    /// The conditions for new rows.
    pub checks: Vec<RowCheck>,
    /// RETURNING.
    pub returning: Option<ReturningPlan>,
}

impl InsertPlan {
    /// The kinds of change that it can make, in the order of their BEFORE STATEMENT triggers.
    pub fn events(&self) -> Vec<TriggerEvent> {
        let update = self.upsert.as_ref().filter(|upsert| upsert.new_row.is_some()).map(|_| TriggerEvent::Update);
        [TriggerEvent::Insert].into_iter().chain(update).collect()
    }
}

impl ChangePlan {
    /// See [`InsertPlan::events`].
    pub fn events(&self) -> Vec<TriggerEvent> {
        vec![if self.is_update() { TriggerEvent::Update } else { TriggerEvent::Delete }]
    }

    /// Whether it is an UPDATE.
    pub fn is_update(&self) -> bool {
        self.new_row.is_some()
    }
}

impl MergePlan {
    /// See [`InsertPlan::events`].
    pub fn events(&self) -> Vec<TriggerEvent> {
        let all = [
            (RowAction::Insert, TriggerEvent::Insert),
            (RowAction::Update, TriggerEvent::Update),
            (RowAction::Delete, TriggerEvent::Delete),
        ];
        all.into_iter().filter(|(action, _)| self.actions.contains(action)).map(|(_, event)| event).collect()
    }
}

/// ON CONFLICT.
#[derive(Clone, Debug)]
pub struct Upsert {
    pub arbiters: Vec<BoundIndex>,
    /// DO UPDATE: the whole new row, over the old one followed by `excluded`.
    pub new_row: Option<Vec<Expr>>,
    /// Its WHERE, over the same.
    pub filter: Option<Expr>,
    /// If either has a correlated subquery: the plans of the condition and of each column of the new row.
    pub computed: Vec<SubplanExpr>,
}

/// A condition that new rows must meet.
#[derive(Clone, Debug)]
pub struct RowCheck {
    /// Over the whole row. NULL counts as false.
    pub condition: Expr,
    /// The plan of a condition with correlated subqueries.
    pub computed: Option<SubplanExpr>,
    pub error: Error,
    /// Whether the error's detail may show the row.
    pub shows_row: bool,
    pub stage: CheckStage,
}

/// INSERT.
#[derive(Clone, Debug)]
pub struct InsertPlan {
    /// Into this table.
    pub target: Arc<Target>,
    /// The source of the rows.
    pub source: InsertSource,
    /// Whether the source reads the table that gets its rows.
    pub reads_target: bool,
    /// ON CONFLICT.
    pub upsert: Option<Upsert>,
    /// The conditions for each new row, whether it is inserted or updated.
    pub checks: Vec<RowCheck>,
    /// RETURNING.
    pub returning: Option<ReturningPlan>,
}

/// Rows to insert.
#[derive(Clone, Debug)]
pub enum InsertSource {
    /// VALUES or DEFAULT VALUES.
    Rows(InsertRows),
    /// A query, and over its output the whole rows.
    Query(Box<SelectPlan>, Vec<Expr>),
}

/// UPDATE or DELETE.
#[derive(Clone, Debug)]
pub struct ChangePlan {
    /// In this table.
    pub target: Arc<Target>,
    /// The rows, with all columns.
    pub access: Access,
    /// The part of WHERE that the access path does not enforce. It is checked again on the locked row.
    pub filter: Option<Expr>,
    /// UPDATE: the whole new row over the old one. `None` for DELETE.
    pub new_row: Option<Vec<Expr>>,
    /// The name of the cursor of WHERE CURRENT OF.
    pub cursor: Option<Expr>,
    /// With FROM, USING, or subqueries that refer to the row: a query that finds the rows instead. Its columns are the
    /// whole old row, then for UPDATE the whole new one, then the other columns of RETURNING, and last the row's key if
    /// [`Table::needs_row_key`]. The rows are locked when all are found.
    pub source_query: Option<Box<SelectPlan>>,
    /// The scan that finds which rows to lock, where neither keys nor a query name them, or an index names too many.
    pub candidate_scan: Option<CandidateScan>,
    /// Of `access` and `filter`.
    pub estimate: Estimate,
    /// The conditions for each new row.
    pub checks: Vec<RowCheck>,
    /// RETURNING.
    pub returning: Option<ReturningPlan>,
}

/// A scan for rows to change. It passes over most, so it decodes only what its condition needs.
#[derive(Clone, Debug)]
pub struct CandidateScan {
    /// The rows, with the columns of the condition.
    pub access: Access,
    /// The condition over those.
    pub filter: Option<Expr>,
}
