//! The declaration of a system table: its columns, its lookup columns, and the function that builds its rows.

use super::context::TableContext;
use crate::catalog::{Catalog, oids};
use crate::error::Error;
use crate::types::Type;
use crate::value::Row;

/// A table of the system with its columns and where its rows come from.
pub struct Definition {
    /// `pg_catalog` or `information_schema`.
    pub(super) schema: &'static str,
    pub(super) name: &'static str,
    /// As in PostgreSQL, where it has a fixed one; unique among these tables.
    pub(super) oid: u32,
    /// Names and types: `oid oid, relname name`.
    pub(super) columns: &'static str,
    /// `None` for tables that never have rows.
    pub(super) rows: Option<Builder>,
}

/// Gets a flag for each column, and leaves NULL in those that are not required.
type MakeRows = fn(&TableContext<'_>, &[bool]) -> Result<Vec<Row>, Error>;

#[derive(Clone, Copy)]
pub(super) struct Builder {
    pub(super) build: MakeRows,
    /// By column: its key if it is a lookup column.
    pub(super) keys: &'static [&'static [Key]],
    /// At most one; none stands for [`Growth::Fixed`].
    pub(super) growth: &'static [Growth],
}

/// The meaning of a lookup column, which determines how to find the objects for a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// The OID of the object or part that the row describes.
    Oid,
    /// The OID of the relation or type that the row belongs to. 0 stands for none.
    OwnerOid,
    /// The OID of the object, of one that it depends on, or of a part of these. 0 stands for none.
    ReferencedOid,
    /// The name of the relation that the row describes.
    Name,
    /// The name of the relation that the row belongs to.
    OwnerName,
    /// The name of the table, of one that it refers to, or of an index of these.
    ReferencedName,
    ConstraintName,
    /// The OID of the schema that contains the object.
    SchemaOid,
    /// The name of the schema that contains the object.
    SchemaName,
    /// The name of the schema that the row describes.
    OwnSchemaName,
    /// The OID of the type that the row describes.
    TypeOid,
    /// The name of the type that the row describes.
    TypeName,
}

impl Key {
    pub(crate) fn is_schema(self) -> bool {
        matches!(self, Key::SchemaOid | Key::SchemaName)
    }

    pub(crate) fn is_reference(self) -> bool {
        matches!(self, Key::ReferencedOid | Key::ReferencedName)
    }
}

/// How the number of a table's rows depends on the catalog, for estimates.
#[derive(Clone, Copy)]
pub(crate) enum Growth {
    Fixed,
    PerSchema,
    /// With the typical number of rows.
    PerObject(u8),
}

impl Definition {
    /// The OID in `tableoid`, in columns such as `pg_depend.classid`, and from a cast of its name to `regclass`.
    /// Clients have PostgreSQL's OIDs compiled in.
    pub(super) fn class(&self) -> u32 {
        if self.oid < oids::FIRST_USER_OBJECT { self.oid } else { oids::system_table(self.oid) }
    }

    /// The OID in `pg_class`. A relation from before feature level 3 may have taken [`Definition::class`].
    pub(super) fn relation_oid(&self, catalog: &Catalog) -> u32 {
        let is_taken = catalog.relation_address(self.class()).is_some();
        if is_taken { oids::system_table(self.oid) } else { self.class() }
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = (&'static str, Type)> {
        self.columns.split(',').filter_map(|column| {
            let (name, ty) = column.trim().split_once(' ')?;
            // In these tables `char` is the type of one byte.
            let ty = match ty {
                "char" => Type::InternalChar,
                "char[]" => Type::Array(Box::new(Type::InternalChar)),
                ty => Type::from_name(ty, &[]).unwrap_or(Type::Text),
            };
            Some((name, ty))
        })
    }
}

/// Defines a table: columns with their types, and beside each what a row has in it.
///
/// A [`Growth`] may follow the OID. `by` and a [`Key`] after a type declare a lookup column.
macro_rules! system_table {
    (
        $name:ident = $schema:literal . $table:literal ($oid:literal $(, $growth:ident $(($each:literal))?)?),
        |$sources:ident| $rows:expr,
        |$row:pat_param| { $($column:literal $ty:literal $(by $key:ident)? = $value:expr;)* }
    ) => {
        pub(super) static $name: $crate::virtual_tables::Definition =
            $crate::virtual_tables::Definition {
                schema: $schema,
                name: $table,
                oid: $oid,
                columns: concat!($($column, " ", $ty, ",",)*),
                rows: Some($crate::virtual_tables::Builder {
                    build: |$sources, wanted| {
                        $rows.into_iter().map(|$row| {
                            let mut wanted = wanted.iter();
                            Ok(vec![$(if wanted.next() == Some(&true) {
                                $crate::value::Value::from($value)
                            } else {
                                $crate::value::Value::Null
                            }),*])
                        }).collect()
                    },
                    keys: &[$(&[$($crate::virtual_tables::Key::$key)?]),*],
                    growth: &[$($crate::virtual_tables::Growth::$growth $(($each))?)?],
                }),
            };
    };
}
pub(super) use system_table;
