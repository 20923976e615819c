//! Reports a session's activity for monitoring. The gateway reports the end of a statement, because only the gateway
//! knows when the last row was sent.

use std::sync::Arc;
use std::time::Duration;

use super::Session;
use super::api::TransactionStatus;
use super::prepared::CompiledStatement;
use crate::context::Endpoints;
use crate::exec::context::audit::audited_as;
use crate::parse::Statement;
use crate::parse::ddl::Change;
use crate::session_registry::SessionEntry;
use crate::settings::{EnforcedSettings, LogStatement};
use crate::statistics::{SlowStatement, State, TlsConnection};

/// Reads a session's activity from any thread.
#[derive(Clone)]
pub struct ActivityHandle(std::sync::Weak<SessionEntry>);

impl ActivityHandle {
    /// The statement that is running or ran last, without its constants.
    pub fn statement(&self) -> String {
        self.0.upgrade().map(|entry| entry.activity().normalised()).unwrap_or_default()
    }
}

/// The lowest value of `log_statement` that covers a statement.
fn log_level(statement: &Statement) -> LogStatement {
    match statement {
        Statement::Ddl(ddl) if matches!(ddl.change, Change::Truncate { .. }) => LogStatement::Mod,
        _ if audited_as(statement).is_some() => LogStatement::Ddl,
        Statement::Copy(copy) if copy.from => LogStatement::Mod,
        Statement::Prepare { statement, .. } => log_level(statement),
        Statement::Explain(explain) if explain.options.analyze => log_level(&explain.statement),
        _ if statement.is_query_or_dml() && statement.may_write() => LogStatement::Mod,
        _ => LogStatement::All,
    }
}

impl Session {
    fn registry_entry(&self) -> &Arc<SessionEntry> {
        &self.state.coordination.registry_entry
    }

    pub(super) fn begin_statement(&self, compiled: &CompiledStatement, is_resumed: bool) {
        let (entry, source) = (self.registry_entry(), &compiled.parsed.source);
        let counters = compiled
            .counters
            .get_or_init(|| self.database.gateways().session_registry().statements.counters_for(&entry.user, source));
        entry.activity().begin_statement(source.clone(), counters.clone(), is_resumed);
        entry.tracer.begin_statement();
        let EnforcedSettings { log_statement, temp_file_limit, .. } = self.settings.enforced();
        self.state.scratch.limit_session(temp_file_limit);
        if log_statement > LogStatement::None && !is_resumed {
            self.log_statement(compiled, log_statement);
        }
    }

    /// Logs a statement if `log_statement` covers it. EXECUTE counts as the statement that it runs.
    fn log_statement(&self, compiled: &CompiledStatement, setting: LogStatement) {
        let prepared = match &*compiled.parsed.statement {
            Statement::Execute { name, into: None, .. } => {
                self.statements.get(name).and_then(|it| it.compiled.as_ref())
            }
            _ => None,
        };
        let level = log_level(&prepared.map_or(&compiled.parsed, |prepared| &prepared.parsed).statement);
        if let Some(log) = self.statement_log.filter(|_| level <= setting) {
            log(self, &compiled.parsed.source.for_logs());
        }
    }

    /// Sets the function that logs statements for `log_statement`. It gets their text without constants.
    pub fn log_statements_with(&mut self, log: fn(&Session, &str)) {
        self.statement_log = Some(log);
    }

    /// Decides whether a new transaction is sampled for the placement advisor.
    pub(super) fn begin_trace(&self) {
        // A session without a process id is internal to the instance, and is not sampled.
        if self.identity.process_id > 0 {
            self.registry_entry().tracer.begin(&self.database.gateways().session_registry().traces);
        }
    }

    /// Records that the client has requested more rows of a suspended statement.
    pub fn resume_statement(&self, statement: &super::Prepared) {
        statement.compiled.iter().for_each(|compiled| self.begin_statement(compiled, true));
    }

    /// Records that the statement has returned or changed `rows` rows, or has failed. Returns a description of the
    /// statement if it took at least `slow`, or `log_min_duration_statement`.
    pub fn end_statement(&self, rows: Option<u64>, slow: Duration) -> Option<SlowStatement> {
        let slow = self.settings.enforced().log_duration.map_or(slow, |own| own.min(slow));
        self.registry_entry().activity().end_statement(rows, slow)
    }

    /// Records that the session is waiting for its client.
    pub fn set_idle(&self) {
        self.registry_entry().activity().set_idle(match self.status() {
            TransactionStatus::Idle => State::Idle,
            TransactionStatus::InBlock => State::InTransaction,
            TransactionStatus::Failed => State::Aborted,
        });
    }

    /// Records the client's address and name. Called at startup, and when `application_name` has changed.
    pub fn set_client_info(&self, endpoints: Option<Endpoints>) {
        let client = endpoints.map(|endpoints| self.identity.endpoints.get_or_init(|| endpoints).client);
        let (name, mut activity) = (self.application_name(), self.registry_entry().activity());
        (activity.client, activity.application_name) = (client.or(activity.client), name);
    }

    /// Records the encryption of the client's connection.
    pub fn set_tls(&self, tls: Option<TlsConnection>) {
        self.registry_entry().activity().tls = tls;
    }

    pub(super) fn count_transaction(&self, has_committed: bool) {
        self.registry_entry().tracer.end(has_committed, &self.database.gateways().session_registry().traces);
        let counters = &mut self.registry_entry().activity().database;
        *if has_committed { &mut counters.commits } else { &mut counters.rollbacks } += 1;
    }

    /// Sets the read-only settings that describe the instance. Must precede the first statement.
    pub fn describe_instance(&mut self, max_connections: usize, port: u16, offers_tls: bool) {
        self.settings.preset("max_connections", &max_connections.to_string());
        self.settings.preset("port", &port.to_string());
        self.settings.preset("ssl", if offers_tls { "on" } else { "off" });
    }

    /// The session's user, database and process id.
    pub fn user_database_pid(&self) -> (&str, &str, i32) {
        (&self.identity.user, &self.identity.database, self.identity.process_id)
    }

    /// A handle with which other threads read the session's activity.
    pub fn activity_handle(&self) -> ActivityHandle {
        ActivityHandle(Arc::downgrade(self.registry_entry()))
    }
}
