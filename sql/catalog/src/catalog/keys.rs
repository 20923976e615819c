//! Interprets stored keys: their table, their values, and their text in errors. Storage itself sees only bytes.

use bytes::Bytes;

use super::definition::index_columns;
use super::{Catalog, Index, Table};
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, to_text};
use crate::key;
use crate::types::Type;
use crate::value::Value;

impl Catalog {
    /// The table that a row's or index entry's key belongs to; `None` for system keys and for truncated or dropped
    /// tables. Only for errors, since it visits all tables.
    pub fn table_of_key(&self, key: &[u8]) -> Option<&Table> {
        let id = key::storage_id(key)?;
        self.tables()
            .map(|table| &**table)
            .find(|table| table.storage_id == id || table.stored_indexes().any(|index| index.storage_id == id))
    }

    /// As [`Table::duplicate_key`], for a key of any table.
    pub fn duplicate_key(&self, key: &[u8]) -> Error {
        match self.table_of_key(key) {
            Some(table) => table.duplicate_key(key),
            None => Error::new(SqlState::UNIQUE_VIOLATION, "duplicate key value violates unique constraint")
                .with_detail("The row was inserted into a table that the transaction later truncated or dropped."),
        }
    }
}

impl Table {
    /// The key of a whole row, for a table with a primary key.
    ///
    /// # Errors
    /// As [`key::encode_key`].
    pub fn key_of(&self, row: &[Value]) -> Result<Bytes, Error> {
        key::encode_key(self.storage_id, self.key_columns().iter().map(|column| &row[*column]))
    }

    /// The values of the primary key's columns in a key.
    ///
    /// # Errors
    /// XX001 for bytes that are no such key.
    pub fn key_values(&self, key: &[u8]) -> Result<Vec<Value>, Error> {
        let types: Vec<Type> = self.key_columns().iter().map(|column| self.columns[*column].ty.clone()).collect();
        key::decode_key(key, &types)
    }

    fn index_of_key(&self, key: &[u8]) -> Option<Index> {
        let found = self.stored_indexes().find(|index| Some(index.storage_id) == key::storage_id(key));
        found.cloned().or_else(|| self.row_index())
    }

    /// `(a, b)=(1, x)` for the key of a row or an entry; `None` for a hidden row id, and for an incomplete key.
    pub fn show_key(&self, key: &[u8]) -> Option<String> {
        let index = self.index_of_key(key)?;
        let names = index_columns(self, &index, &str::to_owned)[..index.keys.len()].join(", ");
        Some(format!("({names})=({})", show_values(&index.values(key).ok()?)))
    }

    /// PostgreSQL's error for a duplicate key (23505).
    pub fn duplicate_key(&self, key: &[u8]) -> Error {
        let constraint = self.index_of_key(key).map(|index| index.name).unwrap_or_default();
        let message = format!("duplicate key value violates unique constraint \"{constraint}\"");
        let mut error = self.violation(SqlState::UNIQUE_VIOLATION, &constraint, message);
        error.detail = self.show_key(key).map(|key| format!("Key {key} already exists."));
        error
    }

    /// An error that names one of its constraints.
    pub fn violation(&self, code: SqlState, constraint: &str, message: String) -> Error {
        Error::new(code, message).with_table(&*self.schema.name, &self.name).with_constraint(constraint)
    }
}

/// Values as the details of errors list them.
pub fn show_values(values: &[Value]) -> String {
    let settings = FormatSettings::default();
    let shown = |value: &Value| if value.is_null() { "null".to_owned() } else { to_text(value, &settings) };
    values.iter().map(shown).collect::<Vec<_>>().join(", ")
}
