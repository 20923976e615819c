//! The OIDs of what has no number in the stored catalog.
//!
//! The OID of a table, a sequence or an index is its id for life, counted upwards and far below 2²⁸. What belongs to it
//! has the same number in a range of its own, so that it is stable and clashes with nothing. System tables have
//! PostgreSQL's OIDs, and a second one in a range of their own for a database in which an older relation has the first.
//! Types, schemas, access methods and collations have PostgreSQL's numbers: each is looked up in a catalog of its own.

/// The schema `public`.
pub const PUBLIC: u32 = 2200;
/// The schema `pg_catalog`.
pub const PG_CATALOG: u32 = 11;
/// The schema `information_schema`.
pub const INFORMATION_SCHEMA: u32 = 13000;
/// PostgreSQL's first superuser, who owns what has no owner.
pub const USER: u32 = 10;
/// The role `pg_database_owner`, which stands for the owner of the current database.
pub const DATABASE_OWNER: u32 = 6171;
/// The name of the role [`DATABASE_OWNER`].
pub const DATABASE_OWNER_NAME: &str = "pg_database_owner";
/// The first database.
pub const DATABASE: u32 = database(1);
/// The tablespace `pg_default`.
pub const TABLESPACE: u32 = 1663;
/// The access method of tables.
pub const HEAP: u32 = 2;
/// The access method of primary keys.
pub const BTREE: u32 = 403;
/// The language of built-in functions.
pub const INTERNAL: u32 = 12;
/// The collation `default`.
pub const DEFAULT_COLLATION: u32 = 100;
/// The collation `C`.
pub const C_COLLATION: u32 = 950;

/// The first id of new objects from feature level 3 on. PostgreSQL's tools take lower OIDs for built-in objects.
pub const FIRST_USER_OBJECT: u32 = 16_384;

const INDEXES: u32 = 0x1000_0000;
const CONSTRAINTS: u32 = 0x2000_0000;
const FUNCTIONS: u32 = 0x3000_0000;
const SYSTEM_TABLES: u32 = 0x4000_0000;
const NAME_ROWS: u32 = 0x5000_0000;
const ROW_TYPES: u32 = 0x6000_0000;
const ROW_ARRAY_TYPES: u32 = 0x7000_0000;
const DEFAULTS: u32 = 0x8000_0000;
const RANGE: u32 = 0xF000_0000;

/// The database with this number. Tools such as pgAdmin hide databases with an OID below 16384.
pub const fn database(number: u32) -> u32 {
    16_383 + number
}

/// The index of a table's primary key.
pub fn index(table: u32) -> u32 {
    INDEXES | table
}

/// The table whose primary key has this index.
pub fn table_of_index(oid: u32) -> Option<u32> {
    (oid & RANGE == INDEXES).then_some(oid & !RANGE)
}

/// A constraint by its id, which for a primary key is that of its table.
pub fn constraint(id: u32) -> u32 {
    CONSTRAINTS | id
}

/// The default of a column, by its number in the table; a table has at most 1600. Unique among the first million
/// tables.
pub fn default(table: u32, column: u32) -> u32 {
    DEFAULTS | (table << 11 & !DEFAULTS) | column
}

/// The tables that a NOT NULL constraint with this OID may belong to. Its id is that of its column's default.
pub fn tables_of_not_null(oid: u32) -> impl Iterator<Item = u32> {
    [oid & !CONSTRAINTS, oid].into_iter().filter(|id| id & DEFAULTS != 0).map(|id| (id & !DEFAULTS) >> 11)
}

/// A built-in function, by its name and parameter types.
pub fn function(signature: &[u8]) -> u32 {
    FUNCTIONS | (xxhash_rust::xxh3::xxh3_64(signature) as u32 & !RANGE)
}

/// The rule `_RETURN` of a view. It shares the range of primary keys, which no view has.
pub fn view_rule(view: u32) -> u32 {
    CONSTRAINTS | view
}

/// The row type of a table.
pub fn row_type(table: u32) -> u32 {
    ROW_TYPES | table
}

/// The id of the table or user-defined type that a type or an array type with this OID would belong to.
pub fn owner_of_type(oid: u32) -> u32 {
    if matches!(oid & RANGE, ROW_TYPES | ROW_ARRAY_TYPES) { oid & !RANGE } else { oid }
}

/// The array type of a table's row type, or of a user-defined type.
pub fn row_array_type(table: u32) -> u32 {
    ROW_ARRAY_TYPES | table
}

/// The second OID of a system table, by its OID in PostgreSQL.
pub fn system_table(oid: u32) -> u32 {
    SYSTEM_TABLES | oid
}

/// The id of the [`NameRow`](super::NameRow) for a schema's name, or for the name of a relation in that schema.
pub fn name_row(schema: &str, relation: Option<&str>) -> u32 {
    let hash = xxhash_rust::xxh3::xxh3_64(format!("{schema}\0{}", relation.unwrap_or_default()).as_bytes());
    NAME_ROWS | (hash as u32 & !RANGE)
}

/// Whether an id is that of a [`NameRow`](super::NameRow).
pub fn is_name_row(id: u32) -> bool {
    id & RANGE == NAME_ROWS
}
