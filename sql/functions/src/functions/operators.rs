//! Resolution of an operator by its symbol and operand types.

use super::calls::indeterminate;
use super::comparisons::{comparison, require_comparable};
use super::registry::definition::Implementation;
use super::registry::{self, Call, Declared, NoMatch, Procedure, Pseudo};
use super::{BinaryFn, BinaryOp, UnaryFn, UnaryOp};
use crate::error::{Error, SqlState};
use crate::types::Type;

/// The prefix operator for an operand of this type.
///
/// # Errors
/// 42883 `operator does not exist: - text`, 42725.
pub fn resolve_unary(op: UnaryOp, argument: &Type) -> Result<UnaryFn, Error> {
    let call = Call::positional(std::slice::from_ref(argument));
    let found = registry::find(op.symbol(), call, |_| true)
        .map_err(|reason| no_operator(reason, &format!("{} {}", op.symbol(), argument.plain_name())))?;
    let (Implementation::Prefix(eval), [argument]) = (found.procedure.definition.implementation, &found.arguments[..])
    else {
        return Err(Error::internal(format!("{} is not a prefix operator", op.symbol())));
    };
    Ok(UnaryFn { op, argument: argument.clone(), result: found.result, eval })
}

/// The binary operator for operands of these types.
///
/// # Errors
/// 42883 `operator does not exist: integer + boolean`, 42725.
pub fn resolve_binary(op: BinaryOp, left: &Type, right: &Type) -> Result<BinaryFn, Error> {
    let symbol = if op.is_comparison() { "=" } else { op.symbol() };
    let (procedure, [left_type, right_type, result]) = find_operator(symbol, left, right).map_err(|reason| {
        no_operator(reason, &format!("{} {} {}", left.plain_name(), op.symbol(), right.plain_name()))
    })?;
    let Implementation::Operator(eval) = procedure.definition.implementation else {
        return Err(Error::internal(format!("{symbol} is not a binary operator")));
    };
    let feature_level = procedure.feature_level.max(left_type.feature_level()).max(right_type.feature_level());
    let volatility = procedure.volatility();
    let mut found = BinaryFn { op, left: left_type, right: right_type, result, volatility, feature_level, eval };
    if op.is_comparison() {
        require_comparable(&found.left, "an equality operator")?;
        require_comparable(&found.right, "an equality operator")?;
        found.eval = comparison(op, &found.left, &found.right);
    } else if op == BinaryOp::Concat && procedure.parameters.iter().any(|p| p.ty == Declared::Pseudo(Pseudo::NonArray))
    {
        // The other operand is cast to text, and that cast decides whether the result is immutable.
        (found.left, found.right) = (Type::Text, Type::Text);
    }
    Ok(found)
}

/// The OID in `pg_operator` of the binary operator for operands of these types.
pub fn operator_oid(op: BinaryOp, left: &Type, right: &Type) -> Option<u32> {
    let (procedure, _) = find_operator(if op.is_comparison() { "=" } else { op.symbol() }, left, right).ok()?;
    let wanted = (op.symbol(), procedure.parameters.first()?.ty.oid(), procedure.parameters.last()?.ty.oid());
    super::listed_operators().iter().find(|it| (it.name, it.left, it.right) == wanted).map(super::ListedOperator::oid)
}

/// The extension that provides the binary operator for operands of these types.
pub fn operator_extension(op: BinaryOp, left: &Type, right: &Type) -> Option<&'static str> {
    find_operator(op.symbol(), left, right).ok()?.0.extension()
}

/// The declaration, and the types of its left operand, right operand and result.
fn find_operator(symbol: &str, left: &Type, right: &Type) -> Result<(&'static Procedure, [Type; 3]), NoMatch> {
    // An untyped literal is first assumed to have the type of the other operand.
    let assumed =
        [if *left == Type::Unknown { right } else { left }, if *right == Type::Unknown { left } else { right }];
    if let Some(procedure) = registry::find_exact(symbol, &assumed)
        && let Declared::Exact(result) = &procedure.result
    {
        return Ok((procedure, [assumed[0].base(), assumed[1].base(), result.clone()]));
    }
    let operands =
        if assumed[0].is_record() && assumed[1].is_record() && symbol == "=" { assumed } else { [left, right] };
    let operands = operands.map(Type::clone);
    // An extension's operator must not make a core one ambiguous, as hstore's `?` would `'{"a": 1}' ? 'a'`.
    let find = |level: u32| {
        let call = Call::positional(&operands);
        registry::find(symbol, call, |found| found.feature_level <= level).or_else(|_| {
            registry::find(symbol, call, |found| found.feature_level <= level && found.extension().is_none())
        })
    };
    // Nor must a new operator make a released use ambiguous.
    let found = find(u32::MAX).or_else(|reason| find(4).map_err(|_| reason))?;
    let [left, right] = <[Type; 2]>::try_from(found.arguments).map_err(|_| NoMatch::Undefined)?;
    Ok((found.procedure, [left, right, found.result]))
}

#[cold]
fn no_operator(reason: NoMatch, call: &str) -> Error {
    match reason {
        NoMatch::Undefined => Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {call}"))
            .with_hint(
                "No operator matches the given name and argument types. You might need to add explicit type casts.",
            ),
        NoMatch::Ambiguous => Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("operator is not unique: {call}"))
            .with_hint("Could not choose a best candidate operator. You might need to add explicit type casts."),
        NoMatch::Indeterminate => indeterminate(),
    }
}
