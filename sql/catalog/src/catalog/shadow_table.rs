//! The shadow table of an online change of a column's type, or of a table's placement.
//!
//! Every row has a shadow row under another storage id, with the same key after that id. Shadow rows and their entries
//! are maintained and built as the entries of a new index are. When all are there, one change of the catalog makes them
//! the table. A storage id therefore never changes its placement.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Distribution, Index, Table};
use crate::corrections::Semantics;
use crate::key;
use crate::types::Type;

/// The fields of a [`Table`] that say where its rows are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPlacement {
    pub distribution: Distribution,
    pub home: Option<u16>,
    pub is_pinned: bool,
    /// The advisor has begun the move, so any DDL on the table cancels it.
    pub is_automatic: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShadowTable {
    pub storage_id: u32,
    /// The column's position, which stays: nothing else of the table changes meanwhile.
    pub column: usize,
    pub ty: Type,
    /// Its new value, over the old row.
    pub using: String,
    /// All of them are being built.
    pub indexes: Vec<Index>,
    /// Every gateway computes shadow rows with these, so that each finds the index entries that the others wrote.
    #[serde(skip)]
    pub semantics: Semantics,
    /// Set if the rows only move. `column`, `ty` and `using` then have no meaning.
    #[serde(skip)]
    pub placement: Option<NewPlacement>,
}

impl ShadowTable {
    /// The shadow of a table that is to become `new`, which differs only in its placement and its storage ids.
    pub fn moving_to(new: Table, semantics: Semantics, is_automatic: bool) -> ShadowTable {
        let Table { storage_id, indexes, distribution, home, is_pinned, .. } = new;
        let placement = Some(NewPlacement { distribution, home, is_pinned, is_automatic });
        ShadowTable { storage_id, column: 0, ty: Type::Bool, using: String::new(), indexes, semantics, placement }
    }

    /// See [`NewPlacement::is_automatic`].
    pub fn is_automatic(&self) -> bool {
        self.placement.as_ref().is_some_and(|placement| placement.is_automatic)
    }

    /// Names the change in messages.
    pub fn description(&self) -> &'static str {
        if self.placement.is_some() { "a change of its distribution" } else { "a column type change" }
    }

    /// The definition of the table that holds the shadows of `old`'s rows.
    pub fn table(&self, old: &Table) -> Table {
        let mut table =
            Table { storage_id: self.storage_id, indexes: self.indexes.clone(), shadow_table: None, ..old.clone() };
        table.columns.iter_mut().for_each(|column| column.missing = None);
        if let Some(NewPlacement { distribution, home, is_pinned, .. }) = self.placement.clone() {
            return Table { distribution, home, is_pinned, ..table };
        }
        table.columns[self.column].ty = self.ty.clone();
        table.layout[old.columns[self.column].id] = self.ty.clone();
        table
    }
}

impl Table {
    /// The key of a row's shadow row in this table.
    pub fn shadow_key(&self, row_key: &[u8]) -> Bytes {
        [&key::storage_prefix(self.storage_id), &row_key[key::STORAGE_ID_LENGTH..]].concat().into()
    }

    /// Whether a binary that knows neither homes nor changes of placement would look for rows in the wrong slots.
    pub(super) fn needs_home_placement(&self) -> bool {
        self.home.is_some()
            || self.indexes.iter().any(|index| index.placement.is_some())
            || self.shadow_table.as_ref().is_some_and(|shadow_table| shadow_table.placement.is_some())
    }

    /// All indexes that have entries, those of its shadow table included.
    pub(super) fn stored_indexes(&self) -> impl Iterator<Item = &Index> {
        self.indexes.iter().chain(self.shadow_table.iter().flat_map(|shadow_table| &shadow_table.indexes))
    }
}
