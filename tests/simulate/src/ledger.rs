//! A workload for disasters, in which acknowledged commits may be lost. Each transaction inserts an entry of two rows,
//! which usually lie in different replica sets.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use quorate_simulator::{Host, now};
use quorate_torture::history::Outcome;
use tokio::time::sleep;

use crate::grid::{self, Grid};
use crate::operator::{COMMAND_TIMEOUT, eventually};

const INTERVAL: Duration = Duration::from_millis(100);

/// The outcome of each entry and its time. Entry n has the rows 2n and 2n + 1.
#[derive(Default)]
pub(crate) struct Ledger(RefCell<Vec<(Outcome, Duration)>>);

/// The rows that a host's gateway sees after the statement `setting`, if any.
pub(crate) async fn rows(host: Host, setting: Option<&str>) -> anyhow::Result<BTreeSet<i64>> {
    let mut client = grid::connect(host).await?;
    if let Some(setting) = setting {
        client.execute(setting).await?;
    }
    Ok(client.numbers("SELECT id FROM ledger").await?.into_iter().collect())
}

impl Ledger {
    pub(crate) async fn create(grid: &Grid) -> anyhow::Result<Ledger> {
        let mut client = grid::connect(grid.hosts[0]).await?;
        client
            .execute("CREATE TABLE ledger (id bigint PRIMARY KEY, code bigint UNIQUE) DISTRIBUTE BY HASH (id)")
            .await?;
        // The recovery from an eviction must report the view.
        client.execute("CREATE MATERIALIZED VIEW entries AS SELECT id FROM ledger").await?;
        Ok(Ledger::default())
    }

    /// Inserts through every gateway for as long as `work` takes.
    pub(crate) async fn write_during<T>(&self, grid: &Grid, work: impl Future<Output = T>) -> T {
        let writers = join_all(grid.members().iter().map(|host| self.keep_writing(*host)));
        tokio::select! {
            result = work => result,
            _ = writers => unreachable!("writers never return"),
        }
    }

    async fn keep_writing(&self, host: Host) {
        loop {
            if let Ok(mut client) = grid::connect(host).await {
                while self.write(&mut client).await.is_ok() {
                    sleep(INTERVAL).await;
                }
            }
            sleep(INTERVAL).await;
        }
    }

    async fn write(&self, client: &mut quorate_torture::client::Client) -> anyhow::Result<()> {
        let entry = self.0.borrow().len();
        self.0.borrow_mut().push((Outcome::Unknown, now()));
        let (first, second) = (2 * entry, 2 * entry + 1);
        let result =
            client.execute(format!("INSERT INTO ledger VALUES ({first}, {first}), ({second}, {second})")).await;
        self.0.borrow_mut()[entry] = (result.as_ref().map_or_else(|failure| failure.outcome, |()| Outcome::Ok), now());
        Ok(result?)
    }

    /// The rows that were acknowledged before a time.
    pub(crate) fn acknowledged_before(&self, time: Duration) -> BTreeSet<i64> {
        let entries = self.0.borrow();
        let acknowledged = (0..).zip(entries.iter()).filter(|(_, (outcome, at))| *outcome == Outcome::Ok && *at < time);
        acknowledged.flat_map(|(entry, _)| [2 * entry, 2 * entry + 1]).collect()
    }

    /// Checks that every gateway writes again, and that no `required` row is lost. If `is_consistent`, every entry must
    /// also be whole or absent, and absent if it was refused.
    pub(crate) async fn check(&self, grid: &Grid, required: &BTreeSet<i64>, is_consistent: bool) -> anyhow::Result<()> {
        for &host in grid.members() {
            eventually(COMMAND_TIMEOUT, async || self.write(&mut grid::connect(host).await?).await).await?;
        }
        let (found, entries) = (rows(grid.hosts[0], None).await?, self.0.borrow().clone());
        let lost = Vec::from_iter(required.difference(&found));
        ensure!(lost.is_empty(), "undeclared loss: the rows {lost:?} of {} are missing", required.len());
        for row in &found {
            let outcome = usize::try_from(row / 2).ok().and_then(|entry| entries.get(entry));
            ensure!(outcome.is_some(), "the row {row} was never written");
            if is_consistent {
                ensure!(found.contains(&(row ^ 1)), "half a transaction: the row {row} lacks its partner");
                ensure!(!matches!(outcome, Some((Outcome::Refused, _))), "the row {row} is there, but was refused");
            }
        }
        Ok(())
    }
}
