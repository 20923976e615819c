//! Opens and replaces the shell's connection.
//!
//! Invariants: no statement is sent twice, and none that belongs to a transaction runs on another connection. Only the
//! prompt reconnects; a script ends.

use super::Shell;
use crate::EXIT_CONNECTION;
use crate::arguments::Arguments;
use crate::error::{Error, Stop};
use crate::variables::boolean;
use crate::wire::{Connection, Failure, Server, Target, TransactionState};

/// Removes the double quotes from an argument.
fn unquote(word: &str) -> String {
    let inner = word.strip_prefix('"').and_then(|word| word.strip_suffix('"'));
    inner.map_or_else(|| word.to_owned(), |inner| inner.replace("\"\"", "\""))
}

/// The target of `\c [DATABASE [USER [HOST [PORT]]]]` or `\c CONNECTION-STRING`. A password is kept only for the same
/// user and servers.
fn changed_target(current: &Target, server: usize, arguments: &Arguments) -> Result<Target, Error> {
    let (reuses, words) = match arguments.word(0).and_then(|word| word.strip_prefix("-reuse-previous=")) {
        Some(value) => (Some(boolean("-reuse-previous", value)?), &arguments.words[1..]),
        None => (None, &arguments.words[..]),
    };
    let word =
        |at: usize| words.get(at).map(|word| word.trim_end_matches(';')).filter(|word| !["-", ""].contains(word));
    let (mut database, mut user) = (word(0).map(unquote), word(1).map(unquote));
    let mut target = current.clone();
    if let Some(text) = database.take_if(|text| text.contains('=') || text.contains("://") || reuses == Some(false)) {
        // pg_dumpall writes such a string for a database with an unusual name.
        let config = text.parse::<tokio_postgres::Config>().unwrap_or_default();
        let mut names = tokio_postgres::Config::new();
        (database, user) = (config.get_dbname().map(str::to_owned), config.get_user().map(str::to_owned));
        database.iter().for_each(|name| _ = names.dbname(name));
        user.iter().for_each(|name| _ = names.user(name));
        let has_only_names = config == names && database.is_some();
        if reuses == Some(true) && !has_only_names {
            return Err(Error::Invalid("\\c: -reuse-previous=on takes only dbname and user; write a URL".to_owned()));
        }
        if reuses == Some(false) || !has_only_names {
            return Ok(text.parse()?);
        }
    }
    if word(2).is_some() || word(3).is_some() {
        let Server { host, port } = current.servers[server].clone();
        let invalid = |_| Error::Invalid("\\c: the port must be a number up to 65535".to_owned());
        let port = word(3).map_or(Ok(port), str::parse).map_err(invalid)?;
        target.servers = vec![Server { host: word(2).map_or(host, unquote), port }];
    }
    target.database = database.unwrap_or(target.database);
    target.user = user.unwrap_or(target.user);
    if target.user != current.user || !target.servers.iter().all(|server| current.servers.contains(server)) {
        target.forget_password();
    }
    Ok(target)
}

impl Shell {
    pub(super) fn transaction_state(&self) -> TransactionState {
        self.connection.as_ref().map_or(TransactionState::Idle, |connection| connection.state)
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        self.connection.as_ref()?.parameters.get(name).map(String::as_str)
    }

    pub(super) fn client_encoding(&self) -> &str {
        self.connection.as_ref().map_or("UTF8", Connection::client_encoding)
    }

    pub(super) fn connection_info(&self) -> String {
        let Some(connection) = &self.connection else { return "not connected".to_owned() };
        let (Target { user, database, .. }, version) = (&self.target, self.parameter("server_version"));
        format!(
            "connected to {} as {user}, database {database}, server {}",
            connection.server,
            version.unwrap_or("unknown")
        )
    }

