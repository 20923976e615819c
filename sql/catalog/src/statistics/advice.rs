//! The proposals of the placement advisor, as `quorate_placement_advice` and `quorate-admin dbAdvise` show them.

use std::collections::BTreeMap;

/// The predicted cost of the transactions that use a group of tables.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PredictedCost {
    /// The requests to replica sets per transaction.
    pub requests: f64,
    /// The fraction of the transactions that commit in two phases.
    pub two_phase: f64,
    /// The fraction of their work that falls on the busiest replica set.
    pub busiest_set: f64,
}

/// A proposed change of one table, or of one of its indexes.
#[derive(Clone, Debug, Default)]
pub struct PlacementAdvice {
    /// Numbers the groups of tables that transactions use together, from 1 on. A group's changes belong together.
    pub group: u32,
    pub table: u32,
    pub schema: String,
    pub name: String,
    /// The SQL that makes the change.
    pub statement: String,
    pub reason: String,
    /// The number of sampled transactions that use the group.
    pub samples: u32,
    /// The group's cost today.
    pub now: PredictedCost,
    /// Its cost after all of its changes.
    pub after: PredictedCost,
}

/// Proposed moves of slots between replica sets.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotAdvice {
    /// For each slot, the ordinal of its new replica set.
    pub moves: BTreeMap<u16, usize>,
    /// The fraction of the database's work that falls on the busiest replica set.
    pub busiest_set_now: f64,
    pub busiest_set_after: f64,
}
