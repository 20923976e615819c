//! What travels between gateways and the leaders of replica sets.
//!
//! Keys and values are opaque here, but for [`is_system_key`] and [`stamped`] keys: `sql` encodes them. Every message
//! that changes something names its transaction, so that a duplicate is recognised; messages that commit are addressed
//! to one term of one replica set and are executed at most once in it. The encoding on the wire is postcard of
//! [`Request`] and [`Response`]; the handshake between instances checks that both speak the same version.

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

pub use backfill::Backfill;
pub use epoch::{Change, ChangePage, Epoch, EpochOperation, EpochReply, EpochSelector, EpochStatus, Hold};
pub use ids::{
    GatewayId, INCARNATION_BITS, LogIndex, NO_INDEX, SetId, SetReplacement, TXN_COUNTER_BITS, Term, TxnId, any_ended,
    surviving_set,
};
pub(crate) use keys::SYSTEM_ROWS;
pub use keys::{Span, Write, is_system_key, next_key};
pub use locks::{
    BACKGROUND_AGE, LockMode, LockOptions, LockRelease, LockRequest, LockScanned, LockSessionId, LockedKeys, LockedRow,
    NewestRow, RequiredLocks, WaitEdge, WaitPolicy,
};
pub use predicate_read::{PredicateRead, ValidatePredicate};
pub use reads::{RESPONSE_BYTES_MAX, ReadOp, ReadResponse, ReadResult};
pub use request::{
    COMMIT_BYTES_MAX, GatewayStatus, Operation, Request, STAGED_BATCH_BYTES_MAX, Sender, Voucher, WRITE_BYTES_MAX,
};
pub use response::{Failure, Outcome, Refusal, Reply, Response, TxnStatus};
