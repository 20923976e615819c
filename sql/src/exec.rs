//! Runs plans in a transaction.
//!
//! ```text
//! routines      SQL and PL/pgSQL functions, procedures and DO blocks
//! statement     authorizes a plan and dispatches on its kind
//! ddl           changes the catalog
//! maintenance   builds, verifies and repairs indexes
//! dml           changes rows, enforces constraints, fires triggers
//! large_objects the functions on large objects, and their storage
//! query         reads rows in batches, through a tree of operators
//! context       the state of the session, the transaction and the statement
//! spill         sorts and spools that overflow to disk
//! ```
//!
//! The `mod` declarations below are grouped in layers, and a module uses only earlier groups. `tests/tests/tidy.rs`
//! checks that. Lower layers call routines through one trait, [`context::RoutineRunner`].

pub(crate) mod build_progress;
pub(crate) mod no_tables;
mod profile;
mod rows;
mod stack;

pub(crate) mod spill;

pub(crate) mod context;

pub(crate) mod query;

pub(crate) mod dml;
pub(crate) mod large_objects;
pub(crate) mod prepared;
pub(crate) mod table_locks;

pub(crate) mod maintenance;

pub(crate) mod ddl;

pub(crate) mod statement;

pub(crate) mod routines;

pub use build_progress::Build;
pub use context::StatementContext;
pub use dml::row_limits::ROW_BYTES_MAX;
pub use maintenance::orphans::OrphanReport;
pub use maintenance::verify::IndexReport;
pub use query::{Frame, Reader, Run, SelectStream};
