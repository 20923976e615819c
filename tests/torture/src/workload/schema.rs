//! List-append during schema changes: columns and indexes are added and dropped, and types change. The lists must be
//! unaffected, and a new column must have its default in every row.

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::transactions::{self, ListAppend, Pattern as _};
use super::{Table, Workload};
use crate::check::transactions::{Step, Transaction, check};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, acknowledged};

/// Rows that no client writes, so that only a schema change rewrites them. A smaller table is not changed online.
const OLD_ROWS: i64 = 600;

/// The changes, applied in turn. Each is valid in any state of the table, since some fail and some overtake others. `@`
/// stands for the table.
const CHANGES: [&str; 8] = [
    "CREATE UNIQUE INDEX IF NOT EXISTS @_n ON @ (n)",
    "ALTER TABLE @ ALTER l TYPE bigint",
    "ALTER TABLE @ DROP COLUMN extra, ADD COLUMN extra integer DEFAULT 7",
    "ALTER TABLE @ ALTER v TYPE varchar(10000)",
    "DROP INDEX IF EXISTS @_n",
    "ALTER TABLE @ ALTER l TYPE integer",
    "REINDEX TABLE @",
    "ALTER TABLE @ ALTER v TYPE text",
];

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Txn(Vec<Step>),
    Change(usize),
    /// How many rows lack the default or a copy of their key, or are missing in the table or an index.
    Audit(i64),
}

#[derive(Default)]
pub(super) struct Schema {
    lists: ListAppend,
    changes: usize,
}

impl Workload for Schema {
    const NAME: &str = "schema";
    const NEEDS_INDEXES: bool = true;
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        let more = [
            format!("ALTER TABLE {table} ADD COLUMN extra integer DEFAULT 7"),
            format!("INSERT INTO {table} SELECT -i, -i, -i, -i, '0' FROM generate_series(1, {OLD_ROWS}) i"),
        ];
        ListAppend::create(table).into_iter().chain(more).collect()
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        match rng.random_range(0..60) {
            0 => {
                self.changes += 1;
                Action::Change(self.changes % CHANGES.len())
            }
            1 => Action::Audit(0),
            _ => Action::Txn(self.lists.steps(rng)),
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Txn(steps) if transactions::writes(steps))
    }

    fn final_reads(&self) -> Vec<Action> {
        self.lists
            .final_reads()
            .into_iter()
            .map(|action| Action::Txn(action.steps))
            .chain([Action::Change(0), Action::Audit(0)])
            .collect()
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            Action::Txn(steps) => drop(transactions::perform(steps, true, table, client).await?),
            Action::Change(number) => client.execute(CHANGES[*number].replace('@', &table.to_string())).await?,
            Action::Audit(wrong) => {
                *wrong = client
                    .number(format!("SELECT count(*) FROM {table} WHERE (extra = 7 AND l = k AND v > '') IS NOT TRUE"))
                    .await?;
                for by in ["k", "l", "g", "n"] {
                    *wrong +=
                        (OLD_ROWS - client.number(format!("SELECT count(*) FROM {table} WHERE {by} < 0")).await?).abs();
                }
            }
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], model: Model, found: &mut Anomalies) {
        for (at, action) in acknowledged(history) {
            if let Action::Audit(wrong @ 1..) = action {
                found.record(
                    "half-changed",
                    format!("{wrong} rows or entries were missing or incomplete after a change of their table."),
                    [at],
                );
            }
        }
        let transactions = history.iter().map(|done| match &done.what {
            Action::Txn(steps) => done.with(Transaction { steps, statements: &[] }),
            _ => done.with(Transaction::default()),
        });
        check(&transactions.collect::<Vec<_>>(), model, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::transactions::{Datum, Verb};
    use crate::history::Outcome::Ok;
    use crate::workload::anomalies;

    #[test]
    fn data_lost_by_a_schema_change_is_found() {
        let txn = |verb, datum| (Action::Txn(vec![Step(verb, 1, datum)]), Ok);
        let history = [
            txn(Verb::Append, Datum::One(1)),
            (Action::Change(0), Ok),
            txn(Verb::Read, Datum::Nothing),
            (Action::Audit(2), Ok),
        ];
        assert_eq!(anomalies::<Schema>(&history), "half-changed G-single-realtime");
    }
}
