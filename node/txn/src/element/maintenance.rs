//! A leader's periodic maintenance. It times out waits, drops the locks of silent gateways, extends the horizon (the
//! highest timestamp that it may promise to a reader), raises thresholds and the feature level, installs the backlog
//! (the staged writes of ended transactions), and starts the resolution of transactions in doubt.
//!
//! An idle set writes nothing to its log.

use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::ReplicaSet;
use super::state::{State, is_committing};
use crate::clock::Timestamp;
use crate::command::{Command, Maintenance};
use crate::protocol::{GatewayId, TxnId};
use crate::traits::ReplicaLog;

/// The leader keeps extending the horizon for this long after the set was last used.
const HORIZON_IDLE_AFTER: Duration = Duration::from_secs(10);

/// A gateway that is silent for this long is forgotten, and no longer holds back garbage collection.
const GATEWAY_FORGOTTEN_AFTER: Duration = Duration::from_secs(30);

/// A gap this long between two ticks counts as a stall, after which messages from gateways may still be unread.
const STALL_MIN: Duration = Duration::from_secs(1);

/// The target time to install one backlog chunk of the usual size. Other commands wait that long to be applied. See
/// [`super::install_pacing`] for larger chunks.
const INSTALL_TIME: Duration = Duration::from_millis(5);

/// The fewest writes in a chunk, however slow the machine is.
const INSTALL_WRITES_MIN: u32 = 128;

impl ReplicaSet {
    /// Runs the maintenance that is due. Must be called about every 50 ms, within a tokio runtime. Never blocks for
    /// long.
    pub fn tick(self: &Arc<Self>) {
        if self.options.checks_invariants && !self.options.faults.any() {
            self.state.lock().check();
        }
        let now = self.now();
        let in_doubt = match self.lock_leader_state() {
            Err(_) => {
                let mut state = self.state.lock();
                state.expire(now);
                self.end_abandoned_pause(&mut state, now);
                return;
            }
            Ok(mut state) => {
                state.expire(now);
                let log = self.log.get().expect("an element that leads is attached");
                self.expire_waits(&mut state, .., now);
                self.expire_silent_gateways(&mut state, log, now);
                self.propose_maintenance(&mut state, log, now);
                self.propose_level(&mut state, log, now);
                self.propose_install(&mut state, log, now);
                // If a set is lost, resolve no transaction until the log has recorded the loss. Otherwise the other
                // participants' responses could be misread.
                if self.propose_set_replacements(&mut state, log, now) {
                    Vec::new()
                } else {
                    self.in_doubt(&state, now)
                }
            }
        };
        for txn in in_doubt {
            self.start_resolution(txn);
        }
    }

    pub(super) fn expire_waits(&self, state: &mut State, keys: impl RangeBounds<Bytes>, now: Duration) {
        let State { leader: Some(leader), prepared, .. } = state else { return };
        let is_committing = |txn| is_committing(prepared, &leader.in_flight_intents, txn);
        leader.locks.expire_within(keys, now, self.options.deadlock_timeout, &is_committing);
    }

