//! The settings while a statement runs. The statement and all statements nested in it change one copy, which the
//! session takes over after success. A failure or a retry drops the copy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::{Mark, Settings, SettingsSnapshot};
use crate::error::{Error, SqlState};

/// The settings of one top-level statement.
#[derive(Debug)]
pub struct SharedSettings {
    mark: Mutex<Mark>,
    /// The statement has changed them at some time.
    is_changed: AtomicBool,
    /// The session has not taken the last change over.
    is_unsaved: AtomicBool,
}

/// The settings before and after the SET clauses of a routine were applied.
#[derive(Debug)]
pub struct AppliedClauses {
    /// Before.
    pub outer: Mark,
    /// After.
    pub inner: Mark,
}

impl SharedSettings {
    /// A copy of the session's settings.
    pub fn new(mark: Mark) -> SharedSettings {
        SharedSettings {
            mark: Mutex::new(mark),
            is_changed: AtomicBool::new(false),
            is_unsaved: AtomicBool::new(false),
        }
    }

    /// The present settings; `None` if the statement has changed none.
    pub fn changed_snapshot(&self) -> Option<SettingsSnapshot> {
        self.is_changed.load(Ordering::Relaxed).then(|| SettingsSnapshot(self.mark.lock().current.clone()))
    }

    /// The present state, for [`SharedSettings::restore`].
    pub fn mark(&self) -> Mark {
        self.mark.lock().clone()
    }

    /// Rolls back the changes since a mark.
    pub fn restore(&self, mark: Mark) {
        if self.is_changed.load(Ordering::Relaxed) {
            self.store(mark);
        }
    }

    fn store(&self, mark: Mark) {
        *self.mark.lock() = mark;
        self.is_changed.store(true, Ordering::Relaxed);
        self.is_unsaved.store(true, Ordering::Relaxed);
    }

    /// Makes a change, if `admit` accepts the settings before and after it. Returns the latter.
    ///
    /// # Errors
    /// Errors of either closure; 25001 for a change of the transaction's characteristics that comes too late.
    pub fn change(
        &self,
        change: impl FnOnce(&mut Settings) -> Result<(), Error>,
        admit: impl FnOnce(&SettingsSnapshot, &SettingsSnapshot) -> Result<(), Error>,
    ) -> Result<SettingsSnapshot, Error> {
        let Mark { initial, pending, current } = self.mark();
        let (before, committed, told_of) = (SettingsSnapshot(current.clone()), pending.clone(), current.clone());
        let mut settings = Settings {
            initial,
            committed,
            pending,
            current,
            last_reported: BTreeMap::new(),
            last_reported_values: told_of,
        };
        // New defaults apply from the next transaction on.
        let modes = settings.modes();
        settings.set_modes(modes);
        change(&mut settings)?;
        let after = settings.snapshot();
        let too_late = |message| Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
        if after.isolation() != before.isolation() {
            return too_late("SET TRANSACTION ISOLATION LEVEL must be called before any query");
        }
        if before.read_only() && !after.read_only() {
            return too_late("transaction read-write mode must be set before any query");
        }
        admit(&before, &after)?;
        self.store(settings.mark());
        Ok(after)
    }

    /// Restores the settings that a routine's SET clauses name. A plain SET inside the routine outlasts it.
    pub fn revert_clauses<'n>(&self, applied: AppliedClauses, names: impl Iterator<Item = &'n str>) {
        let (AppliedClauses { outer, inner }, mut now) = (applied, self.mark());
        if Arc::ptr_eq(&now.current, &inner.current) {
            return self.store(outer);
        }
        let values = Arc::make_mut(&mut now.current);
        for name in names.filter(|name| now.pending.texts.get(*name) == outer.pending.texts.get(*name)) {
            let restored = match outer.current.texts.get(name) {
                Some(text) => values.set(name, text),
                None => values.reset(name, &outer.current),
            };
            debug_assert!(restored.is_ok(), "the value was accepted before");
        }
        self.store(now);
    }

    /// The settings for the session to take over, if they have changed since the last call.
    pub fn take_unsaved(&self) -> Option<Mark> {
        self.is_unsaved.load(Ordering::Relaxed).then(|| {
            self.is_unsaved.store(false, Ordering::Relaxed);
            self.mark()
        })
    }

    /// Before a suspended statement continues: other statements may have changed the session's settings.
    pub fn rebase(&self, mark: Mark) {
        *self.mark.lock() = mark;
    }
}

impl SharedSettings {
    /// Ends the effect of SET LOCAL, when a routine commits. The characteristics of the transaction stay.
    pub fn commit(&self) {
        let Mark { initial, pending, current } = self.mark();
        let (committed, told_of) = (pending.clone(), current.clone());
        let mut settings = Settings {
            initial,
            committed,
            pending,
            current,
            last_reported: BTreeMap::new(),
            last_reported_values: told_of,
        };
        let modes = settings.modes();
        settings.end_transaction(true);
        settings.set_modes(modes);
        self.store(settings.mark());
    }
}
