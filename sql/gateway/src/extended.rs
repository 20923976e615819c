//! The extended protocol: Parse, Bind, Describe, Execute, Close.
//!
//! The session stores prepared statements, together with those of SQL's PREPARE. Portals are stored here. A portal's
//! statement starts with its first Execute. If the next buffered message is a Sync, the session is informed, so that
//! the implicit transaction can commit together with the statement. A portal returns the data as of its start: its
//! remaining rows are spooled before its own transaction writes anything.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::session::{CommandTag, Execution, Prepared, RowStream, Session, TransactionStatus, parameter_type};
use quorate_sql::types::Type;
use quorate_sql::value::Value;

use crate::connection::{Connection, ConnectionError, Progress};
use crate::message::{self, Bind, Formats, Parse, Target, violation};
use crate::{reply, values};

/// The limit on named portals per session. Exceeding it fails with 53400.
const NAMED_PORTALS_MAX: usize = 1000;

/// A statement with its parameters.
pub(crate) struct Portal {
    statement: Arc<Prepared>,
    formats: Formats,
    state: PortalState,
    /// The number of savepoints that the session had created when the portal was bound.
    savepoints: u64,
}

enum PortalState {
    /// Not started.
    Bound(Vec<Value>),
    /// Some rows have been sent.
    Rows(RowStream),
    /// All rows have been sent. Holds the command name for the tag.
    Exhausted(&'static str),
    /// Cannot run again: the statement returns no rows and has run, or it failed.
    Done,
}

/// The open portals of a session.
#[derive(Default)]
pub(crate) struct Portals {
    unnamed: Option<Portal>,
    named: HashMap<String, Portal>,
}

impl Portals {
    fn get(&self, name: &str) -> Result<&Portal, Error> {
        let portal = if name.is_empty() { self.unnamed.as_ref() } else { self.named.get(name) };
        portal.ok_or_else(|| missing(name))
    }

    /// Removes a portal and returns it for execution.
    fn take(&mut self, name: &str) -> Result<Portal, Error> {
        let portal = if name.is_empty() { self.unnamed.take() } else { self.named.remove(name) };
        portal.ok_or_else(|| missing(name))
    }

    fn put(&mut self, name: &str, portal: Portal) {
        if name.is_empty() {
            self.unnamed = Some(portal);
        } else {
            self.named.insert(name.to_string(), portal);
        }
    }

    /// Closes a portal.
    pub(crate) fn close(&mut self, name: &str) {
        if name.is_empty() {
            self.unnamed = None;
        } else {
            self.named.remove(name);
        }
    }

    /// Closes the portals that were bound when the savepoint count was at least `savepoints`.
    pub(crate) fn close_since(&mut self, savepoints: u64) {
        self.unnamed.take_if(|portal| portal.savepoints >= savepoints);
        self.named.retain(|_, portal| portal.savepoints < savepoints);
    }

