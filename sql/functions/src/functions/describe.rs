//! Functions that tools apply to the rows of system catalogs: `pg_describe_object`, `pg_options_to_table` and others.

use super::catalog::oid;
use super::registry::definition::{Definition, function, typed};
use super::{FunctionSig, format_type, reg, system, text_search_name, text_search_objects, user_type_name};
use crate::catalog::{Catalog, Table, oids};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::keywords::quote_ident;
use crate::parse::ddl::TextSearchKind::{self, Configuration, Dictionary};
use crate::types::Extended;
use crate::value::Value;

pub(super) const DEFINITIONS: &[Definition] = &[
    function("pg_describe_object(oid, oid, int4) -> text", describe_object).reads_catalog(),
    typed(
 "pg_identify_object(classid oid, objid oid, objsubid int4) -> (type text, schema text, name text, identity text)",
 identify_object,
 ).reads_catalog(),
 typed("pg_options_to_table(options_array text[]) -> setof (option_name text, option_value text)", options),
    function("getdatabaseencoding() -> name", |_, _| Ok(Value::text("UTF8"))).stable(),
    function("pg_opfamily_is_visible(oid) -> bool", |c, a| system::is_visible(c, "pg_opfamily", a)).stable(),
    function("pg_conversion_is_visible(oid) -> bool", |c, a| system::is_visible(c, "pg_conversion", a)).stable(),
    function("pg_ts_config_is_visible(oid) -> bool", |c, a| text_search_objects::is_visible(c, Configuration, &a[0])).stable(),
    function("pg_ts_dict_is_visible(oid) -> bool", |c, a| text_search_objects::is_visible(c, Dictionary, &a[0])).stable(),
    function("pg_ts_parser_is_visible(oid) -> bool", |c, a| system::is_visible(c, "pg_ts_parser", a)).stable(),
    function("pg_ts_template_is_visible(oid) -> bool", |c, a| system::is_visible(c, "pg_ts_template", a)).stable(),
];

/// `pg_options_to_table(options)`: splits each `name=value`.
fn options(_: &dyn EvalContext, function: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let options = arguments[0].as_array()?.values().iter().filter_map(Value::as_str);
    Ok(function.rows(options.map(|option| match option.split_once('=') {
        Some((name, value)) => vec![name.into(), value.into()],
        None => vec![option.into(), Value::Null],
    })))
}

fn table_name(context: &dyn EvalContext, table: &Table) -> Option<String> {
    Some(format!("{} {}", table.kind().word(), context.relation_name(table.id)?))
}

fn relation_kind(catalog: &Catalog, oid: u32) -> &'static str {
    match catalog.table_by_id(oid) {
        Some(table) => table.kind().word(),
        None if catalog.sequence_by_id(oid).is_some() => "sequence",
        None if catalog.index(oid).is_some() => "index",
        None => "table",
    }
}

fn relation(context: &dyn EvalContext, catalog: &Catalog, oid: u32) -> Option<String> {
    if catalog.type_definition(oid).is_some() {
        return Some(format!("composite type {}", user_type_name(context, oid)?));
    }
    Some(format!("{} {}", relation_kind(catalog, oid), context.relation_name(oid)?))
}

fn column(context: &dyn EvalContext, catalog: &Catalog, oid: u32, number: usize) -> Option<String> {
    let column = catalog.object(oid)?.shape()?.columns.iter().find(|column| column.id + 1 == number)?;
    Some(format!("column {} of {}", column.name, relation(context, catalog, oid)?))
}

fn default(context: &dyn EvalContext, catalog: &Catalog, oid: u32) -> Option<String> {
    catalog.owners_of_oid(oid).filter_map(|id| catalog.table_by_id(id)).find_map(|table| {
        let found = table.columns.iter().find(|column| oids::default(table.id, column.id as u32 + 1) == oid)?;
        Some(format!("default value for {}", column(context, catalog, table.id, found.id + 1)?))
    })
}

