//! What a failed transaction is to a SQL session: the one place where SQLSTATEs of the transaction layer are decided.

use quorate_sql::catalog::Catalog;
use quorate_sql::error::{Error, SqlState};
use quorate_txn::coordinator::{RetryCause, TxnError};

/// Translates; `catalog` names tables for people.
pub fn session_error(error: TxnError, catalog: &Catalog) -> Error {
    match error {
        TxnError::Retry { cause, key, with } => {
            let why = match cause {
                RetryCause::Conflict => "could not serialize access due to a concurrent transaction",
                RetryCause::SnapshotTooOld => "could not serialize access: the transaction's snapshot is older than what is kept",
                RetryCause::Lock => "could not obtain a lock held by a concurrent transaction in time",
                RetryCause::LeaderChanged => "the leader of a replica set changed during the transaction",
                RetryCause::Doomed => "the transaction can only be rolled back after a failure while its rows were sent ahead",
            };
            let mut detail = String::from("TT005: the transaction was not committed");
            if let Some(key) = key {
                detail.push_str(&format!("; it lost over {}", describe(&key, catalog)));
            }
            if let Some(with) = with {
                detail.push_str(&format!(" to transaction {}", with.0));
            }
            Error::retry(why).with_detail(detail + ".").with_hint("The transaction might succeed if retried.")
        }
        TxnError::Duplicate { key } => catalog.duplicate_key(&key),
        TxnError::Unavailable { set } => Error::new(SqlState::SYSTEM_ERROR, format!("replica set {set} is down"))
            .with_detail("TT-03723: no leader of the replica set can be reached.")
            .with_hint(format!("Roll back, and retry after replica set {set} has recovered; `quorate-admin dbStatus -replicaset` shows it.")),
        TxnError::Unknown { txn } => {
            Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, "the outcome of the transaction is unknown")
                .with_detail(format!("Transaction {} may or may not have been committed.", txn.0))
                .with_hint(
                    "Look at its rows. A transaction that asks for txid_current() can be asked for with txid_status() afterwards.",
                )
        }
        TxnError::Limit(text) => Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text),
        TxnError::Cancelled => {
            Error::new(SqlState::ADMIN_SHUTDOWN, "terminating connection: the instance is shutting down")
        }
        TxnError::Fatal(text) => Error::internal(text),
    }
}

/// `table "t" (id)=(7)` where the key can be read, else its bytes.
fn describe(key: &[u8], catalog: &Catalog) -> String {
    let shown =
        catalog.table_of_key(key).and_then(|table| Some(format!("table \"{}\" {}", table.name, table.show_key(key)?)));
    shown.unwrap_or_else(|| format!("an internal key ({})", hex::encode(key)))
}
