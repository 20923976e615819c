//! Reads the settings of a statement, and checks the values of `SET` clauses against them.

use std::sync::Arc;
use std::time::Duration;

use super::definitions::{Kind, find};
use super::units;
use super::values::Values;
use super::{
    DEFAULT_SEARCH_PATH, Isolation, JoinPushdownMode, PlanCacheMode, SettingsSnapshot, TRANSACTION_SETTINGS,
    definitions, join, unknown_setting,
};
use crate::catalog::StagedRoles;
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;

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

    /// The role chosen by SET ROLE.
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

    /// Whether both are copies of one snapshot.
    pub fn is_same(&self, other: &SettingsSnapshot) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Whether the transaction, or the next one, is read-only.
    pub fn read_only(&self) -> bool {
        self.0.is_read_only()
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

    /// `plan_cache_mode`.
    pub fn plan_cache_mode(&self) -> PlanCacheMode {
        self.0.plan_cache_mode
    }

    /// `quorate.join_pushdown`.
    pub fn join_pushdown(&self) -> JoinPushdownMode {
        self.0.join_pushdown
    }

    /// `quorate.leader_lease`.
    pub fn accepts_leases(&self) -> bool {
        self.0.accepts_leases
    }

    /// `quorate.share_plans`.
    pub fn shares_plans(&self) -> bool {
        !self.0.plans_each_text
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
    /// As [`super::Settings::set`].
    pub fn as_default(&self, name: &str, parts: &[String]) -> Result<String, Error> {
        self.joined_as_default(name, &join(name, parts))
    }

    /// The current value as it is kept for later sessions: FROM CURRENT.
    ///
    /// # Errors
    /// As [`super::Settings::set`], and 42704 for an unknown setting.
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
    /// As [`super::Settings::set`].
    pub fn with_clauses(&self, clauses: &[(String, String)]) -> Result<SettingsSnapshot, Error> {
        let mut values = Values::clone(&self.0);
        clauses.iter().try_for_each(|(name, value)| values.set(name, value))?;
        Ok(SettingsSnapshot(Arc::new(values)))
    }

    /// The value that a setting would have after a change, as SHOW prints it.
    ///
    /// # Errors
    /// As [`super::Settings::set`].
    pub fn value_after_change(&self, name: &str, value: &str) -> Result<String, Error> {
        let (mut values, name) = (Values::clone(&self.0), name.to_lowercase());
        values.set(&name, value)?;
        Ok(values.get(&name).unwrap_or_default())
    }
}
