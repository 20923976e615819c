//! What a stored key means: whose it is, its values, and how errors name it. Storage knows keys as bytes only, and asks here.

use bytes::Bytes;

use super::definition::{key_columns, key_list};
use super::{Catalog, PUBLIC, Table};
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, to_text};
use crate::key;
use crate::types::Type;
use crate::value::Value;

impl Catalog {
    /// The table that a key belongs to; `None` for keys of the system, and of tables that were emptied or dropped. For errors: it looks at all tables.
    pub fn table_of_key(&self, key: &[u8]) -> Option<&Table> {
        let storage_id = key::storage_id(key)?;
        self.tables().map(|table| &**table).find(|table| table.storage_id == storage_id)
    }

    /// As [`Table::duplicate_key`], for a key of any table.
    pub fn duplicate_key(&self, key: &[u8]) -> Error {
        match self.table_of_key(key) {
            Some(table) => table.duplicate_key(key),
            None => Error::new(SqlState::UNIQUE_VIOLATION, "duplicate key value violates unique constraint")
                .with_detail("The row was inserted into a table that the transaction has emptied or dropped since."),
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
        let types: Vec<Type> = key_columns(self).map(|column| column.ty.clone()).collect();
        key::decode_key(key, &types)
    }

    /// `(a, b)=(1, x)`; `None` for a hidden row id, and for what is no whole key.
    pub fn show_key(&self, key: &[u8]) -> Option<String> {
        let values = self.key_values(key).ok().filter(|values| !values.is_empty())?;
        let settings = FormatSettings::default();
        let values: Vec<String> = values.iter().map(|value| to_text(value, &settings)).collect();
        Some(format!("({})=({})", key_list(self), values.join(", ")))
    }

    /// PostgreSQL's error for a key that is there already (23505).
    pub fn duplicate_key(&self, key: &[u8]) -> Error {
        let constraint = self.primary_key.as_ref().map_or("", |key| &key.name);
        let message = format!("duplicate key value violates unique constraint \"{constraint}\"");
        let mut error =
            Error::new(SqlState::UNIQUE_VIOLATION, message).with_table(PUBLIC, &self.name).with_constraint(constraint);
        error.detail = self.show_key(key).map(|key| format!("Key {key} already exists."));
        error
    }
}
