//! Routines in `information_schema`: `routines` and `parameters`.

use super::information_schema::{TypeColumns, specific_name, yes};
use super::{Definition, TableContext, system_table};
use crate::catalog::{Object, Routine, RoutineParameter, SignatureType};
use crate::functions::parameter_default;
use crate::functions::{Volatility, listed};
use crate::parse::ddl::PseudoType;
use crate::parse::ddl::{Language, RoutineBody, RoutineKind, RoutineVolatility};
use crate::parse::privileges::ObjectKind;
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&ROUTINES, &PARAMETERS];

pub(super) fn routines<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = &'a Routine> + use<'a> {
    with_operators(sources).filter(|routine| routine.kind != RoutineKind::Operator)
}

pub(super) fn with_operators<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = &'a Routine> + use<'a> {
    sources.objects().filter_map(|object| if let Object::Routine(routine) = object { Some(&**routine) } else { None })
}

/// `prosrc`, which is empty for a body in the standard's form.
pub(super) fn source(routine: &Routine) -> &str {
    if let RoutineBody::Text(text) = &routine.body { text } else { "" }
}

struct TypeName<'a> {
    data_type: String,
    schema: &'a str,
    name: String,
}

fn type_name<'a>(sources: &TableContext<'a>, ty: &SignatureType) -> Option<TypeName<'a>> {
    Some(match ty {
        SignatureType::BuiltIn(ty) => TypeName {
            data_type: TypeColumns::of(sources, ty).data_type,
            schema: "pg_catalog",
            name: ty.internal_name(),
        },
        SignatureType::Pseudo(pseudo) => {
            TypeName { data_type: pseudo.name().to_owned(), schema: "pg_catalog", name: pseudo.name().to_owned() }
        }
        SignatureType::Defined(_) => {
            let found = ty.definition(sources.catalog)?;
            TypeName {
                data_type: if found.is_array { "ARRAY" } else { "USER-DEFINED" }.to_owned(),
                schema: found.schema_name(),
                name: found.internal_name(),
            }
        }
    })
}

fn result<'a>(sources: &TableContext<'a>, routine: &Routine) -> Option<TypeName<'a>> {
    type_name(sources, &routine.result).filter(|_| routine.kind != RoutineKind::Procedure)
}

fn shown<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = &'a Routine> {
    routines(sources).filter(|routine| sources.shows(&routine.acl, ObjectKind::Function))
}

fn parameters<'a>(
    sources: &'a TableContext<'_>,
) -> Vec<(&'a Routine, i32, &'a RoutineParameter, Option<TypeName<'a>>)> {
    let all = shown(sources).flat_map(|routine| {
        (1..).zip(&routine.parameters).map(move |(number, it)| (routine, number, it, type_name(sources, &it.ty)))
    });
    all.collect()
}

/// A row of `routines`.
struct RoutineRow<'a> {
    schema: &'a str,
    name: &'a str,
    oid: u32,
    /// `None` for an aggregate.
    kind: Option<RoutineKind>,
    is_immutable: bool,
    is_strict: bool,
    /// `None` for a built-in function.
    routine: Option<&'a Routine>,
}

impl RoutineRow<'_> {
    /// `None` for built-in functions and for aggregates.
    fn language(&self) -> Option<Language> {
        self.routine.filter(|it| it.composition.is_none()).map(|it| it.language)
    }

    /// Only the owner sees it.
    fn definition(&self, sources: &TableContext<'_>) -> Option<&str> {
        match self.routine {
            Some(routine) => sources.rights.owns(&routine.acl).then(|| source(routine)),
            None => sources.rights.is_superuser.then_some(self.name),
        }
    }
}

