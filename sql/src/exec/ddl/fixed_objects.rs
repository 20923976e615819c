//! DROP for the kinds of objects that users cannot create. It never changes the catalog: an object is either missing,
//! or built in and cannot be dropped. The system catalogs decide which.

use super::Editor;
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::{CatalogKind, FixedObject};
use crate::value::Value;
use crate::virtual_tables::VirtualTable;

fn missing(object: impl std::fmt::Display) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("{object} does not exist"))
}

impl Editor<'_> {
    pub(super) fn drop_fixed_objects(&mut self, objects: &[FixedObject], if_exists: bool) -> Result<(), Error> {
        for object in objects {
            // IF EXISTS does not excuse a missing access method.
            let method = match object {
                FixedObject::OfMethod(_, _, method) => {
                    let found = self.catalog_oid("pg_am", &[("amname".into(), Value::text(method.as_str()))])?;
                    Some(found.ok_or_else(|| missing(format_args!("access method \"{method}\"")))?)
                }
                _ => None,
            };
            let found = self.refusal_to_drop(object, method);
            if let Some(refusal) = self.if_exists(if_exists, found)? {
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// The reason why `object` cannot be dropped. Fails if it does not exist.
    fn refusal_to_drop(&self, object: &FixedObject, method: Option<Value>) -> Result<Error, Error> {
        let (description, catalog, columns) = match object {
            FixedObject::Named(kind, name) | FixedObject::OfMethod(kind, name, _) => {
                let mut columns = self.name_columns(kind, name)?;
                columns.extend(method.map(|method| (format!("{}method", kind.prefix), method)));
                (format!("{} \"{}\"", kind.noun, name.name), kind.catalog, columns)
            }
            FixedObject::Rule { name, table } => {
                let relation = Value::Oid(self.find(table)?.1);
                let columns = vec![("rulename".into(), Value::text(name.as_str())), ("ev_class".into(), relation)];
                (format!("rule \"{name}\" for relation \"{}\"", table.name), "pg_rewrite", columns)
            }
            FixedObject::ForeignTable(name) => {
                self.find(name)?;
                let message = format!("\"{}\" is not a foreign table", name.name);
                return Ok(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
        };
        self.catalog_oid(catalog, &columns)?.ok_or_else(|| missing(&description))?;
        let message = format!("cannot drop {description} because it is required by the database system");
        Ok(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message))
    }

    /// The values that the catalog row of an object with this name has.
    fn name_columns(&self, kind: &CatalogKind, name: &TableName) -> Result<Vec<(String, Value)>, Error> {
        let mut columns = vec![(format!("{}name", kind.prefix), Value::text(name.name.as_str()))];
        if let Some(schema) = &name.schema {
            let oid = self.catalog_oid("pg_namespace", &[("nspname".into(), Value::text(schema.as_str()))])?;
            let missing = || Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist"));
            columns.push((format!("{}namespace", kind.prefix), oid.ok_or_else(missing)?));
        }
        Ok(columns)
    }

    /// The OID of the row of a system catalog that has these values. No row has a column that the catalog lacks.
    fn catalog_oid(&self, catalog: &str, values: &[(String, Value)]) -> Result<Option<Value>, Error> {
        let table = VirtualTable::find(Some("pg_catalog"), catalog);
        let table = table.ok_or_else(|| Error::internal(format!("the catalog {catalog} is missing")))?;
        let (columns, names) = (table.columns(), values.iter().map(|(name, _)| name.as_str()).chain(["oid"]));
        let wanted: Option<Vec<usize>> = names.map(|name| columns.iter().position(|(own, _)| *own == name)).collect();
        let Some(wanted) = wanted else { return Ok(None) };
        let mut rows = self.context.virtual_rows(&table, &wanted, None)?.into_iter();
        let found = rows.find(|row| values.iter().zip(row).all(|((_, wanted), value)| wanted == value));
        Ok(found.and_then(|mut row| row.pop()))
    }
}
