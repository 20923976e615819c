//! Tracks the round-trip times of pings on the consensus connections, to detect that this host is slow.
//!
//! A round trip includes waiting for a CPU on either side, but not for a disk. The time that a ping may have queued
//! behind other messages is deducted, so that a bulk load does not depose its own leader.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::InstanceId;

/// A peer's latency is the minimum of this many consecutive round trips, so that a single stall does not count.
const SAMPLES: usize = 3;
/// A peer's samples are ignored once the newest is older than this.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(3);
/// A host still counts as slow for this long after it was last found slow, so that leaderships do not move back and
/// forth.
const SLOW_HOLD_TIME: Duration = Duration::from_secs(10);
/// Shorter round trips are not slow, however short the heartbeat interval is. A busy machine can cause them.
const SLOW_THRESHOLD_MIN: Duration = Duration::from_millis(150);
/// The assumed minimum rate at which a healthy link carries the messages ahead of a ping.
const BYTES_PER_SECOND: f64 = 2e6;

#[derive(Default)]
pub(super) struct Latencies(Mutex<State>);

#[derive(Default)]
struct State {
    /// When each peer's last sample ended, and its samples.
    peers: HashMap<InstanceId, (Instant, [Duration; SAMPLES])>,
    last_slow_at: Option<Instant>,
    heartbeat: Duration,
}

impl Latencies {
    /// Sets the heartbeat interval. A round trip that takes at least this long is slow.
    pub(super) fn set_heartbeat(&self, interval: Duration) {
        self.0.lock().heartbeat = interval;
    }

    /// Records the pong for a ping that was sent at `sent`, behind at most `bytes_ahead` bytes of other messages.
    pub(super) fn note(&self, peer: InstanceId, sent: Instant, bytes_ahead: usize) {
        let allowance = Duration::from_secs_f64(bytes_ahead as f64 / BYTES_PER_SECOND);
        let (mut state, now) = (self.0.lock(), Instant::now());
        let (sampled_at, samples) = state.peers.entry(peer).or_insert((sent, [Duration::ZERO; SAMPLES]));
        if sent >= *sampled_at {
            samples.rotate_right(1);
            (*sampled_at, samples[0]) = (now, (now - sent).saturating_sub(allowance));
        }
    }

    /// Whether one of the last round trips to a peer was slow, or none has completed recently.
    pub(super) fn has_lagged(&self, peer: InstanceId) -> bool {
        let state = self.0.lock();
        let limit = state.heartbeat.max(SLOW_THRESHOLD_MIN);
        state.peers.get(&peer).is_some_and(|(sampled_at, samples)| {
            sampled_at.elapsed() >= SAMPLE_AGE_MAX || samples.iter().any(|sample| *sample >= limit)
        })
    }

    /// Whether the round trips to most peers were recently slow. One slow peer is not enough, because the fault could
    /// be with that peer instead of this host.
    pub(super) fn are_most_slow(&self) -> bool {
        let State { peers, last_slow_at, heartbeat } = &mut *self.0.lock();
        let limit = SLOW_THRESHOLD_MIN.max(*heartbeat);
        let recent = || peers.values().filter(|(sampled_at, _)| sampled_at.elapsed() < SAMPLE_AGE_MAX);
        let slow = recent().filter(|(_, samples)| samples.iter().all(|sample| *sample >= limit)).count();
        if slow >= 2 && 2 * slow > recent().count() {
            *last_slow_at = Some(Instant::now());
        }
        last_slow_at.is_some_and(|at| at.elapsed() < SLOW_HOLD_TIME)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn ago(ms: u64) -> Instant {
        Instant::now() - Duration::from_millis(ms)
    }

    /// Returns whether the host is slow after each round. A round lists the round-trip times of peers 1, 2, … in
    /// milliseconds.
    async fn slow_after_each_round(latencies: &Latencies, rounds: &[&[u64]]) -> Vec<bool> {
        let mut results = Vec::new();
        for times in rounds {
            advance(Duration::from_millis(600)).await;
            (1..).zip(*times).for_each(|(peer, ms)| latencies.note(peer, ago(*ms), 0));
            results.push(latencies.are_most_slow());
        }
        results
    }

    #[tokio::test(start_paused = true)]
    async fn only_lasting_delays_to_most_peers_count() {
        let latencies = Latencies::default();
        assert_eq!(slow_after_each_round(&latencies, &[&[500, 1][..]; 4]).await, [false; 4]);
        assert_eq!(slow_after_each_round(&latencies, &[&[500, 150][..]; 3]).await, [false, false, true]);
        assert_eq!(slow_after_each_round(&latencies, &[&[1, 1]]).await, [true]);
        advance(SLOW_HOLD_TIME).await;
        assert_eq!(
            slow_after_each_round(&latencies, &[&[500, 500, 1, 1][..]; 4]).await,
            [false; 4],
            "half of the peers are not a majority"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_ping_is_not_slow_behind_a_bulk_load_or_within_the_heartbeat_interval() {
        let latencies = Latencies::default();
        advance(SLOW_HOLD_TIME).await;
        latencies.note(1, ago(500), 1 << 20);
        latencies.note(2, ago(500), 80 << 10);
        assert_eq!([1, 2, 3].map(|peer| latencies.has_lagged(peer)), [false, true, false]);
        latencies.set_heartbeat(Duration::from_millis(500));
        assert!(!latencies.has_lagged(2));
    }

    #[tokio::test(start_paused = true)]
    async fn pongs_after_one_stall_count_as_one_sample() {
        let latencies = Latencies::default();
        advance(SLOW_HOLD_TIME).await;
        for ms in [1350, 750, 150] {
            [1, 2].into_iter().for_each(|peer| latencies.note(peer, ago(ms), 0));
        }
        assert!(!latencies.are_most_slow());
    }
}
