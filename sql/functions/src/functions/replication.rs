//! The operators of `pg_lsn`, and the functions of logical replication. The session implements the slot operations.

use quorate_sql_catalog::replication::{ChangesRequest, ReplicationCall};

use super::FunctionSig;
use super::registry::definition::{Definition, function, operator, typed};
use super::strings::text;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::lsn::Lsn;
use crate::format::decode_text;
use crate::types::Extended;
use crate::value::{Numeric, Row, Value, mismatch};

/// Declares a function that reads a slot, with and without options.
macro_rules! changes {
    ($name:literal, $data:literal, $code:expr $(, $options:literal)?) => {
        typed(
            concat!($name, "(slot_name name, upto_lsn pg_lsn, upto_nchanges int4", $($options,)?
                ") -> setof (lsn pg_lsn, xid xid, data ", $data, ")"),
            $code,
        )
        .volatile()
        .non_strict()
    };
}

pub(super) const DEFINITIONS: &[Definition] = &[
    operator("-(pg_lsn, pg_lsn) -> numeric", |_, a, b| difference(a, b)),
    operator("+(pg_lsn, numeric) -> pg_lsn", |_, a, b| moved(a, b, 1)),
    operator("+(numeric, pg_lsn) -> pg_lsn", |_, a, b| moved(b, a, 1)),
    operator("-(pg_lsn, numeric) -> pg_lsn", |_, a, b| moved(a, b, -1)),
    function("pg_wal_lsn_diff(pg_lsn, pg_lsn) -> numeric", |_, a| difference(&a[0], &a[1])),
    function("pg_wal_lsn_diff(text, text) -> numeric", difference_of_texts),
    function("pg_current_wal_lsn() -> pg_lsn", current_position).volatile(),
    function("pg_current_wal_insert_lsn() -> pg_lsn", current_position).volatile(),
    function("pg_current_wal_flush_lsn() -> pg_lsn", current_position).volatile(),
    function("pg_get_replica_identity_index(regclass) -> regclass", identity_index).reads_catalog(),
    typed("pg_get_publication_tables(pubname text) -> setof (relid oid, attrs int2vector, qual text)", tables)
        .reads_catalog(),
    typed(
        "pg_create_logical_replication_slot(slot_name name, plugin name, temporary bool = false, \
         twophase bool = false) -> (slot_name name, lsn pg_lsn)",
        create_slot,
    )
    .volatile(),
    function("pg_drop_replication_slot(name) -> text", drop_slot).volatile(),
    typed("pg_replication_slot_advance(slot_name name, upto_lsn pg_lsn) -> (slot_name name, end_lsn pg_lsn)", advance)
        .volatile(),
    function("pg_logical_emit_message(bool, text, text) -> pg_lsn", emit).volatile(),
    function("pg_logical_emit_message(bool, text, bytea) -> pg_lsn", emit).volatile(),
    changes!("pg_logical_slot_get_changes", "text", read::<true, false>),
    changes!("pg_logical_slot_get_changes", "text", read::<true, false>, ", variadic options text[]"),
    changes!("pg_logical_slot_peek_changes", "text", read::<false, false>),
    changes!("pg_logical_slot_peek_changes", "text", read::<false, false>, ", variadic options text[]"),
    changes!("pg_logical_slot_get_binary_changes", "bytea", read::<true, true>),
    changes!("pg_logical_slot_get_binary_changes", "bytea", read::<true, true>, ", variadic options text[]"),
    changes!("pg_logical_slot_peek_binary_changes", "bytea", read::<false, true>),
    changes!("pg_logical_slot_peek_binary_changes", "bytea", read::<false, true>, ", variadic options text[]"),
];

pub(super) const LEVEL_5: &[Definition] = &[
    typed(
        "pg_get_publication_tables(variadic pubname text[]) \
         -> setof (pubid oid, relid oid, attrs int2vector, qual text)",
        tables_of_all,
    )
    .reads_catalog(),
    // Slots are replicated, so every slot survives a failover.
    typed(
        "pg_create_logical_replication_slot(slot_name name, plugin name, temporary bool = false, \
         twophase bool = false, failover bool = false) -> (slot_name name, lsn pg_lsn)",
        create_slot,
    )
    .volatile(),
    // Messages are durable when the call or its transaction ends, with or without `flush`.
    function("pg_logical_emit_message(bool, text, text, flush bool) -> pg_lsn", emit).volatile(),
    function("pg_logical_emit_message(bool, text, bytea, flush bool) -> pg_lsn", emit).volatile(),
    function("pg_lsn(numeric) -> pg_lsn", |_, a| moved(&Value::of(Lsn(0)), &a[0], 1)),
    function("pg_walfile_name(pg_lsn) -> text", segment_name),
];

/// The name that PostgreSQL gives the 16 MB segment of timeline 1 that holds a position.
fn segment_name(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let segment = a[0].datum::<Lsn>()?.0 >> 24;
    Ok(Value::text(format!("00000001{:08X}{:08X}", segment >> 8, segment & 0xFF)))
}

/// Whether a built-in function changes a slot or logs a message.
pub fn changes_replication(name: &str) -> bool {
    name.ends_with("_replication_slot")
        || name.starts_with("pg_logical_slot_get_")
        || matches!(name, "pg_replication_slot_advance" | "pg_logical_emit_message")
}

fn difference(a: &Value, b: &Value) -> Result<Value, Error> {
    Numeric::new(i128::from(a.datum::<Lsn>()?.0) - i128::from(b.datum::<Lsn>()?.0), 0).map(Value::Numeric)
}

