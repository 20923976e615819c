//! The settings that a dump lacks: those of the source server, and those that roles have in all databases.
//!
//! Each one that affects results either becomes a default in the new database, or is named in a warning.

use std::collections::BTreeMap;

use crate::error::Error;
use crate::session::{Session, literal};

const ISOLATION: &str = "default_transaction_isolation";
const READ_ONLY: &str = "default_transaction_read_only";
const REPORTED_VERSION: &str = "quorate.postgres_version";
const TIME_ZONE: &str = "TimeZone";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The setting changes the values of expressions.
    Values,
    /// The setting changes which statements succeed, or what they do.
    Statements,
    /// The setting changes results in PostgreSQL, and Quorate lacks or ignores it.
    Unsupported,
}

const ENGLISH_LOCALES: &[&str] = &["C", "POSIX", "en_US"];

/// The built-in settings that affect results, each with the values that behave like Quorate's default.
const SETTINGS: &[(&str, Effect, &[&str])] = &[
    ("DateStyle", Effect::Values, &["ISO, MDY"]),
    ("IntervalStyle", Effect::Values, &["postgres"]),
    (TIME_ZONE, Effect::Values, &["UTC", "Etc/UTC", "GMT"]),
    ("bytea_output", Effect::Values, &["hex"]),
    ("default_text_search_config", Effect::Values, &["pg_catalog.english", "english"]),
    ("extra_float_digits", Effect::Values, &["1"]),
    ("check_function_bodies", Effect::Statements, &["on"]),
    ("client_min_messages", Effect::Statements, &["notice"]),
    // The default of a new database depends on its grid.
    (ISOLATION, Effect::Statements, &[]),
    (READ_ONLY, Effect::Statements, &["off"]),
    ("idle_in_transaction_session_timeout", Effect::Statements, &["0"]),
    ("idle_session_timeout", Effect::Statements, &["0"]),
    ("lock_timeout", Effect::Statements, &["0"]),
    ("row_security", Effect::Statements, &["on"]),
    ("search_path", Effect::Statements, &["\"$user\", public"]),
    ("session_replication_role", Effect::Statements, &["origin"]),
    ("statement_timeout", Effect::Statements, &["0"]),
    ("transaction_timeout", Effect::Statements, &["0"]),
    ("array_nulls", Effect::Unsupported, &["on"]),
    ("backslash_quote", Effect::Unsupported, &["safe_encoding", "on"]),
    ("gin_fuzzy_search_limit", Effect::Unsupported, &["0"]),
    ("lc_monetary", Effect::Unsupported, ENGLISH_LOCALES),
    ("lc_numeric", Effect::Unsupported, ENGLISH_LOCALES),
    ("lc_time", Effect::Unsupported, ENGLISH_LOCALES),
    ("quote_all_identifiers", Effect::Unsupported, &["off"]),
    ("standard_conforming_strings", Effect::Unsupported, &["on"]),
    ("timezone_abbreviations", Effect::Unsupported, &["Default"]),
    ("transform_null_equals", Effect::Unsupported, &["off"]),
];

/// The settings of roles and of this database. For all roles or databases, the first two columns are empty.
const STORED: &str = "SELECT rolname, datname, split_part(item, '=', 1), substr(item, strpos(item, '=') + 1)
    FROM pg_catalog.pg_db_role_setting LEFT JOIN pg_catalog.pg_roles r ON r.oid = setrole
        LEFT JOIN pg_catalog.pg_database d ON d.oid = setdatabase, unnest(setconfig) AS item
    WHERE (setdatabase = 0 OR datname = current_database())
        AND (setrole = 0 OR has_database_privilege(setrole, current_database(), 'CONNECT'))
    ORDER BY setdatabase, 1, 3";
const MAY_READ_FILES: &str = "SELECT has_table_privilege('pg_catalog.pg_file_settings', 'SELECT')
    AND has_function_privilege('pg_catalog.pg_show_all_file_settings()', 'EXECUTE')";
const FILES: &str = "SELECT lower(name), setting FROM pg_catalog.pg_file_settings WHERE error IS NULL ORDER BY seqno";

/// A default for the sessions of the new database.
#[derive(Debug, Default)]
pub(crate) struct Setting {
    /// `None` for all roles.
    pub(crate) role: Option<String>,
    pub(crate) name: String,
    pub(crate) value: String,
    /// The dump sets it for the database.
    pub(crate) is_dumped: bool,
}

impl Setting {
    /// Names it in reports and in `--skip`. The value of a custom setting can be a secret, and is never shown.
    pub(crate) fn label(&self) -> String {
        let role = self.role.as_ref().map(|role| format!(" OF ROLE {role}"));
        format!("SETTING {}{}", self.name, role.unwrap_or_default())
    }

    /// Whether a migration stops if the target refuses it.
    pub(crate) fn is_required(&self) -> bool {
        self.role.is_none() && matches!(&*self.name, ISOLATION | TIME_ZONE)
    }

    /// Whether materialized views and constraints must be evaluated with it.
    pub(crate) fn changes_values(&self) -> bool {
        self.role.is_none() && effect(&self.name) == Some(Effect::Values)
    }

    /// The value as the argument of SET.
    pub(crate) fn argument(&self) -> String {
        if self.name != "search_path" {
            return literal(&self.value);
        }
        let mut is_quoted = false;
        let names = self.value.split(|letter| {
            is_quoted ^= letter == '"';
            letter == ',' && !is_quoted
        });
        let names = names.map(str::trim).map(|name| match name.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
            Some(quoted) => literal(&quoted.replace("\"\"", "\"")),
            None => literal(&name.to_ascii_lowercase()),
        });
        Vec::from_iter(names).join(", ")
    }
}

