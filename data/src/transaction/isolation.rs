//! A transaction below serializable (rule 22): its client reads in a view, a new one for each statement at READ COMMITTED.
//!
//! Rule 14 holds twice. A view compares the rows of the tables that are read in it, so that no answer mixes schemas. The transaction itself compares
//! those of the statements that have locked, checked or written; any other table may change under it, and later statements get the new one.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::storage::{DetachedView, Isolation, StatementOptions};
use quorate_txn::coordinator::{self, View};
use quorate_txn::protocol::SetId;

use super::{CutAt, SessionTransaction};
use crate::database::errors::moved;
use crate::store::catalog::{Known, table_key};

/// What a transaction keeps that is not serializable.
pub(super) struct Weak {
    pub(super) isolation: Isolation,
    /// The running statement is the whole transaction.
    alone: bool,
    /// See [`StatementOptions::locks_tables`].
    locks_tables: bool,
    pub(super) sight: Sight,
    /// Sets that the transaction's own snapshot has caught up with since the statement began, or last waited.
    pub(super) caught_up: Vec<SetId>,
    /// The last set in which the running statement has locked rows.
    pub(super) locked_in: Option<SetId>,
    /// The catalog may be newer than the transaction's snapshot.
    pub(super) has_adopted: bool,
    /// `pending` and `compares_map` when the statement began.
    before: (BTreeSet<u32>, bool),
}

/// A view, and the tables of the statements that read in it.
pub(super) struct Sight {
    pub(super) view: View,
    pub(super) cut: CutAt,
    /// Not handed to the transaction yet.
    used: BTreeSet<u32>,
    /// Still to be compared in the view.
    unseen: BTreeSet<u32>,
    /// Of the map that it went by when it was detached.
    routing: Option<u64>,
}

impl Sight {
    fn new(txn: &mut coordinator::Transaction, cut: CutAt) -> Sight {
        Sight::of(txn.view(), cut)
    }

    fn of(view: View, cut: CutAt) -> Sight {
        Sight { view, cut, used: BTreeSet::new(), unseen: BTreeSet::new(), routing: None }
    }

    pub(super) fn uses(&mut self, table: u32) {
        self.used.insert(table);
        self.unseen.insert(table);
    }
}

impl SessionTransaction {
    /// Settles the level with the first statement, and gives each at READ COMMITTED its view.
    pub(super) fn begin_view(&mut self, options: StatementOptions) {
        let StatementOptions { isolation, alone, repeated, locks_tables, .. } = options;
        let is_first = !std::mem::replace(&mut self.has_level, true);
        // A statement that lost once shall not lose again.
        let cut = if repeated || isolation == Isolation::RepeatableRead { CutAt::Any } else { CutAt::Scan };
        if is_first && isolation != Isolation::Serializable && self.queues && !self.txn.is_past() {
            let (sight, before) = (Sight::new(&mut self.txn, cut), Default::default());
            self.weak = Some(Box::new(Weak {
                isolation,
                alone,
                locks_tables,
                sight,
                caught_up: Vec::new(),
                locked_in: None,
                has_adopted: false,
                before,
            }));
        }
        let Some(weak) = &mut self.weak else { return };
        weak.caught_up.clear();
        weak.locked_in = None;
        (weak.alone, weak.locks_tables, weak.before) = (alone, locks_tables, (self.pending.clone(), self.compares_map));
        if weak.isolation == Isolation::ReadCommitted && !is_first {
            weak.sight = Sight::new(&mut self.txn, cut);
            self.adopt(self.database.known());
        }
    }

    /// Goes on with a newer catalog, unless that has changed what the transaction relies on; whether it has the newest now.
    pub(super) fn adopt(&mut self, new: Arc<Known>) -> bool {
        if new.version.version <= self.known.version.version {
            return true;
        }
        let has_changed = |table| new.rows.get(table) != self.known.rows.get(table);
        let has_moved = new.map.routing != self.known.map.routing;
        if self.compared.iter().chain(&self.pending).any(has_changed)
            || (has_moved && !self.wrote_to.is_empty())
            || !self.rebase_onto(new)
        {
            return false;
        }
        self.read_from.take_if(|_| has_moved);
        if let Some(weak) = &mut self.weak {
            weak.has_adopted = true;
            weak.caught_up.clear();
        }
        true
    }