    /// Closes all portals.
    pub(crate) fn clear(&mut self) {
        self.unnamed = None;
        self.named.clear();
    }
}

#[cold]
fn missing(name: &str) -> Error {
    Error::new(SqlState::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}

impl Connection {
    pub(crate) async fn parse(&mut self, body: &Bytes) -> Result<(), ConnectionError> {
        let body = message::in_utf8(body, 2, self.charset())?;
        let parse = Parse::decode(&body)?;
        let types = parse.type_oids.iter().map(|oid| parameter_type(*oid)).collect::<Result<Vec<_>, Error>>()?;
        let statement = self.io.drive(self.session.prepare(parse.sql, &types)).await?;
        self.session.store_statement(parse.name, statement)?;
        reply::parse_complete(&mut self.io.output);
        Ok(())
    }

    pub(crate) fn bind(&mut self, body: &Bytes) -> Result<(), ConnectionError> {
        let body = message::in_utf8(body, 2, self.charset())?;
        let mut bind = Bind::decode(&body)?;
        let statement = self.session.statement_to_bind(bind.statement)?;
        let parameters = decode_parameters(&mut bind, &statement, &self.session)?;
        let portal = bind.portal;
        let formats = bind.result_formats(statement.columns().map(<[_]>::len))?;
        if !portal.is_empty() {
            quorate_budget::admit(0).map_err(Error::from)?;
            if self.portals.named.contains_key(portal) {
                return Err(
                    Error::new(SqlState::DUPLICATE_CURSOR, format!("portal \"{portal}\" already exists")).into()
                );
            }
            if self.portals.named.len() >= NAMED_PORTALS_MAX {
                return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many open portals")
                    .with_detail(format!("A session may have {NAMED_PORTALS_MAX} named portals."))
                    .into());
            }
        }
        let savepoints = self.session.savepoint_count();
        self.portals.put(portal, Portal { statement, formats, state: PortalState::Bound(parameters), savepoints });
        reply::bind_complete(&mut self.io.output);
        Ok(())
    }

    pub(crate) fn describe(&mut self, body: &Bytes) -> Result<(), ConnectionError> {
        let charset = self.charset();
        let output = &mut self.io.output;
        match Target::decode(&message::in_utf8(body, 1, charset)?)? {
            Target::Statement(name) => {
                let statement = self.session.statement(name)?;
                reply::parameter_description(statement.parameter_types().iter().map(Type::oid), output);
                match statement.columns() {
                    Some(columns) => reply::row_description(columns, &Formats::Text, charset, output)?,
                    None => reply::no_data(output),
                }
            }
            Target::Portal(name) => match self.portals.get(name) {
                Ok(portal) => match portal.statement.columns() {
                    Some(columns) => reply::row_description(columns, &portal.formats, charset, output)?,
                    None => reply::no_data(output),
                },
                // Drivers also send Describe for cursors that they created with DECLARE.
                Err(missing) => {
                    let columns = self.session.cursor_columns(name).map_err(|_| missing)?;
                    reply::row_description(&columns, &Formats::Text, charset, output)?;
                }
            },
        }
        Ok(())
    }

    pub(crate) async fn execute(&mut self, body: &Bytes) -> Result<(), ConnectionError> {
        let body = message::in_utf8(body, 1, self.charset())?;
        let (name, limit) = message::decode_execute(&body)?;
        let began = matches!(self.portals.get(name)?.state, PortalState::Rows(_) | PortalState::Exhausted(_));
        if began && self.session.status() == TransactionStatus::Failed {
            // A savepoint keeps a failed transaction alive, but its rows must not be read until it has rolled back to
            // the savepoint.
            return Err(Error::in_failed_transaction().into());
        }
        let mut portal = self.portals.take(name)?;
        // An error drops the portal, like all other state of the failed transaction.
        let state = std::mem::replace(&mut portal.state, PortalState::Done);
        // The portal is passed as `&mut`, because holding a shared reference across an await would require the row
        // stream to be `Sync`.
        self.begin_statement(portal.statement.is_query());
        portal.state = self.run_portal(name, &mut portal, state, limit).await?;
        self.portals.put(name, portal);
        Ok(())
    }

    async fn run_portal(
        &mut self,
        name: &str,
        portal: &mut Portal,
        state: PortalState,
        limit: Option<usize>,
    ) -> Result<PortalState, ConnectionError> {
        let mut rows = match state {
            PortalState::Bound(parameters) => {
                if portal.statement.may_change() {
                    self.session.clear_cancel();
                    self.spool_portals().await?;
                }
                // A client that expects no rows may still set a limit. A statement without a result runs to completion
                // regardless.
                let complete = limit.is_none() || portal.statement.columns().is_none();
                let then_sync = complete && self.io.sync_follows();
                let (statement, following) = (&portal.statement, self.look_ahead(&portal.statement));
                let execution = if following.is_empty() {
                    self.io.drive(self.session.execute(statement, parameters, then_sync)).await?
                } else {
                    self.io.drive(self.session.execute_pipelined(statement, parameters, then_sync, following)).await?
                };
                match execution {
                    Execution::Rows(mut rows) => {
                        if limit.is_some() {
                            self.io.drive(rows.fetch_all(&mut self.session)).await?;
                        }
                        rows
                    }
                    Execution::Done(tag) => {
                        self.complete(&tag);
                        return Ok(PortalState::Done);
                    }
                    Execution::CopyIn(copy) => {
                        self.copy_in(copy).await?;
                        return Ok(PortalState::Done);
                    }
                    Execution::CopyOut(copy) => {
                        self.copy_out(copy).await?;
                        return Ok(PortalState::Done);
                    }
                    Execution::Empty => {
                        reply::empty_query(&mut self.io.output);
                        return Ok(PortalState::Done);
                    }
                }
            }
            PortalState::Rows(mut rows) => {
                self.session.resume_statement(&portal.statement);
                rows.resume(&self.session);
                rows
            }
            PortalState::Exhausted(command) => {
                self.complete(&CommandTag::counted(command, 0));
                return Ok(PortalState::Exhausted(command));
            }
            PortalState::Done => {
                let error =
                    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("portal \"{name}\" cannot be run"));
                return Err(error.into());
            }
        };
        match self.send_rows(&mut rows, &portal.formats, limit).await? {
            Progress::Suspended => {
                self.end_statement(Some(rows.tag().rows.unwrap_or(0)));
                reply::portal_suspended(&mut self.io.output);
                Ok(PortalState::Rows(rows))
            }
            Progress::Complete => {
                let tag = rows.tag();
                self.complete(&tag);
                Ok(PortalState::Exhausted(tag.command))
            }
        }
    }

