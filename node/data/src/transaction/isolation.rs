//! Isolation below SERIALIZABLE (rule 22, read views): the client reads in a read view, which READ COMMITTED renews for
//! each statement.
//!
//! Rule 14 (catalog validation) applies twice. A view compares the catalog rows of the tables read in it, so that no
//! result mixes schemas. The transaction compares those of statements that have locked, checked or written. Any other
//! table may change meanwhile, and later statements see its new definition.

use std::sync::Arc;

use bytes::Bytes;
use quorate_levels::Feature;
use quorate_sql::catalog::Catalog;
use quorate_sql::error::Error;
use quorate_sql::storage::{DetachedReadView, Isolation, StatementOptions};
use quorate_txn::clock::Timestamp;
use quorate_txn::coordinator::{self, ReadView};
use quorate_txn::protocol::SetId;

use super::id_set::IdSet;
use super::{GlobalSnapshotAt, SessionTransaction};
use crate::database::errors::map_changed_error;
use crate::database::table_locks::Usage;
use crate::store::catalog::{CatalogSnapshot, VersionRow, table_key};

/// The state of a transaction below SERIALIZABLE.
pub(super) struct WeakIsolation {
    pub(super) isolation: Isolation,
    /// The running statement is the whole transaction.
    is_autocommit: bool,
    /// See [`StatementOptions::locks_tables`].
    pub(super) locks_tables: bool,
    pub(super) read_view: StatementView,
    /// When the running statement's views take a global read snapshot.
    statement_snapshot_at: GlobalSnapshotAt,
    /// Sets that the transaction's own snapshot has caught up with since the statement began, or last waited.
    pub(super) caught_up: Vec<SetId>,
    /// The last set in which the running statement has locked rows.
    pub(super) locked_in: Option<SetId>,
    /// The number of coming statements that may check their catalog rows as of the response that locked their rows
    /// ahead. A newer catalog or a retry needs a newer response.
    pub(super) locked_ahead: usize,
    /// The running statement is one INSERT, UPDATE or DELETE without other effects.
    pub(super) is_plain_change: bool,
    /// The catalog may be newer than the transaction's snapshot.
    pub(super) has_adopted: bool,
    /// `pending` and `compares_map` when the statement began.
    pub(super) at_statement_start: (IdSet, bool),
    /// The commit validates the markers of catalog rows instead of the rows.
    pub(super) validates_markers: bool,
    /// Compatible DDL is no conflict even for the rows that only the running statement uses.
    pub(super) is_statement_checked: bool,
    /// The running statement relies on catalog rows that no view compares.
    pub(super) has_uncompared_rows: bool,
}

/// A read view, and the tables of the statements that read in it.
pub(super) struct StatementView {
    pub(super) view: ReadView,
    pub(super) global_snapshot_at: GlobalSnapshotAt,
    /// Tables not yet passed to the transaction for validation.
    pub(super) used: IdSet,
    /// Tables still to be compared in the view.
    uncompared: IdSet,
    /// The map's routing version when the view was detached.
    routing: Option<u64>,
    /// When the statement first locked a list of keys without a snapshot. A long list takes several requests.
    pub(super) first_list_at: Option<Timestamp>,
}

impl StatementView {
    fn new(txn: &mut coordinator::Transaction, snapshot_at: GlobalSnapshotAt) -> StatementView {
        StatementView::of(txn.client_read_view(), snapshot_at)
    }

    fn of(view: ReadView, snapshot_at: GlobalSnapshotAt) -> StatementView {
        StatementView {
            view,
            global_snapshot_at: snapshot_at,
            used: IdSet::default(),
            uncompared: IdSet::default(),
            routing: None,
            first_list_at: None,
        }
    }

    /// Whether the view belongs to a suspended query, or is pinned for the retry of a nested statement.
    pub(super) fn was_detached(&self) -> bool {
        self.routing.is_some()
    }

    pub(super) fn uses(&mut self, table: u32) {
        self.used.insert(table);
        self.uncompared.insert(table);
    }
}

