//! The service numbers of Raft's messages, and the header that addresses a message to an element.

use bytes::{BufMut, Bytes, BytesMut};

use crate::types::{ElementId, GroupId};

/// Raft's service numbers. The `peers` module uses 8 and 13 to 15, and `liveness::leadership_drain` uses 49. Other
/// crates begin at [`FIRST_FREE_SERVICE`].
pub(crate) mod service {
    pub const APPEND: u8 = 1;
    pub const VOTE: u8 = 2;
    pub const PRE_VOTE: u8 = 3;
    pub const TRANSFER: u8 = 4;
    pub const QUORUM_CHECK: u8 = 5;
    pub const SNAPSHOT: u8 = 6;
    pub const DURABLE_INDEX: u8 = 7;
    pub const LEASE: u8 = 9;
    pub const LEADER_STATE: u8 = 10;
    pub const SHARED_HEARTBEAT: u8 = 11;
    pub const SHORT_LEASE: u8 = 12;
    pub const REPAIR: u8 = 50;
}

/// The first service number that is available to users of this crate. The numbers 49 and 50 are taken too.
pub const FIRST_FREE_SERVICE: u8 = 16;

/// Starts a message with the ids of the target group and element. The caller appends the body.
pub(crate) fn begin_message(group: GroupId, element: ElementId, body_bytes: usize) -> BytesMut {
    let mut out = BytesMut::with_capacity(16 + body_bytes);
    out.put_u64(group.as_u64());
    out.put_u64(element);
    out
}

pub(crate) fn message_to(group: GroupId, element: ElementId, body: &[u8]) -> Bytes {
    let mut out = begin_message(group, element, body.len());
    out.put_slice(body);
    out.freeze()
}
