//! The names of tables and roles, as statements write them.

/// A table as a statement names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableName {
    /// The schema, if one was written.
    pub schema: Option<String>,
    /// The table.
    pub name: String,
    /// Its position in the text.
    pub position: Option<u32>,
}

/// A role as a statement names it.
#[derive(Clone, Debug)]
pub enum RoleName {
    Named(String),
    Current,
    Session,
    Public,
}
