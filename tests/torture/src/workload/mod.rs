//! The workloads. Each has its own tables, generates operations, turns them into SQL, and checks their history.

mod audit;
mod bank;
mod booking;
mod bulk;
mod changes;
mod driver;
mod foreign_key;
mod join;
mod kinds;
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

use rand::rngs::StdRng;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use driver::{Clients, RunContext};
pub use kinds::{ALL, Kind};

use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::Operation;
use table::Table;

/// A workload. Its value is the state from which it generates operations.
trait Workload: Default + 'static {
    /// As in `--workloads`.
    const NAME: &str;
    /// Whether it needs indexes, constraints or sequences.
    const NEEDS_INDEXES: bool = false;
    /// Whether it needs SQL that a grid below the newest feature level may refuse, such as triggers.
    const IS_OPTIONAL: bool = false;
    /// Whether it would starve other workloads, and so runs only if it is named.
    const IS_HEAVY: bool = false;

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

/// The path of a workload's history in the directory of a run.
pub fn history_file(directory: &Path, workload: &str) -> PathBuf {
    directory.join(format!("{workload}.jsonl"))
}

/// The names of the anomalies in a history whose operations come one after the other.
#[cfg(test)]
fn anomalies<W: Workload>(operations: &[(W::Action, crate::history::Outcome)]) -> String {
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
