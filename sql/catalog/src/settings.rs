//! Session settings: what SET, RESET and SHOW know.
//!
//! A change is part of its transaction: rolled back with it, and ended with it if it was SET LOCAL. Names without a dot must be known; names with
//! one are kept for the application. Settings of PostgreSQL that change nothing here are accepted and remembered, so that drivers and
//! tools which set them at their start work.

mod definitions;
mod info;
mod server;
mod shared;
mod units;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::catalog::StagedRoles;
use crate::error::{Error, SqlState};
use crate::format::{Charset, FormatSettings};
use crate::parse::{MAX_NAME_BYTES, SetScope, SetValue, TransactionModes};

use definitions::{Kind, LEVELS, SESSION_SETTINGS, find};
pub use definitions::{SERVER_VERSION, needs_superuser};
pub use info::SettingInfo;
pub use shared::{AppliedClauses, SharedSettings};
use units::{kilobytes, milliseconds, print_milliseconds, seconds};

/// What is said of the current transaction: it ends with that, however it is said, and RESET ALL leaves it alone.
const TRANSACTION_SETTINGS: [&str; 3] = ["transaction_deferrable", "transaction_isolation", "transaction_read_only"];

/// What a transaction is kept from seeing of those beside it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Each statement sees a moment of its own.
    ReadCommitted,
    /// All statements see one moment, and change only rows that are still as they were then.
    RepeatableRead,
    /// Strictly.
    #[default]
    Serializable,
}

impl Isolation {
    /// By its name as SHOW prints it.
    fn of(name: &str) -> Isolation {
        match name {
            "read committed" | "read uncommitted" => Isolation::ReadCommitted,
            "repeatable read" => Isolation::RepeatableRead,
            _ => Isolation::Serializable,
        }
    }
}

/// A setting's name as SHOW spells it.
pub fn display_name(name: &str) -> String {
    find(name).map_or_else(|| name.to_owned(), |definition| definition.name.to_owned())
}

/// Checks that a user may change a setting.
///
/// # Errors
/// 42501 if only superusers may.
pub fn check_privilege(name: &str, is_superuser: bool) -> Result<(), Error> {
    if is_superuser || !needs_superuser(name) {
        return Ok(());
    }
    let message = format!("permission denied to set parameter \"{}\"", display_name(name));
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Only superusers may set it."))
}

/// How the gateway finds that a client's machine is gone. 0 stands for the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct KeepAlive {
    /// Seconds of silence before the first probe.
    pub idle: u32,
    /// Seconds between two.
    pub interval: u32,
    /// Probes that may stay unanswered.
    pub count: u32,
}

#[derive(Clone, Debug, PartialEq, Default)]
struct Values {
    /// Only what differs from the defaults, by the name in lower case.
    texts: BTreeMap<String, String>,
    format: FormatSettings,
    statement_timeout: Option<Duration>,
    transaction_timeout: Option<Duration>,
    idle_in_transaction_timeout: Option<Duration>,
    idle_timeout: Option<Duration>,
    keep_alive: KeepAlive,
    lock_timeout: Option<Duration>,
    isolation_default: Isolation,
    isolation: Option<Isolation>,
    read_only_default: bool,
    read_only: Option<bool>,
    partial_results: bool,
    work_memory: Option<usize>,
    strict_locks: bool,
    only_writers_lock: bool,
    create_epoch_at_commit: bool,
    durable_commit: bool,
    /// The changes of roles that the transaction has made. Kept here, they follow its savepoints and retries.
    staged_roles: Option<Arc<StagedRoles>>,
    /// `session_authorization`, once it has been set.
    authorization: Option<String>,
    /// Copies from `texts` of the two settings that every statement reads. See [`Values::derive_role_and_path`].
    role: Option<String>,
    search_path: Option<String>,
}

/// The default of `search_path`.
pub const DEFAULT_SEARCH_PATH: &str = "\"$user\", public";

