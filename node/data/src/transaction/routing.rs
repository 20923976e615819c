//! Chooses a transaction's replica sets by the distribution map that it started with (rule 16, online resharding).
//!
//! The map is always validated: every table's row changes with it, and a transaction that compares no table's row
//! compares the map's own.

mod batch;

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_levels::Feature;
use quorate_sql::error::Error;
use quorate_sql::storage::changes::STORAGE_IDS;
use quorate_sql::storage::{Extent, Placement};
use quorate_txn::coordinator::{Coordinator, Options, TxnError};
use quorate_txn::distribution::Slot;
use quorate_txn::protocol::{SetId, is_system_key};

use super::SessionTransaction;
use crate::database::errors::{map_changed_error, recovering_error, require_disk_space};
use crate::database::state::Access;
use crate::store::catalog::{MAP, VersionRow};

/// How long only the nearest set is asked, when any set would do.
const HEAD_START: Duration = Duration::from_millis(100);

impl SessionTransaction {
    /// The set in which copies of duplicate rows are read: one in use already or about to be, else one led nearby.
    pub(super) fn reading_set(&self) -> SetId {
        let nearby = || {
            self.catalog_snapshot.sets[self.database.gateway.instance() as usize % self.catalog_snapshot.sets.len()].0
        };
        let set =
            self.wrote_to.last().copied().or(self.read_from).or_else(|| self.home_in_use()).unwrap_or_else(nearby);
        // A read beyond a partial snapshot would have to be validated.
        self.txn.set_in_global_snapshot(self.weak.as_ref().map(|weak| &weak.read_view.view), set)
    }

    /// The set in which the running statement reads duplicated rows. A read view adds no participant to the commit, so
    /// one that needs no other rows uses an element of this instance. That saves a round trip, and spares the leaders.
    fn set_for_duplicate_rows(&mut self) -> SetId {
        let (usual, router) = (self.reading_set(), &self.database.router);
        let Some(weak) = self.weak.as_ref().filter(|_| self.statement.scope.reads_only_duplicates()) else {
            return usual;
        };
        let nearest = || {
            let all = || self.catalog_snapshot.sets_from(self.database.gateway.instance() as usize);
            let led = || all().find(|set| router.leads(*set) && router.has_recent_contact(*set));
            let followed = || all().find(|set| router.has_recent_contact(*set));
            if router.has_element(usual) { usual } else { led().or_else(followed).unwrap_or(usual) }
        };
        self.txn.set_in_global_snapshot(
            Some(&weak.read_view.view),
            *self.statement.scope.duplicates_set.get_or_insert_with(nearest),
        )
    }

    /// The set of a home that the running statement uses. A read elsewhere would add a participant to the commit.
    fn home_in_use(&self) -> Option<SetId> {
        let in_view = self.weak.iter().flat_map(|weak| weak.read_view.used.iter());
        let slot = self
            .checks
            .pending
            .iter()
            .chain(in_view)
            .find_map(|id| self.catalog_snapshot.catalog.table_by_id(*id)?.home)?;
        (!self.catalog_snapshot.map.closed.contains(&slot)).then(|| self.catalog_snapshot.map.owner(slot))
    }

    /// See [`quorate_sql::storage::Transaction::new_row_id`].
    pub(super) fn row_id(&self) -> [u8; 16] {
        let number = self.database.next_row_number();
        let sets = &self.catalog_snapshot.sets;
        // A transaction that has written keeps such rows where it writes anyway; the others spread them.
        let at = self.wrote_to.last().and_then(|set| sets.iter().position(|(known, _)| known == set));
        let (_, slots) = &sets[at.unwrap_or(number as usize % sets.len())];
        let in_turn = slots.iter().cycle().skip(number as usize % slots.len().max(1)).take(slots.len());
        let slot = in_turn.copied().find(|slot| !self.catalog_snapshot.map.closed.contains(slot)).unwrap_or(0);
        let mut id = [0; 16];
        id[..2].copy_from_slice(&slot.to_be_bytes());
        id[2..6].copy_from_slice(&self.database.gateway.0.to_be_bytes());
        // The gateways of the grid that a backup came from had the same numbers.
        id[6..8].copy_from_slice(&self.database.lineage().to_be_bytes());
        id[8..].copy_from_slice(&number.to_be_bytes());
        id
    }

