//! Binding of array constructors, and of subscripts of arrays and `jsonb`.
//!
//! The functions that these forms become are not in the registry, so they are never pushed down.

use sqlparser::ast;

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::writes::values::constant_array;
use crate::cast::{CastContext, resolve_cast};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::{BinaryOp, Body, FunctionSig, subscript_function};
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::parse::long_list;
use crate::types::{Extended, Type};
use crate::value::{Array, SliceBounds, Value};

/// The argument that stands for an omitted bound of a slice. NULL has another meaning.
const OMITTED: Value = Value::Bool(false);

/// The bound subscripts of an array.
pub(crate) struct Subscripts {
    /// One for each dimension, or for a slice two.
    pub values: Vec<TypedExpr>,
    pub is_slice: bool,
}

/// The evaluated subscripts of an element; `None` if one is NULL.
pub(crate) fn element_subscripts(values: &[Value]) -> Option<Vec<i32>> {
    values.iter().map(|value| if let Value::Int32(subscript) = value { Some(*subscript) } else { None }).collect()
}

/// The evaluated subscripts of a slice; `None` if one is NULL.
pub(crate) fn slice_bounds(values: &[Value]) -> Option<Vec<SliceBounds>> {
    let bound = |value: &Value| match value {
        Value::Null => None,
        Value::Int32(subscript) => Some(Some(*subscript)),
        _ => Some(None),
    };
    values.chunks(2).map(|pair| Some(SliceBounds { lower: bound(&pair[0])?, upper: bound(&pair[1])? })).collect()
}

pub(crate) fn not_subscriptable(ty: &Type) -> Error {
    if ty.extended() == Some(Extended::Point) {
        return Error::unsupported("a slice or a second subscript of a point", "Use the subscripts 0 and 1.");
    }
    let message = format!("cannot subscript type {} because it does not support subscripting", ty.plain_name());
    Error::new(SqlState::DATATYPE_MISMATCH, message)
}

fn call(name: &str, arguments: Vec<TypedExpr>, result: Type, body: Body) -> TypedExpr {
    let (arguments, types) = arguments.into_iter().map(|argument| (argument.expr, argument.ty)).unzip();
    TypedExpr::new(Expr::Function(Box::new(FunctionSig::new(name, types, result.clone(), body)), arguments), result)
}

fn result_element(function: &FunctionSig) -> Type {
    function.result.element().unwrap_or(&function.result).base()
}

