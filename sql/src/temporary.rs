//! The temporary tables and sequences of one session: a catalog overlay, and rows in ordered maps.
//!
//! All of it is in the session's memory, in persistent maps, so a savepoint is a cheap copy. A session has one open
//! transaction at a time. [`transaction`] wraps that transaction. Its changes go to the `current` state, which only its
//! commit copies to the `committed` state. Sessions that never create a temporary object use unwrapped transactions.

mod snapshot;
mod transaction;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_async_trait::async_trait;

use snapshot::Snapshot;
pub(crate) use transaction::wrap;

use crate::catalog::temporary::{IDS, Overlay, SCHEMA_ID, schema};
use crate::catalog::{Catalog, Table};
use crate::error::{Error, SqlState};
use crate::parse::ddl::OnCommit;
use crate::sampling::{self, Probe, Source};
use crate::storage::RangeRows;
use crate::table_statistics::TableStatistics;

#[derive(Default)]
pub(crate) struct TemporaryStore(Mutex<State>);

/// How the running DDL statement uses temporary objects.
#[derive(Clone, Copy, Default)]
pub(crate) struct DdlScope {
    /// New objects get ids from the temporary range.
    pub temporary_ids: bool,
    /// Whether the statement uses only temporary objects, so that the stored catalog need not be validated.
    pub is_local: bool,
}

#[derive(Default)]
struct State {
    committed: Snapshot,
    /// `committed` with the changes of the open transaction.
    current: Snapshot,
    /// The number of temporary ids allocated so far. It is not rolled back, so that cached plans and statistics never
    /// see an id reused.
    ids_used: u32,
    scope: DdlScope,
    /// The inputs and the result of the last merge: the stored catalog's stamp, the overlay, and the merged catalog.
    /// Reusing the merged catalog keeps its [`Catalog::stamp`] the same, so cached plans stay valid.
    merged: Option<(u64, Overlay, Arc<Catalog>)>,
    /// The results of ANALYZE, by storage id.
    statistics: HashMap<u32, Arc<TableStatistics>>,
}

impl TemporaryStore {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Adds the open transaction's temporary objects to a stored catalog.
    pub(crate) fn merge(&self, stored: Arc<Catalog>) -> Arc<Catalog> {
        let state = &mut *self.state();
        let objects = &mut state.current.objects;
        match &state.merged {
            _ if objects.is_empty() => stored,
            Some((stamp, of, merged)) if *stamp == stored.stamp() && of.ptr_eq(objects) => merged.clone(),
            _ => {
                let merged = Arc::new(stored.merged(objects));
                keep_refreshed_types(objects, &merged);
                state.merged.insert((stored.stamp(), objects.clone(), merged)).2.clone()
            }
        }
    }

    /// Creates the temporary schema in the open transaction, unless it exists.
    pub(crate) fn create_schema(&self) {
        let objects = &mut self.state().current.objects;
        if !objects.contains_key(&SCHEMA_ID) {
            objects.insert_mut(SCHEMA_ID, schema());
        }
    }

    pub(crate) fn set_scope(&self, scope: DdlScope) {
        self.state().scope = scope;
    }

    /// Sets whether new ids are temporary ones, within a statement that concerns both temporary and stored tables.
    pub(crate) fn use_temporary_ids(&self, temporary: bool) {
        self.state().scope.temporary_ids = temporary;
    }

    pub(crate) fn set_on_commit(&self, table: u32, action: OnCommit) {
        self.state().current.on_commit.insert_mut(table, action);
    }

    pub(crate) fn on_commit(&self, table: u32) -> OnCommit {
        self.state().current.on_commit.get(&table).copied().unwrap_or(OnCommit::PreserveRows)
    }

    /// Frees the rows of dropped and truncated tables, unless a rollback could bring them back.
    pub(crate) fn collect_garbage(&self) {
        self.state().current.collect_garbage();
    }

    /// DISCARD TEMP, in the open transaction. Open cursors can read the rows until the transaction ends.
    pub(crate) fn discard(&self) {
        let objects = &mut self.state().current.objects;
        *objects = objects.get(&SCHEMA_ID).map(|schema| (SCHEMA_ID, schema.clone())).into_iter().collect();
    }

    pub(crate) fn committed_objects(&self) -> Overlay {
        self.state().committed.objects.clone()
    }

    /// The result of the table's last ANALYZE.
    pub(crate) fn statistics(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        self.state().statistics.get(&table.storage_id).cloned()
    }

    pub(crate) fn store_statistics(&self, table: &Table, mut statistics: TableStatistics) {
        let cache = &mut self.state().statistics;
        statistics.generation = cache.get(&table.storage_id).map_or(1, |old| old.generation + 1);
        cache.insert(table.storage_id, Arc::new(statistics));
    }

    /// Samples a table's present rows.
    pub(crate) async fn sample(&self, table: &Table) -> Result<Arc<TableStatistics>, Error> {
        let mut rows = self.state().current.clone();
        sampling::table_statistics(table, &mut rows).await.map(Arc::new)
    }
}

/// Updates the overlay's objects whose column types have a newer definition in `merged`. Temporary rows may now use the
/// new enum labels, and must stay readable if another session drops the type.
fn keep_refreshed_types(objects: &mut Overlay, merged: &Catalog) {
    for (id, old) in &objects.clone() {
        if let Some(new) = merged.object(*id)
            && new.shape().zip(old.shape()).is_some_and(|(new, old)| new.layout != old.layout)
        {
            objects.insert_mut(*id, new.clone());
        }
    }
}

impl State {
    fn new_id(&mut self) -> Result<u32, Error> {
        let id = SCHEMA_ID + 1 + self.ids_used;
        if !IDS.contains(&id) {
            let message = "this session has used up its ids for temporary objects";
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Open a new session."));
        }
        self.ids_used += 1;
        Ok(id)
    }

    fn commit(&mut self) {
        self.current.run_commit_actions();
        if !self.current.objects.ptr_eq(&self.committed.objects) {
            self.current.collect_garbage();
        }
        self.committed = self.current.clone();
    }

    /// Discards uncommitted changes.
    fn end_transaction(&mut self) {
        self.current = self.committed.clone();
        self.scope = DdlScope::default();
        if !self.statistics.is_empty() {
            let live = self.current.storage_ids();
            self.statistics.retain(|id, _| live.contains(id));
        }
    }
}

#[async_trait]
impl Source for Snapshot {
    fn weights(&self) -> Vec<f64> {
        vec![1.0]
    }

    async fn read(&mut self, probes: &[Probe], rows_max: u32) -> Result<Vec<RangeRows>, Error> {
        Ok(probes.iter().map(|probe| self.read_range(&probe.range, None, probe.reverse, rows_max.into())).collect())
    }
}
