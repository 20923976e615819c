//! The harness: real instances of the real programs on this machine, used and broken from outside.
//!
//! - [`grid`] starts a grid in a temporary directory, kills and restarts its instances, and shows their logs when a test fails
//! - [`supervisor`] runs an instance in the place of the grid
//! - [`proxy`] is the network between them, with links to cut and slow down
//! - [`namespaces`] are hosts with addresses of their own
//! - [`sql`] is a careful SQL client; [`admin`] runs `quorate-admin`
//! - [`check`] judges what clients did
//! - [`postgres`] is a PostgreSQL server to compare with
//! - [`s3`] is a place for backups that can be made to misbehave
//! - [`released`] unpacks released programs, to meet today's
//! - [`wait`] waits for conditions with a deadline, [`ports`] hands out ports
//!
//! The programs must have been built beforehand (`make test` does it); the harness starts what stands beside the tests' own binary.

pub mod admin;
pub mod check;
pub mod grid;
pub mod instance;
pub mod namespaces;
pub mod postgres;
pub mod released;
pub mod replication;
pub mod s3;
pub mod sql;
pub mod supervisor;
pub mod tpch;
pub mod wait;

pub use quorate_torture::grid::{ports, proxy};
