//! The load of this instance during the last hour. It is kept only in memory; Prometheus stores longer histories.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_gateway::Gateway;
use quorate_gateway::metrics::BOUNDS;
use quorate_management::Millis;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::instance::metrics::{cpu_seconds, process_status_bytes};
use crate::management::group::now_ms;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const SAMPLES_MAX: usize = 720;

/// The load of a few seconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Sample {
    at_ms: Millis,
    /// Requests per second; `errors` is a rate too.
    requests: f32,
    errors: f32,
    /// `None` without requests.
    p99_ms: Option<f32>,
    /// CPU usage in cores.
    #[serde(rename = "processor")]
    cpu: f32,
    /// Resident bytes.
    memory: u64,
    sessions: usize,
}

/// The counters at one moment.
struct Counters {
    at: Instant,
    latency_buckets: Vec<u64>,
    errors: u64,
    cpu_seconds: f64,
}

impl Counters {
    fn now(gateway: &Gateway) -> Counters {
        let (metrics, processor) = (gateway.metrics(), cpu_seconds().unwrap_or(0.0));
        Counters {
            at: Instant::now(),
            latency_buckets: metrics.requests().0,
            errors: metrics.errors().values().sum(),
            cpu_seconds: processor,
        }
    }

    fn since(&self, before: &Counters, gateway: &Gateway) -> Sample {
        let seconds = (self.at - before.at).as_secs_f64().max(0.001);
        let by_time: Vec<u64> = self
            .latency_buckets
            .iter()
            .zip(&before.latency_buckets)
            .map(|(now, before)| now.saturating_sub(*before))
            .collect();
        Sample {
            at_ms: now_ms(),
            requests: (by_time.iter().sum::<u64>() as f64 / seconds) as f32,
            errors: (self.errors.saturating_sub(before.errors) as f64 / seconds) as f32,
            p99_ms: p99_ms(&by_time),
            cpu: ((self.cpu_seconds - before.cpu_seconds) / seconds) as f32,
            memory: process_status_bytes("VmRSS:").unwrap_or(0),
            sessions: gateway.connection_count(),
        }
    }
}

/// Computes the percentile as Prometheus does, assuming that requests are spread evenly within a bucket.
fn p99_ms(by_time: &[u64]) -> Option<f32> {
    let mut left = by_time.iter().sum::<u64>() as f32 * 0.99;
    for (n, count) in by_time.iter().map(|count| *count as f32).enumerate().filter(|(_, count)| *count > 0.0) {
        if left <= count {
            let lower = n.checked_sub(1).map_or(0, |before| BOUNDS[before]) as f32;
            return Some((lower + (BOUNDS.get(n).map_or(lower, |upper| *upper as f32) - lower) * left / count) / 1e3);
        }
        left -= count;
    }
    None
}

pub(super) struct History {
    /// The counters at the last two samples, the older first.
    counters: Mutex<[Counters; 2]>,
    samples: Mutex<VecDeque<Sample>>,
}

impl History {
    pub(super) fn new(gateway: &Gateway) -> History {
        History { counters: Mutex::new([Counters::now(gateway), Counters::now(gateway)]), samples: Mutex::default() }
    }

    pub(super) fn take_sample(&self, gateway: &Gateway) {
        let (mut counted, mut samples) = (self.counters.lock(), self.samples.lock());
        counted.swap(0, 1);
        counted[1] = Counters::now(gateway);
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(counted[1].since(&counted[0], gateway));
    }

    /// The load of the last five to ten seconds.
    pub(super) fn now(&self, gateway: &Gateway) -> Sample {
        Counters::now(gateway).since(&self.counters.lock()[0], gateway)
    }

    /// All samples, oldest first.
    pub(super) fn all(&self) -> Vec<Sample> {
        self.samples.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p99_is_interpolated_between_bucket_bounds() {
        assert_eq!(p99_ms(&[0; 13]), None);
        assert_eq!(p99_ms(&[98, 0, 0, 2]), Some(0.75));
        assert_eq!(p99_ms(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]), Some(10_000.0));
    }
}
