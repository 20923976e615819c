//! The stored rows of the catalog: a byte that names the form, then postcard.
//!
//! A table that has nothing of feature level 2 keeps the form of level 1, which the released program reads.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Acl, Catalog, DatabaseAcl, Sequence, Statistics, Table, oids};
use crate::corrections::Semantics;
use crate::error::Error;

const TABLE: u8 = 1;
/// As [`TABLE`], followed by what serde skips there.
const CONSTRAINED_TABLE: u8 = 2;
const SEQUENCE: u8 = 3;
const STATISTICS: u8 = 4;
const ACL: u8 = 5;
/// As [`CONSTRAINED_TABLE`], with [`TableSemantics`] before the privileges. Only a grid at feature level 3 or above
/// creates objects that need it.
const TABLE_WITH_SEMANTICS: u8 = 6;

/// What one row of the catalog describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Description {
    /// A table with its indexes and constraints.
    Table(Table),
    /// A sequence.
    Sequence(Sequence),
    /// Stored under an id behind those of all tables.
    Statistics(TableStatistics),
    /// The privileges that are not about single relations.
    Acl(DatabaseAcl),
}

/// What ANALYZE found of the indexes of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableStatistics {
    pub(super) table: u32,
    pub(super) by_index: Vec<(u32, Arc<Statistics>)>,
}

/// The semantics that the objects of a table record, in the order of the objects.
#[derive(Serialize, Deserialize)]
struct TableSemantics {
    /// With [`super::Index::replaces`]. The successor's indexes follow the table's.
    indexes: Vec<(Semantics, Option<u32>)>,
    checks: Vec<Semantics>,
    columns: Vec<Semantics>,
    successor: Option<Semantics>,
}

impl TableSemantics {
    /// `None` if all are the default.
    fn of(table: &Table) -> Option<TableSemantics> {
        let own = TableSemantics {
            indexes: table.stored_indexes().map(|index| (index.semantics, index.replaces)).collect(),
            checks: table.checks.iter().map(|check| check.semantics).collect(),
            columns: table.columns.iter().map(|column| column.semantics).collect(),
            successor: table.successor.as_ref().map(|successor| successor.semantics),
        };
        let of_indexes = own.indexes.iter().map(|(semantics, _)| semantics);
        let mut all = of_indexes.chain(&own.checks).chain(&own.columns).chain(&own.successor);
        let is_needed = all.any(|semantics| *semantics != Semantics::default());
        is_needed.then_some(own)
    }

    fn restore(self, table: &mut Table) {
        let of_successor = table.successor.iter_mut().flat_map(|successor| &mut successor.indexes);
        for (index, stored) in table.indexes.iter_mut().chain(of_successor).zip(self.indexes) {
            (index.semantics, index.replaces) = stored;
        }
        for (check, semantics) in table.checks.iter_mut().zip(self.checks) {
            check.semantics = semantics;
        }
        for (column, semantics) in table.columns.iter_mut().zip(self.columns) {
            column.semantics = semantics;
        }
        if let (Some(successor), Some(semantics)) = (&mut table.successor, self.successor) {
            successor.semantics = semantics;
        }
    }
}

fn write(form: u8, value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, vec![form]).expect("a description always serialises")
}

/// The privileges on a relation follow all else, if it has any.
fn with_acl(row: Vec<u8>, acl: &Acl) -> Vec<u8> {
    if acl.is_empty() { row } else { postcard::to_extend(acl, row).expect("a description always serialises") }
}

fn take_acl(mut rest: &[u8]) -> Result<Acl, Error> {
    if rest.is_empty() { Ok(Acl::default()) } else { take(&mut rest) }
}

fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, Error> {
    let (value, rest) = postcard::take_from_bytes(bytes)
        .map_err(|error| Error::corrupted(format!("could not decode a catalog row: {error}")))?;
    *bytes = rest;
    Ok(value)
}

impl Description {
    /// The id under which it is stored.
    pub fn id(&self) -> u32 {
        match self {
            Description::Table(table) => table.id,
            Description::Sequence(sequence) => sequence.id,
            Description::Statistics(statistics) => oids::index(statistics.table),
            Description::Acl(_) => DatabaseAcl::ID,
        }
    }

    /// Of a table, the same so many versions later: whoever has planned with this one has to plan again.
    pub fn renewed(self, versions: u32) -> Option<Description> {
        let Description::Table(table) = self else { return None };
        Some(Description::Table(Table { version: table.version + versions, ..table }))
    }

