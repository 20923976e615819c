//! Reads the versions that a commit replaces, for the leader to log with it (rule 35, replaced versions).
//!
//! The versions are read without the mutex, and logged only if no key was committed since or lies among staged writes.
//! Validation refuses a write while another write to its key is prepared or in flight, so the versions are still the
//! newest when the commit is applied.

use bytes::Bytes;
use quorate_levels::Feature;

use super::ReplicaSet;
use super::read::leader;
use super::state::State;
use crate::clock::Timestamp;
use crate::protocol::{Failure, Write};
use crate::store::replaced::ReplacedVersions;

/// Versions that were read when the log was applied at least up to the timestamp `as_of`.
#[derive(Debug)]
pub(super) struct ReadVersions {
    pub(super) as_of: Timestamp,
    pub(super) versions: ReplacedVersions,
}

impl ReplicaSet {
    pub(super) fn read_replaced_versions(&self, writes: &[Write]) -> Result<Option<ReadVersions>, Failure> {
        let (level, as_of) = {
            let state = self.state.lock();
            (state.level, state.max_timestamp)
        };
        if level < Feature::ReplacedVersions.level() {
            return Ok(None);
        }
        let versions = self.store.replaced_versions(writes).map_err(|error| self.fatal(error))?;
        Ok(versions.map(|versions| ReadVersions { as_of, versions }))
    }

    /// The encoded versions, unless one may be outdated. Must be called under the mutex that has validated `writes`.
    pub(super) fn versions_to_log(&self, state: &mut State, read: &ReadVersions, writes: &[Write]) -> Option<Bytes> {
        // A discard removes rows without intents, and is not among the recent commits.
        if leader(state).discard_proposal > read.as_of {
            return None;
        }
        // Apply stores the outcome of staged writes before it publishes it. In between, validation does not find them.
        let is_staged = |key: &Bytes| state.staged.values().any(|staged| staged.first <= *key && *key <= staged.last);
        if !state.staged.is_empty() && writes.iter().any(|write| is_staged(&write.key)) {
            return None;
        }
        let is_current = state.are_unchanged_since(writes.iter().map(|write| &write.key), read.as_of);
        (is_current || self.options.faults.log_outdated_versions).then(|| read.versions.encoded.clone())
    }
}