fn stack(_: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value, Error> {
    Ok(Array::stack(result_element(function), a[0].as_array()?.values())?.into())
}

fn accumulate(_: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value, Error> {
    Ok(Array::accumulate(result_element(function), a[0].as_array()?.values())?.into())
}

fn element(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let array = a[0].as_array()?;
    Ok(element_subscripts(&a[1..]).and_then(|subscripts| array.element(&subscripts)).cloned().into())
}

fn slice(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let array = a[0].as_array()?;
    Ok(slice_bounds(&a[1..]).map(|bounds| array.slice(&bounds)).transpose()?.into())
}

/// A `name` is also an array of 64 bytes from subscript 0, padded with zeros.
fn name_byte(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let index = a[1].as_i64().and_then(|index| usize::try_from(index).ok()).filter(|index| *index < 64);
    let byte = |index: usize| match a[0].as_str().unwrap_or_default().as_bytes().get(index) {
        None => String::new(),
        Some(byte) if byte.is_ascii() => char::from(*byte).to_string(),
        Some(byte) => format!("\\{byte:03o}"),
    };
    Ok(index.map(byte).into())
}

impl Binder<'_> {
    /// `ARRAY[…]`. `cast_to` is the type of a cast directly around it, which the caller applies.
    pub(crate) fn array(&mut self, array: &ast::Array, cast_to: Option<&Type>) -> Result<TypedExpr, Error> {
        let target = cast_to.and_then(Type::element);
        let items = match array.elem.first() {
            Some(ast::Expr::Array(_)) if target.is_some() => {
                let bind = |item: Result<std::borrow::Cow<'_, ast::Expr>, Error>| match &*item? {
                    ast::Expr::Array(inner) => self.recurse(|binder| binder.array(inner, cast_to)),
                    other => self.expression(other),
                };
                long_list::items(&array.elem).map(bind).collect::<Result<_, _>>()?
            }
            _ => self.list_items(&array.elem)?,
        };
        let (items, item_type) = match target {
            Some(element) if items.is_empty() => {
                let empty = Array::new(element.base(), Vec::new());
                return Ok(TypedExpr::new(Expr::Constant(empty.into()), element.base().array()));
            }
            None if items.is_empty() => {
                return Err(Error::new(SqlState::INDETERMINATE_DATATYPE, "cannot determine type of empty array")
                    .with_hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
            }
            Some(element) => self.cast_items(items, element)?,
            None => self.coerce_to_common_type("ARRAY", items)?,
        };
        let folded = if long_list::is_long(&array.elem) { constant_array(&item_type, items) } else { Err(items) };
        let list = folded.unwrap_or_else(|items| Expr::Array(item_type.clone(), items));
        let list = TypedExpr::new(list, item_type.clone().array());
        Ok(match item_type {
            Type::Array(_) => call("array_stack", vec![list], item_type, Body::Typed(stack)),
            _ => list,
        })
    }

    /// The items of `ARRAY[…]::element[]`, and their type. As in PostgreSQL, they need no common type of their own.
    fn cast_items(&mut self, items: Vec<TypedExpr>, element: &Type) -> Result<(Vec<Expr>, Type), Error> {
        items.iter().try_for_each(|item| self.read_row_literals(item, element))?;
        // Casting the whole array has the same result here, and is the form that feature level 2 stores and prints.
        let is_uniform = items.iter().all(|item| {
            item.ty == items[0].ty
                && (item.ty != Type::Unknown
                    || (matches!(item.expr, Expr::Constant(_))
                        && element.feature_level() < feature_level::ARRAY_ITEM_CASTS))
        });
        if is_uniform {
            return self.coerce_to_common_type("ARRAY", items);
        }
        // Feature level 2 converts the items to their common type first, and its index entries must stay valid.
        if (self.mode.binds_stored_text || self.binds_new_expression())
            && element.feature_level() < feature_level::ARRAY_ITEM_CASTS
            && let Ok(converted) = self.coerce_to_common_type("ARRAY", items.clone())
        {
            return Ok(converted);
        }
        self.require_level_to_store(
            feature_level::ARRAY_ITEM_CASTS,
            "an ARRAY constructor whose items have no common type",
        )?;
        let is_nested = items.iter().any(|item| item.ty.element().is_some());
        let ty = if is_nested { element.clone().array() } else { element.clone() };
        let items = items.into_iter().map(|item| self.coerce(item, &ty, CastContext::Explicit));
        Ok((items.collect::<Result<_, _>>()?, ty))
    }

    /// `ARRAY(SELECT …)`
    pub(crate) fn array_subquery(&mut self, query: &ast::Query) -> Result<TypedExpr, Error> {
        let (list, item_type) = self.list_subquery(query)?;
        let list = TypedExpr::new(list, item_type.clone().array());
        Ok(match item_type {
            Type::Array(_) => call("array_accumulate", vec![list], item_type, Body::Typed(accumulate)),
            _ => list,
        })
    }

    /// `container[…][…]`: a run of subscripts without a field name between them.
    pub(crate) fn subscripts(&mut self, container: TypedExpr, written: &[&ast::Subscript]) -> Result<TypedExpr, Error> {
        if container.ty == Type::JSONB {
            let (path, _) = self.jsonb_path(written)?;
            let op = BinaryOp::from_symbol("#>").expect("the symbol is short enough");
            return self.binary(op, container, path);
        }
        if let (Type::Name, [ast::Subscript::Index { index }]) = (&container.ty, written) {
            let arguments = vec![container, self.array_subscript(index)?];
            return Ok(call("name_subscript", arguments, Type::InternalChar, Body::Code(name_byte)));
        }
        if let (Some(Extended::Point), [ast::Subscript::Index { index }]) = (container.ty.extended(), written) {
            let arguments = vec![container, self.array_subscript(index)?];
            return Ok(call(
                "point_subscript",
                arguments,
                Type::Float8,
                Body::Code(crate::functions::point_coordinate),
            ));
        }
        if let (Some(Extended::Hstore), [ast::Subscript::Index { index }]) = (container.ty.extended(), written) {
            let key = self.expression(index)?;
            let key = self.coerce(key, &Type::Text, CastContext::Assignment)?;
            let op = BinaryOp::from_symbol("->").expect("the symbol is short enough");
            return self.binary(op, container, TypedExpr::new(key, Type::Text));
        }
        let array = self.vector_as_array(container)?;
        let element_type = array.ty.element().ok_or_else(|| not_subscriptable(&array.ty))?.clone();
        let Subscripts { mut values, is_slice } = self.array_subscripts(written)?;
        if values.len() == 1 {
            let function = Box::new(subscript_function(array.ty, element_type.clone()));
            return Ok(TypedExpr::new(Expr::Function(function, vec![array.expr, values.remove(0).expr]), element_type));
        }
        let array_type = array.ty.clone();
        values.insert(0, array);
        Ok(match is_slice {
            true => call("array_slice", values, array_type, Body::Code(slice)),
            false => call("array_subscript", values, element_type, Body::Code(element)),
        })
    }

    /// Binds the subscripts of an array. If any of them is a slice, a single `n` means `1:n`.
    pub(crate) fn array_subscripts(&mut self, written: &[&ast::Subscript]) -> Result<Subscripts, Error> {
        Array::check_dimension_count(written.len())?;
        let is_slice = written.iter().any(|subscript| matches!(subscript, ast::Subscript::Slice { .. }));
        let mut values = Vec::new();
        for subscript in written {
            match subscript {
                ast::Subscript::Index { index } => {
                    values.extend(is_slice.then(|| TypedExpr::new(Expr::Constant(Value::Int32(1)), Type::Int32)));
                    values.push(self.array_subscript(index)?);
                }
                ast::Subscript::Slice { lower_bound, upper_bound, stride: None } => {
                    for bound in [lower_bound, upper_bound] {
                        values.push(match bound {
                            Some(bound) => self.array_subscript(bound)?,
                            None => TypedExpr::new(Expr::Constant(OMITTED), Type::Bool),
                        });
                    }
                }
                ast::Subscript::Slice { .. } => return Err(Error::syntax("syntax error at or near \":\"")),
            }
        }
        Ok(Subscripts { values, is_slice })
    }

    fn array_subscript(&mut self, written: &ast::Expr) -> Result<TypedExpr, Error> {
        let subscript = self.expression(written)?;
        match self.coerce(subscript, &Type::Int32, CastContext::Assignment) {
            Err(error) if error.code == SqlState::CANNOT_COERCE => {
                let error = Error::new(SqlState::DATATYPE_MISMATCH, "array subscript must have type integer");
                Err(self.locate(error, written))
            }
            coerced => Ok(TypedExpr::new(coerced?, Type::Int32)),
        }
    }

    /// The subscripts of a `jsonb` value as a `text[]`, and whether the first of them is an integer.
    pub(crate) fn jsonb_path(&mut self, written: &[&ast::Subscript]) -> Result<(TypedExpr, bool), Error> {
        let (mut keys, mut starts_with_index) = (Vec::new(), false);
        for subscript in written {
            let ast::Subscript::Index { index } = subscript else {
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, "jsonb subscript does not support slices"));
            };
            let key = self.expression(index)?;
            let fits = |ty: &Type| resolve_cast(&key.ty, ty, CastContext::Implicit).is_ok();
            if !fits(&Type::Text) {
                if !fits(&Type::Int32) {
                    let message = format!("subscript type {} is not supported", key.ty.plain_name());
                    let error = Error::new(SqlState::DATATYPE_MISMATCH, message)
                        .with_hint("jsonb subscript must be coercible to either integer or text.");
                    return Err(self.locate(error, index));
                }
                starts_with_index |= keys.is_empty();
            }
            keys.push(self.coerce(key, &Type::Text, CastContext::Explicit)?);
        }
        let path = constant_array(&Type::Text, keys).unwrap_or_else(|keys| Expr::Array(Type::Text, keys));
        Ok((TypedExpr::new(path, Type::Text.array()), starts_with_index))
    }

    /// Casts an `int2vector` or `oidvector` to its array type, and returns any other value unchanged.
    pub(crate) fn vector_as_array(&mut self, value: TypedExpr) -> Result<TypedExpr, Error> {
        let Some(element) = value.ty.extended().and_then(|kind| kind.vector_element()) else { return Ok(value) };
        let ty = element.array();
        Ok(TypedExpr::new(self.coerce(value, &ty, CastContext::Implicit)?, ty))
    }
}
