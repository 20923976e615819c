//! The configuration of an instance: one TOML file, and flags of the same names that override it.
//!
//! [`KEYS`] is the only list of keys: parsing, `--help`, the reference and spelling suggestions derive from it. A
//! configuration is validated as a whole, and all errors are reported at once, by key. Loading reads only the file; it
//! resolves no names and creates nothing.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_files::remedy;
use thiserror::Error;

pub mod bootstrap;
pub mod check;
mod flags;
mod keys;
pub mod single_host;
mod supervision;
mod value;

pub use flags::ConfigArgs;
pub use keys::{KEYS, Key, RELOADABLE, keys_by_section};
pub use supervision::Supervision;
pub use value::Address;

use bootstrap::Bootstrap;
use value::Value;

/// Smallest [`Config::memory_limit`], in bytes: less does not hold the caches of an idle instance.
pub const MEMORY_LIMIT_MIN: u64 = 128 << 20;

/// Smallest default of [`Config::memory_limit`], in bytes, however small the machine is.
pub const MEMORY_LIMIT_DEFAULT_MIN: u64 = 512 << 20;

/// The environment variable in which a demo or supervisor tells its instances how many of them share the machine.
pub const INSTANCES_VARIABLE: &str = "QUORATE_INSTANCES_ON_HOST";

/// Keys whose rules depend on another key. If that one is unreadable, their errors are suppressed.
const DEPENDS: &[(&str, &str)] = &[
    ("grid", "bootstrap_k"),
    ("sql_listen", "certificates"),
    ("peer_listen", "certificates"),
    ("peer_listen", "peer_tls"),
    ("peer_tls", "certificates"),
    ("supervisor_listen", "certificates"),
    ("supervisor_listen", "peer_tls"),
    ("supervisor_address", "supervisor_listen"),
    ("probe_timeout", "probe_interval"),
    ("restart_window", "probe_interval"),
    ("restart_window", "probe_timeout"),
    ("sql_address", "sql_listen"),
    ("peer_address", "peer_listen"),
    ("management_peers", "roles"),
    ("management_peers", "peer_listen"),
    ("management_peers", "peer_address"),
    ("transaction_memory", "memory_limit"),
    ("election_min", "heartbeat"),
    ("election_max", "election_min"),
    ("replica_set_timeout", "election_max"),
];

/// A role of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Holds elements and executes SQL.
    Data,
    /// Is a member of the management group.
    Management,
}

/// Which requests for the console need a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleLogin {
    /// All.
    Always,
    /// Requests from other machines, and local ones with a header that proxies add.
    Forwarded,
    /// Only requests from other machines.
    Remote,
}

/// The format of the process's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for people.
    #[default]
    Text,
    /// One JSON object in each line.
    Json,
}

/// The stages of enabling TLS between instances. Adjacent stages interoperate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerTls {
    /// No TLS.
    Off,
    /// Accepts connections with and without TLS, and connects without.
    Accept,
    /// Accepts both, and connects with TLS.
    Prefer,
    /// Instances and operators need a certificate.
    Require,
}

