//! The leader's side of epochs (rule 20). The leader logs new epochs (*marks* them), and logs the *holds* that keep
//! epochs readable. It also finds epochs, compares two of them, and keeps the GC threshold below all epochs within the
//! retention limits. A *pinned* epoch stays readable although it is below the GC threshold.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_levels::Feature;

use super::ReplicaSet;
use super::read::check_timestamp;
use super::state::{State, Wait, WaitResult};
use crate::clock::Timestamp;
use crate::command::{ApplyResult, Command};
use crate::protocol::{ChangePage, Epoch, EpochOperation, EpochReply, EpochSelector, EpochStatus, Failure, Refusal};
use crate::store::changes::EpochDiff;

/// How long marking an epoch waits for the outcomes of transactions that may belong to it, before it fails as blocked.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(2);

/// The most epochs that expire in one step of the GC threshold. They are scanned under the mutex.
const EXPIRED_EPOCHS_MAX: usize = 1024;

/// How much history is kept. Both limits apply, but the last two epochs are always kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The age of the oldest state to keep.
    pub time: Duration,
    /// Bytes of keys and values of older versions, before compression.
    pub bytes: u64,
}

impl State {
    pub(super) fn epoch_status(&self) -> EpochStatus {
        EpochStatus {
            last_marked: self.ledger.last_marked(),
            last_complete: self.ledger.complete().next_back().cloned(),
            last_write: self.last_write,
            gc_threshold: self.gc_threshold,
            pinned: self.ledger.pinned(),
        }
    }
}

impl ReplicaSet {
    pub(super) async fn serve_epoch_operation(&self, operation: EpochOperation) -> Result<EpochReply, Failure> {
        let command = match operation {
            EpochOperation::Status => {
                return Ok(EpochReply::EpochStatus {
                    accepted: true,
                    status: self.lock_leader_state()?.epoch_status(),
                });
            }
            EpochOperation::Find(selector) => {
                let term = self.lock_leader()?.term;
                let found = self.find_epochs(selector)?;
                return self.check_quorum(term).await.map(|()| EpochReply::Found(found));
            }
            EpochOperation::Changes { since, at, start, end } => {
                return self.changes(since, at, start, end).await.map(EpochReply::Changes);
            }
            EpochOperation::Mark(epoch) => {
                check_timestamp(epoch.at)?;
                // After this wait, the log up to the mark has the outcome of every transaction in the epoch. A read at
                // the epoch thus never has to ask other participants for an outcome.
                self.await_outcomes(epoch.at).await?;
                Command::MarkEpoch(epoch)
            }
            EpochOperation::Complete(epoch) => Command::CompleteEpoch(epoch),
            EpochOperation::Hold(name, hold) => Command::HoldEpochs(name, hold),
        };
        let proposal = {
            let mut state = self.lock_leader_state()?;
            let is_ready = state.level >= Feature::Epochs.level();
            let leader = state.leader.as_mut().filter(|_| is_ready).ok_or(Failure::Unknown)?;
            leader.propose_now(self.log()?, &self.clock, command)
        };
        // The command is idempotent, so the sender may retry after any failure.
        let accepted = self.await_proposal(proposal).await.map_err(|_| Failure::Unknown)? == ApplyResult::Done;
        Ok(EpochReply::EpochStatus { accepted, status: self.state.lock().epoch_status() })
    }

    fn find_epochs(&self, selector: EpochSelector) -> Result<Vec<Epoch>, Failure> {
        let (mut found, mut last_number) = (Vec::new(), u64::MAX);
        let mut visit = |epoch: Epoch| {
            if epoch.number >= last_number {
                return ControlFlow::Continue(());
            }
            last_number = epoch.number;
            let (fits, is_last) = match selector {
                EpochSelector::Number(number) => (epoch.number == number, epoch.number <= number),
                EpochSelector::Until(time_ms) => (epoch.time_ms <= time_ms, epoch.time_ms <= time_ms),
                EpochSelector::Newest(count) => (true, found.len() + 1 >= count as usize),
            };
            found.extend(fits.then_some(epoch));
            if is_last {
                last_number = 0;
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        // An epoch may move from the store's epoch records to the ledger, which lists the pinned epochs, during the
        // scan. So read the ledger both before and after the scan. The second read uses the store, since the ledger's
        // copy in memory is updated later.
        let mut pinned: Vec<Epoch> = self.state.lock().ledger.complete().cloned().collect();
        self.store
            .scan_epoch_records(Timestamp(u64::MAX), true, |listed| visit(listed.epoch))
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
        let diff = || EpochDiff::new(&self.store, since, at);
        let compare_keys = |keys: &[Bytes], resume| diff().compare_keys(keys, resume);
        let journaled = |since| self.store.journaled_changes([since, at], start.clone()..end.clone(), compare_keys);
        let page = since.map_or(Ok(None), journaled).transpose().unwrap_or_else(|| diff().scan(&start, &end));
        let page = page.map_err(|error| self.fatal(error))?;
        // Check after the read. An epoch that is readable now was readable throughout.
        let state = self.state.lock();
        if !since
            .into_iter()
            .chain([at])
            .all(|epoch| state.is_readable(epoch, true) || self.options.faults.ignore_gc_threshold)
        {
            return Err(Failure::Refused(Refusal::SnapshotTooOld));
        }
        Ok(page)
    }

    /// Waits for the outcomes of all transactions that are prepared at or below `at`.
    async fn await_outcomes(&self, at: Timestamp) -> Result<(), Failure> {
        let until = self.now() + OUTCOME_TIMEOUT;
        loop {
            let undecided =
                self.lock_leader_state()?.prepared.iter().find(|(_, prepared)| prepared.at <= at).map(|(txn, _)| *txn);
            let Some(txn) = undecided.filter(|_| !self.options.faults.mark_before_outcomes) else { return Ok(()) };
            if self.wait(Wait::Ended(txn), until).await? == WaitResult::TimedOut {
                return Err(self.state.lock().blocked_by(txn, self.set));
            }
        }
    }

    /// The highest allowed GC threshold: just below the oldest epoch within the retention. The preceding epoch is then
    /// pinned.
    pub(super) fn retention_limit(&self, state: &State) -> Timestamp {
        let Retention { time, bytes } = self.options.retention;
        let time = if self.is_low_on_disk.load(Ordering::Relaxed) { Duration::ZERO } else { time };
        let (now_ms, mut scanned) = (self.clock.time().physical_ms(), 0);
        let mut bound = Timestamp(u64::MAX);
        let listed = self.store.scan_epoch_records(bound, false, |listed| {
            scanned += 1;
            // Use the absolute difference. Otherwise an epoch created by a clock that was far ahead would be retained
            // until that future time.
            let is_recent = Duration::from_millis(now_ms.abs_diff(listed.epoch.time_ms)) < time;
            if (is_recent && state.superseded_bytes.saturating_sub(listed.superseded_bytes) <= bytes)
                || scanned > EXPIRED_EPOCHS_MAX
            {
                bound = listed.epoch.at.prev();
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        listed.map_err(|error| self.fatal(error)).map_or(Timestamp::ZERO, |()| bound)
    }
}
