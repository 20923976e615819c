//! Conversions between types and between encodings: `pg_cast` and `pg_conversion`.

use std::sync::LazyLock;

use super::{Definition, TableContext, system_table};
use crate::cast::{listed_context, resolve_cast};
use crate::catalog::{CastDefinition, Extension, oids};
use crate::functions::support_function;
use crate::types::{Category, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&CAST, &CONVERSION];

/// As in PostgreSQL. `pg_dump` recognizes built-in casts by an OID below 16384.
const FIRST_CAST_OID: u32 = 10_000;

/// `castcontext` for implicit, assignment and explicit casts.
const CONTEXTS: [&str; 3] = ["i", "a", "e"];

/// The number of the encoding UTF8.
const UTF8: i32 = 6;

/// The other encodings: number, name in the names of conversions, and OIDs of the conversions from and to UTF8.
const ENCODINGS: [(i32, &str, u32, u32); 3] =
    [(8, "iso_8859_1", 4519, 4518), (16, "iso_8859_15", 4506, 4507), (24, "windows_1252", 4466, 4467)];

#[derive(Clone, Copy)]
struct Cast {
    types: (u32, u32),
    function: u32,
    context: &'static str,
    method: &'static str,
}

/// The extensions that provide the source type and the target type of a cast.
type Providers = [Option<&'static str>; 2];

/// A built-in cast, with the extensions that provide its types.
fn built_in(from: &Type, to: &Type) -> Option<(Cast, Providers)> {
    let context = listed_context(from, to)?;
    let method = if resolve_cast(from, to, context).ok()?.is_identity() { "b" } else { "f" };
    let cast = Cast { types: (from.oid(), to.oid()), function: 0, context: CONTEXTS[context as usize], method };
    Some((cast, [from, to].map(Extension::of_type)))
}

fn casts<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (u32, Cast)> + 'a {
    static ALL: LazyLock<Vec<(Cast, Providers)>> = LazyLock::new(|| {
        let types = Type::built_in().filter(|ty| !matches!(ty.category(), Category::Pseudo | Category::Unknown));
        let types = Vec::from_iter(types.map(|ty| ty.base()));
        types.iter().flat_map(|from| types.iter().filter_map(move |to| built_in(from, to))).collect()
    });
    let installed = (FIRST_CAST_OID..).zip(ALL.iter()).filter_map(|(oid, (cast, extensions))| {
        extensions.iter().flatten().all(|name| sources.catalog.extension(name).is_some()).then_some((oid, *cast))
    });
    installed.chain(sources.catalog.casts().map(|cast| {
        let CastDefinition { function, scope, .. } = cast.definition;
        let (context, method) = (CONTEXTS[scope as usize], if function.is_some() { "f" } else { "i" });
        (cast.id, Cast { types: cast.types(), function: function.unwrap_or(0), context, method })
    }))
}

system_table! {
    CAST = "pg_catalog"."pg_cast"(2605), |sources| casts(sources), |(oid, cast)| {
        "oid" "oid" = Value::Oid(oid);
        "castsource" "oid" = Value::Oid(cast.types.0);
        "casttarget" "oid" = Value::Oid(cast.types.1);
        "castfunc" "oid" = Value::Oid(cast.function);
        "castcontext" "char" = cast.context;
        "castmethod" "char" = cast.method;
    }
}

system_table! {
    CONVERSION = "pg_catalog"."pg_conversion"(2607),
    |_sources| ENCODINGS.into_iter().flat_map(|(number, name, from, to)| {
        [(from, format!("utf8_to_{name}"), UTF8, number), (to, format!("{name}_to_utf8"), number, UTF8)]
    }),
    |(oid, name, from, to)| {
        "oid" "oid" = Value::Oid(oid);
        "conname" "name" = name;
        "connamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "conowner" "oid" = Value::Oid(oids::USER);
        "conforencoding" "int4" = from;
        "contoencoding" "int4" = to;
        "conproc" "regproc" = support_function("");
        "condefault" "bool" = true;
    }
}
