//! CREATE, DROP and ALTER DATABASE with PostgreSQL's privileges and errors, and a database's rules for new sessions.
//!
//! The management instances store the list of databases, so these statements are not transactional. The owner and the
//! privileges of a database are in its own catalog: a statement that changes them for another database runs in that
//! database.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_levels::Feature;

use super::Session;
use super::prepared::CompiledStatement;
use super::statement::{CommitMode, interrupt_error};
use super::streams::Execution;
use crate::cancel::interruptible;
use crate::catalog::{Acl, Rights, permission_denied};
use crate::collation;
use crate::databases::default_collation;
use crate::databases::{DatabaseInfo, Locale, Stemmers};
use crate::error::{Error, SqlState};
use crate::exec::statement::latest_catalog;
use crate::parse::database::{CreateDatabase, DatabaseAction, DatabaseStatement};
use crate::parse::ddl::Change;
use crate::parse::ddl::CommentTarget;
use crate::parse::privileges::{Grant, Objects, OwnerTarget};
use crate::parse::roles::RoleName;
use crate::parse::syntax::DeepCopy;
use crate::parse::{Parsed, Positions, Statement};
use crate::response::{CommandTag, Notice};
use crate::settings::{Isolation, Settings};
use crate::storage::databases::{DatabaseChange, DatabaseSessions, Databases, NewDatabase};

/// Other sessions get five seconds to leave a database, as in PostgreSQL: their clients may have just disconnected.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const DISCONNECT_POLL: Duration = Duration::from_millis(100);

fn find(databases: &dyn Databases, name: &str) -> Option<DatabaseInfo> {
    databases.list().into_iter().find(|database| database.name == name)
}

fn undefined_database(kind: &str, name: &str) -> Error {
    Error::new(SqlState::INVALID_CATALOG_NAME, format!("{kind} \"{name}\" does not exist"))
}

fn require_unused_name(databases: &dyn Databases, name: &str) -> Result<(), Error> {
    let Some(existing) = find(databases, name) else { return Ok(()) };
    let error = Error::new(SqlState::DUPLICATE_DATABASE, format!("database \"{name}\" already exists"));
    let hint = format!("It is built in and read-only. To replace it: quorate-admin dbCreate {name}");
    Err(if existing.is_builtin { error.with_hint(hint) } else { error })
}

/// Whether the user owns the database. Reads the current owner from the database's catalog, unless the user is a
/// superuser.
async fn owns(databases: &dyn Databases, database: &DatabaseInfo, rights: &Rights) -> Result<bool, Error> {
    if rights.is_superuser || database.is_builtin {
        return Ok(rights.is_superuser);
    }
    let catalog = latest_catalog(&*databases.open(&database.name)?).await?;
    Ok(rights.owns(&catalog.acl().database))
}

/// The locale of a new database. A copy must keep its template's locale, because the copied indexes depend on it.
fn locale_of(create: &CreateDatabase, template: &DatabaseInfo) -> Result<Locale, Error> {
    let choose = |what: &str, written: &Option<String>, inherited: &String| match written {
        Some(written) if !template.is_builtin && !is_same_locale(written, inherited) => {
            let message = format!(
                "new {what} ({written}) is incompatible with the {what} of the template database ({inherited})"
            );
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint(format!("Use the same {what} as in the template database, or use template0 as template.")))
        }
        _ => Ok(written.as_ref().unwrap_or(inherited).clone()),
    };
    let invalid = |message: &str| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let (collate, inherited) = (choose("collation", &create.collate, &template.locale.collate)?, &template.locale);
    let icu = match (create.uses_icu.unwrap_or(inherited.icu.is_some()), &create.icu_locale) {
        (true, Some(written)) => Some(written.split('.').next().unwrap_or(written).replace('_', "-")),
        (true, None) => Some(inherited.icu.clone().ok_or_else(|| invalid("ICU locale must be specified"))?),
        (false, Some(_)) => {
            let message = "ICU locale cannot be specified unless locale provider is ICU";
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        (false, None) => None,
    };
    let ctype = choose("LC_CTYPE", &create.ctype, &inherited.ctype)?;
    if !template.is_builtin {
        let [written, of_template] = [&icu, &inherited.icu].map(|icu| icu.clone().unwrap_or_else(|| "none".to_owned()));
        choose("ICU locale", &Some(written), &of_template)?;
        choose("STEMMERS", &create.stemmers.map(|it| it.to_string()), &inherited.stemmers.number().to_string())?;
        return Ok(Locale { collate, ctype, ..inherited.clone() });
    }
    let collation = default_collation(Some(&collate), icu.as_deref());
    let hint = "Use a language tag such as en-US for ICU_LOCALE, or a name such as en_US.UTF-8 for LC_COLLATE.";
    collation.as_deref().map(collation::require_icu_collation).transpose().map_err(|error| error.with_hint(hint))?;
    let collation_version = collation.map(|_| collation::VERSION.to_owned());
    Ok(Locale { collate, ctype, icu, collation_version, stemmers: Stemmers::of(create.stemmers) })
}

