//! Which sessions wait for which, for rows, tables or advisory locks, as far as gateways and replica sets answer.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;

use super::Coordination;
use crate::board::{Answer, Lock, LockTarget, Question, Standing, Token};
use crate::storage::HeldTable;

pub(super) struct Waiting {
    sessions: BTreeMap<Token, Standing>,
    /// Transactions, each with one that it waits for.
    for_rows: Vec<(u64, u64)>,
}

impl Coordination {
    pub(super) async fn waiting(&self) -> Waiting {
        if self.database.require("a look at those who wait").is_err() {
            return Waiting { sessions: BTreeMap::new(), for_rows: Vec::new() };
        }
        let for_rows = self.database.gateways().waits().await;
        let answers: Vec<_> = self.ask_all(&Question::Sessions).collect().await;
        let sessions = answers.into_iter().flat_map(|answer| match answer {
            Some(Answer::Sessions(sessions)) => sessions,
            _ => Vec::new(),
        });
        Waiting { sessions: sessions.map(|session| (session.token, session)).collect(), for_rows }
    }
}

impl Waiting {
    fn blockers<'a>(&'a self, waiter: &'a Standing) -> impl Iterator<Item = &'a Standing> {
        let holders: Vec<u64> =
            self.for_rows.iter().filter(|(waits, _)| *waits == waiter.transaction).map(|(_, holder)| *holder).collect();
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
            let waits = self.for_rows.iter().filter(|(waits, _)| waits_for_row && Some(*waits) == own);
            let holders = waits.map(|(_, holder)| *holder);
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

    /// The process id of a session that this one waits for in a circle, if it is the one to give up: of those in the circle that want advisory
    /// locks, that with the highest token.
    pub(super) fn deadlock_of(&self, token: Token) -> Option<i32> {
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
