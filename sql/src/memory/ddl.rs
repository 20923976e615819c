//! Catalog access for a transaction of the in-memory database. As in a grid, DDL locks the catalog rows that it changes
//! or relies on (its footprint). The commit rebases its edits onto the newest catalog.

use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;

use super::{MemoryTransaction, State};
use crate::catalog::{Catalog, Sequence, Table};
use crate::error::Error;
use crate::storage::changes::append_ddl;
use crate::storage::{CatalogAccess, Database as _, LockStrength, RowLock, current_catalog};

/// An injected fault that disables a safeguard of concurrent DDL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DdlFault {
    /// No DDL lock is held, as if constant leader changes dropped them all. The catalog must still stay consistent.
    LocksAreLost,
    /// No DDL lock is held, and edits are merged without a check for conflicts with concurrent commits.
    ConflictsAreIgnored,
    /// A table keeps its version when a relation with the same name appears in another schema.
    ShadowedTablesAreNotRenewed,
}

/// A transaction's own catalog, and the committed one that it was derived from.
#[derive(Clone)]
pub(super) struct CatalogDraft {
    pub(super) base: Arc<Catalog>,
    pub(super) own: Arc<Catalog>,
}

fn conflict() -> Error {
    Error::serialization_failure("the catalog was changed by a concurrent transaction")
}

impl State {
    pub(super) fn merges_ddl(&self) -> bool {
        self.feature_level >= Feature::Descriptors.level()
    }
}

impl MemoryTransaction {
    async fn take_ddl_locks(&mut self, ids: Vec<u32>, shared: bool) -> Result<(), Error> {
        if matches!(self.database.state.lock().ddl_fault, Some(DdlFault::LocksAreLost | DdlFault::ConflictsAreIgnored))
        {
            return Ok(());
        }
        // The keys are under the storage id 0, which no rows have.
        let key = |id: u64| Bytes::copy_from_slice(&id.to_be_bytes());
        for id in ids.into_iter().map(u64::from) {
            let strength = if shared { LockStrength::Share } else { LockStrength::Update };
            self.lock(key(id)..key(id + 1), RowLock::of_rows(strength)).await?;
        }
        Ok(())
    }

    /// Moves the transaction's edits to the newest catalog.
    pub(super) fn rebase(&mut self, state: &State) -> Result<(), Error> {
        let newest = state.catalog();
        let Some(CatalogDraft { base, own }) =
            self.altered.as_ref().filter(|draft| draft.base.stamp() != newest.stamp())
        else {
            return Ok(());
        };
        let own = match state.ddl_fault {
            _ if !state.merges_ddl() => None,
            Some(DdlFault::ConflictsAreIgnored) => Some(own.rebased_unchecked(base, newest)),
            _ => own.rebased(base, newest),
        };
        self.altered = Some(CatalogDraft { base: newest.clone(), own: Arc::new(own.ok_or_else(conflict)?) });
        Ok(())
    }

    /// The catalog that the transaction commits, after [`Self::rebase`].
    pub(super) fn final_catalog(&mut self, state: &State) -> Option<Arc<Catalog>> {
        let CatalogDraft { base, own } = self.altered.take()?;
        let renews = state.ddl_fault != Some(DdlFault::ShadowedTablesAreNotRenewed);
        Some(if renews { Arc::new(own.with_shadowed_renewed(&base)) } else { own })
    }
}

#[async_trait]
impl CatalogAccess for MemoryTransaction {
    async fn read(&mut self) -> Result<Arc<Catalog>, Error> {
        let catalog = match self.altered.as_ref().map(|draft| &draft.own).or(self.historical_catalog.as_ref()) {
            Some(altered) => altered.clone(),
            None => self.database.cached_catalog(),
        };
        self.catalog = Some(catalog.clone());
        Ok(catalog)
    }

    async fn is_current(&mut self) -> Result<bool, Error> {
        let database = self.database.clone();
        let state = database.state.lock();
        self.catalog_read |= self.read_view.is_none() || !state.merges_ddl();
        if self.altered.is_some() {
            return Ok(true);
        }
        let snapshot = self.snapshot(&state);
        let committed = state
            .catalogs
            .iter()
            .rev()
            .find(|(timestamp, _)| *timestamp <= snapshot)
            .map(|(_, catalog)| catalog.clone());
        let current = match (&self.catalog, &committed) {
            (Some(last_read), Some(committed)) => last_read.stamp() == committed.stamp(),
            _ => false,
        };
        if let (false, Some(committed)) = (current, committed) {
            *self.database.cached.lock() = committed;
        }
        Ok(current)
    }

    async fn is_newest(&mut self) -> Result<bool, Error> {
        Ok(true)
    }

    async fn lock_objects(&mut self, objects: &[u32]) -> Result<(), Error> {
        let database = self.database.clone();
        if !database.state.lock().merges_ddl() {
            return current_catalog(self).await.map(drop);
        }
        self.take_ddl_locks(objects.to_vec(), false).await?;
        let state = database.state.lock();
        self.refresh_catalog_cache(&state);
        if self.refresh_snapshot(&state) { self.rebase(&state) } else { Err(conflict()) }
    }

    async fn alter(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        let database = self.database.clone();
        let last_read = self.catalog.clone().unwrap_or_else(|| database.cached.lock().clone());
        let CatalogDraft { base, own: old } =
            self.altered.clone().unwrap_or(CatalogDraft { base: last_read.clone(), own: last_read });
        self.snapshot(&database.state.lock());
        if database.state.lock().merges_ddl() {
            let footprint = new.footprint(&old);
            self.take_ddl_locks(footprint.changed.iter().copied().collect(), false).await?;
            self.take_ddl_locks(footprint.read.iter().copied().chain(new.newly_shadowed(&old)).collect(), true).await?;
            let state = database.state.lock();
            if state.ddl_fault != Some(DdlFault::ConflictsAreIgnored) && !footprint.is_intact(&base, state.catalog()) {
                return Err(conflict());
            }
        }
        self.altered = Some(CatalogDraft { base, own: new.clone() });
        append_ddl(self, &old, &new).await
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        let mut state = self.database.state.lock();
        state.next_storage_id += 1;
        Ok(state.next_storage_id - 1)
    }

    fn uses_table(&mut self, table: &Table) {
        let database = self.database.clone();
        let state = database.state.lock();
        self.snapshot(&state);
        // The transaction's own changes are checked when they are rebased.
        let committed = self.altered.as_ref().map_or(Some(table), |draft| Some(draft.base.table_by_id(table.id)?));
        if let Some(table) = committed {
            self.tables_used.entry(table.id).or_insert(table.version);
        }
    }

    fn uses_sequence(&mut self, sequence: &Sequence) {
        let database = self.database.clone();
        self.snapshot(&database.state.lock());
        let committed =
            self.altered.as_ref().map_or(Some(sequence), |draft| Some(draft.base.sequence_by_id(sequence.id)?));
        if let Some(sequence) = committed.filter(|sequence| !self.sequences_used.contains(sequence)) {
            self.sequences_used.push(sequence.clone());
        }
    }

    fn uses_catalog_row(&mut self, id: u32) {
        let database = self.database.clone();
        self.snapshot(&database.state.lock());
        if let Some(catalog) = self.altered.as_ref().map(|draft| &draft.base).or(self.catalog.as_ref()) {
            self.rows_used.entry(id).or_insert_with(|| catalog.descriptor(id));
        }
    }

    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>) {
        self.expected.push((key, value));
    }

    async fn validate_tables(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
