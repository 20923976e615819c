//! Built-in functions and user-defined routines: `pg_proc` and `pg_language`.

use super::relations::number;
use super::routines::{routines, source};
use super::{Definition, Sources, array, system_table, text_array, vector};
use crate::catalog::{Acl, CatalogType, Routine, RoutineParameter, SignatureType, oids};
use crate::functions::{Declared, Procedure, Volatility, listed, parameter_default, standard_body, support_function};
use crate::keywords::quote_ident;
use crate::parse::ddl::{Language, ParameterMode, PseudoType, RoutineKind};
use crate::parse::privileges::ObjectKind;
use crate::settings::display_name;
use crate::types::{Extended, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&PROCEDURE, &LANGUAGE];

/// A row of `pg_proc`.
#[derive(Clone, Copy)]
enum Entry<'a> {
    BuiltIn(&'static Procedure),
    Defined(&'a Routine),
}

impl<'a> Entry<'a> {
    fn either<T>(self, built_in: impl FnOnce(&'static Procedure) -> T, defined: impl FnOnce(&'a Routine) -> T) -> T {
        match self {
            Entry::BuiltIn(function) => built_in(function),
            Entry::Defined(routine) => defined(routine),
        }
    }

    fn routine(self) -> Option<&'a Routine> {
        self.either(|_| None, Some)
    }

    fn input_oids(self) -> Vec<u32> {
        self.either(|it| it.parameters.iter().map(|parameter| parameter.ty.oid()).collect(), Routine::input_oids)
    }

    fn default_count(self) -> usize {
        self.either(
            |it| it.parameters.iter().filter(|it| it.default.is_some()).count(),
            |it| it.inputs().filter(|it| it.default.is_some()).count(),
        )
    }

    /// An array with an element for each parameter, if any of them `is_notable`.
    fn per_parameter(
        self,
        ty: Type,
        is_notable: fn(&RoutineParameter) -> bool,
        element: fn(&RoutineParameter) -> Value,
    ) -> Option<Value> {
        let parameters = &self.routine()?.parameters;
        parameters.iter().any(is_notable).then(|| array(ty, parameters.iter().map(element)))
    }

    fn all_types(self) -> Option<Value> {
        self.per_parameter(Type::Oid, |it| it.mode != ParameterMode::In, |it| Value::Oid(it.ty.oid()))
    }

    fn modes(self) -> Option<Value> {
        self.per_parameter(
            Type::InternalChar,
            |it| it.mode != ParameterMode::In,
            |it| ["i", "o", "b", "v", "t"][it.mode as usize].into(),
        )
    }

    fn names(self) -> Option<Value> {
        self.per_parameter(Type::Text, |it| it.name.is_some(), |it| it.name.as_deref().unwrap_or_default().into())
    }

    fn kind(self) -> &'static str {
        self.either(
            |it| if it.is_aggregate() { "a" } else { "f" },
            |it| if it.kind == RoutineKind::Function { "f" } else { "p" },
        )
    }

    fn volatility(self) -> &'static str {
        let of_built_in = |it: &Procedure| match it.volatility() {
            Volatility::Immutable => "i",
            Volatility::Stable => "s",
            Volatility::Volatile => "v",
        };
        self.either(of_built_in, |it| ["i", "s", "v"][it.volatility as usize])
    }
}

/// `provariadic`: the type of each variadic argument, or 0.
fn variadic_type(function: &Procedure) -> u32 {
    match function.parameters.last().filter(|_| function.is_variadic).map(|parameter| &parameter.ty) {
        Some(Declared::Exact(Type::Array(element))) => element.oid(),
        Some(other) => other.oid(),
        None => 0,
    }
}

fn variadic_element(sources: &Sources<'_>, routine: &Routine) -> u32 {
    match routine.inputs().find(|it| it.mode == ParameterMode::Variadic).map(|it| &it.ty) {
        None => 0,
        Some(SignatureType::BuiltIn(ty)) => ty.element().map_or(0, Type::oid),
        Some(SignatureType::Pseudo(PseudoType::AnyArray)) => PseudoType::AnyElement.oid(),
        Some(SignatureType::Pseudo(_)) => PseudoType::AnyCompatible.oid(),
        Some(ty) => ty.definition(sources.catalog).map_or(0, |found| CatalogType { is_array: false, ..found }.oid()),
    }
}

