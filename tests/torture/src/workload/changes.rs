//! Transfers, and consumers of a replication slot at all gateways: the changes that they read, in the order of their
//! positions, must lead from the first balances to the last.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

/// Keys below this one are accounts, which all begin at zero. The others are the ids of transfers.
const ACCOUNTS: i64 = 10;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Transfer {
        id: i64,
        from: i64,
        to: i64,
        amount: i64,
    },
    /// Adds and drops a column.
    Alter,
    /// Each transaction as its position, followed by the keys and new values of its changes.
    Consume(Vec<Vec<i64>>),
    /// The last balances.
    Read(Vec<i64>),
    DropSlot,
}

#[derive(Default)]
pub(super) struct Changes {
    transfers: i64,
}

pub(super) fn drop_slot(table: &Table) -> String {
    format!("SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots WHERE slot_name = '{table}'")
}

pub(super) fn advance_slot(table: &Table, end: i64) -> String {
    format!(
        "SELECT count(pg_replication_slot_advance(slot_name, '0/0'::pg_lsn + {end})) FROM pg_replication_slots \
                     WHERE slot_name = '{table}' AND confirmed_flush_lsn - '0/0' < {end}"
    )
}

impl Workload for Changes {
    const NAME: &str = "changes";
    const NEEDS_INDEXES: bool = true;
    const IS_OPTIONAL: bool = true;
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        let slot = format!("SELECT count(*) FROM pg_create_logical_replication_slot('{table}', 'test_decoding')");
        let accounts = (0..ACCOUNTS).map(|account| table.insert(account, 0));
        table.create("bigint").into_iter().chain(accounts).chain([drop_slot(table), slot]).collect()
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        let from = rng.random_range(0..ACCOUNTS - 1);
        self.transfers += 1;
        match rng.random_range(0..200) {
            0 => Action::Alter,
            1..10 => Action::Consume(Vec::new()),
            _ => {
                let (to, amount) = (rng.random_range(from + 1..ACCOUNTS), rng.random_range(-30..30));
                Action::Transfer { id: ACCOUNTS + self.transfers, from, to, amount }
            }
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Transfer { .. })
    }

    fn final_reads(&self) -> Vec<Action> {
        vec![Action::Consume(Vec::new()), Action::Read(Vec::new()), Action::DropSlot]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            &mut Action::Transfer { id, from, to, amount } => {
                let add = |account, change| format!("UPDATE {table} SET v = v + {change} WHERE k = {account}");
                let mut statements = vec![add(from, -amount), add(to, amount), table.insert(id, 0)];
                if client.rng.random_ratio(1, 4) {
                    statements.splice(1..1, ["SAVEPOINT s".to_owned(), add(from, 1000), "ROLLBACK TO s".to_owned()]);
                }
                client.begin(false).await?;
                client.batch(statements).await?;
            }
            Action::Alter => {
                let change = if client.rng.random() { "ADD IF NOT EXISTS x int DEFAULT 1" } else { "DROP IF EXISTS x" };
                client.execute(format!("ALTER TABLE {table} {change}")).await?;
            }
            Action::Consume(seen) => {
                let end = client.number("SELECT pg_current_wal_lsn() - '0/0'").await?;
                let value = |column| format!(r"substring(data FROM ' {column}\[\w+\]:(-?\d+)')");
                let peek = format!(
                    "SELECT min(lsn - '0/0'), string_agg({} || ' ' || {}, ' ' ORDER BY lsn) \
                     FROM pg_logical_slot_peek_changes('{table}', NULL, NULL) \
                     WHERE starts_with(data, 'table public.{table}:') GROUP BY xid::text ORDER BY 1",
                    value("k"),
                    value("v")
                );
                *seen = client.rows(peek).await?;
                client.execute(advance_slot(table, end)).await?;
            }
            Action::Read(seen) => {
                *seen = client.numbers(format!("SELECT v FROM {table} WHERE k < {ACCOUNTS} ORDER BY k")).await?
            }
            Action::DropSlot => client.execute(drop_slot(table)).await?,
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        // A consumer has seen its changes even if it then failed to advance the slot.
        let mut stream = BTreeMap::new();
        for (at, operation) in history.iter().enumerate() {
            let Action::Consume(transactions) = &operation.what else { continue };
            for (position, changes) in transactions.iter().filter_map(|row| row.split_first()) {
                let (first, earlier) = *stream.entry(*position).or_insert((at, changes));
                if earlier != changes {
                    found.record(
                        "unstable-position",
                        format!("Two transactions had the position {position}."),
                        [first, at],
                    );
                }
            }
        }
        let (mut balances, mut ids) = (vec![0; ACCOUNTS as usize], BTreeSet::new());
        for (at, changes) in stream.into_values() {
            for &[key, value] in changes.as_chunks().0 {
                match balances.get_mut(key as usize) {
                    Some(balance) => *balance = value,
                    None if ids.insert(key) => {}
                    None => found.record("duplicate", format!("Transfer {key} was streamed twice."), [at]),
                }
            }
            if balances.iter().sum::<i64>() != 0 {
                found.record("wrong-total", "After a streamed transaction the balances did not add up.", [at]);
            }
        }
        let last = acknowledged(history)
            .find_map(|(at, it)| if let Action::Read(seen) = it { Some((at, seen)) } else { None });
        if let Some((at, _)) = last.filter(|(_, seen)| **seen != balances) {
            found.record("diverged", format!("The stream led to the balances {balances:?}."), [at]);
        }
        for (at, operation) in history.iter().enumerate() {
            let Action::Transfer { id, .. } = operation.what else { continue };
            match (operation.outcome, ids.contains(&id)) {
                (Outcome::Ok, false) if last.is_some() => {
                    found.record("lost", format!("Transfer {id} was not streamed."), [at])
                }
                (Outcome::Refused, true) => {
                    found.record("G1a", format!("The refused transfer {id} was streamed."), [at])
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::anomalies;

    #[test]
    fn a_stream_that_does_not_explain_the_balances_is_found() {
        let whole = vec![100, 0, -5, 1, 5, 11, 0];
        for (outcome, stream, names) in [
            (Outcome::Ok, vec![whole.clone(), whole.clone()], ""),
            (Outcome::Refused, vec![whole.clone()], "G1a"),
            (Outcome::Ok, vec![], "diverged lost"),
            (Outcome::Ok, vec![whole.clone(), vec![100, 0, -5]], "unstable-position"),
            (Outcome::Ok, vec![whole.clone(), vec![200, 11, 0]], "duplicate"),
            (Outcome::Ok, vec![vec![50, 0, -5], vec![100, 1, 5, 11, 0]], "wrong-total"),
        ] {
            let history = [
                (Action::Transfer { id: 11, from: 0, to: 1, amount: 5 }, outcome),
                (Action::Consume(stream), Outcome::Refused),
                (Action::Read(vec![-5, 5, 0, 0, 0, 0, 0, 0, 0, 0]), Outcome::Ok),
            ];
            assert_eq!(anomalies::<Changes>(&history), names);
        }
    }
}
