//! Plans a statement: its CTEs, its uncorrelated subqueries, and the rows that it reads or changes.

use super::Optimizer;
use super::access_paths::Order;
use crate::catalog::Table;
use crate::error::Error;
use crate::logical::conditions::conjunction;
use crate::logical::cte::MaterializedCte;
use crate::logical::expression::Expr;
use crate::logical::init_plan::{BoundInitPlan, InitPlan, StatementPart, TimedInitPlan};
use crate::logical::statement::{
    BoundChange, BoundCheck, BoundInsert, BoundInsertSource, BoundMerge, BoundStatement, BoundUpsert, ChangedRows,
};
use crate::physical::access::{Access, Path};
use crate::physical::estimate::Estimate;
use crate::physical::select::Cte;
use crate::physical::statement::{
    Body, CandidateScan, ChangePlan, InsertPlan, InsertSource, MergePlan, PlannedInitPlan, RowCheck, Upsert,
};
use crate::storage::RowLock;

/// The physical plans of all parts of a statement.
pub(crate) struct PlannedStatement {
    pub(crate) body: Body,
    pub(crate) init_plans: Vec<PlannedInitPlan>,
    pub(crate) ctes: Vec<Cte>,
}

impl Optimizer<'_, '_> {
    /// Plans a statement with the InitPlans and the CTEs that were bound for it.
    pub(crate) fn statement(
        &mut self,
        statement: BoundStatement,
        init_plans: Vec<BoundInitPlan>,
        ctes: Vec<MaterializedCte>,
    ) -> Result<PlannedStatement, Error> {
        let mut ctes = self.statement_ctes(ctes)?;
        let mut init_plans: Vec<_> = init_plans.into_iter().map(|it| self.init_plan(it)).collect::<Result<_, _>>()?;
        let mut body = self.body(statement)?;
        let has_parts = init_plans.iter().any(|it| matches!(it, InitPlan::Part(_)));
        if let (Body::Select(plan), false) = (&mut body, has_parts) {
            let init_plans = init_plans.iter_mut().filter_map(|init_plan| match init_plan {
                InitPlan::Scalar(plan) | InitPlan::List(plan, _) | InitPlan::Exists(plan) => Some(&mut **plan),
                _ => None,
            });
            self.share_groups(init_plans.chain(ctes.iter_mut().map(|cte| &mut cte.plan)).chain([plan]).collect());
        }
        Ok(PlannedStatement { body, init_plans, ctes })
    }

    fn init_plan(&mut self, bound: BoundInitPlan) -> Result<PlannedInitPlan, Error> {
        Ok(match bound {
            InitPlan::Scalar(query) => InitPlan::Scalar(Box::new(self.query(*query, None)?)),
            InitPlan::List(query, result) => InitPlan::List(Box::new(self.query(*query, None)?), result),
            InitPlan::Exists(query) => InitPlan::Exists(Box::new(self.query(*query, Some(1.0))?)),
            InitPlan::Part(part) => {
                let StatementPart { body, is_read, locking_ctes } = *part;
                InitPlan::Part(Box::new(StatementPart { body: self.body(body)?, is_read, locking_ctes }))
            }
            InitPlan::Timed(timed) => {
                let (timing, init_plan) = (timed.timing, super::grow_stack(|| self.init_plan(timed.init_plan))?);
                InitPlan::Timed(Box::new(TimedInitPlan { init_plan, timing }))
            }
            InitPlan::Unused => InitPlan::Unused,
            InitPlan::TxidCurrent => InitPlan::TxidCurrent,
            InitPlan::TxidStatus(id) => InitPlan::TxidStatus(id),
        })
    }

