//! The counters of temporary sequences. They live in the session, and like stored counters are never rolled back.

use super::{Known, Numbers};
use crate::catalog::temporary::{IDS, Overlay};
use crate::catalog::{Object, Sequence, Steps};
use crate::error::{Error, SqlState};

impl Known {
    pub(super) fn temporary_position(&self, sequence: &Sequence) -> (i64, bool) {
        self.temporary.get(&sequence.counter).copied().unwrap_or(sequence.first)
    }

    /// `nextval`. Errors: 2200H.
    pub(super) fn next_temporary(&mut self, sequence: &Sequence) -> Result<i64, Error> {
        let Steps { increment, min, max, cycle, .. } = sequence.steps;
        let (beginning, end, word) = if increment > 0 { (min, max, "maximum") } else { (max, min, "minimum") };
        let (last, called) = self.temporary_position(sequence);
        let next = last.checked_add(if called { increment } else { 0 }).filter(|next| (min..=max).contains(next));
        let next = next.or(cycle.then_some(beginning)).ok_or_else(|| {
            let message = format!("nextval: reached {word} value of sequence \"{}\" ({end})", sequence.name);
            Error::new(SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message)
        })?;
        self.temporary.insert(sequence.counter, (next, true));
        self.current.insert(sequence.id, next);
        self.last = Some(sequence.id);
        Ok(next)
    }
}

impl Numbers {
    /// Between transactions: forgets the temporary sequences that no longer exist.
    pub(crate) fn retain_temporary(&self, objects: &Overlay) {
        let mut known = self.known();
        if known.temporary.is_empty() {
            return;
        }
        let counter = |object: &Object| if let Object::Sequence(own) = object { Some(own.counter) } else { None };
        let live: std::collections::HashSet<u128> = objects.values().filter_map(counter).collect();
        known.temporary.retain(|counter, _| live.contains(counter));
        known.current.retain(|id, _| !IDS.contains(id) || objects.contains_key(id));
    }
}
