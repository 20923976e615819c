//! Tracks whether this element leads its group, for the state machine and the transaction layer.
//!
//! An elected element counts as the leader of a term from the moment it applies its first entry of that term until its
//! Raft vote changes. Another leader may have been elected before this element notices. Reads therefore need a quorum
//! check (see `read_index`), and proposals carry their term.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::log::GroupLog;
use crate::state_machine::StateMachine;
use crate::types::ElementId;

pub(crate) struct Leadership {
    element: ElementId,
    log: GroupLog,
    /// The term in which this element leads; 0 if it does not.
    term: AtomicU64,
    /// The term of the vote found at startup. Leadership in that term ended with the previous process.
    startup_term: u64,
    is_shut_down: AtomicBool,
    applied: watch::Sender<u64>,
    transition_lock: Mutex<()>,
}

impl Leadership {
    pub(crate) fn new(element: ElementId, log: GroupLog, applied: u64) -> Self {
        let startup_term = log.issued_vote().map_or(0, |vote| vote.term);
        let (term, is_shut_down) = (AtomicU64::new(0), AtomicBool::new(false));
        Self {
            element,
            log,
            term,
            startup_term,
            is_shut_down,
            applied: watch::channel(applied).0,
            transition_lock: Mutex::new(()),
        }
    }

    /// The term in which this element leads, provided that its vote has not changed.
    pub(crate) fn term(&self) -> Option<u64> {
        let term = self.term.load(Ordering::Acquire);
        (term != 0 && self.votes_for_itself(term)).then_some(term)
    }

    /// Whether the element is still running, and its current vote is for itself in `term`, which began after startup.
    pub(crate) fn votes_for_itself(&self, term: u64) -> bool {
        term > self.startup_term && !self.is_shut_down.load(Ordering::Acquire) && self.votes_for(self.element, term)
    }

    /// Whether the current vote is for `leader` in `term`.
    pub(crate) fn votes_for(&self, leader: ElementId, term: u64) -> bool {
        self.vote() == Some((leader, term))
    }

    /// The candidate and term of the current vote, which may not be durable yet.
    pub(crate) fn vote(&self) -> Option<(ElementId, u64)> {
        self.log.issued_vote().map(|vote| (vote.leader, vote.term))
    }

    pub(crate) fn last_applied(&self) -> u64 {
        *self.applied.borrow()
    }

    pub(crate) fn watch_applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Records that the entries up to `index` are applied. Must be called before their replies are sent.
    pub(crate) fn record_applied(&self, index: u64, term: u64, machine: &dyn StateMachine) {
        if term > self.term.load(Ordering::Acquire) {
            let _guard = self.transition_lock.lock();
            // Check the vote under the lock, so that `refresh` sees and clears the term if the vote changes later.
            if self.votes_for_itself(term) {
                if self.term.load(Ordering::Acquire) != 0 {
                    machine.lost_leadership();
                }
                machine.became_leader(term);
                self.term.store(term, Ordering::Release);
            }
        }
        self.applied.send_replace(index);
    }

    /// Detects a lost leadership. Called whenever openraft reports a state change.
    pub(crate) fn refresh(&self, machine: &dyn StateMachine) {
        let _guard = self.transition_lock.lock();
        let term = self.term.load(Ordering::Acquire);
        if term != 0 && !self.votes_for_itself(term) {
            self.term.store(0, Ordering::Release);
            machine.lost_leadership();
        }
    }

    /// Ends the leadership at shutdown, regardless of the vote.
    pub(crate) fn end(&self, machine: &dyn StateMachine) {
        self.is_shut_down.store(true, Ordering::Release);
        self.refresh(machine);
    }
}
