//! Validates the configurations of a whole grid together: `quorate check` before a start, `configCheck` while it runs.
//!
//! Changes nothing, and reports every finding: one invalid key hides no other.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;

use super::{Address, Config, ConfigArgs, PeerTls};

/// The DNS timeout.
const DNS_TIMEOUT: Duration = Duration::from_secs(2);

/// The configuration of one instance, as far as it could be read.
pub struct CheckedConfig {
    /// The file or instance name, for messages.
    pub label: String,
    /// `None` if there is none to read.
    pub config: Option<Config>,
    /// Invalid keys and their errors.
    pub errors: Vec<(String, String)>,
}

impl CheckedConfig {
    /// Validates one configuration on its own.
    #[must_use]
    pub fn new(label: String, keys: Result<toml::Table, String>) -> CheckedConfig {
        match keys.map(|keys| Config::read(&keys)) {
            Ok((config, errors)) => CheckedConfig { label, config: Some(config), errors },
            Err(why) => CheckedConfig { label, config: None, errors: vec![("(the file)".to_owned(), why)] },
        }
    }

    /// The advertised addresses by key, except those that are already invalid.
    fn advertised(&self) -> Vec<(&'static str, &Address)> {
        let Some(config) = &self.config else { return Vec::new() };
        let own = [
            ("sql_address", "sql_listen", Some(&config.sql_address)),
            ("peer_address", "peer_listen", Some(&config.peer_address)),
            ("supervisor_address", "supervisor_listen", config.supervision.advertised_address()),
        ];
        let is_right = |key: &str| !self.errors.iter().any(|(errors, _)| errors == key);
        own.into_iter()
            .filter(|(key, listen, _)| is_right(key) && is_right(listen))
            .filter_map(|(key, _, address)| Some((key, address?)))
            .collect()
    }
}

/// Adds conflicts between the configurations, and names that do not resolve on this machine.
pub async fn cross_check(all: &mut [CheckedConfig]) {
    let mut found = Vec::from_iter(all.iter().map(|own| conflicts(own, all)));
    for (own, found) in all.iter().zip(&mut found) {
        found.extend(join_all(own.advertised().into_iter().map(unresolved)).await.into_iter().flatten());
    }
    for (own, found) in all.iter_mut().zip(found) {
        own.errors.extend(found.into_iter().map(|(key, what)| (key.to_owned(), what)));
    }
}

/// The warnings about configurations that are valid, but risky in a grid of this many instances.
#[must_use]
pub fn warnings(all: &[CheckedConfig], instances: usize) -> Vec<String> {
    let alone = all.iter().filter(|own| instances > 1 && own.config.as_ref().is_some_and(Config::bootstraps_alone));
    let warning = |own: &CheckedConfig| {
        format!(
            "{} could create a second grid alone, because it has bootstrap_k and its management_peers names only \
             itself. Add the other management instances, or remove the bootstrap_ keys",
            own.label
        )
    };
    alone.map(warning).collect()
}

async fn unresolved((key, address): (&'static str, &Address)) -> Option<(&'static str, String)> {
    let found = tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host(address.to_string())).await;
    let is_known = found.is_ok_and(|found| found.is_ok_and(|mut addresses| addresses.next().is_some()));
    (!is_known).then(|| {
        (key, format!("cannot resolve the name in {address}; use a name that all hosts can resolve, or an IP address"))
    })
}

