//! Hides a routine's writes from the statements that are still in progress when it runs, such as its caller.
//!
//! Each statement that calls routines, and each suspended query, has a read point. The read point can hold a
//! [`WriteMark`], which hides the transaction's later writes from the statement. A mark has a cost: it saves the
//! earlier state of every key that is written. So a read point takes a mark only when a routine is about to write a
//! table that the statement reads. But if the routines may read what the statement writes, the mark is taken before the
//! statement starts.

use std::sync::Arc;

use parking_lot::Mutex;

use super::RoutineState;
use crate::catalog::{Catalog, Table};
use crate::logical::routine_call::Calls as _;
use crate::physical::statement::{Body, PlannedInitPlan};
use crate::plan::Plan;
use crate::storage::{Transaction, WriteMark};

/// Determines which of its transaction's own writes a statement sees.
pub(crate) struct ReadPoint {
    plan: Arc<Plan>,
    mark_state: Mutex<MarkState>,
}

#[derive(Clone, Copy)]
enum MarkState {
    /// No routine has written the statement's tables yet.
    Unmarked,
    /// The statement reads as of this mark. The number is the session's savepoint count when the mark was taken.
    Marked(WriteMark, u64),
    /// The statement needs no mark. The read point only records that the statement's tables are in use.
    Off,
}

/// The read points of a transaction. A point that only this list references belongs to a finished statement.
#[derive(Default)]
pub(crate) struct ReadPoints(Vec<Arc<ReadPoint>>);

fn storage_ids<'t>(tables: impl IntoIterator<Item = &'t Arc<Table>>) -> Vec<u32> {
    let ids = |table: &'t Arc<Table>| table.indexes.iter().map(|index| index.storage_id).chain([table.storage_id]);
    tables.into_iter().flat_map(ids).collect()
}

fn bodies(plan: &Plan) -> impl Iterator<Item = &Body> {
    let parts = plan.init_plans.iter().filter_map(|it| match it {
        PlannedInitPlan::Part(part) => Some(&part.body),
        _ => None,
    });
    parts.chain([&plan.body])
}

/// The ids of the tables that a plan changes, directly or by referential actions.
pub(crate) fn written_tables(plan: &Plan, catalog: &Catalog) -> Vec<u32> {
    let mut ids = Vec::from_iter(bodies(plan).filter_map(Body::target).map(|table| table.id));
    ids.extend(
        bodies(plan).filter_map(Body::target).flat_map(|table| catalog.descendants_of(table)).map(|table| table.id),
    );
    let mut next = 0;
    while let Some(id) = ids.get(next).copied() {
        next += 1;
        for reference in catalog.table_by_id(id).into_iter().flat_map(|table| &table.references) {
            if !ids.contains(&reference.child) {
                ids.push(reference.child);
            }
        }
    }
    ids
}

/// Whether a plan may read one of the tables with these ids.
pub(crate) fn may_read(plan: &Plan, tables: &[u32]) -> bool {
    plan.effects.calls_stable || plan.tables.iter().any(|table| tables.contains(&table.id))
}

impl ReadPoint {
    /// The mark as of which the statement reads.
    pub(crate) fn mark(&self) -> Option<WriteMark> {
        if let MarkState::Marked(mark, _) = *self.mark_state.lock() { Some(mark) } else { None }
    }

    /// The storage ids that the statement may read.
    fn read_storage(&self) -> Vec<u32> {
        if self.plan.effects.calls_stable { vec![WriteMark::ALL_STORAGE] } else { storage_ids(&self.plan.tables) }
    }

    /// The storage ids that a writing statement must mark before it starts. Empty if the mark can be taken later, when
    /// a routine writes.
    pub(crate) fn storage_to_mark_first(&self) -> Vec<u32> {
        let (plan, effects) = (&self.plan, self.plan.effects);
        if !effects.calls_volatile {
            let mut ids = storage_ids(bodies(plan).filter_map(Body::target).filter(|_| effects.calls_stable));
            ids.extend(plan.shared_storage.iter().flatten());
            return ids;
        }
        // These statements need a mark in order to interleave their reads, routine calls and writes row by row.
        let is_row_by_row = match &plan.body {
            Body::Insert(insert) => insert.reads_target && insert.has_calls(),
            Body::Change(change) => change.any_call_outside_assignments(|_| true),
            Body::Merge(merge) => merge.has_calls(),
            _ => false,
        };
        if is_row_by_row || effects.calls_stable || plan.shared_storage.is_some() {
            self.read_storage()
        } else {
            Vec::new()
        }
    }

