//! Built-in functions and user-defined routines: `pg_proc`, `pg_aggregate` and `pg_language`.

use super::extension_members::schema_of_member;
use super::relations::number;
use super::routines::{routines, source};
use super::{Definition, TableContext, array, system_table, text_array, vector};
use crate::catalog::AggregateDefinition;
use crate::catalog::{Acl, CatalogType, Routine, RoutineParameter, SignatureType, oids};
use crate::error::Error;
use crate::functions::regproc;
use crate::functions::{
    Declared, Procedure, SupportFunction, Volatility, listed, parameter_default, procedure_by_oid, standard_body,
    support_function, support_functions,
};
use crate::parse::ddl::{Language, ParameterMode, PseudoType, RoutineKind};
use crate::parse::privileges::ObjectKind;
use crate::settings::display_name;
use crate::types::{Extended, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&PROCEDURE, &AGGREGATE, &LANGUAGE];

/// The OID of the pseudo-type `internal`.
const INTERNAL_TYPE: u32 = 2281;

/// A row of `pg_proc`.
#[derive(Clone, Copy)]
enum Entry<'a> {
    BuiltIn(&'static Procedure),
    Support(&'static SupportFunction),
    Defined(&'a Routine),
}

impl<'a> Entry<'a> {
    fn built_in(self) -> Option<&'static Procedure> {
        if let Entry::BuiltIn(function) = self { Some(function) } else { None }
    }

    fn routine(self) -> Option<&'a Routine> {
        if let Entry::Defined(routine) = self { Some(routine) } else { None }
    }

    /// The OID, the name, and the OID of the result's type.
    fn identity(self) -> (u32, &'a str, u32) {
        match self {
            Entry::BuiltIn(it) => (it.oid(), it.name, it.result.oid()),
            Entry::Support(it) => (it.oid, &it.name, it.result),
            Entry::Defined(it) => (it.id, &it.name, it.result.oid()),
        }
    }

    fn input_oids(self) -> Vec<u32> {
        match self {
            Entry::BuiltIn(it) => it.parameters.iter().map(|parameter| parameter.ty.oid()).collect(),
            Entry::Support(it) => vec![it.parameter],
            Entry::Defined(it) => it.input_oids(),
        }
    }

    fn default_count(self) -> usize {
        match self {
            Entry::BuiltIn(it) => it.parameters.iter().filter(|it| it.default.is_some()).count(),
            Entry::Support(_) => 0,
            Entry::Defined(it) => it.inputs().filter(|it| it.default.is_some()).count(),
        }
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
        match self {
            Entry::BuiltIn(it) if it.is_aggregate() => "a",
            Entry::Defined(it) if it.kind == RoutineKind::Aggregate => "a",
            Entry::Defined(it) if it.kind == RoutineKind::Procedure => "p",
            _ => "f",
        }
    }

    fn volatility(self) -> &'static str {
        match self {
            Entry::BuiltIn(it) => match it.volatility() {
                Volatility::Immutable => "i",
                Volatility::Stable => "s",
                Volatility::Volatile => "v",
            },
            Entry::Support(_) => "s",
            Entry::Defined(it) => ["i", "s", "v"][it.volatility as usize],
        }
    }
}

/// The built-in functions and aggregates that exist in the database.
fn installed<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = &'static Procedure> + 'a {
    let selected: Vec<_> = match sources.selected_built_ins() {
        Some(oids) => oids.iter().filter_map(|oid| procedure_by_oid(*oid)).collect(),
        None => listed().collect(),
    };
    selected.into_iter().filter(|it| {
        it.extension().is_none_or(|name| sources.catalog.extension(name).is_some())
            && has_types(sources, it.parameters.iter().map(|it| it.ty.oid()).chain([it.result.oid()]))
    })
}

/// Whether none of these types belongs to an extension that is not installed.
fn has_types(sources: &TableContext<'_>, oids: impl IntoIterator<Item = u32>) -> bool {
    let mut extensions = oids.into_iter().filter_map(|oid| Extended::from_oid(oid)?.extension());
    extensions.all(|name| sources.catalog.extension(name).is_some())
}

