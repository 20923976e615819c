//! After an upgrade is finalized: rebuilds the indexes that store results which the new feature level corrects, and
//! reports the check constraints and generated columns that may.
//!
//! Every instance does this. The catalog admits one rebuild of an index at a time, and any instance continues a rebuild
//! that has stalled, like any other index build.

use quorate_sql::audit::AuditOutcome;
use quorate_sql::catalog::{OutdatedKind, OutdatedObject};
use quorate_sql::corrections::Semantics;
use quorate_sql::error::Error;
use quorate_sql::session::Session;

use crate::database::state::DatabaseState;

/// The progress of one instance with one database.
#[derive(Default)]
pub(crate) struct OutdatedObjects {
    /// The grid's semantics and the catalog's version at the last complete review.
    reviewed: Option<(Semantics, u64)>,
    /// Objects that were logged, with the grid's semantics then. An index among them failed to rebuild, and is not
    /// tried again before a restart or the next level.
    reported: Vec<(Semantics, OutdatedObject)>,
}

fn state_of(database: &DatabaseState) -> (Semantics, u64) {
    (Semantics::of_level(database.feature_level()), database.catalog_snapshot().catalog.version())
}

impl OutdatedObjects {
    /// Whether the grid's level has corrections, and it or the catalog is newer than the last review.
    pub(crate) fn is_due(&self, database: &DatabaseState) -> bool {
        let state = state_of(database);
        state.0 > Semantics::default() && self.reviewed != Some(state)
    }

    /// Rebuilds and reports, if that is due. Errors: those of transactions, after which it is still due.
    pub(crate) async fn review(&mut self, database: &DatabaseState, session: &mut Session) -> Result<(), Error> {
        if !self.is_due(database) {
            return Ok(());
        }
        let state = state_of(database);
        for object in session.outdated_objects() {
            if !state.0.includes(object.correction) || self.reported.contains(&(state.0, object.clone())) {
                continue;
            }
            let (table, name, correction) = (&object.table, &object.name, object.correction.description());
            let OutdatedKind::Index(index) = object.kind else {
                let (kind, advice) = (object.kind.name(), object.kind.advice());
                tracing::warn!(
                    database = database.name,
                    table,
                    name,
                    correction,
                    "a {kind} uses an operation whose result this version corrects. {advice}"
                );
                self.reported.push((state.0, object));
                continue;
            };
            let Some(build) = session.begin_rebuild(index).await? else { continue };
            match session.resume_build(build).await {
                Ok(false) => {}
                Ok(true) => {
                    database.audit(AuditOutcome::Accepted, None, &format!("rebuilt the outdated index {name}"));
                    tracing::info!(database = database.name, table, name, correction, "an outdated index was rebuilt");
                }
                // These concern the grid's state, not the rows, so the next review retries.
                Err(error) if matches!(error.code.class(), "08" | "25" | "40" | "53" | "55" | "57" | "58") => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(
                        database = database.name,
                        table,
                        name,
                        code = error.code.as_str(),
                        "an outdated index cannot be rebuilt, and queries do not use it. REINDEX INDEX shows the \
                         cause: correct the rows, then run it again"
                    );
                    self.reported.push((state.0, object));
                }
            }
        }
        self.reviewed = Some(state);
        Ok(())
    }
}
