//! What a table is to become while the type of a column is changed online.
//!
//! Every row has a twin under another storage id, with the same key behind that and so in the same slot. Twins and their entries are maintained and
//! built as the entries of a new index are; when all are there, one change of the catalog makes them the table.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Index, Table};
use crate::corrections::Semantics;
use crate::key;
use crate::types::Type;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    pub storage_id: u32,
    /// The column's position, which stays: nothing else of the table changes meanwhile.
    pub column: usize,
    pub ty: Type,
    /// Its new value, over the old row.
    pub using: String,
    /// All being built.
    pub indexes: Vec<Index>,
    /// Every gateway computes the twins with these, so that each finds the index entries of the others' twins.
    #[serde(skip)]
    pub semantics: Semantics,
}

impl Successor {
    /// The description of the twins of `old`'s rows.
    pub fn table(&self, old: &Table) -> Table {
        let mut table =
            Table { storage_id: self.storage_id, indexes: self.indexes.clone(), successor: None, ..old.clone() };
        table.columns.iter_mut().for_each(|column| column.missing = None);
        table.columns[self.column].ty = self.ty.clone();
        table.layout[old.columns[self.column].id] = self.ty.clone();
        table
    }
}

impl Table {
    /// The key that the twin of a row has in this table.
    pub fn twin_key(&self, row_key: &[u8]) -> Bytes {
        [&key::storage_prefix(self.storage_id), &row_key[key::STORAGE_ID_LENGTH..]].concat().into()
    }

    /// All indexes that have entries, those of its successor included.
    pub(super) fn stored_indexes(&self) -> impl Iterator<Item = &Index> {
        self.indexes.iter().chain(self.successor.iter().flat_map(|successor| &successor.indexes))
    }
}
