//! The table locks of all gateways together: deadlocks, abandoned DDL locks, and `pg_locks`.
//!
//! A cycle that includes a table lock includes a transaction that waits for one, so only those search for such cycles.
//! A cycle through a queued DDL lock ends when the waiter passes it. Any other needs a victim. The owner of a DDL lock
//! is preferred, because an autocommit migration is retried automatically and a transaction block is not. If the cycle
//! includes an advisory lock, a session that waits for one is the victim, and detects that itself.
//!
//! A DDL lock counts as abandoned if its gateway does not respond, or if it keeps responding much later than the others
//! and is slow to answer pings too. Locks at the leaders stay, unless [`super::revocation`] aborts their owner.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{join, join_all};
use quorate_levels::Feature;
use quorate_platform::{find_cycle, reachable};
use quorate_sql::session::advisory_waits;
use quorate_sql::storage::{Gateways as _, LockWait, TableLockInfo};
use quorate_txn::element::LOCK_SILENCE_MAX;
use quorate_txn::protocol::TxnId;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{Blocker, DdlLock, LockTableState, OwnerState, Request, Txn, Usage, Wait};
use crate::database::gateways::TABLE_LOCKS_TAG;
use crate::database::state::DatabaseState;

/// The pauses between two checks double from `deadlock_timeout` up to this, unless that is longer.
const PAUSE_MAX: Duration = Duration::from_millis(500);
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A response is late if it takes this much longer than the median.
const LATE: Duration = Duration::from_millis(150);
/// A wait ignores a gateway whose late responses add up to this. One response counts for at most half of it.
const LAG_MAX: Duration = Duration::from_secs(1);

fn encode(request: &Request) -> Bytes {
    postcard::serialize_with_flavor(request, vec![TABLE_LOCKS_TAG]).expect("numbers always serialize").into()
}

fn gateway_of(txn: Txn) -> u32 {
    TxnId(txn).gateway().instance()
}

/// The responses of the gateways during one wait.
#[derive(Default)]
struct Lags {
    /// How late each gateway's recent responses were in total. A prompt response halves the total.
    totals: BTreeMap<u32, Duration>,
    /// When each gateway has last responded.
    last_response: BTreeMap<u32, Instant>,
}

impl Lags {
    /// Notes the response times of one broadcast. If this host is the slow one, the median is high and nobody is late.
    fn note(&mut self, times: &[(u32, Duration)]) {
        let mut sorted = Vec::from_iter(times.iter().map(|(_, time)| *time));
        sorted.sort_unstable();
        for (gateway, time) in times {
            self.last_response.insert(*gateway, Instant::now());
            let (lag, delay) =
                (self.totals.entry(*gateway).or_default(), time.saturating_sub(sorted[sorted.len() / 2]));
            *lag = if delay >= LATE { *lag + delay.min(LAG_MAX / 2) } else { *lag / 2 };
        }
    }

    fn is_excessive(&self, gateway: u32) -> bool {
        self.totals.get(&gateway).is_some_and(|lag| *lag >= LAG_MAX)
    }
}

/// The wait-for graph of the whole database.
struct WaitGraph {
    tables: BTreeMap<Txn, Wait>,
    rows: Vec<(Txn, Txn)>,
}

impl WaitGraph {
    /// The transactions that `txn` waits for directly. `counts` selects among its waits for tables.
    fn blockers(&self, txn: Txn, counts: impl Fn(&Wait, &Blocker) -> bool) -> Vec<Txn> {
        let rows = self.rows.iter().filter(|(waiter, _)| *waiter == txn).map(|(_, holder)| *holder);
        let counts = &counts;
        let tables =
            self.tables.get(&txn).into_iter().flat_map(|wait| wait.blockers.iter().filter(move |it| counts(wait, it)));
        rows.chain(tables.map(|it| it.txn)).collect()
    }

    /// The owners of the queued DDL locks that a waiter is behind.
    fn ahead_of(&self, txn: Txn) -> impl Iterator<Item = Txn> {
        self.tables.get(&txn).into_iter().flat_map(|wait| &wait.blockers).filter(|it| it.is_queued).map(|it| it.txn)
    }

    /// The owners of queued DDL locks that a waiter has to pass, because they are waiting for it.
    fn passes(&self, txn: Txn) -> Vec<Txn> {
        let blockers_of = |other| self.blockers(other, |_, _| true);
        self.ahead_of(txn).filter(|owner| reachable([*owner], blockers_of).contains(&txn)).collect()
    }

    /// The next transaction in a cycle whose victim is `txn`.
    fn deadlock(&self, txn: Txn) -> Option<Txn> {
        let rank = |txn, wait: &Wait| (wait.usages.is_empty(), wait.age, txn);
        let own = self.tables.get(&txn)?;
        let blockers_of = |other| self.blockers(other, |wait, it| !it.is_queued && rank(other, wait) < rank(txn, own));
        find_cycle(txn, own.blockers.iter().filter(|it| !it.is_queued).map(|it| it.txn), blockers_of)
    }
}

