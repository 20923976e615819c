//! System tables, which are computed from the catalog and the session: `pg_catalog` and `information_schema`.
//!
//! Every table is a [`Definition`]. Its columns are those of PostgreSQL 15, with types that exist here: `xid` is `oid`,
//! `aclitem[]` is `text[]`, and `pg_node_tree` is `text`. Tables about things that cannot exist here, such as foreign
//! servers, have no rows.
//!
//! A table that grows with the catalog declares lookup columns, through which a query builds only the rows of a few
//! objects ([`Selection`]).

mod activity;
mod casts;
mod collations;
mod constraints;
mod database_statistics;
mod dependencies;
mod empty;
mod extension_members;
mod index_statistics;
mod indexes;
mod information_schema;
mod markers;
mod operators;
mod partitions;
mod placement_advice;
mod policies;
mod procedures;
mod relations;
mod replication;
mod resolve;
mod roles;
mod routines;
mod schemas;
mod selection;
mod sequences;
mod server;
mod statistics;
mod text_search;
mod time_zones;
mod triggers;
mod types;
mod user_types;
mod views;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_sql_catalog::replication::SlotStatus;

pub use markers::{Marker, awaits_key, split_marker};
pub use resolve::{Resolved, relation_name, resolve, search};
pub(crate) use selection::Key;
pub use selection::Selection;
pub use server::operator_class_name;
pub use types::declared_type;

use crate::catalog::{Acl, Catalog, Column, DatabaseAcl, PUBLIC, Rights, Table, oids};
use crate::context::EvalContext;
use crate::error::Error;
use crate::parse::privileges::ObjectKind;
use crate::session_registry::{Lock, SessionDefault};
use crate::settings::SettingsSnapshot;
use crate::statistics::advice::PlacementAdvice;
use crate::statistics::{DatabaseCounters, SessionActivity, StatementStats, TableCounters};
use crate::storage::Epoch;
use crate::types::Type;
use crate::value::{Row, Value};

/// A table of the system with its columns and where its rows come from.
pub struct Definition {
    /// `pg_catalog` or `information_schema`.
    schema: &'static str,
    name: &'static str,
    /// As in PostgreSQL, where it has a fixed one; unique among these tables.
    oid: u32,
    /// Names and types: `oid oid, relname name`.
    columns: &'static str,
    /// `None` for tables that never have rows.
    rows: Option<Builder>,
}

/// Gets a flag for each column, and leaves NULL in those that are not required.
type MakeRows = fn(&TableContext<'_>, &[bool]) -> Result<Vec<Row>, Error>;

#[derive(Clone, Copy)]
struct Builder {
    build: MakeRows,
    /// By column: its key if it is a lookup column.
    keys: &'static [&'static [Key]],
    /// At most one; none stands for [`Growth::Fixed`].
    growth: &'static [Growth],
}

/// How the number of a table's rows depends on the catalog, for estimates.
#[derive(Clone, Copy)]
pub(crate) enum Growth {
    Fixed,
    PerSchema,
    /// With the typical number of rows.
    PerObject(u8),
}

thread_local! {
    static ROWS_BUILT: Cell<usize> = const { Cell::new(0) };
}

/// The number of rows of system tables that this thread has built. Tests measure the work of a query with it.
pub fn rows_built() -> usize {
    ROWS_BUILT.get()
}

/// A table of the system.
#[derive(Clone, Copy)]
pub struct VirtualTable(
    &'static Definition,
    /// Its OID in `pg_class`.
    u32,
);

impl std::fmt::Debug for VirtualTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.0.schema, self.0.name)
    }
}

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

/// Collects data from all gateways of the database.
pub trait Gateways {
    fn sessions(&self) -> Result<Vec<SessionActivity>, Error>;
    /// The settings of ALTER DATABASE and ALTER ROLE.
    fn session_defaults(&self) -> Result<Vec<SessionDefault>, Error>;
    fn locks(&self) -> Result<Vec<Lock>, Error>;
    fn statements(&self) -> Result<Vec<StatementStats>, Error>;
    fn database_usage(&self) -> Result<DatabaseCounters, Error>;
    fn placement_advice(&self) -> Result<Vec<PlacementAdvice>, Error>;
    fn replication_slots(&self) -> Result<Vec<SlotStatus>, Error>;
    /// By the ids of tables and indexes.
    fn tables(&self) -> Result<BTreeMap<u32, TableCounters>, Error>;
}

/// The build of an index.
pub struct IndexBuildProgress {
    pub table: u32,
    pub index: u32,
    pub process_id: i32,
    pub rows_done: u64,
}