    /// Drops locks and staged writes of gateways that are silent or have ended; prepared transactions keep theirs.
    fn expire_silent_gateways(&self, state: &mut State, log: &Arc<dyn ReplicaLog>, now: Duration) {
        let State { leader: Some(leader), prepared, staged, incarnations, .. } = state else { return };
        leader.fences.expire(now);
        // After a stall, allow time for the gateways' queued messages to be read. Do not grant this grace period twice
        // in a row, or a leader whose ticks are always late would never drop a lock.
        let last_check = std::mem::replace(&mut leader.silence_checked_at, now);
        if now >= last_check + STALL_MIN && leader.stall_ended_at != Some(last_check) {
            leader.stall_ended_at = Some(now);
        }
        let is_past_grace = leader.stall_ended_at.is_none_or(|ended| now >= ended + self.options.gateway_silence_max);
        let silent_for = |gateway: GatewayId| {
            // A newer incarnation (restart) of the instance proves that this gateway has ended. Use that proof even
            // before it is logged, since the leader may be deposed before it can log it.
            let is_newer =
                |info: &GatewayId| info.instance() == gateway.instance() && info.incarnation() > gateway.incarnation();
            if incarnations.get(&gateway.instance()).is_some_and(|running| gateway.incarnation() < *running)
                || leader.gateways.keys().any(is_newer)
            {
                return Duration::MAX;
            }
            now.saturating_sub(
                leader.gateways.get(&gateway).map_or(leader.since, |info| info.last_seen.max(leader.since)),
            )
        };
        let loses_locks = |gateway: GatewayId| {
            let silence = silent_for(gateway);
            let is_gone = || self.router.get().is_some_and(|router| router.is_process_gone(gateway.instance()));
            silence == Duration::MAX
                || (silence > self.options.lock_silence_max && is_past_grace)
                || (silence > self.options.gateway_silence_max && is_gone())
        };
        let silent: Vec<TxnId> = leader
            .locks
            .owners()
            .filter(|txn| loses_locks(txn.gateway()))
            .filter(|txn| !is_committing(prepared, &leader.in_flight_intents, *txn))
            .collect();
        let abandoned: Vec<TxnId> = staged
            .keys()
            .copied()
            .filter(|txn| silent_for(txn.gateway()) > self.options.staged_silence_max)
            .filter(|txn| !prepared.contains_key(txn) && leader.resolving.get(txn).is_none_or(|retry| now >= *retry))
            .collect();
        for txn in silent {
            leader.locks.release(now, txn);
        }
        for txn in abandoned {
            leader.resolving.insert(txn, now + self.options.staged_silence_max);
            self.propose_refusal(leader, log, txn);
        }
    }

    fn propose_maintenance(&self, state: &mut State, log: &Arc<dyn ReplicaLog>, now: Duration) {
        let (horizon, last_write, gc_threshold) = (state.horizon, state.last_write, state.gc_threshold);
        let due = state.leader.as_ref().is_some_and(|leader| {
            now >= leader.gc_advanced_at + self.options.gc_interval && now >= leader.since + self.options.gc_age
        });
        let frees_any = due && gc_threshold < last_write.max(state.ledger.unpin_threshold(self.clock.now()));
        let retention_limit = frees_any.then(|| self.retention_limit(state));
        let State { leader: Some(leader), watermarks, incarnations, .. } = state else { return };
        if leader.proposed_horizon > horizon && !leader.in_flight.contains_key(&leader.horizon_proposed_at) {
            // The horizon's proposal was lost, and a request may be waiting for it.
            let needed = leader.proposed_horizon.minus(self.options.horizon_ahead);
            leader.proposed_horizon = horizon;
            leader.extend_horizon(log, &self.clock, &self.options, needed);
        }
        if now < leader.last_used + HORIZON_IDLE_AFTER {
            let needed = leader.last_timestamp.max(self.clock.now()).plus(self.options.horizon_ahead / 2);
            leader.extend_horizon(log, &self.clock, &self.options, needed);
        }
        leader.gateways.retain(|_, info| now < info.last_seen + GATEWAY_FORGOTTEN_AFTER);
        let mut maintenance = Maintenance::default();
        if now >= leader.watermarks_logged_at + self.options.watermark_interval {
            for (gateway, info) in &leader.gateways {
                let logged = watermarks.get(gateway).copied().unwrap_or(TxnId::new(*gateway, 0));
                if info.watermark > logged {
                    maintenance.watermarks.push((*gateway, info.watermark));
                }
                if incarnations.get(&gateway.instance()).is_none_or(|running| *running < gateway.incarnation()) {
                    maintenance.incarnations.push(*gateway);
                }
            }
        }
        leader.record_timestamp(now, self.clock.last(), self.options.gc_age);
        if let Some(retention_limit) = retention_limit {
            let oldest_open = leader.gateways.values().filter_map(|info| info.oldest_snapshot).min();
            let age_limit = leader.last_timestamp.max(self.clock.last()).minus(self.options.gc_age);
            // If a clock that ran far ahead has pushed timestamps into the future, they barely advance afterwards. A
            // timestamp's age is then known only from the samples in `timestamp_history`.
            let age_limit = leader
                .timestamp_history
                .front()
                .filter(|(at, _)| now >= *at + self.options.gc_age)
                .map_or(age_limit, |(_, at)| age_limit.max(*at));
            let threshold = oldest_open.map_or(age_limit, |open| open.min(age_limit));
            if threshold > gc_threshold {
                leader.gc_advanced_at = now;
            }
            if threshold.min(retention_limit) > gc_threshold {
                maintenance.gc_threshold = threshold.min(retention_limit);
            }
        }
        if maintenance == Maintenance::default() && !leader.may_have_lost_proposal(now) {
            return;
        }
        // The timestamp is above the new threshold, so all snapshots issued after this command are too.
        let at = leader.assign_timestamp(&self.clock, Timestamp::ZERO);
        if !(maintenance.watermarks.is_empty() && maintenance.incarnations.is_empty()) {
            leader.watermarks_logged_at = now;
        }
        // The reply is not needed. If the proposal is lost, a later tick repeats it.
        drop(leader.propose(log, at, Command::Maintenance(maintenance), None));
    }

