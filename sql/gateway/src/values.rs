//! Encodes rows and decodes parameters, in text or binary format.
//!
//! Values are written directly into the output buffer. The SQL crates define their formats.

use bytes::{BufMut, BytesMut};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::format::{self, FormatSettings};
use quorate_sql::session::{Column, Row};
use quorate_sql::types::Type;
use quorate_sql::value::Value;

use crate::message::{self, Formats};
use crate::reply;

/// As in PostgreSQL; drivers accept no larger message.
const ROW_BYTES_MAX: usize = 1 << 30;

/// Writes a DataRow. On an error, `out` is left unchanged.
pub fn put_row(
    row: &Row,
    columns: &[Column],
    formats: &Formats,
    settings: &FormatSettings,
    out: &mut BytesMut,
) -> Result<(), Error> {
    if row.len() != columns.len() {
        // The client could not parse such a row.
        let error = format!("a result row has {} values for {} columns", row.len(), columns.len());
        return Err(Error::internal(error));
    }
    put_values(b'D', row, columns, formats, settings, out)
}

/// Writes a FunctionCallResponse with the only value of a row. On an error, `out` is left unchanged.
pub fn put_function_result(
    row: &Row,
    columns: &[Column],
    formats: &Formats,
    settings: &FormatSettings,
    out: &mut BytesMut,
) -> Result<(), Error> {
    put_values(b'V', row, columns, formats, settings, out)
}

#[inline]
fn put_values(
    kind: u8,
    row: &Row,
    columns: &[Column],
    formats: &Formats,
    settings: &FormatSettings,
    out: &mut BytesMut,
) -> Result<(), Error> {
    let (whole, charset) = (out.len(), settings.client_encoding);
    let start = reply::begin(kind, out);
    if kind == b'D' {
        out.put_u16(u16::try_from(row.len()).unwrap_or(u16::MAX));
    }
    for (at, (value, column)) in row.iter().zip(columns).enumerate() {
        if value.is_null() {
            out.put_i32(-1);
            continue;
        }
        value.admit_copy().inspect_err(|_| out.truncate(whole))?;
        out.put_i32(0);
        let from = out.len();
        let converted = if formats.is_binary(at) {
            format::encode_binary(value, &column.ty, out)
                .and_then(|()| charset.encode_binary_tail(&column.ty, from, out))
        } else {
            value.admit_text().inspect_err(|_| out.truncate(whole))?;
            format::encode_text(value, &column.ty, settings, out);
            charset.encode_tail(from, out)
        };
        converted.inspect_err(|_| out.truncate(whole))?;
        if out.len() - start > ROW_BYTES_MAX {
            out.truncate(whole);
            let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a row of the result is larger than 1 GiB");
            return Err(error.with_hint("Select fewer columns, or only parts of their values."));
        }
        let length = i32::try_from(out.len() - from).expect("it is within the limit of rows");
        out[from - 4..from].copy_from_slice(&length.to_be_bytes());
    }
    reply::end(start, out);
    Ok(())
}

/// Decodes a parameter's value.
pub fn decode(bytes: &[u8], ty: &Type, binary: bool, settings: &FormatSettings) -> Result<Value, Error> {
    let charset = settings.client_encoding;
    let bytes = &*if binary { charset.decode_in_binary(bytes, ty) } else { charset.decode(bytes) }?;
    if let Some(value) = quorate_sql::session::encoded_parameter(bytes, ty, binary) {
        return value;
    }
    if binary { format::decode_binary(bytes, ty) } else { format::decode_text(message::utf8(bytes)?, ty, settings) }
}
