//! Resolution of a function call by its name and arguments.

use std::sync::Arc;

use super::cast::{CastContext, resolve_cast};
use super::registry::definition::Implementation;
use super::registry::{self, Argument, Call, Declared, Match, NoMatch, Procedure, overloads};
use super::{Body, FunctionSig, Volatility};
use crate::error::{Error, SqlState};
use crate::types::Type;

/// A resolved call.
pub struct ResolvedCall {
    /// The function.
    pub function: FunctionSig,
    /// The source of each of [`FunctionSig::arguments`].
    pub sources: Vec<Argument>,
    /// Its declaration; `None` for a cast written as a function.
    pub procedure: Option<&'static Procedure>,
}

/// Whether there is a scalar or set-returning function of this name.
pub fn is_function(name: &str) -> bool {
    overloads(name).iter().any(Procedure::is_function)
}

/// The function for positional arguments of these types.
///
/// # Errors
/// As [`resolve_call`].
pub fn resolve_function(name: &str, arguments: &[Type]) -> Result<FunctionSig, Error> {
    resolve_call(name, Call::positional(arguments), &|_| true).map(|call| call.function)
}

/// The function that a call resolves to, among those for which `is_visible` holds.
///
/// # Errors
/// 42883 if there is none, 42725 if several fit equally well, 42804 if a polymorphic type cannot be determined.
pub fn resolve_call(
    name: &str,
    call: Call<'_>,
    is_visible: &dyn Fn(&Procedure) -> bool,
) -> Result<ResolvedCall, Error> {
    let name = name.strip_prefix("pg_catalog.").unwrap_or(name);
    // The name of a type with one argument is a cast, unless a function fits exactly.
    if let ([argument], []) = (call.types, call.names)
        && registry::find_exact(name, &[argument]).is_none()
        && let Some(function) = cast_as_function(name, argument).or_else(|| io_call(name, argument))
    {
        return Ok(ResolvedCall { function, sources: vec![Argument::Given(0)], procedure: None });
    }
    let find = |level: u32| {
        registry::find(name, call, |found| found.is_function() && found.feature_level <= level && is_visible(found))
    };
    // A new overload must not make a released call ambiguous, as `trunc(macaddr)` would `trunc('1.5')`.
    let as_released = |reason| if reason == NoMatch::Ambiguous { find(4).or_else(|_| find(2)).ok() } else { None };
    let Match { procedure, sources, arguments, result } = find(u32::MAX)
        .or_else(|reason| as_released(reason).ok_or(reason))
        .map_err(|reason| no_match(reason, name, call))?;
    // A variadic parameter gets an array if it is marked VARIADIC, named, or left to its default.
    let is_spread = !call.is_variadic && call.names.is_empty() && matches!(sources.last(), Some(Argument::Given(_)));
    let spreads_array = procedure.is_variadic && !is_spread;
    if spreads_array && !matches!(arguments.last(), Some(Type::Array(_))) {
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, "VARIADIC argument must be an array"));
    }
    let body = match procedure.definition.implementation {
        Implementation::Function(eval) => Body::Code(eval),
        Implementation::Typed(eval) => Body::Typed(eval),
        _ => return Err(Error::internal(format!("{name} is not a function"))),
    };
    // Level 2 has no default arguments, and supports variadic arguments only if they are listed one by one.
    let feature_level =
        if spreads_array || !call.names.is_empty() { procedure.feature_level.max(3) } else { procedure.feature_level };
    let function = FunctionSig {
        volatility: procedure.volatility(),
        strict: procedure.is_strict(),
        may_wait: may_wait(name),
        spreads_array,
        feature_level,
        ..FunctionSig::new(name, arguments, result, body)
    };
    Ok(ResolvedCall { function, sources, procedure: Some(procedure) })
}

