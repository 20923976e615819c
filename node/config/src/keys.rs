//! Every configuration key: its name, default, help text and parser.

use super::bootstrap::ISOLATION_LEVELS;
use super::value::Value;
use super::{ConsoleLogin, Draft, LogFormat, PeerTls, Role};

/// One key, and the flag of the same name.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// Name in the file.
    pub name: &'static str,
    /// Name as a flag, without its dashes.
    pub flag: &'static str,
    /// The kind of value, as shown in the help.
    pub value: &'static str,
    /// Its default, as it could be written; `None` when it is required, optional, or follows from other keys.
    pub default: Option<&'static str>,
    /// A summary line, then any details in lines of at most 100 columns. Explains the default if `default` is `None`.
    pub help: &'static str,
    /// Parses a value into the draft, or returns an error message.
    pub(super) set: fn(&mut Draft, Value) -> Result<(), String>,
}

impl Key {
    /// The first line of its help.
    #[must_use]
    pub fn summary(&self) -> &'static str {
        self.help.lines().next().unwrap_or_default()
    }

    /// The rest of its help; may be empty.
    #[must_use]
    pub fn details(&self) -> &'static str {
        self.help.split_once('\n').map_or("", |(_, details)| details)
    }
}

/// The first key of each section of the help, and the section's title.
const SECTIONS: &[(&str, &str)] = &[
    ("grid", "Identity and data directory"),
    ("sql_listen", "Network"),
    ("certificates", "Security"),
    ("bootstrap_k", "Bootstrap"),
    ("moved", "Recovery and durability"),
    ("memory_limit", "Memory and connections"),
    ("read_lease", "Replication and transactions"),
    ("epoch_interval", "History, disk space and logging"),
    ("supervisor_listen", "Supervisor"),
];

/// The keys that a running instance reads again on SIGHUP.
pub const RELOADABLE: &[&str] = &[
    "login_rules",
    "max_connections",
    "superuser_connections",
    "spill_limit",
    "scrub_cpu_percent",
    "slow_statement",
    "log_format",
    "log_level",
    "audit_logins",
    "audit_retention",
];

/// All keys in order, each with the title of its section.
pub fn keys_by_section() -> impl Iterator<Item = (&'static str, &'static Key)> {
    KEYS.iter().scan("", |section, key| {
        if let Some(&(_, title)) = SECTIONS.iter().find(|(first, _)| *first == key.name) {
            *section = title;
        }
        Some((*section, key))
    })
}

