//! Decodes the messages of a logical replication stream with the plugin `pgoutput`, protocol version 1.
//!
//! The source sends only committed transactions, whole and in commit order. Values are in their text format.

use std::fmt;

use bytes::{Buf as _, BufMut as _, Bytes};

/// A position in the source's WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lsn(pub(super) u64);

impl Lsn {
    pub(super) fn parse(text: &str) -> Result<Lsn, Malformed> {
        let half = |digits| u32::from_str_radix(digits, 16).map(u64::from).map_err(|_| Malformed);
        let (high, low) = text.split_once('/').ok_or(Malformed)?;
        Ok(Lsn(half(high)? << 32 | half(low)?))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

/// The source sent something that the protocol does not allow.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

impl From<bytes::TryGetError> for Malformed {
    fn from(_: bytes::TryGetError) -> Malformed {
        Malformed
    }
}

impl From<Malformed> for crate::Error {
    fn from(_: Malformed) -> crate::Error {
        crate::Error::Invalid("the source sent a malformed replication message".to_owned())
    }
}

/// A column's value in a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cell {
    Null,
    /// A large value that an UPDATE has not changed, and that is therefore not sent.
    Unchanged,
    Text(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Column {
    pub(super) name: String,
    /// The column belongs to the replica identity.
    pub(super) is_identity: bool,
    pub(super) type_oid: u32,
    pub(super) modifier: i32,
}

/// The definition of a table at the time of the changes that follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Relation {
    pub(super) oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    /// `REPLICA IDENTITY FULL`.
    pub(super) has_full_identity: bool,
    pub(super) columns: Vec<Column>,
}

/// A row change. An UPDATE has `old` only if the identity has changed or is the whole row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Insert { new: Vec<Cell> },
    Update { old: Option<Vec<Cell>>, new: Vec<Cell> },
    Delete { old: Vec<Cell> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// All transactions that commit before this position have been sent.
    Keepalive(Lsn),
    /// With the position of the commit record.
    Begin(Lsn),
    /// With the position behind the commit record, and the time in microseconds since 2000.
    Commit(Lsn, i64),
    Relation(Relation),
    Change(u32, Change),
    Truncate(Vec<u32>),
    /// A type or an origin, which do not affect the rows.
    Other,
}

fn string(input: &mut Bytes) -> Result<String, Malformed> {
    let text = input.split_to(input.iter().position(|byte| *byte == 0).ok_or(Malformed)?);
    input.advance(1);
    String::from_utf8(text.into()).map_err(|_| Malformed)
}

fn tuple(input: &mut Bytes) -> Result<Vec<Cell>, Malformed> {
    let count = input.try_get_u16()?;
    let cell = |_| match input.try_get_u8()? {
        b'n' => Ok(Cell::Null),
        b'u' => Ok(Cell::Unchanged),
        b't' => {
            let length = input.try_get_u32()? as usize;
            if length > input.len() { Err(Malformed) } else { Ok(Cell::Text(input.split_to(length))) }
        }
        _ => Err(Malformed),
    };
    (0..count).map(cell).collect()
}

fn relation(input: &mut Bytes) -> Result<Relation, Malformed> {
    let (oid, schema, name) = (input.try_get_u32()?, string(input)?, string(input)?);
    let (has_full_identity, count) = (input.try_get_u8()? == b'f', input.try_get_u16()?);
    let column = |_| {
        let (is_identity, name) = (input.try_get_u8()? & 1 == 1, string(input)?);
        Ok(Column { name, is_identity, type_oid: input.try_get_u32()?, modifier: input.try_get_i32()? })
    };
    let columns = (0..count).map(column).collect::<Result<_, Malformed>>()?;
    Ok(Relation { oid, schema, name, has_full_identity, columns })
}

fn change(kind: u8, input: &mut Bytes) -> Result<Change, Malformed> {
    Ok(match (kind, input.try_get_u8()?, tuple(input)?) {
        (b'I', b'N', new) => Change::Insert { new },
        (b'U', b'N', new) => Change::Update { old: None, new },
        (b'U', b'K' | b'O', old) if input.try_get_u8()? == b'N' => {
            Change::Update { old: Some(old), new: tuple(input)? }
        }
        (b'D', b'K' | b'O', old) => Change::Delete { old },
        _ => return Err(Malformed),
    })
}

/// Decodes the content of one CopyData message.
pub(super) fn decode(mut input: Bytes) -> Result<Message, Malformed> {
    let input = &mut input;
    let (kind, position) = (input.try_get_u8()?, Lsn(input.try_get_u64()?));
    match kind {
        b'k' => return Ok(Message::Keepalive(position)),
        // The end of the WAL and the server's clock.
        b'w' => input.try_get_u128()?,
        _ => return Err(Malformed),
    };
    Ok(match input.try_get_u8()? {
        b'B' => Message::Begin(Lsn(input.try_get_u64()?)),
        b'C' => {
            let (_flags, _record) = (input.try_get_u8()?, input.try_get_u64()?);
            Message::Commit(Lsn(input.try_get_u64()?), input.try_get_i64()?)
        }
        b'R' => Message::Relation(relation(input)?),
        kind @ (b'I' | b'U' | b'D') => Message::Change(input.try_get_u32()?, change(kind, input)?),
        b'T' => {
            let (count, _options) = (input.try_get_u32()?, input.try_get_u8()?);
            Message::Truncate((0..count).map(|_| input.try_get_u32()).collect::<Result<_, _>>()?)
        }
        b'Y' | b'O' => Message::Other,
        _ => return Err(Malformed),
    })
}

/// A status update: the source may remove its WAL before `applied`.
pub(super) fn status(applied: Lsn, wants_keepalive: bool) -> Vec<u8> {
    let mut message = vec![b'r'];
    // Written, flushed and applied; the client's clock is optional.
    [applied.0, applied.0, applied.0, 0].into_iter().for_each(|field| message.put_u64(field));
    message.push(wants_keepalive.into());
    message
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    fn put_tuple(tag: u8, random: &mut StdRng, out: &mut Vec<u8>) -> Vec<Cell> {
        let count = random.random_range(0..5);
        out.push(tag);
        out.put_u16(count);
        let mut cell = || {
            let (kind, text) = (b"nut"[random.random_range(0..3)], vec![random.random(); random.random_range(0..4)]);
            out.push(kind);
            if kind != b't' {
                return if kind == b'n' { Cell::Null } else { Cell::Unchanged };
            }
            out.put_u32(text.len() as u32);
            out.put_slice(&text);
            Cell::Text(text.into())
        };
        (0..count).map(|_| cell()).collect()
    }

    #[test]
    fn changes_are_decoded_and_every_shorter_message_is_refused() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let (kind, oid) = (b"IUD"[random.random_range(0..3)], random.random());
            let mut bytes = [&b"w"[..], &[0; 24], &[kind], &u32::to_be_bytes(oid)].concat();
            let has_old = kind == b'D' || (kind == b'U' && random.random());
            let old = has_old.then(|| put_tuple(b'K', &mut random, &mut bytes));
            let expected = match kind {
                b'I' => Change::Insert { new: put_tuple(b'N', &mut random, &mut bytes) },
                b'U' => Change::Update { old, new: put_tuple(b'N', &mut random, &mut bytes) },
                _ => Change::Delete { old: old.unwrap() },
            };
            let whole = Bytes::from(bytes.clone());
            assert_eq!(decode(whole.clone()), Ok(Message::Change(oid, expected)));
            assert!((0..whole.len()).all(|length| decode(whole.slice(..length)) == Err(Malformed)));
            // Damage must not cause a panic.
            bytes[25] = b"BCRIUDT"[random.random_range(0..7)];
            bytes[random.random_range(26..whole.len())] = random.random();
            drop(decode(bytes.into()));
        }
    }

    #[test]
    fn positions_are_written_as_they_are_read() {
        assert_eq!(Lsn::parse("1A/FF000028"), Ok(Lsn(0x1A_FF00_0028)));
        assert_eq!(Lsn(0x1A_0000_0028).to_string(), "1A/28");
        assert_eq!(Lsn::parse(""), Err(Malformed));
    }
}
