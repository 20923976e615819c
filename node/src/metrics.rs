//! The definition of every Prometheus metric: name, type, labels and help.
//!
//! An instance exports its metrics through these constants, and the metrics reference is generated from them.
//! Released names and labels never change. Help is exported verbatim, so it has no backslash or line break.

/// A metric family.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Name in the exposition format.
    pub name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// Names of its labels, except a histogram's `le`.
    pub labels: &'static [&'static str],
    /// A description that stands alone.
    pub help: &'static str,
}

/// Defines a constant for each metric, and [`SECTIONS`], so that the list cannot miss one.
macro_rules! metrics {
    ($($title:literal { $($constant:ident: $kind:ident $name:ident($($label:ident),*) $help:literal;)* })*) => {
        $($(
            #[doc = $help]
            pub const $constant: Metric = Metric {
                name: stringify!($name),
                kind: stringify!($kind),
                labels: &[$(stringify!($label)),*],
                help: $help,
            };
        )*)*

        /// All metrics, under the titles of the reference's sections.
        pub const SECTIONS: &[(&str, &[Metric])] = &[$(($title, &[$($constant),*])),*];
    };
}

metrics! {
    "Instance and process" {
        BUILD_INFO: gauge quorate_build_info(version)
            "Always 1. The label is the version of the binary.";
        READY: gauge quorate_ready()
            "1 if /ready returns 200: the instance is in a grid, is not draining, and its elements have caught up \
             and know their leaders.";
        MEMORY: gauge quorate_memory_bytes()
            "Memory that counts against memory_limit, in bytes.";
        MEMORY_LIMIT: gauge quorate_memory_limit_bytes()
            "The configured or default memory_limit, in bytes.";
        STORE_OVERHEAD: gauge quorate_store_overhead_bytes()
            "Estimate of the memory that the stores of the instance's elements take even while idle, in bytes. The \
             block cache shrinks by this amount, but at most by half.";
        RESIDENT_ROWS: gauge quorate_resident_rows_bytes()
            "Memory of the often read rows and index entries that are served without RocksDB, in bytes. The block \
             cache shrinks by this amount, which is at most three eighths of it.";
        RESIDENT_MEMORY: gauge process_resident_memory_bytes()
            "Resident memory of the process, in bytes.";
        CPU: counter process_cpu_seconds_total()
            "User and system CPU time of the process, in seconds.";
        OPEN_FILES: gauge process_open_fds()
            "Number of open file descriptors, including sockets.";
        CERTIFICATE_EXPIRY: gauge quorate_certificate_expiry_timestamp_seconds()
            "Unix time at which the instance's TLS certificate expires.";
    }
    "Sessions and statements" {
        SESSIONS: gauge quorate_sessions()
            "Number of SQL sessions on this instance.";
        SESSIONS_LIMIT: gauge quorate_sessions_limit()
            "Maximum number of SQL sessions on this instance (max_connections).";
        OPEN_TRANSACTIONS: gauge quorate_open_transactions()
            "Number of sessions with an open transaction.";
        OLDEST_TRANSACTION: gauge quorate_oldest_transaction_seconds()
            "Age of the oldest open transaction, in seconds.";
        REQUEST_DURATION: histogram quorate_request_duration_seconds()
            "Latency of simple queries and of prepared statement executions, in seconds.";
        SLOW_STATEMENTS: counter quorate_slow_statements_total()
            "Statements that took at least as long as slow_statement.";
        ONE_PHASE_COMMITS: counter quorate_one_phase_commits_total()
            "Writing transactions that this instance committed with one message to one replica set. Includes the \
             grid's own.";
        TWO_PHASE_COMMITS: counter quorate_two_phase_commits_total()
            "Writing transactions that this instance committed in two phases, because they were large or used \
             several replica sets.";
        BULK_LOADED: counter quorate_bulk_loaded_rows_total()
            "Rows and index entries that restores, index builds and table moves on this instance loaded in sorted \
             batches.";
        INGESTED: counter quorate_ingested_rows_total()
            "Rows and index entries that the leaders on this instance replicated as sorted files, which bypass the \
             stores' write buffers.";
        PUSHDOWN_ROWS: counter quorate_pushdown_rows_total()
            "Rows that the replicas on this instance read for pushed-down filters, aggregates and joins.";
        PUSHDOWN_PARALLEL_ROWS: counter quorate_pushdown_parallel_rows_total()
            "Rows of pushed-down scans that were read while another thread of this instance was reading such rows.";
        ERRORS: counter quorate_errors_total(sqlstate)
            "Failed statements, by SQLSTATE.";
        REFUSED_CONNECTIONS: counter quorate_refused_connections_total(sqlstate)
            "Refused connections, by SQLSTATE. A wrong password is 28P01.";
    }
    "Disk" {
        DISK_AVAILABLE: gauge quorate_disk_available_bytes()
            "Free space in the file system of the data directory, in bytes.";
        DISK_SHORT: gauge quorate_disk_short()
            "1 while free space is down to disk_reserve, so that writes other than deletions may be refused.";
        LOG_SIZE: gauge quorate_log_size_bytes()
            "Size of the Raft log that the instance's elements share, in bytes.";
        LOG_DAMAGED: gauge quorate_log_damaged()
            "1 if the Raft log is damaged, so that the instance must be replaced.";
        SCRUB_INTERVAL: gauge quorate_scrub_interval_seconds()
            "The configured scrub_interval, in seconds. Absent if scrubs are off.";
        SPILLED: gauge quorate_spilled_bytes()
            "Size of the temporary files of running queries, in bytes.";
        TABLE_SAMPLES: counter quorate_table_samples_total()
            "Table samples that the instance took in the background to refresh planner statistics.";
        TABLE_SAMPLING: counter quorate_table_sampling_seconds_total()
            "Time spent on background table samples, including waits for replica sets, in seconds.";
        COMPACTIONS_DEFERRED: gauge quorate_compactions_put_off()
            "1 while compactions are deferred because this instance is standing in for a preferred leader.";
    }
    "Background tasks" {
        TASK_LAST_SUCCESS: gauge quorate_task_last_success_timestamp_seconds(task, database)
            "Unix time at which a background task, or a round of its work, last ended without an error. Absent until \
             then. The database is empty for tasks of the whole instance.";
        TASK_LAST_FAILURE: gauge quorate_task_last_failure_timestamp_seconds(task, database)
            "Unix time at which a background task, or a round of its work, last failed or panicked. Absent until \
             then. A failed round is retried, and is normal while a replica set has no leader.";
    }
    "Grid and databases" {
        MANAGEMENT_AVAILABLE: gauge quorate_management_available()
            "1 if this instance is reporting to an active management instance.";
        INSTANCE_UP: gauge quorate_instance_up(name)
            "1 if management considers the named instance to be up. While management is unavailable, 1 if this \
             instance is connected to it.";
        GRID_WARNINGS: gauge quorate_grid_warnings()
            "Number of warnings that gridDisplay shows, such as an upgrade that is not finalized. Only the active \
             management instance reports it.";
        REPAIRS: counter quorate_repairs_total()
            "Damaged stores of this instance that were replaced by a sound copy.";
        FAILOVERS: counter quorate_failovers_total()
            "Times that this instance became a leader through a failover. Planned leadership transfers are not \
             counted.";
        BACKUP_UPLOADED: counter quorate_backup_uploaded_bytes_total()
            "Size of the backup chunks that this instance has written to backup locations, in bytes.";
        COMPARED_ROWS: counter quorate_compared_rows_total()
            "Rows that this instance has read at an epoch, or compared between two, as backups do.";
        UNAVAILABLE_REPLICA_SETS: gauge quorate_database_unavailable_replica_sets(database)
            "Number of the database's replica sets that have no majority. 0 for a database that was unloaded on \
             purpose. While management is unavailable, it is derived from this instance's connections.";
        FAILED_ELEMENTS: gauge quorate_database_failed_elements(database)
            "Number of elements in the database's replica sets with a failed status, such as load failed. \
             Absent while management is unavailable.";
        DATABASE_WARNINGS: gauge quorate_database_warnings(database)
            "Number of warnings that dbStatus shows for the database, such as a failed or overdue backup. \
             Absent while management is unavailable.";
    }
    "Standby databases, from the active management instance" {
        STANDBY_LAG: gauge quorate_standby_lag_seconds(database)
            "Age of the newest state of the primary that the standby has applied. Absent during the first copy.";
        STANDBY_STOPPED: gauge quorate_standby_stopped(database)
            "1 if the standby applies nothing until an operator acts, as after a missing or damaged backup file.";
        STANDBY_SUPERSEDED: gauge quorate_standby_superseded(database)
            "1 if the database was the primary when a standby was promoted by force, and has not rejoined.";
    }
    "Replication slots, from the leader of each database's first replica set" {
        SLOT_RETAINED: gauge quorate_replication_slot_retained_bytes(database, slot)
            "Size of the changes that the slot's consumer has not acknowledged, in bytes.";
        SLOT_LIMIT: gauge quorate_replication_slot_limit_bytes(database, slot)
            "The max_slot_wal_keep_size beyond which the slot is lost, in bytes. Absent if there is no limit.";
        SLOT_ACTIVE: gauge quorate_replication_slot_active(database, slot)
            "1 if a session uses the slot.";
        SLOT_LOST: gauge quorate_replication_slot_lost(database, slot)
            "1 if the slot has been invalidated, so that its consumer must copy the tables again.";
    }
    "Elements (replicas) on this instance" {
        QUIESCENT_ELEMENTS: gauge quorate_quiescent_elements()
            "Number of elements whose replica set is idle, and has no Raft heartbeats of its own.";
        ELEMENT_LEADER: gauge quorate_element_leader(database, replica_set, element)
            "1 if the element is the leader of its replica set.";
        ELEMENT_TERM: gauge quorate_element_term(database, replica_set, element)
            "Raft term of the element. It increases with every election.";
        ELEMENT_APPLIED_INDEX: gauge quorate_element_applied_index(database, replica_set, element)
            "Index of the last Raft log entry that the element has applied.";
        ELEMENT_UNAPPLIED_ENTRIES: gauge quorate_element_unapplied_entries(database, replica_set, element)
            "Number of Raft log entries that the element has received but not yet applied.";
        ELEMENT_PREPARED: gauge quorate_element_prepared_transactions(database, replica_set, element)
            "Number of prepared transactions that are waiting for their two-phase commit outcome.";
        ELEMENT_OLDEST_PREPARED: gauge quorate_element_oldest_prepared_seconds(database, replica_set, element)
            "Age of the oldest unresolved prepared transaction, in seconds.";
        ELEMENT_SIZE: gauge quorate_element_size_bytes(database, replica_set, element)
            "Size of the element's data files, in bytes.";
        ELEMENT_DAMAGED: gauge quorate_element_damaged(database, replica_set, element)
            "1 while the element runs with a damaged store, until it is repaired from a sound copy.";
        ELEMENT_SCRUB_AGE: gauge quorate_element_scrub_age_seconds(database, replica_set, element)
            "Time since the element's last complete scrub, or since scrubs began for it, in seconds. Absent for a \
             witness, and for an element that is not loaded.";
        ELEMENT_DEAD: gauge quorate_element_dead_bytes(database, replica_set, element)
            "Estimate of the expired rows and row versions in those files, in bytes.";
    }
}
