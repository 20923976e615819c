//! Decides which statements may run inside a routine, and runs those that concern only the session.

use super::Invocation;
use crate::context::{EvalContext as _, SessionInfo as _};
use crate::error::{Error, SqlState};
use crate::exec::ddl::roles;
use crate::exec::ddl::scope::creates_temporary;
use crate::exec::statement::Outcome;
use crate::parse::ddl::Change;
use crate::parse::{Parsed, RoleStatement, SetScope, SetValue, Statement};
use crate::physical::statement::Body;
use crate::plan::Plan;
use crate::response::CommandTag;
use crate::settings::{check_privilege, needs_superuser, unknown_setting};

/// The name of a plan's command in messages.
pub(super) fn command(plan: &Plan) -> &'static str {
    match &plan.body {
        Body::Explain(_) => "EXPLAIN",
        Body::Select(_) if plan.effects.locks => "SELECT FOR UPDATE",
        Body::Utility(statement) => match &**statement {
            Statement::Ddl(ddl) => ddl.tag,
            Statement::SetDefault(set) => set.tag,
            Statement::Role(statement) => statement.tag,
            Statement::SetConstraints { .. } => "SET CONSTRAINTS",
            Statement::Reset(_) => "RESET",
            Statement::Show(_) => "SHOW",
            Statement::Call(_) => "CALL",
            Statement::Do(_) => "DO",
            Statement::Lock(_) => "LOCK TABLE",
            Statement::Listen(_) => "LISTEN",
            Statement::Unlisten(_) => "UNLISTEN",
            Statement::Notify { .. } => "NOTIFY",
            Statement::CloseCursor(_) => "CLOSE CURSOR",
            _ => "SET",
        },
        body => body.command(),
    }
}

fn needs_own_transaction(command: &str) -> Error {
    Error::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{command} cannot be executed from a function"))
        .with_hint("Run it as a statement of its own.")
}

/// Whether the statement itself writes or locks, unlike SET or CALL.
fn changes_or_locks_data(plan: &Plan) -> bool {
    let is_change = matches!(&plan.body, Body::Utility(it)
        if matches!(**it, Statement::Ddl(_) | Statement::SetDefault(_) | Statement::Lock(_) | Statement::Role(_)));
    is_change || plan.effects.writers > 0 || plan.effects.locks
}

