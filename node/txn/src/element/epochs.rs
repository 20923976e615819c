//! The leader's part of epochs (rule 20): it logs marks and holds, says which epochs there are, reads what differs between two, and keeps the garbage
//! threshold below those that are within the retention.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_levels::Feature;

use super::ReplicaSet;
use super::read::check_reasonable;
use super::state::{State, Wait, Woken};
use crate::clock::Timestamp;
use crate::command::{Applied, Command};
use crate::protocol::{ChangePage, Epoch, EpochOperation, EpochReply, Failure, Refusal, Selection, Standing};
use crate::store::changes::Comparison;
use crate::store::journal::ChangedKeys;

/// How long a transaction that an epoch may contain is waited for before it is called blocked.
const OUTCOME_PATIENCE: Duration = Duration::from_secs(2);

/// The threshold passes no more epochs at once: they are gone through under the mutex.
const PASSED_MAX: usize = 1024;

/// How much of the past is kept. Both bounds hold at once; the last two epochs are kept beyond them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// What the database was so long ago.
    pub time: Duration,
    /// Bytes of keys and values of older versions, before compression.
    pub bytes: u64,
}

impl State {
    pub(super) fn standing(&self) -> Standing {
        Standing {
            marked: self.ledger.marked(),
            complete: self.ledger.complete().next_back().cloned(),
            written: self.written,
            garbage: self.garbage,
            pinned: self.ledger.pinned(),
        }
    }
}

impl ReplicaSet {
    pub(super) async fn epochs(&self, operation: EpochOperation) -> Result<EpochReply, Failure> {
        let command = match operation {
            EpochOperation::Look => {
                return Ok(EpochReply::Standing { accepted: true, standing: self.leading_state()?.standing() });
            }
            EpochOperation::Find(selection) => {
                let term = self.leading()?.term;
                let found = self.find(selection)?;
                return self.prove(term).await.map(|()| EpochReply::Found(found));
            }
            EpochOperation::Changes { since, at, start, end } => {
                return self.changes(since, at, start, end).await.map(EpochReply::Changes);
            }
            EpochOperation::Mark(epoch) => {
                check_reasonable(epoch.at)?;
                // So the log up to the mark has the whole epoch, and nobody has to be asked about it ever again.
                self.await_outcomes(epoch.at).await?;
                Command::Mark(epoch)
            }
            EpochOperation::Complete(epoch) => Command::Complete(epoch),
            EpochOperation::Hold(name, hold) => Command::Hold(name, hold),
        };
        let proposal = {
            let mut state = self.leading_state()?;
            let is_ready = state.level >= Feature::Epochs.level();
            let leader = state.leader.as_mut().filter(|_| is_ready).ok_or(Failure::Unknown)?;
            let at = leader.assign(&self.clock, Timestamp::ZERO);
            leader.propose(self.log()?, at, command, None)
        };
        // Whatever became of it, it may be proposed again.
        let accepted = self.applied_reply(proposal).await.map_err(|_| Failure::Unknown)? == Applied::Done;
        Ok(EpochReply::Standing { accepted, standing: self.state.lock().standing() })
    }

    fn find(&self, selection: Selection) -> Result<Vec<Epoch>, Failure> {
        let (mut found, mut met) = (Vec::new(), u64::MAX);
        let mut visit = |epoch: Epoch| {
            if epoch.number >= met {
                return ControlFlow::Continue(());
            }
            met = epoch.number;
            let (fits, is_last) = match selection {
                Selection::Number(number) => (epoch.number == number, epoch.number <= number),
                Selection::Until(time_ms) => (epoch.time_ms <= time_ms, epoch.time_ms <= time_ms),
                Selection::Newest(count) => (true, found.len() + 1 >= count as usize),
            };
            found.extend(fits.then_some(epoch));
            if is_last {
                met = 0;
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        // Before the list and after it: an epoch may leave that for the ledger meanwhile, and the ledger hears of it later.
        let mut pinned: Vec<Epoch> = self.state.lock().ledger.complete().cloned().collect();
        self.store
            .listed(Timestamp(u64::MAX), true, |listed| visit(listed.epoch))
            .map_err(|error| self.fatal(error))?;
        pinned.extend(self.store.ledger().map_err(|error| self.fatal(error))?.complete().cloned());
        pinned.sort_by_key(|epoch| std::cmp::Reverse(epoch.number));
        let _ = pinned.into_iter().try_for_each(visit);
        Ok(found)
    }

    async fn changes(
        &self,
        since: Option<Timestamp>,
        at: Timestamp,
        start: Bytes,
        end: Bytes,
    ) -> Result<ChangePage, Failure> {
        if start >= end {
            return Ok(ChangePage::default());
        }
        self.safe_snapshot(Some(at)).await?;
        let changed = since.map_or(Ok(None), |since| self.store.changed_keys([since, at], start.clone()..end.clone()));
        let comparison = Comparison::new(&self.store, since, at);
        let page = changed.and_then(|changed| match changed {
            Some(ChangedKeys { keys, resume }) => comparison.pick(&keys, resume),
            None => comparison.scan(&start, &end),
        });
        let page = page.map_err(|error| self.fatal(error))?;
        // Only now: what is no longer readable never becomes so again.
        let state = self.state.lock();
        if !since.into_iter().chain([at]).all(|cut| state.keeps(cut, true) || self.options.breaks.garbage) {
            return Err(Failure::Refused(Refusal::SnapshotTooOld));
        }
        Ok(page)
    }

    /// Waits until nothing that may be committed at or below a cut is undecided.
    async fn await_outcomes(&self, at: Timestamp) -> Result<(), Failure> {
        let until = self.now() + OUTCOME_PATIENCE;
        loop {
            let undecided = self.leading_state()?.prepared.iter().find(|(_, is)| is.at <= at).map(|(txn, _)| *txn);
            let Some(txn) = undecided.filter(|_| !self.options.breaks.undecided) else { return Ok(()) };
            if self.wait(Wait::Ended(txn), until).await? == Woken::Late {
                return Err(self.state.lock().blocked_by(txn, self.set));
            }
        }
    }

    /// How far the garbage threshold may rise: to just below the oldest epoch within the retention, which pins the one before it.
    pub(super) fn retained_from(&self, state: &State) -> Timestamp {
        let Retention { time, bytes } = self.options.retention;
        let time = if self.is_short_of_room.load(Ordering::Relaxed) { Duration::ZERO } else { time };
        let (now_ms, mut passed) = (self.clock.time().physical_ms(), 0);
        let mut bound = Timestamp(u64::MAX);
        let listed = self.store.listed(bound, false, |listed| {
            passed += 1;
            // One that a clock far ahead has made must not be kept until that time comes.
            let is_recent = Duration::from_millis(now_ms.abs_diff(listed.epoch.time_ms)) < time;
            if (is_recent && state.superseded.saturating_sub(listed.superseded) <= bytes) || passed > PASSED_MAX {
                bound = listed.epoch.at.prev();
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        listed.map_err(|error| self.fatal(error)).map_or(Timestamp::ZERO, |()| bound)
    }
}