/// The complete configuration of one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Name of the grid that it must belong to; `None` takes the grid that its management peers are in.
    pub grid: Option<String>,
    /// Name of the instance on its host.
    pub instance: String,
    /// Name of its machine. Copies of one replica set go to different machines.
    pub host: String,
    /// The data space group, from 1; `None` lets the grid choose.
    pub data_space_group: Option<u32>,
    /// Its roles: sorted, and never empty.
    pub roles: Vec<Role>,
    /// Data directory.
    pub data: PathBuf,
    /// Where it listens for SQL clients.
    pub sql_listen: Address,
    /// Where clients reach it.
    pub sql_address: Address,
    /// Where it listens for operators and the other instances.
    pub peer_listen: Address,
    /// Where operators and the other instances reach it.
    pub peer_address: Address,
    /// Where the management instances are reached, this one included if it is one.
    pub management_peers: Vec<Address>,
    /// Counts as a machine of its own although other instances share its host.
    pub single_host: bool,
    /// The directory with its certificate, its key and the trusted authorities.
    pub certificates: Option<PathBuf>,
    /// TLS with other instances and operators.
    pub peer_tls: PeerTls,
    /// Other machines may connect without TLS.
    pub without_tls: bool,
    /// Remote clients need no password, unless something else requires one.
    pub without_passwords: bool,
    /// Which requests from this machine need a password for the console; `None` leaves it to the grid.
    pub console_login: Option<ConsoleLogin>,
    /// The file with the rules for SQL logins.
    pub login_rules: Option<PathBuf>,
    /// Where it serves health probes and Prometheus metrics.
    pub http_listen: Option<Address>,
    /// How the grid bootstraps itself.
    pub bootstrap: Bootstrap,
    /// With an empty data directory, the instance replaces the one of its name.
    pub rebuild_if_empty: bool,
    /// `host` and addresses may differ from those that the grid knows.
    pub moved: bool,
    /// Use the data directory although it is an old copy.
    pub old_copy: bool,
    /// 1: a commit is on the disks of a majority before it is acknowledged.
    pub durability: u32,
    /// The memory limit in bytes, beyond which sessions get no more. It also determines the size of caches and large
    /// queries. `None` derives it from the machine's memory.
    pub memory_limit: Option<u64>,
    /// The most bytes of writes that one transaction buffers.
    pub transaction_memory: u64,
    /// The maximum number of concurrent sessions.
    pub max_connections: usize,
    /// The further sessions that only superusers may open.
    pub superuser_connections: usize,
    /// Whether elements serve reads locally under a lease. This is faster, but depends on clock rates.
    pub read_lease: bool,
    /// Whether a local leader transfers leadership to an instance that sends nearly all its requests.
    pub leaders_follow_load: bool,
    /// How long an operation waits for a replica set without a leader.
    pub replica_set_timeout: Duration,
    /// When a younger transaction that holds locks gives up waiting for an older one.
    pub deadlock_timeout: Duration,
    /// How long a prepared transaction waits for its outcome before the other participants are asked.
    pub in_doubt_patience: Duration,
    /// How long transactions may take to end when the instance drains.
    pub drain_timeout: Duration,
    /// The Raft heartbeat interval.
    pub heartbeat: Duration,
    /// A follower that has received nothing for `election_max` starts an election after an additional random delay of
    /// at least this.
    pub election_min: Duration,
    /// The upper bound of that random time.
    pub election_max: Duration,
    /// Bytes of log that are kept for a member that is behind; beyond it, the member gets a full copy. `None`: it
    /// follows the size of the store.
    pub log_retention: Option<u64>,
    /// How long log is kept for a member that is behind.
    pub log_retention_time: Duration,
    /// How long the outcomes of multi-set commits are kept after all sets have applied them. The active manager's value
    /// applies.
    pub outcome_retention: Duration,
    /// The epoch interval of databases whose first replica set is led here. Zero disables periodic epochs.
    pub epoch_interval: Duration,
    /// How far back the replica sets that are led here can be read.
    pub history_retention: Duration,
    /// Bytes of older versions that each of them keeps for that.
    pub history_size: u64,
    /// The time between two scrubs of an element. Zero turns them off.
    pub scrub_interval: Duration,
    /// The share of one core that scrubs may use.
    pub scrub_cpu_percent: u32,
    /// The disk space that clients cannot use, in bytes. `None` derives it from the disk's size.
    pub disk_reserve: Option<u64>,
    /// Bytes that all queries together may put on disk.
    pub spill_limit: u64,
    /// The duration from which a statement is logged. Zero disables this.
    pub slow_statement: Duration,
    /// The format of the log.
    pub log_format: LogFormat,
    /// The least severe level that is logged, such as `info`.
    pub log_level: String,
    /// Whether successful logins are recorded in the audit log.
    pub audit_logins: bool,
    /// The size of the audit log's files together, in bytes. Zero keeps everything.
    pub audit_retention: u64,
    /// The settings for its supervisor.
    pub supervision: Supervision,
    /// The file and the flags that all this came from.
    pub origin: ConfigArgs,
}

/// A configuration that cannot be used.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read configuration {}{}", path.display(), remedy(source))]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file is not TOML.
    #[error("configuration {} is not valid TOML", path.display())]
    NotToml {
        /// The file.
        path: PathBuf,
        /// The position and cause.
        source: Box<toml::de::Error>,
    },
    /// Some keys are wrong.
    #[error("{0}")]
    InvalidKeys(InvalidKeys),
}

