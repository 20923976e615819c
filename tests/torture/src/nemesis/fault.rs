//! The faults that can be injected into a local grid.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use crate::grid::disk::Condition;
use crate::grid::operator::eventually;
use crate::grid::proxy::Link;
use crate::grid::{DATABASE, Grid, Host, MANAGERS};

/// A kind of fault. An episode injects its faults in this order, starting with those that need a healthy grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// One more instance joins, gets elements, and is deleted again
    Add,
    /// An instance is lost with its disk, and replaced
    Replace,
    /// An instance is restarted with the other version; needs --old-quorate
    Upgrade,
    /// An instance transfers its leaderships, stops, and takes them back
    Drain,
    /// The database is unloaded by force, and loaded again
    Reload,
    /// The number of replica sets grows, or shrinks back, and rows move
    Redistribute,
    /// A standby is made the active management instance
    SwitchManager,
    /// Bits flip in the stores of one or two running instances, which must repair them without an operator
    BitRot,
    /// A bit flips in a file; the instance is started on it, and then replaced
    Damage,
    /// A wall clock jumps, by a second to a month, ahead or back
    Clock,
    /// kill -9 of the active management instance
    KillManager,
    /// kill -9 of all instances of one replica set
    KillSet,
    /// Every fsync of an instance takes 300 ms
    SlowDisk,
    /// An instance's disk is full
    FullDisk,
    /// An instance's disk writes fail
    WriteError,
    /// An instance's fsyncs fail, and the unsynced data is lost
    SyncError,
    /// Every link delays by up to 150 ms
    Slow,
    /// An instance is cut off from the others, though not from clients
    Partition,
    /// Two instances cannot reach each other, but reach all others
    Bridge,
    /// An instance can only receive, or only send
    OneWay,
    /// An instance loses large packets, as with a wrong MTU
    LargeLoss,
    /// An instance's network links flap
    Flap,
    /// SIGSTOP for an instance
    Freeze,
    /// kill -9 of an instance
    Kill,
    /// kill -9 of all instances
    KillAll,
    /// All instances lose power, and with it their unsynced data
    PowerCut,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// Faults that are injected together, at the same instance: `clock+partition`.
#[derive(Clone, Debug)]
pub struct Faults(BTreeSet<Fault>);

impl Faults {
    /// The faults in the order of their injection.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Fault> {
        self.0.iter().copied()
    }

    /// Whether this is one of them.
    pub fn has(&self, fault: Fault) -> bool {
        self.0.contains(&fault)
    }
}

impl From<Fault> for Faults {
    fn from(fault: Fault) -> Faults {
        Faults([fault].into())
    }
}

impl FromStr for Faults {
    type Err = String;

    fn from_str(text: &str) -> Result<Faults, String> {
        let known =
            |name| Fault::from_str(name, false).map_err(|_| format!("there is no fault {name:?}; --help lists them"));
        let faults = Faults(text.split('+').filter(|_| text != "none").map(known).collect::<Result<_, _>>()?);
        match faults.iter().filter(|fault| *fault <= Fault::Damage).collect::<Vec<_>>()[..] {
            [one, other, ..] => {
                Err(format!("{one} and {other} both need the operator: let them take turns, as in {one},{other}"))
            }
            _ => Ok(faults),
        }
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(|fault| fault.to_string()).collect::<Vec<_>>().join("+"))
    }
}

/// All hosts but this one, including the spare one.
fn others(grid: &Grid, victim: usize) -> impl Iterator<Item = usize> + use<> {
    (1..=grid.size() + 1).filter(move |other| *other != victim)
}

impl Fault {
    /// Whether it needs feature level 2.
    pub fn needs_level_2(self) -> bool {
        matches!(
            self,
            Fault::Add
                | Fault::Replace
                | Fault::BitRot
                | Fault::Damage
                | Fault::Redistribute
                | Fault::SwitchManager
                | Fault::KillManager
        )
    }

