//! Changes rows: INSERT, UPDATE, DELETE, MERGE and COPY, with their constraints and triggers.
//!
//! ```text
//! write, merge, copy → BEFORE triggers → row_writer → statement_end → deferred (at the commit)
//! ```
//!
//! [`row_writer`] stores a row with its index entries and notes the checks that the change requires.
//! [`statement_end`] runs referential actions, those checks and the AFTER triggers.

mod change_capture;
mod children;
pub(crate) mod copy;
mod current_of;
pub(crate) mod deferred;
pub(crate) mod exclusion;
pub(crate) mod input_spool;
pub(crate) mod integrity;
mod key_set;
mod large_checks;
pub(crate) mod merge;
mod parent_keys;
mod partition_writer;
pub(crate) mod parts;
mod referenced_partitions;
mod referential_actions;
mod repeated_targets;
pub(crate) mod returned_rows;
pub(crate) mod row_limits;
pub(crate) mod row_writer;
mod statement_end;
pub(crate) mod triggers;
mod upsert;
pub(crate) mod write;
