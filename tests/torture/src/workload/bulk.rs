//! Large loads, index builds and table moves, beside transfers between the weights that the loaded rows are joined
//! with.
//!
//! A batch is in the table, its index and the replication slot either whole or not at all. The weights add up to zero.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::changes::{advance_slot, drop_slot};
use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

/// The rows of a batch, which are enough for sorted files.
const ROWS: i64 = 12_000;
/// Each value of the indexed column is in one of this many rows.
const VALUES: i64 = 100;
/// A batch is deleted once this many newer ones have been loaded.
const BATCHES_KEPT: i64 = 4;
/// One operation in this many is a large one.
const LARGE_EVERY: u64 = 40;

/// The schema changes, applied in turn. `@` stands for the table.
const CHANGES: [&str; 7] = [
    "CREATE INDEX IF NOT EXISTS @_v ON @ (v)",
    "ALTER TABLE @ ALTER v TYPE integer",
    "ALTER TABLE @ DISTRIBUTE BY HOME (0)",
    "REINDEX TABLE @",
    "ALTER TABLE @ DISTRIBUTE BY HASH (n)",
    "ALTER TABLE @ ALTER v TYPE bigint",
    "DROP INDEX IF EXISTS @_v",
];

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Load(i64),
    Delete(i64),
    Change(usize),
    Transfer {
        from: i64,
        to: i64,
    },
    /// For each batch: its number, its rows, and their total weight.
    Join(Vec<Vec<i64>>),
    /// For each batch: its number, and its rows with one value.
    Search(Vec<Vec<i64>>),
    /// For each streamed batch: its number and its rows.
    Consume(Vec<Vec<i64>>),
    DropSlot,
}

#[derive(Default)]
pub(super) struct Bulk {
    operations: u64,
    batches: i64,
    changes: usize,
}

impl Workload for Bulk {
    const NAME: &str = "bulk";
    const NEEDS_INDEXES: bool = true;
    const IS_HEAVY: bool = true;
    type Action = Action;

    fn drop_tables(table: &Table) -> String {
        format!("DROP TABLE IF EXISTS {table}, {table}_weight")
    }

    fn create(table: &Table) -> Vec<String> {
        vec![
            format!(
                "CREATE TABLE {table} (batch int, n int, v bigint, pad text, PRIMARY KEY (batch, n)) \
                 DISTRIBUTE BY HASH (n)"
            ),
            format!("CREATE TABLE {table}_weight (n int PRIMARY KEY, w bigint) DISTRIBUTE BY HASH (n)"),
            format!("INSERT INTO {table}_weight SELECT n, 0 FROM generate_series(1, {ROWS}) n"),
            drop_slot(table),
            format!("SELECT count(*) FROM pg_create_logical_replication_slot('{table}', 'test_decoding')"),
        ]
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        self.operations += 1;
        match (self.operations % LARGE_EVERY, self.operations / LARGE_EVERY % 4) {
            (1, 0) => {
                self.batches += 1;
                Action::Load(self.batches)
            }
            (1, 1) => {
                self.changes += 1;
                Action::Change((self.changes - 1) % CHANGES.len())
            }
            (1, 2) => Action::Delete(self.batches - BATCHES_KEPT),
            (1, _) => Action::Consume(Vec::new()),
            (10 | 30, _) => Action::Join(Vec::new()),
            (20, _) => Action::Search(Vec::new()),
            _ => Action::Transfer { from: rng.random_range(1..ROWS / 2), to: rng.random_range(ROWS / 2..=ROWS) },
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Transfer { .. })
    }

