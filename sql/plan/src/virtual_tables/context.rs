//! The inputs from which the rows of system tables are computed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_sql_catalog::replication::SlotStatus;

use super::arrays::{array, text_array};
use crate::catalog::{Acl, Catalog, Column, DatabaseAcl, Rights, Table};
use crate::context::EvalContext;
use crate::error::Error;
use crate::parse::privileges::ObjectKind;
use crate::session_registry::{Lock, SessionDefault};
use crate::settings::SettingsSnapshot;
use crate::statistics::advice::PlacementAdvice;
use crate::statistics::{
    DatabaseCounters, SessionActivity, SessionEncryption, SessionProgress, StatementStats, TableCounters,
};
use crate::storage::{Epoch, ReplicaInfo};
use crate::types::Type;
use crate::value::Value;

/// The inputs from which the rows are computed.
pub struct TableContext<'a> {
    /// The tables.
    pub catalog: &'a Catalog,
    /// The objects that a lookup has found; `None` for all.
    pub selection: Option<&'a Selection>,
    /// The session's settings.
    pub settings: &'a SettingsSnapshot,
    /// The database's name.
    pub database: &'a str,
    /// The roles, and the session's.
    pub rights: &'a Rights,
    /// Prints expressions, and reads sequences.
    pub context: &'a dyn EvalContext,
    /// Reads the builds of indexes.
    pub builds: &'a dyn Fn() -> Result<Vec<IndexBuildProgress>, Error>,
    /// Reads the epochs.
    pub epochs: &'a dyn Fn() -> Result<Vec<Epoch>, Error>,
    pub gateways: &'a dyn Gateways,
}

/// The objects whose rows are built.
#[derive(Debug, Default)]
pub struct Selection {
    /// Ids of stored objects.
    pub(super) stored: BTreeSet<u32>,
    /// OIDs of system tables and of other built-in objects, except types.
    pub(super) system: BTreeSet<u32>,
    /// OIDs of built-in types.
    pub(super) types: BTreeSet<u32>,
}

/// Collects data from all gateways of the database.
pub trait Gateways {
    fn sessions(&self) -> Result<Vec<SessionActivity>, Error>;
    /// The sessions of all databases.
    fn grid_sessions(&self) -> Result<Vec<SessionActivity>, Error> {
        self.sessions()
    }
    fn encryption(&self) -> Result<Vec<SessionEncryption>, Error>;
    fn progress(&self) -> Result<Vec<SessionProgress>, Error>;
    /// The settings of ALTER DATABASE and ALTER ROLE.
    fn session_defaults(&self) -> Result<Vec<SessionDefault>, Error>;
    fn locks(&self) -> Result<Vec<Lock>, Error>;
    fn statements(&self) -> Result<Vec<StatementStats>, Error>;
    fn database_usage(&self) -> Result<DatabaseCounters, Error>;
    fn placement_advice(&self) -> Result<Vec<PlacementAdvice>, Error>;
    fn replication_slots(&self) -> Result<Vec<SlotStatus>, Error>;
    fn replicas(&self) -> Result<Vec<ReplicaInfo>, Error>;
    /// By the ids of tables and indexes.
    fn tables(&self) -> Result<BTreeMap<u32, TableCounters>, Error>;
}

/// The build of an index.
pub struct IndexBuildProgress {
    pub table: u32,
    pub index: u32,
    pub process_id: i32,
    pub rows_done: u64,
    /// The estimated rows of the table, or 0 if they are not known.
    pub rows: u64,
    pub rows_per_second: Option<u64>,
}

impl TableContext<'_> {
    /// OID and name.
    pub(super) fn owner(&self, acl: Option<&Acl>) -> (u32, &str) {
        self.rights.displayed_owner(acl.and_then(|acl| acl.owner.as_deref()))
    }

    /// See [`Acl::items`]; NULL if nothing was granted.
    pub(super) fn acl_items(&self, acl: Option<&Acl>, of: Result<ObjectKind, usize>) -> Value {
        // NULL stands for the owner's privileges, so an owner without any needs an empty array.
        let is_explicit = of.is_ok() && acl.is_some_and(|acl| !acl.withheld.is_empty());
        let items =
            acl.map(|acl| acl.items(self.owner(Some(acl)).1, of)).filter(|items| is_explicit || !items.is_empty());
        items.map_or(Value::Null, |items| array(Type::Text, items.into_iter().map(Value::from)))
    }

    /// The items of an object on which PUBLIC starts with privileges, so that NULL cannot stand for "none granted".
    /// PostgreSQL lists PUBLIC first, except on schemas.
    pub(super) fn explicit_acl_items(acl: &Acl, owner: &str, kind: ObjectKind) -> Value {
        let mut items = acl.items(owner, Ok(kind));
        if items.is_empty() {
            items.push(format!("{0}={1}/{0}", crate::keywords::quote_ident(owner), kind.privileges().letters()));
        }
        items.sort_by_key(|item| kind == ObjectKind::Schema || !item.starts_with('='));
        text_array(items)
    }

    /// `None` as long as it is as in any database; that of another one is not known here.
    pub(super) fn database_acl(&self, name: &str) -> Option<&Acl> {
        Some(&self.catalog.acl().database)
            .filter(|acl| name == self.database && **acl != DatabaseAcl::default().database)
    }

    pub(super) fn show(&self, table: &Table, text: &str) -> String {
        self.context.deparse(table, text, None, false)
    }

    pub(super) fn default_of(&self, table: &Table, column: &Column) -> Option<String> {
        Some(self.context.deparse(table, column.displayed_default()?, Some(&column.ty), false))
    }
}
