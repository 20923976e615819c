//! Identifiers of replica sets, gateways and transactions, and positions in a log.

use serde::{Deserialize, Serialize};

/// Identifies a replica set of one database, starting at 1. A set that is bootstrapped from a survivor gets a new id.
pub type SetId = u32;

/// Records that a replica set has *ended*: it was removed or lost, and its responses no longer count. A database's list
/// of these records only grows, so its length (the *replacement count*) shows which of two lists is newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetReplacement {
    /// The set that has ended.
    pub set: SetId,
    /// The set that was bootstrapped from a surviving replica of `set`, and so has some of that set's records.
    pub replacement: Option<SetId>,
}

/// The set that takes the place of `set` after these replacements: the set itself, its replacement, or none.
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

/// A leader returns this instead of a snapshot's log index if entries at or below the snapshot are still in flight, but
/// none of them touches the requested keys (rule 5, foreign snapshots). No replica ever reaches this index, so none can
/// use it for a local read. Used from feature level 2 on, and only in responses to transactions that have an id.
pub const NO_INDEX: LogIndex = LogIndex::MAX;

/// Bits of a transaction id that number the transactions within one incarnation of a gateway.
pub const TXN_COUNTER_BITS: u32 = 35;

/// Bits of a gateway id that count the starts of one instance.
pub const INCARNATION_BITS: u32 = 18;

/// Identifies a transaction in the whole grid, and is never reused. It has 63 bits, so it is a positive SQL bigint.
///
/// From the most significant bit: instance number (10 bits), incarnation (18 bits), counter (35 bits). The incarnation
/// increases at each start of the instance, and is made durable before its first use.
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
    /// The id of an instance's process with this incarnation (start count).
    pub fn new(instance: u32, incarnation: u32) -> Self {
        assert!(instance < 1 << 10, "instance numbers have 10 bits");
        assert!(incarnation < 1 << INCARNATION_BITS, "incarnations have {INCARNATION_BITS} bits");
        GatewayId(instance << INCARNATION_BITS | incarnation)
    }

    /// The instance's number.
    pub fn instance(self) -> u32 {
        self.0 >> INCARNATION_BITS
    }

    /// The instance's start count when this process began.
    pub fn incarnation(self) -> u32 {
        self.0 & ((1 << INCARNATION_BITS) - 1)
    }
}
