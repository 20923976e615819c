//! The settings that exist, with their defaults.

/// The value of `server_version`: the PostgreSQL version whose behavior is followed, then ours.
pub const SERVER_VERSION: &str = concat!("15.8 (Quorate ", env!("CARGO_PKG_VERSION"), ")");
const SERVER_VERSION_NUMBER: &str = "150008";
/// `server_version` and `server_version_num` while `quorate.postgres_version` is 18.
pub(super) const VERSION_18: [&str; 2] = [concat!("18.0 (Quorate ", env!("CARGO_PKG_VERSION"), ")"), "180000"];

/// The type of a setting's values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Any text.
    Text,
    /// A name for display: see [`super::sanitize_name`].
    Name,
    /// on, off and their spellings.
    Bool,
    /// An integer within bounds.
    Int(i64, i64),
    /// A number, possibly with a fraction, within bounds.
    Real(i32, i32),
    /// Milliseconds; a number without a unit is in milliseconds.
    Milliseconds,
    /// An amount of memory, kept in kilobytes; a number without a unit is in kilobytes.
    Kilobytes,
    /// A size, or -1 for no limit; a number without a unit is in megabytes.
    Megabytes,
    /// Whole seconds, at most as many as Linux takes for keep-alive.
    Seconds,
    /// One of these words.
    Enum(&'static [&'static str]),
    /// A part of [`crate::format::FormatSettings`].
    Format,
    /// UTF8 only.
    Encoding,
    /// The name of a text search configuration.
    TextSearchConfig,
    /// Cannot be changed.
    ReadOnly,
}

/// The definition of a setting.
pub(super) struct SettingDefinition {
    /// As SHOW and ParameterStatus spell it.
    pub(super) name: &'static str,
    /// Its value in a new session.
    pub(super) default: &'static str,
    /// The type of its values.
    pub(super) kind: Kind,
    /// Goes to the client as ParameterStatus.
    pub(super) reported: bool,
    /// For SHOW ALL.
    pub(super) description: &'static str,
}

pub(super) const fn setting(
    name: &'static str,
    default: &'static str,
    kind: Kind,
    description: &'static str,
) -> SettingDefinition {
    SettingDefinition { name, default, kind, reported: false, description }
}

const fn reported(
    name: &'static str,
    default: &'static str,
    kind: Kind,
    description: &'static str,
) -> SettingDefinition {
    SettingDefinition { name, default, kind, reported: true, description }
}

pub(super) const LEVELS: &[&str] = &["serializable", "repeatable read", "read committed", "read uncommitted"];
const MESSAGE_LEVELS: &[&str] = &[
    "debug5", "debug4", "debug3", "debug2", "debug1", "debug", "log", "info", "notice", "warning", "error", "fatal",
    "panic",
];
pub(super) const SECONDS_MAX: u32 = 32_767;
pub(super) const ACCEPTED: &str = "Accepted for compatibility; has no effect.";

