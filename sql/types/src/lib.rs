//! SQL types and values, with their errors, text and binary formats, and key and row encodings.
//!
//! This is the lowest crate of the SQL engine. The [`key`] and [`row`] encodings are on-disk formats: they may be
//! extended, never changed.
//!
//! Modules are layers: each uses only the groups declared above its own. `tests/tests/tidy.rs` checks that.

pub mod error;
pub mod keywords;
pub mod unicode;

pub mod corrections;

pub mod cancel;
pub mod types;

pub mod response;
pub mod value;

mod codec;

pub use codec::{extended, format, key, row};
