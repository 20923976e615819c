//! What is in the catalog as SQL text, in the words of PostgreSQL's `pg_get_*def` functions.

use super::{Column, PUBLIC, PrimaryKey, Table};
use crate::keywords::quote_ident;

/// The columns of a table's primary key, in its order.
pub fn key_columns(table: &Table) -> impl Iterator<Item = &Column> {
    table.key_columns().iter().map(|position| &table.columns[*position])
}

/// Their names as SQL writes them: `a, "B"`.
pub(super) fn key_list(table: &Table) -> String {
    key_columns(table).map(|column| quote_ident(&column.name)).collect::<Vec<_>>().join(", ")
}

/// `CREATE UNIQUE INDEX ...`, as `pg_get_indexdef` gives it.
pub fn index_definition(table: &Table, key: &PrimaryKey) -> String {
    let (index, name) = (quote_ident(&key.name), quote_ident(&table.name));
    format!("CREATE UNIQUE INDEX {index} ON {PUBLIC}.{name} USING btree ({})", key_list(table))
}

/// `PRIMARY KEY (...)`, as `pg_get_constraintdef` gives it.
pub fn key_definition(table: &Table) -> String {
    format!("PRIMARY KEY ({})", key_list(table))
}

/// The column of a primary key by its number in the key, as `pg_get_indexdef` gives it.
pub fn key_column(table: &Table, number: usize) -> Option<String> {
    key_columns(table).nth(number.checked_sub(1)?).map(|column| quote_ident(&column.name))
}
