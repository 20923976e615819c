//! The messages between gateways and the leaders of replica sets.
//!
//! Keys and values are opaque, except for [system keys](is_system_key) and [`stamped`] keys. Every message that changes
//! something names its transaction, so that duplicates are recognized. A message that commits is addressed to one term
//! of one replica set, and is executed at most once in that term.
//!
//! The wire format is the postcard encoding of [`Request`] and [`Response`]. The handshake between instances checks
//! that both use the same version.

mod backfill;
mod epoch;
mod ids;
mod keys;
mod locks;
mod predicate_read;
mod reads;
mod request;
mod response;
pub mod stamped;

pub use backfill::{BACKFILL_WRITES_MAX, Backfill};
pub use epoch::{Change, ChangePage, Epoch, EpochOperation, EpochReply, EpochSelector, EpochStatus, Hold};
pub use ids::{
    GatewayId, INCARNATION_BITS, LogIndex, NO_INDEX, SetId, SetReplacement, TXN_COUNTER_BITS, Term, TxnId, any_ended,
    surviving_set,
};
pub(crate) use keys::{SYSTEM_ROWS, table_prefix};
pub use keys::{Span, Write, is_system_key, next_key};
pub use locks::{
    BACKGROUND_AGE, CheckedInsert, LockMode, LockOptions, LockRelease, LockRequest, LockScanned, LockSessionId,
    LockedKeys, LockedRow, NewestRow, RequiredLocks, WaitEdge, WaitPolicy,
};
pub use predicate_read::{PredicateRead, ValidatePredicate};
pub use reads::{JoinRead, RESPONSE_BYTES_MAX, ReadOp, ReadResponse, ReadResult};
pub use request::{
    COMMIT_BYTES_MAX, FILE_BYTES_MAX, FILE_BYTES_MIN, FILE_WRITES_MAX, GatewayStatus, LeaderCheck, Operation, Request,
    STAGED_BATCH_BYTES_MAX, Sender, SenderVote, WRITE_BYTES_MAX,
};
pub use response::{Failure, Outcome, Refusal, Reply, Response, TxnStatus};