    /// Injects the fault, and returns a description.
    pub(super) async fn inject(self, grid: &mut Grid, victim: usize, rng: &mut StdRng) -> anyhow::Result<String> {
        let all: Vec<usize> = (1..=grid.size() + 1).collect();
        let (cut, cut_is) =
            if rng.random_ratio(2, 3) { (Link::Silent, "silently") } else { (Link::Refused, "with refusals") };
        let what = match self {
            Fault::Add => return grid.grow().await.map(|()| format!("instance{} joins", all.len())),
            Fault::Replace => {
                grid.replace(victim).await?;
                grid.supervise()?;
                "is replaced".to_owned()
            }
            Fault::Upgrade => {
                drain(grid, victim).await?;
                let is_new = grid.change_program(victim);
                grid.supervise()?;
                format!("gets the {} program", if is_new { "new" } else { "old" })
            }
            Fault::Drain => drain(grid, victim).await.map(|()| "drains".to_owned())?,
            Fault::Reload => {
                return grid
                    .operator
                    .run_with_retries(&format!("dbUnload {DATABASE} -force"))
                    .await
                    .map(|()| "the database is unloaded".to_owned());
            }
            Fault::Redistribute => {
                let sets = grid.redistribute(rng.random_range(1..=3)).await?;
                return Ok(format!("the number of replica sets changes to {sets}"));
            }
            Fault::SwitchManager => {
                let active = eventually(async || grid.operator.active_manager().await).await?;
                let standby = (active + rng.random_range(0..MANAGERS - 1)) % MANAGERS + 1;
                grid.operator.run_with_retries(&format!("mgmtActiveSwitch localhost.instance{standby}")).await?;
                return Ok(format!("management moves from instance{active} to instance{standby}"));
            }
            Fault::KillManager => {
                let active = eventually(async || grid.operator.active_manager().await).await?;
                return grid.kill(&[active]).await.map(|()| format!("instance{active}, the active manager, is killed"));
            }
            Fault::BitRot => {
                let other = rng.random_range(1..=grid.size());
                let mut places = Vec::new();
                for number in BTreeSet::from([victim, other]) {
                    let file = eventually(async || Ok(grid.host(number).disk().rot(rng)?)).await?;
                    places.push(file.display().to_string());
                    grid.rotten_files.push(file);
                }
                return Ok(format!("bits flip in {}", places.join(" and ")));
            }
            Fault::Damage => {
                grid.kill(&[victim]).await?;
                let place = grid.host(victim).disk().damage(rng)?;
                grid.supervise()?;
                grid.host(victim).may_end = true;
                format!("has a wrong bit at {place}")
            }
            Fault::Clock => {
                let jump = 2_f64.powf(rng.random_range(0.0..21.0)) as i64 * if rng.random_ratio(2, 3) { 1 } else { -1 };
                grid.host(victim).set_clock(jump)?;
                tokio::time::sleep(Host::CLOCK_LAG).await;
                format!("has its clock at {jump:+} s")
            }
            Fault::SlowDisk => inject_disk_fault(grid, victim, Condition::Slow, "has a slow disk")?,
            Fault::FullDisk => inject_disk_fault(grid, victim, Condition::Full, "has a full disk")?,
            Fault::WriteError => inject_disk_fault(grid, victim, Condition::WritesFail, "cannot write")?,
            Fault::SyncError => inject_disk_fault(grid, victim, Condition::SyncsFail, "cannot sync")?,
            Fault::Slow => {
                let most = Duration::from_millis(rng.random_range(5..=150));
                for from in all {
                    others(grid, from)
                        .for_each(|to| grid.network.set(from, to, Link::Open(most.mul_f64(rng.random()))));
                }
                return Ok(format!("links delay by up to {most:?}"));
            }
            Fault::Partition => {
                grid.network.set_between(victim, others(grid, victim), cut);
                format!("is cut off {cut_is}")
            }
            Fault::Bridge => {
                let other = (victim + rng.random_range(0..grid.size() - 1)) % grid.size() + 1;
                grid.network.set_between(victim, [other], cut);
                format!("is cut from instance{other} {cut_is}")
            }
            Fault::OneWay => {
                let is_deaf = rng.random();
                for (from, to) in
                    others(grid, victim).map(|other| if is_deaf { (other, victim) } else { (victim, other) })
                {
                    grid.network.set(from, to, Link::Silent);
                }
                if is_deaf { "hears nobody" } else { "is heard by nobody" }.to_owned()
            }
            Fault::LargeLoss => {
                let (incoming, outgoing, which) =
                    [(true, false, "incoming"), (false, true, "outgoing"), (true, true, "all")][rng.random_range(0..3)];
                for other in others(grid, victim) {
                    let links = [incoming.then_some((other, victim)), outgoing.then_some((victim, other))];
                    links.into_iter().flatten().for_each(|(from, to)| grid.network.set(from, to, Link::LosesLarge));
                }
                format!("loses {which} large packets")
            }
            Fault::Flap => "has links that come and go".to_owned(),
            Fault::Freeze => grid.host(victim).signal("STOP").await.map(|()| "is frozen".to_owned())?,
            Fault::Kill => grid.kill(&[victim]).await.map(|()| "is killed".to_owned())?,
            Fault::KillSet => {
                let sets = eventually(async || grid.operator.replica_set_members().await).await?;
                let victims: Vec<usize> =
                    sets.choose(rng).context("there is no replica set")?.iter().map(|(number, _)| *number).collect();
                return grid.kill(&victims).await.map(|()| format!("the instances {victims:?} are killed"));
            }
            Fault::KillAll => return grid.kill(&all).await.map(|()| "all are killed".to_owned()),
            Fault::PowerCut => {
                grid.kill(&all).await?;
                let lost: u64 =
                    all.into_iter().map(|number| grid.host(number).disk().lose_unsynced(rng)).sum::<Result<_, _>>()?;
                return Ok(format!("all lose their power, and {lost} bytes"));
            }
        };
        Ok(format!("instance{victim} {what}"))
    }