    /// Closes the current connection only once the new one is established.
    pub(super) async fn connect(&mut self, target: Target, first: usize) -> Result<(), Error> {
        let opened = Connection::open(&target, first).await;
        let (connection, server) = opened.map_err(|error| Error::Invalid(format!("cannot connect\n{error}")))?;
        let version = connection.parameters.get("server_version").cloned().unwrap_or_default();
        let mut numbers = version.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse::<u64>().unwrap_or(0));
        let [major, minor] = [(); 2].map(|()| numbers.next().unwrap_or(0));
        self.variables.record("SERVER_VERSION_NUM", format!("{major}{minor:04}"));
        self.variables.record("SERVER_VERSION_NAME", version);
        self.variables.record("DBNAME", &target.database);
        self.variables.record("USER", &target.user);
        self.variables.record("HOST", &connection.server.host);
        self.variables.record("PORT", connection.server.port.to_string());
        if let Some(old) = self.connection.replace(connection) {
            old.close().await;
        }
        if let Some(terminal) = &mut self.terminal {
            terminal.disconnect();
        }
        (self.target, self.server, self.search_path) = (target, server, None);
        Ok(())
    }

    /// `\c`. If it fails in a script, the script ends: its statements are meant for another database.
    pub(super) async fn change_connection(&mut self, arguments: &Arguments) -> Result<(), Error> {
        let changed = match changed_target(&self.target, self.server, arguments) {
            _ if self.is_single_transaction => {
                Err(Error::Invalid("\\c would end the transaction; run this without --single-transaction".to_owned()))
            }
            Ok(target) => self.connect(target, self.server).await,
            Err(error) => Err(error),
        };
        if let Err(error) = changed {
            self.message_at_line(&error.to_string());
            return Err(if self.terminal.is_some() { Stop::Prompt } else { Stop::Exit(crate::EXIT_SCRIPT) }.into());
        }
        self.confirm(&format!("You are now {}.", self.connection_info()));
        Ok(())
    }

    /// Ensures a connection before a statement is sent. Fails if the statement must not run: there is no connection, or
    /// the statement belonged to a transaction on the lost one.
    pub(super) async fn ensure_connected(&mut self) -> Result<(), Error> {
        let was_in_block = self.transaction_state() != TransactionState::Idle;
        if let Some(connection) = &mut self.connection {
            let Err(failure) = connection.check() else { return Ok(()) };
            self.drop_connection(&failure);
            if self.terminal.is_none() {
                return Err(Stop::Exit(EXIT_CONNECTION).into());
            }
            if was_in_block {
                self.output.message("The open transaction is rolled back; the statement was not run.");
            }
        }
        self.reconnect().await;
        if self.connection.is_some() && !was_in_block { Ok(()) } else { Err(Stop::Prompt.into()) }
    }

    fn drop_connection(&mut self, failure: &Failure) {
        let place = self.connection.take().map(|connection| connection.server.to_string()).unwrap_or_default();
        self.output.message(&format!("The connection to {place} was lost: {failure}"));
        // The next server first: this one has just failed.
        self.server = (self.server + 1) % self.target.servers.len();
    }

    /// The connection broke while a statement ran.
    pub(super) fn report_lost_connection(&mut self, failure: &Failure) -> Result<(), Stop> {
        let outcome = match self.transaction_state() {
            TransactionState::Idle => "The outcome of the statement is unknown; it was not repeated.",
            _ => {
                "The open transaction is rolled back, unless this statement was its COMMIT: then its outcome is \
                 unknown."
            }
        };
        self.drop_connection(failure);
        self.output.message(outcome);
        if self.terminal.is_some() { Ok(()) } else { Err(Stop::Exit(EXIT_CONNECTION)) }
    }

    pub(super) async fn reconnect(&mut self) {
        let message = match self.connect(self.target.clone(), self.server).await {
            Ok(()) => format!("Now connected to {}.", self.target.servers[self.server]),
            Err(error) => format!("No server can be reached; the next statement tries again.\n{error}"),
        };
        self.output.message(&message);
    }
}
