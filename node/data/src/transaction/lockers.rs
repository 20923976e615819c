//! The tables of which a READ COMMITTED block has only locked rows.
//!
//! Triggers, new indexes and new foreign keys do not affect such a *locker*. It neither waits for that DDL nor makes it
//! wait, and its commit validates a marker that the DDL does not write. Before its first write the table is *promoted*:
//! its catalog row is compared again, like that of a table that the transaction has not used yet.

use std::sync::Arc;

use quorate_sql::catalog::Table;
use quorate_sql::key::storage_id;
use quorate_sql::storage::TableAccess;

use super::SessionTransaction;
use super::id_set::IdSet;
use crate::store::catalog::{locker_marker_key, table_key};

/// The state of a transaction as a locker.
#[derive(Default)]
pub(super) struct Lockers {
    only_locked: IdSet,
    /// The tables that the running statement has promoted, each with whether its row had been compared.
    promoted: Vec<(u32, bool)>,
}

impl Lockers {
    pub(super) fn begin_statement(&mut self) {
        self.promoted.clear();
    }

    pub(super) fn contains(&self, table: u32) -> bool {
        self.only_locked.contains(table)
    }
}

impl SessionTransaction {
    /// Notes the tables of a statement that is about to run, and the usages that it needs.
    pub(super) fn want_tables(&mut self, tables: &[Arc<Table>], how: TableAccess) {
        if how == TableAccess::Read {
            return self.want_to_read(tables);
        }
        for table in tables {
            self.statement.scope.add_locked(table);
            if how == TableAccess::Write {
                self.promote(table.id);
            } else if self.weak.as_ref().is_some_and(|weak| weak.validates_markers)
                && table.is_outside_partitioning()
                && !self.checks.compared.contains(table.id)
                && !self.checks.pending.contains(table.id)
            {
                self.only_lock(table.id);
            }
            self.want(table.id);
        }
    }

    fn only_lock(&mut self, table: u32) {
        if self.tables.lockers.only_locked.insert(table) {
            self.txn.set_marker(table_key(table), Some(locker_marker_key(table)));
        }
    }

    /// Makes the commit rely on the whole definition of a table, if the transaction has only locked rows of it.
    pub(super) fn promote(&mut self, table: u32) {
        if self.tables.lockers.only_locked.remove(table) {
            self.tables.lockers.promoted.push((table, self.checks.compared.remove(table)));
            self.txn.set_marker(table_key(table), None);
            self.rely_on_catalog_row(table);
        }
    }

    /// For a table that the commit no longer relies on in any way.
    pub(super) fn forget_locker(&mut self, table: u32) {
        self.tables.lockers.promoted.retain(|(promoted, _)| *promoted != table);
        if self.tables.lockers.only_locked.remove(table) {
            self.txn.set_marker(table_key(table), None);
        }
    }

    /// Before a key is written. Referential actions write tables that their statement does not name.
    pub(super) fn promote_owner_of(&mut self, key: &[u8]) {
        let is_owner = |id: &u32| {
            self.catalog_snapshot
                .catalog
                .table_by_id(*id)
                .is_some_and(|table| Some(table.storage_id) == storage_id(key))
        };
        if let Some(table) = self.tables.lockers.only_locked.iter().copied().find(is_owner) {
            self.promote(table);
        }
    }

    /// For a statement that is retried, once its writes are rolled back.
    pub(super) fn undo_promotions(&mut self) {
        for (table, was_compared) in std::mem::take(&mut self.tables.lockers.promoted) {
            self.only_lock(table);
            if was_compared {
                self.checks.compared.insert(table);
            }
        }
    }

    /// Whether a statement that has promoted the table can still be planned again.
    pub(super) fn is_being_promoted(&self, table: u32) -> bool {
        self.tables.is_planning() && self.tables.lockers.promoted.iter().any(|(promoted, _)| *promoted == table)
    }
}
