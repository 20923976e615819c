//! A connection to the source or the target. Both use the same settings, so that equal values have equal text.

use bytes::Bytes;
use quorate_shell::wire::{Connection, Event, Failure, Server, Target};

use crate::error::Error;

/// The first ones fix the text of values, and the others are those that a dump expects. JIT compilation would add
/// seconds to the catalog queries in a cutover's pause.
const SETTINGS: &str = "SET TimeZone = 'UTC'; SET DateStyle = 'ISO, MDY'; SET IntervalStyle = postgres; \
    SET lc_monetary = 'C'; \
    SET bytea_output = hex; SET extra_float_digits = 3; SET standard_conforming_strings = on; \
    SET check_function_bodies = off; SET row_security = off; SET client_min_messages = warning; \
    SELECT pg_catalog.set_config('search_path', '', false); \
    SELECT pg_catalog.set_config(name, '0', false) FROM pg_catalog.pg_settings WHERE name IN ('statement_timeout', \
    'lock_timeout', 'transaction_timeout', 'idle_in_transaction_session_timeout', 'idle_session_timeout', 'jit')";

const COPY_MESSAGE_BYTES: usize = 1 << 18;

pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The next step for a user whose source or target cannot be reached.
fn remedy(side: &str) -> &'static str {
    if side == crate::source::SIDE {
        "check the host and port in --from, and that PostgreSQL is running and listens there"
    } else {
        "start the grid (for example with quorate demo), or give its URL as the last argument: \
         postgres://HOST:PORT/DATABASE"
    }
}

pub(crate) struct Session {
    connection: Connection,
    /// "source" or "target", for errors.
    side: &'static str,
}

impl Session {
    /// Connects, and leaves the server's default settings in place.
    pub(crate) async fn open(target: &Target, side: &'static str) -> Result<Session, Error> {
        let (connection, _) = Connection::open(target, 0).await.map_err(|failure| match failure {
            Failure::Unreachable(cause) => {
                Error::Unreachable(format!("cannot reach the {side}: {cause}; {}", remedy(side)))
            }
            failure => Error::Connection { side, failure },
        })?;
        Ok(Session { connection, side })
    }

    pub(crate) async fn apply_settings(&mut self) -> Result<(), Error> {
        self.query(SETTINGS).await.map(drop)
    }

    /// Selects the search path of applications, on which the bodies of routines can rely. Such routines run in the
    /// constraints, indexes and generated columns of a table that is written.
    ///
    /// The path also changes how values such as a `regclass` are printed, so rows are compared only without it.
    pub(crate) async fn use_default_search_path(&mut self) -> Result<(), Error> {
        self.query("SET search_path TO DEFAULT").await.map(drop)
    }

    pub(crate) async fn use_empty_search_path(&mut self) -> Result<(), Error> {
        self.query("SELECT pg_catalog.set_config('search_path', '', false)").await.map(drop)
    }

    /// Runs `work` after [`Session::use_default_search_path`].
    pub(crate) async fn with_default_search_path<T>(
        &mut self,
        work: impl AsyncFnOnce(&mut Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.use_default_search_path().await?;
        let result = work(self).await;
        // This fails in an aborted transaction, whose rollback then restores the path.
        let restored = self.use_empty_search_path().await;
        result.and_then(|value| restored.map(|()| value))
    }

    pub(crate) fn server(&self) -> &Server {
        &self.connection.server
    }

    pub(crate) async fn close(self) {
        self.connection.close().await;
    }

    fn lost(&self, failure: Failure) -> Error {
        Error::Connection { side: self.side, failure }
    }

    /// Sends statements without waiting for their results.
    pub(crate) async fn send(&mut self, sql: &str) -> Result<(), Error> {
        self.connection.query(sql).await.map_err(|failure| self.lost(failure))
    }

    /// Sends a message in a replication stream.
    pub(crate) async fn send_copy_data(&mut self, data: &[u8]) -> Result<(), Error> {
        self.connection.copy_data(data).await.map_err(|failure| self.lost(failure))
    }

    /// The next event; `None` when the session is ready again. After a statement's error it is ready too.
    async fn next(&mut self) -> Result<Option<Event>, Error> {
        let mut refusal = None;
        loop {
            match (self.connection.next().await.map_err(|failure| self.lost(failure))?, refusal.take()) {
                (Some(Event::Error(report)), _) => refusal = Some(report),
                (None, Some(report)) => return Err(Error::Statement { side: self.side, report }),
                (event, None) => return Ok(event),
                (Some(_), report) => refusal = report,
            }
        }
    }

    /// The next row of a `COPY … TO STDOUT` that was sent. Servers send one message for each row.
    pub(crate) async fn next_copy_row(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(event) = self.next().await? {
            if let Event::CopyData(row) = event {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    pub(crate) async fn execute(&mut self, sql: &str, copy_data: Option<&[u8]>) -> Result<Vec<Vec<String>>, Error> {
        self.send(sql).await?;
        let mut rows = Vec::new();
        while let Some(event) = self.next().await? {
            match event {
                Event::Row(row) => rows.push(row.to_text().into_iter().map(Option::unwrap_or_default).collect()),
                Event::CopyIn { .. } => {
                    for piece in copy_data.unwrap_or_default().chunks(COPY_MESSAGE_BYTES) {
                        self.connection.copy_data(piece).await.map_err(|failure| self.lost(failure))?;
                    }
                    self.connection.copy_end(None).await.map_err(|failure| self.lost(failure))?;
                }
                _ => {}
            }
        }
        Ok(rows)
    }

    /// Runs statements and returns their rows, with empty text for NULL.
    pub(crate) async fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Error> {
        self.execute(sql, None).await
    }

    /// Runs a query with `N` columns.
    pub(crate) async fn rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>, Error> {
        let rows = self.query(sql).await?.into_iter().map(<[String; N]>::try_from);
        rows.collect::<Result<_, _>>().map_err(|_| self.unexpected(sql))
    }

    /// Runs a query that returns one row.
    pub(crate) async fn row<const N: usize>(&mut self, sql: &str) -> Result<[String; N], Error> {
        self.rows(sql).await?.pop().ok_or_else(|| self.unexpected(sql))
    }

    /// The error for a connection that can no longer be used.
    pub(crate) fn broken(&self, why: &str) -> Error {
        self.lost(Failure::Lost(why.to_owned()))
    }

    fn unexpected(&self, sql: &str) -> Error {
        self.broken(&format!("unexpected result of {sql}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unreachable_server_is_reported_with_a_remedy() {
        // Bound, so that the port is ours, but not listening.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let target: Target = format!("postgres://{}/shop", socket.local_addr().unwrap()).parse().unwrap();
        for (side, remedy) in [(crate::source::SIDE, "--from"), (crate::staging::SIDE, "start the grid")] {
            let error = Session::open(&target, side).await.err().unwrap().to_string();
            assert!(error.starts_with(&format!("cannot reach the {side}: 127.0.0.1:")), "{error}");
            assert!(error.contains(remedy), "{error}");
        }
    }
}