    fn final_reads(&self) -> Vec<Action> {
        let (join, search) = (Action::Join(Vec::new()), Action::Search(Vec::new()));
        vec![Action::Consume(Vec::new()), Action::DropSlot, search, join]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            Action::Load(batch) => {
                let rows = format!(
                    "SELECT {batch}, n, n % {VALUES}, repeat(md5(n::text), 4) FROM generate_series(1, {ROWS}) n"
                );
                client.execute(format!("INSERT INTO {table} {rows}")).await?;
            }
            Action::Delete(batch) => client.execute(format!("DELETE FROM {table} WHERE batch = {batch}")).await?,
            Action::Change(number) => client.execute(CHANGES[*number].replace('@', &table.to_string())).await?,
            Action::Transfer { from, to } => {
                let change = format!("CASE n WHEN {from} THEN -1 ELSE 1 END::bigint");
                client.execute(format!("UPDATE {table}_weight SET w = w + {change} WHERE n IN ({from}, {to})")).await?;
            }
            Action::Join(seen) => {
                client.execute("SET quorate.join_pushdown = always").await?;
                let join = format!("{table} JOIN {table}_weight USING (n)");
                *seen = client.rows(format!("SELECT batch, count(*), sum(w) FROM {join} GROUP BY batch")).await?;
            }
            Action::Search(seen) => {
                *seen = client.rows(format!("SELECT batch, count(*) FROM {table} WHERE v = 7 GROUP BY batch")).await?;
            }
            Action::Consume(seen) => {
                let end = client.number("SELECT pg_current_wal_lsn() - '0/0'").await?;
                let peek = format!(
                    "SELECT min(substring(data FROM ' batch\\[\\w+\\]:(\\d+)')), count(*) \
                     FROM pg_logical_slot_peek_changes('{table}', NULL, NULL) \
                     WHERE starts_with(data, 'table public.{table}: INSERT') GROUP BY xid::text"
                );
                *seen = client.rows(peek).await?;
                client.execute(advance_slot(table, end)).await?;
            }
            Action::DropSlot => client.execute(drop_slot(table)).await?,
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let (mut streamed, mut deleted) = (BTreeSet::new(), BTreeSet::new());
        for (at, operation) in history.iter().enumerate() {
            // A consumer has seen its changes even if it then failed to advance the slot.
            let (batches, whole) = match &operation.what {
                Action::Join(batches) if operation.outcome == Outcome::Ok => (batches, &[ROWS, 0][..]),
                Action::Search(batches) if operation.outcome == Outcome::Ok => (batches, &[ROWS / VALUES][..]),
                Action::Consume(batches) => {
                    streamed.extend(batches.iter().map(|row| row[0]));
                    (batches, &[ROWS][..])
                }
                Action::Delete(batch) if operation.outcome != Outcome::Refused => {
                    deleted.insert(*batch);
                    continue;
                }
                _ => continue,
            };
            for row in batches.iter().filter(|row| row[1..] != *whole) {
                let name = if row[1] == whole[0] { "wrong-total" } else { "partial" };
                found.record(name, format!("Batch {} had {:?} instead of {whole:?}.", row[0], &row[1..]), [at]);
            }
        }
        // Only the final reads drop the slot, and a join follows them.
        let mut last = acknowledged(history).skip_while(|(_, action)| !matches!(action, Action::DropSlot));
        let Some((read_at, Action::Join(stored))) = last.find(|(_, action)| matches!(action, Action::Join(_))) else {
            return;
        };
        for (at, operation) in history.iter().enumerate() {
            let Action::Load(batch) = operation.what else { continue };
            let (is_stored, is_streamed) = (stored.iter().any(|row| row[0] == batch), streamed.contains(&batch));
            let is_committed = operation.outcome == Outcome::Ok || is_stored || is_streamed;
            if is_committed && operation.outcome == Outcome::Refused {
                found.record("G1a", format!("The refused batch {batch} was seen."), [at]);
            } else if is_committed && !(is_streamed && (is_stored || deleted.contains(&batch))) {
                let place = if is_streamed { "table" } else { "slot" };
                found.record("lost", format!("Batch {batch} is missing in the {place}."), [at, read_at]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::anomalies;

    #[test]
    fn partial_lost_and_refused_batches_are_found() {
        for (outcome, streamed, stored, names) in [
            (Outcome::Ok, vec![vec![1, ROWS]], vec![vec![1, ROWS, 0]], ""),
            (Outcome::Unknown, vec![], vec![], ""),
            (Outcome::Unknown, vec![], vec![vec![1, ROWS, 0]], "lost"),
            (Outcome::Ok, vec![vec![1, ROWS]], vec![], "lost"),
            (Outcome::Refused, vec![vec![1, ROWS]], vec![], "G1a"),
            (Outcome::Ok, vec![vec![1, ROWS - 1]], vec![vec![1, ROWS, 0]], "partial"),
            (Outcome::Ok, vec![vec![1, ROWS]], vec![vec![1, ROWS, 1]], "wrong-total"),
        ] {
            let reads = [Action::Consume(streamed), Action::DropSlot, Action::Join(stored)].map(|it| (it, Outcome::Ok));
            assert_eq!(anomalies::<Bulk>(&[&[(Action::Load(1), outcome)], &reads[..]].concat()), names);
        }
    }
}
