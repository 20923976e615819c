//! The state that a statement runs against: the [`catalog`], [`settings`], [`statistics`], the registry of sessions
//! ([`session_registry`]), and the traits through which the engine reaches rows ([`storage`]) and its session
//! ([`context`]).
//!
//! Modules are layers: each uses only the groups declared above its own. `tests/tests/tidy.rs` checks that.

#![allow(missing_docs, reason = "many fields and accessors are public only for the crates above")]

use quorate_sql_parse::parse;
use quorate_sql_types::{cancel, corrections, error, format, key, keywords, row, types, unicode, value};

pub mod collation;

pub mod audit;
pub mod databases;
pub mod name_pattern;
pub mod replication;
pub mod statistics;

pub mod catalog;
pub mod row_identifiers;

pub mod table_statistics;

pub mod session_registry;

pub mod settings;

pub mod context;
pub mod storage;
