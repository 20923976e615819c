//! The messages of the plugin `pgoutput` for whole, committed transactions, which are alike in all protocol versions.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{Lsn, Malformed};

/// A column's value in a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cell {
    /// NULL, or a column of an old row that is not in the replica identity.
    Null,
    /// A large value that an UPDATE has not changed, and that is therefore not sent.
    Unchanged,
    /// The text format.
    Text(Bytes),
    /// The binary format.
    Binary(Bytes),
}

/// A published column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// `attname`.
    pub name: String,
    /// The column belongs to the replica identity.
    pub is_identity: bool,
    /// `atttypid`.
    pub type_oid: u32,
    /// `atttypmod`.
    pub modifier: i32,
}

/// The definition of a table at the time of the changes that follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relation {
    /// The number by which changes name the table.
    pub oid: u32,
    /// The name of its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// `relreplident`.
    pub identity: u8,
    /// In the order of the cells of its rows.
    pub columns: Vec<Column>,
}

impl Relation {
    /// Whether the table has `REPLICA IDENTITY FULL`.
    #[must_use]
    pub fn has_full_identity(&self) -> bool {
        self.identity == b'f'
    }
}

/// A row change. An UPDATE has `old` only if the identity has changed or is the whole row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it all")]
pub enum Change {
    Insert { new: Vec<Cell> },
    Update { old: Option<Vec<Cell>>, new: Vec<Cell> },
    Delete { old: Vec<Cell> },
}

/// One message. Times are microseconds since 2000-01-01 UTC.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described with their variants")]
pub enum Message {
    /// With the position of the commit record.
    Begin { commit: Lsn, time: i64, xid: u32 },
    /// With the positions of the commit record and of its end.
    Commit { commit: Lsn, end: Lsn, time: i64 },
    /// Precedes the first change of a table, and the first after its definition has changed.
    Relation(Relation),
    /// Precedes a relation that has a type which is not built in.
    Type { oid: u32, schema: String, name: String },
    /// `is_whole` says that the old row has all its columns.
    Change { relation: u32, change: Change, is_whole: bool },
    /// TRUNCATE, with its options.
    Truncate { relations: Vec<u32>, cascade: bool, restart_identity: bool },
    /// From `pg_logical_emit_message`.
    Logical { is_transactional: bool, position: Lsn, prefix: String, content: Bytes },
    /// The transaction was itself replicated from elsewhere.
    Origin { commit: Lsn, name: String },
}

fn put_string(text: &str, out: &mut Vec<u8>) {
    out.put_slice(text.as_bytes());
    out.put_u8(0);
}

