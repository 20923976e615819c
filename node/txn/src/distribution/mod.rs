//! Assigns slots to replica sets, and moves them while transactions continue (rule 16, online resharding).
//!
//! The [`Map`] is a catalog row, so slots move like an online schema change: through ordinary transactions, in steps.
//! Any two consecutive versions of the map can be in use at once. Replica sets know nothing of the map. `map` defines
//! what each step means for readers and writers, and `mover` takes the steps. Between them, `slot_copy` loads the rows
//! of moving slots in bulk, and `rows` copies and deletes rows in ordinary transactions. `scan` finds those rows,
//! and `steps` divides the work on a large extent among the instances.
//!
//! A [`Schema`] supplies the meaning of the keys.

mod map;
mod mover;
mod rows;
mod scan;
mod slot_copy;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_async_trait::async_trait;

pub use map::{Map, Member, Slot};
pub use mover::{Goal, Mover};
pub use steps::{MoveStep, StepResult};

use crate::coordinator::TxnError;
use crate::protocol::SetId;

/// The rows of a catalog, including the map's.
pub type CatalogRows = BTreeMap<Bytes, Bytes>;

/// Computes the slot of a row from its key and value.
pub type SlotOf = Box<dyn Fn(&[u8], &Bytes) -> Result<Slot, TxnError> + Send + Sync>;

/// A range of keys with the same placement.
pub struct Extent {
    /// First key.
    pub start: Bytes,
    /// First key after the range.
    pub end: Bytes,
    /// `None` if the rows are duplicated in every set.
    pub slot_of: Option<SlotOf>,
}

impl Extent {
    fn range(&self) -> scan::KeyRange {
        (self.start.clone(), self.end.clone())
    }
}

/// Which transactions must notice a change of the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionBump {
    /// No transaction must notice it. A transaction that uses the old map only does unnecessary work.
    Quiet,
    /// All transactions must notice it. Every catalog row that transactions validate gets a new value.
    Announced,
    /// Like `Announced`, but the catalog's versions and ids jump above any that a lost set may have returned. Holds the
    /// number of sets that were removed or lost.
    AfterLoss(usize),
}

/// Describes the data that a database stores in its replica sets.
#[async_trait]
pub trait Schema: Send + Sync {
    /// The catalog's key range, `[start, end)`. Every set has all of it.
    fn catalog(&self) -> (Bytes, Bytes);

    /// The key of the map's row.
    fn map_key(&self) -> Bytes;

    /// The map to use until one is stored.
    fn initial_map(&self) -> Map;

    /// The catalog's version. Higher is newer.
    fn version(&self, catalog: &CatalogRows) -> Result<u64, TxnError>;

    /// Changes the catalog to its next version.
    fn bump_version(&self, catalog: &mut CatalogRows, bump: VersionBump) -> Result<(), TxnError>;

    /// The marker keys of a catalog row. Some transactions validate these instead of the row itself.
    fn markers_of(&self, key: &[u8]) -> Vec<Bytes>;

    /// Waits for the open transactions that would fail if the map changed, and keeps new ones waiting until the
    /// returned guard is dropped. Correctness does not depend on this.
    async fn pause_writers(&self) -> Box<dyn Send>;

    /// Tells the gateways that the catalog has this version.
    async fn announce(&self, version: u64) {
        let _ = version;
    }

    /// Whether rows may be copied by bulk backfill. That needs feature level 5, because older movers add a former
    /// member without replacing its map first.
    fn can_backfill(&self) -> bool;

    /// All key ranges outside the catalog.
    fn extents(&self, catalog: &CatalogRows) -> Result<Vec<Extent>, TxnError>;

    /// The extent that contains a key, if this instance's cached catalog has it. An extent's placement never changes.
    fn cached_extent(&self, key: &[u8]) -> Option<Extent>;

    /// Restores the invariants between rows after some slots have lost their rows. Only this call may use those slots
    /// meanwhile. Returns notes for the operator. Must be idempotent.
    async fn repair(&self, lost: &BTreeSet<Slot>) -> Result<Vec<String>, TxnError>;

    /// The instance that leads a set, if it is known and can [serve](Mover::serve) steps.
    fn worker_for(&self, set: SetId) -> Option<u32>;

    /// Has an instance serve a step. `None` if that fails, although the work may have been done.
    async fn request_step(&self, instance: u32, step: &MoveStep) -> Option<StepResult>;
}

/// The current activity of a mover, for progress reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Waiting for a set to respond.
    Waiting(SetId),
    /// Waiting for a set's prepared transactions to end, which needs all their participants.
    InDoubt(SetId),
    /// Committing a new version of the map.
    Switching,
    /// Counting the rows to copy. Holds the count so far.
    Counting(u64),
    /// Copying rows to their new sets.
    Copying,
    /// Deleting rows from the sets that they have left.
    Purging,
    /// See [`Schema::repair`].
    Repairing,
}

/// Observes a mover, and may throttle it.
#[async_trait]
pub trait MoveObserver: Send + Sync {
    /// Called when a phase begins.
    fn enter_phase(&self, phase: Phase);

    /// Reports the rows and bytes processed in this phase since the last call. The mover continues when this returns.
    async fn throttle(&self, rows: u64, bytes: u64);

    /// Whether [`Self::throttle`] delays the mover at present. The mover then does all work itself, page by page.
    fn is_throttling(&self) -> bool {
        false
    }

    /// Whether a continuous backup has to stay incremental across the move. See [`Map::continues`].
    fn has_backups(&self) -> bool {
        false
    }

    /// Lets such backups ship an epoch at which the copies are complete, before the slots change owners. Correctness
    /// does not depend on this.
    async fn await_backups(&self) {}
}

/// Each flag disables one rule, to prove that the tests detect the anomaly. All are false in production.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct InjectedFaults {
    /// Change the map without changing the rows that transactions validate.
    pub skip_version_bump: bool,
    /// Copy the scanned values without reading them again.
    pub copy_without_rereading: bool,
    /// Give slots to a set that may still have old rows of those slots.
    pub skip_purge: bool,
    /// Remove sets while other sets still lack the outcomes of prepared transactions.
    pub skip_outcome_wait: bool,
    /// Copy and delete without reading the map.
    pub skip_map_check: bool,
    /// Purge a former member while it still has the map from the time of its membership.
    pub keep_former_map: bool,
}
