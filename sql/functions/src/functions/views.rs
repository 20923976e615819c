//! Describes views: `pg_get_viewdef` and the functions that tell whether a relation is updatable.

use super::catalog::oid;
use crate::catalog::definition::qualified_name;
use crate::catalog::oids;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::value::Value;

/// `pg_get_viewdef`, by OID or name, perhaps with the flag `pretty` or a line width.
pub(super) fn definition(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let id = match arguments[0].as_str() {
        Some(name) => context
            .relation_oid(name)?
            .ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")))?,
        None => oid(&arguments[0]),
    };
    let (pretty, width) = match arguments.get(1) {
        Some(Value::Int32(width)) => (true, usize::try_from(*width).ok()),
        flag => (flag == Some(&Value::Bool(true)), Some(0)),
    };
    let table = context.catalog().and_then(|catalog| catalog.table_by_id(id));
    Ok(table.and_then(|table| context.view_definition(table, pretty, width)).map_or(Value::Null, Value::text))
}

/// `pg_get_ruledef`. The only rules are those that define views.
pub(super) fn rule_definition(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let (rule, pretty) = (oid(&arguments[0]), arguments.get(1) == Some(&Value::Bool(true)));
    let view = context.catalog().and_then(|catalog| catalog.table_by_id(rule & !oids::view_rule(0)));
    let definition = view.filter(|view| oids::view_rule(view.id) == rule).and_then(|view| {
        let name = if pretty { context.relation_name(view.id)? } else { qualified_name(&view.schema.name, &view.name) };
        let query = context.view_definition(view, pretty, Some(0))?;
        Some(format!("CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {query}"))
    });
    Ok(definition.map_or(Value::Null, Value::text))
}

/// `pg_relation_is_updatable`: 4 for UPDATE, 8 for INSERT and 16 for DELETE.
pub(super) fn relation_is_updatable(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let with_triggers = arguments[1] == Value::Bool(true);
    let events = context.catalog().map(|catalog| catalog.writable_events(oid(&arguments[0]), None, with_triggers));
    Ok(Value::Int32(events.unwrap_or_default().bits()))
}

/// `pg_column_is_updatable`.
pub(super) fn column_is_updatable(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let column = arguments[1].as_i64().and_then(|number| usize::try_from(number - 1).ok());
    let with_triggers = arguments[2] == Value::Bool(true);
    let events = context.catalog().filter(|_| column.is_some());
    let events = events.map(|catalog| catalog.writable_events(oid(&arguments[0]), column, with_triggers));
    Ok(Value::Bool(events.is_some_and(|events| events.update && events.delete)))
}