/// The settings at one moment; cheap to copy.
#[derive(Clone, Debug, Default)]
pub struct SettingsSnapshot(Arc<Values>);

impl SettingsSnapshot {
    /// The value of a setting as SHOW prints it.
    pub fn get(&self, name: &str) -> Option<String> {
        self.0.get(name)
    }

    /// Name, value and description of all settings, for SHOW ALL and `pg_settings`.
    pub fn all(&self) -> Vec<(String, String, String)> {
        let definition = definitions::all().map(|definition| {
            (
                definition.name.to_owned(),
                self.get(definition.name).unwrap_or_default(),
                definition.description.to_owned(),
            )
        });
        let own = self.0.texts.iter().filter(|(name, _)| name.contains('.') && find(name).is_none());
        definition.chain(own.map(|(name, value)| (name.clone(), value.clone(), String::new()))).collect()
    }

    /// `max_slot_wal_keep_size` in bytes; `None` for no limit.
    pub fn slot_bytes_max(&self) -> Option<u64> {
        u64::try_from(units::megabytes(&self.get("max_slot_wal_keep_size")?)?).ok().map(|size| size << 20)
    }

    /// `wal_sender_timeout`; `None` for no limit.
    pub fn sender_timeout(&self) -> Option<Duration> {
        units::milliseconds(&self.get("wal_sender_timeout")?).filter(|time| *time > 0).map(Duration::from_millis)
    }

    /// How values are read and printed.
    pub fn format(&self) -> &FormatSettings {
        &self.0.format
    }

    /// The text of `search_path`.
    pub fn search_path(&self) -> &str {
        self.0.search_path.as_deref().unwrap_or(DEFAULT_SEARCH_PATH)
    }

    /// The changes of roles that wait for the commit.
    pub fn staged_roles(&self) -> Option<&Arc<StagedRoles>> {
        self.0.staged_roles.as_ref()
    }

    /// What SET ROLE has chosen.
    pub fn role(&self) -> Option<&str> {
        self.0.role.as_deref()
    }

    /// The user of SET SESSION AUTHORIZATION.
    pub fn authorization(&self) -> Option<&str> {
        self.0.authorization.as_deref()
    }

    /// Whether `quorate.postgres_version` is 18.
    pub fn reports_18(&self) -> bool {
        self.0.reports_18()
    }

    /// `check_function_bodies`.
    pub fn check_function_bodies(&self) -> bool {
        self.0.texts.get("check_function_bodies").is_none_or(|value| value == "on")
    }

    /// Whether both are copies of one view.
    pub fn is_same(&self, other: &SettingsSnapshot) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Whether the transaction, or the next one, is read-only.
    pub fn read_only(&self) -> bool {
        self.0.read_only.unwrap_or(self.0.read_only_default)
    }

    /// Whether `client_min_messages` lets a notice of this severity through.
    pub fn shows_notice(&self, severity: &str) -> bool {
        let least = match self.0.texts.get("client_min_messages").map_or("notice", String::as_str) {
            level if level.starts_with("debug") => 0,
            "log" => 1,
            "info" | "notice" => 2,
            "warning" => 3,
            _ => 4,
        };
        ["DEBUG", "LOG", "NOTICE", "WARNING"].iter().position(|it| *it == severity).is_none_or(|rank| rank >= least)
    }

    /// Whether `quorate.row_locks` is `strict`.
    pub fn strict_locks(&self) -> bool {
        self.0.strict_locks
    }

    /// Whether `quorate.table_locks` is `postgresql`.
    pub fn readers_lock(&self) -> bool {
        !self.0.only_writers_lock
    }

    /// `partial_results`.
    pub fn partial_results(&self) -> bool {
        self.0.partial_results
    }

    /// `quorate.work_memory` in bytes, if it is not 0.
    pub fn work_memory(&self) -> Option<usize> {
        self.0.work_memory
    }

