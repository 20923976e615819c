//! A database as one gateway sees it. The defaults describe a standalone database with default options.

use std::sync::Arc;

use quorate_async_trait::async_trait;

use super::databases::Databases;
use super::{Durability, Gateways, History, SequenceStore, Transaction, TransactionOptions};
use crate::catalog::{Catalog, Roles, RolesChange, Table};
use crate::databases::{Ctype, Stemmers};
use crate::error::Error;
use crate::key;
use crate::table_statistics::{Purpose, TableStatistics};

/// A handle to a database, shared by the sessions of one gateway.
#[async_trait]
pub trait Database: Send + Sync {
    /// Begins a transaction. Costs nothing until the first read or write.
    fn begin(&self, options: &TransactionOptions) -> Result<Box<dyn Transaction>, Error>;
    /// The newest catalog that this gateway has. It may be outdated, so transactions check results that depend on it.
    fn cached_catalog(&self) -> Arc<Catalog>;
    /// This gateway and the others.
    fn gateways(&self) -> &dyn Gateways;
    /// Epochs and historical snapshots.
    fn history(&self) -> &dyn History;
    /// The ranges and bounds of sequences.
    fn sequences(&self) -> &dyn SequenceStore;
    /// `committed`, `aborted`, `in progress`, or `None` if the outcome is no longer known.
    async fn txid_status(&self, txid: i64) -> Result<Option<&'static str>, Error>;
    /// The current durability of commits.
    fn durability(&self) -> Durability;
    /// 0A000 while an instance of the grid may lack a feature that came with the weaker isolation levels.
    fn require_feature(&self, feature: &str) -> Result<(), Error>;
    /// The grid's feature level, as last received by this gateway. It only rises.
    fn feature_level(&self) -> u32;
    /// The grid's roles, as last received by this gateway. Returns the same `Arc` until they change.
    fn roles(&self) -> Arc<Roles>;
    /// Changes the roles, and waits briefly for all gateways to receive them. 40001 if they have changed meanwhile.
    async fn change_roles(&self, change: RolesChange) -> Result<(), Error>;
    /// The numbers and names of the host's databases, for listing them. Empty for a standalone database.
    fn database_names(&self) -> Vec<(u32, String)> {
        Vec::new()
    }
    /// The databases of the grid; `None` for a standalone database.
    fn databases(&self) -> Option<Arc<dyn Databases>> {
        None
    }
    /// The default collation, which never changes; `None` for byte order.
    fn default_collation(&self) -> Option<Arc<str>> {
        None
    }
    /// Whether the default collation comes from `ICU_LOCALE`, and so maps the case of letters too.
    fn has_icu_provider(&self) -> bool {
        false
    }
    /// `LC_CTYPE`, which never changes.
    fn ctype(&self) -> Ctype {
        Ctype::Unicode
    }
    /// The option STEMMERS, which never changes.
    fn stemmers(&self) -> Stemmers {
        Stemmers::default()
    }
    /// The settings that the database was created with.
    fn initial_settings(&self) -> Vec<(String, String)> {
        Vec::new()
    }
    /// Whether the values of sequences with `CACHE 1` increase across gateways.
    fn has_ordered_sequences(&self) -> bool {
        false
    }
    /// Whether the database follows another, or has stopped accepting writes for one. Its sessions only read.
    fn is_standby(&self) -> bool {
        false
    }
    /// Whether new tables without a DISTRIBUTE clause start whole in the home slot.
    fn has_auto_placement(&self) -> bool {
        false
    }
    /// The compressed size of a table at home, and the free space beside it, if this instance has a replica. Reads no
    /// rows, and misses those that are not flushed yet.
    fn local_size(&self, _table: &Table) -> Option<LocalSize> {
        None
    }
    /// Counts the transactions that write to replicas on this instance, through any gateway. Each counts at most once.
    fn write_count(&self) -> u64 {
        0
    }
    /// This gateway's estimates for a table, if it has any. Never waits: missing or stale ones are refreshed in the
    /// background.
    fn table_statistics(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        self.gateways().session_registry().table_statistics.get(table.storage_id, Purpose::Planning)
    }
    /// For each slot, the ordinal of its replica set among those of the database. Only for estimates.
    fn slot_owners(&self) -> Vec<usize> {
        vec![0; key::SLOTS.into()]
    }
}

/// See [`Database::local_size`].
#[derive(Clone, Copy, Debug)]
pub struct LocalSize {
    /// The bytes of its rows and index entries on disk, including garbage.
    pub stored: u64,
    /// The bytes that the disk can take before it refuses writes.
    pub free: u64,
}
