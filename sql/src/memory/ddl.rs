//! DDL in the database in memory. As in a grid, it locks its footprint and is rebased at the commit.

use std::sync::Arc;

use bytes::Bytes;
use quorate_levels::Feature;

use super::{MemoryTransaction, State, lock};
use crate::catalog::Catalog;
use crate::error::Error;
use crate::storage::changes::append_ddl;
use crate::storage::{LockStrength, RowLock, current_catalog};

/// A safeguard of concurrent DDL that a test leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DdlFault {
    /// As if leaders changed all the time. The catalog must stay consistent.
    LocksAreLost,
    /// Locks are lost, and edits are merged whatever else was committed.
    ConflictsAreIgnored,
    /// A table keeps its version when another schema takes its name.
    ShadowedTablesAreNotRenewed,
}

/// A transaction's own catalog, and the committed one that it was derived from.
#[derive(Clone)]
pub(super) struct Draft {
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
    pub(super) async fn begin_ddl(&mut self, objects: &[u32]) -> Result<(), Error> {
        let database = self.database.clone();
        if !lock(&database.state).merges_ddl() {
            return current_catalog(self).await.map(drop);
        }
        self.take_ddl_locks(objects.to_vec(), false).await?;
        let state = lock(&database.state);
        self.renew_catalog(&state);
        if self.refresh_snapshot(&state) { self.rebase(&state) } else { Err(conflict()) }
    }

    async fn take_ddl_locks(&mut self, ids: Vec<u32>, shared: bool) -> Result<(), Error> {
        if matches!(lock(&self.database.state).ddl_fault, Some(DdlFault::LocksAreLost | DdlFault::ConflictsAreIgnored))
        {
            return Ok(());
        }
        // Under the storage id 0, which no rows have.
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
        let Some(Draft { base, own }) = self.altered.as_ref().filter(|draft| draft.base.stamp() != newest.stamp())
        else {
            return Ok(());
        };
        let own = match state.ddl_fault {
            _ if !state.merges_ddl() => None,
            Some(DdlFault::ConflictsAreIgnored) => Some(own.rebased_unchecked(base, newest)),
            _ => own.rebased(base, newest),
        };
        self.altered = Some(Draft { base: newest.clone(), own: Arc::new(own.ok_or_else(conflict)?) });
        Ok(())
    }

    pub(super) async fn alter(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        let database = self.database.clone();
        let given = self.catalog.clone().unwrap_or_else(|| lock(&database.cached).clone());
        let Draft { base, own: old } = self.altered.clone().unwrap_or(Draft { base: given.clone(), own: given });
        self.snapshot(&lock(&database.state));
        if lock(&database.state).merges_ddl() {
            let footprint = new.footprint(&old);
            self.take_ddl_locks(footprint.changed.iter().copied().collect(), false).await?;
            self.take_ddl_locks(footprint.read.iter().copied().chain(new.newly_shadowed(&old)).collect(), true).await?;
            let state = lock(&database.state);
            if state.ddl_fault != Some(DdlFault::ConflictsAreIgnored) && !footprint.is_intact(&base, state.catalog()) {
                return Err(conflict());
            }
        }
        self.altered = Some(Draft { base, own: new.clone() });
        append_ddl(self, &old, &new).await
    }

    /// The catalog that the transaction commits, after [`Self::rebase`].
    pub(super) fn final_catalog(&mut self, state: &State) -> Option<Arc<Catalog>> {
        let Draft { base, own } = self.altered.take()?;
        let renews = state.ddl_fault != Some(DdlFault::ShadowedTablesAreNotRenewed);
        Some(if renews { Arc::new(own.with_shadowed_renewed(&base)) } else { own })
    }
}
