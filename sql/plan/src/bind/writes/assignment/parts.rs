//! Evaluation of assignments to parts of a value: elements, slices, fields, coordinates, and paths within `jsonb`.
//!
//! All assignments to one column are one flat call, so that their number adds no depth to the expression. Its first
//! argument is the old value. Each assignment follows as its steps, and each step as a [`Step`] code, the number of
//! its operands, and the operands. The last step of an assignment is [`Step::Store`].

use std::sync::Arc;

use crate::bind::binder::TypedExpr;
use crate::bind::expressions::arrays::{element_subscripts, slice_bounds};
use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::point::Point;
use crate::format::decode_text;
use crate::functions::{Body, FunctionSig, resolve_function};
use crate::logical::expression::Expr;
use crate::types::Type;
use crate::value::{Array, Value};

const FUNCTION_NAME: &str = "assign";

/// One step from a value to a part of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The operand is the part's new value.
    Store,
    /// The operand is the field's index.
    Field,
    /// The operands are the subscripts.
    Element,
    /// The operands are the bounds.
    Slice,
    /// The operands are the path, and whether it begins with an integer.
    Jsonb,
    /// The operand is the subscript of a point.
    Coordinate,
}

impl Step {
    const ALL: [Step; 6] = [Step::Store, Step::Field, Step::Element, Step::Slice, Step::Jsonb, Step::Coordinate];

    /// The arguments that encode this step.
    pub(super) fn with(self, operands: Vec<TypedExpr>) -> impl Iterator<Item = TypedExpr> {
        [integer(self as usize), integer(operands.len())].into_iter().chain(operands)
    }
}

pub(super) fn integer(number: usize) -> TypedExpr {
    TypedExpr::new(Expr::Constant(Value::Int32(number as i32)), Type::Int32)
}

/// Adds an assignment to `whole`, which is the old value of type `ty` or the result of earlier calls.
pub(super) fn append(whole: &mut Expr, ty: &Type, steps: impl Iterator<Item = TypedExpr>) {
    let (mut function, mut arguments) = match std::mem::replace(whole, Expr::Constant(Value::Null)) {
        Expr::Function(function, arguments) if function.name == FUNCTION_NAME => (function, arguments),
        old => {
            let function = FunctionSig::new(FUNCTION_NAME, vec![ty.clone()], ty.clone(), Body::Typed(assign_all));
            (Box::new(FunctionSig { strict: false, ..function }), vec![old])
        }
    };
    for TypedExpr { expr, ty, .. } in steps {
        arguments.push(expr);
        function.arguments.push(ty);
    }
    *whole = Expr::Function(function, arguments);
}

fn assign_all(context: &dyn EvalContext, function: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let (mut whole, mut steps) = (arguments[0].clone(), &arguments[1..]);
    while !steps.is_empty() {
        check_interrupt()?;
        whole = assign(context, whole, &function.result, &mut steps)?;
    }
    Ok(whole)
}

fn index(value: &Value) -> Result<usize, Error> {
    value.as_i64().and_then(|number| usize::try_from(number).ok()).ok_or_else(malformed)
}

fn malformed() -> Error {
    Error::internal("the steps of an assignment do not fit its type")
}

/// Consumes the steps of one assignment, and returns the value that replaces `old`.
fn assign(context: &dyn EvalContext, old: Value, ty: &Type, steps: &mut &[Value]) -> Result<Value, Error> {
    let [code, count, rest @ ..] = *steps else { return Err(malformed()) };
    let (operands, rest) = rest.split_at(index(count)?);
    *steps = rest;
    let null_subscript = |container: &str| {
        Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{container} subscript in assignment must not be null"))
    };
    match Step::ALL[index(code)?] {
        Step::Store => Ok(operands[0].clone()),
        Step::Field => {
            let (fields, field) = (ty.fields().ok_or_else(malformed)?, index(&operands[0])?);
            let mut values = if old.is_null() { Vec::new() } else { old.as_record()?.values().to_vec() };
            values.resize(fields.len(), Value::Null);
            values[field] = assign(context, values[field].clone(), &fields[field].ty, steps)?;
            Ok(Value::record(ty.clone(), values))
        }
        Step::Element => {
            let subscripts = element_subscripts(operands).ok_or_else(|| null_subscript("array"))?;
            let element_type = ty.element().ok_or_else(malformed)?;
            let array = owned_array(old, element_type)?;
            let element = assign(context, array.element(&subscripts).cloned().into(), element_type, steps)?;
            Ok(array.with_element(&subscripts, element)?.into())
        }
        Step::Slice => {
            let bounds = slice_bounds(operands).ok_or_else(|| null_subscript("array"))?;
            let array = owned_array(old, ty.element().ok_or_else(malformed)?)?;
            Ok(match assign(context, Value::Null, ty, steps)? {
                Value::Null => array.into(),
                source => array.with_slice(&bounds, source.as_array()?.values())?.into(),
            })
        }
        Step::Coordinate => {
            let subscript = operands[0].as_i64().ok_or_else(|| null_subscript("array"))?;
            // A point cannot be half NULL, so PostgreSQL leaves it as it is.
            let (Value::Float8(new), false) = (assign(context, Value::Null, &Type::Float8, steps)?, old.is_null())
            else {
                return Ok(old);
            };
            match (subscript, old.datum::<Point>()?.coordinates()) {
                (0, [_, y]) => Ok(Value::of(Point::new(new, y))),
                (1, [x, _]) => Ok(Value::of(Point::new(x, new))),
                _ => Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "array subscript out of range")
                    .with_hint("The coordinates of a point have the subscripts 0 and 1.")),
            }
        }
        Step::Jsonb => {
            if operands[0].as_array()?.values().iter().any(Value::is_null) {
                return Err(null_subscript("jsonb"));
            }
            let document = match old {
                Value::Null => decode_text(if operands[1].is_true()? { "[]" } else { "{}" }, ty, context.format())?,
                old => old,
            };
            let part = match assign(context, Value::Null, ty, steps)? {
                Value::Null => decode_text("null", ty, context.format())?,
                part => part,
            };
            let function = resolve_function("jsonb_subscript_assign", &[Type::JSONB, Type::Text.array(), Type::JSONB])?;
            function.call(context, &[document, operands[0].clone(), part])
        }
    }
}

/// The array to modify, which is copied only if it is shared. NULL counts as an empty array.
fn owned_array(value: Value, element_type: &Type) -> Result<Array, Error> {
    let Value::Array(array) = value else { return Ok(Array::new(element_type.base(), Vec::new())) };
    Arc::try_unwrap(array).or_else(|shared| {
        quorate_budget::admit(size_of_val(shared.values()))?;
        shared.map(shared.element_type().clone(), |value| Ok(value.clone()))
    })
}
