//! The disaster that loses random replica sets of an [`Inventory`], and checks the [`Forecast`] of its recovery.
//!
//! ```text
//! old rows | moves | a host stops | moves, late rows | a move begins | hosts are lost | the host returns | recovery
//! ```
//!
//! Each step between the old rows and the loss is optional, and a backup may be taken before or after the late rows.
//! No row is written during the loss, so the rows before it are known exactly. The other disasters cover that case.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use quorate_proto::admin::{DatabaseStatus, DbDistributeReply, Loss};
use quorate_simulator::{Crash, Host};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;

use crate::disasters::{LAG_MAX, REACTION_TIME, copies, follow_advice, replace};
use crate::faults::Fault;
use crate::forecast::Forecast;
use crate::grid::{self, DATABASE, Grid, host_name};
use crate::inventory::{self, Contents, Inventory, LATE, random_home};
use crate::operator::{COMMAND_TIMEOUT, eventually};
use crate::plan::pick;

/// The hosts that fail.
#[derive(Debug, Default)]
struct Failure {
    /// With their disks. None if replica sets that work are evicted.
    lost: Vec<Host>,
    /// It stops early, and returns after the loss.
    lagging: Option<Host>,
    /// A host that runs all the time.
    gateway: Option<Host>,
}

impl Failure {
    fn random(grid: &Grid, status: &DatabaseStatus, rng: &mut StdRng) -> Failure {
        if rng.random_ratio(1, 5) {
            return Failure { gateway: Some(pick(grid.members(), rng)), ..Failure::default() };
        }
        loop {
            let count = rng.random_range(2..grid.members().len());
            let lost = Vec::from_iter(grid.members().sample(rng, count).copied());
            let is_lost = |name: &str| lost.iter().any(|host| host_name(*host) == name);
            let sets = || status.replica_sets.iter().map(|set| set.number);
            let lacks_majority =
                |set| status.elements.iter().filter(|it| it.replica_set == set && is_lost(&it.host)).count() >= 2;
            let has_copy = |set| copies(grid, status, set).iter().any(|host| !lost.contains(host));
            // The last replica set cannot be evicted.
            if sets().any(lacks_majority) && sets().any(has_copy) {
                let others = Vec::from_iter(grid.members().iter().copied().filter(|host| !lost.contains(host)));
                // Only another copy can reveal the moves that a copy has missed.
                let has_intact_set = sets().any(|set| !lacks_majority(set));
                let lagging = (has_intact_set && rng.random_ratio(2, 3)).then(|| pick(&others, rng));
                let gateway = others.into_iter().find(|host| Some(*host) != lagging);
                return Failure { lost, lagging: lagging.filter(|_| gateway.is_some()), gateway };
            }
        }
    }
}

fn slot_move(sets: usize, rng: &mut StdRng) -> String {
    let slots = BTreeSet::from_iter((0..3).map(|_| random_home(rng)).collect::<Vec<_>>());
    let moves = Vec::from_iter(slots.iter().map(|slot| format!("{slot}={}", rng.random_range(1..=sets))));
    format!("dbDistribute {DATABASE} -slots {} -apply", moves.join(","))
}

/// Moves up to three tables or groups of slots.
async fn make_moves(
    grid: &Grid,
    inventory: &Inventory,
    (host, sets): (Host, usize),
    rng: &mut StdRng,
) -> anyhow::Result<()> {
    for _ in 0..rng.random_range(0..=3) {
        match rng.random_ratio(2, 3) {
            true => inventory::execute(host, &inventory.random_move(rng)).await?,
            false => grid.operator.run_with_retries(&slot_move(sets, rng)).await?,
        }
    }
    Ok(())
}

async fn recreate_database(grid: &Grid, sets: usize) -> anyhow::Result<DatabaseStatus> {
    let create = format!("dbCreate NAME --replica-sets {sets} -wait");
    for command in
        ["gridUpgrade -finalize", "dbUnload NAME -force -wait", "dbDestroy NAME -wait", &create, "dbOpen NAME"]
    {
        grid.operator.run_with_retries(&command.replace("NAME", DATABASE)).await?;
    }
    grid.await_health().await?;
    grid.operator.status().await
}

async fn dry_run(grid: &Grid, command: &str) -> anyhow::Result<Loss> {
    let words = command.split(' ').filter(|word| !["-apply", "-yes", "-nowait"].contains(word));
    let command = format!("{} -dryRun", Vec::from_iter(words).join(" "));
    // For the log.
    grid.operator.try_run(&command).await?;
    grid.operator.json::<DbDistributeReply>(&command).await?.loss.context("the dry run describes no loss")
}

/// Evicts some of the replica sets while they work.
async fn evict_working_sets(grid: &Grid, rng: &mut StdRng) -> anyhow::Result<Forecast> {
    let status = grid.operator.status().await?;
    let count = rng.random_range(1..status.replica_sets.len());
    let sets = Vec::from_iter(status.replica_sets.sample(rng, count).map(|set| set.number));
    let hosts = BTreeSet::from_iter(sets.iter().flat_map(|set| copies(grid, &status, *set)));
    let hosts: String = hosts.into_iter().map(|host| format!(" -evict {}", host_name(host))).collect();
    let only: String = sets.iter().map(|set| format!(" -only {set}")).collect();
    let command = format!("dbDistribute {DATABASE}{hosts}{only} -apply -yes");
    let eviction = Some(dry_run(grid, &command).await?);
    grid.operator.run(&command).await?;
    Ok(Forecast { eviction, ..Forecast::default() })
}