    /// At REPEATABLE READ a block sees the moment of its first statement, whatever that reads.
    pub(super) async fn take_first_cut(&mut self) -> Result<(), Error> {
        let is_due = |weak: &Weak| {
            weak.isolation == Isolation::RepeatableRead
                && !weak.alone
                && !weak.locks_tables
                && weak.sight.cut == CutAt::Any
        };
        if !self.weak.as_deref().is_some_and(is_due) {
            return Ok(());
        }
        let routing = self.known.map.routing;
        self.take_view_cut(false).await?;
        // Later statements could not be planned anew.
        self.database.refresh_anywhere().await?;
        let is_newest = self.adopt(self.database.known());
        if is_newest && self.known.map.routing == routing { Ok(()) } else { Err(moved()) }
    }

    /// To be called before a read in the view: takes a cut through all sets as its moment, if this read is one that does.
    pub(super) async fn take_view_cut(&mut self, scan: bool) -> Result<(), Error> {
        let (sets, routing) = (self.known.map.participants(), self.known.map.routing);
        let Some(weak) = &mut self.weak else { return Ok(()) };
        if weak.sight.routing.is_some_and(|detached| detached != routing) {
            return Err(moved());
        }
        let is_wanted = weak.sight.cut == CutAt::Any || (weak.sight.cut == CutAt::Scan && scan);
        if weak.sight.view.has_begun() || !is_wanted {
            return Ok(());
        }
        weak.sight.cut = CutAt::None;
        // Where there is none the view is validated.
        weak.sight.view.take_cut(&sets).await.map(drop).map_err(self.fail())
    }

    /// Reads keys of a set in the view, together with the catalog rows that are still to be compared there.
    pub(super) async fn get_in_view(&mut self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        self.read_from.get_or_insert(set);
        let tables = self.unseen_tables(set);
        let Some(weak) = &mut self.weak else { return Err(Error::internal("a serializable transaction has no view")) };
        let all: Vec<Bytes> = tables.iter().copied().map(table_key).chain(keys.iter().cloned()).collect();
        let mut rows = self.txn.get_in(&mut weak.sight.view, set, &all).await.map_err(self.fail())?;
        let values = rows.split_off(tables.len());
        self.compare_in_view(set, &tables, &rows).await?;
        Ok(values)
    }

    /// The tables whose catalog rows the next read of `set` in the view must compare.
    pub(super) fn unseen_tables(&self, set: SetId) -> Vec<u32> {
        let unseen = self.weak.iter().flat_map(|weak| &weak.sight.unseen).copied();
        unseen.filter(|table| !self.txn.writes(set, &table_key(*table))).collect()
    }

    /// Compares the catalog rows of [`Self::unseen_tables`] with those that the statement was planned with.
    pub(super) async fn compare_in_view(
        &mut self,
        set: SetId,
        tables: &[u32],
        rows: &[Option<Bytes>],
    ) -> Result<(), Error> {
        if let Some((table, _)) =
            tables.iter().zip(rows).find(|(table, row)| row.as_ref() != self.known.rows.get(table))
        {
            return Err(Box::pin(self.outdated(set, *table)).await);
        }
        self.weak.iter_mut().for_each(|weak| weak.sight.unseen.clear());
        Ok(())
    }

    /// The statement locks, checks or writes: the commit relies on its tables.
    pub(super) fn rely_on_tables(&mut self) {
        let Some(weak) = &mut self.weak else { return };
        for table in std::mem::take(&mut weak.sight.used) {
            self.compares_map |= self.altered.is_none();
            self.uses(table);
        }
    }

    /// Before a range is read that the commit relies on: it must not be older than the statement.
    pub(super) async fn catch_up(&mut self, sets: &[SetId]) -> Result<(), Error> {
        let Some(weak) = &self.weak else { return Ok(()) };
        let behind: Vec<SetId> = sets.iter().copied().filter(|set| !weak.caught_up.contains(set)).collect();
        Box::pin(self.txn.catch_up_with(&behind)).await.map_err(self.fail())?;
        self.weak.iter_mut().for_each(|weak| weak.caught_up.extend(&behind));
        Ok(())
    }