    /// `lock_timeout`, if it is not 0.
    pub fn lock_timeout(&self) -> Option<Duration> {
        self.0.lock_timeout
    }

    /// The level of the transaction, or of the next one.
    pub fn isolation(&self) -> Isolation {
        self.0.isolation.unwrap_or(self.0.isolation_default)
    }

    /// A value as it is kept for later sessions.
    ///
    /// # Errors
    /// As [`Settings::set`].
    pub fn as_default(&self, name: &str, parts: &[String]) -> Result<String, Error> {
        self.joined_as_default(name, &join(name, parts))
    }

    /// The current value as it is kept for later sessions: FROM CURRENT.
    ///
    /// # Errors
    /// As [`Settings::set`], and 42704 for an unknown setting.
    pub fn current_as_default(&self, name: &str) -> Result<String, Error> {
        match self.get(name).ok_or_else(|| unknown_setting(name))? {
            // SET has no syntax for an empty list.
            current if current.is_empty() => self.as_default(name, &[current]),
            // A list is quoted already.
            current => self.joined_as_default(name, &current),
        }
    }

    fn joined_as_default(&self, name: &str, value: &str) -> Result<String, Error> {
        if TRANSACTION_SETTINGS.contains(&name)
            || name == "session_authorization"
            || find(name).is_some_and(|definition| definition.kind == Kind::ReadOnly)
        {
            let error = Error::new(
                SqlState::CANT_CHANGE_RUNTIME_PARAM,
                format!("parameter \"{name}\" cannot be set with ALTER DATABASE or ALTER ROLE"),
            );
            let is_of_transaction = TRANSACTION_SETTINGS.contains(&name);
            return Err(if is_of_transaction {
                error.with_hint(format!("Set default_{name} instead."))
            } else {
                error
            });
        }
        self.value_after_change(name, value)
    }

    /// These settings under the SET clauses of a routine.
    ///
    /// # Errors
    /// As [`Settings::set`].
    pub fn with_clauses(&self, clauses: &[(String, String)]) -> Result<SettingsSnapshot, Error> {
        let mut values = Values::clone(&self.0);
        clauses.iter().try_for_each(|(name, value)| values.set(name, value))?;
        Ok(SettingsSnapshot(Arc::new(values)))
    }

    /// What a setting would be after a change, as SHOW prints it.
    ///
    /// # Errors
    /// As [`Settings::set`].
    pub fn value_after_change(&self, name: &str, value: &str) -> Result<String, Error> {
        let (mut values, name) = (Values::clone(&self.0), name.to_lowercase());
        values.set(&name, value)?;
        Ok(values.get(&name).unwrap_or_default())
    }
}

/// What the settings of a transaction were at one moment, to go back to; cheap to make.
#[derive(Clone, Debug)]
pub struct Mark {
    initial: Arc<Values>,
    pending: Arc<Values>,
    current: Arc<Values>,
}

/// All settings of a session.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// For RESET: the startup packet's values.
    initial: Arc<Values>,
    /// After the last commit.
    committed: Arc<Values>,
    /// As they will be after this transaction commits.
    pending: Arc<Values>,
    /// In force now, SET LOCAL included.
    current: Arc<Values>,
    /// What the client was last told, and the values at that moment.
    last_reported: BTreeMap<&'static str, String>,
    last_reported_values: Arc<Values>,
}

impl Settings {
    /// Replaces the changes of roles that wait for the commit.
    pub fn stage_roles(&mut self, staged: StagedRoles) {
        let staged = Some(Arc::new(staged));
        [&mut self.pending, &mut self.current]
            .into_iter()
            .for_each(|values| Arc::make_mut(values).staged_roles.clone_from(&staged));
    }

    /// Settings of a new session of `user`, with those of its startup message.
    ///
    /// # Errors
    /// 22023, 42704 for what the startup message asks.
    pub fn new(user: &str, startup: &[(String, String)]) -> Result<Settings, Error> {
        Settings::of_user(user, true, startup)
    }

