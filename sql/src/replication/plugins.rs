//! The built-in output plugins. Each reproduces the format of PostgreSQL's plugin of the same name.

mod pgoutput;
mod test_decoding;
mod wal2json;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_replication::Lsn;
use quorate_replication::command::Options;

use super::position::Header;
use crate::cast::with_object_names;
use crate::catalog::{Catalog, Column, Table};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::{encode_text, to_text};
use crate::functions::format_type;
use crate::storage::Database;
use crate::types::Type;
use crate::value::{Row, Value};

const NAMES: [&str; 3] = ["pgoutput", "test_decoding", "wal2json"];

/// A change of one row. Each row has all columns of its table. An old row has NULL in the columns outside the replica
/// identity.
pub(super) enum RowChange {
    Insert(Row),
    /// The old and the new row. The old row is present if a column of the replica identity has changed, or with REPLICA
    /// IDENTITY FULL.
    Update(Option<Row>, Row),
    /// The old row; `None` if the table has no replica identity.
    Delete(Option<Row>),
}

/// A message that was logged with `pg_logical_emit_message`.
pub(super) struct Message<'a> {
    pub is_transactional: bool,
    pub prefix: &'a str,
    pub content: &'a Bytes,
}

/// A plugin's messages, each with its position and transaction id.
#[derive(Default)]
pub(super) struct Output {
    pub messages: Vec<(Lsn, u32, Bytes)>,
    pub bytes: usize,
}

/// The context of one call of a plugin.
pub(super) struct Environment<'a> {
    pub context: &'a dyn EvalContext,
    pub database: &'a dyn Database,
    /// The catalog at the time of the change.
    pub catalog: &'a Arc<Catalog>,
    pub header: Header,
    pub lsn: Lsn,
    pub output: &'a mut Output,
}

impl Environment<'_> {
    fn send_at(&mut self, lsn: Lsn, message: impl Into<Bytes>) {
        let message = message.into();
        self.output.bytes += size_of::<(Lsn, u32, Bytes)>() + message.len();
        self.output.messages.push((lsn, self.header.xid, message));
    }

    fn send(&mut self, message: impl Into<Bytes>) {
        self.send_at(self.lsn, message);
    }

    fn encode_text(&self, value: &Value, ty: &Type) -> BytesMut {
        let mut text = BytesMut::new();
        let named = ty.is_named_by_catalog().then(|| with_object_names(self.context, value, ty));
        encode_text(named.as_ref().unwrap_or(value), ty, self.context.format(), &mut text);
        text
    }

    fn text(&self, value: &Value, ty: &Type) -> String {
        String::from_utf8_lossy(&self.encode_text(value, ty)).into_owned()
    }

    fn commit_time(&self) -> String {
        to_text(&Value::TimestampTz(self.header.time), self.context.format())
    }

    /// The name of a type, as the SQL function `format_type` prints it.
    fn type_name(&self, oid: u32, modifier: Option<i32>) -> Result<String, Error> {
        Ok(match self.catalog.type_by_oid(oid) {
            Some(own) => {
                self.catalog.visible_type_name(&self.context.search_path()?, own.with_modifier(modifier.unwrap_or(-1)))
            }
            None => format_type(oid, modifier),
        })
    }

    /// The schema and `typname` of a type; the schema is empty for a built-in one.
    fn internal_type_name(&self, oid: u32) -> (String, String) {
        match self.catalog.type_by_oid(oid) {
            Some(own) => (own.schema_name().to_owned(), own.internal_name()),
            None => (
                String::new(),
                Type::from_oid_and_modifier(oid, -1).map(|ty| ty.internal_name().to_string()).unwrap_or_default(),
            ),
        }
    }
}

/// Whether the textual plugins write a column's values without quotes.
fn is_number(column: &Column) -> bool {
    // int8, int2, int4, oid, float4, float8 and numeric.
    column.domain.is_none() && matches!(column.ty.oid(), 20 | 21 | 23 | 26 | 700 | 701 | 1700)
}

/// An output plugin. The calls for a transaction come between `begin` and `commit`. For a non-transactional message,
/// only `message` is called.
pub(super) trait Plugin: Send + Sync {
    fn is_binary(&self) -> bool;
    /// Called when the catalog changes, to invalidate the plugin's caches.
    fn forget_catalog(&mut self) {}
    fn begin(&mut self, env: &mut Environment<'_>) -> Result<(), Error>;
    fn change(&mut self, table: &Arc<Table>, change: RowChange, env: &mut Environment<'_>) -> Result<(), Error>;
    fn truncate(
        &mut self,
        tables: &[&Arc<Table>],
        cascade: bool,
        restart_identity: bool,
        env: &mut Environment<'_>,
    ) -> Result<(), Error>;
    fn message(&mut self, message: &Message<'_>, env: &mut Environment<'_>) -> Result<(), Error>;
    fn commit(&mut self, env: &mut Environment<'_>) -> Result<(), Error>;
}

fn unknown_plugin(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("output plugin \"{name}\" does not exist"))
        .with_hint(format!("The built-in plugins are {}.", NAMES.join(", ")))
}

/// Fails with 42704 unless a built-in plugin has this name.
pub(super) fn check_name(name: &str) -> Result<(), Error> {
    if NAMES.contains(&name) { Ok(()) } else { Err(unknown_plugin(name)) }
}

pub(super) fn create(name: &str, options: &Options) -> Result<Box<dyn Plugin>, Error> {
    match name {
        "pgoutput" => Ok(Box::new(pgoutput::PgOutput::new(options)?)),
        "test_decoding" => Ok(Box::new(test_decoding::TestDecoding::new(options)?)),
        "wal2json" => wal2json::create(options),
        _ => Err(unknown_plugin(name)),
    }
}

fn invalid_option(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn invalid_value(name: &str, value: Option<&str>) -> Error {
    invalid_option(format!("could not parse value \"{}\" for parameter \"{name}\"", value.unwrap_or_default()))
}

fn unknown_option(name: &str, value: Option<&str>) -> Error {
    invalid_option(format!("option \"{name}\" = \"{}\" is unknown", value.unwrap_or("(null)")))
}

/// Parses a Boolean option. An option without a value is true. Errors: 22023.
pub(crate) fn boolean_option(name: &str, value: Option<&str>) -> Result<bool, Error> {
    let parsed = value.map(|text| crate::format::decode_text(text, &Type::Bool, &Default::default()));
    parsed.map_or(Ok(true), |parsed| parsed.map(|it| it == Value::Bool(true)).map_err(|_| invalid_value(name, value)))
}