    fn body(&mut self, statement: BoundStatement) -> Result<Body, Error> {
        Ok(match statement {
            BoundStatement::Select(query) => Body::Select(self.query(query, None)?),
            BoundStatement::Insert(insert) => Body::Insert(Box::new(self.insert(*insert)?)),
            BoundStatement::Change(change) => Body::Change(Box::new(self.change(*change)?)),
            BoundStatement::Merge(merge) => Body::Merge(Box::new(self.merge(*merge)?)),
            BoundStatement::CopyIn(copy) => Body::CopyIn(copy),
            BoundStatement::CopyOut(query, options, table) => {
                Body::CopyOut(Box::new(self.query(*query, None)?), options, table)
            }
            BoundStatement::Utility(statement) => Body::Utility(statement),
        })
    }

    fn row_checks(&mut self, checks: Vec<BoundCheck>, table: &Table) -> Result<Vec<RowCheck>, Error> {
        let plan = |BoundCheck { condition, error, shows_row, stage }| {
            Ok(RowCheck { computed: self.check_subplans(&condition, table)?, condition, error, shows_row, stage })
        };
        checks.into_iter().map(plan).collect()
    }

    fn insert(&mut self, insert: BoundInsert) -> Result<InsertPlan, Error> {
        let BoundInsert { target, source, reads_target, upsert, checks, returning } = insert;
        let checks = self.row_checks(checks, &target.table)?;
        let is_one_row = matches!(&source, BoundInsertSource::Rows(rows) if rows.count() == 1);
        let computed = match &upsert {
            Some(upsert) => self.upsert_subplans(upsert, &target.table, is_one_row)?,
            None => Vec::new(),
        };
        let upsert =
            upsert.map(|BoundUpsert { arbiters, new_row, filter }| Upsert { arbiters, new_row, filter, computed });
        let source = match source {
            BoundInsertSource::Rows(rows) => InsertSource::Rows(rows),
            BoundInsertSource::Query(query, whole) => InsertSource::Query(Box::new(self.query(*query, None)?), whole),
        };
        let returning = self.returning(returning, &target.table)?;
        Ok(InsertPlan { target, source, reads_target, upsert, checks, returning })
    }

    fn change(&mut self, change: BoundChange) -> Result<ChangePlan, Error> {
        let BoundChange { target, rows, new_row, cursor, checks, returning } = change;
        let mut plan = ChangePlan {
            checks: self.row_checks(checks, &target.table)?,
            returning: self.returning(returning, &target.table)?,
            access: Access::whole_rows(target.table.clone()),
            target,
            filter: None,
            new_row,
            cursor,
            source_query: None,
            candidate_scan: None,
            estimate: Estimate::default(),
        };
        match rows {
            ChangedRows::FromQuery(query) => plan.source_query = Some(Box::new(self.query(*query, None)?)),
            ChangedRows::Filtered(mut conditions) => {
                plan.access.lock = Some(RowLock::for_change(!plan.is_update()));
                plan.estimate = self.choose_access(&mut plan.access, &mut conditions, Order::default());
                plan.filter = conjunction(conditions);
                plan.candidate_scan = CandidateScan::of(&plan.access, &plan.filter);
            }
        }
        Ok(plan)
    }

    fn merge(&mut self, merge: BoundMerge) -> Result<MergePlan, Error> {
        let BoundMerge { target, rows, actions, checks, returning } = merge;
        let (checks, access) = (self.row_checks(checks, &target.table)?, Access::whole_rows(target.table.clone()));
        let returning = self.returning(returning, &target.table)?;
        Ok(MergePlan { rows: self.query(rows, None)?, target, access, actions, checks, returning })
    }
}

impl CandidateScan {
    /// For an access and a condition over whole rows; `None` if the access is always by keys.
    pub(crate) fn of(whole: &Access, filter: &Option<Expr>) -> Option<CandidateScan> {
        if matches!(whole.path, Path::Keys(_)) && !whole.path.may_have_too_many_keys() {
            return None;
        }
        let (mut filter, mut columns) = (filter.clone(), Vec::new());
        if let Some(filter) = &mut filter {
            columns = filter.columns();
            columns.sort_unstable();
            filter.map_columns(&mut |column| columns.partition_point(|before| *before < column));
        }
        Some(CandidateScan { access: whole.clone().with_columns(columns), filter })
    }
}
