//! Conversions between types and between encodings: `pg_cast` and `pg_conversion`.

use std::sync::LazyLock;

use super::{Definition, TableContext, system_table};
use crate::cast::{CastContext, resolve_cast};
use crate::catalog::{Extension, oids};
use crate::functions::support_function;
use crate::types::{Category, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&CAST, &CONVERSION];

/// As in PostgreSQL. `pg_dump` recognizes built-in casts by an OID below 16384.
const FIRST_CAST_OID: u32 = 10_000;

/// The number of the encoding UTF8.
const UTF8: i32 = 6;

/// The other encodings: number, name in the names of conversions, and OIDs of the conversions from and to UTF8.
const ENCODINGS: [(i32, &str, u32, u32); 3] =
    [(8, "iso_8859_1", 4519, 4518), (16, "iso_8859_15", 4506, 4507), (24, "windows_1252", 4466, 4467)];

struct Cast {
    from: Type,
    to: Type,
    context: &'static str,
    is_binary: bool,
}

/// Omits the casts through text that every type has, as PostgreSQL does.
fn cast(from: &Type, to: &Type) -> Option<Cast> {
    let contexts = [(CastContext::Implicit, "i"), (CastContext::Assignment, "a"), (CastContext::Explicit, "e")];
    let (found, context) =
        contexts.into_iter().find_map(|(it, code)| Some((resolve_cast(from, to, it).ok()?, code)))?;
    let is_through_text = match [from, to].map(|ty| ty.category() == Category::String) {
        [false, true] => context == "a",
        [true, false] => context == "e",
        _ => false,
    };
    let is_listed = from != to && !is_through_text;
    is_listed.then(|| Cast { from: from.clone(), to: to.clone(), context, is_binary: found.is_identity() })
}

fn casts<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (u32, &'static Cast)> + 'a {
    static ALL: LazyLock<Vec<Cast>> = LazyLock::new(|| {
        let types = Type::built_in().filter(|ty| !matches!(ty.category(), Category::Pseudo | Category::Unknown));
        let types = Vec::from_iter(types.map(|ty| ty.base()));
        types.iter().flat_map(|from| types.iter().filter_map(move |to| cast(from, to))).collect()
    });
    let exists = |ty: &Type| Extension::of_type(ty).is_none_or(|name| sources.catalog.extension(name).is_some());
    (FIRST_CAST_OID..).zip(ALL.iter()).filter(move |(_, cast)| exists(&cast.from) && exists(&cast.to))
}

system_table! {
    CAST = "pg_catalog"."pg_cast"(2605), |sources| casts(sources), |(oid, cast)| {
        "oid" "oid" = Value::Oid(oid);
        "castsource" "oid" = Value::Oid(cast.from.oid());
        "casttarget" "oid" = Value::Oid(cast.to.oid());
        "castfunc" "oid" = Value::Oid(0);
        "castcontext" "char" = cast.context;
        "castmethod" "char" = if cast.is_binary { "b" } else { "f" };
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
