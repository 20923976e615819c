//! The labels of an enum.
//!
//! A new label gets a sort key between those of its neighbors. No existing key changes, so no row is rewritten.

use super::oids;
use crate::error::{Error, SqlState};
use crate::parse::MAX_NAME_BYTES;
use crate::types::EnumLabel;

/// The most labels of an enum. Every column of the type stores a copy of them in the catalog.
pub const MAX_LABELS: usize = 2000;

/// A label with its properties in `pg_enum`.
#[derive(Clone, Debug, PartialEq)]
pub struct LabelEntry {
    pub label: EnumLabel,
    /// Counts the labels of the enum in the order of their creation, from 1.
    pub number: u32,
    /// `enumsortorder`. It is for display only, and never NaN.
    pub sort_order: f32,
}

impl Eq for LabelEntry {}

impl LabelEntry {
    /// `pg_enum.oid`, for a label of the enum with this id.
    pub fn oid(&self, enum_id: u32) -> u32 {
        oids::default(enum_id, self.number)
    }
}

/// The labels of an enum, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels(pub(super) Vec<LabelEntry>);

/// A key above `lower` and below `upper`. No key ends with a zero byte, so there is always one between two others.
fn key_between(lower: &[u8], mut upper: Option<&[u8]>) -> Vec<u8> {
    let (mut key, is_last) = (Vec::new(), upper.is_none());
    loop {
        let byte = |bytes: &[u8]| u16::from(bytes.get(key.len()).copied().unwrap_or(0));
        let (low, high) = (byte(lower), upper.map_or(256, byte));
        if high > low + 1 {
            // Most labels are appended, so the space above the last one is used up slowly.
            key.push(if is_last { low + 1 } else { low.midpoint(high) } as u8);
            return key;
        }
        key.push(low as u8);
        upper = upper.filter(|_| high == low);
    }
}

impl Labels {
    /// The labels in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &LabelEntry> {
        self.0.iter()
    }

    /// The position of a label.
    ///
    /// # Errors
    /// 22023 if there is no such label.
    pub fn position(&self, name: &str) -> Result<usize, Error> {
        self.iter().position(|entry| entry.label.name == name).ok_or_else(|| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("\"{name}\" is not an existing enum label"))
        })
    }

    /// Checks that a label may take this name.
    ///
    /// # Errors
    /// 42602 if it is too long, 42710 if it is taken.
    pub fn check_new_name(&self, name: &str) -> Result<(), Error> {
        if name.len() > MAX_NAME_BYTES {
            return Err(Error::new(SqlState::INVALID_NAME, format!("invalid enum label \"{name}\""))
                .with_detail(format!("Labels must be {MAX_NAME_BYTES} bytes or less.")));
        }
        if self.iter().any(|entry| entry.label.name == name) {
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("enum label \"{name}\" already exists")));
        }
        Ok(())
    }

    /// Adds a label at a position, and returns it.
    ///
    /// # Errors
    /// As [`Labels::check_new_name`]; 54000 for too many.
    pub fn insert(&mut self, position: usize, name: &str) -> Result<&EnumLabel, Error> {
        self.check_new_name(name)?;
        if self.0.len() >= MAX_LABELS {
            let message = format!("enums can have at most {MAX_LABELS} labels");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Use a lookup table."));
        }
        let key = |position: usize| self.0.get(position).map(|entry| &entry.label.sort_key[..]);
        let sort_key = key_between(position.checked_sub(1).and_then(key).unwrap_or_default(), key(position));
        let (number, sort_order) = (self.0.len() as u32 + 1, self.sort_order_at(position));
        let label = EnumLabel { name: name.to_owned(), sort_key };
        self.0.insert(position, LabelEntry { label, number, sort_order });
        Ok(&self.0[position].label)
    }

    /// PostgreSQL's rule: halfway between the neighbors. All are renumbered when a `real` cannot express that.
    fn sort_order_at(&mut self, position: usize) -> f32 {
        let order = |position: usize| self.0.get(position).map(|entry| entry.sort_order);
        match (position.checked_sub(1).and_then(order), order(position)) {
            (before, None) => before.unwrap_or(0.0) + 1.0,
            (None, Some(after)) => after - 1.0,
            (Some(before), Some(after)) => {
                let middle = before.midpoint(after);
                if before < middle && middle < after {
                    return middle;
                }
                self.0.iter_mut().zip(1u16..).for_each(|(entry, number)| entry.sort_order = number.into());
                position as f32 + 0.5
            }
        }
    }

    /// Renames a label.
    ///
    /// # Errors
    /// As [`Labels::position`] and [`Labels::check_new_name`].
    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), Error> {
        let position = self.position(from)?;
        self.check_new_name(to)?;
        to.clone_into(&mut self.0[position].label.name);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn keys_and_sort_orders_follow_the_positions() {
        for seed in 0..8 {
            let (mut rng, mut labels) = (StdRng::seed_from_u64(seed), Labels::default());
            for count in 0..600_usize {
                let position = match seed {
                    0 => 0,
                    1 => count,
                    2 => count.min(1),
                    3 => count.saturating_sub(1),
                    _ => rng.random_range(0..=count),
                };
                labels.insert(position, &count.to_string()).expect("the name is new");
            }
            let is_ordered =
                |a: &LabelEntry, b: &LabelEntry| a.label.sort_key < b.label.sort_key && a.sort_order < b.sort_order;
            assert!(labels.0.is_sorted_by(is_ordered), "seed {seed}");
            assert!(labels.iter().all(|entry| entry.label.sort_key.len() < 100), "seed {seed}");
        }
    }
}
