//! The types that pass between a session and its caller: the gateway, or a test script.

use std::fmt;
use std::sync::Arc;

use crate::cancel::Timer;

/// The transaction status of ReadyForQuery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// No transaction block (`I`).
    Idle,
    /// In a transaction block (`T`).
    InBlock,
    /// In a failed block: everything but its end is refused with 25P02 (`E`).
    Failed,
}

/// The resources and parameters that a session gets from its gateway.
#[derive(Clone)]
pub struct Environment {
    /// Timers and the wall clock.
    pub timer: Arc<dyn Timer>,
    /// Shown by `pg_backend_pid()`; the gateway's cancel key carries the same number.
    pub process_id: i32,
    /// The settings of the startup message, with `options` already split. They become the session's defaults.
    pub startup_parameters: Vec<(String, String)>,
    /// The bytes that one operator may hold before it spills.
    pub work_memory: usize,
    /// The instance's shared memory and disk space for large operators.
    pub scratch: Arc<crate::scratch::Scratch>,
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").field("process_id", &self.process_id).finish_non_exhaustive()
    }
}

/// The layout of COPY data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    /// Tab-separated text with backslash escapes.
    Text,
    /// Comma-separated values.
    Csv,
    /// Values in their binary formats.
    Binary,
}
