//! The list of all workloads.

use std::path::Path;

use futures::future::LocalBoxFuture;

use super::driver::{self, Clients, RunContext};
use super::{
    Workload, audit, bank, booking, bulk, changes, foreign_key, join, mutex, parent_lock, queue, register, schema, set,
    transactions, unique,
};
use crate::check::{Anomalies, Model};
use crate::history;

/// A workload, whatever its operations are.
#[derive(Debug)]
pub struct Kind {
    /// As in `--workloads`.
    pub name: &'static str,
    /// Whether it needs feature level 2.
    pub needs_indexes: bool,
    /// Whether a run of all workloads skips it if the server refuses its SQL.
    pub is_optional: bool,
    /// Whether it runs only if it is named.
    pub is_heavy: bool,
    /// Creates the workload's tables, and returns its clients.
    pub prepare: for<'a> fn(&'a RunContext) -> LocalBoxFuture<'a, anyhow::Result<Clients<'a>>>,
    /// Judges the history in a file.
    pub check: fn(&Path, Model) -> anyhow::Result<Anomalies>,
}

/// All workloads.
pub const ALL: &[Kind] = &[
    kind::<register::Registers>(),
    kind::<transactions::ListAppend>(),
    kind::<transactions::RwRegister>(),
    kind::<transactions::LongFork>(),
    kind::<transactions::WriteSkew>(),
    kind::<bank::Bank>(),
    kind::<set::Set>(),
    kind::<queue::Queue>(),
    kind::<unique::Unique>(),
    kind::<foreign_key::ForeignKey>(),
    kind::<parent_lock::ParentLock>(),
    kind::<mutex::Mutex>(),
    kind::<booking::Booking>(),
    kind::<schema::Schema>(),
    kind::<audit::Audit>(),
    kind::<join::Join>(),
    kind::<changes::Changes>(),
    kind::<bulk::Bulk>(),
];

const fn kind<W: Workload>() -> Kind {
    Kind {
        name: W::NAME,
        needs_indexes: W::NEEDS_INDEXES,
        is_optional: W::IS_OPTIONAL,
        is_heavy: W::IS_HEAVY,
        prepare: |context| Box::pin(driver::prepare::<W>(context)),
        check: |file, model| {
            let mut found = Anomalies::default();
            W::check(&history::read(file)?.collect::<anyhow::Result<Vec<_>>>()?, model, &mut found);
            Ok(found)
        },
    }
}
