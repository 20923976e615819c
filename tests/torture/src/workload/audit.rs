//! Transfers through a PL/pgSQL function, with a trigger that logs every change of a balance.
//!
//! A transfer that took effect has exactly one pair of log rows, and any other has none. An overdraft violates a CHECK
//! constraint, often after the payee was credited. The function catches that and its transaction commits, so only the
//! rollback of the EXCEPTION block removes the credit and its log row.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio_postgres::error::SqlState;

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

const ACCOUNTS: i64 = 20;
const OPENING_BALANCE: i64 = 100;
/// Reads of the log during the run cover this many transfers before and after the newest.
const WINDOW: i64 = 40;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Transfer {
    id: i64,
    from: i64,
    to: i64,
    amount: i64,
    /// The function's result, if the client received it. False if the payer had too little.
    moved: Option<bool>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Transfer(Transfer),
    /// The log rows of a range of transfers: transfer, account and change of balance.
    ReadLog {
        from: i64,
        below: i64,
        seen: Vec<[i64; 3]>,
    },
    /// From one snapshot, for each account: its number, its balance, and the sum of its log rows.
    Reconcile(Vec<[i64; 3]>),
}

#[derive(Default)]
pub(super) struct Audit {
    transfers: i64,
}

impl Workload for Audit {
    const NAME: &str = "audit";
    const NEEDS_INDEXES: bool = true;
    const IS_OPTIONAL: bool = true;
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        vec![
            // First, so that a server without functions is left without tables.
            format!(
                "CREATE OR REPLACE FUNCTION {table}_record() RETURNS trigger LANGUAGE plpgsql AS $$
                BEGIN
                    INSERT INTO {table}_log VALUES (NEW.transfer, NEW.k, NEW.v - OLD.v);
                    RETURN NULL;
                END $$"
            ),
            format!("DROP TABLE IF EXISTS {table}_log"),
            format!("CREATE TABLE {table} (k bigint PRIMARY KEY, v bigint CHECK (v >= 0), transfer bigint)"),
            // A key would turn a duplicate effect into an error that looks like a conflict.
            format!("CREATE TABLE {table}_log (transfer bigint, account bigint, delta bigint)"),
            format!("CREATE INDEX ON {table}_log (transfer)"),
            format!("INSERT INTO {table} SELECT i - 1, {OPENING_BALANCE} FROM generate_series(1, {ACCOUNTS}) AS g(i)"),
            format!("CREATE TRIGGER audit AFTER UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION {table}_record()"),
            // Updating in key order avoids deadlocks.
            format!(
                "CREATE OR REPLACE FUNCTION {table}_transfer(id bigint, payer bigint, payee bigint, amount bigint)
                RETURNS integer LANGUAGE plpgsql AS $$
                DECLARE
                    account bigint;
                BEGIN
                    FOREACH account IN ARRAY ARRAY[least(payer, payee), greatest(payer, payee)] LOOP
                        UPDATE {table} SET v = v + CASE account WHEN payee THEN amount ELSE -amount END, transfer = id
                        WHERE k = account;
                    END LOOP;
                    RETURN 1;
                EXCEPTION WHEN check_violation THEN
                    RETURN 0;
                END $$"
            ),
        ]
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        match rng.random_range(0..50) {
            // Rarely, because it scans the growing log.
            0 => Action::Reconcile(Vec::new()),
            1..8 => Action::ReadLog { from: self.transfers - WINDOW, below: self.transfers + WINDOW, seen: Vec::new() },
            _ => {
                self.transfers += 1;
                let from = rng.random_range(0..ACCOUNTS);
                let to = (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
                let amount = rng.random_range(1..OPENING_BALANCE);
                Action::Transfer(Transfer { id: self.transfers, from, to, amount, moved: None })
            }
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Transfer(Transfer { moved: Some(true), .. }))
    }

