//! Identifiers of replica sets, gateways and transactions, and positions in a log.

use serde::{Deserialize, Serialize};

/// Names a replica set of one database, from 1. One that is founded anew has another name: to transactions it is another set.
pub type SetId = u32;

/// A replica set that has ended: nothing that it says counts any more. A database's list of these only grows, so its length, the *view*, tells
/// who knows more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetReplacement {
    /// The set.
    pub set: SetId,
    /// The one that was founded from a copy of it, and has some of its records.
    pub replacement: Option<SetId>,
}

/// The set that answers for `set` after these successions: itself, a successor, or none.
#[must_use]
pub fn surviving_set(set_replacements: &[SetReplacement], set: SetId) -> Option<SetId> {
    set_replacements.iter().try_fold(set, |set, ended| if ended.set == set { ended.replacement } else { Some(set) })
}

/// Whether one of `sets` has ended.
#[must_use]
pub fn any_ended(set_replacements: &[SetReplacement], sets: &[SetId]) -> bool {
    set_replacements.iter().any(|ended| sets.contains(&ended.set))
}

/// A Raft term of a replica set.
pub type Term = u64;

/// Position of an entry in a replica set's log.
pub type LogIndex = u64;

/// In place of the position that covers a snapshot: entries at or below it are still in flight, and none of them concerns what was asked (rule 5). No replica
/// ever reaches it. From feature level 2 on, and only in answers to transactions that have an id.
pub const NO_INDEX: LogIndex = LogIndex::MAX;

/// Bits of a transaction id that count within one incarnation of a gateway.
pub const TXN_COUNTER_BITS: u32 = 35;

/// Bits of a gateway id that count the starts of one instance.
pub const INCARNATION_BITS: u32 = 18;

/// Identifies a transaction in the whole grid, for ever: 63 bits, so that it is a positive SQL bigint.
///
/// From the most significant bit: instance number (10 bits), the instance's incarnation (18 bits, made durable before its
/// first use, one more at each start), counter (35 bits).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TxnId(pub u64);

impl TxnId {
    /// The id that a gateway gives to its transaction number `counter`.
    pub fn new(gateway: GatewayId, counter: u64) -> Self {
        assert!(counter < 1 << TXN_COUNTER_BITS, "a gateway has {TXN_COUNTER_BITS} bits of transactions");
        TxnId(u64::from(gateway.0) << TXN_COUNTER_BITS | counter)
    }

    /// The gateway process that coordinates this transaction.
    pub fn gateway(self) -> GatewayId {
        GatewayId((self.0 >> TXN_COUNTER_BITS) as u32)
    }

    /// The transaction's number within its gateway process.
    pub fn counter(self) -> u64 {
        self.0 & ((1 << TXN_COUNTER_BITS) - 1)
    }
}

/// One gateway process: an instance number and its incarnation, the upper 28 bits of its transaction ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GatewayId(pub u32);

impl GatewayId {
    /// The process that is the `incarnation`th start of an instance.
    pub fn new(instance: u32, incarnation: u32) -> Self {
        assert!(instance < 1 << 10, "instance numbers have 10 bits");
        assert!(incarnation < 1 << INCARNATION_BITS, "incarnations have {INCARNATION_BITS} bits");
        GatewayId(instance << INCARNATION_BITS | incarnation)
    }

    /// The instance's number.
    pub fn instance(self) -> u32 {
        self.0 >> INCARNATION_BITS
    }

    /// Which start of the instance this is.
    pub fn incarnation(self) -> u32 {
        self.0 & ((1 << INCARNATION_BITS) - 1)
    }
}
