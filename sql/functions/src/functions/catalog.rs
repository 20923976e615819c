//! Functions that describe catalog objects for client tools, such as `pg_get_indexdef` and `pg_get_userbyid`.

use std::sync::Arc;

use super::user_types::{is_undefined, type_oid};
use crate::catalog::{Address, Catalog, Part, Table, definition};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::keywords::Class;
use crate::parse::ddl::RoutineKind;
use crate::parse::stored;
use crate::types::Type;
use crate::value::{Array, Value};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

pub(super) fn oid(value: &Value) -> u32 {
    value.as_i64().and_then(|number| u32::try_from(number).ok()).unwrap_or(0)
}

fn table<'a>(context: Context<'a>, oid: Option<u32>) -> Option<&'a Arc<Table>> {
    context.catalog()?.table_by_id(oid?)
}

/// The stub for functions about objects that Quorate does not have or does not track.
pub(super) fn always_null(_: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Null)
}

/// The stub for functions that have no name to return.
pub(super) fn empty(_: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::text(""))
}

/// `pg_stat_get_numscans(oid)`: NULL for an index, because scans are counted by table.
pub(super) fn scans(context: Context<'_>, a: &[Value]) -> Result<Value> {
    if context.catalog().is_some_and(|catalog| catalog.index(oid(&a[0])).is_some()) {
        return Ok(Value::Null);
    }
    Ok(Value::Int64(context.table_scans(oid(&a[0]))?.try_into().unwrap_or(i64::MAX)))
}

/// Whether a name or OID is among the `known` objects of a kind. An unknown name is an error, 42704.
pub(super) fn object_exists(kind: &str, known: &[(u32, &str)], object: &Value) -> Result<bool> {
    match object.as_str() {
        Some(name) if known.iter().any(|(_, own)| *own == name) => Ok(true),
        Some(name) => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist"))),
        None => Ok(known.iter().any(|(own, _)| *own == oid(object))),
    }
}

/// As [`object_exists`], for the only tablespace.
pub(super) fn is_tablespace(object: &Value) -> Result<bool> {
    object_exists("tablespace", &[(crate::catalog::oids::TABLESPACE, "pg_default")], object)
}

/// `pg_get_userbyid(oid)`
pub(super) fn user_by_id(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let oid = oid(&a[0]);
    Ok(context.rights()?.name_of(oid).map_or_else(|| Value::text(format!("unknown (OID={oid})")), Value::text))
}

fn is_pretty(argument: Option<&Value>) -> bool {
    argument == Some(&Value::Bool(true))
}

/// `pg_get_expr(expression, relation [, pretty])`. The system catalogs already hold expressions as text.
pub(super) fn expression(context: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(match (table(context, Some(oid(&a[1]))), a[0].as_str()) {
        (Some(table), Some(text)) if is_pretty(a.get(2)) => {
            // Relation names in the text depend on the search path, and those in stored text must not.
            let stored_name = |shown: &str| context.catalog()?.stored_name(context.relation_oid(shown).ok()??);
            context.deparse(table, &stored::with_relations(text, stored_name), None, true).into()
        }
        _ => a[0].clone(),
    })
}

/// `pg_table_is_visible(relation)`: whether the search path resolves its unqualified name to it.
pub(super) fn table_is_visible(context: Context<'_>, a: &[Value]) -> Result<Value> {
    // The relation of a composite type has the type's OID.
    if context.catalog().is_some_and(|catalog| catalog.type_definition(oid(&a[0])).is_some()) {
        return super::user_types::is_visible(context, a);
    }
    Ok(context.relation_is_visible(oid(&a[0])).into())
}

fn is_visible(context: Context<'_>, relation: u32) -> bool {
    context.relation_is_visible(relation) == Some(true)
}

