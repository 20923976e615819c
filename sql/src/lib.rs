//! The SQL engine: types, parser, planner, executor and sessions. It knows no network and no Raft; it reaches rows through the traits of
//! `storage`.
//!
//! The life of a statement: [`session`] takes its text, [`parse`] makes a syntax tree of it, [`plan`] settles names, types and the way to the
//! rows against the [`catalog`], [`exec`] runs the plan against a transaction of [`storage`]. Plans are kept with the text.
//!
//! The modules are layers: each uses only those of the groups that stand before its own here. `tests/tests/tidy.rs` holds that.

pub mod error;
pub mod keywords;

mod cancel;
pub mod types;

mod answer;
pub mod value;

pub mod format;
pub mod key;

pub mod parse;
pub mod row;

pub mod statistics;

pub mod board;
pub mod catalog;
pub mod settings;

pub mod context;
pub mod storage;

pub mod cast;
mod coordination;
mod sequences;

pub mod functions;

pub mod virtual_tables;

pub mod plan;

pub mod program;

pub mod exec;
pub mod memory;

pub mod session;