fn is_same_locale(one: &str, other: &str) -> bool {
    let simplify = |name: &str| name.to_lowercase().replace('-', "").replace("posix", "c");
    simplify(one) == simplify(other)
}

/// The database whose owner, privileges or default settings a statement changes, with the statement's tag.
pub(super) fn target_of(statement: &Statement) -> Option<(&str, &'static str)> {
    match statement {
        Statement::SetDefault(set) => Some((set.database.as_deref()?, set.tag)),
        Statement::Ddl(ddl) => match &ddl.change {
            Change::Grant(Grant { on: Objects::Database(name), .. })
            | Change::Owner(OwnerTarget::Database(name), _)
            | Change::Comment(CommentTarget::Database(name), _) => Some((name, ddl.tag)),
            _ => None,
        },
        _ => None,
    }
}

impl Session {
    /// Applies the database's ALLOW_CONNECTIONS (55000), CONNECTION LIMIT (53300) and locale to a new session.
    pub(super) async fn enter_database(&mut self, is_superuser: bool) -> Result<(), Error> {
        let (Some(databases), name) = (self.database.databases(), &self.identity.database) else { return Ok(()) };
        let own = find(&*databases, name).ok_or_else(|| undefined_database("database", name))?;
        if !own.allows_connections {
            let message = format!("database \"{name}\" is not currently accepting connections");
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        if let Some(limit) = own.connection_limit.filter(|_| !is_superuser)
            && other_sessions(&*databases, name, self.identity.process_id).await.sessions.len() >= limit as usize
        {
            let message = format!("too many connections for database \"{name}\"");
            return Err(Error::new(SqlState::TOO_MANY_CONNECTIONS, message));
        }
        if self.database.has_ordered_sequences() {
            self.settings.preset("quorate.sequences", "ordered");
        }
        if self.database.has_auto_placement() {
            self.settings.preset("quorate.placement", "auto");
        }
        if own.locale != Locale::default() {
            self.settings.preset("lc_collate", &own.locale.collate);
            self.settings.preset("lc_ctype", &own.locale.ctype);
            self.settings.preset("quorate.stemmers", &own.locale.stemmers.number().to_string());
        }
        Ok(())
    }

    /// If the statement changes another database's catalog, runs it in that database. Refuses to change the catalog of
    /// a built-in database. `None` for all other statements.
    pub(super) async fn redirect_catalog_change(
        &mut self,
        statement: &Statement,
        positions: &Arc<Positions>,
    ) -> Option<Result<Execution, Error>> {
        let (databases, own) = (self.database.databases()?, self.identity.database.as_str());
        let (name, tag) = match (target_of(statement), statement) {
            (Some(target), _) => target,
            (None, Statement::SetDefault(set)) => (own, set.tag),
            (None, Statement::Ddl(ddl)) if !matches!(ddl.change, Change::Analyze(_)) => (own, ddl.tag),
            (None, _) => return None,
        };
        if find(&*databases, name)?.is_builtin {
            let message = format!("cannot execute {tag} in the built-in database \"{name}\", which is read-only");
            let hint = "Create a database with CREATE DATABASE, and connect to it.";
            return Some(Err(Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, message).with_hint(hint)));
        }
        if name == own {
            return None;
        }
        if let Err(error) = self.refuse_in_block(&format!("{tag} for another database")) {
            return Some(Err(error));
        }
        let (name, parsed) = (name.to_owned(), Parsed::inner(Arc::new(statement.deep_copy()), positions.clone()));
        Some(self.run_in_database(&*databases, name, parsed).await)
    }

