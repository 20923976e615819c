//! Maintenance operations on a grid in use. Each must complete whatever faults strike meanwhile.

use anyhow::ensure;
use clap::ValueEnum;
use quorate_proto::admin::{DbDistributeReply, MgmtStatusReply};
use quorate_simulator::{Exit, Host};
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::grid::{DATABASE, Grid, MANAGERS, gateway, host_name};
use crate::operator::{COMMAND_TIMEOUT, eventually};
use crate::plan::pick;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Operation {
    /// Stops an instance gracefully, and starts it again.
    Drain,
    /// Adds the spare host, and deletes it again.
    Add,
    /// Loses a host with its disk, and replaces it.
    Replace,
    /// Unloads the database by force, and loads it.
    Reload,
    /// Changes the number of replica sets.
    Redistribute,
    /// Makes a standby the active management instance.
    SwitchManager,
    /// Finalizes an upgrade. The grid is created at the previous feature level.
    Finalize,
}

impl Operation {
    /// Whether clients must be served meanwhile, even beside a faulty host. The others stop a host or the database.
    pub(crate) fn keeps_serving(self) -> bool {
        !matches!(self, Operation::Drain | Operation::Replace | Operation::Reload)
    }

    pub(crate) async fn perform(self, grid: &Grid, mut rng: StdRng) -> anyhow::Result<()> {
        let (operator, host) = (&grid.operator, pick(grid.members(), &mut rng));
        match self {
            Operation::Drain => drain(grid, host).await,
            Operation::Add => add_and_delete(grid).await,
            Operation::Replace => {
                grid.lose(host);
                operator.run_with_retries(&format!("instanceReplace {} -apply", host_name(host))).await?;
                grid.start(host);
                operator.run_with_retries("modelApply -wait").await
            }
            Operation::Reload => {
                operator.run_with_retries(&format!("dbUnload {DATABASE} -force")).await?;
                operator.run_with_retries(&format!("dbLoad {DATABASE} -wait")).await?;
                operator.run_with_retries(&format!("dbOpen {DATABASE}")).await
            }
            Operation::Redistribute => redistribute(grid, &mut rng).await,
            Operation::Finalize => operator.run_with_retries("gridUpgrade --finalize").await,
            Operation::SwitchManager => {
                let wanted = host_name(grid.hosts[rng.random_range(0..MANAGERS)]);
                eventually(COMMAND_TIMEOUT, async || {
                    operator.try_run(&format!("mgmtActiveSwitch {wanted}")).await?;
                    let status: MgmtStatusReply = operator.json("mgmtStatus").await?;
                    let active = status.managers.first().filter(|_| status.managed);
                    ensure!(active.is_some_and(|active| active.host == wanted), "{wanted} does not become active");
                    Ok(())
                })
                .await
            }
        }
    }
}

async fn drain(grid: &Grid, host: Host) -> anyhow::Result<()> {
    grid.drain(host);
    eventually(COMMAND_TIMEOUT, async || {
        ensure!(!host.is_running(), "{} does not stop", host_name(host));
        Ok(())
    })
    .await?;
    ensure!(
        !matches!(host.exit(), Some(Exit::Returned(Err(_)))),
        "{} has stopped with {:?}",
        host_name(host),
        host.exit()
    );
    grid.start(host);
    Ok(())
}

async fn add_and_delete(grid: &Grid) -> anyhow::Result<()> {
    let (operator, spare, members) = (&grid.operator, grid.spare(), grid.members().len());
    grid.start(spare);
    grid.gateways.send_modify(|gateways| gateways.push(gateway(&spare)));
    operator.await_instances(members + 1).await?;
    operator.run_with_retries("modelApply -wait").await?;
    grid.gateways.send_modify(|gateways| gateways.truncate(members));
    grid.retire(spare);
    eventually(COMMAND_TIMEOUT, async || {
        operator.try_run(&format!("instanceDelete {} -apply -wait", host_name(spare))).await?;
        ensure!(operator.instances().await? == members, "{} is not deleted", host_name(spare));
        Ok(())
    })
    .await?;
    grid.lose(spare);
    Ok(())
}

async fn redistribute(grid: &Grid, rng: &mut StdRng) -> anyhow::Result<()> {
    let operator = &grid.operator;
    let current = eventually(COMMAND_TIMEOUT, async || operator.status().await).await?.replica_sets.len();
    let wanted = pick(&Vec::from_iter((1..=5).filter(|count| *count != current)), rng);
    eventually(COMMAND_TIMEOUT, async || {
        let reply: DbDistributeReply = operator.json(&format!("dbDistribute {DATABASE} -list")).await?;
        ensure!(reply.goal == 0, "the redistribution is in progress: {}", reply.state);
        if reply.rolled_back || operator.status().await?.replica_sets.len() == wanted {
            return Ok(reply);
        }
        operator.run(&format!("dbDistribute {DATABASE} -replicaSets {wanted} -apply -nowait")).await?;
        anyhow::bail!("the redistribution has only begun")
    })
    .await
    .and_then(|reply| {
        ensure!(!reply.rolled_back, "the redistribution was rolled back: {}", reply.notes.join(" "));
        Ok(())
    })
}