impl SessionTransaction {
    /// Fixes the isolation level at the first statement, and gives each READ COMMITTED statement a new view.
    pub(super) fn begin_view(&mut self, options: StatementOptions) {
        let StatementOptions { isolation, single_statement: alone, is_retry: repeated, locks_tables, .. } = options;
        let is_first = !std::mem::replace(&mut self.statement.has_begun, true);
        let accepts_leases = options.accepts_leases && isolation != Isolation::Serializable;
        self.txn
            .accept_leases_in_views(accepts_leases && self.database.feature_level() >= Feature::ShortLeases.level());
        // A retried statement must not conflict again.
        let snapshot_at = if repeated || isolation == Isolation::RepeatableRead {
            GlobalSnapshotAt::Any
        } else {
            GlobalSnapshotAt::Scan
        };
        if is_first && isolation != Isolation::Serializable && self.locks.queues && !self.txn.is_historical() {
            self.txn.scope_reads_to_savepoints();
            let (read_view, before) = (StatementView::new(&mut self.txn, snapshot_at), Default::default());
            self.weak = Some(Box::new(WeakIsolation {
                isolation,
                is_autocommit: alone,
                locks_tables,
                read_view,
                statement_snapshot_at: snapshot_at,
                caught_up: Vec::new(),
                locked_in: None,
                locked_ahead: 0,
                is_plain_change: false,
                has_adopted: false,
                at_statement_start: before,
                validates_markers: false,
                is_statement_checked: false,
                has_uncompared_rows: false,
            }));
            // An autocommit statement is retried instead, and is checked only by its commit.
            if !alone {
                self.validate_markers();
            }
        }
        let Some(weak) = &mut self.weak else { return };
        weak.caught_up.clear();
        weak.is_statement_checked = false;
        (weak.locked_in, weak.statement_snapshot_at, weak.is_plain_change) = (None, snapshot_at, false);
        (weak.is_autocommit, weak.locks_tables, weak.at_statement_start) =
            (alone, locks_tables, (self.checks.pending.clone(), self.checks.compares_map));
        if weak.isolation == Isolation::ReadCommitted && !is_first {
            weak.read_view = StatementView::new(&mut self.txn, snapshot_at);
            self.adopt(self.database.catalog_snapshot());
        } else if self.tables.is_enabled {
            // A later write must not rely on tables that were only read. A cursor that has yet to lock has a usage.
            let holder = self.tables.holder.as_ref();
            weak.read_view.used.retain(|id| holder.is_some_and(|holder| holder.has(*id, Usage::SharedRows)));
        }
    }

    pub(super) fn is_read_committed(&self) -> bool {
        self.weak.as_ref().is_some_and(|weak| weak.isolation == Isolation::ReadCommitted)
    }

    /// See [`quorate_sql::storage::StatementControl::renew_read_view`].
    pub(super) fn begin_nested_view(&mut self) -> Option<DetachedReadView> {
        let weak = self.weak.as_mut().filter(|weak| weak.isolation == Isolation::ReadCommitted)?;
        weak.caught_up.clear();
        let fresh = StatementView::new(&mut self.txn, weak.statement_snapshot_at);
        Some(Box::new(std::mem::replace(&mut weak.read_view, fresh)))
    }

    /// Adopts a newer catalog, unless it changes something that the transaction depends on. Returns whether the
    /// transaction now has the newest one.
    pub(super) fn adopt(&mut self, new: Arc<CatalogSnapshot>) -> bool {
        if new.version.version <= self.catalog_snapshot.version.version {
            return true;
        }
        let has_changed = |id: &u32| {
            let is_accepted = || match self.is_being_promoted(*id) {
                true => !self.affects(&new, *id, Catalog::affects_lockers),
                false => self.accepts_changes(*id) && self.is_compatible(&new, *id),
            };
            new.rows.get(id) != self.catalog_snapshot.rows.get(id) && !is_accepted()
        };
        let has_moved = new.map.routing_version != self.catalog_snapshot.map.routing_version;
        if self.checks.compared.iter().chain(self.checks.pending.iter()).any(has_changed)
            || (has_moved && !self.wrote_to.is_empty())
            || !self.rebase_onto(new)
        {
            return false;
        }
        self.read_from.take_if(|_| has_moved);
        if let Some(weak) = &mut self.weak {
            (weak.has_adopted, weak.locked_ahead) = (true, 0);
            weak.caught_up.clear();
        }
        true
    }