impl TableContext<'_> {
    /// OID and name.
    fn owner(&self, acl: Option<&Acl>) -> (u32, &str) {
        self.rights.displayed_owner(acl.and_then(|acl| acl.owner.as_deref()))
    }

    /// See [`Acl::items`]; NULL if nothing was granted.
    fn acl_items(&self, acl: Option<&Acl>, of: Result<ObjectKind, usize>) -> Value {
        // NULL stands for the owner's privileges, so an owner without any needs an empty array.
        let is_explicit = of.is_ok() && acl.is_some_and(|acl| !acl.withheld.is_empty());
        let items =
            acl.map(|acl| acl.items(self.owner(Some(acl)).1, of)).filter(|items| is_explicit || !items.is_empty());
        items.map_or(Value::Null, |items| array(Type::Text, items.into_iter().map(Value::from)))
    }

    /// The items of an object on which PUBLIC starts with privileges, so that NULL cannot stand for "none granted".
    /// PostgreSQL lists PUBLIC first, except on schemas.
    fn explicit_acl_items(acl: &Acl, owner: &str, kind: ObjectKind) -> Value {
        let mut items = acl.items(owner, Ok(kind));
        if items.is_empty() {
            items.push(format!("{0}={1}/{0}", crate::keywords::quote_ident(owner), kind.privileges().letters()));
        }
        items.sort_by_key(|item| kind == ObjectKind::Schema || !item.starts_with('='));
        text_array(items)
    }

    /// `None` as long as it is as in any database; that of another one is not known here.
    fn database_acl(&self, name: &str) -> Option<&Acl> {
        Some(&self.catalog.acl().database)
            .filter(|acl| name == self.database && **acl != DatabaseAcl::default().database)
    }

    fn show(&self, table: &Table, text: &str) -> String {
        self.context.deparse(table, text, None, false)
    }

    fn default_of(&self, table: &Table, column: &Column) -> Option<String> {
        Some(self.context.deparse(table, column.displayed_default()?, Some(&column.ty), false))
    }
}

/// Defines a table: columns with their types, and beside each what a row has in it.
///
/// A [`Growth`] may follow the OID. `by` and a [`Key`] after a type declare a lookup column.
macro_rules! system_table {
    (
        $name:ident = $schema:literal . $table:literal ($oid:literal $(, $growth:ident $(($each:literal))?)?),
        |$sources:ident| $rows:expr,
        |$row:pat_param| { $($column:literal $ty:literal $(by $key:ident)? = $value:expr;)* }
    ) => {
        pub(super) static $name: $crate::virtual_tables::Definition =
            $crate::virtual_tables::Definition {
                schema: $schema,
                name: $table,
                oid: $oid,
                columns: concat!($($column, " ", $ty, ",",)*),
                rows: Some($crate::virtual_tables::Builder {
                    build: |$sources, wanted| {
                        $rows.into_iter().map(|$row| {
                            let mut wanted = wanted.iter();
                            Ok(vec![$(if wanted.next() == Some(&true) {
                                $crate::value::Value::from($value)
                            } else {
                                $crate::value::Value::Null
                            }),*])
                        }).collect()
                    },
                    keys: &[$(&[$($crate::virtual_tables::Key::$key)?]),*],
                    growth: &[$($crate::virtual_tables::Growth::$growth $(($each))?)?],
                }),
            };
    };
}
pub(crate) use system_table;

/// All tables with names.
fn definitions() -> impl Iterator<Item = &'static Definition> {
    let filled = [
        relations::TABLES,
        indexes::TABLES,
        constraints::TABLES,
        sequences::TABLES,
        dependencies::TABLES,
        types::TABLES,
        casts::TABLES,
        operators::TABLES,
        text_search::TABLES,
        index_statistics::TABLES,
        collations::TABLES,
        user_types::TABLES,
        procedures::TABLES,
        routines::TABLES,
        triggers::TABLES,
        policies::TABLES,
        replication::TABLES,
        partitions::TABLES,
        views::TABLES,
        schemas::TABLES,
        server::TABLES,
        activity::TABLES,
        statistics::TABLES,
        database_statistics::TABLES,
        placement_advice::TABLES,
        time_zones::TABLES,
        roles::TABLES,
        information_schema::TABLES,
    ];
    filled.into_iter().flatten().copied().chain(empty::TABLES)
}

impl Definition {
    /// The OID in `tableoid`, in columns such as `pg_depend.classid`, and from a cast of its name to `regclass`.
    /// Clients have PostgreSQL's OIDs compiled in.
    fn class(&self) -> u32 {
        if self.oid < oids::FIRST_USER_OBJECT { self.oid } else { oids::system_table(self.oid) }
    }

