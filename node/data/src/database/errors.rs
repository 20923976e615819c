//! Translates errors of the transaction layer for SQL sessions. Their SQLSTATEs are chosen only here.

use quorate_sql::catalog::Catalog;
use quorate_sql::error::{Error, SqlState};
use quorate_txn::coordinator::{RetryCause, TxnError};
use quorate_txn::protocol::SetId;

use crate::replica_set::router::Router;
use crate::store::catalog::{UNPLANNED_TABLES, table_of_key};
use crate::store::disk_quota::Excess;

/// Translates an error. `catalog` supplies table names, and `router` replica set numbers.
pub fn session_error(error: TxnError, catalog: &Catalog, router: &Router) -> Error {
    match error {
        TxnError::Retry { cause, key, with } => {
            let why = match cause {
                RetryCause::Conflict => "could not serialize access due to a concurrent transaction",
                RetryCause::SnapshotTooOld => "could not serialize access: the transaction's snapshot is too old",
                RetryCause::Lock => "could not obtain a lock held by a concurrent transaction in time",
                RetryCause::Deadlock => "deadlock detected",
                RetryCause::Newer => "could not serialize access due to concurrent update",
                RetryCause::LeaderChanged => "the leader of a replica set changed during the transaction",
                RetryCause::LockLost => "the transaction may have lost a row or table lock that it had taken",
                RetryCause::StagingFailed => {
                    "the transaction must be rolled back, because of a failure while its \
                     writes were being streamed"
                }
            };
            let mut detail = String::from("TT005: the transaction was not committed");
            if cause == RetryCause::LockLost {
                detail.push_str(
                    ", because another transaction may have held the lock. Locks are lost when the leader of a \
                     replica set fails, or when the session's instance stalls or is cut off",
                );
            }
            if let Some(key) = key {
                detail.push_str(&format!("; it conflicted on {}", describe(&key, catalog)));
            }
            if let Some(with) = with {
                detail.push_str(&format!(" with transaction {}", with.0));
            }
            let mut error = Error::serialization_failure(why)
                .with_detail(detail + ".")
                .with_hint("The transaction might succeed if retried.");
            // The rows of that lock response have reached neither the read set nor the statement.
            error.spares_transaction = cause == RetryCause::Newer;
            error
        }
        TxnError::Busy { key, with } => {
            let what = key.map_or_else(|| "a lock".to_owned(), |key| describe(&key, catalog));
            let holder = with.map(|with| format!(", held by transaction {}", with.0)).unwrap_or_default();
            Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
                .with_detail(format!("It waited for {what}{holder}."))
        }
        TxnError::Duplicate { key } => catalog.duplicate_key(&key),
        TxnError::Unavailable { set } if router.is_superseded(set) => map_changed_error(),
        TxnError::Unavailable { set } => match router.number_of(set) {
            Some(set) => Error::new(SqlState::SYSTEM_ERROR, format!("replica set {set} is down"))
                .with_detail("TT-03723: no leader of the replica set can be reached.")
                .with_hint(format!(
                    "Roll back, and retry after replica set {set} has recovered; `quorate-admin \
                     dbStatus -replicaset` shows its status."
                )),
            None => recovering_error(),
        },
        TxnError::Unknown { txn } => {
            Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "the outcome of the transaction is unknown")
                .with_detail(format!("Transaction {} may or may not have been committed.", txn.0))
                .with_hint(
                    "Check whether its changes are visible. If a transaction calls txid_current(), txid_status() can \
                     report its outcome later.",
                )
        }
        TxnError::EpochGone => Error::new(SqlState::SNAPSHOT_TOO_OLD, "the epoch being read is no longer retained")
            .with_hint(
                "quorate_epochs lists the readable epochs; history_retention and history_size control how long \
                 they are kept.",
            ),
        TxnError::Limit(text) => Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text),
        TxnError::Cancelled => {
            Error::new(SqlState::ADMIN_SHUTDOWN, "terminating connection: the instance is shutting down")
        }
        TxnError::Fatal(text) => Error::internal(text),
    }
}

/// NOWAIT has met a key that another transaction holds.
pub fn lock_not_available(key: &[u8], catalog: &Catalog) -> Error {
    let table = catalog.table_of_key(key).map_or("", |table| &table.name);
    Error::new(SqlState::LOCK_NOT_AVAILABLE, format!("could not obtain lock on row in relation \"{table}\""))
}

/// Fails with 53100 if a set has no disk space for more rows, or the database is beyond its quota.
pub fn require_disk_space(set: SetId, router: &Router) -> Result<(), Error> {
    if let Some(Excess { size, quota }) = router.disk_quota.check_write() {
        let (size, quota) = (size.div_ceil(1 << 20), quota >> 20);
        return Err(Error::new(SqlState::DISK_FULL, "could not write a row: the database exceeds its disk quota")
            .with_detail(format!("The database has about {size} MB, and quorate.disk_quota is {quota} MB."))
            .with_hint("Delete rows, drop tables or indexes, or have a superuser raise the quota."));
    }
    let Some(whose) = router.full_disk_instance(set) else { return Ok(()) };
    Err(Error::new(SqlState::DISK_FULL, format!("could not write a row: the disk of {whose} is nearly full"))
        .with_detail(
            "Free space is down to disk_reserve, which keeps the instance running. Reads, DELETE, TRUNCATE and DROP \
             still work.",
        )
        .with_hint(
            "Free disk space there, or delete rows; `quorate-admin dbStatus` shows when writes are accepted \
             again.",
        ))
}

/// The error for a transaction that used an outdated distribution map.
pub fn map_changed_error() -> Error {
    Error::serialization_failure("the distribution map was changed by a concurrent transaction")
        .with_detail("TT005: rows have moved, or are moving, to other replica sets.")
        .with_hint("The transaction might succeed if retried.")
}

/// The error for a write to a database that is not the primary.
pub fn standby_error() -> Error {
    Error::new(SqlState::READ_ONLY_SQL_TRANSACTION, "cannot write to a standby database")
        .with_hint("Connect to the primary, for example with target_session_attrs=read-write.")
}

/// The error for access to slots whose replica set was evicted or revived.
pub fn recovering_error() -> Error {
    Error::new(SqlState::SYSTEM_ERROR, "rows of a lost replica set are being recovered")
        .with_detail("TT-03723: their slots are unavailable until the indexes match their tables again.")
        .with_hint("Roll back, and retry in a moment; `quorate-admin dbStatus` shows when the recovery is complete.")
}

/// Describes a key as `table "t" (id)=(7)`, or less precisely if it cannot be decoded.
fn describe(key: &[u8], catalog: &Catalog) -> String {
    if let Some(table) = catalog.table_of_key(key) {
        let shown = |key| format!("table \"{}\" {key}", table.display_name());
        // The key may be that of a row which a policy hides from the user.
        let key = table.show_key(key).filter(|_| !table.row_security);
        return key.map_or_else(|| format!("rows of table \"{}\"", table.display_name()), shown);
    }
    if table_of_key(key) == Some(UNPLANNED_TABLES) {
        return "an automatic table move".to_owned();
    }
    match table_of_key(key).and_then(|id| catalog.relation_name(id)) {
        Some(name) => format!("the definition of \"{name}\""),
        None => format!("an internal key ({})", hex::encode(key)),
    }
}