    /// Makes sure that the view has shown one moment, and that the statement was planned with the tables of that moment.
    pub(super) async fn validate_view(&mut self) -> Result<(), Error> {
        let Some(weak) = &mut self.weak else { return Ok(()) };
        if !weak.sight.view.has_begun() {
            // Those that earlier statements rely on cannot be replaced anyway.
            weak.sight.unseen.retain(|table| !self.compared.contains(table) && !weak.before.0.contains(table));
            if weak.alone {
                self.rely_on_tables();
            } else if !weak.sight.unseen.is_empty() && !weak.locks_tables {
                if weak.isolation == Isolation::ReadCommitted && weak.sight.unseen.is_subset(&self.pending) {
                    return self.check_written_tables().await;
                }
                self.get_in_view(self.reading_set(), &[]).await?;
            }
        }
        let Some(weak) = &mut self.weak else { return Ok(()) };
        weak.sight.view.validate().await.map_err(self.fail())
    }

    /// Compares the catalog rows of a statement that has only locked and written, so that an outdated plan retries the
    /// statement instead of failing the commit. The commit validates these rows, so leadership needs no check here.
    async fn check_written_tables(&mut self) -> Result<(), Error> {
        let (reading, router) = (self.reading_set(), &self.database.router);
        let Some(weak) = &mut self.weak else { return Ok(()) };
        let led = || self.wrote_to.iter().copied().find(|set| router.leads(*set));
        let set = weak.locked_in.or_else(led).unwrap_or(reading);
        let view = self.txn.system_view(weak.locked_in);
        let unseen = weak.sight.unseen.clone();
        let sight = std::mem::replace(&mut weak.sight, Sight { unseen, ..Sight::of(view, CutAt::None) });
        let checked = self.get_in_view(set, &[]).await;
        // A statement that goes on must not read table rows in the system view.
        if let Some(weak) = &mut self.weak {
            weak.sight = sight;
        }
        checked.map(drop)
    }

    /// At READ COMMITTED, fixes the statement's moment before it may wait for a lock. A validation after the wait would
    /// fail on the lock holder's changes, and the retry would find rows that did not match when the statement began.
    pub(super) async fn validate_before_locking(&mut self) -> Result<(), Error> {
        match self.weak.as_mut().filter(|weak| weak.isolation == Isolation::ReadCommitted) {
            Some(weak) => weak.sight.view.validate().await.map_err(self.fail()),
            None => Ok(()),
        }
    }

    /// Forgets the tables of a statement that runs again, and makes sure that all before it still holds.
    pub(super) async fn restart(&mut self) -> Result<(), Error> {
        let Some(weak) = self.weak.as_mut().filter(|weak| weak.isolation == Isolation::ReadCommitted) else {
            return Ok(());
        };
        (self.pending, self.compares_map) = weak.before.clone();
        self.expected.clear();
        self.compare_pending().await?;
        self.txn.validate().await.map_err(self.fail())?;
        if self.adopt(self.database.known()) { Ok(()) } else { Err(changed_catalog()) }
    }

    /// Whether the catalog is the newest, at READ COMMITTED; `false` if there is a newer one now. The commit does not rely on the answer.
    pub(super) async fn renew_catalog(&mut self) -> Result<bool, Error> {
        let before = self.known.version;
        self.database.refresh_anywhere().await?;
        if self.adopt(self.database.known()) { Ok(self.known.version == before) } else { Err(changed_catalog()) }
    }

    /// See [`quorate_sql::storage::Transaction::detach_view`].
    pub(super) async fn detach(&mut self) -> Result<Option<DetachedView>, Error> {
        let Some(weak) = self.weak.as_mut().filter(|weak| weak.isolation == Isolation::ReadCommitted) else {
            return Ok(None);
        };
        if weak.sight.cut == CutAt::Scan {
            if weak.sight.view.has_begun() {
                // It could lose after rows were given out.
                return Err(Error::retry("a large result needs a snapshot of all replica sets"));
            }
            weak.sight.cut = CutAt::Any;
        }
        self.take_view_cut(false).await?;
        self.get_in_view(self.reading_set(), &[]).await?;
        let (fresh, routing) = (Sight::new(&mut self.txn, CutAt::Scan), Some(self.known.map.routing));
        let detached = self.weak.as_mut().map(|weak| std::mem::replace(&mut weak.sight, fresh));
        Ok(detached.map(|sight| Box::new(Sight { routing, ..sight }) as DetachedView))
    }
}

pub(super) fn changed_catalog() -> Error {
    Error::retry("the catalog was changed by a concurrent transaction")
}