fn defaults(sources: &Sources<'_>, routine: &Routine) -> Option<String> {
    let texts = Vec::from_iter(routine.inputs().filter_map(|it| parameter_default(sources.context, it)));
    (!texts.is_empty()).then(|| texts.join(", "))
}

fn settings(routine: &Routine) -> Value {
    text_array(routine.settings.iter().map(|(name, value)| format!("{}={value}", display_name(name))).collect())
}

/// NULL for the privileges of a new routine.
fn privileges(sources: &Sources<'_>, Routine { acl, .. }: &Routine) -> Value {
    if *acl == Acl::initial(ObjectKind::Function, acl.owner.clone()) {
        return Value::Null;
    }
    let owner = sources.owner(Some(acl)).1;
    let items = acl.items(owner, Ok(ObjectKind::Function));
    text_array(if items.is_empty() { vec![format!("{0}=X/{0}", quote_ident(owner))] } else { items })
}

system_table! {
    PROCEDURE = "pg_catalog"."pg_proc"(1255),
    |sources| listed().map(Entry::BuiltIn).chain(routines(sources).map(Entry::Defined)),
    |entry| {
        "oid" "oid" = Value::Oid(entry.either(Procedure::oid, |it| it.id));
        "proname" "name" = entry.either(|it| it.name, |it| it.name.as_str());
        "pronamespace" "oid" = Value::Oid(entry.routine().map_or(oids::PG_CATALOG, |it| it.schema.oid()));
        "proowner" "oid" = Value::Oid(sources.owner(entry.routine().map(|it| &it.acl)).0);
        "prolang" "oid" = Value::Oid(entry.routine().map_or(oids::INTERNAL, |it| it.language.oid()));
        "procost" "float4" = entry.routine().map_or(1.0, |it| it.cost.0);
        "prorows" "float4" = entry.routine().map_or(0.0, |it| it.rows.0);
        "provariadic" "oid" = Value::Oid(entry.either(variadic_type, |it| variadic_element(sources, it)));
        "prosupport" "regproc" = support_function("");
        "prokind" "char" = entry.kind();
        "prosecdef" "bool" = entry.routine().is_some_and(|it| it.is_security_definer);
        "proleakproof" "bool" = entry.routine().is_some_and(|it| it.is_leakproof);
        "proisstrict" "bool" = entry.either(Procedure::is_strict, |it| it.is_strict);
        "proretset" "bool" = entry.either(|it| it.returns_set, |it| it.returns_set);
        "provolatile" "char" = entry.volatility();
        "proparallel" "char" = entry.routine().map_or("s", |it| ["s", "r", "u"][it.parallel as usize]);
        "pronargs" "int2" = number(entry.input_oids().len());
        "pronargdefaults" "int2" = number(entry.default_count());
        "prorettype" "oid" = Value::Oid(entry.either(|it| it.result.oid(), |it| it.result.oid()));
        "proargtypes" "oidvector" = vector(Extended::OidVector, entry.input_oids().into_iter().map(Value::Oid));
        "proallargtypes" "oid[]" = entry.all_types();
        "proargmodes" "char[]" = entry.modes();
        "proargnames" "text[]" = entry.names();
        "proargdefaults" "text" = entry.routine().and_then(|it| defaults(sources, it));
        "protrftypes" "oid[]" = Value::Null;
        "prosrc" "text" = entry.either(|it| it.name, source);
        "probin" "text" = Value::Null;
        "prosqlbody" "text" = entry.routine().and_then(standard_body);
        "proconfig" "text[]" = entry.routine().map(settings);
        "proacl" "text[]" = entry.routine().map(|it| privileges(sources, it));
    }
}

system_table! {
    LANGUAGE = "pg_catalog"."pg_language"(2612),
    |_sources| [(oids::INTERNAL, "internal"), (Language::Sql.oid(), "sql"), (Language::Plpgsql.oid(), "plpgsql")],
    |(oid, name)| {
        "oid" "oid" = Value::Oid(oid);
        "lanname" "name" = name;
        "lanowner" "oid" = Value::Oid(oids::USER);
        "lanispl" "bool" = oid == Language::Plpgsql.oid();
        "lanpltrusted" "bool" = oid != oids::INTERNAL;
        "lanplcallfoid" "oid" = Value::Oid(0);
        "laninline" "oid" = Value::Oid(0);
        "lanvalidator" "oid" = Value::Oid(0);
        "lanacl" "text[]" = Value::Null;
    }
}
