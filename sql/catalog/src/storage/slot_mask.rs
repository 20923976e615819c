//! Selects a table's rows by their slots, at a replica that has no catalog.
//!
//! While slots move, a replica set also stores rows that it does not own. A pushdown plan must pass over those.
//!
//! Invariant: a mask gives a key the same slot as [`Placement::of_key`](super::Placement::of_key).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::catalog::{Distribution, Table};
use crate::error::Error;
use crate::key;
use crate::types::Type;

/// Announces a mask in front of a pushdown plan. A plan begins with its number of columns, which is never this high.
const MARKER: &[u8] = &[0xFF, 0xFF, 0x7F];

/// A set of slots, and the rule by which one table's keys belong to slots.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlotMask {
    rule: SlotRule,
    /// One bit for each slot.
    bits: Vec<u8>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum SlotRule {
    Home(u16),
    RowId,
    WholeKey,
    /// The types of all parts of the key, and the positions of the hashed ones.
    KeyParts(Vec<Type>, Vec<usize>),
}

impl SlotMask {
    /// `None` for a duplicated table, whose rows have no slots.
    pub(super) fn new(table: &Table, is_kept: impl Fn(u16) -> bool) -> Option<SlotMask> {
        let parts = table.key_columns();
        let rule = match (table.home, &table.distribution) {
            (Some(slot), _) => SlotRule::Home(slot),
            (None, Distribution::Duplicate) => return None,
            (None, Distribution::RowId) => SlotRule::RowId,
            (None, Distribution::Hash(hash)) if hash == parts => SlotRule::WholeKey,
            (None, Distribution::Hash(hash)) => SlotRule::KeyParts(
                parts.iter().map(|column| table.columns[*column].ty.clone()).collect(),
                hash.iter().map(|column| parts.iter().position(|part| part == column)).collect::<Option<_>>()?,
            ),
        };
        let byte = |first: u16| (0..8).map(|bit| u8::from(is_kept(first + bit)) << bit).sum();
        Some(SlotMask { rule, bits: (0..key::SLOTS).step_by(8).map(byte).collect() })
    }

    /// Whether the row with this key is in one of the slots.
    ///
    /// # Errors
    /// XX001 if the bytes are not a key of the table.
    pub fn keeps(&self, key: &[u8]) -> Result<bool, Error> {
        let damaged = || Error::corrupted("a key of a scanned table is damaged");
        let parts = key.get(key::STORAGE_ID_LENGTH..).ok_or_else(damaged)?;
        let slot = match &self.rule {
            SlotRule::Home(slot) => *slot,
            SlotRule::RowId => u16::from_be_bytes(*parts.first_chunk().ok_or_else(damaged)?),
            SlotRule::WholeKey => key::slot_of_bytes(parts),
            SlotRule::KeyParts(types, hashed) => {
                let values = key::decode_key(key, types)?;
                key::slot(hashed.iter().filter_map(|position| values.get(*position)))?
            }
        };
        Ok(self.bits.get(usize::from(slot / 8)).ok_or_else(damaged)? >> (slot % 8) & 1 == 1)
    }

    /// An encoded pushdown plan with this mask in front. Only replicas of feature level 5 can read it.
    pub fn prepend_to(&self, plan: &[u8]) -> Option<Bytes> {
        Some([MARKER, &postcard::to_vec(self).ok()?, plan].concat().into())
    }

    /// The mask in front of an encoded pushdown plan, if there is one, and the plan itself.
    ///
    /// # Errors
    /// XX000 if the mask cannot be decoded.
    pub fn split(plan: &[u8]) -> Result<(Option<SlotMask>, &[u8]), Error> {
        let Some(masked) = plan.strip_prefix(MARKER) else { return Ok((None, plan)) };
        let (mask, plan) = postcard::take_from_bytes(masked).map_err(|_| Error::internal("a malformed slot mask"))?;
        Ok((Some(mask), plan))
    }
}
