//! The transaction's catalog, and the rows of it that statements rely on. `catalog_rows` compares those rows.

use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_sql::catalog::{Catalog, Sequence, Table};
use quorate_sql::error::Error;
use quorate_sql::storage::changes::append_ddl;
use quorate_sql::storage::{CatalogAccess, Isolation};

use super::SessionTransaction;
use super::isolation::catalog_changed_error;
use crate::database::errors::map_changed_error;
use crate::store::catalog::{CatalogSnapshot, VersionRow};

impl SessionTransaction {
    fn relies_on_rows_changed_in(&self, other: &CatalogSnapshot) -> bool {
        let mut relied_on = self.checks.compared.iter().chain(self.checks.pending.iter());
        relied_on.any(|table| other.rows.get(table) != self.catalog_snapshot.rows.get(table))
    }

    /// Catches up with the DDL that committed between the planning of a READ ONLY block's first read and its snapshot.
    /// A later statement on such a table would fail, and could not be retried.
    async fn adopt_catalog_of_snapshot(&mut self) -> Result<(), Error> {
        let (set, own) = (self.reading_set(), self.catalog_snapshot.version.version);
        let announced = self.database.session_registry.announced_catalog_version();
        let has_heard_of_ddl = announced.max(self.database.catalog_snapshot().version.version) > own;
        // Without an element of the set, the check would cost every block a request.
        if self.txn.is_historical() || !(has_heard_of_ddl || self.database.router.has_element(set)) {
            return Ok(());
        }
        self.checks.may_predate_snapshot = false;
        let known = self.database.read_catalog(&mut self.txn, set).await?;
        // Later DDL on other tables must not fail a block whose reads are validated.
        self.txn.forget_system_keys(&[VersionRow::key()].into());
        if known.version.version > own
            && known.map.routing_version == self.catalog_snapshot.map.routing_version
            && !self.relies_on_rows_changed_in(&known)
        {
            self.rebase_onto(known);
        }
        Ok(())
    }
}

#[async_trait]
impl CatalogAccess for SessionTransaction {
    async fn read(&mut self) -> Result<Arc<Catalog>, Error> {
        if let Some(altered) = &self.altered {
            return Ok(altered.clone());
        }
        // A transaction that has touched nothing yet may use the newest catalog; later only that of its snapshot.
        if self.is_untouched() {
            self.catalog_snapshot = self.database.catalog_for_new_transaction().await;
        }
        if self.needs_first_snapshot() {
            Box::pin(self.take_first_snapshot()).await?;
        }
        if self.checks.may_predate_snapshot && self.tables.is_planning() && self.txn.snapshot().is_some() {
            Box::pin(self.adopt_catalog_of_snapshot()).await?;
        }
        Ok(self.catalog_snapshot.catalog.clone())
    }

    async fn is_current(&mut self) -> Result<bool, Error> {
        if (self.altered.is_some() && !self.ddl.merges) || self.txn.is_historical() {
            return Ok(true);
        }
        match &self.weak {
            Some(weak) if weak.isolation == Isolation::RepeatableRead && weak.read_view.view.has_begun() => {
                return Ok(true);
            }
            Some(_) => return self.renew_catalog().await,
            None => {}
        }
        self.take_global_snapshot(false).await?;
        let before = self.catalog_snapshot.version;
        // Not after a global read snapshot, which is valid only for its map (rule 17, global read snapshots).
        let (is_untouched, reading) = (self.is_untouched(), self.reading_set());
        let (set, _) = self.get_from_any_set(reading, &[VersionRow::key()]).await?;
        let known = self.database.read_catalog(&mut self.txn, set).await?;
        if known.version == before {
            return Ok(true);
        }
        // A set that has left still has the catalog from that time.
        if known.map.routing_version != self.catalog_snapshot.map.routing_version
            && !(is_untouched && known.map.complete_sets().any(|is| is == set))
        {
            return Err(map_changed_error());
        }
        if self.relies_on_rows_changed_in(&known) {
            return Err(catalog_changed_error());
        }
        if self.rebase_onto(known) { Ok(false) } else { Err(catalog_changed_error()) }
    }

    async fn is_newest(&mut self) -> Result<bool, Error> {
        if self.altered.is_none() && self.weak.as_ref().is_some_and(|weak| weak.isolation == Isolation::ReadCommitted) {
            let is_newest = self.renew_catalog().await?;
            if is_newest && self.tables.is_planning() {
                self.accept_compatible_ddl();
            }
            return Ok(is_newest);
        }
        if self.altered.is_some() || !self.is_untouched() {
            return Ok(true);
        }
        let newest = self.database.refresh_catalog(self.reading_set()).await?;
        Ok(newest.version == self.catalog_snapshot.version)
    }

    async fn lock_objects(&mut self, objects: &[u32]) -> Result<(), Error> {
        // DDL inserts only into new storage.
        self.txn.track_inserts(false);
        self.begin_ddl(objects).await
    }

    async fn alter(&mut self, new: Arc<Catalog>) -> Result<(), Error> {
        let old = self.own_catalog();
        self.apply_ddl(new.clone()).await?;
        append_ddl(self, &old, &new).await
    }

    async fn new_storage_id(&mut self) -> Result<u32, Error> {
        self.allocate_id().await
    }

    fn uses_table(&mut self, table: &Table) {
        self.statement.partial.reported.clear();
        self.statement.has_table = true;
        self.statement.scope.add(table, &self.catalog_snapshot);
        if let Some(weak) = &mut self.weak {
            return weak.read_view.uses(table.id);
        }
        self.checks.compares_map |= self.altered.is_none();
        self.rely_on_catalog_row(table.id);
    }

    fn uses_sequence(&mut self, sequence: &Sequence) {
        self.rely_on_catalog_row(sequence.id);
        self.check_with_statement(sequence.id);
    }

    fn uses_catalog_row(&mut self, id: u32) {
        match &mut self.weak {
            // A view's rows stand for the map as well, so one of them must be a table's.
            Some(weak) if self.statement.has_table => weak.read_view.uses(id),
            _ => {
                self.rely_on_catalog_row(id);
                self.check_with_statement(id);
            }
        }
    }

    fn expect_row(&mut self, key: Bytes, value: Option<Bytes>) {
        assert!(!self.checks.pending.is_empty(), "a row is compared along with those of the catalog");
        self.checks.expected.push((key, value));
    }

    async fn validate_tables(&mut self) -> Result<(), Error> {
        // So that a duplicate among its rows is this statement's error.
        self.txn.check_inserts().await.map_err(self.fail())?;
        // A writing transaction compares once, at the end, which saves a message per statement.
        if self.wrote_to.is_empty() { self.compare_pending().await } else { self.check_uncompared_rows().await }
    }
}
