//! Reads by key: which sets they go to, and which of them lock.

use std::collections::HashSet;

use bytes::Bytes;
use futures::future::join;
use quorate_levels::Feature;
use quorate_sql::error::Error;
use quorate_sql::key::move_tombstone;
use quorate_sql::storage::{IfLocked, Isolation, LockStrength, Placement, ReadMode, RowLock};
use quorate_txn::coordinator::{HELD_ROWS_MAX, IfHeld, LockParams, LockResult, SetReads, TxnError};
use quorate_txn::protocol::{LockMode, SetId, is_system_key};

use super::SessionTransaction;
use crate::database::errors::lock_not_available;

/// Fewer scanned rows are read again under their locks, which is cheap and cannot cost a second round trip.
const SCANNED_ROWS_MIN: usize = 128;

/// The savepoint of an attempt to lock rows. It is later than any of the session's, and earlier than the coordinator's.
const ATTEMPT: u64 = u64::MAX - 1;

/// The sets to ask, each with the positions of its keys.
pub(super) type KeysBySet = Vec<(SetId, Vec<usize>)>;

impl SessionTransaction {
    /// See [`quorate_sql::storage::Transaction::get`].
    pub(super) async fn get_keys(
        &mut self,
        keys: &[(Placement, Bytes)],
        mut mode: ReadMode,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let in_view = mode == ReadMode::Client && self.weak.is_some();
        if in_view {
            self.take_view_snapshot(false).await?;
        } else {
            self.relies_on_map().await?;
        }
        if self.statement.fast_path.is_some() && self.try_fast_path(keys, mode) {
            mode = ReadMode::Validated;
        }
        match mode {
            ReadMode::Lock(how) => return Box::pin(self.lock_client_keys(keys, how)).await,
            // The statement has removed these unique keys. Another transaction's lock on one would only make it retry.
            ReadMode::UniqueCheck | ReadMode::UniqueRemoval
                if self.is_retried_transparently() && self.has_deleted(keys) =>
            {
                return Ok(vec![None; keys.len()]);
            }
            ReadMode::UniqueCheck if !self.statement.expected_parents.is_empty() => {
                self.announce_parent_checks(keys);
                let locked = Box::pin(self.lock_keys(keys, RowLock::EXCLUSIVE, false)).await;
                self.txn.withdraw_unsent_checks();
                return locked;
            }
            ReadMode::UniqueCheck | ReadMode::UniqueRemoval
                if self.weak.is_some() || (self.is_retry && self.locks.queues) =>
            {
                let strength = RowLock::for_change(mode == ReadMode::UniqueRemoval).strength;
                return Box::pin(self.lock_keys(keys, RowLock { strength, ..RowLock::EXCLUSIVE }, false)).await;
            }
            _ => self.take_global_snapshot(false).await?,
        }
        // The most common read needs no grouping by set.
        if let [(Placement::Slot(slot), key)] = keys
            && !(in_view || self.statement.partial.allowed || self.is_closed(*slot))
        {
            return self.get_in(self.catalog_snapshot.map.owner(*slot), std::slice::from_ref(key)).await;
        }
        let mut values = vec![None; keys.len()];
        let by_set = self.by_set(keys, false).await?;
        let keys_at = |positions: &[usize]| -> Vec<Bytes> { positions.iter().map(|at| keys[*at].1.clone()).collect() };
        let reads_newest = !in_view && self.reads_newest();
        if (by_set.len() > 1 || self.statement.partial.allowed) && !reads_newest {
            let reads = |(set, positions): &(SetId, Vec<usize>)| SetReads {
                set: *set,
                keys: keys_at(positions),
                ranges: Vec::new(),
            };
            let batch = by_set.iter().map(reads).collect();
            let results = Box::pin(self.read_batch(batch, in_view)).await?;
            for ((_, positions), results) in by_set.into_iter().zip(results) {
                positions.into_iter().zip(results.values).for_each(|(at, value)| values[at] = value);
            }
            return Ok(values);
        }
        if by_set.len() > 1 && !self.statement.partial.allowed {
            return Box::pin(self.get_newest(keys, by_set)).await;
        }
        for (set, positions) in by_set {
            let wanted = keys_at(&positions);
            let found = if in_view {
                Box::pin(self.get_in_view(set, &wanted)).await?
            } else {
                self.get_in(set, &wanted).await?
            };
            for (at, value) in positions.into_iter().zip(found) {
                values[at] = value;
            }
        }
        Ok(values)
    }

