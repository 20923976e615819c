//! The disk and wire formats of openraft's types.
//!
//! openraft is an alpha whose types change between releases, so the stable formats are defined here. Entries are
//! encoded by hand, because they are on the hot path. Each small type has a serde counterpart, encoded with postcard.
//!
//! An entry consists of these fields (sizes in bytes, integers big-endian):
//!
//!     format version (1) | term (8) | index (8) | kind (1) | body | CRC-32 of the preceding fields (4)
//!
//! The body of a batch holds each command's length (4) and bytes. The body of a membership is encoded with postcard.
//!
//! A wrong checksum is an `InvalidData` error. An intact entry with another format version is an `Unsupported` error.
//! The log store adds the path, group and index to either error, and the element stops.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use openraft::vote::RaftLeaderIdExt;
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Serialize};

use crate::types::{Batch, ElementId, LogMark, Member, RaftEntry, RaftLogId, RaftVote, StoredMembership, Types};

const ENTRY_VERSION: u8 = 1;
/// The size of an entry's version, term, index and kind.
const ENTRY_HEADER_BYTES: usize = 18;

const KIND_BLANK: u8 = 0;
const KIND_BATCH: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedLogId {
    pub term: u64,
    pub index: u64,
}

impl From<&RaftLogId> for EncodedLogId {
    fn from(id: &RaftLogId) -> Self {
        Self { term: id.committed_leader_id().term, index: id.index }
    }
}

impl From<EncodedLogId> for RaftLogId {
    fn from(encoded: EncodedLogId) -> Self {
        log_id(encoded.term, encoded.index)
    }
}

