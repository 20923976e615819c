//! A session's role and privileges, and the statements that change the grid's roles.
//!
//! Roles are stored by the management instances, not in a database. A transaction block stores its role changes just
//! before it commits.

use std::sync::Arc;

use super::Session;
use super::transaction::Block;
use crate::catalog::{Catalog, Rights, StagedRoles, large_objects};
use crate::error::{Error, SqlState};
use crate::exec::ddl::roles;
use crate::exec::statement::{latest_catalog, redact_error};
use crate::parse::RoleStatement;
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::roles::RoleChange;
use crate::response::CommandTag;
use crate::storage::{TransactionOptions, current_catalog, with_retries};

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

    /// Fails with 42501 unless the user may connect to the database. Returns the user's rights.
    pub(super) async fn check_connect_privilege(&mut self) -> Result<Arc<Rights>, Error> {
        let rights = self.identity.rights(&*self.database, None)?;
        if !rights.is_superuser {
            let (catalog, name) = (latest_catalog(&*self.database).await?, &self.identity.database);
            rights.require(&catalog.acl().database, Privileges::CONNECT, ObjectKind::Database, name)?;
        }
        Ok(rights)
    }

    /// Fails with 53300 if the user has reached its CONNECTION LIMIT. A gateway lists a session before this check, so
    /// concurrent logins may all be refused, but never exceed the limit together. Sessions on unreachable instances are
    /// not counted, so the limit can be exceeded during a partition.
    pub(super) async fn check_role_limit(&mut self, rights: &Rights) -> Result<(), Error> {
        let (user, own) = (&self.identity.user, self.identity.process_id);
        let limit = rights.roles.all.get(user).and_then(|role| role.connection_limit).filter(|_| !rights.is_superuser);
        let Some((limit, databases)) = limit.zip(self.database.databases()) else { return Ok(()) };
        if databases.sessions_of_role(user).await.into_iter().filter(|other| *other != own).count() < limit as usize {
            return Ok(());
        }
        Err(Error::new(SqlState::TOO_MANY_CONNECTIONS, format!("too many connections for role \"{user}\""))
            .with_hint("End some of its sessions, or raise the limit with ALTER ROLE ... CONNECTION LIMIT."))
    }

    /// Removes the row values from a constraint violation error if the user may not read their table.
    pub fn redact_error(&self, error: &mut Error) {
        redact_error(error, &self.cached_catalog(), self.identity.last_rights().as_deref());
    }

    /// CREATE, ALTER and DROP ROLE, GRANT and REVOKE of roles. Outside a block, they take effect at once, except
    /// for ALTER ROLE … SET in a transaction with other statements.
    pub(super) async fn change_roles(&mut self, statement: &RoleStatement) -> Result<CommandTag, Error> {
        let catalog = match statement.change {
            RoleChange::Drop { .. } => {
                let catalog = self.current_catalog().await?;
                self.refuse_users_of_large_objects(&statement.change, &catalog).await?;
                catalog
            }
            _ => self.cached_catalog(),
        };
        let is_alone = !self.in_implicit_block && self.open.as_ref().is_none_or(|open| open.statement_count == 0);
        // A default for all databases is rolled back with its transaction, like one for a single database.
        let is_deferred = self.block == Block::None && !is_alone && matches!(statement.change, RoleChange::Setting(..));
        if is_deferred {
            self.open_for_session_change()?;
        }
        let context = self.session_context().for_statement(&catalog, self.now());
        let notices = if self.block == Block::None && !is_deferred && context.settings.staged_roles().is_none() {
            self.audit_as_immediate();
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

    async fn refuse_users_of_large_objects(&mut self, change: &RoleChange, catalog: &Catalog) -> Result<(), Error> {
        if catalog.schema(large_objects::SCHEMA).is_none() {
            return Ok(());
        }
        let rights = self.rights()?;
        // The block may have deleted or reassigned the role's objects.
        if let Some(open) = self.open.as_mut().filter(|open| open.transaction.has_written()) {
            return roles::refuse_users_of_large_objects(change, &rights, catalog, &mut *open.transaction).await;
        }
        let database = &*self.database;
        with_retries(|| async {
            let mut own = database.begin(&TransactionOptions { read_only: true, ..Default::default() })?;
            let catalog = current_catalog(&mut *own).await?;
            roles::refuse_users_of_large_objects(change, &rights, &catalog, &mut *own).await
        })
        .await
    }

    /// Stores the staged changes of roles ahead of the commit, for a statement that commits by itself and may use them.
    pub(super) async fn store_staged_roles(&mut self) -> Result<(), Error> {
        let Some(staged) = self.settings.take_staged_roles() else { return Ok(()) };
        let stored = roles::store(&staged, &*self.database, &self.identity.user).await;
        self.state.audit.commit_roles(stored.as_ref().err());
        stored
    }

    /// Undoes stored changes of roles whose transaction has failed to commit.
    pub(super) async fn undo_roles(&mut self, staged: &StagedRoles) {
        let reverse = staged.reversed(&self.database.roles());
        if roles::store(&reverse, &*self.database, &self.identity.user).await.is_err() {
            self.warn("01000", "the transaction's changes of roles could not be undone, and remain in effect");
        }
    }
}