    /// Runs a statement in a transaction of its own in another database, with this session's role and settings.
    async fn run_in_database(
        &mut self,
        databases: &dyn Databases,
        name: String,
        parsed: Parsed,
    ) -> Result<Execution, Error> {
        self.store_staged_roles().await?;
        self.audit_as_immediate();
        let mut other =
            Session::new(databases.open(&name)?, self.identity.user.clone(), name, self.environment.clone())?;
        self.identity.authenticated_role.get().into_iter().for_each(|oid| other.authenticated_as(*oid));
        (other.settings, other.cancel) = (self.settings.clone(), self.cancel.clone());
        let result =
            other.run_planned(&Arc::new(CompiledStatement::new(parsed, &[])), Vec::new(), CommitMode::Commit).await;
        other.close().await;
        result
    }

    /// CREATE, DROP and ALTER DATABASE.
    pub(super) async fn manage_database(&mut self, statement: &DatabaseStatement) -> Result<CommandTag, Error> {
        let (DatabaseStatement { name, action }, tag) = (statement, statement.tag());
        let databases = self.check_database_statement(statement)?;
        let (databases, rights) = (&*databases, self.rights()?);
        self.audit_as_immediate();
        match (action, find(databases, name)) {
            (DatabaseAction::Create(create), _) => self.create_database(databases, name, create, &rights).await?,
            (DatabaseAction::Drop { if_exists: true, .. }, None) => {
                let message = format!("database \"{name}\" does not exist, skipping").into();
                self.notices.push(Notice { severity: "NOTICE", code: "00000", message, hint: None });
            }
            (_, None) => return Err(undefined_database("database", name)),
            (_, Some(database)) if !owns(databases, &database, &rights).await? => {
                rights.require_owner(&Acl::default(), "database", name)?;
            }
            (DatabaseAction::Drop { force, .. }, Some(database)) => {
                self.drop_database(databases, &database, *force, &rights).await?;
            }
            (DatabaseAction::Rename(to), Some(database)) => {
                self.rename_database(databases, &database, to, &rights).await?;
            }
            (DatabaseAction::Alter(options), Some(database)) => {
                if options.allows_connections == Some(false) && *name == self.identity.database {
                    let message = "cannot disallow connections for current database";
                    return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                databases.change(&database, DatabaseChange::Options(*options), &self.identity.user).await?;
            }
        }
        Ok(CommandTag::plain(tag))
    }

    fn check_database_statement(&self, statement: &DatabaseStatement) -> Result<Arc<dyn Databases>, Error> {
        let (tag, level) = (statement.tag(), self.database.feature_level());
        let options = match &statement.action {
            DatabaseAction::Create(create) => Some(&create.options),
            DatabaseAction::Alter(options) => Some(options),
            DatabaseAction::Drop { .. } | DatabaseAction::Rename(_) => None,
        };
        // Newer options need a higher feature level. A management instance of an earlier release would ignore such an
        // option, and so could apply a command that the other management instances refuse.
        let (feature, needed) = match options {
            Some(it) if it.has_ordered_sequences.is_some() => {
                ("the option SEQUENCES", Feature::OrderedSequences.level())
            }
            Some(it) if it.has_auto_placement.is_some() => ("the option PLACEMENT", Feature::HomePlacement.level()),
            _ => (tag, Feature::SqlDatabases.level()),
        };
        if level < needed {
            let message = format!(
                "{feature} needs feature level {needed}, and this grid works at level {level} until its upgrade \
                 is finalized"
            );
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("quorate-admin gridUpgrade"));
        }
        self.refuse_in_block(tag)?;
        // The statements of one query or pipeline are an implicit block.
        let is_alone = !self.in_implicit_block && self.open.as_ref().is_none_or(|open| open.statement_count == 0);
        if !is_alone && matches!(statement.action, DatabaseAction::Create(_) | DatabaseAction::Drop { .. }) {
            let message = format!("{tag} cannot run inside a transaction block");
            return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        }
        if self.settings.read_only() {
            return Err(Error::read_only(tag));
        }
        self.database.databases().ok_or_else(|| Error::unsupported(format_args!("{tag} outside a grid"), ""))
    }