/// Everything that is wrong with a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidKeys {
    /// The file, if there is one.
    pub file: Option<PathBuf>,
    /// Each key with its error, in the order of [`KEYS`]; unknown keys first.
    pub keys: Vec<(String, String)>,
}

impl fmt::Display for InvalidKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.file {
            Some(file) => write!(formatter, "the configuration {} cannot be used:", file.display())?,
            None => write!(formatter, "the configuration cannot be used:")?,
        }
        for (key, what) in &self.keys {
            write!(formatter, "\n  {key}: {what}")?;
        }
        Ok(())
    }
}

impl Config {
    /// The configuration of `quorate start`.
    ///
    /// # Errors
    /// When the file cannot be read or any key is wrong; all wrong keys are named.
    pub fn load(args: &ConfigArgs) -> Result<Self, ConfigError> {
        Self::from_keys(&Self::keys(args)?, args)
    }

    /// The configuration that the result of [`Config::keys`] describes.
    ///
    /// # Errors
    /// [`ConfigError::InvalidKeys`] with all wrong keys.
    pub fn from_keys(keys: &toml::Table, args: &ConfigArgs) -> Result<Self, ConfigError> {
        Ok(Self { origin: args.clone(), ..Self::from_table(keys, args.config.as_deref())? })
    }

