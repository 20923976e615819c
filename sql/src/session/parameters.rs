//! Parameters of user-defined types.
//!
//! Such a type may change between the preparation of a statement and its execution: an enum may get a new label. The
//! values therefore stay encoded until the statement is planned under a catalog that is known to be current.

use crate::catalog::oids::FIRST_USER_OBJECT;
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, decode_binary, decode_text, utf8};
use crate::parse::type_references;
use crate::types::Type;
use crate::value::Value;

fn is_user_defined(ty: &Type) -> bool {
    matches!(ty.element().unwrap_or(ty), Type::User(_))
}

/// The type of a parameter, from the OID that the client sent; `None` if it is to be inferred.
///
/// # Errors
/// 42704 for an unknown built-in type. The OID of a user-defined type is looked up when the statement is planned.
pub fn parameter_type(oid: u32) -> Result<Option<Type>, Error> {
    match (oid, Type::from_oid(oid)) {
        (0, _) | (_, Some(Type::Unknown)) => Ok(None),
        (_, Some(builtin)) => Ok(Some(builtin)),
        (FIRST_USER_OBJECT.., None) => Ok(Some(type_references::by_oid(oid))),
        (_, None) => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {oid} does not exist"))),
    }
}

/// The value to pass to [`Session::execute`](super::Session::execute) for a parameter of a user-defined type, from the
/// bytes that the client sent. `None` for other types, whose values the caller decodes.
pub fn encoded_parameter(bytes: &[u8], ty: &Type, is_binary: bool) -> Option<Result<Value, Error>> {
    is_user_defined(ty)
        .then(|| if is_binary { Ok(Value::Bytes(bytes.to_vec().into())) } else { utf8(bytes).map(Value::text) })
}

/// Decodes the values that [`encoded_parameter`] left encoded.
pub(super) fn decoded(values: &[Value], types: &[Type], settings: &FormatSettings) -> Result<Vec<Value>, Error> {
    let mut values = values.to_vec();
    for (value, ty) in values.iter_mut().zip(types).filter(|(_, ty)| is_user_defined(ty)) {
        match value {
            Value::Text(text) => *value = decode_text(text, ty, settings)?,
            Value::Bytes(bytes) => *value = decode_binary(bytes, ty)?,
            _ => {}
        }
    }
    Ok(values)
}