    /// The recovery steps that remain after [`Grid::heal`].
    pub(super) async fn repair(self, grid: &mut Grid, victim: usize) -> anyhow::Result<()> {
        match self {
            Fault::Add => {
                grid.balance().await?;
                grid.shrink().await
            }
            Fault::Replace => grid.balance().await,
            Fault::Redistribute => grid.finish_redistribution().await,
            Fault::BitRot => {
                let files = std::mem::take(&mut grid.rotten_files);
                let repaired = eventually(async || {
                    let left = files.iter().find(|file| file.exists());
                    left.map_or(Ok(()), |file| Err(anyhow::anyhow!("{} is not repaired", file.display())))
                });
                grid.supervising(repaired).await
            }
            // Undetected damage on several instances would add up to the loss of a majority.
            Fault::Damage => {
                grid.supervise()?;
                grid.replace(victim).await?;
                grid.balance().await
            }
            Fault::Reload => {
                let operator = grid.operator.clone();
                grid.supervising(operator.run_with_retries(&format!("dbLoad {DATABASE} -wait"))).await?;
                operator.run_with_retries(&format!("dbOpen {DATABASE}")).await
            }
            // As Linux drops the pages that it failed to write.
            Fault::SyncError => {
                grid.kill(&[victim]).await?;
                Ok(grid
                    .host(victim)
                    .disk()
                    .lose_unsynced(&mut rand::SeedableRng::seed_from_u64(victim as u64))
                    .map(drop)?)
            }
            _ => Ok(()),
        }
    }
}

fn inject_disk_fault(
    grid: &mut Grid,
    victim: usize,
    condition: Condition,
    description: &str,
) -> anyhow::Result<String> {
    let host = grid.host(victim);
    host.may_end |= condition != Condition::Slow;
    host.disk().set(condition)?;
    Ok(description.to_owned())
}

async fn drain(grid: &mut Grid, victim: usize) -> anyhow::Result<()> {
    let host = grid.host(victim);
    host.may_end = true;
    host.signal("TERM").await?;
    eventually(async || {
        ensure!(!host.is_running(), "instance{victim} does not stop");
        Ok(())
    })
    .await
}

/// Flaps the links forever, at about the pace of elections.
pub(super) async fn flap(grid: &Grid, victim: usize, rng: &mut StdRng) {
    loop {
        for other in others(grid, victim) {
            let link = [Link::Silent, Link::Refused, Link::Open(Duration::ZERO)][rng.random_range(0..3)];
            grid.network.set_between(victim, [other], link);
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(20..900))).await;
    }
}