    /// Buffers the remaining rows of all suspended portals.
    pub(crate) async fn spool_portals(&mut self) -> Result<(), ConnectionError> {
        if self.session.status() == TransactionStatus::Failed {
            return Ok(());
        }
        for portal in self.portals.named.values_mut().chain(&mut self.portals.unnamed) {
            let PortalState::Rows(rows) = &mut portal.state else { continue };
            let read = self.io.drive(rows.spool_remaining(&mut self.session)).await;
            if let Err(error) = read {
                // The portal's remaining rows would have a gap.
                portal.state = PortalState::Done;
                return Err(error.into());
            }
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, body: &Bytes) -> Result<(), ConnectionError> {
        match Target::decode(&message::in_utf8(body, 1, self.charset())?)? {
            Target::Statement(name) => self.session.close_statement(name),
            Target::Portal(name) => self.portals.close(name),
        }
        reply::close_complete(&mut self.io.output);
        Ok(())
    }
}

/// Decodes the parameters of a Bind.
pub(crate) fn decode_parameters(
    bind: &mut Bind<'_>,
    statement: &Prepared,
    session: &Session,
) -> Result<Vec<Value>, Error> {
    let types = statement.parameter_types();
    if bind.parameter_count != types.len() {
        return Err(violation(format!(
            "bind message supplies {} parameters, but prepared statement \"{}\" requires {}",
            bind.parameter_count,
            bind.statement,
            types.len()
        )));
    }
    let mut parameters = Vec::with_capacity(types.len());
    for (at, ty) in types.iter().enumerate() {
        let value = match bind.parameter()? {
            None => Value::Null,
            Some(bytes) => values::decode(bytes, ty, bind.parameter_formats.is_binary(at), session.format_settings())
                .map_err(|error| in_parameter(error, at))?,
        };
        parameters.push(value);
    }
    Ok(parameters)
}

/// Adds the number of the invalid parameter to the error's context.
#[cold]
fn in_parameter(mut error: Error, at: usize) -> Error {
    if error.context.is_none() {
        error.context = Some(format!("parameter ${}", at + 1));
    }
    error
}
