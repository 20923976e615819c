//! Tests of SQL on the in-memory database. They share one binary, so that the engine is linked only once.

#![allow(clippy::unwrap_used, reason = "in a test a panic is the report")]

mod advisor;
mod corrections;
mod integrity;
mod sampling;
mod scripts;
mod sessions;
mod system_tables;
mod temporary;
