//! A table descriptor for the unit tests of this crate and the crates above.

use super::{Column, Distribution, PrimaryKey, Table};
use crate::types::Type;

/// A table with the columns `a int PRIMARY KEY, b int`.
pub fn table(id: u32, name: &str) -> Table {
    let column = |id, name: &str, not_null| Column {
        id,
        name: name.to_owned(),
        ty: Type::Int32,
        domain: None,
        options: Vec::new(),
        collation: None,
        not_null,
        default: None,
        missing: None,
        generated: None,
        semantics: Default::default(),
    };
    Table {
        columns: vec![column(0, "a", true), column(1, "b", false)],
        layout: vec![Type::Int32, Type::Int32],
        primary_key: Some(PrimaryKey { name: format!("{name}_pkey"), columns: vec![0] }),
        distribution: Distribution::Hash(vec![0]),
        ..Table::new(id, name)
    }
}
