//! The SQL parser: statement text in, syntax trees out. It has no access to the catalog, so it resolves no names.

#![allow(missing_docs, reason = "many fields and accessors are public only for the crates above")]

use quorate_sql_types::{error, format, keywords, types, unicode, value};

pub mod parse;
