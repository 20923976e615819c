//! Functions that describe user-defined routines and triggers, such as `pg_get_functiondef` and `pg_get_triggerdef`.

use std::sync::Arc;

use super::catalog::oid;
use super::registry::definition::{Definition, function};
use super::{Procedure, overloads, procedure_by_oid};
use crate::catalog::definition::{column_list, qualified_name};
use crate::catalog::{Routine, RoutineParameter, SignatureType, Table};
use crate::context::EvalContext;
use crate::error::Error;
use crate::keywords::quote_ident;
use crate::parse::ddl::{Parallel, ParameterMode, RoutineBody, RoutineKind, RoutineVolatility, Timing, TriggerEvent};
use crate::parse::stored;
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

pub(super) const LEVEL_2: &[Definition] = &[
    function("pg_function_is_visible(oid) -> bool", visible).reads_catalog(),
    function("pg_get_function_result(oid) -> text", result).reads_catalog(),
    function("pg_get_function_arguments(oid) -> text", arguments::<true>).reads_catalog(),
    function("pg_get_function_identity_arguments(oid) -> text", arguments::<false>).reads_catalog(),
    function("pg_get_functiondef(oid) -> text", definition).reads_catalog(),
    function("pg_get_triggerdef(oid) -> text", trigger_definition).reads_catalog(),
    function("pg_get_triggerdef(oid, bool) -> text", trigger_definition).reads_catalog(),
];

pub(super) const LEVEL_3: &[Definition] = &[function("pg_get_function_sqlbody(oid) -> text", sql_body).reads_catalog()];

pub(super) const LEVEL_5: &[Definition] =
    &[function("pg_get_function_arg_default(oid, int4) -> text", argument_default).reads_catalog()];

fn routine<'a>(context: Context<'a>, value: &Value) -> Option<&'a Arc<Routine>> {
    context.catalog()?.routine(oid(value))
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn type_name(context: Context<'_>, ty: &SignatureType) -> Result<String> {
    let catalog = context.catalog().ok_or_else(|| Error::internal("a routine has no catalog"))?;
    Ok(ty.visible_name(catalog, &context.search_path()?))
}

fn is_visible(context: Context<'_>, routine: &Routine) -> Result<bool> {
    let path = context.search_path()?;
    let is_hidden = overloads(&routine.name).iter().any(|built_in| {
        built_in.extension().is_none() && built_in.parameters.iter().map(|it| it.ty.oid()).eq(routine.input_oids())
    });
    Ok(!is_hidden && context.catalog().is_some_and(|catalog| catalog.routine_is_visible(&path, routine)))
}

fn visible_name(context: Context<'_>, routine: &Routine) -> Result<String> {
    if routine.kind == RoutineKind::Operator {
        let schema =
            if is_visible(context, routine)? { String::new() } else { quote_ident(&routine.schema.name) + "." };
        return Ok(schema + &routine.name);
    }
    Ok(if is_visible(context, routine)? {
        quote_ident(&routine.name)
    } else {
        qualified_name(&routine.schema.name, &routine.name)
    })
}

/// A routine as `regproc` prints it: qualified unless its name alone is unambiguous.
pub(super) fn unique_name(context: Context<'_>, routine: &Routine) -> Result<String> {
    let path = context.search_path()?;
    let found = context
        .catalog()
        .map(|catalog| catalog.find_routines(&path, None, &routine.name, &mut Vec::new()))
        .transpose()?;
    let is_unique =
        overloads(&routine.name).is_empty() && matches!(found.as_deref(), Some([only]) if only.id == routine.id);
    Ok(if is_unique { quote_ident(&routine.name) } else { qualified_name(&routine.schema.name, &routine.name) })
}

/// A routine as `regprocedure` prints it: `f(integer,text)`.
///
/// # Errors
/// As [`crate::context::SessionInfo::search_path`].
pub fn routine_signature(context: Context<'_>, routine: &Routine) -> Result<String> {
    let types = routine.inputs().map(|parameter| type_name(context, &parameter.ty)).collect::<Result<Vec<_>>>()?;
    Ok(format!("{}({})", visible_name(context, routine)?, types.join(",")))
}

/// The default of a parameter as PostgreSQL prints it.
pub fn parameter_default(context: Context<'_>, parameter: &RoutineParameter) -> Option<String> {
    let text = parameter.default.as_ref()?;
    let ty = parameter.ty.resolved(context.catalog()?).map(|(ty, _)| ty);
    Some(context.deparse(&Table::new(0, ""), text, ty.as_ref(), false))
}