fn effect(name: &str) -> Option<Effect> {
    match name {
        REPORTED_VERSION => Some(Effect::Statements),
        // A session cannot see the server's own value of these.
        "role" | "client_encoding" => Some(Effect::Statements),
        _ if name.contains('.') => Some(Effect::Values),
        _ => SETTINGS.iter().find(|(listed, ..)| *listed == name).map(|(_, effect, _)| *effect),
    }
}

fn is_default(name: &str, value: &str) -> bool {
    // A locale's encoding makes no difference.
    let value = value.split_once('.').filter(|_| name.starts_with("lc_")).map_or(value, |(locale, _)| locale);
    let mut defaults = SETTINGS.iter().filter(|(listed, ..)| *listed == name).flat_map(|(.., defaults)| *defaults);
    defaults.any(|default| default.eq_ignore_ascii_case(value))
}

#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) carried: Vec<Setting>,
    pub(crate) warnings: Vec<String>,
}

impl Settings {
    /// Needs a session that has not changed any setting.
    pub(crate) async fn read(session: &mut Session) -> Result<Settings, Error> {
        let mut settings = Settings::default();
        let current = session.rows("SELECT name, setting, source, boot_val FROM pg_catalog.pg_settings").await?;
        // The values for all roles, by lowercase name, and whether they are the database's own.
        let mut shared = BTreeMap::new();
        if session.row(MAY_READ_FILES).await? == ["t"] {
            shared.extend(session.rows(FILES).await?.into_iter().map(|[name, value]| (name, (value, false))));
        } else {
            settings.warnings.push(
                "custom settings in the source's configuration files, such as app.tenant, are not copied, because \
                 only a superuser can list them. Set those that you use with ALTER DATABASE."
                    .to_owned(),
            );
        }
        for [role, database, name, value] in session.rows(STORED).await? {
            let is_dumped = !database.is_empty();
            if role.is_empty() {
                shared.insert(name.to_lowercase(), (value, is_dumped));
            } else {
                settings.add(Setting { role: Some(role), name, value, is_dumped });
            }
        }
        for [name, value, source, built_in] in current {
            let configured = shared.remove(&name.to_lowercase());
            let is_dumped = configured.as_ref().is_some_and(|(_, is_dumped)| *is_dumped);
            // Other settings with a dot belong to server modules, such as auto_explain.
            let is_listed = SETTINGS.iter().any(|(listed, ..)| *listed == name);
            let is_known = ["plpgsql.", "pg_trgm.", "client_encoding"].iter().any(|start| name.starts_with(start));
            let is_overridden = matches!(&*source, "user" | "database user" | "client" | "session");
            let value = match configured {
                _ if is_listed && !is_overridden => value,
                Some((value, _)) if is_listed || is_known => value,
                None if is_listed => {
                    settings.warnings.push(format!(
                        "the role or URL that reads the source overrides {name}, so the server's own value cannot be \
                         seen. PostgreSQL's default, {built_in}, is assumed."
                    ));
                    built_in
                }
                _ => continue,
            };
            settings.add(Setting { role: None, name, value, is_dumped });
        }
        // pg_settings omits custom settings.
        for (name, (value, is_dumped)) in shared {
            settings.add(Setting { role: None, name, value, is_dumped });
        }
        Ok(settings)
    }

    /// The source's applications may refuse a server that reports an older version than theirs.
    pub(crate) fn keep_version_at_least(&mut self, major_version: u32) {
        if major_version > 15 && self.carried.iter().all(|setting| setting.name != REPORTED_VERSION) {
            self.carried.push(Setting { name: REPORTED_VERSION.into(), value: "18".into(), ..Setting::default() });
        }
    }

    fn add(&mut self, setting: Setting) {
        let (label, value, is_shared) = (setting.label(), &setting.value, setting.role.is_none());
        let is_default = is_default(&setting.name, value);
        match effect(&setting.name) {
            Some(Effect::Unsupported) if !is_default => self.warnings.push(format!(
                "{label} is {value} in the source, and has no effect in Quorate. Check the queries that rely on it."
            )),
            None | Some(Effect::Unsupported) => {}
            // A role's value may undo the server's, so it counts even if it is the default.
            _ if is_shared && is_default => {}
            _ if is_shared && !setting.is_dumped && setting.name == READ_ONLY => self.warnings.push(format!(
                "{label} is on in the source server. It is not copied, so the new database accepts writes."
            )),
            _ => self.carried.push(setting),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_source_above_15_changes_the_reported_version() {
        for (major_version, expected) in [(13, vec![]), (15, vec![]), (16, vec!["'18'"]), (18, vec!["'18'"])] {
            let mut settings = Settings::default();
            settings.keep_version_at_least(major_version);
            assert_eq!(Vec::from_iter(settings.carried.iter().map(Setting::argument)), expected);
        }
    }

    #[test]
    fn only_locales_other_than_english_cause_warnings() {
        for (locale, count) in [("en_US.UTF-8", 0), ("C.UTF-8", 0), ("de_DE.UTF-8", 3)] {
            let mut settings = Settings::default();
            for name in ["lc_monetary", "lc_numeric", "lc_time"] {
                settings.add(Setting { name: name.into(), value: locale.into(), ..Setting::default() });
            }
            assert_eq!(settings.warnings.len(), count, "{locale}");
        }
    }

    #[test]
    fn a_search_path_keeps_its_names() {
        let path = |value: &str| Setting { name: "search_path".into(), value: value.into(), ..Setting::default() };
        assert_eq!(path(r#""$user",Shop , "a, ""B's""""#).argument(), r#"'$user', 'shop', 'a, "B''s"'"#);
        assert_eq!(path("").argument(), "''");
    }
}
