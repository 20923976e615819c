//! The planner, the system tables ([`virtual_tables`]), and the pushdown plans that replicas run during a scan
//! ([`pushdown_plan`]). The [`planner`] runs its stages:
//!
//! ```text
//! syntax tree ─bind→ logical ─optimize→ physical, within a plan ─print→ EXPLAIN
//! ```
//!
//! Planning reads a catalog snapshot and never touches storage, so a plan can be cached with its statement.
//!
//! Modules are layers: each uses only the groups declared above its own. `tests/tests/tidy.rs` checks that.

#![allow(missing_docs, reason = "many fields and accessors are public only for the crates above")]

use quorate_sql_catalog::{
    catalog, collation, context, databases, name_pattern, session_registry, settings, statistics, storage,
    table_statistics,
};
use quorate_sql_functions::{cast, functions};
use quorate_sql_parse::parse;
use quorate_sql_types::{cancel, corrections, error, extended, format, key, keywords, response, row, types, value};

pub mod virtual_tables;

pub mod logical;

pub mod bind;
pub mod physical;

pub mod pushdown_plan;

mod optimize;

pub mod plan;

pub mod print;

pub mod planner;
