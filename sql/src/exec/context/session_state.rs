//! The state that the statements of a session share. The part that lasts for one transaction is cleared at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use quorate_sql_catalog::row_identifiers::RowIdentifiers;

use super::audit::SessionAudit;
use super::cursor_rows::CursorRows;
use super::deferred::Deferred;
use super::seeded_random::SeededRandom;
use super::{RoutineRunner, RoutineState};
use crate::context::PreparedStatement;
use crate::coordination::{Coordination, Mark};
use crate::exec::spill::{Spool, SpoolSpace};
use crate::scratch::Scratch;
use crate::sequences::SessionSequences;
use crate::temporary::TemporaryStore;

/// The state that persists between the statements of a session.
pub(crate) struct SessionState {
    pub audit: SessionAudit,
    pub sequences: SessionSequences,
    pub coordination: Coordination,
    pub temporary: Arc<TemporaryStore>,
    pub cursor_rows: CursorRows,
    pub routines: RoutineState,
    pub runner: &'static dyn RoutineRunner,
    /// The session's named statements, as routines and `pg_prepared_statements` see them.
    pub prepared: Mutex<BTreeMap<String, PreparedStatement>>,
    /// The result of `pg_export_snapshot()`.
    pub exported_snapshot: Mutex<Option<String>>,
    /// The settings as of the last COMMIT in the running procedure. They stay even if the statement fails.
    pub committed_settings: Mutex<Option<crate::settings::Mark>>,
    pub scratch: Arc<Scratch>,
    /// The memory limit of each stage of a statement, in bytes.
    pub work_memory: usize,
    /// Set by `setseed`.
    pub(super) seeded_random: Mutex<Option<SeededRandom>>,
    cursor_space: OnceLock<Arc<SpoolSpace>>,
    has_temporary: AtomicBool,
    /// Whether an earlier statement of the transaction has written, or has taken locks that DDL waits for.
    pub holds_tables: AtomicBool,
    /// The `xmin` of the rows that the transaction writes; zero until it is first needed.
    pub(super) xmin: AtomicU32,
    /// False while the following fields are empty, so that most transactions need not lock them.
    pub(super) has_transaction_state: AtomicBool,
    pub(super) row_identifiers: Mutex<RowIdentifiers>,
    deferred: Mutex<Deferred>,
    /// The enum labels that the open transaction has added, as the enum type's OID and the label's sort key.
    new_labels: Mutex<BTreeSet<(u32, Vec<u8>)>>,
}

impl SessionState {
    pub(crate) fn new(
        coordination: Coordination,
        scratch: Arc<Scratch>,
        work_memory: usize,
        runner: &'static dyn RoutineRunner,
    ) -> SessionState {
        let (sequences, temporary, cursor_rows, deferred, new_labels) = Default::default();
        SessionState {
            audit: SessionAudit::default(),
            sequences,
            coordination,
            temporary,
            cursor_rows,
            routines: RoutineState::default(),
            runner,
            prepared: Mutex::default(),
            exported_snapshot: Mutex::default(),
            committed_settings: Mutex::default(),
            scratch,
            work_memory,
            seeded_random: Mutex::default(),
            cursor_space: OnceLock::new(),
            has_temporary: AtomicBool::new(false),
            holds_tables: AtomicBool::new(false),
            xmin: AtomicU32::new(0),
            has_transaction_state: AtomicBool::new(false),
            row_identifiers: Mutex::default(),
            deferred,
            new_labels,
        }
    }

    /// A spool for the unread rows of a cursor or portal. All such spools of the session share one `work_memory` limit.
    pub(crate) fn cursor_spool(&self) -> Spool {
        Spool::new(self.cursor_space.get_or_init(|| SpoolSpace::new(self.scratch.clone(), self.work_memory)))
    }

    /// Whether the session has tried to create a temporary object. Its transactions then get a wrapper that handles
    /// temporary tables.
    pub(crate) fn has_temporary(&self) -> bool {
        self.has_temporary.load(Ordering::Relaxed)
    }

    pub(crate) fn set_has_temporary(&self) {
        self.has_temporary.store(true, Ordering::Relaxed);
    }

    pub(crate) fn new_labels(&self) -> MutexGuard<'_, BTreeSet<(u32, Vec<u8>)>> {
        self.has_transaction_state.store(true, Ordering::Relaxed);
        self.new_labels.lock()
    }

    pub(crate) fn deferred(&self) -> MutexGuard<'_, Deferred> {
        self.has_transaction_state.store(true, Ordering::Relaxed);
        self.deferred.lock()
    }

    /// Whether the commit must check deferred constraints or fire deferred triggers.
    pub(crate) fn has_deferred_work(&self) -> bool {
        self.has_transaction_state.load(Ordering::Relaxed) && self.deferred().has_pending_checks()
    }

    /// Clears the state that lasts for one transaction.
    pub(crate) fn reset_transaction_state(&self) {
        self.sequences.invalidate_epochs();
        self.coordination.restore(Mark::default());
        self.routines.reset_transaction_state();
        self.xmin.store(0, Ordering::Relaxed);
        self.holds_tables.store(false, Ordering::Relaxed);
        if !self.has_transaction_state.load(Ordering::Relaxed) {
            return;
        }
        self.deferred().reset();
        let mut labels = self.new_labels();
        // Check first to save time, because clearing even an empty B-tree runs its destructor.
        if !labels.is_empty() {
            labels.clear();
        }
        self.row_identifiers.lock().clear();
        self.has_transaction_state.store(false, Ordering::Relaxed);
    }
}