    /// At REPEATABLE READ, a block's first statement fixes its snapshot, whatever that statement reads.
    pub(super) fn needs_first_snapshot(&self) -> bool {
        self.weak.as_ref().is_some_and(|weak| {
            weak.isolation == Isolation::RepeatableRead
                && !weak.is_autocommit
                && !weak.locks_tables
                && weak.read_view.global_snapshot_at == GlobalSnapshotAt::Any
        })
    }

    /// Takes the snapshot that [`Self::needs_first_snapshot`] asks for.
    pub(super) async fn take_first_snapshot(&mut self) -> Result<(), Error> {
        let routing = self.catalog_snapshot.map.routing_version;
        self.take_view_snapshot(false).await?;
        // Later statements could not be replanned.
        self.database.refresh_from_any_set().await?;
        let is_newest = self.adopt(self.database.catalog_snapshot());
        if is_newest && self.catalog_snapshot.map.routing_version == routing {
            Ok(())
        } else {
            Err(map_changed_error())
        }
    }

    /// Called before a read in the view: takes a global read snapshot if this kind of read needs one.
    ///
    /// A database of one set needs it too. A staged commit leaves uncertain versions (rule 3, uncertainty interval),
    /// and a REPEATABLE READ block or a cursor can neither move its snapshot past them nor be retried.
    pub(super) async fn take_view_snapshot(&mut self, scan: bool) -> Result<(), Error> {
        let routing = self.catalog_snapshot.map.routing_version;
        let Some(weak) = &mut self.weak else { return Ok(()) };
        if weak.read_view.routing.is_some_and(|detached| detached != routing) {
            return Err(map_changed_error());
        }
        let is_wanted = weak.read_view.global_snapshot_at == GlobalSnapshotAt::Any
            || (weak.read_view.global_snapshot_at == GlobalSnapshotAt::Scan && scan);
        if weak.read_view.view.has_begun() || !is_wanted {
            return Ok(());
        }
        weak.read_view.global_snapshot_at = GlobalSnapshotAt::None;
        Box::pin(self.take_read_snapshot(true, scan)).await
    }

    /// Reads keys of a set in the view, together with the catalog rows that are still to be compared there.
    pub(super) async fn get_in_view(&mut self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        self.read_from.get_or_insert(set);
        let tables = self.uncompared_tables(set);
        let Some(weak) = &mut self.weak else { return Err(Error::internal("a serializable transaction has no view")) };
        let all: Vec<Bytes> = tables.iter().copied().map(table_key).chain(keys.iter().cloned()).collect();
        let mut rows = self.txn.get_in(&mut weak.read_view.view, set, &all).await.map_err(self.fail())?;
        self.compare_in_view(set, &tables, &rows[..tables.len()]).await?;
        rows.drain(..tables.len());
        Ok(rows)
    }

    /// The tables whose catalog rows the next read of `set` in the view must compare.
    pub(super) fn uncompared_tables(&self, set: SetId) -> Vec<u32> {
        let uncompared = self.weak.iter().flat_map(|weak| weak.read_view.uncompared.iter()).copied();
        uncompared.filter(|table| !self.txn.has_buffered_write(set, &table_key(*table))).collect()
    }

    /// Compares the catalog rows of [`Self::uncompared_tables`] with those that the statement was planned with.
    pub(super) async fn compare_in_view(
        &mut self,
        set: SetId,
        tables: &[u32],
        rows: &[Option<Bytes>],
    ) -> Result<(), Error> {
        let changed =
            tables.iter().zip(rows).filter(|(table, row)| row.as_ref() != self.catalog_snapshot.rows.get(*table));
        let changed = Vec::from_iter(changed.map(|(table, _)| *table));
        if let Some(&table) = changed.first() {
            if !self.weak.as_ref().is_some_and(|weak| weak.is_statement_checked) {
                return Err(Box::pin(self.outdated_plan_error(set, table)).await);
            }
            Box::pin(self.require_compatible(set, changed)).await?;
        }
        self.weak.iter_mut().for_each(|weak| weak.read_view.uncompared.clear());
        Ok(())
    }

