//! Single rows that are read, written, and compared-and-set, each in one statement: every one has to be linearizable.

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::register::{self, Register};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::Operation;

/// Keys in use at one time.
const KEYS: i64 = 3;
/// The search for an order grows quickly with the operations of one key.
const OPERATIONS_PER_KEY: i64 = 40;

/// Each has its key first.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Read(i64, Option<i64>),
    Write(i64, i64),
    Cas(i64, (i64, i64)),
    /// A `Cas` that found another value than this.
    Missed(i64, i64),
}

#[derive(Default)]
pub(super) struct Registers {
    operations: i64,
}

impl Workload for Registers {
    const NAME: &str = "register";
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        table.create("integer")
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        self.operations += 1;
        let (key, value) = (self.operations / OPERATIONS_PER_KEY + rng.random_range(0..KEYS), rng.random_range(0..5));
        match rng.random_range(0..4) {
            0 => Action::Write(key, value),
            1 => Action::Cas(key, (rng.random_range(0..5), value)),
            _ => Action::Read(key, None),
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Write(..))
    }

    fn final_reads(&self) -> Vec<Action> {
        (0..self.operations / OPERATIONS_PER_KEY + KEYS).map(|key| Action::Read(key, None)).collect()
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            Action::Read(key, seen) => *seen = table.read(&[*key], client).await?.concat().pop(),
            Action::Write(key, value) => table.write(*key, *value, &value.to_string(), client).await?,
            Action::Cas(key, (old, new)) => {
                let by = table.column(client);
                if client
                    .rows(format!("UPDATE {table} SET v = {new} WHERE {by} = {key} AND v = {old} RETURNING k"))
                    .await?
                    .is_empty()
                {
                    *action = Action::Missed(*key, *old);
                }
            }
            Action::Missed(..) => {}
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let register_operations = history.iter().map(|done| {
            done.with(match done.what {
                Action::Read(key, seen) => (key, Register::Read(seen)),
                Action::Write(key, value) => (key, Register::Write(value)),
                Action::Cas(key, (old, new)) => (key, Register::CompareAndSet(old, new, true)),
                Action::Missed(key, old) => (key, Register::CompareAndSet(old, old, false)),
            })
        });
        register::check(&register_operations.collect::<Vec<_>>(), found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::Ok;
    use crate::workload::anomalies;

    #[test]
    fn an_update_that_misses_its_row_is_found() {
        for (old, names) in [(2, ""), (3, "non-linearizable")] {
            assert_eq!(anomalies::<Registers>(&[(Action::Write(1, 3), Ok), (Action::Missed(1, old), Ok)]), names);
        }
    }
}
