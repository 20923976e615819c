//! Types that a database defines.
//!
//! A [`UserType`] is a complete snapshot of the definition, so values can be decoded without a catalog. Two snapshots
//! with one OID are the same type.

use serde::{Deserialize, Serialize};

use super::{Category, Type};

/// A field of a composite type or of an anonymous record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Field {
    /// The field's name.
    pub name: String,
    /// The field's type.
    pub ty: Type,
}

impl Field {
    /// A field.
    pub fn new(name: impl Into<String>, ty: Type) -> Field {
        Field { name: name.into(), ty }
    }
}

/// A type that a database defines.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UserType {
    /// `pg_type.oid`
    pub oid: u32,
    /// The OID of its array type.
    pub array_oid: u32,
    /// The name of its schema.
    pub schema: String,
    /// Its name within the schema.
    pub name: String,
    /// Its definition.
    pub kind: UserKind,
}

/// The definition of a [`UserType`]. Serialized in the catalog: append variants, never reorder them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UserKind {
    /// A composite type, or the row type of a table.
    Composite(Vec<Field>),
    /// An enum, with its labels in order.
    Enum(Vec<EnumLabel>),
    /// A range type.
    Range {
        /// The type of its bounds.
        subtype: Type,
        /// The OIDs of its multirange type, and of that type's array type.
        multirange: (u32, u32),
    },
    /// A multirange type, with the type of its ranges.
    Multirange(Type),
}

/// A label of an enum.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EnumLabel {
    /// The label's text.
    pub name: String,
    /// The on-disk format. It never changes and sorts bytewise in the order of the labels.
    pub sort_key: Vec<u8>,
}

impl UserType {
    pub(super) fn category(&self) -> Category {
        match self.kind {
            UserKind::Composite(_) => Category::Composite,
            UserKind::Enum(_) => Category::Enum,
            UserKind::Range { .. } => Category::Range,
            UserKind::Multirange(_) => Category::Multirange,
        }
    }

    /// The name for messages and `format_type`.
    pub fn display_name(&self) -> String {
        let name = crate::keywords::quote_ident(&self.name);
        match self.schema.as_str() {
            "public" | "pg_catalog" => name,
            schema => format!("{}.{name}", crate::keywords::quote_ident(schema)),
        }
    }
}
