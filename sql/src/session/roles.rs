//! A session's role and privileges, and the statements that change the grid's roles.
//!
//! Roles are stored by the management instances, not in a database. A transaction block stores its role changes just
//! before it commits.

use std::sync::Arc;

use super::Session;
use super::transaction::Block;
use crate::catalog::Rights;
use crate::catalog::StagedRoles;
use crate::error::Error;
use crate::exec::ddl::roles;
use crate::exec::statement::{latest_catalog, redact_error};
use crate::parse::RoleStatement;
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::roles::RoleChange;
use crate::response::CommandTag;
use crate::storage::with_retries;

impl Session {
    /// Records that the client has authenticated as the role with this OID. Must precede [`Session::start`].
    pub fn authenticated_as(&mut self, oid: u32) {
        let is_first = self.identity.authenticated_role.set(oid).is_ok();
        assert!(is_first, "a session is authenticated once");
    }

    /// Records how the client was authenticated, for `SYSTEM_USER`.
    pub fn set_system_user(&mut self, method_and_identity: String) {
        self.identity.system_user.get_or_init(|| method_and_identity);
    }

    pub(super) fn rights(&self) -> Result<Arc<Rights>, Error> {
        self.identity.current_rights(&*self.database, &self.settings.snapshot())
    }

    /// Fails with 42501 unless the user may connect to the database. Returns whether the user is a superuser.
    pub(super) async fn check_connect_privilege(&mut self) -> Result<bool, Error> {
        let rights = self.identity.rights(&*self.database, None)?;
        if !rights.is_superuser {
            let (catalog, name) = (latest_catalog(&*self.database).await?, &self.identity.database);
            rights.require(&catalog.acl().database, Privileges::CONNECT, ObjectKind::Database, name)?;
        }
        Ok(rights.is_superuser)
    }

    /// Removes the row values from a constraint violation error if the user may not read their table.
    pub fn redact_error(&self, error: &mut Error) {
        redact_error(error, &self.cached_catalog(), self.identity.last_rights().as_deref());
    }

    /// CREATE, ALTER and DROP ROLE, GRANT and REVOKE of roles. Outside a block, they take effect at once.
    pub(super) async fn change_roles(&mut self, statement: &RoleStatement) -> Result<CommandTag, Error> {
        let catalog = match statement.change {
            RoleChange::Drop { .. } => self.current_catalog().await?,
            _ => self.cached_catalog(),
        };
        let context = self.session_context().for_statement(&catalog, self.now());
        let notices = if self.block == Block::None && context.settings.staged_roles().is_none() {
            let attempt = || async {
                let (staged, notices) = roles::stage(statement, &context).await?;
                roles::store(&staged, &*context.database, &context.identity.user).await.map(|()| notices)
            };
            with_retries(attempt).await?
        } else {
            let (staged, notices) = roles::stage(statement, &context).await?;
            self.settings.stage_roles(staged);
            notices
        };
        self.notices.extend(notices);
        Ok(CommandTag::plain(statement.tag))
    }

    /// Undoes stored changes of roles whose transaction has failed to commit.
    pub(super) async fn undo_roles(&mut self, staged: &StagedRoles) {
        let reverse = staged.reversed(&self.database.roles());
        if roles::store(&reverse, &*self.database, &self.identity.user).await.is_err() {
            self.warn("01000", "the transaction's changes of roles could not be undone, and remain in effect");
        }
    }
}