    /// The same for one who may be no superuser.
    pub fn of_user(user: &str, is_superuser: bool, startup: &[(String, String)]) -> Result<Settings, Error> {
        let mut values = Values::default();
        values.texts.insert("session_authorization".to_owned(), user.to_owned());
        values.texts.extend((!is_superuser).then(|| ("is_superuser".to_owned(), "off".to_owned())));
        for (name, value) in startup {
            values.set(&name.to_lowercase(), value)?;
        }
        let values = Arc::new(values);
        let mut settings = Settings {
            initial: values.clone(),
            committed: values.clone(),
            pending: values.clone(),
            current: values.clone(),
            last_reported: BTreeMap::new(),
            last_reported_values: values,
        };
        settings.last_reported = settings.reported().collect();
        Ok(settings)
    }

    /// Gives a read-only setting the value of the session's database or instance.
    pub fn preset(&mut self, name: &str, value: &str) {
        // Copies that are shared stay so, because a session holds them for its whole life.
        let mut last: Option<(*const Values, Arc<Values>)> = None;
        for values in [&mut self.initial, &mut self.committed, &mut self.pending, &mut self.current] {
            let old = Arc::as_ptr(values);
            if let Some((_, changed)) = last.as_ref().filter(|(source, _)| *source == old) {
                *values = changed.clone();
                continue;
            }
            let own = Arc::make_mut(values);
            own.texts.insert(name.to_owned(), value.to_owned());
            own.derive_role_and_path();
            last = Some((old, values.clone()));
        }
    }

    /// Updates `is_superuser` after a change of the session authorization or the role. `is_superuser` gives `None` to
    /// keep the value.
    pub fn update_is_superuser(&mut self, is_superuser: impl Fn(&SettingsSnapshot) -> Option<bool>) {
        for values in [&mut self.pending, &mut self.current] {
            let new = is_superuser(&SettingsSnapshot(values.clone())).map(on_off);
            if let Some(new) = new.filter(|new| values.get("is_superuser").as_deref() != Some(new)) {
                Arc::make_mut(values).texts.insert("is_superuser".to_owned(), new.to_owned());
            }
        }
    }

    /// SET.
    ///
    /// # Errors
    /// 42704 for an unknown name, 22023 for a value that makes no sense, 55P02 for what cannot be changed.
    pub fn set(&mut self, scope: SetScope, name: &str, value: &SetValue) -> Result<(), Error> {
        match value {
            SetValue::Default => self.set_text(scope, name, None),
            SetValue::Values(parts) => self.set_text(scope, name, Some(&join(name, parts))),
        }
    }

    /// SET with the value as one text. `None` restores the session's initial value. Errors: as [`Settings::set`].
    pub fn set_text(&mut self, scope: SetScope, name: &str, text: Option<&str>) -> Result<(), Error> {
        let change = |values: &mut Arc<Values>, initial: &Values| match text {
            None => Arc::make_mut(values).reset(name, initial),
            Some(text) => Arc::make_mut(values).set(name, text),
        };
        change(&mut self.current, &self.initial)?;
        if scope == SetScope::Session && !TRANSACTION_SETTINGS.contains(&name) {
            change(&mut self.pending, &self.initial)?;
        }
        Ok(())
    }

    /// RESET, or RESET ALL with `None`.
    ///
    /// # Errors
    /// 42704 for an unknown name.
    pub fn reset(&mut self, name: Option<&str>) -> Result<(), Error> {
        match name {
            Some(name) => self.set(SetScope::Session, name, &SetValue::Default),
            None => {
                let mut values = Values::clone(&self.initial);
                let kept = TRANSACTION_SETTINGS.iter().filter_map(|name| self.current.texts.get_key_value(*name));
                values.texts.extend(kept.map(|(name, value)| (name.clone(), value.clone())));
                (values.read_only, values.isolation) = (self.current.read_only, self.current.isolation);
                let mut pending = Values::clone(&self.initial);
                // As in PostgreSQL, privileges that were given up do not come back so.
                for (new, old) in [(&mut values, &self.current), (&mut pending, &self.pending)] {
                    if let Some(user) = &old.authorization {
                        new.set("session_authorization", user)?;
                    }
                    new.texts.remove("role");
                    new.texts.extend(old.texts.get("role").map(|role| ("role".to_owned(), role.clone())));
                    new.staged_roles.clone_from(&old.staged_roles);
                    new.derive_role_and_path();
                }
                (self.current, self.pending) = (Arc::new(values), Arc::new(pending));
                Ok(())
            }
        }
    }

