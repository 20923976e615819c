//! The size functions, such as `pg_relation_size`.
//!
//! A size is an estimate of one uncompressed copy of the current rows, in whole pages. A table without recent
//! estimates is sampled during the call.

use super::FunctionSig;
use super::catalog::{is_tablespace, oid};
use crate::catalog::Table;
use crate::context::EvalContext;
use crate::databases::DatabaseInfo;
use crate::error::{Error, SqlState};
use crate::row::{write_item, write_value};
use crate::table_statistics::PAGE_BYTES;
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

/// The bytes of a relation itself, and of its indexes.
#[derive(Clone, Copy, Default)]
struct Size {
    own: i64,
    indexes: i64,
}

impl Size {
    fn total(self) -> i64 {
        self.own.saturating_add(self.indexes)
    }
}

fn of_table(context: Context<'_>, table: &Table) -> Result<Size> {
    let estimates = context.sampled_statistics(table)?;
    let indexes = table.indexes.iter().map(|index| estimates.index_bytes(index)).fold(0, i64::saturating_add);
    Ok(Size { own: estimates.table_bytes(), indexes })
}

/// `None` if there is no relation with this OID.
fn of_relation(context: Context<'_>, relation: &Value) -> Result<Option<Size>> {
    let (Some(catalog), oid) = (context.catalog(), oid(relation)) else { return Ok(None) };
    if let Some(table) = catalog.table_by_id(oid) {
        return of_table(context, table).map(Some);
    }
    let own = match catalog.index(oid) {
        Some((table, index)) => Some(context.sampled_statistics(table)?.index_bytes(&index)),
        None if catalog.sequence_by_id(oid).is_some() => Some(PAGE_BYTES),
        None => context.relation_name(oid).map(|_| 0),
    };
    Ok(own.map(|own| Size { own, indexes: 0 }))
}

/// `pg_relation_size(relation [, fork])` and `pg_table_size(relation)`. Only the main fork has any bytes.
pub(super) fn relation(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let is_main = match a.get(1).and_then(Value::as_str) {
        None | Some("main") => true,
        Some("fsm" | "vm" | "init") => false,
        Some(_) => {
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "invalid fork name")
                .with_hint("Valid fork names are \"main\", \"fsm\", \"vm\", and \"init\"."));
        }
    };
    Ok(of_relation(context, &a[0])?.map(|size| if is_main { size.own } else { 0 }).into())
}

/// `pg_indexes_size(relation)`
pub(super) fn indexes(context: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(of_relation(context, &a[0])?.map(|size| size.indexes).into())
}

/// `pg_total_relation_size(relation)`
pub(super) fn total(context: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(of_relation(context, &a[0])?.map(Size::total).into())
}

/// `pg_database_size(name or OID)`: 0 for another database, which a session cannot sample.
pub(super) fn database(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let is_own = a[0].as_str().map_or_else(|| oid(&a[0]) == context.database_oid(), |name| name == context.database());
    if is_own {
        return of_database(context);
    }
    let is_named = |it: &DatabaseInfo| a[0].as_str().map_or_else(|| oid(&a[0]) == it.oid, |name| name == it.name);
    Ok(context.databases()?.iter().any(|(info, _)| is_named(info)).then_some(0i64).into())
}

/// `pg_tablespace_size(name or OID)`: the share of the session's database, since a session can sample no other.
pub(super) fn tablespace(context: Context<'_>, a: &[Value]) -> Result<Value> {
    if is_tablespace(&a[0])? { of_database(context) } else { Ok(Value::Null) }
}

fn of_database(context: Context<'_>) -> Result<Value> {
    let Some(catalog) = context.catalog() else { return Ok(Value::Null) };
    let mut bytes = catalog.sequences().count() as i64 * PAGE_BYTES;
    for table in catalog.tables() {
        bytes = bytes.saturating_add(of_table(context, table)?.total());
    }
    Ok(bytes.into())
}

/// `pg_column_size(value)`: the bytes that the value takes in a row, before compression.
pub(super) fn column(_: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    a[0].admit_copy()?;
    let mut stored = Vec::new();
    match &a[0] {
        // An anonymous record has no on-disk format, so the sizes of its fields are summed.
        Value::Record(record) => {
            let mut fields = record.fields().iter().zip(record.values());
            fields.try_for_each(|(field, value)| write_item(&field.ty, value, &mut stored))
        }
        value => write_value(&function.arguments[0], value, &mut stored),
    }?;
    Ok(Value::Int32(i32::try_from(stored.len()).unwrap_or(i32::MAX)))
}
