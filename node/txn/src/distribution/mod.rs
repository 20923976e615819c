//! Which replica set has which slot, and how that changes while transactions go on (rule 16 in
//! `docs/internals/transactions.md`).
//!
//! The [`Map`] is a row of the catalog, so slots move as a schema changes online: by ordinary transactions, in steps of which any two neighbours can be
//! in use at once. Replica sets know nothing of it. `map` says what each step means for readers and writers, `mover` takes the steps, `rows` does the
//! copying and deleting in between.
//!
//! What keys mean is for a [`Schema`] to say.

mod map;
mod mover;
mod rows;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_async_trait::async_trait;

pub use map::{Map, Member, Slot};
pub use mover::{Goal, Mover};

use crate::coordinator::TxnError;
use crate::protocol::SetId;

/// The rows of a catalog, the map's among them.
pub type CatalogRows = BTreeMap<Bytes, Bytes>;

/// Tells the slot of a row from its key and value.
pub type SlotOf = Box<dyn Fn(&[u8], &Bytes) -> Result<Slot, TxnError> + Send + Sync>;

/// A range of keys that are placed alike.
pub struct Extent {
    /// First key.
    pub start: Bytes,
    /// First key after them.
    pub end: Bytes,
    /// `None`: every set has them all.
    pub slot_of: Option<SlotOf>,
}

/// Who has to notice that the map has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionBump {
    /// Nobody: who goes on with the old one only does more than is needed.
    Quiet,
    /// Every transaction: each row that one compares gets another value.
    Announced,
    /// The same, with values and versions beyond any that the sets which have ended, so many, may have shown to somebody.
    AfterLoss(usize),
}

/// What a database keeps in its replica sets.
#[async_trait]
pub trait Schema: Send + Sync {
    /// First key of the catalog, and the first after it. Every set has all of it.
    fn catalog(&self) -> (Bytes, Bytes);

    /// The key of the map's row.
    fn map_key(&self) -> Bytes;

    /// The map as long as none is stored.
    fn initial_map(&self) -> Map;

    /// The higher the newer.
    fn version(&self, catalog: &CatalogRows) -> Result<u64, TxnError>;

    /// Makes the catalog's next version.
    fn bump_version(&self, catalog: &mut CatalogRows, bump: VersionBump) -> Result<(), TxnError>;

    /// The keys that some transactions validate in place of this catalog row.
    fn markers_of(&self, key: &[u8]) -> Vec<Bytes> {
        let _ = key;
        Vec::new()
    }

    /// Waits for the open transactions that a new map would fail, and keeps new ones waiting until the result is
    /// dropped. Correctness does not depend on this.
    async fn pause_writers(&self) -> Box<dyn Send> {
        Box::new(())
    }

    /// Tells the gateways that the catalog has this version.
    async fn announce(&self, version: u64) {
        let _ = version;
    }

    /// All that is stored beside the catalog.
    fn extents(&self, catalog: &CatalogRows) -> Result<Vec<Extent>, TxnError>;

    /// Restores what must hold between rows, after some slots have lost theirs; only this may use those slots meanwhile. Gives what the operator has
    /// to know. It may be repeated.
    async fn repair(&self, lost: &BTreeSet<Slot>) -> Result<Vec<String>, TxnError>;
}

/// What a mover is at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// A set has to answer.
    Waiting(SetId),
    /// What is prepared in a set has to end, which needs all who take part in it.
    InDoubt(SetId),
    /// The map is being changed.
    Switching,
    /// So many rows are to be copied, as far as they are counted.
    Counting(u64),
    /// Rows are copied.
    Copying,
    /// Rows are deleted from the sets that they have left.
    Purging,
    /// See [`Schema::repair`].
    Repairing,
}

/// Whoever watches a mover, and may hold it back.
#[async_trait]
pub trait MoveObserver: Send + Sync {
    /// It begins with this.
    fn enter_phase(&self, phase: Phase);

    /// So many rows and bytes were gone through in this phase since the last call. The mover goes on when this returns.
    async fn throttle(&self, rows: u64, bytes: u64);
}

/// Rules left out, to prove that tests notice. All false in every real mover.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct InjectedFaults {
    /// Change the map without renewing what transactions compare.
    pub skip_version_bump: bool,
    /// Copy what was listed, without reading it again.
    pub copy_without_rereading: bool,
    /// Give slots to a set that may still have rows of them.
    pub skip_purge: bool,
    /// Let sets go while others lack outcomes.
    pub skip_outcome_wait: bool,
    /// Copy and delete without reading the map.
    pub skip_map_check: bool,
}