pub(crate) fn log_id(term: u64, index: u64) -> RaftLogId {
    RaftLogId::new(crate::types::LeaderId::new_committed(term, 0), index)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedVote {
    pub term: u64,
    pub leader: ElementId,
    pub committed: bool,
}

impl From<&RaftVote> for EncodedVote {
    fn from(vote: &RaftVote) -> Self {
        Self { term: vote.leader_id.term, leader: vote.leader_id.voted_for, committed: vote.committed }
    }
}

impl From<EncodedVote> for RaftVote {
    fn from(encoded: EncodedVote) -> Self {
        let mut vote = RaftVote::new(encoded.term, encoded.leader);
        vote.committed = encoded.committed;
        vote
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedMembership {
    /// The voters: one set, or two during joint consensus.
    pub configs: Vec<BTreeSet<ElementId>>,
    pub members: BTreeMap<ElementId, Member>,
}

impl From<&Membership<ElementId, Member>> for EncodedMembership {
    fn from(membership: &Membership<ElementId, Member>) -> Self {
        Self {
            configs: membership.get_joint_config().clone(),
            members: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
        }
    }
}

impl TryFrom<EncodedMembership> for Membership<ElementId, Member> {
    type Error = io::Error;

    fn try_from(encoded: EncodedMembership) -> Result<Self, io::Error> {
        Membership::new(encoded.configs, encoded.members).map_err(|e| invalid(format!("membership: {e}")))
    }
}

/// The `raft_state` that a state machine stores with its data: the last applied log id, and the membership at that
/// point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppliedState {
    pub last: Option<EncodedLogId>,
    pub membership_at: Option<EncodedLogId>,
    pub membership: EncodedMembership,
}

impl AppliedState {
    pub(crate) fn new(last: Option<&RaftLogId>, membership: &StoredMembership) -> Self {
        Self {
            last: last.map(Into::into),
            membership_at: membership.log_id().as_ref().map(Into::into),
            membership: membership.membership().into(),
        }
    }

    pub(crate) fn into_parts(self) -> Result<(Option<RaftLogId>, StoredMembership), io::Error> {
        let membership = StoredMembership::new(self.membership_at.map(Into::into), self.membership.try_into()?);
        Ok((self.last.map(Into::into), membership))
    }
}

pub(crate) fn to_bytes<T: Serialize>(value: &T) -> Bytes {
    Bytes::from(postcard::to_vec(value).expect("these types are always serializable"))
}

pub(crate) fn from_bytes<'a, T: Deserialize<'a>>(bytes: &'a [u8], what: &str) -> Result<T, io::Error> {
    postcard::from_bytes(bytes).map_err(|e| invalid(format!("decode {what}: {e}")))
}

/// Encodes `value`, followed by the sender's [`LogMark`] (its count of durable log writes) if there is one.
pub(crate) fn encode_with_log_mark<T: Serialize>(mark: Option<LogMark>, value: &T) -> Bytes {
    mark.map_or_else(|| to_bytes(value), |mark| to_bytes(&(value, mark)))
}

pub(crate) fn decode_with_log_mark<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    what: &str,
) -> Result<(T, Option<LogMark>), io::Error> {
    let (value, rest) = postcard::take_from_bytes(bytes).map_err(|e| invalid(format!("decode {what}: {e}")))?;
    Ok((value, (!rest.is_empty()).then(|| from_bytes(rest, what)).transpose()?))
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Appends the encoded entry to `out`, including its checksum.
pub(crate) fn encode_entry(entry: &RaftEntry, out: &mut BytesMut) {
    let start = out.len();
    out.put_u8(ENTRY_VERSION);
    let id = EncodedLogId::from(&entry.log_id);
    out.put_u64(id.term);
    out.put_u64(id.index);
    match &entry.payload {
        EntryPayload::Blank => out.put_u8(KIND_BLANK),
        EntryPayload::Normal(batch) => {
            out.put_u8(KIND_BATCH);
            for command in &batch.commands {
                out.put_u32(u32::try_from(command.len()).expect("a command is bounded far below 4 GiB"));
                out.put_slice(command);
            }
        }
        EntryPayload::Membership(membership) => {
            out.put_u8(KIND_MEMBERSHIP);
            out.put_slice(&to_bytes(&EncodedMembership::from(membership)));
        }
    }
    let checksum = crc32fast::hash(&out[start..]);
    out.put_u32(checksum);
}

/// Returns an equal entry whose commands are slices of `encoded`, which must be the entry's own encoding. Commands
/// arrive as slices of large network buffers, and caching them unchanged would keep those buffers alive.
pub(crate) fn rebase_on_encoded(entry: RaftEntry, encoded: &Bytes) -> RaftEntry {
    let EntryPayload::Normal(batch) = entry.payload else { return entry };
    let mut offset = ENTRY_HEADER_BYTES;
    let rebase = |command: Bytes| {
        offset += 4 + command.len();
        encoded.slice(offset - command.len()..offset)
    };
    let commands = batch.commands.into_iter().map(rebase).collect();
    RaftEntry { log_id: entry.log_id, payload: EntryPayload::Normal(Batch { commands }) }
}

/// The size of an encoded entry in bytes, for size limits. It is an estimate for a membership.
pub(crate) fn entry_size(entry: &RaftEntry) -> usize {
    22 + match &entry.payload {
        EntryPayload::Blank => 0,
        EntryPayload::Normal(batch) => batch.commands.iter().map(|c| c.len() + 4).sum(),
        EntryPayload::Membership(_) => 64,
    }
}

/// Decodes one entry. Its commands are slices of `bytes`.
pub(crate) fn decode_entry(bytes: Bytes) -> Result<RaftEntry, io::Error> {
    if bytes.len() < 22 {
        return Err(invalid("log entry is cut short".into()));
    }
    let (body, checksum) = bytes.split_at(bytes.len() - 4);
    if crc32fast::hash(body).to_be_bytes() != checksum {
        return Err(invalid("log entry fails its checksum".into()));
    }
    let mut rest = bytes.slice(..bytes.len() - 4);
    let version = rest.get_u8();
    if version != ENTRY_VERSION {
        let message = format!("log entry has format version {version}; this version reads {ENTRY_VERSION}");
        return Err(io::Error::new(io::ErrorKind::Unsupported, message));
    }
    let term = rest.get_u64();
    let index = rest.get_u64();
    let payload = match rest.get_u8() {
        KIND_BLANK => EntryPayload::Blank,
        KIND_BATCH => {
            let mut commands = Vec::new();
            while rest.has_remaining() {
                if rest.remaining() < 4 {
                    return Err(invalid("batch is cut short".into()));
                }
                let length = rest.get_u32() as usize;
                if rest.remaining() < length {
                    return Err(invalid("command is cut short".into()));
                }
                commands.push(rest.split_to(length));
            }
            EntryPayload::Normal(Batch { commands })
        }
        KIND_MEMBERSHIP => EntryPayload::Membership(from_bytes::<EncodedMembership>(&rest, "membership")?.try_into()?),
        kind => return Err(invalid(format!("log entry of unknown kind {kind}"))),
    };
    Ok(RaftEntry { log_id: log_id(term, index), payload })
}

#[derive(Serialize, Deserialize)]
struct AppendHeader {
    vote: EncodedVote,
    prev: Option<EncodedLogId>,
    commit: Option<EncodedLogId>,
}

/// An upper bound on the bytes that [`encode_append`] writes.
fn append_size(request: &AppendEntriesRequest<Types>) -> usize {
    64 + request.entries.iter().map(|e| entry_size(e) + 4).sum::<usize>()
}

/// Encodes an append as the length of the header (4), the header, and then each entry preceded by its length (4).
pub(crate) fn encode_append(request: &AppendEntriesRequest<Types>, mark: Option<LogMark>, out: &mut BytesMut) {
    let head = encode_with_log_mark(
        mark,
        &AppendHeader {
            vote: (&request.vote).into(),
            prev: request.prev_log_id.as_ref().map(Into::into),
            commit: request.leader_commit.as_ref().map(Into::into),
        },
    );
    out.reserve(append_size(request));
    out.put_u32(head.len() as u32);
    out.put_slice(&head);
    for entry in &request.entries {
        let offset = out.len();
        out.put_u32(0);
        encode_entry(entry, out);
        let length = (out.len() - offset - 4) as u32;
        out[offset..offset + 4].copy_from_slice(&length.to_be_bytes());
    }
}

pub(crate) fn decode_append(mut bytes: Bytes) -> Result<(AppendEntriesRequest<Types>, Option<LogMark>), io::Error> {
    let head_bytes = take_length_prefixed(&mut bytes)?;
    let (head, mark) = decode_with_log_mark::<AppendHeader>(&head_bytes, "append request")?;
    let mut entries = Vec::new();
    while bytes.has_remaining() {
        entries.push(decode_entry(take_length_prefixed(&mut bytes)?)?);
    }
    let request = AppendEntriesRequest {
        vote: head.vote.into(),
        prev_log_id: head.prev.map(Into::into),
        leader_commit: head.commit.map(Into::into),
        entries,
    };
    Ok((request, mark))
}

fn take_length_prefixed(bytes: &mut Bytes) -> Result<Bytes, io::Error> {
    if bytes.remaining() < 4 {
        return Err(invalid("message is cut short".into()));
    }
    let length = bytes.get_u32() as usize;
    if bytes.remaining() < length {
        return Err(invalid("message is cut short".into()));
    }
    Ok(bytes.split_to(length))
}

#[derive(Serialize, Deserialize)]
pub(crate) enum WireAppendResponse {
    Success,
    PartialSuccess(Option<EncodedLogId>),
    Conflict,
    HigherVote(EncodedVote),
}

impl WireAppendResponse {
    /// `last` is the request's last log id. The wire format has no conflict hints.
    pub(crate) fn new(result: AppendResult<Types>, last: Option<RaftLogId>) -> Self {
        match result {
            Ok(matched) if matched == last => Self::Success,
            Ok(matched) => Self::PartialSuccess(matched.as_ref().map(Into::into)),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote((&vote).into()),
        }
    }

    /// `previous` is the log id before the request's first entry, and `last` is the request's last log id.
    pub(crate) fn into_result(
        self,
        previous: Option<RaftLogId>,
        last: Option<RaftLogId>,
    ) -> Result<AppendResult<Types>, io::Error> {
        Ok(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(matched) => Ok(matched.map(Into::into)),
            Self::Conflict => {
                let log_id = previous.ok_or_else(|| io::Error::other("a conflict at the beginning of the log"))?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireVoteRequest {
    pub vote: EncodedVote,
    pub last: Option<EncodedLogId>,
    pub transfer: bool,
}

impl WireVoteRequest {
    /// For a leadership transfer, the old leader's vote is appended to the request, where older binaries ignore it.
    pub(crate) fn encode(request: &VoteRequest<Types>) -> Bytes {
        let from = request.leadership_transfer_from.as_ref().map(EncodedVote::from);
        let last = request.last_log_id.as_ref().map(Into::into);
        let wire_request = WireVoteRequest { vote: (&request.vote).into(), last, transfer: from.is_some() };
        from.map_or_else(|| to_bytes(&wire_request), |from| to_bytes(&(&wire_request, from)))
    }

    /// An older binary does not send the old leader's vote with a transfer. The receiver's `own_vote` is used instead.
    pub(crate) fn decode(bytes: &[u8], own_vote: Option<EncodedVote>) -> Result<VoteRequest<Types>, io::Error> {
        let (wire_request, rest): (WireVoteRequest, _) =
            postcard::take_from_bytes(bytes).map_err(|e| invalid(format!("decode vote request: {e}")))?;
        let old_leader_vote = if rest.is_empty() { own_vote } else { Some(from_bytes(rest, "vote request")?) };
        let mut request = VoteRequest::new(wire_request.vote.into(), wire_request.last.map(Into::into));
        request.leadership_transfer_from = old_leader_vote.filter(|_| wire_request.transfer).map(Into::into);
        Ok(request)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireTransferRequest {
    pub from: EncodedVote,
    pub to: ElementId,
    pub last: Option<EncodedLogId>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WireVoteResponse {
    pub vote: EncodedVote,
    pub granted: bool,
    pub last: Option<EncodedLogId>,
}

impl From<&VoteResponse<Types>> for WireVoteResponse {
    fn from(response: &VoteResponse<Types>) -> Self {
        Self {
            vote: (&response.vote).into(),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(Into::into),
        }
    }
}

impl From<WireVoteResponse> for VoteResponse<Types> {
    fn from(response: WireVoteResponse) -> Self {
        VoteResponse::new(RaftVote::from(response.vote), response.last.map(Into::into), response.granted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, payload: EntryPayload<Batch, Membership<ElementId, Member>>) -> RaftEntry {
        RaftEntry { log_id: log_id(7, index), payload }
    }

    fn samples() -> Vec<RaftEntry> {
        let commands = vec![Bytes::from_static(b"one"), Bytes::new(), Bytes::from(vec![9u8; 70_000])];
        let members = BTreeMap::from([(1, Member { instance: 1 }), (2, Member { instance: 2 })]);
        let membership = Membership::new(vec![BTreeSet::from([1, 2])], members).expect("two voters with members");
        vec![
            entry(1, EntryPayload::Blank),
            entry(2, EntryPayload::Normal(Batch { commands })),
            entry(3, EntryPayload::Membership(membership)),
        ]
    }

    #[test]
    fn append_requests_round_trip() {
        let request = AppendEntriesRequest {
            vote: RaftVote::new_committed(7, 3),
            prev_log_id: Some(log_id(6, 0)),
            entries: samples(),
            leader_commit: None,
        };
        let mut encoded = BytesMut::new();
        encode_append(&request, None, &mut encoded);
        assert!(encoded.len() <= append_size(&request));
        let (back, _) = decode_append(encoded.freeze()).expect("what was encoded decodes");
        assert_eq!(back.vote, request.vote);
        assert_eq!(back.prev_log_id, request.prev_log_id);
        assert_eq!(back.entries, request.entries);
        assert_eq!(back.leader_commit, None);
    }

    #[test]
    fn a_vote_request_names_the_transferring_leader_and_older_binaries_decode_it() {
        let (former, own) = (RaftVote::new_committed(5, 1), RaftVote::new_committed(6, 2));
        let plain = VoteRequest::<Types>::new(RaftVote::new(7, 3), Some(log_id(5, 9)));
        let mut transfer = plain.clone();
        transfer.leadership_transfer_from = Some(former);
        let decode =
            |bytes: &[u8]| WireVoteRequest::decode(bytes, Some((&own).into())).expect("what was encoded decodes");
        assert_eq!(decode(&WireVoteRequest::encode(&plain)), plain);
        // If the receiver substituted its own vote here, a delayed transfer would depose a later leader.
        assert_eq!(decode(&WireVoteRequest::encode(&transfer)), transfer);

        let older: WireVoteRequest =
            from_bytes(&WireVoteRequest::encode(&transfer), "vote request").expect("the rest is ignored");
        assert_eq!(decode(&to_bytes(&older)).leadership_transfer_from, Some(own));
    }

    #[test]
    fn a_rebased_entry_is_equal_and_points_into_its_encoding() {
        for sample in samples() {
            let mut out = BytesMut::new();
            encode_entry(&sample, &mut out);
            let encoded = out.freeze();
            let shared = rebase_on_encoded(sample.clone(), &encoded);
            assert_eq!(shared, sample);
            if let EntryPayload::Normal(batch) = shared.payload {
                let within = encoded.as_ptr_range();
                assert!(batch.commands.iter().all(|c| c.is_empty() || within.contains(&c.as_ptr())));
            }
        }
    }

    #[test]
    fn any_flipped_bit_of_an_entry_is_detected() {
        for sample in samples().into_iter().filter(|e| entry_size(e) < 1000) {
            let mut out = BytesMut::new();
            encode_entry(&sample, &mut out);
            for bit in 0..out.len() * 8 {
                let mut damaged = out.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert!(decode_entry(damaged.freeze()).is_err(), "bit {bit} of {sample}");
            }
        }
    }

    #[test]
    fn a_truncated_entry_is_refused() {
        let mut out = BytesMut::new();
        encode_entry(&samples()[1], &mut out);
        for length in [0, 1, 21, out.len() - 1] {
            assert!(decode_entry(Bytes::copy_from_slice(&out[..length])).is_err());
        }
    }
}
