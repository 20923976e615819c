//! The workloads. Each has its own tables, generates operations, turns them into SQL, and checks their history.

mod audit;
mod bank;
mod booking;
mod changes;
mod driver;
mod foreign_key;
mod join;
mod mutex;
mod parent_lock;
mod queue;
mod register;
mod schema;
mod set;
mod table;
mod transactions;
mod unique;

use std::path::{Path, PathBuf};

use futures::future::LocalBoxFuture;
use rand::rngs::StdRng;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use driver::{Clients, RunContext};

use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{self, Operation};
use table::Table;

/// A workload. Its value is the state from which it generates operations.
trait Workload: Default + 'static {
    /// As in `--workloads`.
    const NAME: &str;
    /// Whether it needs indexes, constraints or sequences.
    const NEEDS_INDEXES: bool = false;
    /// Whether it needs SQL that a grid below the newest feature level may refuse, such as triggers.
    const IS_OPTIONAL: bool = false;

    /// An operation, with fields for its result. It is stored as `{"f": …, "value": …}`.
    type Action: Clone + Serialize + DeserializeOwned;

    /// The statement that drops the tables of an earlier run.
    fn drop_tables(table: &Table) -> String {
        format!("DROP TABLE IF EXISTS {table}")
    }

    /// The statements that make its table, which has been dropped.
    fn create(table: &Table) -> Vec<String>;

    /// The next operation of any client.
    fn next(&mut self, rng: &mut StdRng) -> Self::Action;

    /// Whether it has changed a row, if it was acknowledged.
    fn has_written(action: &Self::Action) -> bool;

    /// The final reads, after all faults are healed and the clients have stopped.
    fn final_reads(&self) -> Vec<Self::Action>;

    /// Performs an action in one statement or one block, and fills in its result. The caller ends the block.
    async fn perform(action: &mut Self::Action, table: &Table, client: &mut Client) -> Result<(), Failure>;

    /// Judges a history.
    fn check(history: &[Operation<Self::Action>], model: Model, found: &mut Anomalies);
}

/// A workload, whatever its operations are.
#[derive(Debug)]
pub struct Kind {
    /// As in `--workloads`.
    pub name: &'static str,
    /// Whether it needs feature level 2.
    pub needs_indexes: bool,
    /// Whether a run of all workloads skips it if the server refuses its SQL.
    pub is_optional: bool,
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
];

const fn kind<W: Workload>() -> Kind {
    Kind {
        name: W::NAME,
        needs_indexes: W::NEEDS_INDEXES,
        is_optional: W::IS_OPTIONAL,
        prepare: |context| Box::pin(driver::prepare::<W>(context)),
        check: |file, model| {
            let mut found = Anomalies::default();
            W::check(&history::read(file)?.collect::<anyhow::Result<Vec<_>>>()?, model, &mut found);
            Ok(found)
        },
    }
}

/// The path of a workload's history in the directory of a run.
pub fn history_file(directory: &Path, workload: &str) -> PathBuf {
    directory.join(format!("{workload}.jsonl"))
}

/// The names of the anomalies in a history whose operations come one after the other.
#[cfg(test)]
fn anomalies<W: Workload>(operations: &[(W::Action, history::Outcome)]) -> String {
    let timed = operations.iter().cloned().zip(0..).map(|((what, outcome), at)| Operation {
        what,
        begin: 2 * at,
        end: 2 * at + 1,
        outcome,
    });
    let mut found = Anomalies::default();
    W::check(&timed.collect::<Vec<_>>(), Model::Serializable, &mut found);
    found.names()
}