/// All keys, in the order of the documentation.
pub const KEYS: &[Key] = &[
    Key {
        name: "grid",
        flag: "grid",
        value: "NAME",
        default: None,
        help: "Name of the grid that the instance must belong to\n\
               Default: the grid of its management peers.",
        set: |draft, value| value.name().map(|name| draft.grid = Some(name)),
    },
    Key {
        name: "instance",
        flag: "instance",
        value: "NAME",
        default: Some("instance1"),
        help: "Name of the instance on its host\n\
               Cannot be changed once the instance belongs to a grid.",
        set: |draft, value| value.name().map(|name| draft.instance = Some(name)),
    },
    Key {
        name: "host",
        flag: "host",
        value: "NAME",
        default: None,
        help: "Name of this machine\n\
               Required unless single_host is true. Copies of the same row are kept on different hosts.",
        set: |draft, value| value.text().map(|name| draft.host = Some(name)),
    },
    Key {
        name: "data_space_group",
        flag: "data-space-group",
        value: "N",
        default: None,
        help: "Failure domain of the instance, from 1 to k\n\
               Every row has one copy in each data space group. Default: chosen by the grid. Cannot be changed once\n\
               the instance belongs to a grid.",
        set: |draft, value| value.count(u32::MAX).map(|group| draft.data_space_group = Some(group)),
    },
    Key {
        name: "roles",
        flag: "roles",
        value: "ROLE,…",
        default: None,
        help: "Roles of the instance: data, management, or both\n\
               Default: both, but only data if management_peers does not list this instance.\n\
               The instances with the management role create the grid; 3 or 5 are usual, 7 is the maximum. After\n\
               that, the mgmt commands of quorate-admin decide which instances manage it. Cannot be changed once\n\
               the instance belongs to a grid.",
        set: |draft, value| {
            let mut roles = Vec::new();
            for role in value.texts()? {
                roles.push(match role.as_str() {
                    "data" => Role::Data,
                    "management" => Role::Management,
                    other => return Err(format!("\"{other}\" is not a role; use data or management")),
                });
            }
            roles.sort_unstable();
            roles.dedup();
            if roles.is_empty() {
                return Err("must include data, management, or both".to_owned());
            }
            draft.roles = Some(roles);
            Ok(())
        },
    },
    Key {
        name: "data",
        flag: "data",
        value: "DIRECTORY",
        default: None,
        help: "Data directory\n\
               Required. A relative path is resolved against the working directory.",
        set: |draft, value| value.text().map(|path| draft.data = Some(path.into())),
    },
    Key {
        name: "sql_listen",
        flag: "sql-listen",
        value: "HOST:PORT",
        default: Some("127.0.0.1:7500"),
        help: "Address to listen on for PostgreSQL clients",
        set: |draft, value| value.address().map(|address| draft.sql_listen = Some(address)),
    },
    Key {
        name: "sql_address",
        flag: "sql-address",
        value: "HOST:PORT",
        default: None,
        help: "Address that clients use to reach this instance\n\
               Default: sql_listen.",
        set: |draft, value| value.address().map(|address| draft.sql_address = Some(address)),
    },
    Key {
        name: "peer_listen",
        flag: "peer-listen",
        value: "HOST:PORT",
        default: Some("127.0.0.1:7510"),
        help: "Address to listen on for quorate-admin and the other instances",
        set: |draft, value| value.address().map(|address| draft.peer_listen = Some(address)),
    },
    Key {
        name: "peer_address",
        flag: "peer-address",
        value: "HOST:PORT",
        default: None,
        help: "Address that quorate-admin and the other instances use to reach this instance\n\
               Default: peer_listen.",
        set: |draft, value| value.address().map(|address| draft.peer_address = Some(address)),
    },
    Key {
        name: "management_peers",
        flag: "management-peers",
        value: "HOST:PORT,…",
        default: None,
        help: "The peer_address of every management instance\n\
               Include this instance if it has the management role. The list is used to create the grid, to join\n\
               it, and to find it after a restart. Default: this instance alone.",
        set: |draft, value| value.addresses().map(|peers| draft.management_peers = Some(peers)),
    },
    Key {
        name: "single_host",
        flag: "single-host",
        value: "BOOLEAN",
        default: Some("false"),
        help: "Treat instances on the same machine as separate hosts (for testing)\n\
               Cannot be changed once the instance belongs to a grid.",
        set: |draft, value| value.boolean().map(|on| draft.single_host = on),
    },
    Key {
        name: "http_listen",
        flag: "http-listen",
        value: "HOST:PORT",
        default: None,
        help: "Address of the web console, health probes and metrics\n\
               The health probes, /state and /metrics need no authentication. Default: no HTTP listener. The\n\
               packaged configuration file uses 127.0.0.1:7520.",
        set: |draft, value| value.address().map(|address| draft.http_listen = Some(address)),
    },
    Key {
        name: "certificates",
        flag: "certificates",
        value: "DIRECTORY",
        default: None,
        help: "Directory with ca.crt, tls.crt and tls.key\n\
               Create them with `quorate cert instance`. Default: no TLS.",
        set: |draft, value| value.text().map(|path| draft.certificates = Some(path.into())),
    },
    Key {
        name: "peer_tls",
        flag: "peer-tls",
        value: "STEP",
        default: None,
        help: "TLS for other instances and quorate-admin: off, accept, prefer or require\n\
               Default: require if certificates is set, otherwise off. To turn on TLS in a running grid, take all\n\
               instances through accept and prefer first. If other machines can reach peer_listen, you need either\n\
               require, or both without_tls and without_passwords.",
        set: |draft, value| {
            draft.peer_tls = Some(match value.text()?.as_str() {
                "off" => PeerTls::Off,
                "accept" => PeerTls::Accept,
                "prefer" => PeerTls::Prefer,
                "require" => PeerTls::Require,
                other => return Err(format!("\"{other}\" is not one of off, accept, prefer or require")),
            });
            Ok(())
        },
    },
    Key {
        name: "without_tls",
        flag: "without-tls",
        value: "BOOLEAN",
        default: Some("false"),
        help: "Accept connections from other machines without TLS",
        set: |draft, value| value.boolean().map(|on| draft.without_tls = on),
    },
    Key {
        name: "without_passwords",
        flag: "without-passwords",
        value: "BOOLEAN",
        default: Some("false"),
        help: "Accept remote clients without a password (trust authentication)\n\
               Applies until `quorate-admin gridSecure` is run.",
        set: |draft, value| value.boolean().map(|on| draft.without_passwords = on),
    },
    Key {
        name: "insecure",
        flag: "insecure",
        value: "BOOLEAN",
        default: Some("false"),
        help: "Set both without_tls and without_passwords",
        set: |draft, value| value.boolean().map(|on| draft.insecure = on),
    },
    Key {
        name: "console_login",
        flag: "console-login",
        value: "WHEN",
        default: None,
        help: "When the web console asks for a password: always, forwarded or remote\n\
               With forwarded, direct requests to localhost need none. With remote, neither do those that a proxy\n\
               on this machine forwards. Default: always if the grid was first secured at feature level 3 or later,\n\
               otherwise forwarded.",
        set: |draft, value| {
            draft.console_login = Some(match value.text()?.as_str() {
                "always" => ConsoleLogin::Always,
                "forwarded" => ConsoleLogin::Forwarded,
                "remote" => ConsoleLogin::Remote,
                other => return Err(format!("\"{other}\" is not one of always, forwarded or remote")),
            });
            Ok(())
        },
    },
    Key {
        name: "login_rules",
        flag: "login-rules",
        value: "FILE",
        default: None,
        help: "File with rules for SQL logins, in the format of pg_hba.conf\n\
               The first rule that matches a client's address, database and role selects its authentication. A\n\
               client that matches none is refused. Default: every role may connect from any address.",
        set: |draft, value| value.text().map(|path| draft.login_rules = Some(path.into())),
    },
    Key {
        name: "bootstrap_k",
        flag: "bootstrap-k",
        value: "N",
        default: None,
        help: "Create the grid automatically, with this many copies of every row\n\
               Needs the key grid. The first of the management_peers creates it once all of them run and belong to\n\
               no grid, unless one of them has belonged to it before. Give all instances the same bootstrap keys.\n\
               Default: wait for `quorate-admin gridCreate`.",
        set: |draft, value| value.count(u32::MAX).map(|k| draft.bootstrap.k = Some(k)),
    },
    Key {
        name: "bootstrap_superuser",
        flag: "bootstrap-superuser",
        value: "NAME",
        default: Some("postgres"),
        help: "Name of the superuser that gets the bootstrap password",
        set: |draft, value| value.text().map(|name| draft.bootstrap.superuser = name),
    },
    Key {
        name: "bootstrap_password_file",
        flag: "bootstrap-password-file",
        value: "FILE",
        default: None,
        help: "Secure a grid that has no passwords yet, with the password in this file\n\
               The first line holds the password or its SCRAM-SHA-256 verifier. A secured grid is never changed.\n\
               Default: wait for `quorate-admin gridSecure`.",
        set: |draft, value| value.text().map(|path| draft.bootstrap.password_file = Some(path.into())),
    },
    Key {
        name: "bootstrap_database",
        flag: "bootstrap-database",
        value: "NAME",
        default: None,
        help: "Create and open this database in a grid that has never had one\n\
               It is placed on the instances that have joined by then. Default: none.",
        set: |draft, value| value.name().map(|name| draft.bootstrap.database = Some(name)),
    },
    Key {
        name: "bootstrap_isolation",
        flag: "bootstrap-isolation",
        value: "LEVEL",
        default: Some("serializable"),
        help: "Default isolation level of that database: serializable, repeatableRead or readCommitted",
        set: |draft, value| match value.text()? {
            level if ISOLATION_LEVELS.contains(&level.as_str()) => {
                draft.bootstrap.isolation = level;
                Ok(())
            }
            other => Err(format!("\"{other}\" is not one of {}", ISOLATION_LEVELS.join(", "))),
        },
    },
    Key {
        name: "moved",
        flag: "moved",
        value: "BOOLEAN",
        default: Some("false"),
        help: "Accept a changed host, sql_address or peer_address, and tell the grid\n\
               Needs feature level 2. Move one instance at a time: stop it, change the keys (including its own\n\
               entry in management_peers), and start it once with --moved. The other instances need no change. The\n\
               start is refused if the name or address is taken, or if two copies of a row would be on one host.",
        set: |draft, value| value.boolean().map(|on| draft.moved = on),
    },
    Key {
        name: "rebuild_if_empty",
        flag: "rebuild-if-empty",
        value: "BOOLEAN",
        default: Some("false"),
        help: "With an empty data directory, replace the instance of the same name\n\
               This is `quorate-admin instanceReplace -apply`, with the same checks, and the old directory can never\n\
               be used again. An instance with a damaged Raft log sets its files aside and does the same. Do not set\n\
               it where a volume may be mounted late. Default: exit with an error.",
        set: |draft, value| value.boolean().map(|on| draft.rebuild_if_empty = on),
    },
    Key {
        name: "old_copy",
        flag: "old-copy",
        value: "BOOLEAN",
        default: Some("false"),
        help: "With k = 1: start from an outdated copy of the data directory\n\
               Everything written to this instance since the copy was made is lost. Use it for one start only.",
        set: |draft, value| value.boolean().map(|on| draft.old_copy = on),
    },
    Key {
        name: "durability",
        flag: "durability",
        value: "N",
        default: Some("1"),
        help: "Durability of new databases; must be 1\n\
               Use `quorate-admin dbDurability` to change the durability of a database.",
        set: |draft, value| value.count(u32::MAX).map(|durability| draft.durability = durability),
    },
    Key {
        name: "memory_limit",
        flag: "memory-limit",
        value: "BYTES",
        default: None,
        help: "Memory budget of the instance; sessions cannot allocate beyond it\n\
               Default: a quarter of the memory of the machine or cgroup, divided by the number of instances on the\n\
               host, and at least 512MiB. A configured value must be at least 128MiB. Allow the process twice the\n\
               limit plus 256MiB. The block cache of all elements is an eighth of the first 512 MiB and a third of\n\
               the rest. A further quarter of that size caches rows read by key. Each element has write buffers of\n\
               1/32 of the limit (8 to 64 MiB), or three times that while its disk lags. A join, aggregation or\n\
               sort has working memory of 1/32 of the limit, and at least 16 MiB. Larger hash tables share a sixth\n\
               of the limit. Beyond that they spill to scratch/queries in the data directory.",
        set: |draft, value| value.bytes().map(|bytes| draft.memory_limit = Some(bytes)),
    },
    Key {
        name: "transaction_memory",
        flag: "transaction-memory",
        value: "BYTES",
        default: Some("64MiB"),
        help: "Maximum size of the writes that one transaction buffers in memory\n\
               From 1MiB to half of memory_limit, or to 256MiB if that is not set. Only writes after a savepoint\n\
               reach this limit; other writes are streamed to their replica set once they exceed 4 MiB for that set.\n\
               While writes are being sent, the transaction can hold twice this amount.",
        set: |draft, value| value.bytes().map(|bytes| draft.transaction_memory = bytes),
    },
    Key {
        name: "max_connections",
        flag: "max-connections",
        value: "N",
        default: Some("200"),
        help: "Maximum number of concurrent sessions on this instance\n\
               From 1 to 10000. The effective limit is lower if the process cannot open enough files.",
        set: |draft, value| value.count(u32::MAX).map(|count| draft.max_connections = count as usize),
    },
    Key {
        name: "superuser_connections",
        flag: "superuser-connections",
        value: "N",
        default: Some("3"),
        help: "Number of sessions beyond max_connections that only superusers may open\n\
               From 0 to 20. They exist only in a secured grid.",
        set: |draft, value| value.count(20).map(|count| draft.superuser_connections = count as usize),
    },
    Key {
        name: "read_lease",
        flag: "read-lease",
        value: "BOOLEAN",
        default: Some("off"),
        help: "Serve reads under a lease instead of a quorum check (faster, but relies on clock rates)\n\
               A leader then confirms reads without asking other copies. Any copy serves a serializable SELECT by\n\
               key outside a transaction block by itself, while its replica set is not being written. Reads stay\n\
               up to date only if the monotonic clocks of all machines run at rates within 10% of each other. A\n\
               clock that stops while its machine is suspended or migrated can cause stale reads. Writes wait for\n\
               the slowest copy that holds a lease, and up to 0.4 s longer when that copy stops responding, a\n\
               leader is lost or membership changes. Only instances with this key on hold or grant leases.",
        set: |draft, value| value.boolean().map(|on| draft.read_lease = on),
    },
    Key {
        name: "leaders_follow_load",
        flag: "leaders-follow-load",
        value: "BOOLEAN",
        default: Some("on"),
        help: "Move a busy replica set's leader to the instance that sends nearly all its requests\n\
               This saves network round trips. Use the same value on all instances, or leadership moves back and\n\
               forth.",
        set: |draft, value| value.boolean().map(|on| draft.leaders_follow_load = on),
    },
    Key {
        name: "replica_set_timeout",
        flag: "replica-set-timeout",
        value: "TIME",
        default: Some("5s"),
        help: "How long an operation waits for a replica set that has no leader\n\
               At least election_max.",
        set: |draft, value| value.time().map(|time| draft.replica_set_timeout = time),
    },
    Key {
        name: "deadlock_timeout",
        flag: "deadlock-timeout",
        value: "TIME",
        default: Some("100ms"),
        help: "How long a transaction waits for a lock before checking for a deadlock",
        set: |draft, value| value.time().map(|time| draft.deadlock_timeout = time),
    },
    Key {
        name: "in_doubt_patience",
        flag: "in-doubt-patience",
        value: "TIME",
        default: Some("500ms"),
        help: "How long a prepared transaction waits for its outcome before asking the other participants",
        set: |draft, value| value.time().map(|time| draft.in_doubt_patience = time),
    },
    Key {
        name: "drain_timeout",
        flag: "drain-timeout",
        value: "TIME",
        default: Some("10s"),
        help: "How long open transactions get to finish after SIGTERM or `instanceStop --drain`\n\
               Make the service manager or supervisor wait longer than this.",
        set: |draft, value| value.time().map(|time| draft.drain_timeout = time),
    },
    Key {
        name: "heartbeat",
        flag: "heartbeat",
        value: "TIME",
        default: Some("150ms"),
        help: "Interval between a Raft leader's heartbeats\n\
               At least 10ms.",
        set: |draft, value| value.time().map(|time| draft.heartbeat = time),
    },
    Key {
        name: "election_min",
        flag: "election-min",
        value: "TIME",
        default: Some("300ms"),
        help: "Lower bound of the random election delay\n\
               A follower starts an election after hearing nothing from its leader for election_max plus a random\n\
               delay between election_min and election_max. At least twice the heartbeat.",
        set: |draft, value| value.time().map(|time| draft.election_min = time),
    },
    Key {
        name: "election_max",
        flag: "election-max",
        value: "TIME",
        default: Some("600ms"),
        help: "Election timeout, and upper bound of the random election delay\n\
               At least 50ms more than election_min.",
        set: |draft, value| value.time().map(|time| draft.election_max = time),
    },
    Key {
        name: "log_retention",
        flag: "log-retention",
        value: "BYTES",
        default: None,
        help: "Maximum size of the Raft log kept for a lagging replica\n\
               Default: 1GiB, or half the size of the replica's rows if that is more. At least 16MiB. A replica that\n\
               lags further receives a full copy instead.",
        set: |draft, value| value.bytes().map(|bytes| draft.log_retention = Some(bytes)),
    },
    Key {
        name: "log_retention_time",
        flag: "log-retention-time",
        value: "TIME",
        default: Some("1h"),
        help: "How long the Raft log is kept for a lagging replica\n\
               At least 1s. Stores are flushed every 30 s, or at this interval if it is shorter.",
        set: |draft, value| value.time().map(|time| draft.log_retention_time = time),
    },
    Key {
        name: "outcome_retention",
        flag: "outcome-retention",
        value: "TIME",
        default: Some("10min"),
        help: "How long transaction outcomes are kept for dbRevive\n\
               At least 1s. This bounds how far a surviving copy may lag if dbRevive is to resolve its\n\
               transactions. The value on the active management instance applies.",
        set: |draft, value| value.time().map(|time| draft.outcome_retention = time),
    },
    Key {
        name: "epoch_interval",
        flag: "epoch-interval",
        value: "TIME",
        default: Some("1s"),
        help: "Interval between epochs (consistent snapshots) while a database changes\n\
               At least 100ms, or 0s to create epochs only on request. The value on the leader of the database's\n\
               first replica set applies.",
        set: |draft, value| value.time_or_zero().map(|time| draft.epoch_interval = time),
    },
    Key {
        name: "history_retention",
        flag: "history-retention",
        value: "TIME",
        default: Some("1h"),
        help: "How far back AS OF SYSTEM TIME can read\n\
               The value on each replica set's leader applies.",
        set: |draft, value| value.time_or_zero().map(|time| draft.history_retention = time),
    },
    Key {
        name: "history_size",
        flag: "history-size",
        value: "BYTES",
        default: Some("1GiB"),
        help: "Maximum size of old row versions kept for AS OF SYSTEM TIME, per replica set\n\
               Beyond it, the oldest epochs expire early. The value on each replica set's leader applies.",
        set: |draft, value| value.bytes().map(|bytes| draft.history_size = bytes),
    },
    Key {
        name: "scrub_interval",
        flag: "scrub-interval",
        value: "TIME",
        default: Some("168h"),
        help: "Time between two scrubs of an element\n\
               A scrub reads all files and compares the copies, so that damage is repaired early. 0s turns scrubs off.",
        set: |draft, value| value.time_or_zero().map(|time| draft.scrub_interval = time),
    },
    Key {
        name: "scrub_cpu_percent",
        flag: "scrub-cpu-percent",
        value: "N",
        default: Some("2"),
        help: "Share of one core that all scrubs of the instance may use, from 1 to 100\n\
               Raise it if scrubs take longer than scrub_interval.",
        set: |draft, value| match value.count(100)? {
            0 => Err("must not be zero; scrub_interval = \"0s\" turns scrubs off".to_owned()),
            percent => {
                draft.scrub_cpu_percent = percent;
                Ok(())
            }
        },
    },
    Key {
        name: "disk_reserve",
        flag: "disk-reserve",
        value: "BYTES",
        default: None,
        help: "Free disk space below which writes other than deletions may be refused\n\
               Default: 1GiB, or a quarter of the file system if that is less. 0 turns the reserve off. Compactions\n\
               need this space; with less than 1GiB, the stores write smaller files.",
        set: |draft, value| value.bytes().map(|bytes| draft.disk_reserve = Some(bytes)),
    },
    Key {
        name: "spill_limit",
        flag: "spill-limit",
        value: "BYTES",
        default: Some("100GiB"),
        help: "Maximum disk space for the temporary files of all queries together\n\
               Joins, sorts and aggregations spill to scratch/queries in the data directory.",
        set: |draft, value| value.bytes().map(|bytes| draft.spill_limit = bytes),
    },
    Key {
        name: "slow_statement",
        flag: "slow-statement",
        value: "TIME",
        default: Some("1s"),
        help: "Log statements that take at least this long; 0s turns it off\n\
               The log entry includes CPU time and spilled bytes, and omits the statement's constants.",
        set: |draft, value| value.time_or_zero().map(|time| draft.slow_statement = time),
    },
    Key {
        name: "log_format",
        flag: "log-format",
        value: "FORMAT",
        default: Some("text"),
        help: "Format of the instance's log: text, or json for one object in each line",
        set: |draft, value| {
            draft.log_format = match value.text()?.as_str() {
                "text" => LogFormat::Text,
                "json" => LogFormat::Json,
                other => return Err(format!("\"{other}\" is not one of text or json")),
            };
            Ok(())
        },
    },
    Key {
        name: "log_level",
        flag: "log-level",
        value: "LEVEL",
        default: Some("info"),
        help: "Least severe level in the instance's log: error, warn, info or debug\n\
               The environment variable QUORATE_LOG overrides it.",
        set: |draft, value| match value.text()? {
            level if ["error", "warn", "info", "debug"].contains(&level.as_str()) => {
                draft.log_level = level;
                Ok(())
            }
            other => Err(format!("\"{other}\" is not one of error, warn, info or debug")),
        },
    },
    Key {
        name: "audit_logins",
        flag: "audit-logins",
        value: "BOOLEAN",
        default: Some("true"),
        help: "Record successful logins in the audit log\n\
               Refused logins are always recorded.",
        set: |draft, value| value.boolean().map(|on| draft.audit_logins = on),
    },
    Key {
        name: "audit_retention",
        flag: "audit-retention",
        value: "BYTES",
        default: Some("1GiB"),
        help: "Disk space for the audit log, beyond which its oldest files are deleted\n\
               At least 1MiB. The file audit.log is renamed at an eighth of this size. With 0, it is neither\n\
               renamed nor deleted.",
        set: |draft, value| value.bytes().map(|bytes| draft.audit_retention = bytes),
    },
    Key {
        name: "supervisor_listen",
        flag: "supervisor-listen",
        value: "HOST:PORT",
        default: None,
        help: "Address on which `quorate supervise` listens for quorate-admin\n\
               Must be the same for all instances of a host. Default: the instance has no supervisor.",
        set: |draft, value| value.address().map(|address| draft.supervision.listen = Some(address)),
    },
    Key {
        name: "supervisor_address",
        flag: "supervisor-address",
        value: "HOST:PORT",
        default: None,
        help: "Address that quorate-admin uses to reach the supervisor\n\
               Default: supervisor_listen.",
        set: |draft, value| value.address().map(|address| draft.supervision.address = Some(address)),
    },
    Key {
        name: "probe_interval",
        flag: "probe-interval",
        value: "TIME",
        default: Some("1s"),
        help: "Interval between the supervisor's health probes\n\
               From 100ms to 60s. A process that exits is noticed immediately.",
        set: |draft, value| value.time().map(|time| draft.supervision.probe_interval = time),
    },
    Key {
        name: "probe_timeout",
        flag: "probe-timeout",
        value: "TIME",
        default: Some("5s"),
        help: "Restart an instance that does not answer a probe within this time\n\
               Must be more than probe_interval.",
        set: |draft, value| value.time().map(|time| draft.supervision.probe_timeout = time),
    },
    Key {
        name: "restart_count",
        flag: "restart-count",
        value: "N",
        default: Some("5"),
        help: "Maximum number of restarts within restart_window\n\
               The next failure raises an alarm instead. Each restart waits one probe_interval longer than the\n\
               previous one.",
        set: |draft, value| value.count(1000).map(|count| draft.supervision.restart_count = count),
    },
    Key {
        name: "restart_window",
        flag: "restart-window",
        value: "TIME",
        default: Some("5min"),
        help: "Period over which restarts are counted\n\
               At least restart_count times the sum of probe_interval, probe_timeout and the graceful part of\n\
               stop_timeout. Starts that never became ready count regardless of their age.",
        set: |draft, value| value.time().map(|time| draft.supervision.restart_window = time),
    },
    Key {
        name: "start_timeout",
        flag: "start-timeout",
        value: "TIME",
        default: Some("10min"),
        help: "How long an instance may take to start, not counting the loading of elements",
        set: |draft, value| value.time().map(|time| draft.supervision.start_timeout = time),
    },
    Key {
        name: "stop_timeout",
        flag: "stop-timeout",
        value: "TIME",
        default: Some("60s"),
        help: "How long the supervisor may take to stop an instance",
        set: |draft, value| value.time().map(|time| draft.supervision.stop_timeout = time),
    },
    Key {
        name: "soft_stop_pct",
        flag: "soft-stop-pct",
        value: "N",
        default: Some("50"),
        help: "Percentage of stop_timeout allowed for a graceful stop before the process is killed\n\
               From 1 to 100.",
        set: |draft, value| value.count(u32::MAX).map(|share| draft.supervision.soft_stop_pct = share),
    },
    Key {
        name: "alarm_command",
        flag: "alarm-command",
        value: "COMMAND",
        default: None,
        help: "Shell command to run when the supervisor raises an alarm\n\
               It runs under `sh -c` with QUORATE_INSTANCE and QUORATE_ALARM set. Default: alarms are only logged.",
        set: |draft, value| value.text().map(|line| draft.supervision.alarm_command = Some(line)),
    },
];