fn all_listed<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (RoutineRow<'a>, Option<TypeName<'a>>)> {
    let defined = shown(sources).map(|it| {
        let listed = RoutineRow {
            schema: &it.schema.name,
            name: &it.name,
            oid: it.id,
            kind: (it.composition.is_none() || it.is_range_constructor()).then_some(it.kind),
            is_immutable: it.volatility == RoutineVolatility::Immutable,
            is_strict: it.is_strict,
            routine: Some(it),
        };
        (listed, result(sources, it))
    });
    // A lookup by schema selects system tables only if that schema is a system schema.
    let has_system_schema = sources.selected_built_ins().is_none_or(|selected| !selected.is_empty());
    let built_in = listed().take_while(move |_| has_system_schema).filter(|it| it.extension().is_none()).map(|it| {
        let result = match PseudoType::from_oid(it.result.oid()) {
            Some(pseudo) => Some(SignatureType::Pseudo(pseudo)),
            None => Type::from_oid(it.result.oid()).map(SignatureType::BuiltIn),
        };
        let listed = RoutineRow {
            schema: "pg_catalog",
            name: it.name,
            oid: it.oid(),
            kind: (!it.is_aggregate()).then_some(RoutineKind::Function),
            is_immutable: it.volatility() == Volatility::Immutable,
            is_strict: it.is_strict(),
            routine: None,
        };
        (listed, result.and_then(|ty| type_name(sources, &ty)))
    });
    defined.chain(built_in)
}

system_table! {
    ROUTINES = "information_schema"."routines"(13195, PerObject(1)),
    |sources| all_listed(sources), |(it, ty)| {
        "specific_catalog" "name" = sources.database;
        "specific_schema" "name" by SchemaName = it.schema;
        "specific_name" "name" = format!("{}_{}", it.name, it.oid);
        "routine_catalog" "name" = sources.database;
        "routine_schema" "name" by SchemaName = it.schema;
        "routine_name" "name" = it.name;
        "routine_type" "varchar" = it.kind.map(|kind| kind.word().to_uppercase());
        "module_catalog" "name" = Value::Null;
        "module_schema" "name" = Value::Null;
        "module_name" "name" = Value::Null;
        "udt_catalog" "name" = Value::Null;
        "udt_schema" "name" = Value::Null;
        "udt_name" "name" = Value::Null;
        "data_type" "varchar" = ty.as_ref().map(|ty| ty.data_type.as_str());
        "character_maximum_length" "int4" = Value::Null;
        "character_octet_length" "int4" = Value::Null;
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = Value::Null;
        "collation_catalog" "name" = Value::Null;
        "collation_schema" "name" = Value::Null;
        "collation_name" "name" = Value::Null;
        "numeric_precision" "int4" = Value::Null;
        "numeric_precision_radix" "int4" = Value::Null;
        "numeric_scale" "int4" = Value::Null;
        "datetime_precision" "int4" = Value::Null;
        "interval_type" "varchar" = Value::Null;
        "interval_precision" "int4" = Value::Null;
        "type_udt_catalog" "name" = ty.as_ref().map(|_| sources.database);
        "type_udt_schema" "name" = ty.as_ref().map(|ty| ty.schema);
        "type_udt_name" "name" = ty.as_ref().map(|ty| ty.name.as_str());
        "scope_catalog" "name" = Value::Null;
        "scope_schema" "name" = Value::Null;
        "scope_name" "name" = Value::Null;
        "maximum_cardinality" "int4" = Value::Null;
        "dtd_identifier" "name" = ty.as_ref().map(|_| "0");
        "routine_body" "varchar" = if it.language() == Some(Language::Sql) { "SQL" } else { "EXTERNAL" };
        "routine_definition" "varchar" = it.definition(sources);
        "external_name" "varchar" = Value::Null;
        "external_language" "varchar" = it.language().map_or("internal", |it| it.name()).to_uppercase();
        "parameter_style" "varchar" = "GENERAL";
        "is_deterministic" "varchar" = yes(it.is_immutable);
        "sql_data_access" "varchar" = "MODIFIES";
        "is_null_call" "varchar" = ty.as_ref().map(|_| yes(it.is_strict));
        "sql_path" "varchar" = Value::Null;
        "schema_level_routine" "varchar" = "YES";
        "max_dynamic_result_sets" "int4" = 0;
        "is_user_defined_cast" "varchar" = Value::Null;
        "is_implicitly_invocable" "varchar" = Value::Null;
        "security_type" "varchar" =
            if it.routine.is_some_and(|it| it.is_security_definer) { "DEFINER" } else { "INVOKER" };
        "to_sql_specific_catalog" "name" = Value::Null;
        "to_sql_specific_schema" "name" = Value::Null;
        "to_sql_specific_name" "name" = Value::Null;
        "as_locator" "varchar" = "NO";
        "created" "timestamptz" = Value::Null;
        "last_altered" "timestamptz" = Value::Null;
        "new_savepoint_level" "varchar" = Value::Null;
        "is_udt_dependent" "varchar" = "NO";
        "result_cast_from_data_type" "varchar" = Value::Null;
        "result_cast_as_locator" "varchar" = Value::Null;
        "result_cast_char_max_length" "int4" = Value::Null;
        "result_cast_char_octet_length" "int4" = Value::Null;
        "result_cast_char_set_catalog" "name" = Value::Null;
        "result_cast_char_set_schema" "name" = Value::Null;
        "result_cast_char_set_name" "name" = Value::Null;
        "result_cast_collation_catalog" "name" = Value::Null;
        "result_cast_collation_schema" "name" = Value::Null;
        "result_cast_collation_name" "name" = Value::Null;
        "result_cast_numeric_precision" "int4" = Value::Null;
        "result_cast_numeric_precision_radix" "int4" = Value::Null;
        "result_cast_numeric_scale" "int4" = Value::Null;
        "result_cast_datetime_precision" "int4" = Value::Null;
        "result_cast_interval_type" "varchar" = Value::Null;
        "result_cast_interval_precision" "int4" = Value::Null;
        "result_cast_type_udt_catalog" "name" = Value::Null;
        "result_cast_type_udt_schema" "name" = Value::Null;
        "result_cast_type_udt_name" "name" = Value::Null;
        "result_cast_scope_catalog" "name" = Value::Null;
        "result_cast_scope_schema" "name" = Value::Null;
        "result_cast_scope_name" "name" = Value::Null;
        "result_cast_maximum_cardinality" "int4" = Value::Null;
        "result_cast_dtd_identifier" "name" = Value::Null;
    }
}

