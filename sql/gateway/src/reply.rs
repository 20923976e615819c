//! Messages to the client, written straight into the output buffer.
//!
//! Nothing here touches the socket; `Io` decides when the buffer is flushed. Rows, row descriptions and command
//! completions are written without allocating.

use bytes::{BufMut, BytesMut};
use quorate_sql::error::{Error, SqlState};
use quorate_sql::format::Charset;
use quorate_sql::session::{Column, CommandTag, CopyFormat, NoticeMessage, Notification, TransactionStatus};

use crate::message::Formats;

/// Longer fields of an error or notice are truncated, so that all of them fit into one message.
const REPORT_FIELD_BYTES_MAX: usize = 64 << 20;

/// The severity of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The statement failed.
    Error,
    /// The session ends.
    Fatal,
}

/// BindComplete.
pub fn bind_complete(out: &mut BytesMut) {
    out.put_slice(b"2\0\0\0\x04");
}

/// ParseComplete.
pub fn parse_complete(out: &mut BytesMut) {
    out.put_slice(b"1\0\0\0\x04");
}

/// CloseComplete.
pub fn close_complete(out: &mut BytesMut) {
    out.put_slice(b"3\0\0\0\x04");
}

/// NoData.
pub fn no_data(out: &mut BytesMut) {
    out.put_slice(b"n\0\0\0\x04");
}

/// PortalSuspended.
pub fn portal_suspended(out: &mut BytesMut) {
    out.put_slice(b"s\0\0\0\x04");
}

/// EmptyQueryResponse.
pub fn empty_query(out: &mut BytesMut) {
    out.put_slice(b"I\0\0\0\x04");
}

/// CopyDone.
pub fn copy_done(out: &mut BytesMut) {
    out.put_slice(b"c\0\0\0\x04");
}

/// ReadyForQuery.
pub fn ready(status: TransactionStatus, out: &mut BytesMut) {
    out.put_slice(match status {
        TransactionStatus::Idle => b"Z\0\0\0\x05I",
        TransactionStatus::InBlock => b"Z\0\0\0\x05T",
        TransactionStatus::Failed => b"Z\0\0\0\x05E",
    });
}

/// Begins a message whose length is not known yet; [`end`] completes it.
pub fn begin(kind: u8, out: &mut BytesMut) -> usize {
    out.put_slice(&[kind, 0, 0, 0, 0]);
    out.len() - 4
}

