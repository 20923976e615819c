//! The test harness: runs real instances on this machine, and uses them and injects faults from outside.
//!
//! - [`grid`] starts a grid in a temporary directory, kills and restarts its instances, and shows their logs when a
//!   test fails
//! - [`supervisor`] runs an instance in the place of the grid
//! - [`proxy`] is the network between them, with links to cut and slow down
//! - [`namespaces`] are hosts with addresses of their own
//! - [`sql`] is a careful SQL client; [`admin`] runs `quorate-admin`
//! - [`check`] verifies the clients' histories
//! - [`postgres`] is a PostgreSQL server to compare with
//! - [`s3`] is a place for backups that can be made to misbehave
//! - [`released`] unpacks released binaries, for compatibility tests
//! - [`wait`] waits for conditions with a deadline, [`ports`] hands out ports
//!
//! The binaries must have been built beforehand, as `make test` does. The harness finds them beside the tests' own
//! binary.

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