impl Invocation<'_> {
    /// Refuses the kinds of statements that cannot run inside a routine.
    pub(super) fn check_allowed_in_routine(&self, parsed: &Parsed) -> Result<(), Error> {
        let refused = match &*parsed.statement {
            _ if !parsed.positions.as_of().is_empty() => "AS OF SYSTEM TIME",
            Statement::Ddl(ddl) if ddl.concurrently => {
                return Err(needs_own_transaction(&format!("{} CONCURRENTLY", ddl.tag)));
            }
            Statement::Ddl(ddl) if ddl.tag == "VACUUM" => return Err(needs_own_transaction(ddl.tag)),
            Statement::Vacuum(_) => return Err(needs_own_transaction("VACUUM")),
            Statement::ReindexAll { .. } => return Err(needs_own_transaction("REINDEX of a schema or database")),

            Statement::Database(_) => return Err(needs_own_transaction("a statement that manages databases")),
            Statement::CreateEpoch => return Err(needs_own_transaction("epoch_create()")),
            Statement::Ddl(ddl) if self.context.nesting.within_ddl => {
                let feature = format!("{} in a routine that another DDL statement calls", ddl.tag);
                return Err(Error::unsupported(feature, "Run the two statements one after the other."));
            }
            Statement::Lock(_) if self.context.nesting.is_historical => return Err(Error::read_only("LOCK TABLE")),
            Statement::Begin(..)
            | Statement::Commit { .. }
            | Statement::Rollback { .. }
            | Statement::PrepareTransaction
            | Statement::Savepoint(_)
            | Statement::Release(_)
            | Statement::RollbackTo(_)
            | Statement::SetSnapshot(_)
            | Statement::SetTransaction { .. } => "transaction control",
            Statement::Copy(_) => "COPY",
            Statement::Prepare { .. } | Statement::Execute { .. } | Statement::Deallocate(_) => "a prepared statement",
            Statement::Declare(_) | Statement::Fetch(_) => "the SQL form of DECLARE, FETCH or MOVE",
            Statement::Discard(_) => "DISCARD",
            Statement::Checkpoint => "CHECKPOINT",
            _ => return Ok(()),
        };
        Err(Error::unsupported(format!("{refused} inside a routine"), "Run it from the client."))
    }

    /// Refuses a plan that the routine's volatility or the database forbids.
    pub(super) fn check_allowed(&self, plan: &Plan) -> Result<(), Error> {
        let context = &self.context;
        if context.nesting.shares_snapshot && plan.effects.writes_or_locks() {
            let message = format!("{} is not allowed in a non-volatile function", command(plan));
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if context.nesting.in_non_volatile_routine && changes_or_locks_data(plan) {
            let message = format!("{} is not allowed in a routine that a non-volatile function calls", command(plan));
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Declare the calling function VOLATILE."));
        }
        let Body::Utility(statement) = &plan.body else { return Ok(()) };
        let changes_catalog = match &**statement {
            Statement::Ddl(ddl) => !matches!(ddl.change, Change::Analyze(_)),
            other => matches!(other, Statement::SetDefault(_)),
        };
        let mut databases =
            context.database.databases().filter(|_| changes_catalog).into_iter().flat_map(|it| it.list());
        if databases.any(|database| database.is_builtin && database.name == context.identity.database) {
            return Err(
                Error::read_only(command(plan)).with_hint("Create a database with CREATE DATABASE, and connect to it.")
            );
        }
        if let Statement::Ddl(ddl) = &**statement
            && creates_temporary(&ddl.change, context)?
        {
            context.session_state.set_has_temporary();
        }
        Ok(())
    }

    /// Stages a statement's role changes until the commit.
    pub(super) async fn change_roles(&mut self, statement: &RoleStatement) -> Result<Outcome, Error> {
        if self.context.nesting.shares_snapshot {
            let message = format!("{} is not allowed in a non-volatile function", statement.tag);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let (rights, catalog) = (self.context.rights()?, &self.context.catalog);
        roles::refuse_users_of_large_objects(&statement.change, &rights, catalog, self.transaction).await?;
        let (staged, notices) = roles::stage(statement, &self.context).await?;
        self.context.change_settings(|settings| {
            settings.stage_roles(staged);
            Ok(())
        })?;
        self.refresh();
        if let Some(definer) = &self.context.nesting.definer
            && let Some(staged) = self.context.settings.staged_roles()
        {
            let rights = definer.with_roles(staged.applied_to(&self.context.database.roles()).into());
            self.context.nesting.definer = Some(rights.into());
        }
        notices.into_iter().try_for_each(|notice| self.notice(notice.into()))?;
        Ok(Outcome::Done(CommandTag::plain(statement.tag)))
    }

    /// Runs a statement that concerns only the session; `None` for all others.
    pub(super) fn run_for_session(&self, statement: &Statement) -> Result<Option<Outcome>, Error> {
        let (context, coordination) = (&self.context, &self.context.session_state.coordination);
        let (result, tag) = match statement {
            Statement::Set { scope, name, value } => (self.set(*scope, name, value), "SET"),
            Statement::Reset(Some(name)) => (self.set(SetScope::Session, name, &SetValue::Default), "RESET"),
            Statement::Reset(None) => (context.change_settings(|settings| settings.reset(None)).map(drop), "RESET"),
            Statement::Listen(channel) => (coordination.listen(channel), "LISTEN"),
            Statement::Unlisten(channel) => {
                coordination.unlisten(channel.as_deref());
                (Ok(()), "UNLISTEN")
            }
            Statement::Notify { channel, payload } => (coordination.notify(channel, payload), "NOTIFY"),
            Statement::CloseCursor(name) => (self.routines().close_cursor(name), "CLOSE CURSOR"),
            Statement::Show(name) => {
                let rows = match name {
                    Some(name) => vec![vec![context.setting(name).ok_or_else(|| unknown_setting(name))?.into()]],
                    None => {
                        let all = context.settings.all().into_iter();
                        all.map(|(name, value, text)| vec![name.into(), value.into(), text.into()]).collect()
                    }
                };
                return Ok(Some(Outcome::Written(rows, CommandTag::plain("SHOW"))));
            }
            _ => return Ok(None),
        };
        result.map(|()| Some(Outcome::Done(CommandTag::plain(tag))))
    }

    fn set(&self, scope: SetScope, name: &str, value: &SetValue) -> Result<(), Error> {
        if needs_superuser(name, true) {
            check_privilege(name, &*self.context.rights()?)?;
        }
        self.context.refuse_identity_change(name)?;
        self.context.change_settings(|settings| settings.set(scope, name, value)).map(drop)
    }
}
