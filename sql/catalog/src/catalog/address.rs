//! Addresses for catalog objects and their parts.

use std::collections::BTreeMap;

/// An object as a whole, or one of its parts by that part's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Whole,
    Column(usize),
    /// The default or generation expression of a column.
    Default(usize),
    Index(u32),
    Constraint(u32),
    Trigger(u32),
    Policy(u32),
    /// A table's entry in a publication.
    Membership(u32),
    /// The query of a view. The view cannot exist without it.
    Query,
    /// A large object by its OID. Only comments have this part, and they belong to the schema of large objects.
    LargeObject(u32),
}

/// Identifies anything that can have a comment or a dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub object: u32,
    pub part: Part,
}

/// The comments on an object and its parts.
pub type Comments = BTreeMap<Part, String>;

impl Address {
    pub fn whole(object: u32) -> Address {
        Address { object, part: Part::Whole }
    }
}
