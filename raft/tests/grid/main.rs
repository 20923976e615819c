//! Replica sets with several hosts in one process, each with its own log, peers and state machines.
//!
//! Tests that depend on timeouts run in the simulator. The others use real threads and sockets.

#![allow(clippy::unwrap_used, reason = "in a test a panic is the report")]

mod copies;
mod elections;
mod introductions;
mod leases;
mod members;
mod peers;
mod replication;
mod stress;
mod support;
