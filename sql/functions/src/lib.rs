//! Casts, operators, scalar functions and aggregates.
//!
//! Evaluation is synchronous and never reads storage. A function reaches its session only through
//! [`context::EvalContext`].
//!
//! Modules are layers: each uses only the groups declared above its own. `tests/tests/tidy.rs` checks that.

use quorate_sql_catalog::{board, catalog, context, databases, table_statistics};
use quorate_sql_parse::parse;
use quorate_sql_types::{cancel, error, format, keywords, types, value};

pub mod cast;

pub mod functions;
