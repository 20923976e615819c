//! Tracks the *freezes* of one leader: short periods in which writers wait while a snapshot of several sets is taken
//! (rule 17, global read snapshots). `global_snapshot` describes the protocol.
//!
//! Freezes can overlap. When the last one ends, a cooldown gives writers time before the next snapshot starts here.

use std::collections::BTreeMap;
use std::time::Duration;

/// The longest time that is reserved for writers after a freeze.
const COOLDOWN_MAX: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct Freezes {
    last_id: u64,
    /// The expiry time of each freeze, by its id.
    active: BTreeMap<u64, Duration>,
    /// When the set became frozen.
    since: Duration,
    /// Until this time, no global snapshot may freeze this set as its first set.
    cooldown_until: Duration,
}

pub(super) enum FreezeAttempt {
    Frozen(u64),
    /// Another global snapshot is in progress.
    Busy,
    /// Writers run until this time.
    Cooldown(Duration),
}

impl Freezes {
    pub(crate) fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    pub(super) fn begin(&mut self, now: Duration, max: Duration, first: bool) -> FreezeAttempt {
        self.expire(now);
        if first && !self.active.is_empty() {
            return FreezeAttempt::Busy;
        }
        if first && now < self.cooldown_until {
            return FreezeAttempt::Cooldown(self.cooldown_until);
        }
        if self.active.is_empty() {
            self.since = now;
        }
        self.last_id += 1;
        self.active.insert(self.last_id, now + max);
        FreezeAttempt::Frozen(self.last_id)
    }

    /// Whether a writer must wait. Removes expired freezes, so that their snapshots are refused.
    pub(crate) fn is_frozen(&mut self, now: Duration) -> bool {
        self.expire(now);
        !self.active.is_empty()
    }

    /// Ends a freeze, and returns whether it has lasted until now.
    pub(super) fn end(&mut self, freeze_id: u64, now: Duration) -> bool {
        // An expired freeze that is still listed has let no writer through, because a writer's call of `is_frozen`
        // would have removed it.
        let held = self.active.remove(&freeze_id).is_some();
        if held {
            self.start_cooldown(now);
        }
        held
    }

    fn expire(&mut self, now: Duration) {
        if self.active.values().any(|until| *until <= now) {
            self.active.retain(|_, until| *until > now);
            self.start_cooldown(now);
        }
    }

    /// After the last freeze ends, writers run for as long as the set was frozen, up to [`COOLDOWN_MAX`].
    fn start_cooldown(&mut self, now: Duration) {
        if self.active.is_empty() {
            self.cooldown_until = now + now.saturating_sub(self.since).min(COOLDOWN_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: Duration = Duration::from_millis(150);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn frozen(begin: FreezeAttempt) -> u64 {
        match begin {
            FreezeAttempt::Frozen(freeze_id) => freeze_id,
            FreezeAttempt::Cooldown(_) | FreezeAttempt::Busy => panic!("it was to be frozen"),
        }
    }

    #[test]
    fn freeze_cannot_be_ended_twice_or_after_it_expired() {
        let mut freezes = Freezes::default();
        let first = frozen(freezes.begin(ms(1000), MAX, true));
        assert!(freezes.is_frozen(ms(1001)));
        assert!(freezes.end(first, ms(1002)));
        assert!(!freezes.end(first, ms(1002)));
        let second = frozen(freezes.begin(ms(2000), MAX, true));
        assert!(freezes.is_frozen(ms(2149)));
        assert!(!freezes.is_frozen(ms(2150)), "it has lasted too long");
        assert!(!freezes.end(second, ms(2151)));
        let third = frozen(freezes.begin(ms(3000), MAX, true));
        assert!(freezes.end(third, ms(9000)), "no writer has passed it");
    }

    #[test]
    fn freezes_take_turns_with_an_equal_cooldown_for_writers() {
        let mut freezes = Freezes::default();
        let first = frozen(freezes.begin(ms(1000), MAX, true));
        assert!(matches!(freezes.begin(ms(1001), MAX, true), FreezeAttempt::Busy));
        assert!(freezes.end(first, ms(1004)));
        assert!(matches!(freezes.begin(ms(1005), MAX, true), FreezeAttempt::Cooldown(until) if until == ms(1008)));
        // A snapshot that has already frozen its first set skips the cooldown in the other sets.
        let second = frozen(freezes.begin(ms(1005), MAX, false));
        let third = frozen(freezes.begin(ms(1006), MAX, false));
        assert!(freezes.end(second, ms(1007)) && freezes.is_frozen(ms(1007)));
        assert!(freezes.end(third, ms(1100)));
        assert!(matches!(freezes.begin(ms(1119), MAX, true), FreezeAttempt::Cooldown(until) if until == ms(1120)));
        frozen(freezes.begin(ms(1120), MAX, true));
    }
}
