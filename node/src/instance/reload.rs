//! Applies the reloadable keys of the configuration, at the start and on SIGHUP.
//!
//! A reload reads and validates everything before it changes anything, so an invalid file leaves all old values.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_data::Disk;
use quorate_gateway::{Gateway, LoginRules, LoginRulesError};
use quorate_sql::audit::{AuditEntry, AuditEvent, AuditLog as _};
use quorate_txn::store::Pace;
use tokio::signal::unix::Signal;

use super::audit::AuditFile;
use super::file_limits::FileLimits;
use crate::config::{Config, ConfigArgs, RELOADABLE};

/// Applies the keys of the process's log.
pub type ConfigureLog = Box<dyn Fn(&Config) + Send + Sync>;

/// The parts of the process that a reload needs.
pub struct Reloads {
    /// The requests to reload.
    pub hangups: Signal,
    /// The keys with which the instance was started.
    pub keys: toml::Table,
    /// Called with each new configuration.
    pub configure_log: ConfigureLog,
}

/// Reads the file that the key `login_rules` names.
///
/// # Errors
/// If it is unreadable or invalid.
pub fn load_login_rules(config: &Config) -> Result<Option<LoginRules>, LoginRulesError> {
    config.login_rules.as_deref().map(LoginRules::load).transpose()
}

/// `fixed` with the reloadable keys of `config`.
pub(super) fn gateway_config(
    fixed: quorate_gateway::Config,
    config: &Config,
    login_rules: Option<LoginRules>,
    file_limits: FileLimits,
) -> quorate_gateway::Config {
    if let Some(error) = file_limits.too_many_sessions(config.max_connections) {
        tracing::warn!("{error}");
    }
    quorate_gateway::Config {
        max_connections: config.max_connections.min(file_limits.sessions),
        superuser_connections: config.superuser_connections,
        connections_bound: file_limits.describe_limit(config.max_connections),
        slow_statement: Some(config.slow_statement).filter(|time| !time.is_zero()).unwrap_or(Duration::MAX),
        login_rules,
        audits_logins: config.audit_logins,
        ..fixed
    }
}

/// The components that a reload changes.
pub(super) struct Reloader {
    pub origin: ConfigArgs,
    pub gateway: Arc<Gateway>,
    /// The gateway's configuration without the reloadable keys.
    pub fixed: quorate_gateway::Config,
    pub file_limits: FileLimits,
    pub audit: AuditFile,
    pub disk: Arc<Disk>,
    pub scrub_pace: Pace,
}

impl Reloader {
    pub(super) async fn run(self, mut reloads: Reloads) {
        while reloads.hangups.recv().await.is_some() {
            if let Err(error) = quorate_budget::run_blocking(|| self.reload(&reloads)) {
                // The message of a syntax error quotes the file, so it is a field.
                let error = format!("{error:#}");
                tracing::error!(error, "the configuration was not reloaded, and all old values stay");
            }
        }
    }

    fn reload(&self, Reloads { keys: started, configure_log, .. }: &Reloads) -> anyhow::Result<()> {
        let keys = Config::keys(&self.origin)?;
        let config = Config::from_keys(&keys, &self.origin)?;
        let login_rules = load_login_rules(&config)?;
        configure_log(&config);
        self.audit.set_retention(config.audit_retention);
        self.disk.set_spill_limit(config.spill_limit);
        self.scrub_pace.set_percent(config.scrub_cpu_percent);
        self.gateway.reconfigure(gateway_config(self.fixed.clone(), &config, login_rules, self.file_limits));
        let is_pending = |key: &&str| !RELOADABLE.contains(key) && keys.get(*key) != started.get(*key);
        let pending: BTreeSet<&str> =
            keys.keys().chain(started.keys()).map(String::as_str).filter(is_pending).collect();
        if !pending.is_empty() {
            let keys = Vec::from_iter(pending).join(", ");
            tracing::warn!(keys, "these keys have changed, but take effect only at the next start");
        }
        let detail = Some("the configuration was reloaded");
        self.audit.record(&AuditEntry { event: AuditEvent::Grid, detail, ..AuditEntry::default() });
        tracing::info!("the configuration was reloaded");
        Ok(())
    }
}
