//! The operations on records that SQL writes as syntax: row constructors, field selection and IS NULL.
//!
//! These functions are not in the registry, so they are never pushed down.

use super::{Body, FunctionSig};
use crate::types::Type;
use crate::value::Value;

/// The name of [`row_constructor`]'s function.
pub const ROW_CONSTRUCTOR: &str = "ROW";

/// Builds a record of a type whose fields are known, from one argument for each.
pub fn row_constructor(ty: Type) -> FunctionSig {
    let arguments = ty.fields().unwrap_or_default().iter().map(|field| field.ty.clone()).collect();
    let body = Body::Typed(|_, function, values| {
        let record = Value::record(function.result.clone(), values.to_vec());
        // This also bounds the depth of the value.
        record.admit_text()?;
        Ok(record)
    });
    FunctionSig { strict: false, ..FunctionSig::new(ROW_CONSTRUCTOR, arguments, ty, body) }
}

/// Takes a record and the index of a field, and returns the field's value.
pub fn field_selector(record: Type, field: Type) -> FunctionSig {
    let body = Body::Code(|_, arguments| {
        let index = arguments[1].as_i64().and_then(|index| usize::try_from(index).ok());
        let values = arguments[0].as_record()?.values();
        Ok(index.and_then(|index| values.get(index)).cloned().unwrap_or(Value::Null))
    });
    FunctionSig::new("field", vec![record, Type::Int32], field, body)
}

/// `record IS NULL`: all fields are NULL. If `negated`, `record IS NOT NULL`: none is.
pub fn record_null_test(record: Type, negated: bool) -> FunctionSig {
    let (name, body) = match negated {
        false => (
            "is_null_row",
            Body::Code(|_, a| Ok((a[0].is_null() || a[0].as_record()?.values().iter().all(Value::is_null)).into())),
        ),
        true => (
            "is_not_null_row",
            Body::Code(|_, a| Ok((!a[0].is_null() && !a[0].as_record()?.values().iter().any(Value::is_null)).into())),
        ),
    };
    FunctionSig { strict: false, ..FunctionSig::new(name, vec![record], Type::Bool, body) }
}