    /// The statement locks, checks or writes: the commit relies on its tables.
    pub(super) fn rely_on_tables(&mut self) {
        let Some(weak) = &mut self.weak else { return };
        for &table in std::mem::take(&mut weak.read_view.used).iter() {
            self.checks.compares_map |= self.altered.is_none();
            self.rely_on_catalog_row(table);
        }
    }

    /// Whether a conflict at the commit only causes a retry that no client can tell from the first attempt. That holds
    /// for an autocommit change by key even after a lock wait, since it has no view that the retry would replace.
    pub(super) fn is_retried_transparently(&self) -> bool {
        self.statement.is_first_attempt
            && self.weak.as_ref().is_some_and(|weak| {
                weak.isolation == Isolation::ReadCommitted && weak.is_plain_change && !weak.read_view.view.has_begun()
            })
    }

    /// Advances the snapshot before a range read that the commit depends on, which must not be older than the
    /// statement. An optimistic statement has waited for no lock, so it can be retried if its snapshot is too old.
    pub(super) async fn catch_up(&mut self, sets: &[SetId]) -> Result<(), Error> {
        let may_be_behind = self.statement.optimistic.is_some() || self.is_retried_transparently();
        let Some(weak) = self.weak.as_ref().filter(|_| !may_be_behind) else { return Ok(()) };
        let behind: Vec<SetId> = sets.iter().copied().filter(|set| !weak.caught_up.contains(set)).collect();
        Box::pin(self.txn.advance_to_latest_in(&behind)).await.map_err(self.fail())?;
        self.weak.iter_mut().for_each(|weak| weak.caught_up.extend(&behind));
        Ok(())
    }

    /// Checks that the view showed one point in time, and that the statement was planned with the tables as of then.
    pub(super) async fn validate_view(&mut self) -> Result<(), Error> {
        let Some(weak) = &mut self.weak else { return Ok(()) };
        if !weak.read_view.view.has_begun() {
            // Tables that earlier statements depend on change only compatibly, which is announced, or fail the commit.
            weak.read_view
                .uncompared
                .retain(|table| !self.checks.compared.contains(*table) && !weak.at_statement_start.0.contains(*table));
            if weak.is_autocommit {
                self.rely_on_tables();
            } else if !weak.read_view.uncompared.is_empty() && !weak.locks_tables {
                if weak.isolation == Isolation::ReadCommitted
                    && weak.read_view.uncompared.is_subset(&self.checks.pending)
                {
                    return self.check_written_tables().await;
                }
                self.get_in_view(self.reading_set(), &[]).await?;
            }
        }
        let Some(weak) = &mut self.weak else { return Ok(()) };
        weak.read_view.view.validate().await.map_err(self.fail())
    }

    /// Compares the catalog rows of a statement that has only locked and written, so that an outdated plan retries the
    /// statement instead of failing the commit. The commit validates these rows, so leadership needs no check here.
    async fn check_written_tables(&mut self) -> Result<(), Error> {
        let (reading, router) = (self.reading_set(), &self.database.router);
        let Some(weak) = &mut self.weak else { return Ok(()) };
        let led = || self.wrote_to.iter().copied().find(|set| router.leads(*set));
        let set = weak.locked_in.or_else(led).unwrap_or(reading);
        // With an element of the set, the rows are read here. Without one, that would take a request.
        let remote = weak.locked_in.filter(|set| !router.has_element(*set));
        let (index, version) = (remote.and_then(|set| self.txn.system_index(set)), self.catalog_snapshot.version);
        if index.is_some_and(|index| self.database.confirmed_catalogs.visible_at(set, index, version).is_some()) {
            weak.read_view.uncompared.clear();
            return Ok(());
        }
        // Only a snapshot that is newer than the lock response is sure to show all changes up to that index.
        let view = if index.is_some() { self.txn.read_view() } else { self.txn.system_read_view(weak.locked_in) };
        let uncompared = weak.read_view.uncompared.clone();
        let read_view = std::mem::replace(
            &mut weak.read_view,
            StatementView { uncompared, ..StatementView::of(view, GlobalSnapshotAt::None) },
        );
        let checked = self.get_in_view(set, &Vec::from_iter(index.map(|_| VersionRow::key()))).await;
        // A statement that goes on must not read table rows in the system view.
        let used = self.weak.as_mut().map(|weak| std::mem::replace(&mut weak.read_view, read_view));
        if let Some((index, row)) = index.zip(checked?.pop())
            && VersionRow::decode(row)? == version
            && let Some(snapshot) = used.and_then(|used| used.view.snapshot())
        {
            self.database.confirmed_catalogs.record(set, index, version, snapshot);
        }
        Ok(())
    }

