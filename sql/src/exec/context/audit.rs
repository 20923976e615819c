//! Records a session's DDL, grants and role changes in the audit log.
//!
//! A statement gets one entry before it runs and one with its outcome. The first is on disk before the change can take
//! effect, so a crash may lose an outcome but never hides a change. If the transaction stays open after the statement,
//! the outcome is marked as pending, and the transaction's end gets an entry too.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use super::Identity;
use crate::audit::{AuditEntry, AuditEvent, AuditLog, AuditOutcome};
use crate::error::{Error, SqlState};
use crate::parse::ddl::Change;
use crate::parse::{Parsed, Statement};

/// A statement whose outcome is yet to be recorded.
pub(crate) struct AuditedStatement {
    event: AuditEvent,
    command: &'static str,
    text: String,
    role: Option<String>,
    /// No rollback undoes the statement.
    pub(crate) is_immediate: bool,
}

/// A session's connection to the audit log. Internal sessions have none.
#[derive(Default)]
pub(crate) struct SessionAudit {
    target: OnceLock<(Arc<dyn AuditLog>, Arc<Identity>)>,
    /// An entry may not be on disk yet.
    needs_sync: AtomicBool,
    /// The open transaction has a recorded statement.
    awaits_end: AtomicBool,
    /// How many of those statements no `ROLLBACK TO` has undone.
    pending: AtomicUsize,
}

/// The event and the tag of a statement that is always recorded.
pub(crate) fn audited_as(statement: &Statement) -> Option<(AuditEvent, &'static str)> {
    Some(match statement {
        Statement::Ddl(ddl) if matches!(ddl.change, Change::Analyze(_)) => return None,
        Statement::Ddl(ddl) if matches!(ddl.change, Change::Grant(_)) || ddl.tag == "ALTER DEFAULT PRIVILEGES" => {
            (AuditEvent::Grant, ddl.tag)
        }
        Statement::Ddl(ddl) => (AuditEvent::Ddl, ddl.tag),
        Statement::Role(role) => (AuditEvent::Role, role.tag),
        Statement::SetDefault(set) if set.tag == "ALTER ROLE" => (AuditEvent::Role, set.tag),
        Statement::SetDefault(set) => (AuditEvent::Ddl, set.tag),
        Statement::Database(database) => (AuditEvent::Ddl, database.tag()),
        Statement::ReindexAll { .. } => (AuditEvent::Ddl, "REINDEX"),
        Statement::Execute { into: Some(_), .. } => (AuditEvent::Ddl, "CREATE TABLE AS"),
        Statement::Explain(explain) if explain.options.analyze => return audited_as(&explain.statement),
        _ => return None,
    })
}

impl SessionAudit {
    pub(crate) fn connect(&self, log: Arc<dyn AuditLog>, identity: Arc<Identity>) {
        self.target.get_or_init(|| (log, identity));
    }

    /// Adds the session's identity and the `error` to an entry, and records it.
    fn record(&self, entry: AuditEntry<'_>, error: Option<&Error>) {
        let Some((log, identity)) = self.target.get() else { return };
        let outcome = match error.map(|error| error.code) {
            None => entry.outcome,
            Some(SqlState::INSUFFICIENT_PRIVILEGE) => AuditOutcome::Denied,
            Some(SqlState::STATEMENT_COMPLETION_UNKNOWN) => AuditOutcome::Unknown,
            Some(_) => AuditOutcome::Failed,
        };
        // Other messages may quote a constant or a row.
        let denial = error.filter(|error| outcome == AuditOutcome::Denied && !error.is_raised);
        log.record(&AuditEntry {
            outcome,
            user: Some(&identity.user),
            role: entry.role.filter(|role| *role != identity.user),
            client: identity.endpoints.get().map(|endpoints| endpoints.client),
            database: Some(&identity.database),
            pid: Some(identity.process_id),
            sqlstate: error.map(|error| error.code.as_str()),
            detail: denial.map(|error| &*error.message),
            ..entry
        });
    }

    fn record_statement(
        &self,
        statement: &AuditedStatement,
        outcome: AuditOutcome,
        pending: bool,
        error: Option<&Error>,
    ) {
        let AuditedStatement { event, command, text, role, .. } = statement;
        let (command, statement, role) = (Some(*command), Some(&**text), role.as_deref());
        let entry = AuditEntry { event: *event, outcome, pending, command, statement, role, ..AuditEntry::default() };
        self.record(entry, error);
    }

    /// Records a statement that is about to run as `role`, if it is of a recorded kind.
    pub(crate) fn begin(
        &self,
        parsed: &Parsed,
        role: impl FnOnce() -> Option<String>,
    ) -> Option<Box<AuditedStatement>> {
        let (event, command) = audited_as(&parsed.statement).filter(|_| self.target.get().is_some())?;
        let statement =
            AuditedStatement { event, command, text: parsed.source.for_logs(), role: role(), is_immediate: false };
        self.record_statement(&statement, AuditOutcome::Asked, false, None);
        self.needs_sync.store(true, Relaxed);
        Some(Box::new(statement))
    }

    /// Records a statement's outcome, and whether that still depends on its transaction.
    pub(crate) fn end(&self, statement: &AuditedStatement, error: Option<&Error>, is_in_transaction: bool) {
        let is_pending = is_in_transaction && !statement.is_immediate && error.is_none();
        self.record_statement(statement, AuditOutcome::Accepted, is_pending, error);
        self.awaits_end.fetch_or(is_pending, Relaxed);
        self.pending.fetch_add(usize::from(is_pending), Relaxed);
    }

    /// Records that any other statement lacks a privilege.
    pub(crate) fn deny(&self, statement: Option<&str>, role: Option<&str>, error: &Error) {
        self.record(AuditEntry { statement, role, ..AuditEntry::default() }, Some(error));
    }

    pub(crate) fn needs_sync(&self) -> bool {
        self.needs_sync.load(Relaxed)
    }

    /// Must precede a commit, and a change that needs none.
    pub(crate) async fn sync(&self) {
        if let Some((log, _)) = self.target.get().filter(|_| self.needs_sync.swap(false, Relaxed)) {
            log.sync().await;
        }
    }

    fn record_transaction(&self, command: &'static str, undone: Option<usize>, error: Option<&Error>) {
        let (event, command) = (AuditEvent::Transaction, Some(command));
        self.record(AuditEntry { event, command, undone, ..AuditEntry::default() }, error);
    }

    /// Records that the pending role statements were stored ahead of their transaction's commit.
    pub(crate) fn commit_roles(&self, error: Option<&Error>) {
        self.record_transaction("COMMIT ROLES", None, error);
    }

    /// The state that a savepoint keeps for [`SessionAudit::roll_back_to`].
    pub(crate) fn mark(&self) -> usize {
        self.pending.load(Relaxed)
    }

    /// Records `ROLLBACK TO`, if it undoes a recorded statement.
    pub(crate) fn roll_back_to(&self, mark: usize) {
        let undone = self.pending.fetch_min(mark, Relaxed).saturating_sub(mark);
        if undone > 0 {
            self.record_transaction("ROLLBACK TO", Some(undone), None);
        }
    }

    /// Records the end of the transaction, if it has a recorded statement.
    pub(crate) fn end_transaction(&self, has_committed: bool, error: Option<&Error>) {
        if self.awaits_end.load(Relaxed) {
            self.record_transaction(if has_committed { "COMMIT" } else { "ROLLBACK" }, None, error);
            self.awaits_end.store(false, Relaxed);
            self.pending.store(0, Relaxed);
        }
    }
}