    /// The file's current keys, overridden by the flags.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn keys(args: &ConfigArgs) -> Result<toml::Table, ConfigError> {
        let mut given = toml::Table::new();
        if let Some(path) = &args.config {
            let text = std::fs::read_to_string(path)
                .map_err(|source| ConfigError::Unreadable { path: path.clone(), source })?;
            given =
                text.parse().map_err(|source| ConfigError::NotToml { path: path.clone(), source: Box::new(source) })?;
        }
        for (key, value) in &args.flags {
            given.insert((*key).to_owned(), toml::Value::String(value.clone()));
        }
        Ok(given)
    }

    /// The configuration that a table of keys describes; `file` is named in errors.
    ///
    /// # Errors
    /// [`ConfigError::InvalidKeys`] with all wrong keys.
    pub fn from_table(given: &toml::Table, file: Option<&Path>) -> Result<Self, ConfigError> {
        match Self::read(given) {
            (config, errors) if errors.is_empty() => Ok(config),
            (_, keys) => Err(ConfigError::InvalidKeys(InvalidKeys { file: file.map(Path::to_owned), keys })),
        }
    }

    /// Reads as much as possible, and returns the invalid keys too. Their fields hold placeholders.
    pub fn read(given: &toml::Table) -> (Self, Vec<(String, String)>) {
        let mut errors: Vec<(String, String)> = given
            .keys()
            .filter(|name| !KEYS.iter().any(|key| key.name == name.as_str()))
            .map(|name| (name.clone(), unknown_key_message(name)))
            .collect();
        let mut draft = Draft::default();
        for key in KEYS {
            let text;
            let value = match (given.get(key.name), key.default) {
                (Some(value), _) => value,
                (None, Some(default)) => {
                    text = toml::Value::String(default.to_owned());
                    &text
                }
                (None, None) => continue,
            };
            if let Err(what) = (key.set)(&mut draft, Value::new(value)) {
                errors.push((key.name.to_owned(), what));
            }
        }
        // Rules across keys apply only if each key was readable.
        let unread: Vec<String> = errors.iter().map(|(name, _)| name.clone()).collect();
        let mut together = Vec::new();
        let config = draft.complete(&mut together);
        config.validate(&mut together);
        let hides = |unread: &str, name: &str| unread == name || DEPENDS.contains(&(name, unread));
        together.retain(|(name, _)| !unread.iter().any(|unread| hides(unread, name)));
        errors.extend(together.into_iter().map(|(name, what)| (name.to_owned(), what)));
        let place = |name: &str| KEYS.iter().position(|key| key.name == name).map_or(0, |place| place + 1);
        errors.sort_by_key(|(name, _)| place(name));
        (config, errors)
    }

    /// Whether it has a role.
    #[must_use]
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// Whether it creates a grid on an empty data directory without asking another instance.
    #[must_use]
    pub fn bootstraps_alone(&self) -> bool {
        self.bootstrap.k.is_some() && self.management_peers == std::slice::from_ref(&self.peer_address)
    }

    /// Rules that concern several keys, or the size of one.
    fn validate(&self, errors: &mut Vec<(&'static str, String)>) {
        let mut rule = |key, holds: bool, what: String| {
            if !holds {
                errors.push((key, what));
            }
        };
        // Without TLS, operators are not authenticated.
        let for_operators = self.peer_tls == PeerTls::Require || (self.without_tls && self.without_passwords);
        let listeners = [
            ("sql_listen", &self.sql_listen, self.certificates.is_some() || self.without_tls),
            ("peer_listen", &self.peer_listen, for_operators),
        ];
        let supervisor = self.supervision.listen.as_ref();
        self.supervision.validate(&mut rule);
        self.bootstrap.validate(self.grid.is_some(), &mut rule);
        rule(
            "http_listen",
            supervisor.is_none() || self.http_listen.is_some(),
            "missing: the supervisor needs this address for its probes; 127.0.0.1:7520 is usual".to_owned(),
        );
        let others = [Some(&self.sql_listen), Some(&self.peer_listen), self.http_listen.as_ref()];
        rule(
            "supervisor_listen",
            supervisor.is_none() || !others.contains(&supervisor),
            "it needs a port of its own".to_owned(),
        );
        for (key, address, may_be_open) in
            listeners.into_iter().chain(supervisor.map(|at| ("supervisor_listen", at, for_operators)))
        {
            let remedy = if self.certificates.is_some() {
                "set peer_tls = \"require\""
            } else {
                "set certificates (see quorate cert)"
            };
            let what = format!(
                "{address} can be reached from other machines, without TLS: {remedy}, listen on a loopback address, or set insecure = true"
            );
            rule(key, address.is_loopback() || may_be_open, what);
        }
        rule(
            "peer_tls",
            self.peer_tls == PeerTls::Off || self.certificates.is_some(),
            "requires the key certificates".to_owned(),
        );
        rule(
            "http_listen",
            self.http_listen.as_ref().is_none_or(|own| ![&self.sql_listen, &self.peer_listen].contains(&own)),
            "it needs a port of its own".to_owned(),
        );
        rule(
            "peer_listen",
            self.peer_listen != self.sql_listen,
            format!("{} is also sql_listen; the two need different ports", self.peer_listen),
        );
        for (key, address, listen) in
            [("sql_address", &self.sql_address, "sql_listen"), ("peer_address", &self.peer_address, "peer_listen")]
        {
            rule(
                key,
                !address.is_unspecified(),
                format!(
                    "{address} is a wildcard address; set the address that others should connect to (the default is \
                     {listen})"
                ),
            );
        }
        let own = self.management_peers.contains(&self.peer_address);
        if self.has(Role::Management) {
            rule(
                "management_peers",
                own,
                format!(
                    "must include this instance's own peer_address {}, because it has the management role",
                    self.peer_address
                ),
            );
        } else {
            rule(
                "management_peers",
                !self.management_peers.is_empty() && !own,
                "must list the management instances, and not this instance, which has no management role".to_owned(),
            );
        }
        let mut peers = self.management_peers.clone();
        peers.sort();
        peers.dedup();
        rule("management_peers", peers.len() == self.management_peers.len(), "contains an address twice".to_owned());
        rule(
            "management_peers",
            peers.len() <= 7,
            format!("{} management instances are too many; 3 or 5 are usual", peers.len()),
        );
        rule(
            "single_host",
            self.single_host || peers.iter().filter(|peer| peer.is_loopback()).count() < 2,
            "management_peers names several instances on this machine: set single_host = true if this is for testing"
                .to_owned(),
        );
        rule(
            "durability",
            self.durability == 1,
            format!(
                "must be 1, not {}; to change the durability of a database, use quorate-admin dbDurability",
                self.durability
            ),
        );
        // A configuration is valid on every machine or on none, so the smallest default counts.
        let memory_limit = self.memory_limit.unwrap_or(MEMORY_LIMIT_DEFAULT_MIN);
        rule("memory_limit", memory_limit >= MEMORY_LIMIT_MIN, "must be at least 128MiB".to_owned());
        rule(
            "transaction_memory",
            (1 << 20..=memory_limit / 2).contains(&self.transaction_memory),
            match self.memory_limit {
                Some(_) => "must be at least 1MiB and at most half of memory_limit".to_owned(),
                None => {
                    "must be at least 1MiB and at most 256MiB; for more, set memory_limit to twice as much".to_owned()
                }
            },
        );
        rule("max_connections", (1..=10_000).contains(&self.max_connections), "must be from 1 to 10000".to_owned());
        rule(
            "audit_retention",
            self.audit_retention == 0 || self.audit_retention >= 1 << 20,
            "must be 0 or at least 1MiB".to_owned(),
        );
        rule("data_space_group", self.data_space_group != Some(0), "groups are numbered from 1".to_owned());
        let ms = Duration::from_millis;
        rule("heartbeat", self.heartbeat >= ms(10), "must be at least 10ms".to_owned());
        rule(
            "election_min",
            self.election_min >= self.heartbeat * 2,
            "must be at least twice the heartbeat, or one late heartbeat triggers an election".to_owned(),
        );
        rule(
            "election_max",
            self.election_max >= self.election_min + ms(50),
            "must be at least 50ms above election_min, or elections end in repeated split votes".to_owned(),
        );
        rule(
            "replica_set_timeout",
            self.replica_set_timeout >= self.election_max,
            "must be at least election_max, or operations time out during an ordinary failover".to_owned(),
        );
        rule(
            "log_retention",
            self.log_retention.is_none_or(|bytes| bytes >= 16 << 20),
            "must be at least 16MiB".to_owned(),
        );
        rule("log_retention_time", self.log_retention_time >= ms(1000), "must be at least 1s".to_owned());
        rule("outcome_retention", self.outcome_retention >= ms(1000), "must be at least 1s".to_owned());
        rule(
            "epoch_interval",
            self.epoch_interval.is_zero() || self.epoch_interval >= ms(100),
            "must be 0s or at least 100ms, because each epoch briefly blocks writers".to_owned(),
        );
    }
}