    /// What there is in it that needs feature level 2, for the refusal.
    pub fn feature_of_level_2(&self) -> Option<&'static str> {
        let table = match self {
            Description::Table(table) => table,
            Description::Sequence(_) => return Some("a sequence"),
            Description::Statistics(_) => return Some("ANALYZE"),
            Description::Acl(_) => return Some("a privilege"),
        };
        let features = [
            (!table.indexes.is_empty(), "an index, a unique constraint or a foreign key"),
            (!table.foreign_keys.is_empty() || !table.references.is_empty(), "a foreign key"),
            (!table.acl.is_empty(), "a privilege"),
            (!table.checks.is_empty(), "a check constraint"),
            (table.successor.is_some(), "changing the type of a column online"),
            (table.columns.iter().any(|column| column.generated.is_some()), "a generated column"),
        ];
        features.into_iter().find_map(|(there, name)| there.then_some(name))
    }

    /// The lowest feature level at which every binary can decode a stored row.
    pub fn feature_level_of(row: &[u8]) -> u32 {
        match row.first() {
            Some(&TABLE) => 1,
            Some(&(CONSTRAINED_TABLE | SEQUENCE | STATISTICS | ACL)) => 2,
            _ => 3,
        }
    }

    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Description::Sequence(sequence) => with_acl(write(SEQUENCE, sequence), &sequence.acl),
            Description::Acl(acl) => write(ACL, acl),
            Description::Statistics(statistics) => write(STATISTICS, statistics),
            Description::Table(table) if self.feature_of_level_2().is_none() => write(TABLE, table),
            Description::Table(table) => {
                let generated: Vec<_> = table.columns.iter().map(|column| column.generated).collect();
                let semantics = TableSemantics::of(table);
                let mut row = write(
                    if semantics.is_some() { TABLE_WITH_SEMANTICS } else { CONSTRAINED_TABLE },
                    &(
                        table,
                        &table.indexes,
                        &table.checks,
                        &table.foreign_keys,
                        &table.references,
                        &table.successor,
                        generated,
                    ),
                );
                if let Some(semantics) = semantics {
                    row = postcard::to_extend(&semantics, row).expect("a description always serialises");
                }
                with_acl(row, &table.acl)
            }
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// XX001 if the bytes are none.
    pub fn decode(mut bytes: &[u8]) -> Result<Description, Error> {
        let form: u8 = take(&mut bytes)?;
        let mut table: Table = match form {
            SEQUENCE => {
                let sequence: Sequence = take(&mut bytes)?;
                return Ok(Description::Sequence(Sequence { acl: take_acl(bytes)?, ..sequence }));
            }
            ACL => return take(&mut bytes).map(Description::Acl),
            STATISTICS => return take(&mut bytes).map(Description::Statistics),
            TABLE | CONSTRAINED_TABLE | TABLE_WITH_SEMANTICS => take(&mut bytes)?,
            _ => return Err(Error::corrupted("a catalog row has an unknown format")),
        };
        if form != TABLE {
            (table.indexes, table.checks, table.foreign_keys, table.references, table.successor) = take(&mut bytes)?;
            for (column, generated) in table.columns.iter_mut().zip(take::<Vec<_>>(&mut bytes)?) {
                column.generated = generated;
            }
            if form == TABLE_WITH_SEMANTICS {
                take::<TableSemantics>(&mut bytes)?.restore(&mut table);
            }
            table.acl = take_acl(bytes)?;
        }
        table.check()?;
        Ok(Description::Table(table))
    }
}

impl Catalog {
    /// What is stored under an id.
    pub fn description(&self, id: u32) -> Option<Description> {
        if id == DatabaseAcl::ID && *self.acl() != DatabaseAcl::default() {
            return Some(Description::Acl(self.acl().clone()));
        }
        if let Some(table) = oids::table_of_index(id) {
            let by_index: Vec<_> = self
                .table_by_id(table)?
                .indexes
                .iter()
                .filter_map(|index| Some((index.id, index.statistics.clone()?)))
                .collect();
            return (!by_index.is_empty()).then_some(Description::Statistics(TableStatistics { table, by_index }));
        }
        let table = self.table_by_id(id).map(|table| Description::Table((**table).clone()));
        table.or_else(|| self.sequence_by_id(id).map(|sequence| Description::Sequence((**sequence).clone())))
    }
}