    /// The sets that are read, ascending.
    pub(super) fn readable_sets(&self) -> Vec<SetId> {
        self.catalog_snapshot.sets_from(0).collect()
    }

    /// The sets where the catalog may be read if `set` is down: any other, as long as no set participates yet.
    pub(super) fn fallback_sets(&self, set: SetId) -> Vec<SetId> {
        let is_free = self.wrote_to.is_empty() && self.read_from.is_none();
        self.catalog_snapshot.sets_from(0).filter(|other| is_free && *other != set).collect()
    }

    /// Called before the map is used by an operation that the commit relies on.
    pub(super) async fn relies_on_map(&mut self) -> Result<(), Error> {
        self.rely_on_tables();
        if !self.checks.compares_map {
            if self.is_untouched() {
                self.catalog_snapshot = self.database.catalog_for_new_transaction().await;
            }
            self.checks.compares_map = true;
            self.rely_on_catalog_row(MAP);
        }
        if self.tables.is_complete() {
            Ok(())
        } else {
            Box::pin(self.take_usages(self.statement.lock_timeout)).await.map(drop)
        }
    }

    pub(super) fn is_closed(&self, slot: Slot) -> bool {
        self.access == Access::Open && self.catalog_snapshot.map.closed.contains(&slot)
    }

    fn has_closed(&self) -> bool {
        self.access == Access::Open && !self.catalog_snapshot.map.closed.is_empty()
    }

    /// The error for a closed slot, or 40001 if the slot has been reopened unnoticed.
    async fn closed_slot_error(&self) -> Error {
        drop(self.database.refresh_from_any_set().await);
        if self.database.catalog_snapshot().map.routing_version == self.catalog_snapshot.map.routing_version {
            recovering_error()
        } else {
            map_changed_error()
        }
    }

