//! Connects a session's top-level statements to the audit log. The gateway reports their outcomes, because only it sees
//! every error.

use std::sync::Arc;

use super::Session;
use super::databases::target_of;
use super::transaction::Block;
use crate::audit::AuditLog;
use crate::error::{Error, SqlState};
use crate::parse::{Parsed, Statement};

impl Session {
    /// Makes the session record its DDL, grants, role changes and missing privileges.
    pub fn audit_to(&self, log: Arc<dyn AuditLog>) {
        self.state.audit.connect(log, self.identity.clone());
    }

    fn current_role(&self) -> Option<String> {
        self.rights().ok().map(|rights| rights.user.clone())
    }

    /// Records a statement before it runs. Returns whether the log must be synced now, because the statement may take
    /// effect without a commit of this session.
    pub(super) fn begin_audit(&mut self, parsed: &Parsed) -> bool {
        self.audited = self.state.audit.begin(parsed, || self.current_role());
        let statement = &*parsed.statement;
        self.audited.is_some()
            && (matches!(statement, Statement::Role(_) | Statement::Database(_) | Statement::SetDefault(_))
                || target_of(statement).is_some())
    }

    /// Notes that the running statement takes effect by itself, whatever becomes of the transaction.
    pub(super) fn audit_as_immediate(&mut self) {
        if let Some(statement) = &mut self.audited {
            statement.is_immediate = true;
        }
    }

    /// Records the outcome of a message or statement. For an error, it must precede [`Session::end_statement`].
    pub fn audit_outcome(&mut self, error: Option<&Error>) {
        if let Some(statement) = self.audited.take() {
            self.state.audit.end(&statement, error, self.block != Block::None || self.open.is_some());
        } else if let Some(error) = error.filter(|error| error.code == SqlState::INSUFFICIENT_PRIVILEGE) {
            let running = self.state.coordination.registry_entry.activity().running();
            let text = running.map(|source| source.for_logs());
            // The error has already ended the transaction, and with it SET LOCAL ROLE.
            let rights = self.identity.last_rights();
            self.state.audit.deny(text.as_deref(), rights.as_ref().map(|rights| &*rights.user), error);
        }
    }
}
