//! Binds expressions: literals, operators, calls and subqueries, with their types and collations.

pub mod collation;

pub(crate) mod arrays;
pub(crate) mod calls;
pub(crate) mod conjunct_order;
pub(crate) mod domains;
pub(crate) mod literals;
pub(crate) mod operators;
pub(crate) mod records;
pub(crate) mod regex_syntax;
pub(crate) mod routine_lookup;
pub(crate) mod text_results;

mod aggregate_and_operator;
mod aggregates;
mod large_objects;
mod parent_rows;
mod row_subqueries;
mod sequences;
pub(crate) mod sql_json;
pub(crate) mod system_columns;
mod tableoid;
mod user_casts;
mod user_types;
mod windows;