fn conflicts(own: &CheckedConfig, all: &[CheckedConfig]) -> Vec<(&'static str, String)> {
    let (Some(config), mut found) = (&own.config, Vec::new()) else { return Vec::new() };
    let others = || {
        all.iter().filter(|other| !std::ptr::eq(*other, own)).filter_map(|other| Some((other, other.config.as_ref()?)))
    };
    let has_other_hosts =
        others().any(|(_, other)| other.host != config.host && !(other.single_host && config.single_host));
    for (key, address) in own.advertised() {
        let is_same = |(other, at): &(&str, &Address)| *at == address && (key, *other) != ("supervisor_address", key);
        if address.is_loopback() && has_other_hosts {
            found.push((
                key,
                format!("{address} cannot be reached from the other hosts; use an address of host {}", config.host),
            ));
        } else if let Some((other, _)) = others().find(|(other, _)| other.advertised().iter().any(is_same)) {
            found.push((key, format!("{address} is also an address of {}; give each its own", other.label)));
        }
    }
    let strange = config.management_peers.iter().find(|peer| peer.is_loopback() && **peer != config.peer_address);
    if let Some(peer) = strange.filter(|_| has_other_hosts) {
        found.push((
            "management_peers",
            format!("{peer} is a loopback address; use the peer_address of each management instance"),
        ));
    }
    type Rule = (&'static str, fn(&Config, &Config) -> bool, &'static str);
    let rules: [Rule; 7] = [
        (
            "instance",
            |own, other| (&own.host, &own.instance) == (&other.host, &other.instance),
            "has the same host and name; choose another",
        ),
        (
            "data",
            |own, other| (&own.host, &own.data) == (&other.host, &other.data),
            "has the same directory; choose another",
        ),
        (
            "grid",
            |own, other| own.grid.is_some() && other.grid.is_some() && own.grid != other.grid,
            "names a different grid; use the same name in all files",
        ),
        (
            "peer_tls",
            |own, other| own.peer_tls >= PeerTls::Prefer && other.peer_tls == PeerTls::Off,
            "does not accept TLS; change peer_tls on all instances, one step at a time",
        ),
        (
            "peer_tls",
            |own, other| own.peer_tls == PeerTls::Require && other.peer_tls == PeerTls::Accept,
            "connects without TLS; set peer_tls to prefer there first",
        ),
        (
            "election_min",
            |own, other| own.election_min < 2 * other.heartbeat && own.heartbeat < other.heartbeat,
            "has a heartbeat longer than half of this value; use the same timeouts in all files",
        ),
        (
            "supervisor_listen",
            |own, other| own.supervision.listen.is_none() && other.supervision.listen.is_some(),
            "is supervised, but this instance is not; set the address on which quorate supervise should listen",
        ),
    ];
    let mut broken = BTreeMap::new();
    for (key, breaks, what) in rules {
        broken.extend(
            others()
                .find(|(_, other)| breaks(config, other))
                .map(|(other, _)| (key, format!("{} {what}", other.label))),
        );
    }
    found.extend(broken);
    found
}

/// Runs `quorate check`, and returns its output.
///
/// # Errors
/// With a line for each finding.
pub async fn files(files: &[PathBuf]) -> anyhow::Result<String> {
    let read = |file: &PathBuf| {
        let keys = Config::keys(&ConfigArgs { config: Some(file.clone()), flags: Vec::new() });
        CheckedConfig::new(
            file.display().to_string(),
            keys.map_err(|error| format!("{:#}", anyhow::Error::from(error))),
        )
    };
    let mut all: Vec<CheckedConfig> = files.iter().map(read).collect();
    cross_check(&mut all).await;
    let lines =
        all.iter().flat_map(|own| own.errors.iter().map(|(key, what)| format!("\n  {}: {key}: {what}", own.label)));
    let lines: String = lines.collect();
    anyhow::ensure!(
        lines.is_empty(),
        "the following keys are incorrect; for all keys, see: quorate start --help{lines}"
    );
    let warnings = warnings(&all, all.len());
    let verdict = if warnings.is_empty() { "correct" } else { "valid but risky" };
    let mut text = format!("Configuration: {verdict} on {} instances", all.len());
    text.extend(warnings.iter().map(|warning| format!("\n  Warning: {warning}")));
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn findings(files: &[String]) -> Vec<String> {
        let read = |(n, text): (u32, &String)| {
            CheckedConfig::new(format!("file{n}"), text.parse().map_err(|_| "no TOML".to_owned()))
        };
        let mut all: Vec<_> = (1..).zip(files).map(read).collect();
        cross_check(&mut all).await;
        all.iter().flat_map(|own| own.errors.iter().map(|(key, what)| format!("{} {key}: {what}", own.label))).collect()
    }

    #[tokio::test]
    async fn d11_each_loopback_address_is_a_separate_finding() {
        let file = |n| format!("host = 'h{n}'\ndata = '/d'\nsql_listen = 'localhost:1'\npeer_listen = '127.0.0.1:2'");
        let found = findings(&[1, 2, 3, 4].map(file)).await;
        assert_eq!(found.len(), 8, "{found:#?}");
        assert_eq!(
            found[7],
            "file4 peer_address: 127.0.0.1:2 cannot be reached from the other hosts; use an address of host h4"
        );
    }

    #[tokio::test]
    async fn s14_conflicts_between_files_are_reported_with_errors_in_single_files() {
        let file = |n, more| {
            format!(
                "host = 'h{n}'\ndata = '/d'\ninsecure = true\nsql_listen = '10.0.0.{n}:1'\npeer_listen = '10.0.0.{n}:2'\n{more}"
            )
        };
        assert_eq!(findings(&[file(1, ""), file(2, "")]).await, [""; 0]);
        let supervised = file(1, "supervisor_listen = '10.0.0.1:3'\nhttp_listen = '127.0.0.1:4'");
        let found =
            findings(&[supervised, file(2, "sql_address = '10.0.0.1:1'\nmemory_limt = 1"), "?".to_owned()]).await;
        let keys: Vec<_> = found.iter().filter_map(|line| line.split(':').next()).collect();
        assert_eq!(
            keys,
            [
                "file1 sql_address",
                "file2 memory_limt",
                "file2 sql_address",
                "file2 supervisor_listen",
                "file3 (the file)"
            ]
        );
    }
}
