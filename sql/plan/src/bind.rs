//! The binder: from a statement's syntax tree to the bound trees of [`crate::logical`].
//!
//! The binder resolves names, types, views, policies and privileges against a catalog snapshot. It reads no statistics
//! and chooses no access path, so its result depends only on the text, the catalog and the session.

pub mod binder;
pub mod expressions;
pub mod name_scope;
pub mod names;
pub mod queries;
pub mod routine_result;
pub mod variables;
pub mod views;

pub(crate) mod level;
pub(crate) mod mode;
pub(crate) mod outputs;
pub(crate) mod privileges;
pub(crate) mod row_security;
pub(crate) mod state;
pub(crate) mod statement;
pub(crate) mod writes;

mod chains;
mod guarded_lists;
mod init_calls;
mod name_hints;
mod stored;
mod typed_expr;
