//! Partitioned tables. A partitioned table stores no rows; each of its leaf partitions is an ordinary table.
//!
//! The parent lists its partitions with their bounds, and each partition names its parent. All tables of a tree have
//! columns of the same names and types, in any order. Bounds are compared in the key encoding, which preserves order.

mod display;
mod hash;

use std::borrow::Cow;
use std::sync::Arc;

use super::{BoundValue, Catalog, Index, Partition, Partitioning, Table, oids};
use crate::error::Error;
use crate::parse::ddl::{PartitionBound, PartitionStrategy, RangeLimit};
use crate::types::Type;
use crate::value::Value;

/// One end of a range partition, which compares with the concatenated encodings of a row's key.
pub fn range_end(limits: &[RangeLimit<BoundValue>]) -> Vec<u8> {
    let mut end = Vec::new();
    for limit in limits {
        match limit {
            RangeLimit::Value(value) => end.extend_from_slice(&value.encoded),
            RangeLimit::MinValue => break,
            RangeLimit::MaxValue => {
                end.extend_from_slice(BoundValue::NULL);
                break;
            }
        }
    }
    end
}

impl Partitioning {
    /// Whether hash partitioning places values of this type as PostgreSQL does.
    pub fn can_hash(ty: &Type) -> bool {
        hash::supports(ty)
    }

    /// The ordinal of the partition for the values of a key; `None` if none accepts them.
    pub fn find(&self, values: &[Value]) -> Result<Option<usize>, Error> {
        let bounds = || self.partitions.iter().map(|partition| &partition.bound);
        if self.strategy == PartitionStrategy::Hash {
            let hash = hash::of_key(values)?;
            return Ok(bounds().position(|bound| {
                matches!(bound, PartitionBound::Hash { modulus, remainder }
                    if hash % u64::from(*modulus) == u64::from(*remainder))
            }));
        }
        let mut encoded = Vec::new();
        values.iter().zip(&self.keys).try_for_each(|(value, key)| key.order.encode(value, &mut encoded))?;
        let found = if self.strategy == PartitionStrategy::List {
            bounds().position(
                |bound| matches!(bound, PartitionBound::List(list) if list.iter().any(|it| it.encoded == encoded)),
            )
        } else if values.iter().any(Value::is_null) {
            None
        } else {
            let at = self.partitions.partition_point(
                |partition| matches!(&partition.bound, PartitionBound::Range { to, .. } if range_end(to) <= encoded),
            );
            matches!(bounds().nth(at), Some(PartitionBound::Range { from, .. }) if range_end(from) <= encoded)
                .then_some(at)
        };
        Ok(found.or_else(|| self.default_ordinal()))
    }

    /// The ordinal of the default partition.
    pub fn default_ordinal(&self) -> Option<usize> {
        self.partitions.last().filter(|last| last.bound == PartitionBound::Default).map(|_| self.partitions.len() - 1)
    }

    /// The id of the default partition.
    pub fn default_partition(&self) -> Option<u32> {
        self.default_ordinal().map(|ordinal| self.partitions[ordinal].table)
    }

    /// The id of a partition that accepts some of the same rows as `bound`.
    pub fn overlapping(&self, bound: &PartitionBound<BoundValue>) -> Option<u32> {
        use PartitionBound::{Default, Hash, List, Range};
        let overlaps = |other: &&Partition| match (bound, &other.bound) {
            (Default, Default) => true,
            (List(new), List(old)) => new.iter().any(|value| old.iter().any(|it| it.encoded == value.encoded)),
            (Range { from, to }, Range { from: old_from, to: old_to }) => {
                range_end(from) < range_end(old_to) && range_end(old_from) < range_end(to)
            }
            (Hash { modulus, remainder }, Hash { modulus: old_modulus, remainder: old_remainder }) => {
                let smaller = modulus.min(old_modulus);
                remainder % smaller == old_remainder % smaller
            }
            _ => false,
        };
        self.partitions.iter().find(overlaps).map(|partition| partition.table)
    }