/// Fills in the length of a message started with [`begin`].
///
/// # Panics
/// When the message is longer than 2 GiB, which the limits on rows and statements rule out.
pub fn end(start: usize, out: &mut BytesMut) {
    let length = i32::try_from(out.len() - start).expect("rows and descriptions are far below 2 GiB");
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

fn put_text(text: &str, out: &mut BytesMut) {
    // A zero byte inside would end the string early and break the message; no identifier or tag has one.
    out.put_slice(text.split('\0').next().unwrap_or("").as_bytes());
    out.put_u8(0);
}

/// Writes a string, replacing characters that the client's encoding lacks. For messages that must not fail.
fn put_lossy(text: &str, charset: Charset, out: &mut BytesMut) {
    out.put_slice(&charset.encode_lossy(text.split('\0').next().unwrap_or("").as_bytes()));
    out.put_u8(0);
}

/// Steps of [`authentication`].
pub(crate) const SASL: i32 = 10;
pub(crate) const SASL_CONTINUE: i32 = 11;
pub(crate) const SASL_FINAL: i32 = 12;

/// An authentication message.
pub(crate) fn authentication(step: i32, data: &[u8], out: &mut BytesMut) {
    let start = begin(b'R', out);
    out.put_i32(step);
    out.put_slice(data);
    end(start, out);
}

/// CommandComplete.
pub fn complete(tag: &CommandTag, out: &mut BytesMut) {
    let start = begin(b'C', out);
    // The same text as the tag's `Display`, which takes three times the instructions.
    out.put_slice(tag.command.as_bytes());
    // Filled from the end: a space, up to 20 digits, and the terminator.
    let mut count = [0; 22];
    let mut first = count.len() - 1;
    if let Some(mut rows) = tag.rows {
        if tag.command == "INSERT" {
            out.put_slice(b" 0");
        }
        loop {
            first -= 1;
            count[first] = b'0' + (rows % 10) as u8;
            rows /= 10;
            if rows == 0 {
                break;
            }
        }
        first -= 1;
        count[first] = b' ';
    }
    out.put_slice(&count[first..]);
    end(start, out);
}

/// RowDescription.
///
/// # Errors
/// 22P05 for a name that the client's encoding cannot represent. Nothing of the message stays in `out`.
pub fn row_description(
    columns: &[Column],
    formats: &Formats,
    charset: Charset,
    out: &mut BytesMut,
) -> Result<(), Error> {
    let whole = out.len();
    let start = begin(b'T', out);
    // The planner refuses more than 1,600 columns.
    out.put_u16(u16::try_from(columns.len()).unwrap_or(u16::MAX));
    for (at, column) in columns.iter().enumerate() {
        let name = out.len();
        put_text(&column.name, out);
        charset.encode_tail(name, out).inspect_err(|_| out.truncate(whole))?;
        // Every append to a `BytesMut` is a function call and a `memcpy`.
        let mut fields = [0; 18];
        fields[..4].copy_from_slice(&column.table_oid.to_be_bytes());
        fields[4..6].copy_from_slice(&column.column_no.to_be_bytes());
        fields[6..10].copy_from_slice(&column.ty.oid().to_be_bytes());
        fields[10..12].copy_from_slice(&column.ty.length().to_be_bytes());
        fields[12..16].copy_from_slice(&column.type_modifier.to_be_bytes());
        fields[17] = u8::from(formats.is_binary(at));
        out.put_slice(&fields);
    }
    end(start, out);
    Ok(())
}

/// ParameterDescription.
pub fn parameter_description(type_oids: impl ExactSizeIterator<Item = u32>, out: &mut BytesMut) {
    let start = begin(b't', out);
    out.put_u16(u16::try_from(type_oids.len()).unwrap_or(u16::MAX));
    type_oids.for_each(|oid| out.put_u32(oid));
    end(start, out);
}

/// AuthenticationOk.
pub fn authentication_ok(out: &mut BytesMut) {
    authentication(0, &[], out);
}

/// BackendKeyData.
pub fn backend_key(process_id: i32, secret: i32, out: &mut BytesMut) {
    let start = begin(b'K', out);
    out.put_i32(process_id);
    out.put_i32(secret);
    end(start, out);
}

/// ParameterStatus.
pub fn parameter_status(name: &str, value: &str, charset: Charset, out: &mut BytesMut) {
    let start = begin(b'S', out);
    put_text(name, out);
    put_lossy(value, charset, out);
    end(start, out);
}

/// NegotiateProtocolVersion: this server speaks 3.0 and does not recognize the options in `unknown`.
pub fn negotiate_protocol(unknown: &[&str], out: &mut BytesMut) {
    let start = begin(b'v', out);
    out.put_u32(3 << 16);
    out.put_u32(u32::try_from(unknown.len()).unwrap_or(u32::MAX));
    unknown.iter().for_each(|name| put_text(name, out));
    end(start, out);
}

/// ErrorResponse.
pub fn error(error: &Error, severity: Severity, charset: Charset, out: &mut BytesMut) {
    let severity = match severity {
        Severity::Error => "ERROR",
        Severity::Fatal => "FATAL",
    };
    let mut fields = report_fields(error, severity);
    // As in PostgreSQL, an error that cannot be converted is replaced by the error of its conversion.
    if let Some(untranslatable) = fields.iter().find_map(|(_, value)| charset.encode(value.as_bytes()).err()) {
        fields = report_fields(&untranslatable, severity);
    }
    put_report(b'E', &fields, charset, out);
}

fn put_report(kind: u8, fields: &[(u8, String)], charset: Charset, out: &mut BytesMut) {
    let start = begin(kind, out);
    for (letter, value) in fields {
        out.put_u8(*letter);
        put_lossy(&value[..value.floor_char_boundary(REPORT_FIELD_BYTES_MAX)], charset, out);
    }
    out.put_u8(0);
    end(start, out);
}

/// The fields of an ErrorResponse or a NoticeResponse.
fn report_fields(error: &Error, severity: &str) -> Vec<(u8, String)> {
    let mut fields = vec![
        (b'S', severity.to_string()),
        (b'V', severity.to_string()),
        (b'C', error.code.as_str().to_string()),
        (b'M', error.message.clone()),
    ];
    let optional = [
        (b'D', &error.detail),
        (b'H', &error.hint),
        (b'W', &error.context),
        (b's', &error.schema),
        (b't', &error.table),
        (b'c', &error.column),
        (b'd', &error.data_type),
        (b'n', &error.constraint),
    ];
    fields.extend(optional.into_iter().filter_map(|(letter, value)| Some((letter, value.clone()?))));
    fields.extend(error.position.map(|position| (b'P', position.to_string())));
    if let Some((query, position)) = &error.internal_position {
        fields.extend([(b'p', position.to_string()), (b'q', query.clone())]);
    }
    // Drivers recognize this error by the name of the PostgreSQL function that raises it.
    fields.extend(error.is_changed_result().then(|| (b'R', "RevalidateCachedQuery".to_string())));
    clean(fields)
}

/// NoticeResponse.
pub fn notice(notice: &NoticeMessage, charset: Charset, out: &mut BytesMut) {
    put_report(b'N', &report_fields(&notice.fields, notice.severity), charset, out);
}

/// NotificationResponse.
pub fn notification(Notification { process_id, channel, payload }: Notification, charset: Charset, out: &mut BytesMut) {
    let start = begin(b'A', out);
    out.put_i32(process_id);
    put_lossy(&channel, charset, out);
    put_lossy(&payload, charset, out);
    end(start, out);
}

/// Replaces zero bytes, which a message may quote from the client's data, because they would terminate the string.
fn clean(fields: Vec<(u8, String)>) -> Vec<(u8, String)> {
    fields
        .into_iter()
        .map(|(letter, value)| (letter, if value.contains('\0') { value.replace('\0', "\u{fffd}") } else { value }))
        .collect()
}

/// CopyInResponse.
pub fn copy_in(format: CopyFormat, columns: usize, out: &mut BytesMut) {
    copy_response(b'G', format, columns, out);
}

/// CopyOutResponse.
pub fn copy_out(format: CopyFormat, columns: usize, out: &mut BytesMut) {
    copy_response(b'H', format, columns, out);
}

/// CopyBothResponse.
pub fn copy_both(out: &mut BytesMut) {
    copy_response(b'W', CopyFormat::Text, 0, out);
}

fn copy_response(kind: u8, format: CopyFormat, columns: usize, out: &mut BytesMut) {
    // The protocol treats CSV as text.
    let (code, columns) = (u8::from(format == CopyFormat::Binary), u16::try_from(columns).unwrap_or(u16::MAX));
    let start = begin(kind, out);
    out.put_u8(code);
    out.put_u16(columns);
    (0..columns).for_each(|_| out.put_u16(code.into()));
    end(start, out);
}

/// CopyData.
///
/// # Errors
/// 54000 for a piece that no message can hold.
pub fn copy_data(data: &[u8], out: &mut BytesMut) -> Result<(), Error> {
    let length = i32::try_from(data.len() + 4).map_err(|_| {
        Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("a row of {} bytes is too long for COPY", data.len()))
            .with_hint("Copy fewer columns at a time.")
    })?;
    out.put_u8(b'd');
    out.put_i32(length);
    out.put_slice(data);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_complete_has_the_text_of_its_tag() {
        for command in ["SELECT", "INSERT", "CREATE TABLE"] {
            for rows in [None, Some(0), Some(9), Some(10), Some(1203), Some(u64::MAX)] {
                let (tag, mut out) = (CommandTag { command, rows }, BytesMut::new());
                complete(&tag, &mut out);
                let text = format!("{tag}\0");
                let length = u32::try_from(text.len() + 4).unwrap().to_be_bytes();
                assert_eq!(out, [b"C", &length[..], text.as_bytes()].concat(), "{tag}");
            }
        }
    }
}
