//! Every external form of a value: text, PostgreSQL's binary format, keys, stored rows and messages between instances.
//!
//! These modules call each other, because arrays, records and ranges hold values of any type.

pub mod extended;
pub mod format;
pub mod key;
pub mod row;

mod wire;