system_table! {
    PARAMETERS = "information_schema"."parameters"(13196, PerObject(1)),
    |sources| parameters(sources),
    |(routine, number, parameter, ty)| {
        "specific_catalog" "name" = sources.database;
        "specific_schema" "name" by SchemaName = &*routine.schema.name;
        "specific_name" "name" = specific_name(routine);
        "ordinal_position" "int4" = number;
        "parameter_mode" "varchar" = ["IN", "OUT", "INOUT", "IN", "OUT"][parameter.mode as usize];
        "is_result" "varchar" = "NO";
        "as_locator" "varchar" = "NO";
        "parameter_name" "name" = parameter.name.as_deref();
        "data_type" "varchar" = ty.as_ref().map(|ty| ty.data_type.as_str());
        "character_maximum_length" "int4" = Value::Null;
        "character_octet_length" "int4" = Value::Null;
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = Value::Null;
        "collation_catalog" "name" = Value::Null;
        "collation_schema" "name" = Value::Null;
        "collation_name" "name" = Value::Null;
        "numeric_precision" "int4" = Value::Null;
        "numeric_precision_radix" "int4" = Value::Null;
        "numeric_scale" "int4" = Value::Null;
        "datetime_precision" "int4" = Value::Null;
        "interval_type" "varchar" = Value::Null;
        "interval_precision" "int4" = Value::Null;
        "udt_catalog" "name" = ty.as_ref().map(|_| sources.database);
        "udt_schema" "name" = ty.as_ref().map(|ty| ty.schema);
        "udt_name" "name" = ty.as_ref().map(|ty| ty.name.as_str());
        "scope_catalog" "name" = Value::Null;
        "scope_schema" "name" = Value::Null;
        "scope_name" "name" = Value::Null;
        "maximum_cardinality" "int4" = Value::Null;
        "dtd_identifier" "name" = number.to_string();
        "parameter_default" "varchar" =
            parameter_default(sources.context, parameter).filter(|_| sources.rights.owns(&routine.acl));
    }
}