    /// Writes to one set. Deletions and repairs are never refused for lack of disk space.
    async fn put_in_set(&mut self, set: SetId, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error> {
        // DELETE and DROP must work on a full disk, and write a change record too.
        let is_logged = || quorate_sql::key::storage_id(&key).is_some_and(|id| STORAGE_IDS.contains(&id));
        if value.is_some() && self.access == Access::Open && !is_system_key(&key) && !is_logged() {
            require_disk_space(set, &self.database.router)?;
        }
        self.txn.put(set, key, value, insert).await.map_err(self.fail())
    }

    /// Writes a row to the owner of its slot, and to the slot's target if it is moving.
    pub(super) async fn put_in_slot(
        &mut self,
        slot: Slot,
        key: Bytes,
        value: Option<Bytes>,
        insert: bool,
    ) -> Result<SetId, Error> {
        if self.is_closed(slot) {
            return Err(Box::pin(self.closed_slot_error()).await);
        }
        let owner = self.catalog_snapshot.map.owner(slot);
        let copy = self.catalog_snapshot.map.target(slot).map(|target| (target, key.clone(), value.clone()));
        self.put_in_set(owner, key, value, insert).await?;
        if let Some((target, key, value)) = copy {
            self.put_in_set(target, key, value, false).await?;
        }
        Ok(owner)
    }

    /// Writes a row that every set has.
    pub(super) async fn put_everywhere(&mut self, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), Error> {
        for set in self.catalog_snapshot.map.participants() {
            let is_read = !self.catalog_snapshot.map.members[&set].filling;
            if is_read {
                self.note_write_in(set);
            }
            self.put_in_set(set, key.clone(), value.clone(), insert && is_read).await?;
        }
        Ok(())
    }

    /// The sets to read in ascending order, without those that a partial result omits.
    pub(super) async fn sets(&mut self, placement: Placement) -> Result<Vec<SetId>, Error> {
        let (sets, is_closed) = match placement {
            Placement::Slot(slot) => (vec![self.catalog_snapshot.map.owner(slot)], self.is_closed(slot)),
            Placement::AllSlots => (self.readable_sets(), self.has_closed()),
            Placement::Duplicate => (vec![self.set_for_duplicate_rows()], false),
        };
        match (self.statement.partial.allowed, is_closed) {
            (false, false) => Ok(sets),
            (false, true) => Err(Box::pin(self.closed_slot_error()).await),
            (true, _) => Ok(Box::pin(self.responding_sets(placement, sets)).await),
        }
    }

    async fn responding_sets(&mut self, placement: Placement, mut sets: Vec<SetId>) -> Vec<SetId> {
        let closed: Vec<Slot> = match placement {
            Placement::Slot(slot) => [slot].into_iter().filter(|slot| self.is_closed(*slot)).collect(),
            Placement::AllSlots => {
                self.catalog_snapshot.map.closed.iter().copied().filter(|slot| self.is_closed(*slot)).collect()
            }
            Placement::Duplicate => Vec::new(),
        };
        self.statement.partial.omitted_sets.extend(closed.iter().map(|slot| self.catalog_snapshot.map.owner(*slot)));
        if placement != Placement::AllSlots && !closed.is_empty() {
            return Vec::new();
        }
        if placement == Placement::Duplicate {
            // Any set has all duplicated rows.
            return self.first_responding_set(sets[0]).await.map_or(sets, |set| vec![set]);
        }
        self.probe(&sets).await;
        self.statement.partial.omitted_sets.extend(sets.extract_if(.., |set| !self.statement.partial.responded[set]));
        sets
    }

    async fn probe(&mut self, sets: &[SetId]) {
        let unknown = sets.iter().copied().filter(|set| !self.statement.partial.responded.contains_key(set));
        let answers = join_all(unknown.map(|set| responds(&self.database.coordinator, set, Duration::ZERO))).await;
        self.statement.partial.responded.extend(answers);
    }

    /// Any set that answers, without waiting for one that does not.
    async fn first_responding_set(&mut self, preferred: SetId) -> Option<SetId> {
        let (all, responded) = (self.readable_sets(), &mut self.statement.partial.responded);
        if let Some(set) = [preferred].iter().chain(&all).find(|set| responded.get(set) == Some(&true)) {
            return Some(*set);
        }
        let delay = |set| if set == preferred { Duration::ZERO } else { HEAD_START };
        let unknown = all.into_iter().filter(|set| !responded.contains_key(set));
        let mut asked: FuturesUnordered<_> =
            unknown.map(|set| responds(&self.database.coordinator, set, delay(set))).collect();
        while let Some((set, has_responded)) = asked.next().await {
            responded.insert(set, has_responded);
            if has_responded {
                return Some(set);
            }
        }
        None
    }

    /// Whether a set may hold rows that a scan must skip.
    pub(super) fn may_hold_unowned_rows(&self, set: SetId) -> bool {
        self.catalog_snapshot.map.has_moved_rows(set) || self.has_closed()
    }

    fn serves_slot(&self, set: SetId, slot: Slot) -> bool {
        self.catalog_snapshot.map.owner(slot) == set && !self.is_closed(slot)
    }

    fn extent_of(&self, key: &[u8]) -> Option<&Extent> {
        self.own_extents.of_key(key).or_else(|| self.catalog_snapshot.extents().of_key(key))
    }

    /// A pushdown plan that sees only the rows that a set currently serves, of the table that has `key`. `None` if the
    /// replicas cannot tell those rows.
    pub(super) fn with_slot_mask(&self, set: SetId, key: &[u8], plan: &[u8]) -> Option<Bytes> {
        let extent = self.extent_of(key).filter(|_| self.database.feature_level() >= Feature::SlotMasks.level())?;
        extent.slot_mask(|slot| self.serves_slot(set, slot))?.prepend_to(plan)
    }

    /// Keeps only the rows that a set currently serves.
    pub(super) fn filter_owned_rows(
        &self,
        set: SetId,
        rows: Vec<(Bytes, Bytes)>,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let mut served = Vec::with_capacity(rows.len());
        for (key, value) in rows {
            let extent = self.extent_of(&key);
            let extent = extent.ok_or_else(|| Error::internal("rows are scanned that no table or index has"))?;
            match extent.placement(&key, &value)? {
                Placement::Slot(slot) if !self.serves_slot(set, slot) => {}
                _ => served.push((key, value)),
            }
        }
        Ok(served)
    }
}

/// Whether a set answers when it is asked after a delay.
async fn responds(coordinator: &Coordinator, set: SetId, delay: Duration) -> (SetId, bool) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    let response = coordinator.begin(Options::default()).get(set, &[VersionRow::key()]).await;
    (set, !matches!(response, Err(TxnError::Unavailable { .. })))
}
