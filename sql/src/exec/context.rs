//! What functions may ask of the session while a statement runs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Build;
use super::deferred::Deferred;
use crate::catalog::{Catalog, PUBLIC, Table};
use crate::context::{EvalContext, SequenceCall};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::keywords::quote_ident;
use crate::parse::{Positions, SetScope, stored};
use crate::plan::binder::Binder;
use crate::sequences::{Numbers, position};
use crate::settings::{SERVER_VERSION, View, Wishes};
use crate::storage::{Database, blocking, repeated};
use crate::types::Type;
use crate::value::Value;
use crate::virtual_tables::{self, Progress, VirtualTable};

/// The session as one statement sees it. Cheap to make: it shares what it can.
#[derive(Clone)]
pub struct StatementContext {
    /// When the transaction began.
    pub transaction_timestamp: i64,
    /// When the statement arrived.
    pub statement_timestamp: i64,
    /// How values are read and printed, with the transaction's `now`.
    pub format: FormatSettings,
    /// All settings.
    pub settings: View,
    /// Changes of settings that the statement asks for.
    pub wishes: Wishes,
    /// Who and where.
    pub identity: Arc<Identity>,
    /// The tables, for `regclass`.
    pub catalog: Arc<Catalog>,
    /// The database, which knows of others.
    pub database: Arc<dyn Database>,
    pub(crate) read_only: bool,
    pub(crate) remembered: Arc<Remembered>,
}

/// What statements leave to the later ones of their session.
#[derive(Debug, Default)]
pub(crate) struct Remembered {
    pub numbers: Numbers,
    deferred: Mutex<Deferred>,
}

impl Remembered {
    pub(crate) fn deferred(&self) -> MutexGuard<'_, Deferred> {
        self.deferred.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets what holds for one transaction.
    pub(crate) fn forget_transaction(&self) {
        self.numbers.forget_epochs();
        *self.deferred() = Deferred::default();
    }
}

/// What does not change during a session.
#[derive(Debug)]
pub struct Identity {
    /// The user.
    pub user: String,
    /// The database.
    pub database: String,
    /// `pg_backend_pid()`.
    pub process_id: i32,
}

impl EvalContext for StatementContext {
    fn transaction_timestamp(&self) -> i64 {
        self.transaction_timestamp
    }

    fn statement_timestamp(&self) -> i64 {
        self.statement_timestamp
    }

    fn format(&self) -> &FormatSettings {
        &self.format
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.settings.get(name)
    }

    fn change_setting(&self, name: &str, value: &str, local: bool) -> Result<String, Error> {
        let shown = self.settings.changed(name, value)?;
        self.wishes.push(if local { SetScope::Local } else { SetScope::Session }, name, value);
        Ok(shown)
    }

    fn database(&self) -> &str {
        &self.identity.database
    }

    fn user(&self) -> &str {
        &self.identity.user
    }

    fn schema(&self) -> Option<String> {
        let path = self.settings.get("search_path")?;
        path.split(',').any(|schema| schema.trim().trim_matches('"') == PUBLIC).then(|| PUBLIC.to_owned())
    }

    fn backend_pid(&self) -> i32 {
        self.identity.process_id
    }

    fn version(&self) -> String {
        format!("PostgreSQL {SERVER_VERSION} on {}-{}", std::env::consts::ARCH, std::env::consts::OS)
    }

    fn relation_oid(&self, name: &str) -> Option<u32> {
        let mut parts = stored::name_parts(name);
        let table = parts.pop()?;
        let schema = match parts.as_slice() {
            [] => None,
            [schema] => Some(schema.as_str()),
            _ => return None,
        };
        virtual_tables::relation_oid(&self.catalog, schema, &table)
    }

    fn relation_name(&self, oid: u32) -> Option<String> {
        let (schema, name) = virtual_tables::relation_name(&self.catalog, oid)?;
        let name = quote_ident(&name);
        Some(if self.relation_is_visible(oid)? { name } else { format!("{schema}.{name}") })
    }

    fn relation_is_visible(&self, oid: u32) -> Option<bool> {
        virtual_tables::relation_name(&self.catalog, oid).map(|(schema, _)| schema != "information_schema")
    }

    fn sequence(&self, call: SequenceCall) -> Result<Value, Error> {
        let (numbers, database) = (&self.remembered.numbers, &*self.database);
        let find = |oid| {
            self.catalog.sequence_by_id(oid).ok_or_else(|| {
                let name = self.relation_name(oid).unwrap_or_else(|| oid.to_string());
                Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence"))
            })
        };
        let number = match call {
            SequenceCall::Next(_) if self.read_only => return Err(Error::read_only("nextval()")),
            SequenceCall::Set(..) if self.read_only => return Err(Error::read_only("setval()")),
            SequenceCall::Next(oid) => numbers.next(database, find(oid)?)?,
            SequenceCall::Set(oid, value, called) => {
                numbers.set(database, find(oid)?, value, called).map(|()| value)?
            }
            SequenceCall::Current(oid) => numbers.current(find(oid)?)?,
            SequenceCall::Last => numbers.last(&self.catalog)?,
            SequenceCall::Position(oid, anyway) => match blocking(database, position(database, find(oid)?))? {
                (last, called) if called || anyway => last,
                _ => return Ok(Value::Null),
            },
        };
        Ok(number.into())
    }

    fn deparse(&self, table: &Table, text: &str, ty: Option<&Type>, pretty: bool) -> String {
        self.binder().deparse(table, text, ty, pretty).unwrap_or_else(|| text.to_owned())
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(&self.catalog)
    }
}

impl StatementContext {
    /// For what is bound while a statement runs.
    pub(super) fn binder(&self) -> Binder<'_> {
        Binder::new(&self.catalog, self, Positions::NONE, &[])
    }

    pub(super) fn deferred(&self) -> MutexGuard<'_, Deferred> {
        self.remembered.deferred()
    }

    /// The rows of a table of the system.
    pub(super) fn virtual_rows(&self, table: &VirtualTable) -> Result<Vec<crate::value::Row>, Error> {
        let builds = || {
            let all = blocking(&*self.database, repeated(|| Build::all(&*self.database)))?;
            Ok(all
                .into_iter()
                .map(|Build { table, index, process_id, rows_done, .. }| Progress {
                    table,
                    index,
                    process_id,
                    rows_done,
                })
                .collect())
        };
        let sources = virtual_tables::Sources {
            context: self,
            builds: &builds,
            catalog: &self.catalog,
            settings: &self.settings,
            database: &self.identity.database,
            databases: &self.database.all(),
            user: &self.identity.user,
        };
        table.rows(&sources)
    }
}