fn entries<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = Entry<'a>> {
    let exists = |it: &&SupportFunction| has_types(sources, [it.parameter, it.result]);
    let support = support_functions().iter().filter(|it| sources.selects_built_in(it.oid)).filter(exists);
    let support = support.map(Entry::Support);
    installed(sources).map(Entry::BuiltIn).chain(support).chain(routines(sources).map(Entry::Defined))
}

/// `provariadic`: the type of each variadic argument, or 0.
fn variadic_type(function: &Procedure) -> u32 {
    match function.parameters.last().filter(|_| function.is_variadic).map(|parameter| &parameter.ty) {
        Some(Declared::Exact(Type::Array(element))) => element.oid(),
        Some(other) => other.oid(),
        None => 0,
    }
}

fn variadic_element(sources: &TableContext<'_>, routine: &Routine) -> u32 {
    match routine.inputs().find(|it| it.mode == ParameterMode::Variadic).map(|it| &it.ty) {
        None => 0,
        Some(SignatureType::BuiltIn(ty)) => ty.element().map_or(0, Type::oid),
        Some(SignatureType::Pseudo(PseudoType::AnyArray)) => PseudoType::AnyElement.oid(),
        Some(SignatureType::Pseudo(_)) => PseudoType::AnyCompatible.oid(),
        Some(ty) => ty.definition(sources.catalog).map_or(0, |found| CatalogType { is_array: false, ..found }.oid()),
    }
}

fn defaults(sources: &TableContext<'_>, routine: &Routine) -> Option<String> {
    let texts = Vec::from_iter(routine.inputs().filter_map(|it| parameter_default(sources.context, it)));
    (!texts.is_empty()).then(|| texts.join(", "))
}

fn settings(routine: &Routine) -> Value {
    text_array(routine.settings.iter().map(|(name, value)| format!("{}={value}", display_name(name))).collect())
}

/// NULL for the privileges of a new routine.
fn privileges(sources: &TableContext<'_>, Routine { acl, .. }: &Routine) -> Value {
    if *acl == Acl::initial(ObjectKind::Function, acl.owner.clone()) {
        return Value::Null;
    }
    TableContext::explicit_acl_items(acl, sources.owner(Some(acl)).1, ObjectKind::Function)
}

system_table! {
    PROCEDURE = "pg_catalog"."pg_proc"(1255, PerObject(1)),
    |sources| entries(sources),
    |entry| {
        "oid" "oid" by Oid = Value::Oid(entry.identity().0);
        "proname" "name" = entry.identity().1;
        "pronamespace" "oid" = Value::Oid(match entry.routine() {
            Some(routine) => routine.schema.oid(),
            None => schema_of_member(sources, entry.built_in().and_then(Procedure::extension)),
        });
        "proowner" "oid" = Value::Oid(sources.owner(entry.routine().map(|it| &it.acl)).0);
        "prolang" "oid" = Value::Oid(
            entry.routine().filter(|it| it.composition.is_none()).map_or(oids::INTERNAL, |it| it.language.oid()),
        );
        "procost" "float4" = entry.routine().map_or(1.0, |it| it.cost.0);
        "prorows" "float4" = entry.routine().map_or(0.0, |it| it.rows.0);
        "provariadic" "oid" = Value::Oid(match entry.routine() {
            Some(routine) => variadic_element(sources, routine),
            None => entry.built_in().map_or(0, variadic_type),
        });
        "prosupport" "regproc" = support_function("");
        "prokind" "char" = entry.kind();
        "prosecdef" "bool" = entry.routine().is_some_and(|it| it.is_security_definer);
        "proleakproof" "bool" = entry.routine().is_some_and(|it| it.is_leakproof);
        "proisstrict" "bool" =
            entry.routine().map_or(entry.built_in().is_none_or(Procedure::is_strict), |it| it.is_strict);
        "proretset" "bool" =
            entry.routine().map_or(entry.built_in().is_some_and(|it| it.returns_set), |it| it.returns_set);
        "provolatile" "char" = entry.volatility();
        "proparallel" "char" = entry.routine().map_or("s", |it| ["s", "r", "u"][it.parallel as usize]);
        "pronargs" "int2" = number(entry.input_oids().len());
        "pronargdefaults" "int2" = number(entry.default_count());
        "prorettype" "oid" = Value::Oid(entry.identity().2);
        "proargtypes" "oidvector" = vector(Extended::OidVector, entry.input_oids().into_iter().map(Value::Oid));
        "proallargtypes" "oid[]" = entry.all_types();
        "proargmodes" "char[]" = entry.modes();
        "proargnames" "text[]" = entry.names();
        "proargdefaults" "text" = entry.routine().and_then(|it| defaults(sources, it));
        "protrftypes" "oid[]" = Value::Null;
        "prosrc" "text" = entry.routine().map_or(entry.identity().1, source);
        "probin" "text" = Value::Null;
        "prosqlbody" "text" = entry.routine().and_then(|routine| standard_body(&routine.body));
        "proconfig" "text[]" = entry.routine().map(settings);
        "proacl" "text[]" = entry.routine().map(|it| privileges(sources, it));
    }
}

