//! The built-in databases `postgres`, `template0` and `template1`, which PostgreSQL's tools expect on every server.
//!
//! They are empty and read-only, so they need no replica sets and work at every feature level. A database that an
//! operator has created under one of these names takes precedence.

use std::sync::Arc;

use quorate_async_trait::async_trait;
use quorate_levels::FeatureLevel;
use quorate_sql::catalog::{Catalog, Roles, RolesChange};
use quorate_sql::databases::DatabaseInfo;
use quorate_sql::error::Error;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::storage::databases::Databases;
use quorate_sql::storage::{self, Database};
use tokio::sync::watch;

use crate::database::state::SharedState;

/// Far above the numbers of real databases, which begin at 1 and so collide with PostgreSQL's OIDs for these.
const FIRST_OID: u32 = 2_000_000_001;

/// All built-in databases.
pub fn list() -> impl Iterator<Item = DatabaseInfo> {
    ["postgres", "template0", "template1"].into_iter().zip(FIRST_OID..).map(|(name, oid)| DatabaseInfo {
        is_template: name != "postgres",
        allows_connections: name != "template0",
        is_builtin: true,
        ..DatabaseInfo::new(oid, name)
    })
}

/// A built-in database for one session.
pub struct BuiltinDatabase {
    empty: MemoryDatabase,
    shared: SharedState,
    level: watch::Receiver<FeatureLevel>,
}

impl BuiltinDatabase {
    /// `level` follows the grid's feature level.
    pub fn new(shared: SharedState, level: watch::Receiver<FeatureLevel>) -> Self {
        Self { empty: MemoryDatabase::new(), shared, level }
    }
}

fn unsupported(feature: &str) -> Error {
    Error::unsupported(format_args!("{feature} in a built-in database"), "Connect to another database.")
}

#[async_trait]
impl Database for BuiltinDatabase {
    fn begin(&self, options: &storage::TransactionOptions) -> Result<Box<dyn storage::Transaction>, Error> {
        self.empty.begin(options)
    }

    fn cached_catalog(&self) -> Arc<Catalog> {
        self.empty.cached_catalog()
    }

    fn database_names(&self) -> Vec<(u32, String)> {
        self.shared.all_databases.read().clone()
    }

    fn databases(&self) -> Option<Arc<dyn Databases>> {
        self.shared.databases.get().cloned()
    }

    async fn txid_status(&self, txid: i64) -> Result<Option<&'static str>, Error> {
        self.empty.txid_status(txid).await
    }

    fn durability(&self) -> storage::Durability {
        storage::Durability::ReadOnly
    }

    fn gateways(&self) -> &dyn storage::Gateways {
        self.empty.gateways()
    }

    /// Sessions share nothing here, so advisory locks and notifications would not work.
    fn require_feature(&self, feature: &str) -> Result<(), Error> {
        Err(unsupported(feature))
    }

    fn feature_level(&self) -> u32 {
        *self.level.borrow()
    }

    /// PostgreSQL's default. Databases that its tools create from here inherit it.
    fn initial_settings(&self) -> Vec<(String, String)> {
        vec![("default_transaction_isolation".to_owned(), "read committed".to_owned())]
    }

    fn roles(&self) -> Arc<Roles> {
        self.shared.roles.get()
    }

    async fn change_roles(&self, change: RolesChange) -> Result<(), Error> {
        self.shared.roles.change(change).await
    }

    fn history(&self) -> &dyn storage::History {
        self
    }

    fn sequences(&self) -> &dyn storage::SequenceStore {
        self.empty.sequences()
    }
}

#[async_trait]
impl storage::History for BuiltinDatabase {
    async fn create_epoch(&self) -> Result<u64, Error> {
        Err(unsupported("an epoch"))
    }

    async fn await_epoch(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn epochs(&self) -> Result<Vec<storage::Epoch>, Error> {
        Ok(Vec::new())
    }

    async fn historical_snapshot(
        &self,
        moment: storage::AsOfTarget,
    ) -> Result<Arc<dyn storage::HistoricalSnapshot>, Error> {
        Err(moment.not_retained_error())
    }

    async fn historical_snapshot_after(&self, _: u64) -> Result<Option<Arc<dyn storage::HistoricalSnapshot>>, Error> {
        Err(unsupported("an epoch"))
    }

    fn history_id(&self, _: &Catalog) -> Result<u64, Error> {
        Ok(0)
    }
}
