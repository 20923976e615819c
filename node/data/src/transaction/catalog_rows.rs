//! Validates the catalog rows that a transaction's statements were planned with (rule 14, catalog validation).
//!
//! A statement is planned with a cached catalog. The catalog row of each table that it uses is read at the
//! transaction's snapshot in one participating set, compared with the cached row, and validated at commit like any
//! other read. One set suffices, because DDL writes the row in all sets with one timestamp: at the snapshot either
//! every copy shows the change or none does, and until the outcome is known the read keeps DDL from preparing. A
//! statement therefore never mixes schemas, and concurrent DDL causes a conflict, never corruption.
//!
//! From feature level 4 on, a READ COMMITTED block accepts compatible DDL on a row once a
//! statement has been checked against that row. It then validates the row's marker, which only other changes write.

use bytes::Bytes;
use quorate_sql::catalog::Catalog;
use quorate_sql::error::Error;
use quorate_txn::clock::Timestamp;
use quorate_txn::coordinator::TxnError;
use quorate_txn::protocol::{LogIndex, SetId};

use super::SessionTransaction;
use crate::database::errors::map_changed_error;
use crate::store::catalog::{CatalogSnapshot, MAP, VersionRow, marker_of, table_key};

impl SessionTransaction {
    /// The keys of the catalog rows that are still to be compared.
    pub(super) fn pending_keys(&self) -> Vec<Bytes> {
        self.pending_keys_and(&[])
    }

    /// [`Self::pending_keys`], followed by `others`.
    pub(super) fn pending_keys_and(&self, others: &[Bytes]) -> Vec<Bytes> {
        let mut keys = Vec::with_capacity(self.checks.pending.len() + self.checks.expected.len() + others.len());
        keys.extend(self.checks.pending.iter().map(|table| table_key(*table)));
        keys.extend(self.checks.expected.iter().map(|(key, _)| key.clone()));
        keys.extend_from_slice(others);
        keys
    }

    /// Compares the rows of [`Self::pending_keys`] with those that the plan used.
    pub(super) async fn compare(&mut self, set: SetId, rows: &[Option<Bytes>]) -> Result<(), Error> {
        let changed = self
            .checks
            .pending
            .iter()
            .zip(rows)
            .filter(|(id, row)| row.as_ref() != self.catalog_snapshot.rows.get(*id));
        let changed = Vec::from_iter(changed.map(|(id, _)| *id));
        if !changed.is_empty() {
            Box::pin(self.require_compatible(set, changed)).await?;
        }
        if !rows[self.checks.pending.len()..].iter().eq(self.checks.expected.iter().map(|(_, value)| value)) {
            return Err(Error::serialization_failure("a sequence was set by another session"));
        }
        self.checks.expected.clear();
        self.checks.compared.append(&mut self.checks.pending);
        Ok(())
    }

    /// The error for a table whose row in `set` differs from the one that the plan used. Reloads the catalog, so that a
    /// retry succeeds.
    pub(super) async fn outdated_plan_error(&self, set: SetId, table: u32) -> Error {
        let name = self.catalog_snapshot.catalog.relation_name(table).unwrap_or_default();
        match self.database.refresh_catalog(set).await {
            Err(error) => error,
            Ok(newest) if newest.map.routing_version != self.catalog_snapshot.map.routing_version || table == MAP => {
                map_changed_error()
            }
            Ok(_) if name.is_empty() => {
                Error::serialization_failure("a schema on the search path was changed by a concurrent transaction")
                    .with_hint("The transaction might succeed if retried.")
            }
            Ok(_) => Error::serialization_failure(format!("table \"{name}\" was changed by a concurrent transaction"))
                .with_detail("TT005: the statement was planned with the table's earlier definition.")
                .with_hint("The transaction might succeed if retried."),
        }
    }

