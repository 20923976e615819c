//! Records logins and their refusals in the audit log.

use std::net::SocketAddr;

use quorate_sql::audit::{AuditEntry, AuditEvent, AuditOutcome};
use quorate_sql::error::{Error, SqlState};

use crate::Gateway;

/// A client that has named its role.
pub(crate) struct LoginAttempt<'a> {
    pub user: &'a str,
    /// The database of a session. `None` for `quorate-admin` and the console.
    pub database: Option<&'a str>,
    pub client: SocketAddr,
}

impl Gateway {
    /// Records a login, with the process id of its session and its method of authentication.
    pub(crate) fn audit_login(&self, attempt: &LoginAttempt<'_>, pid: Option<i32>, method: &str) {
        let (config, &LoginAttempt { user, database, client }) = (self.config(), attempt);
        if let Some(log) = config.audit.as_ref().filter(|_| config.audits_logins) {
            let (event, user, client, detail) = (AuditEvent::Login, Some(user), Some(client), Some(method));
            log.record(&AuditEntry { event, user, client, database, pid, detail, ..AuditEntry::default() });
        }
    }

    pub(crate) fn audit_refusal(&self, &LoginAttempt { user, database, client }: &LoginAttempt<'_>, error: &Error) {
        // 57P03 concerns the instance's state, and clients poll it.
        let config = self.config();
        let Some(log) = config.audit.as_ref().filter(|_| error.code != SqlState::CANNOT_CONNECT_NOW) else { return };
        // An unknown name may be a password in the wrong field. It is also the default name of the database.
        let is_role = self.databases.roles().is_ok_and(|roles| roles.all.contains_key(user));
        // Other messages may quote the client's settings.
        let causes = [SqlState::INVALID_AUTHORIZATION_SPECIFICATION, SqlState::INVALID_PASSWORD];
        let is_shown = causes.contains(&error.code) || error.code == SqlState::TOO_MANY_CONNECTIONS;
        log.record(&AuditEntry {
            event: AuditEvent::Login,
            outcome: AuditOutcome::Denied,
            user: is_role.then_some(user),
            client: Some(client),
            database: database.filter(|name| is_role || *name != user),
            sqlstate: Some(error.code.as_str()),
            detail: (is_role && is_shown).then_some(&error.message),
            ..AuditEntry::default()
        });
    }
}
