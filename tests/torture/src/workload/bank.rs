//! Transfers between accounts, computed by the client from what it read: the total never changes, and no balance is
//! negative.
//!
//! Under read committed, a transfer locks the rows that it reads or lets the server compute. A read is one statement.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, acknowledged};

const ACCOUNTS: i64 = 10;
const TOTAL: i64 = 1000;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Transfer {
        from: i64,
        to: i64,
        amount: i64,
    },
    /// The balances, or their sum alone.
    Read(Vec<i64>),
}

#[derive(Default)]
pub(super) struct Bank;

impl Workload for Bank {
    const NAME: &str = "bank";
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        table
            .create("bigint")
            .into_iter()
            .chain((0..ACCOUNTS).map(|account| table.insert(account, TOTAL / ACCOUNTS)))
            .collect()
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        let from = rng.random_range(0..ACCOUNTS);
        let (to, amount) = ((from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS, rng.random_range(1..30));
        if rng.random_ratio(2, 3) { Action::Transfer { from, to, amount } } else { Action::Read(Vec::new()) }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Transfer { .. })
    }

    fn final_reads(&self) -> Vec<Action> {
        vec![Action::Read(Vec::new())]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        let is_read_committed = table.model == Model::ReadCommitted;
        match action {
            &mut Action::Transfer { from, to, amount } if is_read_committed && client.rng.random() => {
                let by = table.column(client);
                let add = |(account, change)| {
                    format!(
                        "UPDATE {table} SET v = v + {change} WHERE {by} = {account} AND v + {change} >= 0 RETURNING k"
                    )
                };
                // In key order, which avoids deadlocks.
                let updates = BTreeMap::from([(from, -amount), (to, amount)]).into_iter().map(add).collect();
                client.begin(false).await?;
                if client.batch(updates).await?.iter().any(Vec::is_empty) {
                    return Err(Failure::declined("the account has too little"));
                }
            }
            &mut Action::Transfer { from, to, amount } => {
                client.begin(false).await?;
                let balances = if is_read_committed {
                    let query = format!("SELECT k, v FROM {table} WHERE k IN ({from}, {to}) ORDER BY k FOR UPDATE");
                    Table::values(&[from, to], client.rows(query).await?)?
                } else {
                    table.read(&[from, to], client).await?
                };
                let [payer, payee] = balances.concat()[..] else {
                    return Err(Failure::impossible_result("an account is missing".to_owned()));
                };
                if payer < amount {
                    return Err(Failure::declined("the account has too little"));
                }
                // The client does not pause while it holds locks, for which all others would wait.
                if !is_read_committed {
                    client.maybe_pause().await;
                }
                for (account, balance) in [(from, payer - amount), (to, payee + amount)] {
                    client.execute(format!("UPDATE {table} SET v = {balance} WHERE k = {account}")).await?;
                }
            }
            Action::Read(seen) if client.rng.random_ratio(1, 3) => {
                *seen = client.numbers(format!("SELECT sum(v) FROM {table}")).await?
            }
            Action::Read(seen) => {
                client.begin(true).await?;
                let at_once = if is_read_committed { ACCOUNTS as usize } else { client.rng.random_range(4..=10) };
                for some in Vec::from_iter(0..ACCOUNTS).chunks(at_once) {
                    seen.extend(table.read(some, client).await?.concat());
                    client.maybe_pause().await;
                }
            }
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        for (at, action) in acknowledged(history) {
            let Action::Read(balances) = action else { continue };
            let total: i128 = balances.iter().copied().map(i128::from).sum();
            if total != TOTAL.into() {
                found.record("wrong-total", format!("The accounts held {total} together, not {TOTAL}."), [at]);
            }
            if balances.iter().any(|balance| *balance < 0) {
                found.record("overdraft", "An account held less than nothing.", [at]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::{Ok, Refused};
    use crate::workload::anomalies;

    #[test]
    fn wrong_totals_and_overdrafts_are_found() {
        for (balances, outcome, names) in [
            ([400, 600], Ok, ""),
            ([400, 601], Refused, ""),
            ([400, 601], Ok, "wrong-total"),
            ([-1, 1001], Ok, "overdraft"),
        ] {
            assert_eq!(anomalies::<Bank>(&[(Action::Read(balances.into()), outcome)]), names);
        }
    }
}
