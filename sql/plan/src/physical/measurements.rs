//! The numbers that EXPLAIN ANALYZE collects while a statement runs. All are sums over the loops of a plan.

use std::collections::HashMap;
use std::time::Duration;

use crate::storage::ReadCounters;

/// The plan id under which UPDATE and DELETE record their own table access.
pub const CHANGE_SCAN: usize = usize::MAX;

/// One execution of a statement.
#[derive(Debug, Default)]
pub struct Measurements {
    /// By [plan id](super::estimate::Estimates::id). A plan that never started is missing.
    pub plans: HashMap<usize, PlanActuals>,
    /// Includes the reads of constraint checks and referential actions.
    pub reads: ReadCounters,
    /// The rows that the statement returned.
    pub rows: u64,
    /// The bytes that its operators wrote to temporary files.
    pub spilled: u64,
    pub time: Duration,
}

/// The stages of a `SelectPlan`, each of which is a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// With the filter.
    Source,
    Group,
    Distinct,
    Sort,
    Limit,
}

/// The runs of one `SelectPlan`.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlanActuals {
    pub loops: u64,
    /// The rows that each [`Stage`] returned.
    pub rows: [u64; 5],
    /// The rows and index entries that its table access read from storage.
    pub rows_read: u64,
    /// Its source is a join that ran at the replicas.
    pub is_joined_at_replicas: bool,
    pub source: Timing,
    /// Of all stages together.
    pub whole: Timing,
}

/// Elapsed time. Loops that run concurrently count it once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timing {
    pub first_row: Option<Duration>,
    pub total: Duration,
}