    /// Whether the write buffer holds a deletion of each key.
    fn has_deleted(&self, keys: &[(Placement, Bytes)]) -> bool {
        keys.iter().all(|(placement, key)| {
            matches!(placement, Placement::Slot(slot) if self.txn.has_buffered_delete(self.catalog_snapshot.map.owner(*slot), key))
        })
    }

    /// Groups the positions of the keys by the set to ask.
    pub(super) async fn by_set(&mut self, keys: &[(Placement, Bytes)], locks: bool) -> Result<KeysBySet, Error> {
        let mut by_set: KeysBySet = Vec::new();
        for (at, (placement, _)) in keys.iter().enumerate() {
            // Changing a duplicated row locks it in every set.
            let sets = if locks && *placement == Placement::Duplicate {
                self.readable_sets()
            } else {
                self.sets(*placement).await?
            };
            for set in sets {
                match by_set.iter_mut().find(|(known, _)| *known == set) {
                    Some((_, positions)) => positions.push(at),
                    None => by_set.push((set, vec![at])),
                }
            }
        }
        Ok(by_set)
    }

    /// The mode in which the leaders hold a row.
    pub(super) fn lock_mode(&self, strength: LockStrength) -> LockMode {
        match strength {
            _ if !self.locks.queues => LockMode::Exclusive,
            // At SERIALIZABLE the row is validated, so an update of it should wait.
            LockStrength::KeyShare if self.locks.has_lock_modes && self.weak.is_some() && !self.locks.strict_locks => {
                LockMode::KeyShare
            }
            LockStrength::KeyShare | LockStrength::Share => LockMode::Shared,
            // Serializable children do not lock their parents, so they would be refused instead of made to wait.
            LockStrength::Update if self.locks.has_lock_modes && (self.weak.is_some() || self.is_retry) => {
                LockMode::Removal
            }
            // Also with move tombstones, because gateways learn of a new feature level at different times.
            LockStrength::Move if self.locks.has_lock_modes => LockMode::Move,
            LockStrength::NoKeyUpdate | LockStrength::Update | LockStrength::Move => LockMode::Exclusive,
        }
    }

    fn has_move_tombstones(&self) -> bool {
        self.database.feature_level() >= Feature::MoveTombstones.level()
    }

    /// Locks keys for the client. Implements [`RowLock::is_unread`].
    async fn lock_client_keys(
        &mut self,
        keys: &[(Placement, Bytes)],
        how: RowLock,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        if how.is_unread && self.locks_in_fixed_view(how) {
            let seen = Box::pin(self.get_keys(keys, ReadMode::Client)).await?;
            return Box::pin(self.lock_seen_keys(keys, seen, how)).await;
        }
        let has_snapshot = self
            .weak
            .as_ref()
            .is_some_and(|weak| weak.isolation == Isolation::RepeatableRead && weak.read_view.view.has_begun());
        if !(has_snapshot && how.is_unread && self.locks.has_lock_modes) {
            return self.lock_keys(keys, how, true).await;
        }
        // Reading the snapshot first would cost every statement a round trip on an instance without an element.
        self.txn.savepoint(ATTEMPT);
        let locked = Box::pin(self.lock_keys(keys, how, true)).await;
        let has_newer_row = locked.as_ref().is_err_and(|error| error.spares_transaction);
        let undone = async {
            if has_newer_row {
                self.txn.roll_back_to(ATTEMPT)?;
                self.txn.unlock_since_savepoint().await?;
            }
            Ok(())
        };
        let undone = undone.await;
        self.txn.release(ATTEMPT);
        undone.map_err(self.fail())?;
        if !has_newer_row {
            return locked;
        }
        let seen = Box::pin(self.get_keys(keys, ReadMode::Client)).await?;
        if seen.contains(&None) { Box::pin(self.lock_seen_keys(keys, seen, how)).await } else { locked }
    }

    /// Locks the keys for which the view has `seen` a row. The others count as absent.
    async fn lock_seen_keys(
        &mut self,
        keys: &[(Placement, Bytes)],
        seen: Vec<Option<Bytes>>,
        how: RowLock,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let visible =
            Vec::from_iter(keys.iter().zip(&seen).filter(|(_, row)| row.is_some()).map(|(key, _)| key.clone()));
        let mut values = Box::pin(self.lock_keys(&visible, how, true)).await?.into_iter();
        Ok(seen.into_iter().map(|row| row.and_then(|_| values.next().flatten())).collect())
    }