/// The description of an object, by the name of the catalog that lists it. The outer `None` is for an unknown catalog.
fn description(
    context: &dyn EvalContext,
    catalog: &Catalog,
    class: &str,
    oid: u32,
    number: usize,
) -> Option<Option<String>> {
    let part = |kind: &str, name: &str, table: &Table| match table_name(context, table) {
        Some(table) => format!("{kind} {name} on {table}"),
        None => format!("{kind} {name}"),
    };
    let named = |word: &str, kind| Some(format!("{word} {}", reg::name_of(context, kind, oid).ok()??));
    let of_text_search =
        |kind: TextSearchKind| Some(format!("{} {}", kind.noun(), text_search_name(context, kind, oid)?));
    let type_name = |oid| user_type_name(context, oid).unwrap_or_else(|| format_type(oid, None));
    Some(match class {
        "pg_class" if number > 0 => column(context, catalog, oid, number),
        "pg_class" => relation(context, catalog, oid),
        "pg_attrdef" => default(context, catalog, oid),
        "pg_type" => {
            let name = type_name(oid);
            (name != "???" && oid != 0).then(|| format!("type {name}"))
        }
        "pg_proc" => named("function", Extended::Regprocedure),
        "pg_operator" => named("operator", Extended::Regoperator),
        "pg_authid" => context.rights().ok().and_then(|rights| Some(format!("role {}", rights.name_of(oid)?))),
        "pg_namespace" => catalog.schema_name(oid).map(|name| format!("schema {name}")),
        "pg_extension" => catalog.extensions().find(|it| it.id == oid).map(|it| format!("extension {}", it.name)),
        "pg_collation" => catalog.collations().find(|it| it.id == oid).map(|it| format!("collation {}", it.name)),
        "pg_cast" => {
            let types = catalog.cast_by_id(oid).map(|cast| cast.types());
            types.map(|(source, target)| format!("cast from {} to {}", type_name(source), type_name(target)))
        }
        "pg_ts_config" => of_text_search(Configuration),
        "pg_ts_dict" => of_text_search(Dictionary),
        "pg_language" => [crate::parse::ddl::Language::Sql, crate::parse::ddl::Language::Plpgsql]
            .into_iter()
            .find(|language| language.oid() == oid)
            .map(|language| format!("language {}", language.name())),
        "pg_constraint" => catalog.constraint(oid).map(|(table, it)| part("constraint", it.name(), table)),
        "pg_trigger" => catalog.trigger(oid).map(|(table, it)| part("trigger", &it.name, table)),
        "pg_policy" => catalog.policy(oid).map(|(table, it)| part("policy", &it.name, table)),
        "pg_publication" => catalog.publication_by_id(oid).map(|it| format!("publication {}", it.name)),
        "pg_publication_rel" => catalog.tables().find_map(|table| {
            let publication =
                catalog.publication_by_id(table.memberships.iter().find(|it| it.id == oid)?.publication)?;
            Some(format!("publication of {} in publication {}", table_name(context, table)?, publication.name))
        }),
        "pg_rewrite" => {
            let view = catalog.table_by_id(oid ^ oids::view_rule(0)).filter(|table| table.view.is_some());
            view.map(|view| part("rule", "_RETURN", view))
        }
        _ => return None,
    })
}

/// The catalogs whose objects can be described, with their OIDs.
const CLASSES: [(u32, &str); 19] = [
    (1247, "pg_type"),
    (1255, "pg_proc"),
    (1259, "pg_class"),
    (1260, "pg_authid"),
    (2604, "pg_attrdef"),
    (2605, "pg_cast"),
    (2606, "pg_constraint"),
    (2612, "pg_language"),
    (2615, "pg_namespace"),
    (2617, "pg_operator"),
    (2618, "pg_rewrite"),
    (2620, "pg_trigger"),
    (3079, "pg_extension"),
    (3256, "pg_policy"),
    (3456, "pg_collation"),
    (3600, "pg_ts_dict"),
    (3602, "pg_ts_config"),
    (6104, "pg_publication"),
    (6106, "pg_publication_rel"),
];