    /// Drops the read point's mark, and prevents further ones.
    pub(crate) fn switch_off(&self, transaction: &mut dyn Transaction) {
        if let MarkState::Marked(mark, _) = std::mem::replace(&mut *self.mark_state.lock(), MarkState::Off) {
            transaction.marks().drop_mark(mark);
        }
    }
}

impl ReadPoints {
    fn remove_finished(&mut self, transaction: &mut dyn Transaction) {
        self.0.retain(|point| {
            let is_live = Arc::strong_count(point) > 1;
            if !is_live {
                point.switch_off(transaction);
            }
            is_live
        });
    }

    /// Drops the marks that were taken after the savepoint: the writes that they hid are gone.
    pub(crate) fn roll_back_to(&mut self, savepoint: u64, transaction: &mut dyn Transaction) {
        for point in &self.0 {
            let mut mark_state = point.mark_state.lock();
            if let MarkState::Marked(mark, savepoint_count) = *mark_state
                && savepoint_count >= savepoint
            {
                transaction.marks().drop_mark(mark);
                *mark_state = MarkState::Unmarked;
            }
        }
    }
}

impl RoutineState {
    /// Creates and registers the read point of a statement. The point hides what routines write from now on.
    pub(crate) fn read_point(&self, plan: &Arc<Plan>, transaction: &mut dyn Transaction) -> Arc<ReadPoint> {
        let reads = !matches!(plan.body, Body::CopyIn(_) | Body::Utility(_)) || plan.table_query.is_some();
        let mark_state = Mutex::new(if reads { MarkState::Unmarked } else { MarkState::Off });
        let (point, points) = (Arc::new(ReadPoint { plan: plan.clone(), mark_state }), &mut self.state().points);
        points.remove_finished(transaction);
        points.0.push(point.clone());
        point
    }

    /// Whether a query is suspended in a loop, or is calling a routine.
    pub(crate) fn has_query_in_progress(&self) -> bool {
        let is_query = |point: &Arc<ReadPoint>| !matches!(point.plan.body, Body::Utility(_));
        self.state().points.0.iter().any(|point| Arc::strong_count(point) > 1 && is_query(point))
    }

    /// Drops the marks of finished statements.
    pub(crate) fn drop_unused_marks(&self, transaction: &mut dyn Transaction) {
        if let Some(mut state) = self.state_if_used() {
            state.points.remove_finished(transaction);
        }
    }

    /// Marks the read points that could see the writes of `plan`. Call it before a statement in a routine writes.
    pub(crate) fn before_write(&self, plan: &Plan, catalog: &Catalog, transaction: &mut dyn Transaction) {
        let (written, state) = (written_tables(plan, catalog), &mut *self.state());
        state.writes += 1;
        let points = &mut state.points;
        points.remove_finished(transaction);
        for point in &points.0 {
            let mut mark_state = point.mark_state.lock();
            if may_read(&point.plan, &written) && matches!(*mark_state, MarkState::Unmarked) {
                *mark_state =
                    MarkState::Marked(transaction.marks().mark(&point.read_storage()), self.savepoint_count());
            }
        }
    }

    /// Marks the read points of suspended queries. Call it before a top-level statement writes.
    pub(crate) fn mark_suspended(&self, transaction: &mut dyn Transaction) {
        let Some(mut state) = self.state_if_used() else { return };
        state.points.remove_finished(transaction);
        for point in &state.points.0 {
            let mut mark_state = point.mark_state.lock();
            if matches!(*mark_state, MarkState::Unmarked) {
                *mark_state =
                    MarkState::Marked(transaction.marks().mark(&point.read_storage()), self.savepoint_count());
            }
        }
    }

    /// The name of a table that a statement in progress uses, and that differs between two catalogs.
    pub(crate) fn changed_table_in_use(&self, old: &Catalog, new: &Catalog, except: Option<u32>) -> Option<String> {
        let state = self.state();
        let live = state.points.0.iter().filter(|point| Arc::strong_count(point) > 1);
        let used = |plan: &Plan| {
            // Related tables are in use too: the statement checks foreign keys against the parent tables as its own
            // catalog defines them.
            let written = written_tables(plan, old).into_iter().filter_map(|id| old.table_by_id(id));
            Vec::from_iter(written.flat_map(|table| table.with_related()).chain(plan.tables.iter().map(|it| it.id)))
        };
        let ids = live.flat_map(|point| used(&point.plan)).filter(|id| Some(*id) != except);
        let mut tables = ids.filter_map(|id| old.table_by_id(id));
        tables.find(|table| new.table_by_id(table.id) != Some(*table)).map(|table| table.name.clone())
    }
}