/// The settings of sessions.
pub(super) static SESSION_SETTINGS: &[SettingDefinition] = &[
    reported("application_name", "", Kind::Name, "The application's name, for logs and status."),
    setting("backslash_quote", "safe_encoding", Kind::Text, ACCEPTED),
    setting("bytea_output", "hex", Kind::Format, "How bytea is printed: hex or escape."),
    setting("check_function_bodies", "on", Kind::Bool, "Whether the body of a routine is checked when it is created."),
    reported("client_encoding", "UTF8", Kind::Encoding, "The client's character set: UTF8 or a single-byte encoding."),
    setting(
        "client_min_messages",
        "notice",
        Kind::Enum(MESSAGE_LEVELS),
        "The lowest severity of messages sent to the client.",
    ),
    setting(
        "create_epoch_at_commit",
        "off",
        Kind::Bool,
        "Whether each transaction that writes creates an epoch at commit and waits for it.",
    ),
    reported("DateStyle", "ISO, MDY", Kind::Format, "How dates are read and printed."),
    setting("default_table_access_method", "heap", Kind::Text, ACCEPTED),
    setting("default_tablespace", "", Kind::Text, ACCEPTED),
    setting(
        "default_text_search_config",
        "pg_catalog.english",
        Kind::TextSearchConfig,
        "The configuration of text search functions that are given none.",
    ),
    setting("default_transaction_deferrable", "off", Kind::Bool, ACCEPTED),
    setting(
        "default_transaction_isolation",
        "serializable",
        Kind::Enum(LEVELS),
        "The isolation level of new transactions.",
    ),
    reported("default_transaction_read_only", "off", Kind::Bool, "Whether new transactions are read-only."),
    setting(
        "durable_commit",
        "off",
        Kind::Bool,
        "Whether, at durability 0, COMMIT waits until the next epoch has made the transaction durable.",
    ),
    setting("escape_string_warning", "on", Kind::Bool, ACCEPTED),
    setting("extra_float_digits", "1", Kind::Int(-15, 3), "How many digits of floating-point numbers are printed."),
    setting("geqo", "on", Kind::Bool, ACCEPTED),
    setting(
        "idle_in_transaction_session_timeout",
        "0",
        Kind::Milliseconds,
        "How long a session may be idle inside a transaction.",
    ),
    setting("idle_session_timeout", "0", Kind::Milliseconds, "How long a session may be idle outside a transaction."),
    reported("in_hot_standby", "off", Kind::ReadOnly, "Whether the database is a standby."),
    reported("integer_datetimes", "on", Kind::ReadOnly, "Always on."),
    reported("IntervalStyle", "postgres", Kind::Format, "How intervals are printed."),
    setting("jit", "off", Kind::Bool, ACCEPTED),
    reported("is_superuser", "on", Kind::ReadOnly, "Whether the current role is a superuser."),
    setting("lc_messages", "C", Kind::Text, ACCEPTED),
    setting("lc_monetary", "C", Kind::Text, ACCEPTED),
    setting("lc_numeric", "C", Kind::Text, ACCEPTED),
    setting("lc_time", "C", Kind::Text, ACCEPTED),
    setting("lc_collate", "C", Kind::ReadOnly, "The collation; text is sorted in byte order."),
    setting("lc_ctype", "C.UTF-8", Kind::ReadOnly, "The character classification; follows Unicode."),
    setting("lock_timeout", "0", Kind::Milliseconds, "How long a statement may wait for a lock."),
    setting("log_statement", "none", Kind::Text, "The statements that are logged: none, ddl, mod or all."),
    setting("maintenance_work_mem", "65536", Kind::Text, ACCEPTED),
    setting("max_identifier_length", "63", Kind::ReadOnly, "The maximum identifier length, in bytes."),
    setting("max_index_keys", "32", Kind::ReadOnly, "The maximum number of columns in a primary key or index."),
    setting(
        "partial_results",
        "off",
        Kind::Bool,
        "Whether queries skip the rows of unavailable replica sets instead of failing.",
    ),
    setting(
        "password_encryption",
        "scram-sha-256",
        Kind::Enum(&["scram-sha-256"]),
        "The algorithm used to hash passwords.",
    ),
    setting(
        "quorate.connect_to",
        "any",
        Kind::Enum(&["any", "leader"]),
        "As a connection option, whether instances refuse the client while another one leads the database's home.",
    ),
    setting(
        "quorate.executor",
        "auto",
        Kind::Enum(&["auto", "rows", "batches"]),
        "Accepted for compatibility with earlier releases; it has no effect.",
    ),
    setting(
        "quorate.join_pushdown",
        "auto",
        Kind::Enum(&["auto", "off", "always"]),
        "Whether joins run at the replicas that have their rows: large ones, none, or all that can.",
    ),
    setting(
        "quorate.leader_lease",
        "off",
        Kind::Bool,
        "Whether reads below SERIALIZABLE rely on a leader's lease, and so on clocks, instead of a quorum check.",
    ),
    setting(
        "quorate.disk_quota",
        "-1",
        Kind::Megabytes,
        "As a default of a database, the size beyond which it accepts no more rows; -1 for no limit.",
    ),
    setting(
        "quorate.memory_quota",
        "-1",
        Kind::Megabytes,
        "As a default of a database, the memory of its sessions together on each instance; -1 for no limit.",
    ),
    setting(
        "quorate.placement",
        "hash",
        Kind::ReadOnly,
        "The database's option PLACEMENT when the session began: hash or auto.",
    ),
    setting(
        "quorate.placement_moves",
        "on",
        Kind::Enum(&["off", "on", "duplicate"]),
        "As a default of a database with PLACEMENT auto, it says whether the placement advisor moves tables.",
    ),
    setting(
        "quorate.placement_moves_period",
        "300",
        Kind::Int(1, 86_400),
        "The seconds between two reviews of a database's placement.",
    ),
    setting(
        "quorate.placement_moves_rate",
        "1000",
        Kind::Int(1, 1_000_000_000),
        "The transactions per second below which no table of a database moves by itself.",
    ),
    setting(
        "quorate.placement_moves_size",
        "1024",
        Kind::Int(0, 1_000_000_000),
        "The size in MiB from which a table at home is spread over all replica sets, whatever its load. 0 is off.",
    ),
    setting(
        "quorate.stemmers",
        "15",
        Kind::ReadOnly,
        "The database's option STEMMERS: the PostgreSQL version whose word stems text search produces.",
    ),
    setting(
        "quorate.work_memory",
        "0",
        Kind::Kilobytes,
        "Lowers the memory that a sort, join or aggregation holds before it spills, in kilobytes. 0 is automatic.",
    ),
    setting(
        "quorate.postgres_version",
        "15",
        Kind::Enum(&["15", "18"]),
        "The major version of PostgreSQL that is reported, and whose catalogs are shown.",
    ),
    setting(
        "quorate.regex_syntax",
        "postgresql",
        Kind::Enum(&["postgresql", "rust"]),
        "The syntax of regular expressions in statements. Stored definitions ignore it.",
    ),
    setting(
        "quorate.row_locks",
        "postgresql",
        Kind::Enum(&["postgresql", "strict"]),
        "With strict, FOR KEY SHARE blocks updates, and ROLLBACK TO keeps row locks.",
    ),
    setting(
        "quorate.sequences",
        "per_instance",
        Kind::ReadOnly,
        "The database's option SEQUENCES when the session began: ordered or per_instance.",
    ),
    setting(
        "quorate.share_plans",
        "on",
        Kind::Bool,
        "Whether short queries that differ only in constants share a plan.",
    ),
    setting(
        "quorate.table_locks",
        "postgresql",
        Kind::Enum(&["postgresql", "writers"]),
        "With writers, queries at READ COMMITTED neither wait for DDL nor make it wait.",
    ),
    setting("quote_all_identifiers", "off", Kind::Bool, ACCEPTED),
    setting("role", "none", Kind::Text, "The role that the session acts as."),
    setting(
        "row_security",
        "on",
        Kind::Bool,
        "Whether policies filter rows. If off, a query that they would affect fails.",
    ),
    setting(
        "search_path",
        super::DEFAULT_SEARCH_PATH,
        Kind::Text,
        "The schemas in which unqualified names are looked up, in order.",
    ),
    reported("server_encoding", "UTF8", Kind::ReadOnly, "The server's character set."),
    reported(
        "server_version",
        SERVER_VERSION,
        Kind::ReadOnly,
        "The compatible PostgreSQL version, followed by the Quorate version.",
    ),
    setting(
        "server_version_num",
        SERVER_VERSION_NUMBER,
        Kind::ReadOnly,
        "The compatible PostgreSQL version, as an integer.",
    ),
    reported("session_authorization", "", Kind::Text, "The user of the session."),
    setting(
        "session_replication_role",
        "origin",
        Kind::Enum(&["origin", "replica", "local"]),
        "Selects the triggers that fire.",
    ),
    setting("statement_timeout", "0", Kind::Milliseconds, "How long a statement may run."),
    reported("standard_conforming_strings", "on", Kind::Enum(&["on", "true", "yes", "1"]), "Always on."),
    setting("synchronize_seqscans", "on", Kind::Bool, ACCEPTED),
    setting(
        "synchronous_commit",
        "on",
        Kind::Enum(&["on", "off", "local", "remote_write", "remote_apply", "true", "false"]),
        "Accepted for compatibility; the database's durability setting applies instead.",
    ),
    setting(
        "tcp_keepalives_count",
        "0",
        Kind::Int(0, 127),
        "Unanswered TCP keepalives before the connection is closed; 0 selects the default of 6.",
    ),
    setting(
        "tcp_keepalives_idle",
        "0",
        Kind::Seconds,
        "Idle seconds before a TCP keepalive is sent; 0 selects the default of 60.",
    ),
    setting(
        "tcp_keepalives_interval",
        "0",
        Kind::Seconds,
        "Seconds between TCP keepalives; 0 selects the default of 10.",
    ),
    reported("TimeZone", "UTC", Kind::Format, "The time zone of timestamps."),
    setting("transaction_deferrable", "off", Kind::Bool, "Whether the current transaction is deferrable."),
    setting("transaction_isolation", "serializable", Kind::Enum(LEVELS), "The current transaction's isolation level."),
    setting("transaction_read_only", "off", Kind::Bool, "Whether the current transaction is read-only."),
    setting("transaction_timeout", "0", Kind::Milliseconds, "How long a transaction may take."),
    setting("vacuum_cost_delay", "0", Kind::Text, ACCEPTED),
    setting("work_mem", "65536", Kind::Text, ACCEPTED),
    setting("xmloption", "content", Kind::Text, ACCEPTED),
    // Autovacuum and planner settings come last, so that they do not slow down the lookup of the others.
    setting("autovacuum_naptime", "1min", Kind::ReadOnly, ACCEPTED),
    setting("autovacuum_vacuum_scale_factor", "0.2", Kind::ReadOnly, ACCEPTED),
    setting("autovacuum_vacuum_threshold", "50", Kind::ReadOnly, ACCEPTED),
    setting("constraint_exclusion", "partition", Kind::Enum(&["partition", "on", "off"]), ACCEPTED),
    setting("cpu_index_tuple_cost", "0.005", Kind::Real(0, i32::MAX), ACCEPTED),
    setting("cpu_operator_cost", "0.0025", Kind::Real(0, i32::MAX), ACCEPTED),
    setting("cpu_tuple_cost", "0.01", Kind::Real(0, i32::MAX), ACCEPTED),
    setting("cursor_tuple_fraction", "0.1", Kind::Real(0, 1), ACCEPTED),
    setting("default_statistics_target", "100", Kind::Int(1, 10_000), ACCEPTED),
    setting("effective_cache_size", "4GB", Kind::Text, ACCEPTED),
    setting("effective_io_concurrency", "1", Kind::Int(0, 1000), ACCEPTED),
    setting("enable_async_append", "on", Kind::Bool, ACCEPTED),
    setting("enable_bitmapscan", "on", Kind::Bool, ACCEPTED),
    setting("enable_gathermerge", "on", Kind::Bool, ACCEPTED),
    setting("enable_hashagg", "on", Kind::Bool, ACCEPTED),
    setting("enable_hashjoin", "on", Kind::Bool, ACCEPTED),
    setting("enable_incremental_sort", "on", Kind::Bool, ACCEPTED),
    setting("enable_indexonlyscan", "on", Kind::Bool, ACCEPTED),
    setting("enable_indexscan", "on", Kind::Bool, ACCEPTED),
    setting("enable_material", "on", Kind::Bool, ACCEPTED),
    setting("enable_memoize", "on", Kind::Bool, ACCEPTED),
    setting("enable_mergejoin", "on", Kind::Bool, ACCEPTED),
    setting("enable_nestloop", "on", Kind::Bool, ACCEPTED),
    setting("enable_parallel_append", "on", Kind::Bool, ACCEPTED),
    setting("enable_parallel_hash", "on", Kind::Bool, ACCEPTED),
    setting("enable_partition_pruning", "on", Kind::Bool, ACCEPTED),
    setting("enable_partitionwise_aggregate", "off", Kind::Bool, ACCEPTED),
    setting("enable_partitionwise_join", "off", Kind::Bool, ACCEPTED),
    setting("enable_seqscan", "on", Kind::Bool, ACCEPTED),
    setting("enable_sort", "on", Kind::Bool, ACCEPTED),
    setting("enable_tidscan", "on", Kind::Bool, ACCEPTED),
    setting("force_parallel_mode", "off", Kind::Enum(&["off", "on", "regress"]), ACCEPTED),
    setting("from_collapse_limit", "8", Kind::Int(1, i32::MAX as i64), ACCEPTED),
    setting("geqo_effort", "5", Kind::Int(1, 10), ACCEPTED),
    setting("geqo_threshold", "12", Kind::Int(2, i32::MAX as i64), ACCEPTED),
    setting("hash_mem_multiplier", "2", Kind::Real(1, 1000), ACCEPTED),
    setting("jit_above_cost", "100000", Kind::Real(-1, i32::MAX), ACCEPTED),
    setting("jit_inline_above_cost", "500000", Kind::Real(-1, i32::MAX), ACCEPTED),
    setting("jit_optimize_above_cost", "500000", Kind::Real(-1, i32::MAX), ACCEPTED),
    setting("join_collapse_limit", "8", Kind::Int(1, i32::MAX as i64), ACCEPTED),
    setting("max_parallel_maintenance_workers", "2", Kind::Int(0, 1024), ACCEPTED),
    setting("max_parallel_workers", "8", Kind::Int(0, 1024), ACCEPTED),
    setting("max_parallel_workers_per_gather", "2", Kind::Int(0, 1024), ACCEPTED),
    setting("min_parallel_index_scan_size", "512kB", Kind::Text, ACCEPTED),
    setting("min_parallel_table_scan_size", "8MB", Kind::Text, ACCEPTED),
    setting("parallel_leader_participation", "on", Kind::Bool, ACCEPTED),
    setting("parallel_setup_cost", "1000", Kind::Real(0, i32::MAX), ACCEPTED),
    setting("parallel_tuple_cost", "0.1", Kind::Real(0, i32::MAX), ACCEPTED),
    setting("pg_trgm.similarity_threshold", "0.3", Kind::Real(0, 1), "The threshold of the % operator."),
    setting("pg_trgm.strict_word_similarity_threshold", "0.5", Kind::Real(0, 1), "The threshold of the <<% operator."),
    setting("pg_trgm.word_similarity_threshold", "0.6", Kind::Real(0, 1), "The threshold of the <% operator."),
    setting(
        "plan_cache_mode",
        "auto",
        Kind::Enum(&["auto", "force_generic_plan", "force_custom_plan"]),
        "Whether statements are planned with the values of their parameters.",
    ),
    setting("plpgsql.check_asserts", "on", Kind::Bool, "Whether ASSERT statements are checked."),
    setting("plpgsql.extra_errors", "none", Kind::Text, "Additional PL/pgSQL checks that raise errors."),
    setting("plpgsql.extra_warnings", "none", Kind::Text, "Additional PL/pgSQL checks that raise warnings."),
    setting("plpgsql.print_strict_params", "off", Kind::Bool, "Whether errors of INTO STRICT show the parameters."),
    setting(
        "plpgsql.variable_conflict",
        "error",
        Kind::Enum(&["error", "use_variable", "use_column"]),
        "The meaning of a name that is both a variable and a column.",
    ),
    setting("random_page_cost", "4", Kind::Real(0, i32::MAX), ACCEPTED),
    setting("recursive_worktable_factor", "10", Kind::Real(0, 1_000_000), ACCEPTED),
    setting("seq_page_cost", "1", Kind::Real(0, i32::MAX), ACCEPTED),
    setting("temp_buffers", "8MB", Kind::Text, ACCEPTED),
    setting("temp_tablespaces", "", Kind::Text, ACCEPTED),
];

/// Whether only superusers may change a setting, as in PostgreSQL. Some are restricted only where they are `enforced`.
pub fn needs_superuser(name: &str, is_enforced: bool) -> bool {
    [
        "lc_messages",
        "log_statement",
        "max_slot_wal_keep_size",
        "plpgsql.variable_conflict",
        "quorate.disk_quota",
        "quorate.memory_quota",
        "session_replication_role",
    ]
    .iter()
    .chain(super::enforced::NAMES.iter().filter(|_| is_enforced))
    .any(|definition| definition.eq_ignore_ascii_case(name))
}

/// All settings, in the order of SHOW ALL.
pub(super) fn all() -> impl Iterator<Item = &'static SettingDefinition> {
    SESSION_SETTINGS.iter().chain(super::server::SERVER)
}

/// The setting of this name, in any case.
pub(super) fn find(name: &str) -> Option<&'static SettingDefinition> {
    all().find(|definition| definition.name.eq_ignore_ascii_case(name))
}