    /// Locks keys. `is_client_read` means that the client sees the rows, so at REPEATABLE READ they must not be newer
    /// than its view.
    async fn lock_keys(
        &mut self,
        keys: &[(Placement, Bytes)],
        how: RowLock,
        is_client_read: bool,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let skip = how.if_locked != IfLocked::Wait;
        if skip && !self.locks.queues {
            self.database.require_level_2("NOWAIT or SKIP LOCKED")?;
            return Err(Error::serialization_failure("the grid was upgraded during the transaction"));
        }
        let is_client_read = is_client_read && !keys.iter().any(|(_, key)| is_system_key(key));
        let only_rows = how.only_existing_rows && is_client_read && self.locks.has_lock_modes && self.weak.is_some();
        let is_explicit = how.is_explicit && self.locks.has_lock_modes;
        // At REPEATABLE READ, any newer row is an error.
        let follows_moves =
            how.follows_moves && only_rows && how.if_locked != IfLocked::Skip && self.is_read_committed();
        let view_snapshot = self.weak.as_ref().and_then(|weak| weak.read_view.view.snapshot());
        let has_fixed_view = only_rows && self.locks_in_fixed_view(how);
        // Without a view, a row can still move to a listed key that the request has already found absent.
        let found_at = self.weak.as_mut().filter(|_| follows_moves || has_fixed_view).and_then(|weak| {
            let first_list_at = &mut weak.read_view.first_list_at;
            if view_snapshot.is_none() && keys.len() > 1 {
                first_list_at.get_or_insert_with(|| self.txn.now());
            }
            view_snapshot.or(*first_list_at)
        });
        let mut locking = LockParams {
            mode: self.lock_mode(how.strength),
            existing_only: only_rows,
            is_explicit,
            found_at,
            ..LockParams::default()
        };
        let mut by_set = self.by_set(keys, true).await?;
        // A consistent lock order avoids deadlocks.
        by_set.sort_unstable_by_key(|(set, _)| *set);
        let is_repeatable = self.weak.as_ref().is_some_and(|weak| weak.isolation == Isolation::RepeatableRead);
        let is_held = |(set, positions): &(SetId, Vec<usize>)| {
            positions.iter().all(|at| self.txn.holds_lock(*set, &keys[*at].1, locking))
        };
        let may_skip = skip && !by_set.iter().all(is_held);
        let needs_own_order =
            how.in_order && !skip && only_rows && self.statement.optimistic.is_none() && !is_usual_order(keys, &by_set);
        let skips_across_sets =
            may_skip && how.if_locked == IfLocked::Skip && only_rows && is_spread_over_sets(keys, &by_set);
        let mut values = if needs_own_order || skips_across_sets {
            Box::pin(self.lock_across_sets(keys, by_set, LockParams { skip_locked: skip, ..locking })).await?
        } else if may_skip || (is_client_read && is_repeatable) {
            if is_client_read {
                self.validate_before_locking().await?;
            }
            Box::pin(self.lock_sequentially(keys, by_set, locking, how.if_locked, is_client_read)).await?
        } else {
            let aborts = self.aborts_on_held_locks(keys.len()).await?;
            let mut batch = batch_of(keys, &by_set);
            if aborts && !batch.is_empty() {
                self.add_skipped_lock(&mut batch, &mut locking.mode);
            }
            let if_held = if aborts { IfHeld::Abort } else { IfHeld::Wait };
            let values = self.lock_batch(&batch, locking, if_held, is_client_read).await?;
            in_key_order(keys.len(), by_set, &batch, values)
        };
        self.weak.iter_mut().for_each(|weak| weak.caught_up.clear());
        let suspects = self.txn.take_move_suspects();
        if let Some(since) = view_snapshot.filter(|_| has_fixed_view && !suspects.is_empty()) {
            let reused = Box::pin(self.find_reused_keys(suspects.keys(), since)).await?;
            keys.iter().zip(&mut values).filter(|((_, key), _)| reused.contains(key)).for_each(|(_, row)| *row = None);
        }
        // As in PostgreSQL, a statement still applies to a row that has got another key since it was found.
        if let Some((weak, found_at)) = self.weak.as_ref().zip(locking.found_at)
            && follows_moves
            && !suspects.is_empty()
            && (view_snapshot.is_some() || values.contains(&None))
        {
            let tombstone_of = self.has_move_tombstones().then_some(move_tombstone as fn(&[u8]) -> Bytes);
            let has_moved = Box::pin(self.txn.has_moved_row(suspects, &weak.read_view.view, found_at, tombstone_of));
            if has_moved.await.map_err(self.fail())? {
                return Err(Error::serialization_failure("could not serialize access due to concurrent update"));
            }
        }
        // The row may have moved, and a client that is told it does not exist may never commit.
        if is_client_read && values.contains(&None) {
            Box::pin(self.compare_pending()).await?;
        }
        Ok(values)
    }