    async fn create_database(
        &mut self,
        databases: &dyn Databases,
        name: &str,
        create: &CreateDatabase,
        rights: &Rights,
    ) -> Result<(), Error> {
        if !rights.creates_databases() {
            return Err(permission_denied("permission denied to create database"));
        }
        let owner = rights.as_owner(create.owner.as_ref().unwrap_or(&RoleName::Current))?;
        let source = create.template.as_deref().unwrap_or("template1");
        let template = find(databases, source).ok_or_else(|| undefined_database("template database", source))?;
        // A user-created template1 replaces the built-in one, so every role may copy it too.
        let is_public = template.is_template || source == "template1";
        if !is_public && !owns(databases, &template, rights).await? {
            return Err(permission_denied(format!("permission denied to copy database \"{source}\"")));
        }
        let info = DatabaseInfo {
            locale: locale_of(create, &template)?,
            connection_limit: create.options.connection_limit.and_then(|limit| limit.try_into().ok()),
            is_template: create.options.is_template.unwrap_or(false),
            allows_connections: create.options.allows_connections.unwrap_or(true),
            ..DatabaseInfo::new(0, name)
        };
        if info.locale.collation_version.is_some() && self.database.feature_level() < Feature::Collations.level() {
            let message = format!("a default collation needs feature level {}", Feature::Collations.level());
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_hint("Finalize the upgrade with quorate-admin gridUpgrade -finalize, or use LOCALE 'C.UTF-8'."));
        }
        let needed = Feature::NewerStemmers.level();
        if info.locale.stemmers != Stemmers::default() && self.database.feature_level() < needed {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("STEMMERS 18 needs feature level {needed}"),
            )
            .with_hint("Finalize the upgrade with quorate-admin gridUpgrade -finalize."));
        }
        require_unused_name(databases, name)?;
        if !template.is_builtin {
            self.await_no_sessions(databases, "source database", source).await?;
        }
        let template = (!template.is_builtin).then_some(template.oid);
        let (isolation, has_ordered_sequences) =
            (self.database_isolation().await?, create.options.has_ordered_sequences);
        let has_auto_placement = create.options.has_auto_placement;
        let new = NewDatabase { info, owner, template, isolation, has_ordered_sequences, has_auto_placement };
        let (cancel, mut deadline) = (self.cancel.clone(), self.deadline());
        let interrupt = async move {
            let never = pin!(std::future::pending::<!>());
            let Err(interrupt) = interruptible(&cancel, deadline.as_mut(), None, never).await;
            interrupt_error(interrupt)
        };
        databases.create(new, &self.identity.user, Box::pin(interrupt)).await
    }

    /// The isolation level that sessions of this database begin with, ignoring the settings of roles and clients.
    async fn database_isolation(&mut self) -> Result<Isolation, Error> {
        // No role has the empty name.
        let defaults = self.state.coordination.defaults("").await;
        Ok(Settings::new(&self.identity.user, &defaults)?.snapshot().isolation())
    }

    async fn drop_database(
        &mut self,
        databases: &dyn Databases,
        database: &DatabaseInfo,
        force: bool,
        rights: &Rights,
    ) -> Result<(), Error> {
        if database.is_template {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, "cannot drop a template database"));
        }
        if database.name == self.identity.database {
            return Err(Error::new(SqlState::OBJECT_IN_USE, "cannot drop the currently open database"));
        }
        if force {
            // An unreachable instance may have a session that only a superuser may terminate.
            let may_terminate_all = |found: &DatabaseSessions| {
                found.sessions.iter().try_for_each(|(_, user)| require_may_terminate(rights, user))?;
                Ok(found.unreachable.is_none() || rights.is_superuser)
            };
            self.await_sessions(databases, "database", &database.name, may_terminate_all).await?;
        } else if !database.is_builtin {
            self.await_no_sessions(databases, "database", &database.name).await?;
        }
        databases.change(database, DatabaseChange::Drop, &self.identity.user).await
    }

    async fn rename_database(
        &mut self,
        databases: &dyn Databases,
        database: &DatabaseInfo,
        to: &str,
        rights: &Rights,
    ) -> Result<(), Error> {
        if !rights.creates_databases() {
            return Err(permission_denied("permission denied to rename database"));
        }
        require_unused_name(databases, to)?;
        if database.name == self.identity.database {
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "current database cannot be renamed"));
        }
        if !database.is_builtin {
            self.await_no_sessions(databases, "database", &database.name).await?;
        }
        databases.change(database, DatabaseChange::Rename(to.to_owned()), &self.identity.user).await
    }

    /// Waits for the other sessions to end. Fails with 55006 if, after [`DISCONNECT_TIMEOUT`], one remains or an
    /// instance is unreachable.
    async fn await_no_sessions(&mut self, databases: &dyn Databases, kind: &str, name: &str) -> Result<(), Error> {
        let are_none = |found: &DatabaseSessions| Ok(found.sessions.is_empty() && found.unreachable.is_none());
        self.await_sessions(databases, kind, name, are_none).await
    }

    /// Fails with 55006 unless the database's other sessions are `acceptable` within [`DISCONNECT_TIMEOUT`].
    async fn await_sessions(
        &mut self,
        databases: &dyn Databases,
        kind: &str,
        name: &str,
        acceptable: impl Fn(&DatabaseSessions) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let (timer, mut deadline) = (self.environment.timer.clone(), self.deadline());
        let began = std::time::Instant::now();
        loop {
            let found = other_sessions(databases, name, self.identity.process_id).await;
            if acceptable(&found)? {
                return Ok(());
            }
            let detail = match (&found.unreachable, found.sessions.len()) {
                (Some(instance), _) => format!("Instance {instance} does not answer, and may have sessions."),
                (None, 1) => "There is 1 other session using the database.".to_owned(),
                (None, count) => format!("There are {count} other sessions using the database."),
            };
            if began.elapsed() >= DISCONNECT_TIMEOUT {
                let message = format!("{kind} \"{name}\" is being accessed by other users");
                return Err(Error::new(SqlState::OBJECT_IN_USE, message).with_detail(detail));
            }
            let pause = pin!(timer.sleep(DISCONNECT_POLL));
            interruptible(&self.cancel, deadline.as_mut(), None, pause).await.map_err(interrupt_error)?;
        }
    }
}

/// The sessions of a database, except for the one with the process id `own`.
async fn other_sessions(databases: &dyn Databases, name: &str, own: i32) -> DatabaseSessions {
    let mut found = databases.sessions(name).await;
    found.sessions.retain(|(process_id, _)| *process_id != own);
    found
}

/// Fails with 42501 unless `pg_terminate_backend` would be allowed on a session of `user`.
fn require_may_terminate(rights: &Rights, user: &str) -> Result<(), Error> {
    if rights.is_superuser {
        Ok(())
    } else if rights.for_role(user).is_ok_and(|other| other.is_superuser) {
        Err(permission_denied("must be a superuser to terminate superuser process"))
    } else if rights.inherited.contains(user) {
        Ok(())
    } else {
        Err(permission_denied("must be a member of the role whose process is being terminated"))
    }
}
