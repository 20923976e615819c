//! Checks the rule for one faulty host: the clients of all other hosts are served within five seconds, and the status
//! names that host.
//!
//! One client on each host keeps updating rows of its own in all replica sets, with more data than fits into a packet.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use quorate_simulator::{Host, now};
use tokio::time::{sleep, timeout};

use crate::grid::{self, DATABASE, Grid, IDLE_DATABASE, host_name};
use crate::operator::eventually;

const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The age from which a fault must show in the status.
pub(crate) const DETECTION_MAX: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_millis(200);
const ROWS: usize = 8;

/// For each host, the times at which its client's requests began and were served. A request includes its retries.
#[derive(Default)]
pub(crate) struct Probes(RefCell<BTreeMap<Host, Vec<Request>>>);

struct Request {
    began: Duration,
    served: Option<Duration>,
    last_error: String,
}

pub(crate) async fn create_table(grid: &Grid) -> anyhow::Result<()> {
    for database in grid.plan.has_idle_database.then_some(IDLE_DATABASE).into_iter().chain([DATABASE]) {
        let mut client = grid::connect_to(grid.hosts[0], database).await?;
        client.execute("CREATE TABLE probes (id integer PRIMARY KEY, payload text) DISTRIBUTE BY HASH (id)").await?;
        let rows = (grid.hosts.len() + 1) * ROWS;
        client.execute(format!("INSERT INTO probes SELECT generate_series(0, {rows})")).await?;
    }
    Ok(())
}

/// Fails unless a host other than `victim` writes to the idle database in time.
pub(crate) async fn check_idle_database(grid: &Grid, victim: Host) -> anyhow::Result<()> {
    let host = grid.others(victim).next().context("there are several hosts")?;
    let write = async || {
        let mut client = grid::connect_to(host, IDLE_DATABASE).await?;
        Ok(client.execute(format!("UPDATE probes SET payload = repeat('x', 2000) WHERE id < {ROWS}")).await?)
    };
    let written = timeout(PAUSE_MAX, eventually(PAUSE_MAX, write)).await;
    written.with_context(|| format!("not served: the idle database through {}", host_name(host)))?
}

impl Probes {
    /// Runs the clients. Never returns.
    pub(crate) async fn run(&self, grid: &Grid) {
        join_all(grid.members().iter().map(|host| self.probe(*host))).await;
    }

    async fn probe(&self, host: Host) {
        let ids = Vec::from_iter((host.number() * ROWS..).take(ROWS).map(|id| id.to_string())).join(", ");
        let mut client = None;
        for round in 0..u32::MAX {
            let request = Request { began: now(), served: None, last_error: "no response".to_owned() };
            self.0.borrow_mut().entry(host).or_default().push(request);
            let statement = format!("UPDATE probes SET payload = repeat('{round:04}', 500) WHERE id IN ({ids})");
            loop {
                let attempt = async {
                    let mut session = match client.take() {
                        Some(session) => session,
                        None => grid::connect(host).await?,
                    };
                    session.execute(&statement).await?;
                    anyhow::Ok(session)
                };
                let result = attempt.await.map(|session| client = Some(session));
                self.record(host, &result);
                sleep(INTERVAL).await;
                if result.is_ok() {
                    break;
                }
            }
        }
    }

    fn record(&self, host: Host, result: &anyhow::Result<()>) {
        let mut probes = self.0.borrow_mut();
        let Some(request) = probes.get_mut(&host).and_then(|requests| requests.last_mut()) else { return };
        match result {
            Ok(()) => request.served = Some(now()),
            Err(error) => request.last_error = format!("{error:#}"),
        }
    }

    /// Waits until the requests in progress are served, or have taken too long.
    pub(crate) async fn finish_requests(&self) {
        let began = now();
        let is_open = |request: &Request| request.served.is_none() && request.began <= began;
        while now() <= began + PAUSE_MAX && self.0.borrow().values().flatten().any(is_open) {
            sleep(INTERVAL).await;
        }
    }

    /// Fails if a client of another host than `victim` has waited too long after the time `since`.
    pub(crate) fn check(&self, victim: Host, since: Duration) -> anyhow::Result<()> {
        for (host, requests) in self.0.borrow().iter().filter(|(host, _)| **host != victim) {
            for Request { began, served, last_error } in requests {
                let pause = served.unwrap_or(now()).saturating_sub(since.max(*began));
                ensure!(
                    pause <= PAUSE_MAX,
                    "not served: the client of {} has waited for {pause:?} from {began:?} on ({last_error})",
                    host_name(*host)
                );
            }
        }
        Ok(())
    }
}

/// Fails unless `dbStatus` names the faulty host, and sends the operator to no other.
pub(crate) async fn check_status(grid: &Grid, victim: Host) -> anyhow::Result<()> {
    if grid.operator.status().await?.elements.iter().all(|element| element.host != host_name(victim)) {
        return Ok(());
    }
    let (_, status) = grid.operator.try_run(&format!("dbStatus {DATABASE}")).await?;
    let names = |text: &str, host: Host| text.contains(&format!("{}.", host_name(host)));
    ensure!(names(&status, victim), "wrong status: it does not name {}\n{status}", host_name(victim));
    for step in status.lines().filter(|line| line.contains("Next:")) {
        let blames_another = grid.others(victim).any(|other| names(step, other));
        ensure!(!blames_another && !step.contains("permanently lost"), "wrong status: it advises {step}\n{status}");
    }
    Ok(())
}
