//! Copies granted locks from one leader's table to the next one's. Waiters are left out, and resend their requests.
//!
//! A transaction's locks are copied completely or not at all, because a commit takes an unchanged lock session id as
//! proof that the transaction still holds all of them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::bulk::BulkLock;
use super::{LockTable, Owner, SpanLock};
use crate::protocol::{LockMode, LockSessionId, Span, TxnId};

/// The most bytes of keys that one export holds. Transactions that do not fit lose their locks.
const EXPORT_BYTES_MAX: usize = 8 << 20;

/// The locks of one transaction. The `u64` in each tuple is the transaction's age.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExportedLocks {
    txn: TxnId,
    lock_session: Option<LockSessionId>,
    last_release: u64,
    keys: Vec<(u64, Bytes, LockMode)>,
    #[serde(rename = "runs")]
    bulk_locks: Vec<(u64, Vec<Bytes>, bool)>,
    spans: Vec<(u64, Span)>,
    guards: Vec<Bytes>,
}

impl LockTable {
    /// Exports the locks of the `wanted` transactions, starting with those that have the fewest bytes of keys.
    pub(crate) fn export(&self, wanted: impl Fn(TxnId) -> bool) -> Vec<ExportedLocks> {
        let bytes = |txn, owner: &Owner| {
            let keys = owner.keys.iter().chain(&owner.key_shares).chain(&owner.guards);
            keys.map(Bytes::len).chain(self.bulk_locks.held_by(txn).map(BulkLock::bytes)).sum::<usize>()
        };
        let owners = self.owners.iter().filter(|(txn, _)| wanted(**txn));
        let mut owners = Vec::from_iter(owners.map(|(txn, owner)| (bytes(*txn, owner), *txn, owner)));
        owners.sort_unstable_by_key(|(bytes, txn, _)| (*bytes, *txn));
        let mut total = 0;
        let fitting = owners.into_iter().take_while(|(bytes, ..)| {
            total += bytes;
            total <= EXPORT_BYTES_MAX
        });
        fitting.map(|(_, txn, owner)| self.locks_of(txn, owner)).collect()
    }

    fn locks_of(&self, txn: TxnId, owner: &Owner) -> ExportedLocks {
        let exclusive = owner.keys.iter().filter_map(|key| {
            let lock = self.keys.get(key)?;
            let (_, age) = lock.holder.filter(|(holder, _)| *holder == txn)?;
            Some((age, key.clone(), if lock.excludes_key_shares { LockMode::Removal } else { LockMode::Exclusive }))
        });
        let key_shares = owner.key_shares.iter().map(|key| (0, key.clone(), LockMode::KeyShare));
        let spans = self.spans.iter().filter(|lock| lock.txn == txn && lock.waiting.is_none());
        let (table_shares, spans): (Vec<_>, Vec<_>) = spans.partition(|lock| lock.is_table_share);
        let table_shares = table_shares.iter().map(|lock| (lock.age, lock.span.start.clone(), LockMode::TableShare));
        ExportedLocks {
            txn,
            lock_session: owner.lock_session,
            last_release: owner.last_release,
            keys: exclusive.chain(key_shares).chain(table_shares).collect(),
            bulk_locks: self.bulk_locks.held_by(txn).map(BulkLock::export).collect(),
            spans: spans.iter().map(|lock| (lock.age, lock.span.clone())).collect(),
            guards: owner.guards.iter().cloned().collect(),
        }
    }

    /// Grants exported locks. The table must hold nothing but other locks of the same export.
    pub(crate) fn import(
        &mut self,
        ExportedLocks { txn, lock_session, last_release, keys, bulk_locks, spans, guards }: ExportedLocks,
    ) {
        self.owners.insert(txn, Owner { lock_session, last_release, ..Owner::default() });
        let granted =
            |age, span, is_table_share| SpanLock { span, txn, age, arrival: 0, is_table_share, waiting: None };
        for (age, key, mode) in keys {
            match mode {
                LockMode::TableShare => self.spans.push(granted(age, Span::prefix(key), true)),
                _ => self.grant(&key, (txn, age), mode),
            }
        }
        for (age, keys, excludes_key_shares) in bulk_locks {
            self.bulk_locks.add((txn, age), &keys, excludes_key_shares);
        }
        self.spans.extend(spans.into_iter().map(|(age, span)| granted(age, span, false)));
        guards.iter().for_each(|key| self.guard(txn, key));
    }
}
