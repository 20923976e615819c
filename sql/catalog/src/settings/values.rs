//! One set of values of all settings. Each is kept as text, and those that statements read are also kept parsed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::definitions::{Kind, find};
use super::enforced::{self, EnforcedSettings};
use super::units::{kilobytes, megabytes, milliseconds, print_megabytes, print_milliseconds, seconds};
use super::{Isolation, JoinPushdownMode, KeepAlive, PlanCacheMode, definitions, sanitize_name, unknown_setting};
use crate::catalog::StagedRoles;
use crate::error::{Error, SqlState};
use crate::format::{Charset, FormatSettings};

#[derive(Clone, Debug, PartialEq, Default)]
pub(super) struct Values {
    /// Only the values that differ from the defaults, by lower-case name.
    pub texts: BTreeMap<String, String>,
    pub format: FormatSettings,
    pub statement_timeout: Option<Duration>,
    pub transaction_timeout: Option<Duration>,
    pub idle_in_transaction_timeout: Option<Duration>,
    pub idle_timeout: Option<Duration>,
    pub keep_alive: KeepAlive,
    pub lock_timeout: Option<Duration>,
    pub isolation_default: Isolation,
    pub isolation: Option<Isolation>,
    pub read_only_default: bool,
    pub read_only: Option<bool>,
    /// The database is a standby, so every transaction is read-only.
    pub in_recovery: bool,
    pub partial_results: bool,
    pub work_memory: Option<usize>,
    pub plan_cache_mode: PlanCacheMode,
    pub join_pushdown: JoinPushdownMode,
    pub accepts_leases: bool,
    pub plans_each_text: bool,
    pub strict_locks: bool,
    pub only_writers_lock: bool,
    pub create_epoch_at_commit: bool,
    pub durable_commit: bool,
    /// `None` unless the grid enforced these settings when the session began.
    pub enforced: Option<EnforcedSettings>,
    /// The changes of roles that the transaction has made. Kept here, they follow its savepoints and retries.
    pub staged_roles: Option<Arc<StagedRoles>>,
    /// `session_authorization`, once it has been set.
    pub authorization: Option<String>,
    /// Copies from `texts` of the two settings that every statement reads. See [`Values::derive_role_and_path`].
    pub role: Option<String>,
    pub search_path: Option<String>,
}

impl Values {
    pub(super) fn is_read_only(&self) -> bool {
        self.in_recovery || self.read_only.unwrap_or(self.read_only_default)
    }

    pub(super) fn reports_18(&self) -> bool {
        self.texts.get("quorate.postgres_version").is_some_and(|version| version == "18")
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        let lower = name.to_lowercase();
        match lower.as_str() {
            "datestyle" => return Some(self.format.date_style().to_owned()),
            "server_version" if self.reports_18() => return Some(definitions::VERSION_18[0].to_owned()),
            "server_version_num" if self.reports_18() => return Some(definitions::VERSION_18[1].to_owned()),
            "intervalstyle" => return Some(self.format.interval_style_name().to_owned()),
            "transaction_read_only" => return Some(on_off(self.is_read_only()).to_owned()),
            "in_hot_standby" => return Some(on_off(self.in_recovery).to_owned()),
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

    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let Some(definition) = find(name) else {
            if name.contains('.') {
                self.texts.insert(name.to_owned(), value.to_owned());
                return Ok(());
            }
            return Err(unknown_setting(name));
        };
        if self.in_recovery && definition.name == "transaction_read_only" && boolean(value) == Some(false) {
            return Err(super::read_write_in_recovery());
        }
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
            Kind::Text => match self.enforced.filter(|_| enforced::NAMES.contains(&definition.name)) {
                Some(mut scratch) => scratch.set(definition.name, value).ok_or_else(invalid)?,
                None => value.to_owned(),
            },
            Kind::Name => sanitize_name(value),
            // The catalog decides about a configuration in a user's schema when the setting is used.
            Kind::TextSearchConfig if matches!(&crate::parse::stored::name_parts(value)[..], [schema, _] if schema != "pg_catalog") => {
                value.trim().to_owned()
            }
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
            Kind::Megabytes => print_megabytes(megabytes(value).ok_or_else(invalid)?),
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

    /// Updates the parsed copy of a setting.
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
            "quorate.leader_lease" => self.accepts_leases = text == "on",
            "quorate.row_locks" => self.strict_locks = text == "strict",
            "quorate.share_plans" => self.plans_each_text = text == "off",
            "quorate.table_locks" => self.only_writers_lock = text == "writers",
            "plan_cache_mode" => self.plan_cache_mode = PlanCacheMode::of(text),
            JoinPushdownMode::SETTING => self.join_pushdown = JoinPushdownMode::of(text),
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
            _ if enforced::NAMES.contains(&name) => self.derive_enforced(),
            _ => {}
        }
    }

    pub(super) fn derive_enforced(&mut self) {
        if let Some(parsed) = &mut self.enforced {
            *parsed = EnforcedSettings::default();
            for name in enforced::NAMES {
                if let Some(text) = self.texts.get_mut(name)
                    && let Some(shown) = parsed.set(name, text)
                {
                    *text = shown;
                }
            }
        }
    }

    /// Must follow each change of `role` or `search_path` in `texts`.
    pub(super) fn derive_role_and_path(&mut self) {
        self.role = self.texts.get("role").filter(|role| *role != "none").cloned();
        self.search_path = self.texts.get("search_path").cloned();
    }

    pub(super) fn reset(&mut self, name: &str, initial: &Values) -> Result<(), Error> {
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

pub(super) fn on_off(value: bool) -> &'static str {
    if value { "on" } else { "off" }
}

fn boolean(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "on" | "true" | "yes" | "1" | "t" | "y" => Some(true),
        "off" | "false" | "no" | "0" | "f" | "n" => Some(false),
        _ => None,
    }
}