    /// Reads keys of a set together with the catalog rows that are still to be compared.
    pub(super) async fn get_in(&mut self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        self.read_from.get_or_insert(set);
        // Keys in the write buffer need no request that the catalog rows could join.
        if self.checks.pending.is_empty() || keys.iter().all(|key| self.txn.has_buffered_write(set, key)) {
            return self.get_relied_on(set, keys).await.map_err(self.fail());
        }
        let all = self.pending_keys_and(keys);
        let mut rows = self.get_relied_on(set, &all).await.map_err(self.fail())?;
        let compared = all.len() - keys.len();
        self.compare(set, &rows[..compared]).await?;
        rows.drain(..compared);
        Ok(rows)
    }

    pub(super) fn rely_on_catalog_row(&mut self, id: u32) {
        // Unmerged DDL has read the version row, which stands for all tables. A past catalog was read at its epoch.
        let has_read_version = self.altered.is_some() && !self.ddl.merges;
        if !has_read_version
            && !self.txn.is_historical()
            && !self.checks.compared.contains(id)
            && self.checks.pending.insert(id)
        {
            self.tables.log.rows.push(id);
        }
        self.want(id);
    }

    /// A participating set, preferably one led here, which need not wait for a follower to catch up.
    fn comparing_set(&self) -> SetId {
        let led = self.wrote_to.iter().copied().find(|set| self.database.router.leads(*set));
        led.unwrap_or_else(|| self.reading_set())
    }

    /// [`Self::compare_pending`] before the commit. Without an element of the set, reading the rows would take a
    /// request. That is saved while lock responses show that the set's catalog is still the transaction's.
    pub(super) async fn compare_for_commit(&mut self) -> Result<(), Error> {
        let has_adopted = self.weak.as_ref().is_some_and(|weak| weak.has_adopted);
        if !self.checks.pending.is_empty() && self.checks.expected.is_empty() && !self.ddl.has_begun && !has_adopted {
            let set = self.comparing_set();
            let index = self.txn.system_index_at_snapshot(set).filter(|_| !self.database.router.has_element(set));
            // Validation from an older snapshot would conflict with the DDL that made this catalog. A read advances
            // the snapshot past that DDL.
            if let Some(index) = index
                && let Some(visible_at) = Box::pin(self.confirm_catalog(set, index)).await?
                && self.txn.snapshot() >= Some(visible_at)
            {
                self.txn.rely_on_system_rows(set, self.pending_keys());
                self.checks.compared.append(&mut self.checks.pending);
            }
        }
        self.compare_pending().await
    }

    /// Whether a set has had the transaction's catalog since the change to its system rows at `index`. If so,
    /// returns a timestamp from which on snapshots show that catalog.
    async fn confirm_catalog(&mut self, set: SetId, index: LogIndex) -> Result<Option<Timestamp>, Error> {
        let version = self.catalog_snapshot.version;
        if let Some(visible_at) = self.database.confirmed_catalogs.visible_at(set, index, version) {
            return Ok(Some(visible_at));
        }
        // Only a snapshot that is newer than the lock response is sure to show all changes up to that index.
        let mut view = self.txn.read_view();
        let mut rows = self.txn.get_in(&mut view, set, &[VersionRow::key()]).await.map_err(self.fail())?;
        if VersionRow::decode(rows.pop().flatten())? == version
            && let Some(snapshot) = view.snapshot()
        {
            self.database.confirmed_catalogs.record(set, index, version, snapshot);
        }
        Ok(self.database.confirmed_catalogs.visible_at(set, index, version))
    }

    pub(super) async fn compare_pending(&mut self) -> Result<(), Error> {
        if self.checks.pending.is_empty() {
            return Ok(());
        }
        self.take_global_snapshot(false).await?;
        let set = self.comparing_set();
        if self.weak.as_ref().is_some_and(|weak| weak.has_adopted) {
            Box::pin(self.catch_up(&[set])).await?;
        }
        let (set, rows) = Box::pin(self.get_from_any_set(set, &self.pending_keys())).await?;
        self.compare(set, &rows).await
    }

