//! Clients lock one row or table, and then read and write a counter in another table without a lock.
//!
//! The locked row or table never changes, so only the lock keeps the clients apart. At READ COMMITTED, two clients that
//! both hold the lock lose an update, or see a counter change while they hold it.

use std::collections::HashMap;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

/// Each counter has its own mutex. That of counter 0 is a table, and the others are rows.
const COUNTERS: i64 = 12;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    /// Reads the counter, and sets it to the next number.
    Increment { counter: i64, seen: Option<i64> },
    /// Reads the counter twice under a shared lock.
    Inspect { counter: i64, seen: Vec<i64> },
    /// All counters at the end of the run, in order.
    Audit(Vec<i64>),
}

#[derive(Default)]
pub(super) struct Mutex;

/// Begins a block, and locks the mutex of a counter in one of the given modes.
async fn lock(
    counter: i64,
    table_modes: [&str; 2],
    row_modes: &[&str],
    table: &Table,
    client: &mut Client,
) -> Result<(), Failure> {
    let modes = if counter == 0 { &table_modes[..] } else { row_modes };
    let mode = modes.choose(&mut client.rng).expect("there is a mode");
    client.begin(false).await?;
    if counter == 0 {
        return client.execute(format!("LOCK TABLE {table}_gate IN {mode} MODE")).await;
    }
    client.number(format!("SELECT id FROM {table} WHERE id = {counter} FOR {mode}")).await.map(drop)
}

impl Workload for Mutex {
    const NAME: &str = "mutex";
    const NEEDS_INDEXES: bool = true;
    type Action = Action;

    fn drop_tables(table: &Table) -> String {
        format!("DROP TABLE IF EXISTS {table}_counter, {table}_gate, {table}")
    }

    fn create(table: &Table) -> Vec<String> {
        let ids = format!("SELECT i FROM generate_series(0, {}) g (i)", COUNTERS - 1);
        vec![
            format!("CREATE TABLE {table} (id bigint PRIMARY KEY)"),
            format!("CREATE TABLE {table}_gate (id bigint PRIMARY KEY)"),
            // Another type of key, so that a counter does not always lie in the replica set of its mutex.
            format!("CREATE TABLE {table}_counter (name text PRIMARY KEY, id bigint, n bigint)"),
            format!("INSERT INTO {table} {ids}"),
            format!("INSERT INTO {table}_counter SELECT 'c' || i::text, i, 0 FROM ({ids}) ids"),
        ]
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        let counter = rng.random_range(0..COUNTERS);
        match rng.random_ratio(3, 4) {
            true => Action::Increment { counter, seen: None },
            false => Action::Inspect { counter, seen: Vec::new() },
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Increment { .. })
    }

    fn final_reads(&self) -> Vec<Action> {
        vec![Action::Audit(Vec::new())]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        let read = |counter| format!("SELECT n FROM {table}_counter WHERE name = 'c{counter}'");
        match action {
            Action::Increment { counter, seen } => {
                lock(*counter, ["EXCLUSIVE", "ACCESS EXCLUSIVE"], &["UPDATE", "NO KEY UPDATE"], table, client).await?;
                let next = *seen.insert(client.number(read(*counter)).await?) + 1;
                client.maybe_pause().await;
                client.execute(format!("UPDATE {table}_counter SET n = {next} WHERE name = 'c{counter}'")).await?;
            }
            Action::Inspect { counter, seen } => {
                lock(*counter, ["SHARE", "ROW SHARE"], &["SHARE"], table, client).await?;
                seen.push(client.number(read(*counter)).await?);
                client.maybe_pause().await;
                seen.push(client.number(read(*counter)).await?);
            }
            Action::Audit(all) => *all = client.numbers(format!("SELECT n FROM {table}_counter ORDER BY id")).await?,
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let mut incrementers = HashMap::new();
        for (at, action) in acknowledged(history) {
            match action {
                Action::Increment { counter, seen: Some(seen) } => {
                    if let Some(first) = incrementers.insert((counter, seen), at) {
                        let text = format!("Two holders of the lock on counter {counter} raised it from {seen}.");
                        found.record("lost-update", text, [first, at]);
                    }
                }
                Action::Inspect { counter, seen } if seen.first() != seen.last() => {
                    found.record("lock-not-held", format!("Counter {counter} was {seen:?} under one lock."), [at]);
                }
                Action::Audit(all) => (0..).zip(all).for_each(|(id, n)| check_total(history, id, *n, at, found)),
                Action::Increment { .. } | Action::Inspect { .. } => {}
            }
        }
    }
}

/// The final value of a counter is the number of its increments that took effect.
fn check_total(history: &[Operation<Action>], id: i64, value: i64, audit: usize, found: &mut Anomalies) {
    let count = |outcome| {
        let is_increment = |action: &Action| matches!(action, Action::Increment { counter, .. } if *counter == id);
        history.iter().filter(|done| done.outcome == outcome && is_increment(&done.what)).count() as i64
    };
    let (least, unknown) = (count(Outcome::Ok), count(Outcome::Unknown));
    if !(least..=least + unknown).contains(&value) {
        let text = format!("Counter {id} is {value} after {least} acknowledged and {unknown} unknown increments.");
        found.record("wrong-total", text, [audit]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::{Ok, Refused, Unknown};
    use crate::workload::anomalies;

    #[test]
    fn two_holders_of_one_lock_are_found() {
        let increment = |seen| Action::Increment { counter: 0, seen: Some(seen) };
        let judge = |seen, outcome, total| {
            anomalies::<Mutex>(&[(increment(0), Ok), (increment(seen), outcome), (Action::Audit(vec![total]), Ok)])
        };
        assert_eq!([judge(1, Ok, 2), judge(0, Refused, 1), judge(1, Unknown, 1), judge(1, Unknown, 2)], [""; 4]);
        assert_eq!(anomalies::<Mutex>(&[(increment(0), Ok), (increment(0), Ok)]), "lost-update");
        assert_eq!([judge(1, Ok, 1), judge(1, Refused, 2)], ["wrong-total"; 2]);

        let inspect = |outcome| anomalies::<Mutex>(&[(Action::Inspect { counter: 0, seen: vec![3, 4] }, outcome)]);
        assert_eq!([inspect(Ok), inspect(Refused)], ["lock-not-held", ""]);
    }
}