/// Follows the advice of the status, with a dry run before each command that loses data.
async fn recover(grid: &Grid) -> anyhow::Result<Forecast> {
    let forecast = RefCell::new(Forecast::default());
    let predict = async |command: &str| {
        let is_eviction = command.contains("-evict");
        if !is_eviction && !command.starts_with("dbRevive") {
            return Ok(());
        }
        let (status, loss) = (grid.operator.status().await?, Some(dry_run(grid, command).await?));
        let forecast = &mut *forecast.borrow_mut();
        if forecast.eviction.is_none() && forecast.revival.is_none() {
            // Without a replica set that works, the status has no catalog.
            forecast.status = Some(status).filter(|status| status.replica_sets.iter().any(|set| set.available));
        }
        *(if is_eviction { &mut forecast.eviction } else { &mut forecast.revival }) = loss;
        Ok(())
    };
    follow_advice(grid, predict).await?;
    Ok(forecast.into_inner())
}

/// A backup must be advised if it has rows that are lost, and the advised command must bring them back.
async fn check_backup(
    grid: &Grid,
    (inventory, forecast): (&Inventory, &Forecast),
    (saved, after): (Option<&Contents>, &Contents),
) -> anyhow::Result<()> {
    let Some(command) = forecast.restore_command() else {
        let helps = saved.is_some_and(|saved| saved.iter().any(|(table, rows)| !rows.is_subset(&after[table])));
        ensure!(!helps, "the backup has rows that are lost, but was not advised\n{forecast:#?}");
        return Ok(());
    };
    let restored = format!("{DATABASE}_restored");
    grid.operator.run_with_retries(command).await?;
    grid.operator.run_with_retries(&format!("dbOpen {restored}")).await?;
    ensure!(Some(&inventory.contents(grid.hosts[0], &restored).await?) == saved, "the advised backup has other rows");
    Ok(())
}

pub(crate) async fn run(grid: &Grid, location: &Path, rng: &mut StdRng) -> anyhow::Result<()> {
    let (operator, sets) = (&grid.operator, rng.random_range(2..=4));
    let failure = Failure::random(grid, &recreate_database(grid, sets).await?, rng);
    let gateway = failure.gateway.unwrap_or_else(|| {
        *grid.members().iter().find(|host| !failure.lost.contains(host)).expect("not all hosts are lost")
    });
    tracing::info!(?failure, "hosts will fail");
    let mut inventory = Inventory::create(gateway, rng).await?;
    make_moves(grid, &inventory, (gateway, sets), rng).await?;

    std::fs::create_dir(location)?;
    let (backup_step, mut saved) = (rng.random_range(0..3), None);
    let mut back_up_at = async |step, inventory: &Inventory| {
        if step == backup_step {
            operator.run_with_retries(&format!("dbBackup {DATABASE} -to {}", location.display())).await?;
            saved = Some(inventory.contents(gateway, DATABASE).await?);
        }
        anyhow::Ok(())
    };
    back_up_at(0, &inventory).await?;
    sleep(LAG_MAX).await;
    if let Some(host) = failure.lagging {
        grid.retire(host);
        host.crash(Crash::Kill);
    }
    sleep(LAG_MAX).await;
    let late_ms = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    let late_ms = (!grid.plan.has_fault(|fault| matches!(fault, Fault::Clock | Fault::Drift))).then_some(late_ms);
    make_moves(grid, &inventory, (gateway, sets), rng).await?;
    inventory.insert(gateway, LATE, 20).await?;
    back_up_at(1, &inventory).await?;
    let (before, slots) = (inventory.contents(gateway, DATABASE).await?, Inventory::slots(gateway, false).await?);
    sleep(LAG_MAX).await;

    let forecast = match failure.lost.is_empty() {
        true => evict_working_sets(grid, rng).await?,
        false => {
            let (kind, statement) = (rng.random_range(0..4), inventory.random_move(rng));
            let command = format!("dbDistribute {DATABASE} -replicaSets {} -apply -nowait", sets - 1);
            let last_move = async {
                match kind {
                    0 => drop(grid::connect(gateway).await?.execute(statement).await),
                    1 => drop(operator.try_run(&command).await?),
                    _ => {}
                }
                anyhow::Ok(())
            };
            let loss = async {
                sleep(Duration::from_millis(rng.random_range(0..1500))).await;
                tracing::info!("hosts are lost");
                failure.lost.iter().for_each(|host| grid.lose(*host));
                failure.lagging.into_iter().for_each(|host| grid.start(host));
                sleep(REACTION_TIME).await;
            };
            // The move may wait for the recovery.
            tokio::select! {
                () = loss => {}
                result = async { last_move.await?; std::future::pending().await } => return result,
            }
            recover(grid).await?
        }
    };
    let notes = eventually(COMMAND_TIMEOUT, async || {
        let reply: DbDistributeReply = operator.json(&format!("dbDistribute {DATABASE} -list")).await?;
        ensure!(reply.goal == 0 || !reply.recovering, "the recovery has not ended");
        Ok(reply.notes)
    });
    let notes = notes.await?;
    if !failure.lost.is_empty() {
        replace(grid, &failure.lost).await?;
    }
    // The move may have emptied the only replica set that failed.
    if forecast.eviction.is_some() || forecast.revival.is_some() {
        let lost_slots = Inventory::slots(gateway, true).await?;
        ensure!(lost_slots == slots, "of the slots {slots:?}, only {lost_slots:?} are lost");
        forecast.check_slots(&lost_slots, &notes)?;
    }
    let after = inventory.contents(gateway, DATABASE).await?;
    forecast.check_rows(&inventory, (&before, &after), late_ms)?;
    forecast.check_sequences((&inventory.sequences, &Inventory::draw(gateway).await?), &notes)?;
    check_backup(grid, (&inventory, &forecast), (saved.as_ref(), &after)).await
}
