//! The grid as its users see it: real processes, real disks, real kills. Each module is a promise; each test starts its own grid.

#![allow(clippy::unwrap_used, reason = "in a test a panic is the report")]

mod admin;
mod configuration;
mod copies;
mod cures;
mod demo;
mod differential;
mod directories;
mod distribution;
mod documentation;
mod draining;
mod drivers;
mod duplicates;
mod eras;
mod growth;
mod host;
mod in_doubt;
mod integrity;
mod kills;
mod lifecycle;
mod limits;
mod links;
mod losses;
mod management;
mod memory;
mod partial;
mod pgbench;
mod psql;
mod pushdown;
mod queries;
mod recovery;
mod refusals;
mod savepoints;
mod schema_races;
mod screens;
mod sql_basics;
mod staged;
mod sysbench;
mod topology;
mod torture;
mod tpch;
mod upgrade;
mod witnesses;