    /// The OID in `pg_class`. A relation from before feature level 3 may have taken [`Definition::class`].
    fn relation_oid(&self, catalog: &Catalog) -> u32 {
        let is_taken = catalog.relation_address(self.class()).is_some();
        if is_taken { oids::system_table(self.oid) } else { self.class() }
    }

    fn columns(&self) -> impl Iterator<Item = (&'static str, Type)> {
        self.columns.split(',').filter_map(|column| {
            let (name, ty) = column.trim().split_once(' ')?;
            // In these tables `char` is the type of one byte.
            let ty = match ty {
                "char" => Type::InternalChar,
                "char[]" => Type::Array(Box::new(Type::InternalChar)),
                ty => Type::from_name(ty, &[]).unwrap_or(Type::Text),
            };
            Some((name, ty))
        })
    }
}

impl VirtualTable {
    /// The table of this name; without a schema, those of `pg_catalog`.
    pub fn find(schema: Option<&str>, name: &str) -> Option<VirtualTable> {
        let schema = schema.unwrap_or("pg_catalog");
        // Rejects other names cheaply, because every statement calls this for each of its tables.
        if schema == PUBLIC || !(schema != "pg_catalog" || name.starts_with("pg_") || name.starts_with("quorate_")) {
            return None;
        }
        let found = definitions().find(|table| table.schema == schema && table.name == name);
        found.map(|table| VirtualTable(table, table.class()))
    }

    /// The value of its column `tableoid`.
    pub fn class(&self) -> u32 {
        self.0.class()
    }

    /// The schema it is in.
    pub fn schema(&self) -> &'static str {
        self.0.schema
    }

    /// Its name.
    pub fn name(&self) -> &'static str {
        self.0.name
    }

    /// Its columns.
    pub fn columns(&self) -> Vec<(&'static str, Type)> {
        self.0.columns().collect()
    }

    /// Whether it is certain that it has no rows, now and later.
    pub fn is_empty(&self) -> bool {
        self.0.rows.is_none()
    }

    /// Whether rows can be found by the column at this position without building the whole table.
    pub fn is_lookup_column(&self, column: usize) -> bool {
        self.key(column).is_some()
    }

    pub(crate) fn key(&self, column: usize) -> Option<Key> {
        self.0.rows.as_ref()?.keys.get(column)?.first().copied()
    }

    pub(crate) fn growth(&self) -> Growth {
        self.0.rows.as_ref().and_then(|rows| rows.growth.first().copied()).unwrap_or(Growth::Fixed)
    }

    /// The `wanted` columns of the rows of the selected objects.
    pub fn rows(&self, sources: &TableContext<'_>, wanted: &[usize]) -> Result<Vec<Row>, Error> {
        let Some(builder) = &self.0.rows else { return Ok(Vec::new()) };
        let flags: Vec<bool> = (0..builder.keys.len()).map(|column| wanted.contains(&column)).collect();
        let rows = (builder.build)(sources, &flags)?;
        ROWS_BUILT.set(ROWS_BUILT.get().wrapping_add(rows.len()));
        Ok(rows.into_iter().map(|row| wanted.iter().map(|column| row[*column].clone()).collect()).collect())
    }
}

/// A list of values as an array.
fn vector(kind: crate::types::Extended, values: impl IntoIterator<Item = Value>) -> Value {
    Value::of(crate::extended::reg::Vector::new(kind, values))
}

/// NULL for an empty list.
fn text_array(items: Vec<String>) -> Value {
    (!items.is_empty()).then(|| array(Type::Text, items.into_iter().map(Value::from))).into()
}

