//! The binder's output: expressions, queries and statements whose names and types are resolved.
//!
//! These types describe what a statement means, and not how to run it: they have no access path, join method or cost.
//! Expressions and queries contain each other, so they are one layer. Physical plans use the same expressions.

pub mod conditions;
pub mod cte;
pub mod domains;
pub mod effects;
pub mod expression;
pub mod fold;
pub mod init_plan;
pub mod inverted;
pub mod partitions;
pub mod query;
pub mod relational;
pub mod routine_call;
pub mod series;
pub mod spilled_list;
pub mod statement;
pub mod target;

pub(crate) mod assumptions;
pub(crate) mod barrier;
pub(crate) mod corrections;
pub(crate) mod feature_level;
pub(crate) mod implication;
pub(crate) mod limits;
pub(crate) mod volatile;

mod outer_references;
mod row_order;
