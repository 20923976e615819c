//! Checks transfers between accounts in different replica sets. Every read must see the same total. The final balances
//! must equal the sums of the transfers that took effect: all acknowledged ones, and no refused one.
//!
//! The tables are a small TPC-B: each transfer also adds its amount to a history table, from which the final balances
//! are derived.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use tokio::task::JoinSet;

use crate::grid::SETTLE;
use crate::sql::{Failure, Gateways, Session};
use crate::wait::eventually;

/// Each account's balance at the beginning.
const OPENING_BALANCE: i64 = 1000;
/// The attempts at one transfer by a client that retries. With their pauses, they outlast any failover.
const TRIES: u32 = 60;
/// Pause after the first try, and by how much it grows with each further one.
const PAUSE: Duration = Duration::from_millis(10);
/// The upper bound of the pause between attempts.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The clients' counters.
#[derive(Debug, Default)]
pub struct Counts {
    /// Transfers acknowledged.
    pub committed: AtomicU64,
    /// Attempts that were refused with 40001, or found no gateway.
    pub refused: AtomicU64,
    /// Attempts with an unknown outcome.
    pub unknown: AtomicU64,
    /// Readings of the total, each of which was right.
    pub totals: AtomicU64,
    /// The SQLSTATEs of all refusals and read errors; `none` for a connection that failed or broke.
    pub states: Mutex<BTreeSet<String>>,
}

impl Counts {
    fn record_refusal(&self, failure: &Failure) {
        let state = failure.code().unwrap_or("none").to_owned();
        self.states.lock().expect("no holder panics").insert(state);
    }
}

/// A running load of transfers and readings.
#[derive(Debug)]
pub struct Bank {
    gateways: Gateways,
    accounts: i64,
    /// The clients' counters, which may be read at any time.
    pub counts: Arc<Counts>,
    stop: Arc<AtomicBool>,
    clients: JoinSet<Result<TransferOutcomes, String>>,
}

/// The outcomes that a client saw, by transfer id.
#[derive(Debug, Default)]
struct TransferOutcomes {
    committed: Vec<i64>,
    unknown: Vec<i64>,
}

impl Bank {
    /// Makes the tables and fills them.
    pub async fn create(gateways: &Gateways, accounts: i64) -> Result<(), Failure> {
        let mut session = gateways.session(0);
        session
            .batch(
                "CREATE TABLE account (id bigint PRIMARY KEY, balance bigint NOT NULL) DISTRIBUTE BY HASH (id); \
                 CREATE TABLE transfer (id bigint PRIMARY KEY, source bigint NOT NULL, target bigint NOT NULL, amount bigint NOT NULL) \
                 DISTRIBUTE BY HASH (id)",
            )
            .await?;
        session
            .batch(&format!(
                "INSERT INTO account SELECT i, {OPENING_BALANCE} FROM generate_series(1, {accounts}) AS g(i)"
            ))
            .await
    }

    /// Starts `writers` clients that transfer and `readers` that sum the balances, spread over the gateways. `seed`
    /// decides what they do. A refused transfer is not retried, and the next one has new accounts.
    pub fn start(gateways: &Gateways, accounts: i64, writers: usize, readers: usize, seed: u64) -> Bank {
        Bank::start_with(gateways, accounts, writers, readers, seed, false)
    }

    /// Like [`Bank::start`], but each client retries its transfer until it commits, so none ends with an unknown
    /// outcome. [`Bank::finish`] fails if a transfer exhausts its attempts.
    pub fn start_retrying(gateways: &Gateways, accounts: i64, writers: usize, readers: usize, seed: u64) -> Bank {
        Bank::start_with(gateways, accounts, writers, readers, seed, true)
    }