    /// The value of a setting as SHOW prints it.
    pub fn get(&self, name: &str) -> Option<String> {
        self.current.get(name)
    }

    /// The settings as they are now.
    pub fn snapshot(&self) -> SettingsSnapshot {
        SettingsSnapshot(self.current.clone())
    }

    /// How values are read and printed.
    pub fn format(&self) -> &FormatSettings {
        &self.current.format
    }

    /// `create_epoch_at_commit`.
    pub fn create_epoch_at_commit(&self) -> bool {
        self.current.create_epoch_at_commit
    }

    /// `durable_commit`.
    pub fn durable_commit(&self) -> bool {
        self.current.durable_commit
    }

    /// `statement_timeout`, if it is not 0.
    pub fn statement_timeout(&self) -> Option<Duration> {
        self.current.statement_timeout
    }

    /// `tcp_keepalives_idle` and its kin.
    pub fn keep_alive(&self) -> KeepAlive {
        self.current.keep_alive
    }

    /// `transaction_timeout`, if it is not 0.
    pub fn transaction_timeout(&self) -> Option<Duration> {
        self.current.transaction_timeout
    }

    /// `idle_in_transaction_session_timeout`, or outside a transaction `idle_session_timeout`, if it is not 0.
    pub fn idle_timeout(&self, in_transaction: bool) -> Option<Duration> {
        if in_transaction { self.current.idle_in_transaction_timeout } else { self.current.idle_timeout }
    }

    /// Whether the transaction, or the next one, is read-only.
    pub fn read_only(&self) -> bool {
        self.current.read_only.unwrap_or(self.current.read_only_default)
    }