impl DatabaseState {
    /// The responses of all gateways that give one, each with the gateway's number and the time that it took.
    pub(super) async fn broadcast<T: DeserializeOwned>(&self, request: &Request) -> Vec<(u32, Duration, T)> {
        let (request, mut gateways) = (encode(request), BTreeSet::from_iter(self.all_numbers()));
        gateways.insert(self.own_number());
        let began = Instant::now();
        let ask =
            |gateway| self.send_request(gateway, request.clone()).map(move |it| Some((gateway, began.elapsed(), it?)));
        let responses = join_all(gateways.into_iter().map(ask)).await.into_iter().flatten();
        responses.filter_map(|(gateway, time, it)| Some((gateway, time, postcard::from_bytes(&it).ok()?))).collect()
    }

    pub(super) async fn send_to_others(&self, request: &Request) {
        let (request, mut others) = (encode(request), self.all_numbers());
        others.retain(|gateway| *gateway != self.own_number());
        join_all(others.into_iter().map(|gateway| self.send_request(gateway, request.clone()))).await;
    }

    /// The transactions of each gateway as that gateway reports them. Adds the response times to `lags`.
    async fn collect_reports(&self, with_usages: bool, lags: &mut Lags) -> LockTableState {
        let mut all = LockTableState::default();
        if self.feature_level() >= Feature::TableLocks.level() {
            let reports = self.broadcast::<LockTableState>(&Request::Report { with_usages }).await;
            lags.note(&Vec::from_iter(reports.iter().map(|(gateway, time, _)| (*gateway, *time))));
            for (gateway, _, report) in reports {
                all.usages.extend(report.usages);
                all.waits.extend(report.waits);
                all.owners.extend(report.owners.into_iter().filter(|(owner, _)| gateway_of(*owner) == gateway));
            }
        }
        all
    }

    async fn wait_graph(&self, lags: &mut Lags) -> (WaitGraph, BTreeMap<Txn, OwnerState>) {
        let (report, rows) = join(self.collect_reports(false, lags), self.coordinator.wait_graph()).await;
        let rows = rows.into_iter().map(|wait| (wait.txn.0, wait.holder.0)).collect();
        (WaitGraph { tables: report.waits, rows }, report.owners)
    }

    /// Watches a wait of a local transaction. Completes if that is the victim of a deadlock, with the next in the
    /// cycle.
    pub(super) async fn watch_wait(&self, txn: Txn) -> Txn {
        let first = self.table_locks.deadlock_timeout.max(PAUSE_MIN);
        let (mut pause, mut suspected, mut lags) = (first, None, Lags::default());
        let began = Instant::now();
        loop {
            tokio::time::sleep(pause).await;
            let (local_owners, asked) = (self.table_locks.state.lock().owners.clone(), Instant::now());
            let (mut graph, owners) = Box::pin(self.wait_graph(&mut lags)).await;
            // Responses are also late behind large requests, which do not delay pings.
            let is_slow = |gateway| lags.is_excessive(gateway) && self.router.peers().has_lagged(gateway);
            // Each owner whose DDL locks are dropped, with the tables whose locks stay.
            let mut dropped = Vec::new();
            for (owner, state) in local_owners.iter().filter(|(owner, _)| gateway_of(**owner) != self.own_number()) {
                let gateway = gateway_of(*owner);
                let (responded, is_slow) = (lags.last_response.get(&gateway).copied(), is_slow(gateway));
                if responded.is_some_and(|responded| responded >= asked) && !is_slow {
                    // The message that released these locks was lost.
                    dropped.extend((!owners.contains_key(owner)).then_some((*owner, Vec::new())));
                } else if self.router.peers().has_exited(gateway) {
                    dropped.push((*owner, Vec::new()));
                } else {
                    let may_abort = is_slow || responded.unwrap_or(began).elapsed() >= LOCK_SILENCE_MAX;
                    dropped.push((*owner, Box::pin(self.revoke(*owner, state, may_abort)).await));
                }
            }
            let deadlock = graph.deadlock(txn);
            if graph.ahead_of(txn).next().is_some() {
                graph.rows.extend(Box::pin(advisory_waits(self)).await);
            }
            self.table_locks.change(|state| {
                for (owner, remaining) in &dropped {
                    if remaining.is_empty() {
                        state.owners.remove(owner);
                    } else if let Some(held) = state.owners.get_mut(owner)
                        && held.number == local_owners[owner].number
                    {
                        held.granted.retain(|table, _| remaining.contains(table));
                        held.requested.retain(|table, _| remaining.contains(table));
                    }
                }
                // The messages that withdrew these requests were lost.
                for (owner, new) in owners.iter().filter(|(owner, _)| gateway_of(**owner) != self.own_number()) {
                    if let Some(old) = state.owners.get_mut(owner)
                        && new.number > old.number
                        && new.requested.is_empty()
                    {
                        old.clone_from(new);
                    }
                }
                if let Some(wait) = state.waits.get_mut(&txn) {
                    wait.passes.extend(graph.passes(txn));
                }
            });
            // The reports are not of one moment, so a cycle counts only if it is found twice.
            match deadlock {
                Some(next) if suspected == Some(next) => return next,
                found => suspected = found,
            }
            pause = if suspected.is_some() { first } else { (pause * 2).min(PAUSE_MAX).max(first) };
        }
    }