/// Counts are those of columns and tables, and lengths those of values, all far below the limits of their fields.
fn put_counted(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn put_tuple(tag: u8, cells: &[Cell], out: &mut Vec<u8>) {
    out.put_u8(tag);
    out.put_u16(cells.len() as u16);
    for cell in cells {
        let (kind, value) = match cell {
            Cell::Null => (b'n', None),
            Cell::Unchanged => (b'u', None),
            Cell::Text(value) => (b't', Some(value)),
            Cell::Binary(value) => (b'b', Some(value)),
        };
        out.put_u8(kind);
        value.into_iter().for_each(|value| put_counted(value, out));
    }
}

fn put_relation(relation: &Relation, out: &mut Vec<u8>) {
    out.put_u8(b'R');
    out.put_u32(relation.oid);
    put_string(&relation.schema, out);
    put_string(&relation.name, out);
    out.put_u8(relation.identity);
    out.put_u16(relation.columns.len() as u16);
    for column in &relation.columns {
        out.put_u8(column.is_identity.into());
        put_string(&column.name, out);
        out.put_u32(column.type_oid);
        out.put_i32(column.modifier);
    }
}

fn put_change(relation: u32, change: &Change, is_whole: bool, out: &mut Vec<u8>) {
    let (kind, old, new) = match change {
        Change::Insert { new } => (b'I', None, Some(new)),
        Change::Update { old, new } => (b'U', old.as_ref(), Some(new)),
        Change::Delete { old } => (b'D', Some(old), None),
    };
    out.put_u8(kind);
    out.put_u32(relation);
    old.into_iter().for_each(|old| put_tuple(if is_whole { b'O' } else { b'K' }, old, out));
    new.into_iter().for_each(|new| put_tuple(b'N', new, out));
}

fn string(input: &mut Bytes) -> Result<String, Malformed> {
    let text = input.split_to(input.iter().position(|byte| *byte == 0).ok_or(Malformed)?);
    input.advance(1);
    String::from_utf8(text.into()).map_err(|_| Malformed)
}

fn counted(input: &mut Bytes) -> Result<Bytes, Malformed> {
    let length = input.try_get_u32()? as usize;
    if length > input.len() { Err(Malformed) } else { Ok(input.split_to(length)) }
}

fn tuple(input: &mut Bytes) -> Result<Vec<Cell>, Malformed> {
    let count = input.try_get_u16()?;
    let cell = |_| match input.try_get_u8()? {
        b'n' => Ok(Cell::Null),
        b'u' => Ok(Cell::Unchanged),
        b't' => counted(input).map(Cell::Text),
        b'b' => counted(input).map(Cell::Binary),
        _ => Err(Malformed),
    };
    (0..count).map(cell).collect()
}

fn relation(input: &mut Bytes) -> Result<Relation, Malformed> {
    let (oid, schema, name) = (input.try_get_u32()?, string(input)?, string(input)?);
    let (identity, count) = (input.try_get_u8()?, input.try_get_u16()?);
    let column = |_| {
        let (is_identity, name) = (input.try_get_u8()? & 1 == 1, string(input)?);
        Ok(Column { name, is_identity, type_oid: input.try_get_u32()?, modifier: input.try_get_i32()? })
    };
    let columns = (0..count).map(column).collect::<Result<_, Malformed>>()?;
    Ok(Relation { oid, schema, name, identity, columns })
}

fn change(kind: u8, input: &mut Bytes) -> Result<Message, Malformed> {
    let (relation, tag) = (input.try_get_u32()?, input.try_get_u8()?);
    let change = match (kind, tag, tuple(input)?) {
        (b'I', b'N', new) => Change::Insert { new },
        (b'U', b'N', new) => Change::Update { old: None, new },
        (b'U', b'K' | b'O', old) if input.try_get_u8()? == b'N' => {
            Change::Update { old: Some(old), new: tuple(input)? }
        }
        (b'D', b'K' | b'O', old) => Change::Delete { old },
        _ => return Err(Malformed),
    };
    Ok(Message::Change { relation, change, is_whole: tag == b'O' })
}

impl Message {
    /// The bytes of the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        let out = &mut bytes;
        match self {
            Message::Begin { commit, time, xid } => {
                out.put_u8(b'B');
                out.put_u64(commit.0);
                out.put_i64(*time);
                out.put_u32(*xid);
            }
            Message::Commit { commit, end, time } => {
                out.put_slice(b"C\0");
                [commit.0, end.0, time.cast_unsigned()].into_iter().for_each(|field| out.put_u64(field));
            }
            Message::Relation(relation) => put_relation(relation, out),
            Message::Type { oid, schema, name } => {
                out.put_u8(b'Y');
                out.put_u32(*oid);
                put_string(schema, out);
                put_string(name, out);
            }
            Message::Change { relation, change, is_whole } => put_change(*relation, change, *is_whole, out),
            Message::Truncate { relations, cascade, restart_identity } => {
                out.put_u8(b'T');
                out.put_u32(relations.len() as u32);
                out.put_u8(u8::from(*cascade) | u8::from(*restart_identity) << 1);
                relations.iter().for_each(|oid| out.put_u32(*oid));
            }
            Message::Logical { is_transactional, position, prefix, content } => {
                out.put_slice(&[b'M', (*is_transactional).into()]);
                out.put_u64(position.0);
                put_string(prefix, out);
                put_counted(content, out);
            }
            Message::Origin { commit, name } => {
                out.put_u8(b'O');
                out.put_u64(commit.0);
                put_string(name, out);
            }
        }
        bytes
    }

    /// The reverse of [`Message::encode`].
    pub fn decode(mut input: Bytes) -> Result<Message, Malformed> {
        let input = &mut input;
        Ok(match input.try_get_u8()? {
            b'B' => Message::Begin {
                commit: Lsn(input.try_get_u64()?),
                time: input.try_get_i64()?,
                xid: input.try_get_u32()?,
            },
            b'C' => {
                let (_flags, commit) = (input.try_get_u8()?, Lsn(input.try_get_u64()?));
                Message::Commit { commit, end: Lsn(input.try_get_u64()?), time: input.try_get_i64()? }
            }
            b'R' => Message::Relation(relation(input)?),
            b'Y' => Message::Type { oid: input.try_get_u32()?, schema: string(input)?, name: string(input)? },
            kind @ (b'I' | b'U' | b'D') => change(kind, input)?,
            b'T' => {
                let (count, options) = (input.try_get_u32()?, input.try_get_u8()?);
                let relations = (0..count).map(|_| input.try_get_u32()).collect::<Result<_, _>>()?;
                Message::Truncate { relations, cascade: options & 1 != 0, restart_identity: options & 2 != 0 }
            }
            b'M' => {
                let (is_transactional, position) = (input.try_get_u8()? & 1 == 1, Lsn(input.try_get_u64()?));
                Message::Logical { is_transactional, position, prefix: string(input)?, content: counted(input)? }
            }
            b'O' => Message::Origin { commit: Lsn(input.try_get_u64()?), name: string(input)? },
            _ => return Err(Malformed),
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn any_tuple(random: &mut StdRng) -> Vec<Cell> {
        let count = random.random_range(0..5);
        let cell = |_| {
            let value = Bytes::from(vec![random.random(); random.random_range(0..4)]);
            [Cell::Null, Cell::Unchanged, Cell::Text(value.clone()), Cell::Binary(value)][random.random_range(0..4)]
                .clone()
        };
        (0..count).map(cell).collect()
    }

    fn any_message(random: &mut StdRng) -> Message {
        let (oid, commit, time, flag) = (random.random(), Lsn(random.random()), random.random(), random.random());
        let (name, old, new) = ("ä".repeat(random.random_range(0..3)), any_tuple(random), any_tuple(random));
        let column = Column { name: name.clone(), is_identity: flag, type_oid: oid, modifier: random.random() };
        match random.random_range(0..11) {
            0 => Message::Begin { commit, time, xid: oid },
            1 => Message::Commit { commit, end: Lsn(random.random()), time },
            2 => {
                let (identity, columns) = (random.random(), vec![column; old.len()]);
                Message::Relation(Relation { oid, schema: "s".into(), name, identity, columns })
            }
            3 => Message::Type { oid, schema: String::new(), name },
            4 => Message::Change { relation: oid, change: Change::Insert { new }, is_whole: false },
            5 => Message::Change { relation: oid, change: Change::Update { old: None, new }, is_whole: false },
            6 => Message::Change { relation: oid, change: Change::Update { old: Some(old), new }, is_whole: flag },
            7 => Message::Change { relation: oid, change: Change::Delete { old }, is_whole: flag },
            8 => {
                Message::Truncate { relations: vec![oid; old.len()], cascade: flag, restart_identity: random.random() }
            }
            9 => Message::Logical {
                is_transactional: flag,
                position: commit,
                content: name.clone().into(),
                prefix: name,
            },
            _ => Message::Origin { commit, name },
        }
    }

    #[test]
    fn messages_round_trip_and_truncated_ones_are_refused() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1000 {
            let message = any_message(&mut random);
            let mut bytes = message.encode();
            let whole = Bytes::from(bytes.clone());
            assert_eq!(Message::decode(whole.clone()), Ok(message));
            assert!((0..whole.len()).all(|length| Message::decode(whole.slice(..length)) == Err(Malformed)));
            // Damage must not cause a panic.
            bytes[0] = b"BCRIUDTYMO"[random.random_range(0..10)];
            bytes[random.random_range(1..whole.len())] = random.random();
            drop(Message::decode(bytes.into()));
        }
    }
}