    /// The level of the transaction, or of the next one, as SHOW prints it.
    pub fn isolation_name(&self) -> &'static str {
        let name = self.get("transaction_isolation").unwrap_or_default();
        LEVELS.iter().copied().find(|level| *level == name).unwrap_or(LEVELS[0])
    }

    /// All characteristics of the transaction, or of the next one.
    pub fn modes(&self) -> TransactionModes {
        TransactionModes {
            isolation: Some(self.isolation_name()),
            read_only: Some(self.read_only()),
            deferrable: Some(self.get("transaction_deferrable").as_deref() == Some("on")),
        }
    }

    /// Takes over what BEGIN or SET TRANSACTION said, until the transaction ends.
    pub fn set_modes(&mut self, modes: TransactionModes) {
        if modes == TransactionModes::default() {
            return;
        }
        let values = Arc::make_mut(&mut self.current);
        if let Some(isolation) = modes.isolation {
            values.isolation = Some(Isolation::of(isolation));
            values.texts.insert("transaction_isolation".to_owned(), isolation.to_owned());
        }
        if let Some(read_only) = modes.read_only {
            values.read_only = Some(read_only);
            values.texts.insert("transaction_read_only".to_owned(), on_off(read_only).to_owned());
        }
        if let Some(deferrable) = modes.deferrable {
            values.texts.insert("transaction_deferrable".to_owned(), on_off(deferrable).to_owned());
        }
    }

    /// SET SESSION CHARACTERISTICS: sets the defaults of later transactions.
    ///
    /// # Errors
    /// As [`Settings::set`].
    pub fn set_default_modes(&mut self, scope: SetScope, modes: TransactionModes) -> Result<(), Error> {
        for (name, value) in [
            ("default_transaction_isolation", modes.isolation),
            ("default_transaction_read_only", modes.read_only.map(on_off)),
            ("default_transaction_deferrable", modes.deferrable.map(on_off)),
        ] {
            if let Some(value) = value {
                self.set(scope, name, &SetValue::Values(vec![value.to_owned()]))?;
            }
        }
        Ok(())
    }

    /// Whether a commit would make a difference.
    pub fn is_changed(&self) -> bool {
        !Arc::ptr_eq(&self.pending, &self.committed) || !Arc::ptr_eq(&self.current, &self.pending)
    }

    /// The settings as they are now, for [`Settings::restore`].
    pub fn mark(&self) -> Mark {
        Mark { initial: self.initial.clone(), pending: self.pending.clone(), current: self.current.clone() }
    }

    /// Takes back what was set since the mark, in the same transaction.
    pub fn restore(&mut self, mark: &Mark) {
        self.pending = mark.pending.clone();
        self.current = mark.current.clone();
    }

    /// Ends the transaction's settings: SET LOCAL always, SET if it was rolled back.
    pub fn end_transaction(&mut self, committed: bool) {
        if self.pending.staged_roles.is_some() {
            Arc::make_mut(&mut self.pending).staged_roles = None;
        }
        if committed {
            self.committed = self.pending.clone();
        } else {
            self.pending = self.committed.clone();
        }
        if !Arc::ptr_eq(&self.current, &self.pending) {
            self.keep_custom_names();
        }
        self.current = self.pending.clone();
    }

    /// As in PostgreSQL, an application's own setting stays defined, with an empty value, after its value has ended.
    fn keep_custom_names(&mut self) {
        for name in self.current.texts.keys().filter(|name| name.contains('.')) {
            if !self.pending.texts.contains_key(name) && find(name).is_none() {
                Arc::make_mut(&mut self.pending).texts.insert(name.clone(), String::new());
                self.committed = self.pending.clone();
            }
        }
    }

    fn reported(&self) -> impl Iterator<Item = (&'static str, String)> + '_ {
        SESSION_SETTINGS
            .iter()
            .filter(|definition| definition.reported)
            .map(|definition| (definition.name, self.get(definition.name).unwrap_or_default()))
    }

    /// What ParameterStatus tells at the start.
    pub fn parameter_status(&self) -> Vec<(&'static str, String)> {
        self.reported().collect()
    }

    /// What ParameterStatus has to tell since the last call.
    pub fn changes(&mut self) -> Vec<(String, String)> {
        // Asked after every statement, and mostly nothing was set. Whoever changes values makes new ones, since these are held here.
        if Arc::ptr_eq(&self.current, &self.last_reported_values) {
            return Vec::new();
        }
        self.last_reported_values = self.current.clone();
        let news: Vec<(&'static str, String)> =
            self.reported().filter(|(name, value)| self.last_reported.get(name) != Some(value)).collect();
        self.last_reported.extend(news.iter().cloned());
        news.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// A name that applications give themselves, as lists and logs can show it: cut like every name, and with a question mark for each byte that is no printable
/// ASCII, as PostgreSQL does.
pub fn sanitize_name(name: &str) -> String {
    let cut = &name[..name.floor_char_boundary(MAX_NAME_BYTES)];
    cut.bytes().map(|byte| if matches!(byte, b' '..=b'~') { char::from(byte) } else { '?' }).collect()
}

fn on_off(value: bool) -> &'static str {
    if value { "on" } else { "off" }
}

/// The values of a list setting as one text; names that need it are quoted.
fn join(name: &str, parts: &[String]) -> String {
    let quote = |part: &String| if name == "search_path" { crate::keywords::quote_ident(part) } else { part.clone() };
    parts.iter().map(quote).collect::<Vec<_>>().join(", ")
}

impl Values {
    fn reports_18(&self) -> bool {
        self.texts.get("quorate.postgres_version").is_some_and(|version| version == "18")
    }

    fn get(&self, name: &str) -> Option<String> {
        let lower = name.to_lowercase();
        match lower.as_str() {
            "datestyle" => return Some(self.format.date_style().to_owned()),
            "server_version" if self.reports_18() => return Some(definitions::VERSION_18[0].to_owned()),
            "server_version_num" if self.reports_18() => return Some(definitions::VERSION_18[1].to_owned()),
            "intervalstyle" => return Some(self.format.interval_style_name().to_owned()),
            "transaction_read_only" => {
                return Some(on_off(self.read_only.unwrap_or(self.read_only_default)).to_owned());
            }
            "transaction_isolation" | "transaction_deferrable" if !self.texts.contains_key(&lower) => {
                return self.get(&format!("default_{lower}"));
            }
            _ => {}
        }
        if let Some(text) = self.texts.get(&lower) {
            return Some(text.clone());
        }
        find(name).map(|definition| definition.default.to_owned())
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let Some(definition) = find(name) else {
            if name.contains('.') {
                self.texts.insert(name.to_owned(), value.to_owned());
                return Ok(());
            }
            return Err(unknown_setting(name));
        };
        let invalid = || {
            Error::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("invalid value for parameter \"{}\": \"{value}\"", definition.name),
            )
        };
        let within = |number: i64, least: i64, most: i64| {
            if (least..=most).contains(&number) {
                return Ok(number.to_string());
            }
            let name = definition.name;
            let message = format!("{number} is outside the valid range for parameter \"{name}\" ({least} .. {most})");
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message))
        };
        let text = match definition.kind {
            Kind::Text => value.to_owned(),
            Kind::Name => sanitize_name(value),
            Kind::TextSearchConfig => {
                let config = quorate_sql_types::extended::text_search::Config::named(value);
                format!("pg_catalog.{}", config.map_err(|error| invalid().with_detail(format!("{error}.")))?.name())
            }
            Kind::Bool => on_off(boolean(value).ok_or_else(|| {
                Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("parameter \"{}\" requires a Boolean value", definition.name),
                )
            })?)
            .to_owned(),
            Kind::Int(least, most) => within(value.trim().parse().map_err(|_| invalid())?, least, most)?,
            Kind::Megabytes => units::print_megabytes(units::megabytes(value).ok_or_else(invalid)?),
            Kind::Kilobytes => {
                let hint = "Valid units for this parameter are \"B\", \"kB\", \"MB\", \"GB\", and \"TB\".";
                within(kilobytes(value).ok_or_else(|| invalid().with_hint(hint))?, 0, i32::MAX.into())?
            }
            Kind::Real(least, most) => {
                let number =
                    value.trim().parse().ok().filter(|number| (f64::from(least)..=most.into()).contains(number));
                number.ok_or_else(invalid)?.to_string()
            }
            Kind::Milliseconds => print_milliseconds(milliseconds(value).ok_or_else(invalid)?),
            Kind::Seconds => seconds(value).ok_or_else(invalid)?.to_string(),
            Kind::Enum(words) => {
                let lower = value.to_lowercase();
                (*words.iter().find(|word| **word == lower).ok_or_else(invalid)?).to_owned()
            }
            Kind::Encoding => Charset::named(value)?.ok_or_else(invalid)?.name().to_owned(),
            Kind::Format => self.set_format(definition.name, value)?,
            Kind::ReadOnly if name == "server_version" || self.get(name).as_deref() != Some(value) => {
                return Err(Error::new(
                    SqlState::CANT_CHANGE_RUNTIME_PARAM,
                    format!("parameter \"{}\" cannot be changed", definition.name),
                ));
            }
            Kind::ReadOnly => value.to_owned(),
        };
        self.texts.insert(name.to_owned(), text.clone());
        self.derive(name, &text);
        Ok(())
    }

    fn set_format(&mut self, name: &str, value: &str) -> Result<String, Error> {
        match name {
            "DateStyle" => {
                self.format.set_date_style(value)?;
                Ok(self.format.date_style().to_owned())
            }
            "IntervalStyle" => {
                self.format.set_interval_style(value)?;
                Ok(value.to_lowercase())
            }
            "TimeZone" => {
                self.format.set_time_zone(value)?;
                Ok(self.format.time_zone.name().to_owned())
            }
            _ => {
                self.format.set_bytea_output(value)?;
                Ok(value.to_lowercase())
            }
        }
    }

    /// Keeps the typed forms in step.
    fn derive(&mut self, name: &str, text: &str) {
        let duration = || milliseconds(text).filter(|ms| *ms > 0).map(Duration::from_millis);
        match name {
            "statement_timeout" => self.statement_timeout = duration(),
            "transaction_timeout" => self.transaction_timeout = duration(),
            "idle_in_transaction_session_timeout" => self.idle_in_transaction_timeout = duration(),
            "idle_session_timeout" => self.idle_timeout = duration(),
            "tcp_keepalives_idle" => self.keep_alive.idle = text.parse().unwrap_or(0),
            "tcp_keepalives_interval" => self.keep_alive.interval = text.parse().unwrap_or(0),
            "tcp_keepalives_count" => self.keep_alive.count = text.parse().unwrap_or(0),
            "lock_timeout" => self.lock_timeout = duration(),
            "default_transaction_isolation" => self.isolation_default = Isolation::of(text),
            "transaction_isolation" => self.isolation = self.texts.contains_key(name).then(|| Isolation::of(text)),
            "client_encoding" => self.format.client_encoding = Charset::named(text).ok().flatten().unwrap_or_default(),
            "extra_float_digits" => self.format.extra_float_digits = text.parse().unwrap_or(1),
            "default_transaction_read_only" => self.read_only_default = text == "on",
            "transaction_read_only" => self.read_only = Some(text == "on"),
            "create_epoch_at_commit" => self.create_epoch_at_commit = text == "on",
            "durable_commit" => self.durable_commit = text == "on",
            "quorate.row_locks" => self.strict_locks = text == "strict",
            "quorate.table_locks" => self.only_writers_lock = text == "writers",
            "partial_results" => self.partial_results = text == "on",
            "quorate.work_memory" => {
                self.work_memory = text.parse::<usize>().ok().filter(|kb| *kb > 0).map(|kb| kb << 10)
            }
            "session_authorization" => {
                self.authorization = Some(text.to_owned()).filter(|user| !user.is_empty());
                self.texts.remove("role");
                self.derive_role_and_path();
            }
            "role" | "search_path" => self.derive_role_and_path(),
            _ => {}
        }
    }

    /// Must follow each change of `role` or `search_path` in `texts`.
    fn derive_role_and_path(&mut self) {
        self.role = self.texts.get("role").filter(|role| *role != "none").cloned();
        self.search_path = self.texts.get("search_path").cloned();
    }

    fn reset(&mut self, name: &str, initial: &Values) -> Result<(), Error> {
        if find(name).is_none() && !name.contains('.') {
            return Err(unknown_setting(name));
        }
        match initial.texts.get(name) {
            Some(text) if find(name).is_some_and(|definition| definition.kind != Kind::ReadOnly) => {
                self.set(name, &text.clone())?
            }
            Some(_) => {}
            None => {
                self.texts.remove(name);
                let Some(definition) = find(name) else { return Ok(()) };
                if definition.kind == Kind::Format {
                    self.set_format(definition.name, definition.default)?;
                }
                self.derive(name, definition.default);
            }
        }
        Ok(())
    }
}

/// The error for a name that is no setting.
pub fn unknown_setting(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""))
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "on" | "true" | "yes" | "1" | "t" | "y" => Some(true),
        "off" | "false" | "no" | "0" | "f" | "n" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
