//! System tables, which are computed from the catalog and the session: `pg_catalog` and `information_schema`.
//!
//! Every table is a [`Definition`]. Its columns are those of PostgreSQL 15, with types that exist here: `xid` is `oid`,
//! `aclitem[]` is `text[]`, and `pg_node_tree` is `text`. Tables about things that cannot exist here, such as foreign
//! servers, have no rows.
//!
//! A table that grows with the catalog declares lookup columns, through which a query builds only the rows of a few
//! objects ([`Selection`]).

mod activity;
mod arrays;
mod casts;
mod collations;
mod constraints;
mod context;
mod database_statistics;
mod definition;
mod dependencies;
mod empty;
mod extension_members;
mod index_statistics;
mod indexes;
mod information_schema;
mod markers;
mod operator_classes;
mod operators;
mod partitions;
mod placement_advice;
mod policies;
mod procedures;
mod progress;
mod relations;
mod replication;
mod resolve;
mod roles;
mod routines;
mod schemas;
mod selection;
mod sequences;
mod server;
mod shared_dependencies;
mod statistics;
mod text_search;
mod time_zones;
mod triggers;
mod types;
mod user_types;
mod views;

use std::cell::Cell;

pub use context::{Gateways, IndexBuildProgress, Selection, TableContext};
pub use definition::Definition;
pub(crate) use definition::{Growth, Key};
pub use markers::{Marker, awaits_key, split_marker};
pub use operator_classes::operator_class_name;
pub use resolve::{Resolved, relation_name, resolve, search};
pub use types::declared_type;

use self::arrays::{array, text_array, vector};
use self::definition::{Builder, system_table};
use crate::catalog::{Catalog, PUBLIC};
use crate::error::Error;
use crate::types::Type;
use crate::value::{Row, Value};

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

/// All tables with names.
fn definitions() -> impl Iterator<Item = &'static Definition> {
    let filled = [
        relations::TABLES,
        indexes::TABLES,
        constraints::TABLES,
        sequences::TABLES,
        dependencies::TABLES,
        shared_dependencies::TABLES,
        types::TABLES,
        casts::TABLES,
        operators::TABLES,
        operator_classes::TABLES,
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
        progress::TABLES,
        statistics::TABLES,
        database_statistics::TABLES,
        placement_advice::TABLES,
        time_zones::TABLES,
        roles::TABLES,
        information_schema::TABLES,
        information_schema::data_types::TABLES,
        information_schema::implementation::TABLES,
        information_schema::privileges::TABLES,
        information_schema::usage::TABLES,
    ];
    filled.into_iter().flatten().copied().chain(empty::TABLES)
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

    /// The objects that may have rows with an OID in a column; `None` for all.
    pub fn select(&self, catalog: &Catalog, column: usize, value: &Value) -> Option<Selection> {
        let (Value::Oid(oid), mut selection) = (value, Selection::default()) else { return None };
        selection.add_oid(catalog, self.key(column)?, *oid).map(|()| selection)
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_sql_catalog::replication::SlotStatus;

    use super::*;
    use crate::catalog::testing::table;
    use crate::catalog::{ObjectDescriptor, Rights};
    use crate::context::SessionInfo;
    use crate::context::testing::test_context;
    use crate::session_registry::{Lock, LockTarget, SessionDefault};
    use crate::settings::SettingsSnapshot;
    use crate::statistics::advice::PlacementAdvice;
    use crate::statistics::{DatabaseCounters, SessionActivity, StatementStats, TableCounters};
    use crate::storage::Epoch;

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
            | (Value::Numeric(_), Type::Numeric(_))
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

        fn encryption(&self) -> Result<Vec<crate::statistics::SessionEncryption>, Error> {
            Ok(vec![crate::statistics::SessionEncryption { process_id: 1, user: "ann".to_owned(), tls: None }])
        }

        fn progress(&self) -> Result<Vec<crate::statistics::SessionProgress>, Error> {
            use crate::statistics::{CopyProgress, Progress, RewriteProgress, SessionProgress};
            let both = [Progress::Copy(CopyProgress::default()), Progress::Rewrite(RewriteProgress::default())];
            Ok(both.map(|progress| SessionProgress { process_id: 1, user: "ann".to_owned(), progress }).into())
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

        fn replicas(&self) -> Result<Vec<crate::storage::ReplicaInfo>, Error> {
            Ok(vec![crate::storage::ReplicaInfo { replica_set: 1, instance: "alpha".to_owned(), state: "leader" }])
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
            builds: &|| {
                Ok(vec![IndexBuildProgress {
                    table: 7,
                    index: 8,
                    process_id: 1,
                    rows_done: 2,
                    rows: 3,
                    rows_per_second: None,
                }])
            },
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