/// `pg_get_indexdef(index [, column, pretty])`. Column 0 selects the whole definition.
pub(super) fn index_definition(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let Some(catalog) = context.catalog() else { return Ok(Value::Null) };
    let Some((table, index)) = catalog.index(oid(&a[0])) else { return Ok(Value::Null) };
    let index = crate::catalog::Index::as_written(index);
    let index = catalog.with_visible_classes(&index, &context.search_path()?);
    let pretty = is_pretty(a.get(2));
    let show = |text: &str| context.deparse(table, text, None, pretty);
    let column = a.get(1).and_then(Value::as_i64).unwrap_or(0);
    Ok(match usize::try_from(column) {
        Ok(0) => {
            let text = definition::index_definition(table, &index, pretty && is_visible(context, table.id), &show);
            catalog.with_visible_collations(text, &context.search_path()?).into()
        }
        // As in PostgreSQL, a column that is not there has an empty definition.
        Ok(number) => {
            definition::index_columns(table, &index, &show).into_iter().nth(number - 1).unwrap_or_default().into()
        }
        Err(_) => Value::Null,
    })
}

/// `pg_get_constraintdef(constraint [, pretty])`
pub(super) fn constraint_definition(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let Some(catalog) = context.catalog() else { return Ok(Value::Null) };
    let Some((table, constraint)) = catalog.constraint(oid(&a[0])) else { return Ok(Value::Null) };
    let show = |text: &str| context.deparse(table, text, None, is_pretty(a.get(1)));
    Ok(definition::constraint_definition(catalog, table, &constraint, &show, &|id| is_visible(context, id)).into())
}

/// `obj_description(oid [, system table])`
pub(super) fn object_comment(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let (oid, listed_in) = (oid(&a[0]), a.get(1).and_then(Value::as_str));
    let comment = |catalog: &Catalog| {
        let constraint = catalog.constraint(oid).map(|(table, found)| (table.id, Part::Constraint(found.id())));
        let candidates = [
            ("pg_class", catalog.relation_address(oid)),
            ("pg_namespace", catalog.schema_by_oid(oid).map(|schema| Address::whole(schema.id))),
            ("pg_type", catalog.type_definition(oid).map(|_| Address::whole(oid))),
            (
                if catalog.routine(oid).is_some_and(|it| it.kind == RoutineKind::Operator) {
                    "pg_operator"
                } else {
                    "pg_proc"
                },
                catalog.routine(oid).map(|_| Address::whole(oid)),
            ),
            (
                "pg_trigger",
                catalog.trigger(oid).map(|(table, _)| Address { object: table.id, part: Part::Trigger(oid) }),
            ),
            ("pg_policy", catalog.policy(oid).map(|(table, _)| Address { object: table.id, part: Part::Policy(oid) })),
            ("pg_extension", catalog.extensions().find(|it| it.id == oid).map(|_| Address::whole(oid))),
            ("pg_largeobject", catalog.large_object_address(oid)),
            ("pg_cast", catalog.cast_by_id(oid).map(|_| Address::whole(oid))),
            (
                if catalog.text_search_object(oid).is_some_and(|it| it.mapping().is_some()) {
                    "pg_ts_config"
                } else {
                    "pg_ts_dict"
                },
                catalog.text_search_object(oid).map(|_| Address::whole(oid)),
            ),
            ("pg_publication", catalog.publication_by_id(oid).map(|_| Address::whole(oid))),
            ("pg_constraint", constraint.map(|(object, part)| Address { object, part })),
        ];
        let mut asked = candidates.into_iter().filter(|(table, _)| listed_in.is_none_or(|name| name == *table));
        asked.find_map(|(_, address)| catalog.comment(address?)).map(Value::text)
    };
    Ok(context.catalog().and_then(comment).unwrap_or(Value::Null))
}

/// `col_description(table, attnum)`. As in PostgreSQL, column 0 is the table itself.
pub(super) fn column_comment(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let comment = || {
        let number = usize::try_from(a[1].as_i64()?).ok()?;
        context
            .catalog()?
            .object(oid(&a[0]))?
            .shape()?
            .comments
            .get(&number.checked_sub(1).map_or(Part::Whole, Part::Column))
    };
    Ok(comment().map(String::as_str).into())
}

/// `pg_relation_is_publishable(regclass)`: whether it is a user table.
pub(super) fn is_publishable(context: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::Bool(table(context, Some(oid(&a[0]))).is_some_and(|table| table.is_publishable())))
}