    fn final_reads(&self) -> Vec<Action> {
        let read = |from| Action::ReadLog { from, below: from + 1000, seen: Vec::new() };
        (0..=self.transfers).step_by(1000).map(read).chain([Action::Reconcile(Vec::new())]).collect()
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        match action {
            Action::Transfer(Transfer { id, from, to, amount, moved }) => {
                // The server retries an autocommit call itself. It cannot retry the second statement of a block.
                if client.rng.random() {
                    client.begin(false).await?;
                    client.number(format!("SELECT v FROM {table} WHERE k = {from}")).await?;
                    client.maybe_pause().await;
                }
                let result = client.call(format!("SELECT {table}_transfer({id}, {from}, {to}, {amount})")).await;
                *moved = Some(match result {
                    Ok(rows) if rows == [[0]] => false,
                    Ok(rows) if rows == [[1]] => true,
                    Ok(rows) => return Err(Failure::impossible_result(format!("the function returned {rows:?}"))),
                    Err(failure) if failure.state == Some(SqlState::CHECK_VIOLATION) => {
                        return Err(Failure::impossible_result(format!("the function did not catch: {failure}")));
                    }
                    Err(failure) => return Err(failure),
                });
            }
            Action::ReadLog { from, below, seen } => {
                let query = format!("SELECT * FROM {table}_log WHERE transfer >= {from} AND transfer < {below}");
                *seen = triples(client.rows(query).await?)?;
            }
            Action::Reconcile(seen) => {
                let sums = format!("SELECT account, sum(delta) AS logged FROM {table}_log GROUP BY account");
                let query =
                    format!("SELECT k, v, coalesce(logged, 0) FROM {table} LEFT JOIN ({sums}) s ON account = k");
                *seen = triples(client.rows(query).await?)?;
            }
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let mut transfers = BTreeMap::new();
        for (at, operation) in history.iter().enumerate() {
            if let Action::Transfer(transfer) = operation.what {
                transfers.insert(transfer.id, (at, transfer));
            }
        }
        // For each transfer, the first operation that showed that it took effect.
        let mut witnesses: BTreeMap<i64, usize> = BTreeMap::new();
        for (at, action) in acknowledged(history) {
            match action {
                Action::Transfer(Transfer { id, moved: Some(true), .. }) => {
                    witnesses.entry(*id).or_insert(at);
                }
                Action::Transfer(_) => {}
                Action::Reconcile(accounts) => check_balances(accounts, at, found),
                Action::ReadLog { from, below, seen } => {
                    let mut logged: BTreeMap<i64, Vec<(i64, i64)>> = BTreeMap::new();
                    for &[id, account, delta] in seen {
                        logged.entry(id).or_default().push((account, delta));
                    }
                    for (id, rows) in &logged {
                        let Some(&(call, transfer)) = transfers.get(id) else {
                            found.record("garbage", format!("The log has transfer {id}, which no client sent."), [at]);
                            continue;
                        };
                        witnesses.entry(*id).or_insert(at);
                        if let Some((name, problem)) = log_anomaly(transfer, history[call].outcome, rows) {
                            found.record(name, format!("Transfer {id} {problem}: {rows:?}."), [call, at]);
                        }
                    }
                    for (id, &witness) in witnesses.range(*from..*below.max(from)) {
                        if history[witness].end < history[at].begin && !logged.contains_key(id) {
                            let text = format!("Transfer {id} took effect, and a later read found no log row.");
                            found.record("lost", text, [witness, at]);
                        }
                    }
                }
            }
        }
    }
}

fn triples(rows: Vec<Vec<i64>>) -> Result<Vec<[i64; 3]>, Failure> {
    let triple =
        |row: Vec<i64>| row.try_into().map_err(|row| Failure::impossible_result(format!("the row {row:?} has a NULL")));
    rows.into_iter().map(triple).collect()
}

/// The name and description of the anomaly in the log rows of one transfer. `rows` is not empty.
fn log_anomaly(transfer: Transfer, outcome: Outcome, rows: &[(i64, i64)]) -> Option<(&'static str, &'static str)> {
    let pair = [(transfer.from, -transfer.amount), (transfer.to, transfer.amount)];
    let counts = pair.map(|expected| rows.iter().filter(|row| **row == expected).count());
    if outcome == Outcome::Refused {
        Some(("G1a", "was refused and has log rows"))
    } else if transfer.moved == Some(false) {
        Some(("not-rolled-back", "ended in the exception handler and has log rows"))
    } else if counts[0] + counts[1] < rows.len() {
        Some(("garbage", "has log rows with another account or amount"))
    } else if counts.iter().any(|count| *count > 1) {
        Some(("duplicate", "was logged more than once"))
    } else if counts.contains(&0) {
        Some(("partial", "has only one of its two log rows"))
    } else {
        None
    }
}

fn check_balances(accounts: &[[i64; 3]], at: usize, found: &mut Anomalies) {
    let total: i128 = accounts.iter().map(|&[_, balance, _]| i128::from(balance)).sum();
    if total != i128::from(ACCOUNTS * OPENING_BALANCE) {
        found.record("wrong-total", format!("The accounts held {total}, not {}.", ACCOUNTS * OPENING_BALANCE), [at]);
    }
    for &[account, balance, logged] in accounts {
        if balance < 0 {
            found.record("overdraft", format!("Account {account} held {balance}."), [at]);
        }
        if OPENING_BALANCE.checked_add(logged) != Some(balance) {
            let text = format!("Account {account} went from {OPENING_BALANCE} to {balance}; its log sums to {logged}.");
            found.record("unexplained-balance", text, [at]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::{Ok, Refused, Unknown};
    use crate::workload::anomalies;

    const DEBIT: [i64; 3] = [1, 3, -5];
    const CREDIT: [i64; 3] = [1, 4, 5];
    const PAIR: &[[i64; 3]] = &[DEBIT, CREDIT];

    /// The anomalies of one transfer that is followed by two reads of the log.
    fn find_anomalies(outcome: Outcome, moved: Option<bool>, first: &[[i64; 3]], second: &[[i64; 3]]) -> String {
        let transfer = Action::Transfer(Transfer { id: 1, from: 3, to: 4, amount: 5, moved });
        let read = |seen: &[[i64; 3]]| (Action::ReadLog { from: 0, below: 9, seen: seen.into() }, Ok);
        anomalies::<Audit>(&[(transfer, outcome), read(first), read(second)])
    }

    #[test]
    fn correct_logs_are_accepted() {
        assert_eq!(find_anomalies(Ok, Some(true), PAIR, &[CREDIT, DEBIT]), "");
        assert_eq!(find_anomalies(Ok, Some(false), &[], &[]), "");
        assert_eq!(find_anomalies(Refused, Some(true), &[], &[]), "");
        assert_eq!(find_anomalies(Unknown, None, &[], &[]), "");
        assert_eq!(find_anomalies(Unknown, None, &[], PAIR), "");
    }

    #[test]
    fn lost_duplicate_and_partial_effects_are_found() {
        assert_eq!(find_anomalies(Ok, Some(true), &[], PAIR), "lost");
        assert_eq!(find_anomalies(Unknown, None, PAIR, &[]), "lost");
        assert_eq!(find_anomalies(Ok, Some(true), PAIR, &[DEBIT, CREDIT, DEBIT, CREDIT]), "duplicate");
        assert_eq!(find_anomalies(Unknown, None, &[], &[DEBIT, DEBIT]), "duplicate");
        assert_eq!(find_anomalies(Ok, Some(true), &[DEBIT], PAIR), "partial");
        assert_eq!(find_anomalies(Unknown, None, &[], &[CREDIT]), "partial");
    }

    #[test]
    fn log_rows_without_a_transfer_are_found() {
        assert_eq!(find_anomalies(Refused, Some(true), &[], PAIR), "G1a");
        assert_eq!(find_anomalies(Ok, Some(false), &[], &[CREDIT]), "not-rolled-back");
        assert_eq!(find_anomalies(Unknown, Some(false), &[], PAIR), "not-rolled-back");
        assert_eq!(find_anomalies(Ok, Some(true), PAIR, &[DEBIT, [1, 4, 6]]), "garbage");
        assert_eq!(find_anomalies(Ok, Some(true), PAIR, &[DEBIT, CREDIT, [2, 4, 5]]), "garbage");
    }

    #[test]
    fn balances_that_the_log_does_not_explain_are_found() {
        for (first, second, names) in [
            ([0, 95, -5], [1, 105, 5], ""),
            ([0, 100, 0], [1, 105, 5], "wrong-total"),
            ([0, 90, -5], [1, 110, 5], "unexplained-balance"),
            ([0, -1, -101], [1, 201, 101], "overdraft"),
        ] {
            let untouched = (2..ACCOUNTS).map(|account| [account, OPENING_BALANCE, 0]);
            let accounts = [first, second].into_iter().chain(untouched).collect();
            assert_eq!(anomalies::<Audit>(&[(Action::Reconcile(accounts), Ok)]), names);
        }
    }
}
