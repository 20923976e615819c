//! The damage state of an element's store, and the log position from which the element continues without that store.
//!
//! A store is *suspect* once a scrub or a sweep has found a bad block, and stays in use. It has *failed* once it must
//! not be used any more, which is permanent for the open element. The marker file `DAMAGED` records a failure for the
//! next start.
//!
//! The file `POSITION` holds a CRC-32 and the Raft state of the last flush. It is written before the log is purged, so
//! the log continues it. An element whose store cannot even be opened starts its Raft group from there.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_files::replace_file;
use quorate_management::model::{DAMAGED, PARTLY_UNREADABLE};
use tokio_util::sync::CancellationToken;

pub(super) const MARKER: &str = "DAMAGED";
const POSITION: &str = "POSITION";

pub(crate) struct Damage {
    directory: PathBuf,
    suspicion: OnceLock<String>,
    failure: OnceLock<String>,
    has_failed: CancellationToken,
    /// The Raft state of the last entries that were skipped after the failure.
    skipped: Mutex<Option<Bytes>>,
    /// The feature level allows `POSITION`.
    saves_position: AtomicBool,
    /// The Raft state that this element has written to `POSITION`. Locked while the file is replaced.
    saved: Mutex<Option<Bytes>>,
}

impl Damage {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            suspicion: OnceLock::new(),
            failure: OnceLock::new(),
            has_failed: CancellationToken::new(),
            skipped: Mutex::default(),
            saves_position: AtomicBool::new(false),
            saved: Mutex::default(),
        }
    }

    pub(super) fn suspect(&self, cause: &dyn std::fmt::Display) {
        self.suspicion.get_or_init(|| cause.to_string());
    }

    pub(crate) fn suspicion(&self) -> Option<&str> {
        self.suspicion.get().map(String::as_str)
    }

    /// Takes the store out of use. May be called under any lock of the store.
    pub(super) fn fail(&self, cause: &dyn std::fmt::Display) {
        if self.failure.set(cause.to_string()).is_err() {
            return;
        }
        // Without the marker, the next start finds the same damage again.
        if let Err(error) = replace_file(&self.directory.join(MARKER), format!("{cause}\n").as_bytes()) {
            tracing::warn!(error = format!("{error:#}"), "cannot write the marker file for the damage");
        }
        self.has_failed.cancel();
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    pub(crate) async fn await_failure(&self) {
        self.has_failed.cancelled().await;
    }

    /// The element's message for management, if there is damage.
    pub(crate) fn message(&self) -> Option<String> {
        let failure = self.failure().map(|cause| format!("{DAMAGED}{cause}"));
        failure.or_else(|| self.suspicion().map(|cause| format!("{PARTLY_UNREADABLE}{cause}")))
    }

    pub(super) fn skip_to(&self, raft_state: Bytes) {
        *self.skipped.lock() = Some(raft_state);
    }

    pub(super) fn skipped(&self) -> Option<Bytes> {
        self.skipped.lock().clone()
    }

    pub(crate) fn allow_saving_position(&self) {
        self.saves_position.store(true, Ordering::Relaxed);
    }

    /// Returns whether `POSITION` durably holds this state now.
    pub(super) fn save_position(&self, raft_state: &Bytes) -> bool {
        let mut saved = self.saved.lock();
        if self.saves_position.load(Ordering::Relaxed) && saved.as_ref() != Some(raft_state) {
            let contents = [&crc32fast::hash(raft_state).to_be_bytes()[..], raft_state].concat();
            match replace_file(&self.directory.join(POSITION), &contents) {
                Ok(()) => *saved = Some(raft_state.clone()),
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "cannot save the log position of an element")
                }
            }
        }
        saved.as_ref() == Some(raft_state)
    }

    /// Continues from `POSITION`. Without an intact file the group starts only if it has its whole log.
    pub(super) fn load_position(&self) {
        let contents = Bytes::from(std::fs::read(self.directory.join(POSITION)).unwrap_or_default());
        if let Some((checksum, raft_state)) = contents.split_first_chunk()
            && u32::from_be_bytes(*checksum) == crc32fast::hash(raft_state)
            && !raft_state.is_empty()
        {
            self.skip_to(contents.slice_ref(raft_state));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_is_saved_only_if_allowed_and_loaded_only_if_intact() {
        let (folder, state) = (tempfile::tempdir().unwrap(), Bytes::from_static(b"state"));
        let loaded = || {
            let damage = Damage::new(folder.path());
            damage.load_position();
            damage.skipped()
        };
        let damage = Damage::new(folder.path());
        assert_eq!((damage.save_position(&state), loaded()), (false, None));
        damage.allow_saving_position();
        assert_eq!((damage.save_position(&state), loaded()), (true, Some(state)));
        let mut bytes = std::fs::read(folder.path().join(POSITION)).unwrap();
        bytes[5] ^= 1;
        std::fs::write(folder.path().join(POSITION), bytes).unwrap();
        assert_eq!(loaded(), None);
    }
}