/// `pg_describe_object(classid, objid, objsubid)`: NULL for an object that does not exist.
fn describe_object(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let class = oid(&arguments[0]);
    let Some(catalog) = context.catalog().filter(|_| class != 0) else { return Ok(Value::Null) };
    let name = CLASSES.into_iter().find(|(known, _)| *known == class).map_or("", |(_, name)| name);
    description(context, catalog, name, oid(&arguments[1]), oid(&arguments[2]) as usize)
        .map(Value::from)
        .ok_or_else(|| Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("unsupported object class: {class}")))
}

/// The schema and the name of a relation, quoted where SQL needs it.
fn relation_names(context: &dyn EvalContext, catalog: &Catalog, oid: u32) -> Option<[String; 2]> {
    let mut parts = crate::parse::stored::name_parts(&context.relation_name(oid)?);
    let name = parts.pop()?;
    let schema = parts.pop().or_else(|| catalog.relation_schema(oid).map(|schema| schema.name.to_string()));
    Some([quote_ident(schema.as_deref().unwrap_or("pg_catalog")), quote_ident(&name)])
}

/// `pg_identify_object(classid, objid, objsubid)`, for relations and their parts, schemas, roles and extensions.
fn identify_object(context: &dyn EvalContext, function: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let [class, id, number] = [0, 1, 2].map(|at| oid(&arguments[at]));
    let catalog = context.catalog().ok_or_else(|| Error::unsupported("pg_identify_object in this place", ""))?;
    let global = |kind: &str, name: Option<String>| {
        let name = name.as_deref().map(quote_ident);
        [Some(kind.to_owned()), None, name.clone(), name]
    };
    let part = |kind: &str, found: Option<(&str, u32)>| {
        let found = found.and_then(|(name, table)| Some((quote_ident(name), relation_names(context, catalog, table)?)));
        let identity = found.as_ref().map(|(name, table)| format!("{name} on {}", table.join(".")));
        [
            Some(kind.to_owned()),
            found.filter(|_| kind.ends_with("constraint")).map(|(_, [schema, _])| schema),
            None,
            identity,
        ]
    };
    let row = match CLASSES.into_iter().find(|(known, _)| *known == class).map_or("", |(_, name)| name) {
        "pg_class" => {
            let columns = catalog.table_by_id(id).into_iter().flat_map(|table| &table.columns);
            let column =
                columns.filter(|column| column.id + 1 == number as usize).map(|it| quote_ident(&it.name)).next();
            match relation_names(context, catalog, id).filter(|_| number == 0 || column.is_some()) {
                Some([schema, name]) => {
                    let kind = relation_kind(catalog, id).to_owned() + column.as_ref().map_or("", |_| " column");
                    let identity = Vec::from_iter([schema.clone(), name.clone()].into_iter().chain(column)).join(".");
                    [kind, schema, name, identity].map(Some)
                }
                None => global("relation", None),
            }
        }
        "pg_namespace" => global("schema", catalog.schema_name(id).map(|name| name.to_string())),
        "pg_authid" => global("role", context.rights()?.name_of(id).map(|name| name.to_string())),
        "pg_extension" => global("extension", catalog.extensions().find(|it| it.id == id).map(|it| it.name.clone())),
        "pg_constraint" => {
            part("table constraint", catalog.constraint(id).as_ref().map(|(table, it)| (it.name(), table.id)))
        }
        "pg_trigger" => part("trigger", catalog.trigger(id).map(|(table, it)| (&*it.name, table.id))),
        "pg_policy" => part("policy", catalog.policy(id).map(|(table, it)| (&*it.name, table.id))),
        _ => {
            let feature = format!("pg_identify_object for the object class {class}");
            return Err(Error::unsupported(feature, "Use pg_describe_object."));
        }
    };
    Ok(Value::record(function.result.clone(), row.map(Value::from).into()))
}
