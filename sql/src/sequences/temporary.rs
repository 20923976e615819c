//! The counters of temporary sequences. They live in the session, and like stored counters are never rolled back.

use super::{SequenceState, SessionSequences};
use crate::catalog::temporary::{IDS, Overlay};
use crate::catalog::{Object, Sequence, SequenceParams};
use crate::error::{Error, SqlState};

impl SequenceState {
    pub(super) fn temporary_position(&self, sequence: &Sequence) -> (i64, bool) {
        self.temporary.get(&sequence.counter).copied().unwrap_or(sequence.first)
    }

    /// `nextval`. Errors: 2200H.
    pub(super) fn next_temporary(&mut self, sequence: &Sequence) -> Result<i64, Error> {
        let SequenceParams { increment, min, max, cycle, .. } = sequence.params;
        let (beginning, end, limit) = if increment > 0 { (min, max, "maximum") } else { (max, min, "minimum") };
        let (last, called) = self.temporary_position(sequence);
        let next = last.checked_add(if called { increment } else { 0 }).filter(|next| (min..=max).contains(next));
        let next = next.or(cycle.then_some(beginning)).ok_or_else(|| {
            let message = format!("nextval: reached {limit} value of sequence \"{}\" ({end})", sequence.name);
            Error::new(SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message)
        })?;
        self.temporary.insert(sequence.counter, (next, true));
        self.current.insert(sequence.id, next);
        self.last = Some(sequence.id);
        Ok(next)
    }
}

impl SessionSequences {
    /// Between transactions: forgets the temporary sequences that no longer exist.
    pub(crate) fn retain_temporary(&self, objects: &Overlay) {
        let mut state = self.state();
        if state.temporary.is_empty() {
            return;
        }
        let counter = |object: &Object| if let Object::Sequence(own) = object { Some(own.counter) } else { None };
        let live: std::collections::HashSet<u128> = objects.values().filter_map(counter).collect();
        state.temporary.retain(|counter, _| live.contains(counter));
        state.current.retain(|id, _| !IDS.contains(id) || objects.contains_key(id));
    }
}