    fn propose_level(&self, state: &mut State, log: &Arc<dyn ReplicaLog>, now: Duration) {
        let level = self.target_level.load(Ordering::Acquire);
        let current = state.level;
        let Some(leader) = &mut state.leader else { return };
        if level <= current || leader.level_proposed_at.is_some_and(|at| now < at + self.options.watermark_interval) {
            return;
        }
        leader.level_proposed_at = Some(now);
        // If the proposal is lost, a later tick repeats it.
        drop(leader.propose_now(log, &self.clock, Command::RaiseLevel { level }));
    }

    /// Proposes one chunk of the backlog at a time, so that no commit queues behind more than one chunk. Chunks are
    /// larger if the backlog grows or the set is idle.
    fn propose_install(&self, state: &mut State, log: &Arc<dyn ReplicaLog>, now: Duration) {
        let Some(leader) = &mut state.leader else { return };
        leader.install_pacing.observe(now, state.ended_count);
        let Some(backlog) = self.store.backlog() else { return };
        if backlog.len() == 1 && now < state.backlog_grew_at + self.options.install_delay {
            return;
        }
        let pace = self.install_pace.load(Ordering::Relaxed).max(INSTALL_WRITES_MIN);
        let size = leader.install_pacing.next_chunk(now, leader.last_used, backlog.len());
        let writes = pace.saturating_mul(size as u32).min(self.options.install_writes);
        // Installing a transaction keeps the versions that it overwrites, which takes disk space. If disk space is low,
        // the transaction stays in the backlog until no reader can need those versions.
        let is_low_on_disk = self.is_low_on_disk.load(Ordering::Relaxed);
        let next = backlog.iter().find(|(_, entry)| {
            !is_low_on_disk || entry.needs_no_history(state.ledger.readable_from(state.gc_threshold))
        });
        if let Some((&txn, _)) = next.filter(|_| writes > 0 && !leader.in_flight.contains_key(&leader.install_proposal))
        {
            let at = leader.assign_timestamp(&self.clock, Timestamp::ZERO);
            leader.install_proposal = at;
            // If the proposal is lost, a later tick repeats it.
            drop(leader.propose(log, at, Command::Install { txn, writes }, None));
        }
    }

    /// Records how long a chunk took, including any time that the CPU spent on other work.
    pub(super) fn record_install_pace(&self, writes: usize, took: Duration) {
        let pace = INSTALL_TIME.as_micros() * writes as u128 / took.as_micros().max(1);
        self.install_pace.store(u32::try_from(pace).unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    /// The prepared transactions whose outcome is overdue.
    fn in_doubt(&self, state: &State, now: Duration) -> Vec<TxnId> {
        let Some(leader) = &state.leader else { return Vec::new() };
        let waited = |since: Duration| now.saturating_sub(since.max(leader.since));
        let in_doubt = state.prepared.iter().filter(|(txn, prepared)| {
            let is_dead = state.is_gateway_dead(txn.gateway());
            (is_dead || waited(prepared.since) >= self.options.in_doubt_timeout)
                && leader.resolving.get(txn).is_none_or(|retry| now >= *retry)
        });
        in_doubt.map(|(txn, _)| *txn).collect()
    }
}