    fn start_with(
        gateways: &Gateways,
        accounts: i64,
        writers: usize,
        readers: usize,
        seed: u64,
        persistent: bool,
    ) -> Bank {
        let (counts, stop) = (Arc::<Counts>::default(), Arc::<AtomicBool>::default());
        let mut clients = JoinSet::new();
        for client in 0..writers + readers {
            let (session, counts, stop) = (gateways.session(client), counts.clone(), stop.clone());
            let random = StdRng::seed_from_u64(seed.wrapping_add(client as u64));
            if client < writers {
                clients.spawn(transfers(session, counts, stop, accounts, client as i64, random, persistent));
            } else {
                clients.spawn(totals(session, counts, stop, accounts));
            }
        }
        Bank { gateways: gateways.clone(), accounts, counts, stop, clients }
    }

    /// Transfers acknowledged so far.
    pub fn committed(&self) -> u64 {
        self.counts.committed.load(Ordering::Relaxed)
    }

    /// Waits until this many more transfers are acknowledged.
    pub async fn progress(&self, transfers: u64) {
        let target = self.committed() + transfers;
        eventually(&format!("{transfers} more transfers"), SETTLE, async || {
            anyhow::ensure!(self.committed() >= target, "{} of {target}; {:?}", self.committed(), self.counts);
            Ok(())
        })
        .await;
    }

    /// Stops the clients and checks the tables.
    ///
    /// # Errors
    /// Describes the first invalid observation of a client, or invalid state of the tables.
    pub async fn finish(mut self) -> Result<Arc<Counts>, String> {
        self.stop.store(true, Ordering::Relaxed);
        let (mut committed, mut unknown) = (BTreeSet::new(), BTreeSet::new());
        while let Some(client) = self.clients.join_next().await {
            let outcomes = client.map_err(|panic| panic.to_string())??;
            committed.extend(outcomes.committed);
            unknown.extend(outcomes.unknown);
        }
        let mut session = self.gateways.session(0);
        let balances = pairs(&mut session, "SELECT id, balance FROM account ORDER BY id").await?;
        let outgoing = pairs(&mut session, "SELECT source, sum(amount) FROM transfer GROUP BY source").await?;
        let incoming = pairs(&mut session, "SELECT target, sum(amount) FROM transfer GROUP BY target").await?;
        if balances.len() as i64 != self.accounts {
            return Err(format!("{} accounts instead of {}", balances.len(), self.accounts));
        }
        let sum = |of: &[(i64, i64)], id: i64| of.iter().find(|(key, _)| *key == id).map_or(0, |(_, sum)| *sum);
        for (id, balance) in balances {
            let expected = OPENING_BALANCE - sum(&outgoing, id) + sum(&incoming, id);
            if balance != expected {
                return Err(format!("account {id} has {balance}, but the transfers say {expected}"));
            }
        }
        let recorded = session.rows("SELECT id FROM transfer").await.map_err(|failure| failure.to_string())?;
        let recorded: BTreeSet<i64> = recorded.iter().filter_map(|row| row[0].as_ref()?.parse().ok()).collect();
        if let Some(id) = committed.difference(&recorded).next() {
            return Err(format!("transfer {id} was acknowledged and is not recorded"));
        }
        if let Some(id) = recorded.iter().find(|id| !committed.contains(id) && !unknown.contains(id)) {
            return Err(format!("transfer {id} was refused and is recorded"));
        }
        Ok(self.counts)
    }
}

async fn pairs(session: &mut Session, sql: &str) -> Result<Vec<(i64, i64)>, String> {
    let rows = session.rows(sql).await.map_err(|failure| format!("{sql}: {failure}"))?;
    let number = |cell: &Option<String>| {
        cell.as_ref().and_then(|text| text.parse().ok()).ok_or(format!("{sql}: {cell:?} is no number"))
    };
    rows.iter().map(|row| Ok((number(&row[0])?, number(&row[1])?))).collect()
}