    /// See [`quorate_sql::storage::RowLocks::lock_scanned`]. Only for rows of one set, which is what a page of a long
    /// scan has, so the order of locks is that of [`Self::lock_keys`].
    pub(super) async fn lock_scanned_keys(
        &mut self,
        keys: &[(Placement, Bytes)],
        strength: LockStrength,
    ) -> Result<usize, Error> {
        if keys.len() < SCANNED_ROWS_MIN || self.statement.partial.allowed {
            return Ok(0);
        }
        self.statement.fast_path = None;
        self.relies_on_map().await?;
        let owner = |(placement, _): &(Placement, Bytes)| match placement {
            Placement::Slot(slot) if !self.is_closed(*slot) => Some(self.catalog_snapshot.map.owner(*slot)),
            _ => None,
        };
        let Some(set) = owner(&keys[0]).filter(|set| keys.iter().all(|key| owner(key) == Some(*set))) else {
            return Ok(0);
        };
        self.validate_before_locking().await?;
        if self.aborts_on_held_locks(keys.len()).await? {
            return Ok(0);
        }
        let keys: Vec<Bytes> = keys.iter().map(|(_, key)| key.clone()).collect();
        let (view, mode) = (self.weak.as_ref().map(|weak| &weak.read_view.view), self.lock_mode(strength));
        let locked = self.txn.lock_scanned(view, set, &keys, mode).await;
        // The set may hold locks even after an error.
        self.note_write_in(set);
        self.weak.iter_mut().for_each(|weak| weak.caught_up.clear());
        Ok(if locked.map_err(self.fail())? { keys.len() } else { 0 })
    }

    /// See [`quorate_sql::storage::RowLocks::lock_before`]. The caller's second lock finds `next` remembered.
    pub(super) async fn lock_two_steps(
        &mut self,
        keys: &[(Placement, Bytes)],
        next: &[(Placement, Bytes)],
    ) -> Result<(), Error> {
        if !self.is_read_committed() || self.statement.optimistic.is_some() || next.len() > HELD_ROWS_MAX {
            return self.get_keys(keys, ReadMode::EXCLUSIVE).await.map(drop);
        }
        // A statement that may have waited must not become optimistic.
        self.statement.fast_path = None;
        self.relies_on_map().await?;
        let mut batch = Vec::new();
        let next: Vec<_> = next.iter().filter(|key| !keys.contains(key)).cloned().collect();
        for step in [keys, &next] {
            let mut by_set = self.by_set(step, true).await?;
            by_set.sort_unstable_by_key(|(set, _)| *set);
            batch.extend(batch_of(step, &by_set));
        }
        self.lock_batch(&batch, LockParams::default(), IfHeld::Wait, true).await?;
        self.weak.iter_mut().for_each(|weak| weak.caught_up.clear());
        Ok(())
    }

    /// Locks the rows of the running statement and of those pipelined behind it, one each, as far as they are free.
    pub(super) async fn lock_pipelined(
        &mut self,
        keys: &[(Placement, Bytes)],
        strength: LockStrength,
    ) -> Result<(), Error> {
        // At REPEATABLE READ, each lock response is checked against the view.
        let is_repeatable = self.weak.as_ref().is_some_and(|weak| weak.isolation == Isolation::RepeatableRead);
        if is_repeatable {
            return Ok(());
        }
        self.relies_on_map().await?;
        let with_set = |(placement, key): &(Placement, Bytes)| match placement {
            Placement::Slot(slot) if !self.is_closed(*slot) => {
                Some((self.catalog_snapshot.map.owner(*slot), key.clone()))
            }
            _ => None,
        };
        let keys: Vec<(SetId, Bytes)> = keys.iter().map_while(with_set).take(HELD_ROWS_MAX).collect();
        if keys.len() < 2 {
            return Ok(());
        }
        let locked = self.txn.lock_ahead(&keys, self.lock_mode(strength)).await.map_err(self.fail())?;
        keys[..locked].iter().for_each(|(set, _)| self.note_write_in(*set));
        self.weak.iter_mut().for_each(|weak| weak.locked_ahead = locked);
        Ok(())
    }