fn difference_of_texts(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let position = |value| decode_text(text(value)?, &Extended::Lsn.ty(), context.format());
    difference(&position(&a[0])?, &position(&a[1])?)
}

fn moved(position: &Value, bytes: &Value, sign: i128) -> Result<Value, Error> {
    let Value::Numeric(bytes) = bytes else { return Err(mismatch("numeric", bytes)) };
    let start = i128::from(position.datum::<Lsn>()?.0);
    let end = bytes.to_i128().and_then(|bytes| u64::try_from(start.checked_add(bytes.checked_mul(sign)?)?).ok());
    let out_of_range = || Error::new(SqlState::INVALID_PARAMETER_VALUE, "pg_lsn out of range");
    end.map(|end| Value::of(Lsn(end))).ok_or_else(out_of_range)
}

fn first_value(rows: Vec<Row>) -> Value {
    rows.into_iter().flatten().next().unwrap_or(Value::Null)
}

fn first_record(function: &FunctionSig, mut rows: Vec<Row>) -> Value {
    rows.pop().map_or(Value::Null, |row| Value::record(function.result.clone(), row))
}

fn current_position(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    context.call_replication(ReplicationCall::CurrentPosition).map(first_value)
}

fn identity_index(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let table = context.catalog().zip(a[0].as_i64()).and_then(|(catalog, oid)| catalog.table_by_id(oid as u32));
    Ok(table.and_then(|table| table.identity_index()).map(|index| Value::Oid(index.id)).into())
}

fn tables(context: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value, Error> {
    Ok(function.rows(published_tables(context, text(&a[0])?)?.into_iter().map(|row| row[1..].to_vec())))
}

fn tables_of_all(context: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value, Error> {
    let lists = a.iter().map(|name| published_tables(context, text(name)?)).collect::<Result<Vec<_>, _>>()?;
    Ok(function.rows(lists.into_iter().flatten()))
}

/// For each table of a publication: the publication, the table, its column list and its row filter.
fn published_tables(context: &dyn EvalContext, name: &str) -> Result<Vec<Row>, Error> {
    let Some(catalog) = context.catalog() else { return Ok(Vec::new()) };
    let publication = catalog.find_publication(name)?;
    // From version 16 on, subscribers learn from the list that generated columns are left out.
    let lists_all = context.setting("quorate.postgres_version").is_some_and(|version| version == "18");
    let row = |published: crate::catalog::PublishedAs<'_>| {
        let listed = published.membership.map(|it| it.columns.clone()).filter(|columns| !columns.is_empty());
        let ordinary = published.table.columns.iter().filter(|column| column.generation().is_none());
        let columns = listed.or_else(|| lists_all.then(|| ordinary.map(|column| column.id).collect()));
        let numbers =
            columns.map(|ids| ids.into_iter().map(|id| Value::Int16(published.table.column_by_id(id).number())));
        let numbers =
            numbers.map(|numbers| Value::of(crate::extended::reg::Vector::new(Extended::Int2Vector, numbers)));
        let filter = published.membership.and_then(|it| it.filter.as_deref());
        let filter = filter.map(|filter| context.deparse(published.table, filter, None, false));
        vec![Value::Oid(publication.id), Value::Oid(published.table.id), numbers.into(), filter.into()]
    };
    Ok(catalog.published_tables(publication).map(row).collect())
}

fn create_slot(context: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value, Error> {
    if a[3] == Value::Bool(true) {
        return Err(Error::unsupported("decoding prepared transactions (two_phase)", "Leave the option out."));
    }
    let (name, plugin) = (text(&a[0])?.to_owned(), text(&a[1])?.to_owned());
    let call = ReplicationCall::CreateSlot { name, plugin, is_temporary: a[2] == Value::Bool(true) };
    Ok(first_record(function, context.call_replication(call)?))
}

fn drop_slot(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.call_replication(ReplicationCall::DropSlot(text(&a[0])?.to_owned())).map(|_| Value::text(""))
}

fn advance(context: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value, Error> {
    let call = ReplicationCall::Advance(text(&a[0])?.to_owned(), *a[1].datum()?);
    Ok(first_record(function, context.call_replication(call)?))
}

fn emit(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let content = match &a[2] {
        Value::Bytes(bytes) => bytes.to_vec(),
        other => text(other)?.as_bytes().to_vec(),
    };
    let (is_transactional, prefix) = (a[0] == Value::Bool(true), text(&a[1])?.to_owned());
    context
        .call_replication(ReplicationCall::Emit { is_transactional, prefix, content: content.into() })
        .map(first_value)
}

fn read<const CONSUMES: bool, const IS_BINARY: bool>(
    context: &dyn EvalContext,
    function: &FunctionSig,
    a: &[Value],
) -> Result<Value, Error> {
    let invalid = |message: &str| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let slot =
        a[0].as_str().ok_or_else(|| Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "slot name must not be null"))?;
    let words: Option<Vec<&str>> = a[3..].iter().map(Value::as_str).collect();
    let words = words.ok_or_else(|| invalid("array must not contain nulls"))?;
    let (pairs, []) = words.as_chunks() else { return Err(invalid("array must have even number of elements")) };
    let request = ChangesRequest {
        slot: slot.to_owned(),
        until: a[1].datum().ok().copied().filter(|until| *until != Lsn(0)),
        rows_max: a[2].as_i64().and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0),
        options: pairs.iter().map(|[name, value]| ((*name).to_owned(), Some((*value).to_owned()))).collect(),
        consumes: CONSUMES,
        is_binary: IS_BINARY,
    };
    Ok(function.rows(context.call_replication(ReplicationCall::Changes(request))?))
}
