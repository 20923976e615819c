//! The catalog as functions see it. The defaults are for evaluation outside a session, where there is no catalog.

use std::sync::Arc;

use crate::catalog::{Catalog, OutdatedObject, PolicyCondition, Routine, Table};
use crate::error::Error;
use crate::parse::ddl::RoutineBody;
use crate::table_statistics::TableStatistics;
use crate::types::{EnumLabel, Type};
use crate::value::{Row, Value};

/// Looks up objects, prints their definitions, and returns their statistics.
pub trait CatalogInfo {
    /// The number of full scans of the table with this OID, by all gateways.
    ///
    /// # Errors
    /// 0A000 unless the caller is awaited.
    fn table_scans(&self, _oid: u32) -> Result<u64, Error> {
        Ok(0)
    }
    /// Whether the system catalog of this name has a row with this OID.
    ///
    /// # Errors
    /// As [`super::SessionInfo::rights`].
    fn has_system_row(&self, _catalog: &str, _oid: u32) -> Result<bool, Error> {
        Ok(false)
    }
    /// All rows of the system catalog of this name.
    ///
    /// # Errors
    /// As [`super::SessionInfo::rights`].
    fn system_rows(&self, _catalog: &str) -> Result<Vec<Row>, Error> {
        Ok(Vec::new())
    }
    /// A column of the system catalog of this name, from the rows whose `key` column has a value, or from all.
    ///
    /// # Errors
    /// As [`super::SessionInfo::rights`]; for statistics, 0A000 unless the caller is awaited.
    fn system_column(&self, _catalog: &str, _key: Option<(&str, &Value)>, _column: &str) -> Result<Vec<Value>, Error> {
        Ok(Vec::new())
    }
    /// A stored expression over a table as PostgreSQL prints it; `ty` is that of the column which it fills.
    fn deparse(&self, table: &Table, text: &str, ty: Option<&Type>, pretty: bool) -> String {
        let _ = (table, ty, pretty);
        text.to_owned()
    }
    /// The query of a view as `pg_get_viewdef` prints it; lists are wrapped at `width`.
    fn view_definition(&self, _view: &Table, _pretty: bool, _width: Option<usize>) -> Option<String> {
        None
    }
    /// The body of a routine with the present names of the objects that it uses.
    ///
    /// # Errors
    /// 0A000 if no text would mean the same.
    fn routine_body(&self, routine: &Routine) -> Result<RoutineBody, Error> {
        Ok(routine.body.clone())
    }
    /// A condition of a policy as `pg_policies` prints it.
    fn policy_definition(&self, _table: &Table, _condition: &PolicyCondition) -> Option<String> {
        None
    }
    /// As [`Self::deparse`], for WHEN of a trigger.
    fn deparse_trigger_condition(&self, table: &Table, text: &str, pretty: bool) -> String {
        let _ = (table, pretty);
        text.to_owned()
    }
    /// The objects of the catalog that predate a correction of their results.
    fn outdated_objects(&self) -> Vec<OutdatedObject> {
        Vec::new()
    }
    /// As [`crate::storage::Database::table_statistics`].
    fn table_statistics(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        let _ = table;
        None
    }
    /// The same for showing them in a system table, which does not count as a use of the table.
    fn displayed_statistics(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        self.table_statistics(table)
    }
    /// The same, but a table without recent estimates is sampled during the call.
    ///
    /// # Errors
    /// The errors of reading the table.
    fn sampled_statistics(&self, table: &Table) -> Result<Arc<TableStatistics>, Error> {
        self.table_statistics(table).ok_or_else(|| Error::internal("sampling a table outside a session"))
    }
    /// Whether the open transaction added this label to the enum with this OID.
    fn is_uncommitted_label(&self, oid: u32, label: &EnumLabel) -> bool;
    /// The catalog; `None` outside a session.
    fn catalog(&self) -> Option<&Catalog> {
        None
    }
    /// The OID of a relation by its name as written (perhaps quoted, perhaps with a schema): `'t'::regclass`.
    ///
    /// # Errors
    /// 0A000 for a name in another database, 42601 for one with too many parts, 42501 without USAGE on its schema.
    fn relation_oid(&self, name: &str) -> Result<Option<u32>, Error> {
        let _ = name;
        Ok(None)
    }
    /// Whether the search path finds a relation by its unqualified name; `None` if no relation has this OID.
    fn relation_is_visible(&self, oid: u32) -> Option<bool> {
        let _ = oid;
        None
    }
    /// The name of a relation, quoted where needed: `regclass` as text.
    fn relation_name(&self, oid: u32) -> Option<String> {
        let _ = oid;
        None
    }
}
