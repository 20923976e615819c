//! Casts, operators, scalar functions and aggregates.
//!
//! Evaluation is synchronous and never reads storage. A function reaches its session only through
//! [`context::EvalContext`].

use quorate_sql_catalog::{catalog, collation, context, databases, session_registry, settings, table_statistics};
use quorate_sql_parse::parse;
use quorate_sql_types::{cancel, error, extended, format, keywords, row, types, unicode, value};

pub mod functions;

pub use functions::cast;
