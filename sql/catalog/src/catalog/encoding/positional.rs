//! The formats of feature levels 1 and 2: postcard, which identifies fields by their position.
//!
//! These formats are frozen, because data and backups of earlier releases contain them. They have no schema and no
//! comments. A table that uses nothing of level 2 keeps the format of level 1.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{CONSTRAINED_TABLE, SEQUENCE, TABLE, TABLE_WITH_SEMANTICS, feature_of_level_2};
use crate::catalog::{Acl, Sequence, Table};
use crate::corrections::Semantics;
use crate::error::Error;

/// The semantics that the objects of a table record, in the order of the objects.
#[derive(Serialize, Deserialize)]
struct TableSemantics {
    /// With [`crate::catalog::Index::replaces`]. The shadow table's indexes follow the table's.
    indexes: Vec<(Semantics, Option<u32>)>,
    checks: Vec<Semantics>,
    columns: Vec<Semantics>,
    shadow_table: Option<Semantics>,
}

impl TableSemantics {
    /// `None` if all are the default.
    fn of(table: &Table) -> Option<TableSemantics> {
        let own = TableSemantics {
            indexes: table.stored_indexes().map(|index| (index.semantics, index.replaces)).collect(),
            checks: table.checks.iter().map(|check| check.semantics).collect(),
            columns: table.columns.iter().map(|column| column.semantics).collect(),
            shadow_table: table.shadow_table.as_ref().map(|shadow_table| shadow_table.semantics),
        };
        let of_indexes = own.indexes.iter().map(|(semantics, _)| semantics);
        let mut all = of_indexes.chain(&own.checks).chain(&own.columns).chain(&own.shadow_table);
        let is_needed = all.any(|semantics| *semantics != Semantics::default());
        is_needed.then_some(own)
    }

    fn restore(self, table: &mut Table) {
        let of_successor = table.shadow_table.iter_mut().flat_map(|shadow_table| &mut shadow_table.indexes);
        for (index, stored) in table.indexes.iter_mut().chain(of_successor).zip(self.indexes) {
            (index.semantics, index.replaces) = stored;
        }
        for (check, semantics) in table.checks.iter_mut().zip(self.checks) {
            check.semantics = semantics;
        }
        for (column, semantics) in table.columns.iter_mut().zip(self.columns) {
            column.semantics = semantics;
        }
        if let (Some(shadow_table), Some(semantics)) = (&mut table.shadow_table, self.shadow_table) {
            shadow_table.semantics = semantics;
        }
    }
}

pub(super) fn write(form: u8, value: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(value, vec![form]).expect("a description always serialises")
}

/// The privileges on a relation follow all else, if it has any.
fn with_acl(row: Vec<u8>, acl: &Acl) -> Vec<u8> {
    if acl.is_empty() {
        row
    } else {
        postcard::serialize_with_flavor(acl, row).expect("a description always serialises")
    }
}

fn take_acl(mut rest: &[u8]) -> Result<Acl, Error> {
    if rest.is_empty() { Ok(Acl::default()) } else { take(&mut rest) }
}

pub(super) fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, Error> {
    let (value, rest) = postcard::take_from_bytes(bytes)
        .map_err(|error| Error::corrupted(format!("could not decode a catalog row: {error}")))?;
    *bytes = rest;
    Ok(value)
}

pub(super) fn encode_sequence(sequence: &Sequence) -> Vec<u8> {
    with_acl(write(SEQUENCE, sequence), &sequence.acl)
}

pub(super) fn decode_sequence(mut bytes: &[u8]) -> Result<Sequence, Error> {
    let sequence: Sequence = take(&mut bytes)?;
    Ok(Sequence { acl: take_acl(bytes)?, ..sequence })
}

pub(super) fn encode_table(table: &Table) -> Vec<u8> {
    if feature_of_level_2(table).is_none() {
        return write(TABLE, table);
    }
    let generated: Vec<_> = table.columns.iter().map(|column| column.generated).collect();
    let semantics = TableSemantics::of(table);
    let mut row = write(
        if semantics.is_some() { TABLE_WITH_SEMANTICS } else { CONSTRAINED_TABLE },
        &(table, &table.indexes, &table.checks, &table.foreign_keys, &table.references, &table.shadow_table, generated),
    );
    if let Some(semantics) = semantics {
        row = postcard::serialize_with_flavor(&semantics, row).expect("a description always serialises");
    }
    with_acl(row, &table.acl)
}

pub(super) fn decode_table(form: u8, mut bytes: &[u8]) -> Result<Table, Error> {
    let mut table: Table = take(&mut bytes)?;
    if form != TABLE {
        (table.indexes, table.checks, table.foreign_keys, table.references, table.shadow_table) = take(&mut bytes)?;
        for (column, generated) in table.columns.iter_mut().zip(take::<Vec<_>>(&mut bytes)?) {
            column.generated = generated;
        }
        if form == TABLE_WITH_SEMANTICS {
            take::<TableSemantics>(&mut bytes)?.restore(&mut table);
        }
        table.acl = take_acl(bytes)?;
    }
    Ok(table)
}