/// The parameters, or else the columns of RETURNS TABLE.
fn parameter_list(context: Context<'_>, routine: &Routine, of_table: bool, with_defaults: bool) -> Result<String> {
    let mut items = Vec::new();
    for parameter in routine.parameters.iter().filter(|it| (it.mode == ParameterMode::Table) == of_table) {
        let shows_mode = !of_table && (parameter.mode != ParameterMode::In || routine.kind == RoutineKind::Procedure);
        let default =
            parameter_default(context, parameter).filter(|_| with_defaults).map(|text| format!("DEFAULT {text}"));
        let words = [
            shows_mode.then(|| parameter.mode.word().to_owned()),
            parameter.name.as_deref().map(quote_ident),
            Some(type_name(context, &parameter.ty)?),
            default,
        ];
        items.push(Vec::from_iter(words.into_iter().flatten()).join(" "));
    }
    Ok(items.join(", "))
}

fn result_text(context: Context<'_>, routine: &Routine) -> Result<Option<String>> {
    let (columns, ty) = (parameter_list(context, routine, true, false)?, type_name(context, &routine.result)?);
    Ok(match routine.kind {
        RoutineKind::Procedure => None,
        _ if !columns.is_empty() => Some(format!("TABLE({columns})")),
        _ if routine.returns_set => Some(format!("SETOF {ty}")),
        _ => Some(ty),
    })
}

/// A body in the standard's form; `None` for one in a string.
pub fn standard_body(body: &RoutineBody) -> Option<String> {
    // A statement may end in a comment.
    let ended = |text: &String| format!(" {text}{};\n", if text.contains("--") { "\n" } else { "" });
    match body {
        RoutineBody::Text(_) => None,
        RoutineBody::Return(text) => Some(format!("RETURN {text}")),
        RoutineBody::Atomic(statements) => {
            Some(format!("BEGIN ATOMIC\n{}END", String::from_iter(statements.iter().map(ended))))
        }
    }
}

/// `pg_get_function_sqlbody(oid)`
fn sql_body(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let Some(routine) = routine(context, &a[0]) else { return Ok(Value::Null) };
    Ok(standard_body(&context.routine_body(routine)?).into())
}

/// `pg_get_function_arg_default(oid, number)`. All parameters count, from 1.
fn argument_default(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let index = a[1].as_i64().and_then(|number| usize::try_from(number - 1).ok());
    let parameter = routine(context, &a[0]).zip(index).and_then(|(routine, index)| routine.parameters.get(index));
    Ok(parameter.and_then(|parameter| parameter_default(context, parameter)).into())
}

/// `pg_get_function_result(oid)`
fn result(context: Context<'_>, a: &[Value]) -> Result<Value> {
    match routine(context, &a[0]) {
        Some(routine) => result_text(context, routine).map(Value::from),
        None => Ok(procedure_by_oid(oid(&a[0])).map(Procedure::result_name).into()),
    }
}

/// `pg_get_function_arguments(oid)`, or without defaults `pg_get_function_identity_arguments(oid)`.
fn arguments<const DEFAULTS: bool>(context: Context<'_>, a: &[Value]) -> Result<Value> {
    match routine(context, &a[0]) {
        Some(routine) => parameter_list(context, routine, false, DEFAULTS).map(Value::from),
        None => Ok(procedure_by_oid(oid(&a[0])).map(Procedure::argument_list).into()),
    }
}

/// `pg_function_is_visible(oid)`
fn visible(context: Context<'_>, a: &[Value]) -> Result<Value> {
    match routine(context, &a[0]) {
        Some(routine) => is_visible(context, routine).map(Value::from),
        None => Ok(procedure_by_oid(oid(&a[0])).map(|_| true).into()),
    }
}

fn options(routine: &Routine) -> String {
    let options = [
        (routine.volatility == RoutineVolatility::Immutable, " IMMUTABLE"),
        (routine.volatility == RoutineVolatility::Stable, " STABLE"),
        (routine.parallel == Parallel::Safe, " PARALLEL SAFE"),
        (routine.parallel == Parallel::Restricted, " PARALLEL RESTRICTED"),
        (routine.is_strict, " STRICT"),
        (routine.is_security_definer, " SECURITY DEFINER"),
        (routine.is_leakproof, " LEAKPROOF"),
        (routine.cost.0 != 100.0, &format!(" COST {}", routine.cost.0)),
        (routine.returns_set && routine.rows.0 != 1000.0, &format!(" ROWS {}", routine.rows.0)),
    ];
    let mut text = String::from_iter(options.into_iter().filter_map(|(is_set, words)| is_set.then_some(words)));
    if !text.is_empty() {
        text.push('\n');
    }
    for (name, value) in &routine.settings {
        let values = if name == "search_path" { stored::identifiers(value, ',') } else { vec![value.clone()] };
        text += &format!(
            " SET {} TO {}\n",
            quote_ident(&crate::settings::display_name(name)),
            Vec::from_iter(values.iter().map(|value| literal(value))).join(", ")
        );
    }
    text
}

