//! Session settings, for SET, RESET and SHOW.
//!
//! A change is part of its transaction: it is rolled back with it, and SET LOCAL ends with it. A name without a dot
//! must be a known setting; names with a dot belong to the application. PostgreSQL settings that have no effect here
//! are accepted and stored, so that drivers and tools which set them at startup work.

mod definitions;
mod enforced;
mod info;
mod server;
mod shared;
mod snapshot;
mod units;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::catalog::{Rights, StagedRoles};
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::parse::{MAX_NAME_BYTES, SetScope, SetValue, TransactionModes};
use crate::session_registry::SessionDefault;
use definitions::{LEVELS, SESSION_SETTINGS, find};
use values::{Values, on_off};

pub use definitions::{SERVER_VERSION, needs_superuser};
pub use enforced::{EnforcedSettings, LogStatement};
pub use info::SettingInfo;
pub use shared::{AppliedClauses, SharedSettings};

/// The characteristics of the current transaction. They end with it however they were set, and RESET ALL skips them.
const TRANSACTION_SETTINGS: [&str; 3] = ["transaction_deferrable", "transaction_isolation", "transaction_read_only"];

/// An isolation level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Each statement has its own snapshot.
    ReadCommitted,
    /// All statements share one snapshot, and may change only rows that are unchanged since then.
    RepeatableRead,
    /// Strict serializability.
    #[default]
    Serializable,
}

impl Isolation {
    /// Parses a level's name as SHOW prints it.
    fn of(name: &str) -> Isolation {
        match name {
            "read committed" | "read uncommitted" => Isolation::ReadCommitted,
            "repeatable read" => Isolation::RepeatableRead,
            _ => Isolation::Serializable,
        }
    }
}

/// The values of `plan_cache_mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlanCacheMode {
    /// The values of parameters are used where they matter.
    #[default]
    Auto,
    /// One plan serves all values.
    ForceGeneric,
    /// Each execution is planned with its values.
    ForceCustom,
}

impl PlanCacheMode {
    /// Parses a mode's name as SHOW prints it.
    fn of(name: &str) -> PlanCacheMode {
        match name {
            "force_generic_plan" => PlanCacheMode::ForceGeneric,
            "force_custom_plan" => PlanCacheMode::ForceCustom,
            _ => PlanCacheMode::Auto,
        }
    }
}

/// The values of `quorate.join_pushdown`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JoinPushdownMode {
    /// Large joins run at the replicas where that saves work.
    #[default]
    Auto,
    /// Every join runs at the gateway.
    Off,
    /// Joins of any size run at the replicas if they can.
    Always,
}

impl JoinPushdownMode {
    /// The name of the setting.
    pub const SETTING: &str = "quorate.join_pushdown";

    /// Parses a mode's name as SHOW prints it.
    pub fn of(name: &str) -> JoinPushdownMode {
        match name {
            "off" => JoinPushdownMode::Off,
            "always" => JoinPushdownMode::Always,
            _ => JoinPushdownMode::Auto,
        }
    }
}

/// A setting's name as SHOW spells it.
pub fn display_name(name: &str) -> String {
    find(name).map_or_else(|| name.to_owned(), |definition| definition.name.to_owned())
}

/// The bytes of the quota `name` among the stored defaults; `None` for no limit. Those of roles do not count.
pub fn quota(name: &str, defaults: &[SessionDefault]) -> Option<usize> {
    let default = defaults.iter().find(|default| default.role.is_none() && default.name == name)?;
    usize::try_from(units::megabytes(&default.value)?).ok().map(|size| size << 20)
}

/// Checks that a user may change a setting.
///
/// # Errors
/// 42501 if only superusers may.
pub fn check_privilege(name: &str, rights: &Rights) -> Result<(), Error> {
    if rights.is_superuser || !needs_superuser(name, rights.roles.enforces_settings) {
        return Ok(());
    }
    let message = format!("permission denied to set parameter \"{}\"", display_name(name));
    Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Only superusers may set it."))
}

/// The TCP keep-alive parameters, with which the gateway detects a lost client. 0 stands for the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct KeepAlive {
    /// Seconds of silence before the first probe.
    pub idle: u32,
    /// Seconds between probes.
    pub interval: u32,
    /// Probes that may stay unanswered.
    pub count: u32,
}

