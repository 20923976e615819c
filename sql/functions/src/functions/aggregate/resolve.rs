//! Resolution of an aggregate call by its name and argument types.

use super::{AggregateSig, NUMERIC, is_variance, list_aggregate};
use crate::error::Error;
use crate::functions::calls::no_match;
use crate::functions::registry::definition::Implementation;
use crate::functions::registry::{self, Call, Procedure};
use crate::functions::{Body, FunctionSig, require_comparable};
use crate::types::Type;

/// Whether there is an aggregate of this name.
pub fn is_aggregate(name: &str) -> bool {
    registry::overloads(name).iter().any(Procedure::is_aggregate)
}

/// A resolved call of an aggregate.
pub struct ResolvedAggregate {
    /// The part that consumes the rows.
    pub aggregate: AggregateSig,
    /// The function of the direct arguments and the aggregate's result that gives the call's result, if there is one.
    pub finalizer: Option<FunctionSig>,
    /// The number of direct arguments, for an ordered-set aggregate.
    pub direct_arguments: Option<usize>,
}

/// The part of [`resolve_aggregate_call`] that consumes the rows.
///
/// # Errors
/// As [`resolve_aggregate_call`].
pub fn resolve_aggregate(name: &str, arguments: &[Type]) -> Result<AggregateSig, Error> {
    resolve_aggregate_call(name, arguments).map(|resolved| resolved.aggregate)
}

/// The aggregate for arguments of these types, direct ones first. `count(*)` has none.
///
/// # Errors
/// 42883 if there is none, 42725 if several fit equally well.
pub fn resolve_aggregate_call(name: &str, given: &[Type]) -> Result<ResolvedAggregate, Error> {
    // PostgreSQL has variances for each integer type, with the results of numeric.
    let asked: Vec<Type> =
        given.iter().map(|ty| if is_variance(name) && ty.is_integer() { NUMERIC } else { ty.clone() }).collect();
    let registry::Match { procedure, mut arguments, result, .. } =
        registry::find(name, Call::positional(&asked), Procedure::is_aggregate)
            .map_err(|reason| no_match(reason, name, Call::positional(given)))?;
    let direct_arguments = procedure.direct_parameters;
    let (aggregate, finalizer) = match procedure.definition.implementation {
        Implementation::Aggregate(make) => {
            if matches!(name, "min" | "max") {
                require_comparable(&result, "a comparison function")?;
            } else {
                // Keeping the modifier saves a cast.
                let same = arguments.iter_mut().zip(given).filter(|(ty, given)| ty.same_base(given));
                same.for_each(|(ty, given)| *ty = given.clone());
            }
            (
                AggregateSig { name: name.to_owned(), arguments, result, feature_level: procedure.feature_level, make },
                None,
            )
        }
        Implementation::Collecting(finish) => {
            let list = list_aggregate(name, arguments.split_off(direct_arguments.unwrap_or(0)));
            arguments.push(list.result.clone());
            let finalizer = FunctionSig::new(&format!("{name}_final"), arguments, result, Body::Typed(finish));
            (list, Some(FunctionSig { volatility: procedure.volatility(), ..finalizer }))
        }
        _ => return Err(Error::internal(format!("{name} is not an aggregate"))),
    };
    Ok(ResolvedAggregate { aggregate, finalizer, direct_arguments })
}