/// `pg_get_functiondef(oid)`
fn definition(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let Some(routine) = routine(context, &a[0]) else { return Ok(Value::Null) };
    if routine.composition.is_some() && !routine.is_range_constructor() {
        let message = format!("\"{}\" is an aggregate function", routine.name);
        return Err(Error::new(crate::error::SqlState::WRONG_OBJECT_TYPE, message));
    }
    let body = match &routine.body {
        RoutineBody::Text(text) => {
            let mut tag = format!("${}", routine.kind.word());
            while text.contains(&tag) {
                tag.push('x');
            }
            format!("AS {tag}${text}{tag}$")
        }
        _ => standard_body(&context.routine_body(routine)?).unwrap_or_default(),
    };
    Ok(format!(
        "CREATE OR REPLACE {} {}({})\n{} LANGUAGE {}\n{}{body}\n",
        routine.kind.word().to_ascii_uppercase(),
        qualified_name(&routine.schema.name, &routine.name),
        parameter_list(context, routine, false, true)?,
        result_text(context, routine)?.map(|result| format!(" RETURNS {result}\n")).unwrap_or_default(),
        if routine.is_range_constructor() { "internal" } else { routine.language.name() },
        options(routine)
    )
    .into())
}

/// `EXECUTE FUNCTION f('argument')`
///
/// # Errors
/// As [`crate::context::SessionInfo::search_path`].
pub fn trigger_action(context: Context<'_>, trigger: &crate::catalog::Trigger) -> Result<String> {
    let function = match context.catalog().and_then(|catalog| catalog.routine(trigger.function)) {
        Some(function) => visible_name(context, function)?,
        None => trigger.built_in().ok_or_else(|| Error::internal("a trigger has no function"))?.name().to_owned(),
    };
    Ok(format!(
        "EXECUTE FUNCTION {function}({})",
        Vec::from_iter(trigger.arguments.iter().map(|text| literal(text))).join(", ")
    ))
}

/// `pg_get_triggerdef(oid [, pretty])`
fn trigger_definition(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let Some((table, trigger)) = context.catalog().and_then(|catalog| catalog.trigger(oid(&a[0]))) else {
        return Ok(Value::Null);
    };
    let pretty = a.get(1) == Some(&Value::Bool(true));
    let events = trigger.events.iter().map(|event| match event {
        TriggerEvent::Update if !trigger.columns.is_empty() => {
            format!("UPDATE OF {}", column_list(table, &trigger.columns))
        }
        _ => event.word().to_owned(),
    });
    let relation = context
        .relation_name(table.id)
        .filter(|_| pretty)
        .unwrap_or_else(|| qualified_name(&table.schema.name, &table.name));
    let timing = trigger.constraint.map(|timing| match timing {
        Timing::NotDeferrable => "NOT DEFERRABLE INITIALLY IMMEDIATE",
        Timing::InitiallyImmediate => "DEFERRABLE INITIALLY IMMEDIATE",
        Timing::InitiallyDeferred => "DEFERRABLE INITIALLY DEFERRED",
    });
    let transition =
        |word: &str, name: &Option<String>| name.as_ref().map(|name| format!("{word} TABLE AS {}", quote_ident(name)));
    let parts = [
        Some(format!(
            "CREATE {}TRIGGER {}",
            if timing.is_some() { "CONSTRAINT " } else { "" },
            quote_ident(&trigger.name)
        )),
        Some(format!("{} {} ON {relation}", trigger.time.words(), Vec::from_iter(events).join(" OR "))),
        trigger.referenced.and_then(|id| context.relation_name(id)).map(|name| format!("FROM {name}")),
        timing.map(str::to_owned),
        trigger.old_table.as_ref().or(trigger.new_table.as_ref()).map(|_| "REFERENCING".to_owned()),
        transition("OLD", &trigger.old_table),
        transition("NEW", &trigger.new_table),
        Some(format!("FOR EACH {}", if trigger.for_each_row { "ROW" } else { "STATEMENT" })),
        trigger
            .condition
            .as_ref()
            .map(|text| format!("WHEN ({})", context.deparse_trigger_condition(table, text, pretty))),
        Some(trigger_action(context, trigger)?),
    ];
    Ok(Vec::from_iter(parts.into_iter().flatten()).join(" ").into())
}
