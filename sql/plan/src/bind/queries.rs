//! Binds queries: FROM, grouping, the select list, WITH, set operations and locking clauses.

pub mod as_of;

pub(crate) mod joins;
pub(crate) mod locking;
pub(crate) mod output;
pub(crate) mod sample;
pub(crate) mod search_cycle;
pub(crate) mod select;
pub(crate) mod table_functions;
pub(crate) mod untyped;
pub(crate) mod with;

mod from;
mod grouping;
mod inlined_functions;
mod json_table;
mod large_objects;
mod recursion;
mod set_returning;
mod stages;
