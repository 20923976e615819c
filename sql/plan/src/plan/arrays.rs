//! Binding of array constructors and subscripts.

use sqlparser::ast;

use super::binder::{Binder, Typed};
use super::expression::Expr;
use super::values::constant_array;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::functions::subscript_function;
use crate::parse::long_list;
use crate::types::Type;
use crate::value::Array;

impl Binder<'_> {
    /// `ARRAY[…]`. `cast_to` is the type of a cast directly around it, which the caller applies.
    pub(super) fn array(&mut self, array: &ast::Array, cast_to: Option<&Type>) -> Result<Typed, Error> {
        let values = self.list_items(&array.elem)?;
        if values.is_empty() {
            let Some(Type::Array(element)) = cast_to else {
                return Err(Error::new(SqlState::INDETERMINATE_DATATYPE, "cannot determine type of empty array")
                    .with_hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
            };
            return Ok(Typed::new(
                Expr::Constant(Array::new(element.base(), Vec::new()).into()),
                element.base().array(),
            ));
        }
        let (values, element) = self.alike("ARRAY", values)?;
        if matches!(element, Type::Array(_)) {
            return Err(Error::unsupported("an array of arrays", ""));
        }
        let folded = if long_list::is_long(&array.elem) { constant_array(&element, values) } else { Err(values) };
        let array = folded.unwrap_or_else(|values| Expr::Array(element.clone(), values));
        Ok(Typed::new(array, element.array()))
    }

    /// `ARRAY(SELECT …)`
    pub(super) fn array_subquery(&mut self, query: &ast::Query) -> Result<Typed, Error> {
        let (list, element) = self.list_subquery(query)?;
        if matches!(element, Type::Array(_)) {
            return Err(Error::unsupported("an array of arrays", ""));
        }
        Ok(Typed::new(list, element.array()))
    }

    /// `container[…][…]`: a run of subscripts without a field name between them.
    pub(super) fn subscripts(&mut self, container: Typed, subscripts: &[&ast::Subscript]) -> Result<Typed, Error> {
        let array = self.vector_as_array(container)?;
        let Type::Array(element) = array.ty.clone() else {
            let message = format!("cannot subscript type {} because it does not support subscripting", array.ty);
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        };
        let [ast::Subscript::Index { index }] = subscripts else {
            return Err(Error::unsupported("this form of a subscript", "Write array[n]."));
        };
        let index = self.expression(index)?;
        let index = self.coerce(index, &Type::Int32, CastContext::Assignment)?;
        let function = subscript_function(array.ty.clone(), (*element).clone());
        Ok(Typed::new(Expr::Function(Box::new(function), vec![array.expr, index]), *element))
    }

    /// Casts an `int2vector` or `oidvector` to its array type, and returns any other value unchanged.
    pub(super) fn vector_as_array(&mut self, value: Typed) -> Result<Typed, Error> {
        let Some(element) = value.ty.extended().and_then(|kind| kind.vector_element()) else { return Ok(value) };
        let ty = element.array();
        Ok(Typed::new(self.coerce(value, &ty, CastContext::Implicit)?, ty))
    }
}
