//! The versions that a commit replaces, as the leader logs them so that no replica has to look them up (rule 35,
//! replaced versions).
//!
//! The encoding has one item for each write, in their order: 0 if the version is unknown, 1 if the key has none, or 2
//! and the version. A version is its head, the length of its value, and the value as a difference from the new one: for
//! every eight words of eight bytes, a mask of the words that differ, followed by those words. An update rarely moves
//! the columns that it keeps, so the log grows by little more than the changed columns.

use bytes::Bytes;

use super::kv::Family;
use super::record::VersionHead;
use super::{Store, StoreError};
use crate::codec::{self, DecodeError, Reader};
use crate::protocol::Write;
use crate::protocol::stamped::STAMPED_PREFIX;

const UNKNOWN: u8 = 0;
const ABSENT: u8 = 1;
const VERSION: u8 = 2;
const WORD: usize = 8;

/// Replicating and logging a longer difference would cost more than the lookup that it saves.
const DIFFERENCE_BYTES_MAX: usize = 512;
/// The replaced versions of longer values are not read, and those of larger commits are found by one pass in apply.
const VALUE_BYTES_MAX: usize = 8 << 10;
const WRITES_MAX: usize = 256;

/// The newest version of a key before a write, as far as the leader logged it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replaced<'a> {
    Unknown,
    /// The key has no version, not even a deletion.
    Absent,
    Version(&'a [u8]),
}

/// The newest versions of a commit's keys.
#[derive(Debug)]
pub(crate) struct ReplacedVersions {
    pub(crate) encoded: Bytes,
    /// The position of the first insert whose key has a row.
    pub(crate) first_duplicate: Option<usize>,
}

impl Store {
    /// Reads the versions that the writes would replace now. `None` if they are not worth logging.
    pub(crate) fn replaced_versions(&self, writes: &[Write]) -> Result<Option<ReplacedVersions>, StoreError> {
        if writes.is_empty() || writes.len() > WRITES_MAX {
            return Ok(None);
        }
        let (mut encoded, mut first_duplicate) = (Vec::with_capacity(64 * writes.len()), None);
        for (index, Write { key, value, insert }) in writes.iter().enumerate() {
            let new = value.as_deref().unwrap_or_default();
            // No intent protects a stamped key, so its version may change before the commit is applied.
            let is_logged = new.len() <= VALUE_BYTES_MAX && !key.starts_with(&STAMPED_PREFIX);
            let (start, mut head) = (encoded.len(), None);
            let exists = (is_logged || *insert)
                && self.version(key, &mut |version| {
                    head = VersionHead::decode(version);
                    put_version(&mut encoded, version, new);
                })?;
            if exists && !head.ok_or_else(|| self.malformed(Family::Rows))?.deleted && *insert {
                first_duplicate.get_or_insert(index);
            }
            if !is_logged || !exists {
                encoded.truncate(start);
                encoded.push(if is_logged { ABSENT } else { UNKNOWN });
            }
        }
        Ok(Some(ReplacedVersions { encoded: encoded.into(), first_duplicate }))
    }
}

/// Appends the item of a version that `new` replaces.
fn put_version(out: &mut Vec<u8>, version: &[u8], new: &[u8]) {
    let start = out.len();
    let Some((_, old)) = VersionHead::split(version) else { return out.push(UNKNOWN) };
    out.push(VERSION);
    codec::put_bytes(out, &version[..version.len() - old.len()]);
    codec::put_varint(out, old.len() as u64);
    let mut new_words = new.chunks(WORD);
    for group in old.chunks(8 * WORD) {
        let mask = out.len();
        out.push(0);
        for (bit, word) in group.chunks(WORD).enumerate() {
            if new_words.next() != Some(word) {
                out[mask] |= 1 << bit;
                out.extend_from_slice(word);
            }
        }
        if out.len() - start > DIFFERENCE_BYTES_MAX {
            out.truncate(start);
            return out.push(UNKNOWN);
        }
    }
}

/// Decodes the next item, for a write of the value `new`. A version is restored in `buffer`.
pub(crate) fn read_replaced<'a>(
    reader: &mut Reader,
    new: &[u8],
    buffer: &'a mut Vec<u8>,
) -> Result<Replaced<'a>, DecodeError> {
    match reader.byte()? {
        UNKNOWN => return Ok(Replaced::Unknown),
        ABSENT => return Ok(Replaced::Absent),
        VERSION => buffer.clear(),
        _ => return Err(DecodeError),
    }
    let head_length = reader.u32()? as usize;
    reader.append_to(buffer, head_length)?;
    let length = reader.u32()? as usize;
    for group in (0..length).step_by(8 * WORD) {
        let (mut mask, mut start, group_end) = (u32::from(reader.byte()?), group, length.min(group + 8 * WORD));
        while start < group_end {
            let differs = mask & 1 == 1;
            let words = if differs { mask.trailing_ones() } else { mask.trailing_zeros().min(8) };
            let end = group_end.min(start + words as usize * WORD);
            match differs {
                true => reader.append_to(buffer, end - start)?,
                false => buffer.extend_from_slice(new.get(start..end).ok_or(DecodeError)?),
            }
            (mask, start) = (mask >> words, end);
        }
    }
    Ok(Replaced::Version(buffer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Timestamp;
    use crate::protocol::TxnId;
    use crate::rng::Rng;

    fn encoded(old: Option<&[u8]>, new: &[u8]) -> (Vec<u8>, Bytes) {
        let version = VersionHead::single(Timestamp(7), TxnId(3), old.is_none()).encode(old);
        let mut item = Vec::new();
        put_version(&mut item, &version, new);
        (version, item.into())
    }

    #[test]
    fn a_version_is_restored_from_any_new_value_and_a_truncated_item_is_refused() {
        let (rng, mut buffer, mut known) = (Rng::new(1), Vec::new(), 0);
        for _ in 0..2000 {
            let old = Vec::from_iter((0..rng.below(*rng.pick(&[3, 70, 900]))).map(|_| rng.below(3) as u8));
            let mut new = old.clone();
            new.resize(if rng.chance(60) { old.len() } else { rng.below(old.len() + 20) }, 9);
            new.iter_mut().filter(|_| rng.chance(2)).for_each(|byte| *byte = 8);
            let (version, item) = encoded(rng.chance(90).then_some(&old), &new);
            assert!(item.len() <= DIFFERENCE_BYTES_MAX);
            let mut reader = Reader::new(item.clone());
            let replaced = read_replaced(&mut reader, &new, &mut buffer).unwrap();
            assert!(reader.is_empty() && [Replaced::Unknown, Replaced::Version(&version)].contains(&replaced));
            known += usize::from(replaced != Replaced::Unknown);
            let mut truncated = Reader::new(item.slice(..rng.below(item.len())));
            assert_eq!(read_replaced(&mut truncated, &new, &mut buffer), Err(DecodeError));
        }
        assert!((1800..2000).contains(&known), "{known}");
    }

    #[test]
    fn unchanged_columns_take_one_bit_for_eight_bytes() {
        let (old, mut new) = ([5; 640], [5; 640]);
        (new[9], new[639]) = (6, 6);
        assert_eq!(encoded(Some(&old), &new).1.len(), 1 + 18 + 2 + 10 + 2 * WORD);
    }
}