/// The default of `search_path`.
pub const DEFAULT_SEARCH_PATH: &str = "\"$user\", public";

/// The settings at one moment; cheap to copy.
#[derive(Clone, Debug, Default)]
pub struct SettingsSnapshot(Arc<Values>);

/// A saved state of a transaction's settings, for rolling back to; cheap to make.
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
    /// The values last reported to the client, and all values at that time.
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

    /// Removes the staged changes of roles, and returns them.
    pub fn take_staged_roles(&mut self) -> Option<Arc<StagedRoles>> {
        let staged = self.current.staged_roles.clone()?;
        for values in [&mut self.pending, &mut self.current] {
            Arc::make_mut(values).staged_roles = None;
        }
        Some(staged)
    }

    /// Settings of a new session of `user`, with those of its startup message.
    ///
    /// # Errors
    /// 22023, 42704 for an invalid setting in the startup message.
    pub fn new(user: &str, startup: &[(String, String)]) -> Result<Settings, Error> {
        Settings::of_user(user, true, startup)
    }

    /// As [`Settings::new`], for a user who may not be a superuser.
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
        self.change_all(|values| {
            values.texts.insert(name.to_owned(), value.to_owned());
            values.derive_role_and_path();
        });
    }

    /// `in_hot_standby`.
    pub fn in_recovery(&self) -> bool {
        self.current.in_recovery
    }

    /// Sets `in_hot_standby`. To be called between transactions.
    pub fn set_in_recovery(&mut self, in_recovery: bool) {
        self.change_all(|values| values.in_recovery = in_recovery);
    }

    /// Makes the [`EnforcedSettings`] take effect.
    pub fn enforce(&mut self) {
        self.change_all(|values| {
            values.enforced = Some(EnforcedSettings::default());
            values.derive_enforced();
        });
    }

    /// Their current values.
    pub fn enforced(&self) -> EnforcedSettings {
        self.current.enforced.unwrap_or_default()
    }

    fn change_all(&mut self, change: impl Fn(&mut Values)) {
        // Copies that are shared stay so, because a session holds them for its whole life.
        let mut last: Option<(*const Values, Arc<Values>)> = None;
        for values in [&mut self.initial, &mut self.committed, &mut self.pending, &mut self.current] {
            let old = Arc::as_ptr(values);
            if let Some((_, changed)) = last.as_ref().filter(|(source, _)| *source == old) {
                *values = changed.clone();
                continue;
            }
            change(Arc::make_mut(values));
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
    /// 42704 for an unknown name, 22023 for an invalid value, 55P02 for a setting that cannot be changed.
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
                // As in PostgreSQL, RESET ALL does not restore privileges that were given up.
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

    /// `tcp_keepalives_idle` and the related settings.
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
        self.current.is_read_only()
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

    /// Applies the modes of BEGIN or SET TRANSACTION until the transaction ends.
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

    /// Rolls back the changes since a mark of the same transaction.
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

    /// The ParameterStatus values to send at startup.
    pub fn parameter_status(&self) -> Vec<(&'static str, String)> {
        self.reported().collect()
    }

    /// The ParameterStatus values that have changed since the last call.
    pub fn changes(&mut self) -> Vec<(String, String)> {
        // This runs after every statement, and usually nothing was set. Comparing pointers suffices: this reference
        // forces every change to copy the values.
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

/// An application name that is safe for lists and logs. As in PostgreSQL, it is truncated like any name, and each byte
/// that is not printable ASCII becomes a question mark.
pub fn sanitize_name(name: &str) -> String {
    let cut = &name[..name.floor_char_boundary(MAX_NAME_BYTES)];
    cut.bytes().map(|byte| if matches!(byte, b' '..=b'~') { char::from(byte) } else { '?' }).collect()
}

/// The values of a list setting as one text; names that need it are quoted.
fn join(name: &str, parts: &[String]) -> String {
    let quote = |part: &String| if name == "search_path" { crate::keywords::quote_ident(part) } else { part.clone() };
    parts.iter().map(quote).collect::<Vec<_>>().join(", ")
}

/// The error for READ WRITE in a standby database.
pub fn read_write_in_recovery() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot set transaction read-write mode during recovery")
}

/// The error for a name that is no setting.
pub fn unknown_setting(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""))
}

#[cfg(test)]
mod tests;
