//! The round-trip times of the pings on the consensus connections, which show whether this host is the slow one.
//!
//! They include the time for which either side waits for a CPU, but no disk.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::InstanceId;

/// A peer's latency is the shortest of so many round trips, so that a single stall does not count.
const SAMPLES: usize = 3;
/// A peer whose last ping came back longer ago is silent, and says nothing about latency.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Latencies(Mutex<HashMap<InstanceId, (Instant, [Duration; SAMPLES])>>);

impl Latencies {
    pub(super) fn note(&self, peer: InstanceId, round_trip: Duration) {
        let (mut peers, now) = (self.0.lock(), Instant::now());
        let (at, samples) = peers.entry(peer).or_insert((now, [Duration::ZERO; SAMPLES]));
        samples.rotate_right(1);
        (*at, samples[0]) = (now, round_trip);
    }

    /// Whether most peers are at least `limit` away. With only one, the cause could be on either side.
    pub(super) fn most_exceed(&self, limit: Duration) -> bool {
        let mut peers = self.0.lock();
        peers.retain(|_, (at, _)| at.elapsed() < SAMPLE_AGE_MAX);
        let slow = peers.values().filter(|(_, samples)| samples.iter().all(|sample| *sample >= limit)).count();
        slow >= 2 && 2 * slow > peers.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_lasting_delays_to_most_peers_count() {
        let (latencies, limit) = (Latencies::default(), Duration::from_millis(150));
        let round = |times: &[u64]| {
            (1..).zip(times).for_each(|(peer, ms)| latencies.note(peer, Duration::from_millis(*ms)));
            latencies.most_exceed(limit)
        };
        assert_eq!([[900, 1]; 4].map(|times| round(&times)), [false; 4]);
        assert_eq!([[900, 150]; 3].map(|times| round(&times)), [false, false, true]);
        assert!(!round(&[900, 150, 1, 1]), "half are not most");
        tokio::time::advance(SAMPLE_AGE_MAX).await;
        assert!(!latencies.most_exceed(limit));
    }
}