    /// Each transaction that waits for a row or a table, with each that it waits for.
    pub(crate) async fn all_waits(&self) -> Vec<LockWait> {
        let (WaitGraph { tables, rows }, _) = self.wait_graph(&mut Lags::default()).await;
        let rows = rows.into_iter().map(|(waiter, blocker)| LockWait { waiter, blocker, is_queued: false });
        let tables = tables.iter().flat_map(|(txn, wait)| {
            wait.blockers.iter().map(|it| LockWait { waiter: *txn, blocker: it.txn, is_queued: it.is_queued })
        });
        rows.chain(tables).collect()
    }

    /// The table locks for `pg_locks`.
    pub(crate) async fn all_table_locks(&self) -> Vec<TableLockInfo> {
        let (report, mut locks) = (self.collect_reports(true, &mut Lags::default()).await, Vec::new());
        let held = report.usages.iter().map(|(txn, usages)| (txn, usages, true));
        for (txn, usages, is_granted) in held.chain(report.waits.iter().map(|(txn, wait)| (txn, &wait.usages, false))) {
            for (relation, usage) in super::strongest_usages(usages.iter().copied()) {
                let mode = match usage {
                    Usage::Read => "AccessShareLock",
                    Usage::SharedRows | Usage::ExclusiveRows | Usage::Definition | Usage::RowShare => "RowShareLock",
                    Usage::Write => "RowExclusiveLock",
                };
                locks.push(TableLockInfo { transaction: *txn, relation, mode, is_granted });
            }
        }
        for (txn, state) in &report.owners {
            let is_waiting = report.waits.get(txn).is_some_and(|wait| wait.usages.is_empty());
            for (ddl_locks, is_granted) in [(&state.granted, true), (&state.requested, !is_waiting)] {
                locks.extend(ddl_locks.iter().map(|(relation, ddl_lock)| {
                    let mode = match ddl_lock {
                        DdlLock::Writes => "ShareLock",
                        DdlLock::Rows => "ExclusiveLock",
                        DdlLock::AllButLockers | DdlLock::AllButSharers => "ShareRowExclusiveLock",
                        DdlLock::All | DdlLock::AllAndReaders => "AccessExclusiveLock",
                    };
                    TableLockInfo { transaction: *txn, relation: *relation, mode, is_granted }
                }));
            }
        }
        let snapshot = self.catalog_snapshot();
        locks.retain(|lock| snapshot.catalog.relation_name(lock.relation).is_some());
        locks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Transaction 1 is DDL that waits for 2, which waits for a row of 3, which waits for a table of 1.
    fn cycle(is_queued: bool) -> WaitGraph {
        let wait = |age, usages, txn, is_queued| Wait {
            age,
            usages,
            blockers: vec![Blocker { txn, is_queued }],
            passes: vec![],
        };
        let tables = [(1, wait(1, vec![], 2, false)), (3, wait(3, vec![(7, Usage::Write)], 1, is_queued))];
        WaitGraph { tables: tables.into(), rows: vec![(2, 3)] }
    }

    /// The gateways with an excessive lag after these rounds of response times, in milliseconds.
    fn laggards(rounds: &[&[u64]]) -> Vec<u32> {
        let mut lags = Lags::default();
        for times in rounds {
            lags.note(&Vec::from_iter((0..).zip(times.iter().map(|ms| Duration::from_millis(*ms)))));
        }
        (0..3).filter(|gateway| lags.is_excessive(*gateway)).collect()
    }

    #[test]
    fn only_a_gateway_that_keeps_responding_later_than_most_is_ignored() {
        assert_eq!(laggards(&[&[0, 1, 250][..]; 5]), [2]);
        assert_eq!(laggards(&[&[0, 600, 600][..]; 20]), [0; 0], "this host is the slow one");
        assert_eq!(laggards(&[&[0, 600][..]; 20]), [0; 0], "either host may be the slow one");
        assert_eq!(laggards(&[&[0, 1, 100][..]; 20]), [0; 0], "a distant host");
        assert_eq!(laggards(&[&[0, 1, 1][..], &[0, 1, 1900]].repeat(5)), [0; 0], "single stalls");
    }

    #[test]
    fn a_cycle_ends_by_passing_a_queued_ddl_lock_or_else_by_failing_the_ddl() {
        assert_eq!((cycle(true).passes(3), [1, 3].map(|txn| cycle(true).deadlock(txn))), (vec![1], [None, None]));
        assert_eq!((cycle(false).passes(3), [1, 3].map(|txn| cycle(false).deadlock(txn))), (vec![], [Some(2), None]));
    }
}
