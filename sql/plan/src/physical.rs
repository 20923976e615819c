//! Physical plans: the optimizer's output, which the executor runs and EXPLAIN prints.
//!
//! Every table in them has an access path, and every join a method. Their expressions contain no subquery and no
//! outer reference: those have become subplans and arguments.

pub mod access;
pub mod index_path;
pub mod join_filter;
pub mod join_pushdown;
pub mod measurements;
pub mod operator;
pub mod pushdown;
pub mod pushdown_expr;
pub mod select;
pub mod statement;
pub mod system_lookup;

pub(crate) mod estimate;

mod calls;