/// A partially read configuration, in which keys without a default may be missing.
#[derive(Debug, Default)]
pub struct Draft {
    grid: Option<String>,
    instance: Option<String>,
    host: Option<String>,
    data_space_group: Option<u32>,
    roles: Option<Vec<Role>>,
    data: Option<PathBuf>,
    sql_listen: Option<Address>,
    sql_address: Option<Address>,
    peer_listen: Option<Address>,
    peer_address: Option<Address>,
    management_peers: Option<Vec<Address>>,
    single_host: bool,
    insecure: bool,
    certificates: Option<PathBuf>,
    peer_tls: Option<PeerTls>,
    without_tls: bool,
    without_passwords: bool,
    console_login: Option<ConsoleLogin>,
    login_rules: Option<PathBuf>,
    http_listen: Option<Address>,
    bootstrap: Bootstrap,
    rebuild_if_empty: bool,
    moved: bool,
    old_copy: bool,
    durability: u32,
    memory_limit: Option<u64>,
    transaction_memory: u64,
    max_connections: usize,
    superuser_connections: usize,
    read_lease: bool,
    leaders_follow_load: bool,
    replica_set_timeout: Duration,
    deadlock_timeout: Duration,
    in_doubt_patience: Duration,
    drain_timeout: Duration,
    heartbeat: Duration,
    election_min: Duration,
    election_max: Duration,
    log_retention: Option<u64>,
    log_retention_time: Duration,
    outcome_retention: Duration,
    epoch_interval: Duration,
    history_retention: Duration,
    history_size: u64,
    scrub_interval: Duration,
    scrub_cpu_percent: u32,
    disk_reserve: Option<u64>,
    spill_limit: u64,
    slow_statement: Duration,
    log_format: LogFormat,
    log_level: String,
    audit_logins: bool,
    audit_retention: u64,
    supervision: Supervision,
}