    /// Adds a partition that overlaps no other.
    pub fn insert(&mut self, partition: Partition) {
        self.partitions.push(partition);
        self.partitions.sort_by_cached_key(|partition| match &partition.bound {
            PartitionBound::Default => (true, Vec::new()),
            PartitionBound::List(list) => (false, list.iter().map(|it| it.encoded.clone()).min().unwrap_or_default()),
            PartitionBound::Range { from, .. } => (false, range_end(from)),
            PartitionBound::Hash { modulus, remainder } => {
                (false, [modulus.to_be_bytes(), remainder.to_be_bytes()].concat())
            }
        });
    }
}

impl Table {
    /// Whether it has a partition key, and so no rows of its own.
    pub fn is_partitioned(&self) -> bool {
        self.partitioning.is_some()
    }

    /// Whether its columns do not determine the key under which a row is stored.
    pub fn needs_row_key(&self) -> bool {
        self.primary_key.is_none() || self.is_partitioned()
    }

    /// Its direct partitions.
    pub fn partitions(&self) -> &[Partition] {
        self.partitioning.as_ref().map_or(&[], |partitioning| &partitioning.partitions)
    }

    /// The id of the parent's index, check, foreign key or trigger that the part with this id is inherited from.
    pub fn inherited_from(&self, part: u32) -> Option<u32> {
        self.parent.as_ref()?.inherited.iter().find(|(own, _)| *own == part).map(|(_, source)| *source)
    }

    /// The id of its part that is inherited from the parent's part with this id.
    pub fn inherited_part_of(&self, source: u32) -> Option<u32> {
        self.parent.as_ref()?.inherited.iter().find(|(_, known)| *known == source).map(|(own, _)| *own)
    }

    /// The ids here of some columns of another table of the same partition tree.
    pub fn column_ids_of(&self, other: &Table, ids: &[usize]) -> Result<Vec<usize>, Error> {
        ids.iter().map(|id| Ok(self.columns[self.find_column(&other.column_by_id(*id).name)?].id)).collect()
    }

    /// The position here of each column of another table of the same partition tree.
    pub fn positions_of(&self, other: &Table) -> Result<Vec<usize>, Error> {
        other.columns.iter().map(|column| self.find_column(&column.name)).collect()
    }
}

impl Catalog {
    /// The table that `table` is a partition of.
    pub fn parent_of(&self, table: &Table) -> Option<&Arc<Table>> {
        self.table_by_id(table.parent.as_ref()?.table)
    }

    /// The parent of a partition, the parent's parent, and so on.
    pub fn ancestors_of(&self, table: &Table) -> impl Iterator<Item = &Arc<Table>> + use<'_> {
        std::iter::successors(self.parent_of(table), |table| self.parent_of(table))
    }

    /// The direct partitions of a table, in the order of their bounds.
    pub fn partitions_of(&self, table: &Table) -> Vec<&Arc<Table>> {
        table.partitions().iter().filter_map(|partition| self.table_by_id(partition.table)).collect()
    }

    /// The partitions of a table at all levels, each after its parent.
    pub fn descendants_of(&self, table: &Table) -> Vec<&Arc<Table>> {
        let (mut all, mut done) = (self.partitions_of(table), 0);
        while let Some(next) = all.get(done).copied() {
            all.extend(self.partitions_of(next));
            done += 1;
        }
        all
    }

    /// The id of a deferrable constraint, and those of its copies in partitions at all levels.
    pub fn with_inherited_constraints(&self, id: u32) -> Vec<u32> {
        let partitions = self.constraint(oids::constraint(id)).map(|(table, _)| self.partitions_of(table));
        let copies = partitions.into_iter().flatten().filter_map(|partition| partition.inherited_part_of(id));
        copies.flat_map(|copy| self.with_inherited_constraints(copy)).chain([id]).collect()
    }

    /// The indexes that are attached to an index of a partitioned table, with their tables.
    pub fn index_partitions(&self, table: &Table, index: u32) -> Vec<(&Table, Cow<'_, Index>)> {
        self.partitions_of(table).into_iter().filter_map(|child| self.index(child.inherited_part_of(index)?)).collect()
    }

    /// Whether every partition, at every level, has an index attached to this one. True for other tables.
    pub fn is_index_complete(&self, table: &Table, index: u32) -> bool {
        let attached = self.index_partitions(table, index);
        attached.len() == table.partitions().len()
            && attached.iter().all(|(child, own)| self.is_index_complete(child, own.id))
    }
}