    /// Reads catalog rows at `set`, and returns the set that responded. While no set participates, any other can
    /// replace one that is down.
    pub(super) async fn get_from_any_set(
        &mut self,
        mut set: SetId,
        keys: &[Bytes],
    ) -> Result<(SetId, Vec<Option<Bytes>>), Error> {
        let mut others = self.fallback_sets(set);
        let rows = loop {
            match (self.txn.get_after_staging_failure(set, keys).await, others.pop()) {
                (Err(TxnError::Unavailable { set: down }), Some(other)) => (self.found_down, set) = (Some(down), other),
                (read, _) => break read.map_err(self.fail())?,
            }
        };
        self.read_from.get_or_insert(set);
        Ok((set, rows))
    }

    /// From now on, the commit accepts compatible DDL on the rows that statements have been checked against.
    pub(super) fn validate_markers(&mut self) {
        let is_possible = self.tables.is_enabled && self.is_read_committed();
        if let Some(weak) = self.weak.as_mut().filter(|_| is_possible) {
            weak.validates_markers = true;
            self.txn.validate_markers(marker_of);
        }
    }

    /// The running statement was planned with the newest catalog, and cannot be retried.
    pub(super) fn accept_compatible_ddl(&mut self) {
        self.validate_markers();
        self.weak.iter_mut().for_each(|weak| weak.is_statement_checked = weak.validates_markers);
    }

    /// Before the commit. Each statement of a block was checked when it ended.
    pub(super) fn end_last_statement(&mut self) {
        self.weak.iter_mut().for_each(|weak| weak.is_statement_checked = weak.validates_markers);
    }

    /// Whether compatible DDL on a row is no conflict any more.
    pub(super) fn accepts_changes(&self, id: u32) -> bool {
        self.weak.as_ref().is_some_and(|weak| {
            weak.validates_markers
                && (weak.is_statement_checked
                    || self.checks.compared.contains(id)
                    || weak.at_statement_start.0.contains(id))
        })
    }

    /// Whether the writes under the transaction's version of a row are valid under `newer`.
    pub(super) fn is_compatible(&self, newer: &CatalogSnapshot, id: u32) -> bool {
        let test = if self.tables.lockers.contains(id) { Catalog::affects_lockers } else { Catalog::affects_writers };
        newer.rows.get(&id) == self.catalog_snapshot.rows.get(&id) || !self.affects(newer, id, test)
    }

    /// Whether rows have moved between the transaction's catalog and `newer`, or `test` rejects a row's change.
    pub(super) fn affects(&self, newer: &CatalogSnapshot, id: u32, test: fn(&Catalog, &Catalog, u32) -> bool) -> bool {
        newer.map.routing_version != self.catalog_snapshot.map.routing_version
            || test(&newer.catalog, &self.catalog_snapshot.catalog, id)
    }

    /// Fails with 40001 unless the changes of these rows, which were found in `set`, are accepted and compatible.
    pub(super) async fn require_compatible(&mut self, set: SetId, changed: Vec<u32>) -> Result<(), Error> {
        let mut conflict = changed.iter().copied().find(|id| !self.accepts_changes(*id));
        if conflict.is_none() {
            let newest = self.newest_catalog().await?;
            conflict = changed.into_iter().find(|id| !self.is_compatible(&newest, *id));
        }
        match conflict {
            Some(id) => Err(self.outdated_plan_error(set, id).await),
            None => Ok(()),
        }
    }

    /// Schedules the check of a catalog row that is not a table's for the end of the running statement, since the
    /// commit may accept changes.
    pub(super) fn check_with_statement(&mut self, id: u32) {
        let has_table = self.statement.has_table;
        let is_new = self.checks.pending.contains(id) && !self.accepts_changes(id);
        match self.weak.as_mut().filter(|weak| weak.validates_markers && is_new) {
            Some(weak) if has_table => weak.read_view.uses(id),
            Some(weak) => weak.has_uncompared_rows = true,
            None => {}
        }
    }

    /// Checks the rows of a statement that has no table, with whose row they could be read.
    pub(super) async fn check_uncompared_rows(&mut self) -> Result<(), Error> {
        let has_unseen = self.weak.as_mut().is_some_and(|weak| std::mem::take(&mut weak.has_uncompared_rows));
        if has_unseen && !self.database.has_fresh_catalog() {
            Box::pin(self.renew_catalog()).await?;
        }
        Ok(())
    }
}
