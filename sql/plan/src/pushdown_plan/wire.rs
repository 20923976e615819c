//! Encoding of pushdown plans, their results and their errors for messages between instances.

use serde::{Deserialize, Serialize, Serializer};

use crate::error::{Error, ErrorFields, SqlState};

/// Bytes that are not what they should be.
#[cold]
pub(super) fn malformed<E>(_: E) -> Error {
    Error::internal("could not decode a scan message from another instance")
}

/// Appends something to bytes.
pub(super) fn put<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), Error> {
    postcard::to_extend(value, out).map_err(malformed)
}

/// Bytes, which are written as what they are and not one by one.
pub(super) struct Raw<'a>(pub(super) &'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// Takes something from the front of bytes.
pub(super) fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T, Error> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(malformed)?;
    *bytes = rest;
    Ok(value)
}

#[derive(Serialize, Deserialize)]
struct WireError {
    code: String,
    message: String,
    position: Option<u32>,
    /// Detail, hint, context, schema, table, column, data type, constraint.
    rest: [Option<String>; 8],
}

/// An error as bytes.
pub fn encode_error(error: &Error) -> Vec<u8> {
    let ErrorFields {
        code,
        message,
        detail,
        hint,
        position,
        context,
        schema,
        table,
        column,
        data_type,
        constraint,
        ..
    } = &**error;
    let rest = [detail, hint, context, schema, table, column, data_type, constraint].map(Clone::clone);
    let wire = WireError { code: code.as_str().to_owned(), message: message.clone(), position: *position, rest };
    // A value that cannot be encoded is decoded as corrupt data at the other end, which is an error too.
    postcard::to_vec(&wire).unwrap_or_default()
}

/// The error that [`encode_error`] was given; XX000 for other bytes.
pub fn decode_error(bytes: &[u8]) -> Error {
    let Ok(wire) = postcard::from_bytes::<WireError>(bytes) else { return malformed(()) };
    let code = SqlState::parse(&wire.code).unwrap_or(SqlState::INTERNAL_ERROR);
    let mut error = Error::new(code, wire.message);
    let [detail, hint, context, schema, table, column, data_type, constraint] = wire.rest;
    (error.detail, error.hint, error.context, error.position) = (detail, hint, context, wire.position);
    (error.schema, error.table, error.column) = (schema, table, column);
    (error.data_type, error.constraint) = (data_type, constraint);
    error
}
