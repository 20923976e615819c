//! The functions through which administration and monitoring tools query the server's state.

use super::FunctionSig;
use super::registry::definition::{Definition, function, typed};
use super::strings::text;
use super::system::always_false;
use crate::catalog::AVAILABLE_EXTENSIONS;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, decode_text};
use crate::types::Type;
use crate::value::{Numeric, Value};

pub(super) const DEFINITIONS: &[Definition] = &[
    function("current_query() -> text", |context, _| Ok(context.current_query().into())).volatile(),
    function("pg_export_snapshot() -> text", export_snapshot).volatile(),
    function("pg_postmaster_start_time() -> timestamptz", start_time).stable(),
    // The configuration is read only at the start.
    function("pg_conf_load_time() -> timestamptz", start_time).stable(),
    function("pg_is_wal_replay_paused() -> bool", always_false).volatile(),
    function("pg_last_wal_receive_lsn() -> pg_lsn", null).volatile(),
    function("pg_last_wal_replay_lsn() -> pg_lsn", null).volatile(),
    function("pg_last_xact_replay_timestamp() -> timestamptz", null).volatile(),
    typed("pg_get_sequence_data(sequence_oid regclass) -> (last_value int8, is_called bool)", super::sequences::data)
        .volatile(),
    function("pg_current_logfile() -> text", null).volatile(),
    function("pg_relation_filenode(regclass) -> oid", null).stable(),
    function("pg_relation_filepath(regclass) -> text", null).stable(),
    function("pg_column_compression(any) -> text", null).stable(),
    // Statistics are read anew by every statement.
    function("pg_stat_clear_snapshot() -> text", |_, _| Ok(Value::text(""))).volatile(),
    function("pg_stat_force_next_flush() -> text", |_, _| Ok(Value::text(""))).volatile(),
    function("pg_size_bytes(text) -> int8", size_in_bytes),
    typed("pg_available_extensions() -> setof (name name, default_version text, comment text)", extensions).stable(),
    typed(
        "pg_show_all_settings() -> setof (name text, setting text, unit text, category text, short_desc text, \
         extra_desc text, context text, vartype text, source text, min_val text, max_val text, enumvals text[], \
         boot_val text, reset_val text, sourcefile text, sourceline int4, pending_restart bool)",
        |context, function, _| Ok(function.rows(context.system_rows("pg_settings")?)),
    )
    .stable(),
];

fn null(_: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    Ok(Value::Null)
}

fn export_snapshot(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    let refusal = || Error::unsupported("exporting a snapshot from here", "Run SELECT pg_export_snapshot() directly.");
    context.exported_snapshot().map(Value::text).ok_or_else(refusal)
}

fn start_time(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    Ok(context.endpoints().map(|endpoints| Value::TimestampTz(endpoints.server_started)).into())
}

fn extensions(_: &dyn EvalContext, function: &FunctionSig, _: &[Value]) -> Result<Value, Error> {
    Ok(function.rows(AVAILABLE_EXTENSIONS.map(|it| vec![it.name.into(), it.version.into(), it.comment.into()])))
}

fn size_in_bytes(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let written = text(&a[0])?;
    let invalid = || {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid size: \"{written}\""))
            .with_hint("Valid units are \"bytes\", \"B\", \"kB\", \"MB\", \"GB\", \"TB\", and \"PB\".")
    };
    let number = written.trim_end().trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let power = match written[number.len()..].trim_end().to_ascii_lowercase().as_str() {
        "" | "b" | "bytes" => 0,
        unit => 1 + ["kb", "mb", "gb", "tb", "pb"].iter().position(|known| *known == unit).ok_or_else(invalid)?,
    };
    let Ok(Value::Numeric(number)) = decode_text(number, &Type::Numeric(None), &FormatSettings::default()) else {
        return Err(invalid());
    };
    let bytes = number.mul(&Numeric::new(1 << (10 * power), 0)?)?.to_i64();
    bytes.map(Value::Int64).ok_or_else(|| Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range"))
}