fn array(element: Type, values: impl IntoIterator<Item = Value>) -> Value {
    Value::Array(Arc::new(crate::value::Array::new(element, values.into_iter().collect())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::ObjectDescriptor;
    use crate::catalog::testing::table;
    use crate::context::SessionInfo;
    use crate::context::testing::test_context;
    use crate::session_registry::LockTarget;

    /// Whether a value is one that a column of this type holds.
    fn fits(value: &Value, ty: &Type) -> bool {
        match (value, ty) {
            (Value::Null, _) => true,
            (Value::Array(array), Type::Array(element)) => array.values().iter().all(|value| fits(value, element)),
            (Value::Datum(datum), ty) => datum.ty() == *ty,
            (Value::Bool(_), Type::Bool)
            | (Value::Int16(_), Type::Int16)
            | (Value::Int32(_), Type::Int32)
            | (Value::Int64(_), Type::Int64)
            | (Value::Float4(_), Type::Float4)
            | (Value::Float8(_), Type::Float8)
            | (Value::Oid(_), Type::Oid)
            | (Value::Interval(_), Type::Interval(_))
            | (Value::TimestampTz(_), Type::TimestampTz(_))
            | (Value::Text(_), Type::Text | Type::Varchar(_) | Type::Name | Type::InternalChar) => true,
            _ => false,
        }
    }

    struct OneSession;

    impl Gateways for OneSession {
        fn sessions(&self) -> Result<Vec<SessionActivity>, Error> {
            Ok(vec![crate::statistics::Activity::new().snapshot(1, "ann")])
        }

        fn session_defaults(&self) -> Result<Vec<SessionDefault>, Error> {
            Ok(vec![SessionDefault { role: None, name: "timezone".to_owned(), value: "UTC".to_owned() }])
        }

        fn locks(&self) -> Result<Vec<Lock>, Error> {
            let advisory = LockTarget::Advisory(crate::session_registry::AdvisoryLock {
                number: -1,
                is_pair: false,
                shared: true,
            });
            Ok([advisory, LockTarget::Transaction(7)]
                .map(|target| Lock { process_id: 1, target, is_granted: false })
                .into())
        }

        fn statements(&self) -> Result<Vec<StatementStats>, Error> {
            Ok(vec![StatementStats::default()])
        }

        fn database_usage(&self) -> Result<DatabaseCounters, Error> {
            Ok(DatabaseCounters::default())
        }

        fn placement_advice(&self) -> Result<Vec<PlacementAdvice>, Error> {
            Ok(Vec::new())
        }

        fn replication_slots(&self) -> Result<Vec<SlotStatus>, Error> {
            Ok(Vec::new())
        }

        fn tables(&self) -> Result<BTreeMap<u32, TableCounters>, Error> {
            Ok(BTreeMap::new())
        }
    }

    #[test]
    fn rows_match_the_declared_columns() {
        let catalog = Catalog::new(1, [ObjectDescriptor::Table(table(7, "t"))]);
        let settings = SettingsSnapshot::default();
        let sources = TableContext {
            catalog: &catalog,
            selection: None,
            settings: &settings,
            database: "test",
            rights: &Rights::of_session(Default::default(), "ann", None, None).expect("the grid is open"),
            context: &test_context(),
            builds: &|| Ok(vec![IndexBuildProgress { table: 7, index: 8, process_id: 1, rows_done: 2 }]),
            epochs: &|| Ok(vec![Epoch { number: 1, time: 0 }]),
            gateways: &OneSession,
        };
        for table in definitions() {
            let columns: Vec<(&str, Type)> = table.columns().collect();
            assert_eq!(columns.len(), table.columns.split(',').filter(|column| !column.trim().is_empty()).count());
            for row in
                VirtualTable(table, table.oid).rows(&sources, &Vec::from_iter(0..columns.len())).expect(table.name)
            {
                assert_eq!(row.len(), columns.len(), "{}", table.name);
                for (value, (column, ty)) in row.iter().zip(&columns) {
                    assert!(fits(value, ty), "{}.{column} is {ty}, not {value:?}", table.name);
                }
            }
        }
    }

    #[test]
    fn every_table_has_an_oid_of_its_own() {
        let mut oids: Vec<u32> = definitions().map(|table| table.oid).collect();
        let all = oids.len();
        oids.sort_unstable();
        oids.dedup();
        assert_eq!(oids.len(), all);
    }

    #[test]
    fn relations_are_found_by_name_and_named_by_oid() {
        let catalog = Catalog::new(1, [ObjectDescriptor::Table(table(7, "t"))]);
        let context = test_context();
        let path = context.search_path().expect("the grid is open");
        let relation_oid = |catalog, schema, name| resolve(catalog, &path, schema, name).map(Resolved::oid);
        assert_eq!(relation_oid(&catalog, None, "t"), Some(7));
        for (schema, name) in [("public", "t"), ("public", "t_pkey"), ("pg_catalog", "pg_class")] {
            let oid = relation_oid(&catalog, Some(schema), name).expect(name);
            assert_eq!(relation_name(&catalog, oid), Some((schema, name.to_owned())));
        }
        assert_eq!(relation_oid(&catalog, Some("pg_catalog"), "t"), None);
    }

    #[test]
    fn an_old_table_keeps_the_oid_of_a_system_catalog() {
        let catalog = Catalog::new(1, [ObjectDescriptor::Table(table(1259, "t"))]);
        let context = test_context();
        let path = context.search_path().expect("the grid is open");
        let system = resolve(&catalog, &path, None, "pg_class").expect("it is built in");
        assert_eq!(system.regclass(), 1259);
        assert_eq!(relation_name(&catalog, system.oid()), Some(("pg_catalog", "pg_class".to_owned())));
        assert_eq!(relation_name(&catalog, 1259), Some(("public", "t".to_owned())));
    }
}