    /// Locks in all sets at once, as far as the keys are free. [`Self::validate_before_locking`] comes first if the
    /// locks may be awaited, so that no stale row is waited for. Otherwise it shares their round trip.
    async fn lock_batch(
        &mut self,
        batch: &[(SetId, Vec<Bytes>)],
        how: LockParams<'static>,
        if_held: IfHeld,
        is_client_read: bool,
    ) -> Result<Vec<Vec<Option<Bytes>>>, Error> {
        if is_client_read && if_held == IfHeld::Wait {
            self.validate_before_locking().await?;
        }
        let validates = is_client_read && if_held == IfHeld::Abort;
        let weak = self.weak.as_mut().filter(|weak| validates && weak.isolation == Isolation::ReadCommitted);
        let (validated, locked) = match weak.map(|weak| &mut weak.read_view.view).filter(|view| view.has_begun()) {
            Some(view) => Box::pin(join(view.validate(), self.txn.lock_sets_with(batch, how, if_held))).await,
            None => (Ok(()), self.txn.lock_sets_with(batch, how, if_held).await),
        };
        // Some sets may hold locks even after an error.
        batch.iter().for_each(|(set, _)| self.note_write_in(*set));
        let locked = locked.and_then(|locked| validated.map(|()| locked)).map_err(self.fail())?;
        if let Some(weak) = &mut self.weak {
            // The client had sent this statement before its row was locked, so that response is new enough for it.
            let ahead = batch.last().filter(|_| weak.locked_ahead > 0).map(|(set, _)| *set);
            weak.locked_ahead = weak.locked_ahead.saturating_sub(1);
            weak.locked_in = locked.last_requested.or(ahead).or(weak.locked_in);
        }
        Ok(locked.values)
    }

    /// Locks the client's rows in the order of `keys`. With `skip_locked` it takes the free ones, in all sets at once.
    async fn lock_across_sets(
        &mut self,
        keys: &[(Placement, Bytes)],
        by_set: KeysBySet,
        how: LockParams<'static>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        self.validate_before_locking().await?;
        by_set.iter().for_each(|(set, _)| self.note_write_in(*set));
        let mut order =
            Vec::from_iter(by_set.iter().flat_map(|(set, positions)| positions.iter().map(|at| (*at, *set))));
        let repeatable = self.weak.as_ref().filter(|weak| weak.isolation == Isolation::RepeatableRead);
        let locking = LockParams { read_view: repeatable.map(|weak| &weak.read_view.view), ..how };
        let found = if how.skip_locked {
            let found = self.txn.try_lock_sets(&batch_of(keys, &by_set), locking).await.map_err(self.fail())?;
            let value = |locked| if let LockResult::Value(value) = locked { value } else { None };
            found.into_iter().flatten().map(value).collect()
        } else {
            order.sort_unstable();
            let wanted = Vec::from_iter(order.iter().map(|(at, set)| (*set, keys[*at].1.clone())));
            self.txn.lock_in_order(&wanted, locking).await.map_err(self.fail())?
        };
        if let Some(weak) = &mut self.weak {
            weak.locked_in = order.last().map(|(_, set)| *set);
        }
        let mut values = vec![None; keys.len()];
        order.into_iter().zip(found).for_each(|((at, _), value)| values[at] = value);
        Ok(values)
    }

