//! PostgreSQL's settings that describe or tune its server, which monitoring and administration tools read.
//!
//! A read-only one has the value that is true of Quorate. Where nothing corresponds, as for a size in PostgreSQL's
//! storage, it is 0, `off` or empty. Settings that would change results if they were ignored are not listed.

use super::definitions::{ACCEPTED, Kind, SettingDefinition, setting};
use crate::value::TIME_ZONE_VERSION;

const NOT_APPLICABLE: &str = "Read-only, and has no counterpart in Quorate.";

/// The version of Unicode that case mappings and character classes follow. A test compares the compiler's with it.
const UNICODE_VERSION: &str = "17.0";

const fn absent(name: &'static str, value: &'static str) -> SettingDefinition {
    setting(name, value, Kind::ReadOnly, NOT_APPLICABLE)
}

const fn ignored(name: &'static str, default: &'static str, kind: Kind) -> SettingDefinition {
    setting(name, default, kind, ACCEPTED)
}

const COUNT: Kind = Kind::Int(0, i32::MAX as i64);

pub(super) static SERVER: &[SettingDefinition] = &[
    setting("block_size", "8192", Kind::ReadOnly, "The unit of relpages and of block counts, in bytes."),
    setting("data_checksums", "on", Kind::ReadOnly, "Stored data always has checksums."),
    setting("fsync", "on", Kind::ReadOnly, "The log is always synced; see the database's durability."),
    setting("max_connections", "0", Kind::ReadOnly, "The number of sessions that this instance admits."),
    setting("max_prepared_transactions", "0", Kind::ReadOnly, "PREPARE TRANSACTION is not supported."),
    setting("port", "0", Kind::ReadOnly, "The port that the session is connected to."),
    setting(
        "quorate.time_zone_version",
        TIME_ZONE_VERSION,
        Kind::ReadOnly,
        "The release of the IANA time zone database.",
    ),
    setting("quorate.unicode_version", UNICODE_VERSION, Kind::ReadOnly, "The version of Unicode's character tables."),
    setting("ssl", "off", Kind::ReadOnly, "Whether this instance offers TLS to clients."),
    setting("timezone_abbreviations", "Default", Kind::ReadOnly, "The set of time zone abbreviations."),
    setting("track_activities", "on", Kind::ReadOnly, "Sessions always report their statements."),
    setting("track_counts", "on", Kind::ReadOnly, "Scans and row changes are always counted."),
    setting("wal_level", "logical", Kind::ReadOnly, "Logical replication needs no configuration."),
    setting("data_directory_mode", "0700", Kind::ReadOnly, "The permissions of the data directory."),
    setting(
        "max_replication_slots",
        "100",
        Kind::ReadOnly,
        "The number of replication slots that a database may have.",
    ),
    setting("max_wal_senders", "100", Kind::ReadOnly, "Each replication slot may have one consumer."),
    setting(
        "max_slot_wal_keep_size",
        "10GB",
        Kind::Megabytes,
        "The size of the changes that a replication slot may retain; -1 for no limit. Set it with ALTER DATABASE.",
    ),
    setting(
        "wal_sender_timeout",
        "1min",
        Kind::Milliseconds,
        "The time after which a replication connection is closed if its consumer is silent; 0 for never.",
    ),
    setting("array_nulls", "on", Kind::ReadOnly, "NULL in an array literal always means a null value."),
    setting("transform_null_equals", "off", Kind::ReadOnly, "A comparison with NULL is never turned into IS NULL."),
    absent("archive_mode", "off"),
    absent("autovacuum", "off"),
    absent("bonjour", "off"),
    absent("debug_assertions", "off"),
    absent("full_page_writes", "off"),
    absent("hot_standby", "off"),
    absent("hot_standby_feedback", "off"),
    absent("huge_pages", "off"),
    absent("log_checkpoints", "off"),
    absent("logging_collector", "off"),
    absent("track_commit_timestamp", "off"),
    absent("wal_log_hints", "off"),
    absent("archive_command", ""),
    absent("cluster_name", ""),
    absent("config_file", ""),
    absent("data_directory", ""),
    absent("hba_file", ""),
    absent("ident_file", ""),
    absent("primary_conninfo", ""),
    absent("shared_preload_libraries", ""),
    absent("synchronous_standby_names", ""),
    absent("unix_socket_directories", ""),
    absent("autovacuum_freeze_max_age", "0"),
    absent("autovacuum_max_workers", "0"),
    absent("autovacuum_multixact_freeze_max_age", "0"),
    absent("checkpoint_timeout", "0"),
    absent("max_locks_per_transaction", "0"),
    absent("max_logical_replication_workers", "0"),
    absent("max_pred_locks_per_transaction", "0"),
    absent("max_wal_size", "0"),
    absent("max_worker_processes", "0"),
    absent("min_wal_size", "0"),
    absent("shared_buffers", "0"),
    absent("superuser_reserved_connections", "0"),
    absent("wal_buffers", "0"),
    absent("wal_keep_size", "0"),
    ignored("debug_pretty_print", "on", Kind::Bool),
    ignored("debug_print_parse", "off", Kind::Bool),
    ignored("debug_print_plan", "off", Kind::Bool),
    ignored("debug_print_rewritten", "off", Kind::Bool),
    ignored("jit_expressions", "on", Kind::Bool),
    ignored("jit_tuple_deforming", "on", Kind::Bool),
    ignored("log_duration", "off", Kind::Bool),
    ignored("log_executor_stats", "off", Kind::Bool),
    ignored("log_lock_waits", "off", Kind::Bool),
    ignored("log_parser_stats", "off", Kind::Bool),
    ignored("log_planner_stats", "off", Kind::Bool),
    ignored("log_statement_stats", "off", Kind::Bool),
    ignored("trace_sort", "off", Kind::Bool),
    ignored("track_io_timing", "off", Kind::Bool),
    ignored("client_connection_check_interval", "0", Kind::Milliseconds),
    ignored("deadlock_timeout", "1s", Kind::Milliseconds),
    ignored("tcp_user_timeout", "0", Kind::Milliseconds),
    ignored("commit_delay", "0", COUNT),
    ignored("commit_siblings", "5", COUNT),
    ignored("geqo_generations", "0", COUNT),
    ignored("geqo_pool_size", "0", COUNT),
    ignored("gin_fuzzy_search_limit", "0", COUNT),
    ignored("maintenance_io_concurrency", "10", COUNT),
    ignored("vacuum_cost_limit", "200", COUNT),
    ignored("vacuum_cost_page_dirty", "20", COUNT),
    ignored("vacuum_cost_page_hit", "1", COUNT),
    ignored("vacuum_cost_page_miss", "2", COUNT),
    ignored("vacuum_freeze_min_age", "50000000", COUNT),
    ignored("vacuum_freeze_table_age", "150000000", COUNT),
    ignored("compute_query_id", "auto", Kind::Text),
    ignored("default_toast_compression", "pglz", Kind::Text),
    ignored("gin_pending_list_limit", "4MB", Kind::Text),
    ignored("log_error_verbosity", "default", Kind::Text),
    ignored("log_min_duration_sample", "-1", Kind::Text),
    ignored("log_min_duration_statement", "-1", Kind::Text),
    ignored("log_min_error_statement", "error", Kind::Text),
    ignored("log_min_messages", "warning", Kind::Text),
    ignored("log_parameter_max_length", "-1", Kind::Text),
    ignored("log_parameter_max_length_on_error", "0", Kind::Text),
    ignored("log_temp_files", "-1", Kind::Text),
    ignored("logical_decoding_work_mem", "64MB", Kind::Text),
    ignored("max_stack_depth", "2MB", Kind::Text),
    ignored("restrict_nonsystem_relation_kind", "", Kind::Text),
    ignored("stats_fetch_consistency", "none", Kind::Text),
    ignored("temp_file_limit", "-1", Kind::Text),
    ignored("track_functions", "none", Kind::Text),
    ignored("wal_compression", "off", Kind::Text),
    ignored("xmlbinary", "base64", Kind::Text),
    ignored("hnsw.ef_search", "40", Kind::Text),
    ignored("hnsw.iterative_scan", "off", Kind::Text),
    ignored("ivfflat.probes", "1", Kind::Text),
];

#[cfg(test)]
mod tests {
    use super::*;

    /// Index entries and `citext` keys contain results of the standard library's tables. If this fails with a new
    /// compiler, keep the old results behind a `Correction` before accepting the new version.
    #[test]
    fn the_compiler_has_the_stated_unicode_tables() {
        let (major, minor, _) = char::UNICODE_VERSION;
        assert_eq!(format!("{major}.{minor}"), UNICODE_VERSION);
    }
}
