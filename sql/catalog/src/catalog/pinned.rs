//! The meaning that the names and literals of a stored query had when it was created.
//!
//! The text of such a query never changes. Binding it looks its names up here instead of on the search path, so it
//! follows every rename, and does not see objects or columns that were created later. These are stored messages:
//! never reuse a tag.

/// The resolved names and literals of one text.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PinnedNames {
    /// The name of the database, with which the text may qualify other names.
    #[prost(string, tag = "1")]
    pub database: String,
    #[prost(message, repeated, tag = "2")]
    pub relations: Vec<PinnedName>,
    #[prost(message, repeated, tag = "3")]
    pub types: Vec<PinnedName>,
    /// The overloads of one name are in search order.
    #[prost(message, repeated, tag = "4")]
    pub routines: Vec<PinnedName>,
    #[prost(message, repeated, tag = "5")]
    pub literals: Vec<PinnedLiteral>,
    /// `inet_client_addr` and `inet_server_addr` return `inet` in the text, not `text`. From feature level 4.
    #[prost(bool, tag = "6")]
    pub has_inet_addresses: bool,
    /// In the body of a routine: the routine's name, with which the text may qualify parameters. From feature level 4.
    #[prost(string, tag = "7")]
    pub routine: String,
}

/// A name as it was written, and the object that it meant.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PinnedName {
    #[prost(string, optional, tag = "1")]
    pub qualifier: Option<String>,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint32, tag = "3")]
    pub oid: u32,
    /// The schema that a relation was in.
    #[prost(string, tag = "4")]
    pub schema: String,
    /// The columns that a relation had.
    #[prost(message, repeated, tag = "5")]
    pub columns: Vec<PinnedColumn>,
}

/// A column under the name that it had. Those of system tables are known by name alone.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PinnedColumn {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub name: String,
}

/// A literal whose value depended on the session or on the labels of an enum.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PinnedLiteral {
    /// The character of the text at which it begins, from 1.
    #[prost(uint32, tag = "1")]
    pub position: u32,
    /// Its value in a form that every session reads alike.
    #[prost(string, tag = "2")]
    pub text: String,
    /// The OID of its type, if that is user-defined.
    #[prost(uint32, optional, tag = "3")]
    pub user_type: Option<u32>,
}

impl PinnedName {
    /// Whether the text wrote it like this.
    pub fn is_written(&self, qualifier: Option<&str>, name: &str) -> bool {
        self.name == name && self.qualifier.as_deref() == qualifier
    }
}

impl PinnedNames {
    /// The relation that a name meant.
    pub fn relation(&self, qualifier: Option<&str>, name: &str) -> Option<&PinnedName> {
        self.relations.iter().find(|pinned| pinned.is_written(qualifier, name))
    }
}