    /// Locks one set after the other, for locks that skip rows or that are checked against the view.
    async fn lock_sequentially(
        &mut self,
        keys: &[(Placement, Bytes)],
        by_set: KeysBySet,
        how: LockParams<'static>,
        if_locked: IfLocked,
        is_client_read: bool,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let (mut values, mut skipped, skip) = (vec![None; keys.len()], HashSet::new(), if_locked != IfLocked::Wait);
        for (set, mut positions) in by_set {
            positions.retain(|at| !skipped.contains(at));
            let wanted: Vec<Bytes> = positions.iter().map(|at| keys[*at].1.clone()).collect();
            let repeatable =
                self.weak.as_ref().filter(|weak| is_client_read && weak.isolation == Isolation::RepeatableRead);
            let locking =
                LockParams { skip_locked: skip, read_view: repeatable.map(|weak| &weak.read_view.view), ..how };
            let found = self.txn.lock(set, &wanted, locking).await.map_err(self.fail())?;
            self.note_write_in(set);
            if let Some(weak) = self.weak.as_mut().filter(|_| !wanted.is_empty()) {
                weak.locked_in = Some(set);
            }
            for (at, locked) in positions.into_iter().zip(found) {
                values[at] = match locked {
                    LockResult::Value(value) => value,
                    LockResult::Skipped if if_locked == IfLocked::Fail => {
                        return Err(lock_not_available(&keys[at].1, &self.own_catalog()));
                    }
                    LockResult::Skipped => {
                        skipped.insert(at);
                        None
                    }
                };
            }
        }
        Ok(values)
    }

    /// Whether keys that the commit relies on must be the newest, however long ago the snapshot was taken. An
    /// optimistic statement is retried instead if they are not.
    fn reads_newest(&self) -> bool {
        self.weak.is_some() && self.statement.optimistic.is_none()
    }

    /// [`Self::get_relied_on`] in several sets at once. Catalog rows that are still to be compared go with the first.
    async fn get_newest(
        &mut self,
        keys: &[(Placement, Bytes)],
        mut by_set: KeysBySet,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        by_set.sort_unstable_by_key(|(set, _)| *set);
        let (mut batch, catalog_keys) = (batch_of(keys, &by_set), self.pending_keys());
        let (first, own) = (batch[0].0, batch[0].1.len());
        self.read_from.get_or_insert(first);
        batch[0].1.extend(catalog_keys);
        let read = match self.txn.lock_sets(&batch, LockMode::Unlocked, IfHeld::Wait).await {
            Err(TxnError::Unavailable { set: down }) if down != first && !self.checks.pending.is_empty() => {
                // The set may have left the database. A changed map makes the statement retry.
                Box::pin(self.compare_catalog(first, false)).await?;
                Err(TxnError::Unavailable { set: down })
            }
            read => read,
        };
        let values = read.map_err(self.fail())?.values;
        self.compare(first, &values[0][own..]).await?;
        Ok(in_key_order(keys.len(), by_set, &batch, values))
    }

    /// Reads keys that the commit relies on.
    pub(super) async fn get_relied_on(&mut self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        if !self.reads_newest() {
            return self.txn.get(set, keys).await;
        }
        let newest =
            Box::pin(self.txn.lock(set, keys, LockParams { mode: LockMode::Unlocked, ..LockParams::default() }))
                .await?;
        Ok(newest.into_iter().map(|locked| if let LockResult::Value(value) = locked { value } else { None }).collect())
    }
}

/// Whether the keys are in the order in which locks are usually taken: by set, and in each set by key.
fn is_usual_order(keys: &[(Placement, Bytes)], by_set: &KeysBySet) -> bool {
    by_set.iter().flat_map(|(_, positions)| positions).is_sorted()
        && by_set.iter().all(|(_, positions)| positions.is_sorted_by_key(|at| &keys[*at].1))
}

/// Whether the keys are in several sets, and each is in only one.
fn is_spread_over_sets(keys: &[(Placement, Bytes)], by_set: &KeysBySet) -> bool {
    by_set.len() > 1 && keys.iter().all(|(placement, _)| *placement != Placement::Duplicate)
}

pub(super) fn batch_of(keys: &[(Placement, Bytes)], by_set: &KeysBySet) -> Vec<(SetId, Vec<Bytes>)> {
    by_set.iter().map(|(set, positions)| (*set, positions.iter().map(|at| keys[*at].1.clone()).collect())).collect()
}

/// Puts the values of a batch into the order of the keys. The batch may have further sets, and further keys at the
/// end of each set.
pub(super) fn in_key_order(
    keys: usize,
    by_set: KeysBySet,
    batch: &[(SetId, Vec<Bytes>)],
    found: Vec<Vec<Option<Bytes>>>,
) -> Vec<Option<Bytes>> {
    let (mut values, mut by_set) = (vec![None; keys], by_set.into_iter().peekable());
    for ((set, _), found) in batch.iter().zip(found) {
        if let Some((_, positions)) = by_set.next_if(|(wanted, _)| wanted == set) {
            positions.into_iter().zip(found).for_each(|(at, value)| values[at] = value);
        }
    }
    values
}
