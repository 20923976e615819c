//! The tables and sequences of one server, with what is needed to write their rows and to match them with the other
//! server's. The query runs on PostgreSQL and on the grid, with an empty search path.

use std::collections::BTreeMap;

use crate::error::Error;
use crate::session::Session;

/// A row for each column, and one for a sequence or a table without columns.
///
/// An extension's type has its operators in its own schema. Arrays, enums and composite types use built-in ones.
const COLUMNS: &str = "WITH RECURSIVE base (id, type) AS (SELECT oid, oid FROM pg_type WHERE typtype <> 'd'
        UNION ALL SELECT d.oid, type FROM pg_type d JOIN base ON typbasetype = id),
    key_column AS (SELECT indrelid, number, bool_or(indisprimary) AS is_primary, bool_or(indisreplident) AS is_chosen
        FROM pg_index, unnest(indkey::int2[]) WITH ORDINALITY AS k (number, n)
        WHERE indimmediate AND (indisprimary OR indisreplident) AND n <= indnkeyatts GROUP BY indrelid, number)
    SELECT c.oid, n.nspname, relname, format('%I.%I', n.nspname, relname), relkind, relreplident, attname,
        format_type(atttypid, atttypmod), attgenerated <> '', format_type(t.oid, -1),
        format('OPERATOR(%I.=)', CASE WHEN typtype = 'b' AND typcategory <> 'A' THEN s.nspname ELSE 'pg_catalog' END),
        is_primary, CASE relreplident WHEN 'i' THEN is_chosen ELSE is_primary END
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        LEFT JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND relkind = 'r'
        LEFT JOIN base ON id = atttypid LEFT JOIN pg_type t ON t.oid = type
        LEFT JOIN pg_namespace s ON s.oid = typnamespace
        LEFT JOIN key_column ON indrelid = c.oid AND number = attnum
    WHERE relkind IN ('r', 'S') AND n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'quorate_migrate')
    ORDER BY attnum";

/// Whether a name is quoted depends on the keywords of the server's version.
pub(super) fn is_same_unquoted(a: &str, b: &str) -> bool {
    a.bytes().filter(|byte| *byte != b'"').eq(b.bytes().filter(|byte| *byte != b'"'))
}

pub(super) struct StoredColumn {
    pub(super) name: String,
    declared_type: String,
    is_generated: bool,
    /// Without domains and modifiers, which could refuse or change a value.
    pub(super) base_type: String,
    /// The operator `=` that an index on the column serves.
    pub(super) equality: String,
    is_in_primary_key: bool,
    is_in_identity: bool,
}

/// A table that stores rows, or a sequence.
pub(super) struct StoredTable {
    pub(super) oid: String,
    /// Qualified and quoted.
    pub(super) name: String,
    pub(super) is_sequence: bool,
    has_full_identity: bool,
    columns: Vec<StoredColumn>,
}

impl StoredTable {
    pub(super) fn column(&self, name: &str) -> Option<&StoredColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    fn names(&self, is_included: impl Fn(&StoredColumn) -> bool) -> Vec<&str> {
        self.columns.iter().filter(|column| is_included(column)).map(|column| column.name.as_str()).collect()
    }

    /// The columns that a stream carries.
    pub(super) fn published_columns(&self) -> Vec<&str> {
        self.names(|column| !column.is_generated)
    }

    /// Empty if the key is deferrable.
    pub(super) fn primary_key(&self) -> Vec<&str> {
        self.names(|column| column.is_in_primary_key)
    }

    /// The columns of the replica identity, or `None` for the whole row.
    pub(super) fn identity(&self) -> Option<Vec<&str>> {
        (!self.has_full_identity).then(|| self.names(|column| column.is_in_identity))
    }

    /// Whether both have columns of the same names and types, in any order.
    pub(super) fn has_columns_of(&self, other: &StoredTable) -> bool {
        let is_here = |wanted: &StoredColumn| {
            self.column(&wanted.name).is_some_and(|own| {
                own.is_generated == wanted.is_generated && is_same_unquoted(&own.declared_type, &wanted.declared_type)
            })
        };
        self.is_sequence == other.is_sequence
            && self.columns.len() == other.columns.len()
            && other.columns.iter().all(is_here)
    }
}

/// By the names of the schema and of the relation.
pub(super) struct Catalog(BTreeMap<(String, String), StoredTable>);

impl Catalog {
    pub(super) async fn read(session: &mut Session) -> Result<Catalog, Error> {
        let mut tables = BTreeMap::new();
        for [oid, schema, relation, name, kind, identity, column @ ..] in
            session.rows_with_retries::<13>(COLUMNS).await?
        {
            let table = tables.entry((schema, relation)).or_insert_with(|| StoredTable {
                oid,
                name,
                is_sequence: kind == "S",
                has_full_identity: identity == "f",
                columns: Vec::new(),
            });
            let [name, declared_type, is_generated, base_type, equality, is_in_primary_key, is_in_identity] = column;
            table.columns.extend((!name.is_empty()).then(|| StoredColumn {
                name,
                declared_type,
                is_generated: is_generated == "t",
                base_type,
                equality,
                is_in_primary_key: is_in_primary_key == "t",
                is_in_identity: is_in_identity == "t",
            }));
        }
        Ok(Catalog(tables))
    }

    pub(super) fn get(&self, schema: &str, name: &str) -> Option<&StoredTable> {
        self.0.get(&(schema.to_owned(), name.to_owned()))
    }

    /// Each relation, with the one of the same name on the `other` server.
    pub(super) fn pairs<'a>(
        &'a self,
        other: &'a Catalog,
    ) -> impl Iterator<Item = (&'a StoredTable, Option<&'a StoredTable>)> {
        self.0.iter().map(|(name, table)| (table, other.0.get(name)))
    }
}