/// One client that transfers until it is stopped.
async fn transfers(
    mut session: Session,
    counts: Arc<Counts>,
    stop: Arc<AtomicBool>,
    accounts: i64,
    client: i64,
    mut random: StdRng,
    persistent: bool,
) -> Result<TransferOutcomes, String> {
    let (mut number, mut outcomes) = (0, TransferOutcomes::default());
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let source = random.random_range(1..=accounts);
        let target = (source + random.random_range(1..accounts) - 1) % accounts + 1;
        let amount = random.random_range(1..=10);
        let id = client << 32 | number;
        if persistent {
            transfer_with_retries(&mut session, &counts, id, source, target, amount).await?;
            outcomes.committed.push(id);
            continue;
        }
        match transfer(&mut session, id, source, target, amount).await {
            Ok(()) => {
                outcomes.committed.push(id);
                counts.committed.fetch_add(1, Ordering::Relaxed)
            }
            Err(Failure::Unknown(_)) => {
                outcomes.unknown.push(id);
                counts.unknown.fetch_add(1, Ordering::Relaxed)
            }
            Err(failure) => {
                require_expected_failure(&failure)?;
                counts.record_refusal(&failure);
                tokio::time::sleep(Duration::from_millis(5)).await;
                counts.refused.fetch_add(1, Ordering::Relaxed)
            }
        };
    }
    Ok(outcomes)
}

/// Retries one transfer until it commits. After an attempt with an unknown outcome, its id shows whether that attempt
/// took effect.
async fn transfer_with_retries(
    session: &mut Session,
    counts: &Counts,
    id: i64,
    source: i64,
    target: i64,
    amount: i64,
) -> Result<(), String> {
    let (mut maybe, mut last) = (false, String::new());
    for tried in 1..=TRIES {
        match transfer(session, id, source, target, amount).await {
            Ok(()) => {
                counts.committed.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            Err(failure) if maybe && failure.code() == Some("23505") => {
                counts.committed.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            Err(failure @ Failure::Unknown(_)) => {
                maybe = true;
                counts.unknown.fetch_add(1, Ordering::Relaxed);
                last = failure.to_string();
            }
            Err(failure) => {
                require_expected_failure(&failure)?;
                counts.record_refusal(&failure);
                counts.refused.fetch_add(1, Ordering::Relaxed);
                last = failure.to_string();
            }
        }
        tokio::time::sleep((PAUSE * tried).min(PAUSE_MAX)).await;
    }
    Err(format!("transfer {id} was not done in {TRIES} tries; the last was {last}"))
}

async fn transfer(session: &mut Session, id: i64, source: i64, target: i64, amount: i64) -> Result<(), Failure> {
    let inside = |error: tokio_postgres::Error| Failure::of(&error, false);
    let transaction = session.client().await?.transaction().await.map_err(inside)?;
    for (account, change) in [(source, -amount), (target, amount)] {
        transaction
            .execute("UPDATE account SET balance = balance + $1 WHERE id = $2", &[&change, &account])
            .await
            .map_err(inside)?;
    }
    transaction
        .execute("INSERT INTO transfer VALUES ($1, $2, $3, $4)", &[&id, &source, &target, &amount])
        .await
        .map_err(inside)?;
    transaction.commit().await.map_err(|error| Failure::of(&error, true))
}

/// One client that sums all balances until it is stopped.
async fn totals(
    mut session: Session,
    counts: Arc<Counts>,
    stop: Arc<AtomicBool>,
    accounts: i64,
) -> Result<TransferOutcomes, String> {
    while !stop.load(Ordering::Relaxed) {
        match session.number("SELECT sum(balance) FROM account").await {
            Ok(total) if total == accounts * OPENING_BALANCE => {
                counts.totals.fetch_add(1, Ordering::Relaxed);
            }
            Ok(total) => return Err(format!("a reader saw {total} in all instead of {}", accounts * OPENING_BALANCE)),
            Err(failure) => {
                require_expected_failure(&failure)?;
                counts.record_refusal(&failure);
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(TransferOutcomes::default())
}

/// Refusals that a failure in the grid may cause; any other is a fault of its own.
fn require_expected_failure(failure: &Failure) -> Result<(), String> {
    match failure.code() {
        None | Some("40001" | "58000" | "57P01" | "57P02" | "57P03" | "08006" | "08001" | "08004") => Ok(()),
        Some(_) => Err(format!("a client was {failure}")),
    }
}