impl Draft {
    /// Fills in derived values, and records missing keys.
    fn complete(self, errors: &mut Vec<(&'static str, String)>) -> Config {
        let mut missing = |key: &'static str, what: &str| errors.push((key, format!("missing: {what}")));
        let host = match (self.host, self.single_host) {
            (Some(host), _) => host,
            (None, true) => "localhost".to_owned(),
            (None, false) => {
                missing("host", "the name of this machine, used to keep copies on different hosts");
                String::new()
            }
        };
        if self.data.is_none() {
            missing("data", "the path of the data directory");
        }
        // A placeholder for an address that could not be read; its key is named as wrong already.
        let nowhere = || Address::new("127.0.0.1", 1);
        let sql_listen = self.sql_listen.unwrap_or_else(nowhere);
        let peer_listen = self.peer_listen.unwrap_or_else(nowhere);
        let peer_address = self.peer_address.unwrap_or_else(|| peer_listen.clone());
        let is_unlisted = self.management_peers.as_ref().is_some_and(|peers| !peers.contains(&peer_address));
        let usual = if is_unlisted { vec![Role::Data] } else { vec![Role::Data, Role::Management] };
        let roles = self.roles.unwrap_or(usual);
        let management = roles.contains(&Role::Management);
        let alone = if management { vec![peer_address.clone()] } else { Vec::new() };
        Config {
            grid: self.grid,
            instance: self.instance.unwrap_or_default(),
            host,
            data_space_group: self.data_space_group,
            roles,
            data: self.data.unwrap_or_default(),
            sql_address: self.sql_address.unwrap_or_else(|| sql_listen.clone()),
            sql_listen,
            peer_listen,
            peer_address,
            management_peers: self.management_peers.unwrap_or(alone),
            single_host: self.single_host,
            peer_tls: self.peer_tls.unwrap_or(if self.certificates.is_some() {
                PeerTls::Require
            } else {
                PeerTls::Off
            }),
            certificates: self.certificates,
            without_tls: self.without_tls || self.insecure,
            without_passwords: self.without_passwords || self.insecure,
            console_login: self.console_login,
            login_rules: self.login_rules,
            http_listen: self.http_listen,
            bootstrap: self.bootstrap,
            rebuild_if_empty: self.rebuild_if_empty,
            moved: self.moved,
            old_copy: self.old_copy,
            durability: self.durability,
            memory_limit: self.memory_limit,
            transaction_memory: self.transaction_memory,
            max_connections: self.max_connections,
            superuser_connections: self.superuser_connections,
            read_lease: self.read_lease,
            leaders_follow_load: self.leaders_follow_load,
            replica_set_timeout: self.replica_set_timeout,
            deadlock_timeout: self.deadlock_timeout,
            in_doubt_patience: self.in_doubt_patience,
            drain_timeout: self.drain_timeout,
            heartbeat: self.heartbeat,
            election_min: self.election_min,
            election_max: self.election_max,
            log_retention: self.log_retention,
            log_retention_time: self.log_retention_time,
            outcome_retention: self.outcome_retention,
            epoch_interval: self.epoch_interval,
            history_retention: self.history_retention,
            history_size: self.history_size,
            scrub_interval: self.scrub_interval,
            scrub_cpu_percent: self.scrub_cpu_percent,
            disk_reserve: self.disk_reserve,
            spill_limit: self.spill_limit,
            slow_statement: self.slow_statement,
            log_format: self.log_format,
            log_level: self.log_level,
            audit_logins: self.audit_logins,
            audit_retention: self.audit_retention,
            supervision: self.supervision,
            origin: ConfigArgs::default(),
        }
    }
}

fn unknown_key_message(name: &str) -> String {
    let closest = KEYS.iter().map(|key| (edit_distance(name, key.name), key.name)).min();
    match closest {
        Some((distance, closest)) if distance <= 1 + name.len() / 4 => format!("unknown key; did you mean {closest}?"),
        _ => "unknown key; quorate start --help lists all of them".to_owned(),
    }
}

/// The edit distance of two words, ignoring case and dashes.
fn edit_distance(left: &str, right: &str) -> usize {
    let letters = |text: &str| text.to_lowercase().replace('-', "_").chars().collect::<Vec<char>>();
    let (left, right) = (letters(left), letters(right));
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (above, letter) in left.iter().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], above + 1);
        for (index, other) in right.iter().enumerate() {
            let change = diagonal + usize::from(letter != other);
            diagonal = row[index + 1];
            row[index + 1] = change.min(diagonal + 1).min(row[index] + 1);
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests;
