//! Detects the instance that sends most of a replica set's load. A leader on that instance needs no messages for locks
//! and commits, and shares Raft messages and fsyncs with the other sets that it leads.
//!
//! The result changes only after several consistent seconds, with hysteresis, so that leadership does not flap. A wrong
//! result costs only speed.

use std::collections::BTreeMap;

use quorate_raft::InstanceId;

/// Requests per second below which a transfer saves too little, and no conclusion is drawn.
const BUSY: u64 = 200;
/// The percentage of requests that an instance needs to become the source, and to remain it.
const SHARE_TO_GAIN: u64 = 90;
const SHARE_TO_KEEP: u64 = 60;
/// The number of consecutive busy seconds that must agree.
const AGREEING: u32 = 5;
/// The number of consecutive quiet seconds after which the state is reset.
const QUIET_MAX: u32 = 60;

/// Request counts by the instance of the sending gateway.
pub(crate) type Requests = BTreeMap<InstanceId, u64>;

/// A leader's observations during one term.
#[derive(Default)]
pub(crate) struct Affinity {
    source: Option<InstanceId>,
    /// The source indicated by the latest busy seconds, and their number.
    trend: (Option<InstanceId>, u32),
    quiet: u32,
}

impl Affinity {
    /// The instance that nearly all load comes from.
    pub(crate) fn source(&self) -> Option<InstanceId> {
        self.source
    }

    /// Records about one second of requests to a leader on the instance `own`.
    pub(crate) fn observe(&mut self, own: InstanceId, requests: &Requests) {
        let all: u64 = requests.values().sum();
        if all < BUSY {
            self.quiet += 1;
            if self.quiet >= QUIET_MAX {
                *self = Self::default();
            }
            return;
        }
        let share = |instance| if self.source == Some(instance) { SHARE_TO_KEEP } else { SHARE_TO_GAIN };
        let candidate =
            requests.iter().find(|(from, count)| **count * 100 >= all * share(**from)).map(|(from, _)| *from);
        let agreeing = if self.trend.0 == candidate { self.trend.1.saturating_add(1) } else { 1 };
        (self.trend, self.quiet) = ((candidate, agreeing), 0);
        // Staying costs nothing, and a leader that has just followed the load lacks its predecessor's observations.
        if agreeing >= AGREEING || candidate == Some(own) {
            self.source = candidate;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The source for a leader on instance 1, after periods with the given request rates from instances 1 to 3.
    fn source_after(stretches: &[(u32, [u64; 3])]) -> Option<InstanceId> {
        let mut affinity = Affinity::default();
        for (seconds, counts) in stretches {
            (0..*seconds).for_each(|_| affinity.observe(1, &(1..).zip(*counts).collect()));
        }
        affinity.source()
    }

    #[test]
    fn only_sustained_load_from_one_instance_moves_the_leader() {
        assert_eq!(source_after(&[(5, [20, 950, 30])]), Some(2));
        assert_eq!(source_after(&[(3, [0, 900, 0]), (10, [0; 3]), (2, [0, 900, 0])]), Some(2));
        assert_eq!(source_after(&[(4, [0, 900, 0])]), None, "too short");
        assert_eq!(source_after(&[(50, [0, 150, 0])]), None, "too light");
        assert_eq!(source_after(&[(50, [100, 800, 100])]), None, "too mixed");
        assert_eq!(source_after(&[(4, [0, 900, 0]), (4, [0, 0, 900])].repeat(9)), None, "too restless");
    }

    #[test]
    fn a_leader_stays_with_its_load_until_that_is_spread_or_long_gone() {
        let then = |seconds, counts| source_after(&[(1, [900, 0, 0]), (seconds, counts)]);
        assert_eq!(then(50, [700, 200, 100]), Some(1));
        assert_eq!((then(4, [300; 3]), then(5, [300; 3])), (Some(1), None));
        assert_eq!((then(59, [0; 3]), then(60, [0; 3])), (Some(1), None));
        assert_eq!(then(5, [0, 0, 900]), Some(3));
    }
}
