//! Which sessions wait for which, for rows, tables or advisory locks, as far as gateways and replica sets answer.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use super::Coordination;
use crate::board::{Answer, Lock, LockTarget, Question, Standing, Token};
use crate::storage::system_rows::{decode, encode};
use crate::storage::{Gateways, HeldTable, LockWait};

pub(super) struct Waiting {
    sessions: BTreeMap<Token, Standing>,
    for_rows: Vec<LockWait>,
}

async fn all_sessions(gateways: &dyn Gateways) -> BTreeMap<Token, Standing> {
    let asked = gateways.numbers().into_iter().map(|gateway| gateways.ask(gateway, encode(&Question::Sessions)));
    let sessions = join_all(asked).await.into_iter().flatten().flat_map(|response| match decode(&response) {
        Ok(Answer::Sessions(sessions)) => sessions,
        _ => Vec::new(),
    });
    sessions.map(|session| (session.token, session)).collect()
}

/// The id of each transaction that waits for an advisory lock, with each that it waits for, however indirectly.
pub async fn advisory_waits(gateways: &dyn Gateways) -> Vec<(u64, u64)> {
    let (waiting, mut waits) = (Waiting { sessions: all_sessions(gateways).await, for_rows: Vec::new() }, Vec::new());
    for waiter in waiting.sessions.values().filter(|it| it.transaction != 0 && it.wanted.is_some()) {
        // The sessions in between may have no transaction.
        let (mut next, mut seen) = (vec![waiter], BTreeSet::new());
        while let Some(session) = next.pop() {
            for holder in waiting.blockers(session).filter(|holder| seen.insert(holder.token)) {
                waits.extend((holder.transaction != 0).then_some((waiter.transaction, holder.transaction)));
                next.push(holder);
            }
        }
    }
    waits
}

impl Coordination {
    pub(super) async fn waiting(&self) -> Waiting {
        if self.database.require("a look at those who wait").is_err() {
            return Waiting { sessions: BTreeMap::new(), for_rows: Vec::new() };
        }
        let for_rows = self.database.gateways().waits().await;
        Waiting { sessions: all_sessions(self.database.gateways()).await, for_rows }
    }
}

impl Waiting {
    fn blockers<'a>(&'a self, waiter: &'a Standing) -> impl Iterator<Item = &'a Standing> {
        let holders: Vec<u64> =
            self.for_rows.iter().filter(|wait| wait.waiter == waiter.transaction).map(|wait| wait.blocker).collect();
        self.sessions.values().filter(move |other| {
            let has_lock = waiter.wanted.is_some_and(|wanted| other.held.iter().any(|held| held.excludes(wanted)));
            other.token != waiter.token && (has_lock || holders.contains(&other.transaction))
        })
    }

    /// What all sessions hold and wait for.
    pub(super) fn locks(&self, tables: &[HeldTable]) -> Vec<Lock> {
        let mut locks = Vec::new();
        for session in self.sessions.values() {
            let own = Some(session.transaction).filter(|id| *id != 0);
            let held = session.held.iter().copied().map(LockTarget::Advisory).chain(own.map(LockTarget::Transaction));
            let tables = tables.iter().filter(|table| Some(table.transaction) == own);
            let waits_for_row = tables.clone().all(|table| table.is_granted);
            let waits = self.for_rows.iter().filter(|wait| waits_for_row && Some(wait.waiter) == own);
            let holders = waits.map(|wait| wait.blocker);
            let holders = BTreeSet::from_iter(holders).into_iter().map(LockTarget::Transaction);
            let wanted = session.wanted.map(LockTarget::Advisory).into_iter().chain(holders);
            let all = held.map(|target| (target, true)).chain(wanted.map(|target| (target, false)));
            let all = all.chain(tables.map(|it| (LockTarget::Relation(it.relation, it.mode), it.is_granted)));
            locks.extend(all.map(|(target, is_granted)| Lock { process_id: session.process_id, target, is_granted }));
        }
        locks.sort_by_key(|lock| lock.process_id);
        locks
    }

    /// The process ids of the sessions that one waits for, ascending.
    pub(super) fn blockers_of(&self, process_id: i32) -> BTreeSet<i32> {
        let waiter = self.sessions.values().filter(|session| session.process_id == process_id);
        waiter.flat_map(|waiter| self.blockers(waiter)).map(|blocker| blocker.process_id).collect()
    }

    /// The process id of the next session in a cycle whose victim is this one. Of the sessions in a cycle that want
    /// advisory locks, the victim has the highest token. A cycle through a table's queue needs none.
    pub(super) fn deadlock_of(mut self, token: Token) -> Option<i32> {
        self.for_rows.retain(|wait| !wait.is_queued);
        let mut seen = BTreeSet::new();
        let found = self.blockers(self.sessions.get(&token)?).find(|first| {
            let mut next = vec![*first];
            while let Some(session) = next.pop() {
                if session.token == token {
                    return true;
                }
                if (session.wanted.is_none() || session.token < token) && seen.insert(session.token) {
                    next.extend(self.blockers(session));
                }
            }
            false
        });
        found.map(|session| session.process_id)
    }
}