fn aggregate_kind(aggregate: &Procedure) -> &'static str {
    match aggregate.direct_parameters {
        None => "n",
        Some(_) if aggregate.is_variadic => "h",
        Some(_) => "o",
    }
}

/// A row of `pg_aggregate`. The state of a built-in aggregate is internal, and no function of `pg_proc` updates it.
struct Aggregate<'a> {
    built_in: Option<&'static Procedure>,
    defined: Option<&'a AggregateDefinition>,
    /// The aggregate itself, its transition function and its final function.
    functions: [Value; 3],
}

fn aggregates<'a>(sources: &'a TableContext<'_>) -> Result<Vec<Aggregate<'a>>, Error> {
    let functions = |[own, transition, finalizer]: [u32; 3]| -> Result<[Value; 3], Error> {
        Ok([
            regproc(sources.context, own)?,
            regproc(sources.context, transition)?,
            regproc(sources.context, finalizer)?,
        ])
    };
    let mut all = Vec::new();
    for it in installed(sources).filter(|it| it.is_aggregate()) {
        all.push(Aggregate { built_in: Some(it), defined: None, functions: functions([it.oid(), 0, 0])? });
    }
    for (id, it) in routines(sources).filter_map(|routine| Some((routine.id, routine.aggregate()?))) {
        let oids = [id, it.transition.oid, it.finalizer.as_ref().map_or(0, |function| function.oid)];
        all.push(Aggregate { built_in: None, defined: Some(it), functions: functions(oids)? });
    }
    Ok(all)
}

system_table! {
    AGGREGATE = "pg_catalog"."pg_aggregate"(2600),
    |sources| aggregates(sources)?, |aggregate| {
        "aggfnoid" "regproc" = aggregate.functions[0].clone();
        "aggkind" "char" = aggregate.built_in.map_or("n", aggregate_kind);
        "aggnumdirectargs" "int2" = number(aggregate.built_in.and_then(|it| it.direct_parameters).unwrap_or(0));
        "aggtransfn" "regproc" = aggregate.functions[1].clone();
        "aggfinalfn" "regproc" = aggregate.functions[2].clone();
        "aggcombinefn" "regproc" = support_function("");
        "aggserialfn" "regproc" = support_function("");
        "aggdeserialfn" "regproc" = support_function("");
        "aggmtransfn" "regproc" = support_function("");
        "aggminvtransfn" "regproc" = support_function("");
        "aggmfinalfn" "regproc" = support_function("");
        "aggfinalextra" "bool" = aggregate.defined.is_some_and(|it| it.has_extra_arguments);
        "aggmfinalextra" "bool" = false;
        "aggfinalmodify" "char" = "r";
        "aggmfinalmodify" "char" = "r";
        "aggsortop" "oid" = Value::Oid(0);
        "aggtranstype" "oid" = Value::Oid(aggregate.defined.map_or(INTERNAL_TYPE, |it| it.state.oid()));
        "aggtransspace" "int4" = 0;
        "aggmtranstype" "oid" = Value::Oid(0);
        "aggmtransspace" "int4" = 0;
        "agginitval" "text" = aggregate.defined.and_then(|it| it.initial.as_deref());
        "aggminitval" "text" = Value::Null;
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
