//! The SQL engine: execution and sessions, on top of the crates in the folders beside `src`, which it re-exports. It
//! has no network or Raft code, and reaches rows through the traits of [`storage`].
//!
//! ```text
//! types → parse → catalog → functions → plan → sql        (each crate uses only those to its left)
//! ```
//!
//! A [`session`] receives a statement's text, [`parse`] builds its syntax tree, the [`planner`] resolves names and
//! types against the [`catalog`] and chooses access paths, and [`exec`] runs the [`plan`] in a transaction. Plans are
//! cached by statement text.
//!
//! Modules are layers: each uses only the groups declared above its own. `tests/tests/tidy.rs` checks that.

pub use quorate_sql_catalog::{
    audit, catalog, collation, context, databases, session_registry, settings, statistics, storage, table_statistics,
};
pub use quorate_sql_functions::{cast, functions};
pub use quorate_sql_parse::parse;
pub use quorate_sql_plan::{bind, logical, physical, plan, planner, print, pushdown_plan, virtual_tables};
use quorate_sql_types::{cancel, response};
pub use quorate_sql_types::{corrections, error, format, key, keywords, row, types, value};

pub mod replication;

mod coordination;
pub mod sampling;
pub mod scratch;
pub mod sequences;

mod advisor;
mod temporary;

pub mod exec;
pub mod memory;

pub mod session;
