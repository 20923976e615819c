//! The keys that say how an instance is supervised. The supervisor reads them from the instance's own file.

use std::time::Duration;

use super::Address;

/// How `quorate supervise` treats an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Supervision {
    /// The supervisor's listen address for operators. `None` if the instance is unsupervised.
    pub listen: Option<Address>,
    /// The advertised address, if it differs from `listen`.
    pub address: Option<Address>,
    /// The interval between probes.
    pub probe_interval: Duration,
    /// An instance that does not answer one within this has failed.
    pub probe_timeout: Duration,
    /// The restart limit within `restart_window`. The next failure raises an alarm.
    pub restart_count: u32,
    /// See `restart_count`.
    pub restart_window: Duration,
    /// How long a start may take until the instance answers as a member of its grid.
    pub start_timeout: Duration,
    /// The total time limit of a stop.
    pub stop_timeout: Duration,
    /// The percentage of `stop_timeout` after which the process is killed.
    pub soft_stop_pct: u32,
    /// The command that `sh -c` runs on an alarm.
    pub alarm_command: Option<String>,
}

impl Supervision {
    /// Where operators reach the supervisor.
    #[must_use]
    pub fn advertised_address(&self) -> Option<&Address> {
        self.listen.as_ref().map(|listen| self.address.as_ref().unwrap_or(listen))
    }

    /// The time limit of a graceful stop.
    #[must_use]
    pub fn soft_stop_timeout(&self) -> Duration {
        self.stop_timeout * self.soft_stop_pct.min(100) / 100
    }

    pub(super) fn validate(&self, rule: &mut impl FnMut(&'static str, bool, String)) {
        let intervals = Duration::from_millis(100)..=Duration::from_secs(60);
        rule("probe_interval", intervals.contains(&self.probe_interval), "must be from 100ms to 60s".to_owned());
        rule("probe_timeout", self.probe_timeout > self.probe_interval, "must be more than probe_interval".to_owned());
        let least =
            (self.probe_interval + self.probe_timeout + self.soft_stop_timeout()).saturating_mul(self.restart_count);
        rule(
            "restart_window",
            self.restart_window >= least,
            format!(
                "must be at least {}s (restart_count times the sum of probe_interval, probe_timeout and the graceful \
                 stop time), or a hanging instance is restarted forever",
                least.as_secs_f64().ceil()
            ),
        );
        rule("soft_stop_pct", (1..=100).contains(&self.soft_stop_pct), "must be from 1 to 100".to_owned());
        rule(
            "supervisor_address",
            self.address.is_none() || self.listen.is_some(),
            "requires the key supervisor_listen".to_owned(),
        );
        rule(
            "supervisor_address",
            !self.advertised_address().is_some_and(Address::is_unspecified),
            "supervisor_listen is a wildcard address; set the address that operators should connect to".to_owned(),
        );
    }
}