/// Whether a function may have to wait for a response from another instance.
fn may_wait(name: &str) -> bool {
    let Some(rest) = name.strip_prefix("pg_") else { return matches!(name, "nextval" | "setval") };
    let takes_lock = ["advisory_lock", "advisory_xact_lock"].iter().any(|lock| rest.contains(lock));
    let is_size = rest.strip_suffix("_size").is_some_and(|object| {
        matches!(object, "relation" | "table" | "indexes" | "total_relation" | "database" | "tablespace")
    });
    let asks_gateways = rest.starts_with("stat_get_")
        || matches!(rest, "cancel_backend" | "terminate_backend" | "blocking_pids" | "stat_statements_reset");
    let uses_feed =
        super::changes_replication(name) || rest.starts_with("current_wal_") || rest.starts_with("logical_slot_");
    takes_lock || is_size || asks_gateways || uses_feed || matches!(rest, "sequence_last_value" | "get_sequence_data")
}

/// The error for a call of a function or aggregate that cannot be resolved.
#[cold]
pub(super) fn no_match(reason: NoMatch, name: &str, call: Call<'_>) -> Error {
    let unnamed = std::iter::repeat_n(String::new(), call.types.len() - call.names.len());
    let labels = unnamed.chain(call.names.iter().map(|name| format!("{name} => ")));
    let arguments: Vec<String> = labels.zip(call.types).map(|(label, ty)| label + &ty.plain_name()).collect();
    let signature = format!("{name}({})", arguments.join(", "));
    match reason {
        NoMatch::Undefined => Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {signature} does not exist"))
            .with_hint(
                "No function matches the given name and argument types. You might need to add explicit type casts.",
            ),
        NoMatch::Ambiguous => Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("function {signature} is not unique"))
            .with_hint("Could not choose a best candidate function. You might need to add explicit type casts."),
        NoMatch::Indeterminate => indeterminate(),
    }
}

pub(super) fn indeterminate() -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, "could not determine polymorphic type because input has type unknown")
}

/// `date(x)`, `text(x)`, `float8(x)`: only a type's name in `pg_type` works.
fn cast_as_function(name: &str, argument: &Type) -> Option<FunctionSig> {
    let ty = Type::from_name(name, &[]).ok().filter(|ty| ty.internal_name() == name)?.base();
    let takes_text =
        |procedure: &Procedure| matches!(&procedure.parameters[..], [only] if only.ty == Declared::Exact(Type::Text));
    let needs_extension = ty.extended().is_some_and(|kind| kind.extension().is_some());
    if needs_extension || (*argument == Type::Unknown && overloads(name).iter().any(takes_text)) {
        return None;
    }
    let cast = resolve_cast(argument, &ty, CastContext::Explicit).ok()?;
    let volatility = if cast.is_immutable() { Volatility::Immutable } else { Volatility::Stable };
    let feature_level = ty.feature_level();
    Some(FunctionSig {
        volatility,
        feature_level,
        ..FunctionSig::new(name, vec![argument.clone()], ty, Body::Cast(Arc::new(cast)))
    })
}

/// The input or output function of a built-in type, such as `uuid_in` or `int4out`: a cast from or to `cstring`.
fn io_call(name: &str, argument: &Type) -> Option<FunctionSig> {
    let (suffix, stem) = ["in", "out"].into_iter().find_map(|suffix| Some((suffix, name.strip_suffix(suffix)?)))?;
    let ty = Type::from_name(stem.trim_end_matches('_'), &[]).ok()?.base();
    let needs_extension = ty.extended().is_some_and(|kind| kind.extension().is_some());
    if needs_extension || super::io_function(&ty, suffix) != name {
        return None;
    }
    let cstring = crate::types::Extended::Cstring.ty();
    let (from, to) = if suffix == "in" { (cstring, ty) } else { (ty, cstring) };
    resolve_cast(argument, &from, CastContext::Implicit).ok()?;
    let cast = resolve_cast(&from, &to, CastContext::Explicit).ok()?;
    Some(FunctionSig {
        volatility: if cast.is_immutable() { Volatility::Immutable } else { Volatility::Stable },
        feature_level: crate::types::Extended::Cstring.feature_level(),
        ..FunctionSig::new(name, vec![from], to, Body::Cast(Arc::new(cast)))
    })
}