    /// At READ COMMITTED, fixes the statement's snapshot before it may wait for a lock. A validation after the wait
    /// would fail on the lock holder's changes, and the retry would find rows that did not match when the statement
    /// began.
    pub(super) async fn validate_before_locking(&mut self) -> Result<(), Error> {
        match self.weak.as_mut().filter(|weak| weak.isolation == Isolation::ReadCommitted) {
            Some(weak) => weak.read_view.view.validate().await.map_err(self.fail()),
            None => Ok(()),
        }
    }

    /// Resets the tables of a statement that is retried, and validates everything before it.
    pub(super) async fn reset_for_retry(&mut self) -> Result<(), Error> {
        let Some(weak) = self.weak.as_mut().filter(|weak| weak.isolation == Isolation::ReadCommitted) else {
            return Ok(());
        };
        // Its reads may be stale, and its locks out of order.
        if self.statement.optimistic.is_some() {
            return Err(Error::serialization_failure("could not serialize access due to concurrent update"));
        }
        weak.locked_ahead = 0;
        (self.checks.pending, self.checks.compares_map) = weak.at_statement_start.clone();
        self.checks.expected.clear();
        self.undo_promotions();
        self.compare_pending().await?;
        self.txn.validate().await.map_err(self.fail())?;
        if self.adopt(self.database.catalog_snapshot()) { Ok(()) } else { Err(catalog_changed_error()) }
    }

    /// Whether the catalog is the newest, at READ COMMITTED; `false` if there is a newer one now. The commit does not
    /// rely on the answer.
    pub(super) async fn renew_catalog(&mut self) -> Result<bool, Error> {
        let before = self.catalog_snapshot.version;
        self.database.refresh_from_any_set().await?;
        if self.adopt(self.database.catalog_snapshot()) {
            Ok(self.catalog_snapshot.version == before)
        } else {
            Err(catalog_changed_error())
        }
    }

    /// See [`quorate_sql::storage::StatementControl::detach_read_view`].
    pub(super) async fn detach(&mut self) -> Result<Option<DetachedReadView>, Error> {
        let Some(weak) = self.weak.as_mut().filter(|weak| weak.isolation == Isolation::ReadCommitted) else {
            return Ok(None);
        };
        if weak.read_view.global_snapshot_at == GlobalSnapshotAt::Scan {
            if weak.read_view.view.has_begun() {
                // Validation could fail after rows were already sent.
                return Err(Error::serialization_failure("a large result needs a snapshot of all replica sets"));
            }
            weak.read_view.global_snapshot_at = GlobalSnapshotAt::Any;
        }
        self.take_view_snapshot(false).await?;
        self.get_in_view(self.reading_set(), &[]).await?;
        let (fresh, routing) = (
            StatementView::new(&mut self.txn, GlobalSnapshotAt::Scan),
            Some(self.catalog_snapshot.map.routing_version),
        );
        let detached = self.weak.as_mut().map(|weak| std::mem::replace(&mut weak.read_view, fresh));
        Ok(detached.map(|read_view| Box::new(StatementView { routing, ..read_view }) as DetachedReadView))
    }
}

pub(super) fn catalog_changed_error() -> Error {
    Error::serialization_failure("the catalog was changed by a concurrent transaction")
}