/// `pg_size_pretty(size)`
pub(super) fn size_pretty(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let size = match &a[0] {
        Value::Numeric(size) => size
            .to_i128()
            .filter(|size| size.checked_mul(2).is_some())
            .ok_or_else(|| Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "the size is out of range"))?,
        size => size.as_i64().unwrap_or(0).into(),
    };
    Ok(Value::text(pretty(size)))
}

/// PostgreSQL's rule: the next larger unit from ten thousand on, halves rounded away from zero.
fn pretty(size: i128) -> String {
    let mut units = ["bytes", "kB", "MB", "GB", "TB", "PB"].into_iter().peekable();
    // Twice the size in the current unit, which keeps one bit for rounding.
    let mut doubled = size * 2;
    let mut first = true;
    while let Some(unit) = units.next() {
        let limit = if first { 10 * 1024 * 2 } else { 20 * 1024 - 1 };
        if doubled.abs() < limit || units.peek().is_none() {
            let rounded = if first { doubled / 2 } else { (doubled + doubled.signum()) / 2 };
            return format!("{rounded} {unit}");
        }
        doubled /= 1024;
        first = false;
    }
    format!("{size} bytes")
}

/// The schemas of the search path that exist and that the role may use.
pub(super) fn effective_path(context: Context<'_>, with_implicit: bool) -> Result<Vec<String>> {
    let path = context.search_path()?;
    Ok(path.effective(&context.catalog().cloned().unwrap_or_else(|| Catalog::new(0, [])), with_implicit))
}

/// `current_schemas(include_implicit)`
pub(super) fn current_schemas(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let schemas = effective_path(context, a[0] == Value::Bool(true))?.into_iter().map(Value::from).collect();
    Ok(Value::Array(Arc::new(Array::new(Type::Text, schemas))))
}

/// `pg_get_keywords()`: the words that cannot be used as a name everywhere.
pub(super) fn keywords(_: Context<'_>, function: &super::FunctionSig, _: &[Value]) -> Result<Value> {
    Ok(function.rows(crate::keywords::all().map(|word| {
        let (code, description) = match crate::keywords::class(word) {
            Some(Class::ColumnName) => ("C", "unreserved (cannot be function or type name)"),
            Some(Class::FunctionOrTypeName) => ("T", "reserved (can be function or type name)"),
            Some(Class::Reserved) | None => ("R", "reserved"),
        };
        vec![word.into(), code.into(), description.into()]
    })))
}

/// `to_regtype(name)`: NULL for a type that does not exist. Bad syntax is an error, as in PostgreSQL.
pub(super) fn to_type(context: Context<'_>, a: &[Value]) -> Result<Value> {
    match type_oid(context, a[0].as_str().unwrap_or("")) {
        Err(error) if is_undefined(&error) => Ok(Value::Null),
        found => found.map(Value::Oid),
    }
}

/// `pg_char_to_encoding(name)`
pub(super) fn encoding(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let charset = crate::format::Charset::named(a[0].as_str().unwrap_or("")).ok().flatten();
    Ok(Value::Int32(charset.map_or(-1, crate::format::Charset::number)))
}

/// `shobj_description(oid, catalog)`. Only the comment on the session's own database is known.
pub(super) fn shared_description(context: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let is_own = oid(&a[0]) == context.database_oid() && a[1].as_str() == Some("pg_database");
    Ok(context.catalog().filter(|_| is_own).and_then(|catalog| catalog.acl().comment.as_deref()).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::testing::test_context;
    use crate::value::Numeric;

    #[test]
    fn sizes_are_printed_as_postgres_does() {
        let expected = [
            (0, "0 bytes"),
            (8192, "8192 bytes"),
            (10_239, "10239 bytes"),
            (10_240, "10 kB"),
            (-10_240, "-10 kB"),
            (10_485_247, "10239 kB"),
            (10_485_248, "10 MB"),
            (7_748_608, "7567 kB"),
        ];
        for (size, text) in expected {
            assert_eq!(pretty(size), text);
        }
        assert_eq!(
            size_pretty(&test_context(), &[Value::Numeric(Numeric::from(8192i64))]),
            Ok(Value::text("8192 bytes"))
        );
    }
}
