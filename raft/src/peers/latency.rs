//! The round-trip times of the pings on the consensus connections, which show whether this host is the slow one.
//!
//! They include the time for which either side waits for a CPU, but no disk. Pings that may have waited behind a long
//! message are not noted, so that a bulk load does not depose its own leader.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::InstanceId;

/// A peer's latency is the shortest of so many successive round trips, so that a single stall does not count.
const SAMPLES: usize = 3;
/// Without a sample for so long, a peer is silent or busy, and says nothing about latency.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(3);
/// A host counts as slow for this long after the last sign, so that leaderships do not go back and forth.
const MEMORY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Latencies(Mutex<State>);

#[derive(Default)]
struct State {
    /// When each peer's last sample ended, and its samples.
    peers: HashMap<InstanceId, (Instant, [Duration; SAMPLES])>,
    slow_at: Option<Instant>,
}

impl Latencies {
    /// The pong has arrived for a ping that was `sent` then.
    pub(super) fn note(&self, peer: InstanceId, sent: Instant) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let (ended, samples) = state.peers.entry(peer).or_insert((sent, [Duration::ZERO; SAMPLES]));
        if sent >= *ended {
            samples.rotate_right(1);
            (*ended, samples[0]) = (now, now - sent);
        }
    }

    /// Whether most peers were lately at least `limit` away. With only one, the cause could be on either side.
    pub(super) fn most_exceed(&self, limit: Duration) -> bool {
        let State { peers, slow_at } = &mut *self.0.lock();
        peers.retain(|_, (ended, _)| ended.elapsed() < SAMPLE_AGE_MAX);
        let slow = peers.values().filter(|(_, samples)| samples.iter().all(|sample| *sample >= limit)).count();
        if slow >= 2 && 2 * slow > peers.len() {
            *slow_at = Some(Instant::now());
        }
        slow_at.is_some_and(|at| at.elapsed() < MEMORY)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(150);

    /// Whether the host is slow after each round, in which the first peers answer after so many milliseconds.
    async fn verdicts(latencies: &Latencies, rounds: &[&[u64]]) -> Vec<bool> {
        let mut verdicts = Vec::new();
        for times in rounds {
            advance(Duration::from_millis(600)).await;
            (1..).zip(*times).for_each(|(peer, ms)| latencies.note(peer, Instant::now() - Duration::from_millis(*ms)));
            verdicts.push(latencies.most_exceed(LIMIT));
        }
        verdicts
    }

    #[tokio::test(start_paused = true)]
    async fn only_lasting_delays_to_most_peers_count() {
        let latencies = Latencies::default();
        assert_eq!(verdicts(&latencies, &[&[500, 1][..]; 4]).await, [false; 4]);
        assert_eq!(verdicts(&latencies, &[&[500, 150][..]; 3]).await, [false, false, true]);
        assert_eq!(verdicts(&latencies, &[&[1, 1]]).await, [true]);
        advance(MEMORY).await;
        assert_eq!(verdicts(&latencies, &[&[500, 500, 1, 1][..]; 4]).await, [false; 4], "half are not most");
    }

    #[tokio::test(start_paused = true)]
    async fn the_pongs_after_one_stall_are_one_sample() {
        let latencies = Latencies::default();
        advance(MEMORY).await;
        for ms in [1350, 750, 150] {
            [1, 2].into_iter().for_each(|peer| latencies.note(peer, Instant::now() - Duration::from_millis(ms)));
        }
        assert!(!latencies.most_exceed(LIMIT));
    }
}
