//! A small grid in one process, with hosts that can be killed and restarted, and links that can be cut.

mod machine;
mod proxy;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_platform::Listener;
use quorate_raft::log::{LogOptions, LogStore};
use quorate_raft::peers::{Identity, Peers};
use quorate_raft::{ElementId, Group, GroupId, GroupOptions, InstanceId, Member, RaftHost, RaftTimeouts};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use uuid::Uuid;

pub use machine::{RecordingMachine, command};
pub use proxy::{Mode, Proxy};

/// The service numbers of the wire protocol.
pub const APPEND: u8 = 1;
pub const VOTE: u8 = 2;
pub const TRANSFER: u8 = 4;
pub const QUORUM_CHECK: u8 = 5;
pub const SNAPSHOT: u8 = 6;

/// How long a test waits for an expected event. Far longer than needed on an idle machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);

pub const SET: GroupId = GroupId { database: 1, set: 1 };

pub fn times() -> RaftTimeouts {
    RaftTimeouts {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(500),
        election_max: Duration::from_millis(1000),
    }
}

/// Polls `check` until it returns a value.
pub async fn eventually<T, F>(what: &str, mut check: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = check().await {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until a condition holds.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || std::future::ready(holds().then_some(()))).await;
}

/// The parts of a host that exist only while it runs.
pub struct Running {
    pub raft: RaftHost,
    pub peers: Peers,
    pub groups: BTreeMap<GroupId, (Group, Arc<RecordingMachine>)>,
    address: SocketAddr,
    acceptor: JoinHandle<()>,
}

/// One host, which may be running or stopped.
pub struct Host {
    pub instance: InstanceId,
    pub directory: PathBuf,
    pub running: Option<Running>,
    incarnation: u32,
    /// The log of the previous run, which must be closed before a restart.
    log: Weak<LogStore>,
}

/// Hosts 1 to n, with a proxy for each direction between each pair.
pub struct Grid {
    pub id: Uuid,
    pub hosts: Vec<Host>,
    /// The proxies, by calling and called instance.
    pub links: BTreeMap<(InstanceId, InstanceId), Proxy>,
    times: RaftTimeouts,
    leases: bool,
    _directory: TempDir,
}

impl Grid {
    pub async fn start(hosts: u32) -> Self {
        Self::start_with(hosts, times(), false).await
    }

    async fn start_with(hosts: u32, times: RaftTimeouts, leases: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut links = BTreeMap::new();
        for from in 1..=hosts {
            for to in (1..=hosts).filter(|to| *to != from) {
                links.insert((from, to), Proxy::start().await);
            }
        }
        let host = |instance: InstanceId| Host {
            instance,
            directory: directory.path().join(format!("host{instance}")),
            running: None,
            incarnation: 0,
            log: Weak::new(),
        };
        let hosts: Vec<Host> = (1..=hosts).map(host).collect();
        let mut grid = Self { id: Uuid::new_v4(), hosts, links, times, leases, _directory: directory };
        for instance in 1..=grid.hosts.len() as u32 {
            grid.start_host(instance).await;
        }
        grid
    }

    /// Three hosts, each with one element of each of `sets` groups. [`element`] gives their ids.
    pub async fn with_sets(sets: u32) -> Self {
        Self::with_sets_and_times(sets, times()).await
    }

    /// Like [`Grid::with_sets`], with other timeouts.
    pub async fn with_sets_and_times(sets: u32, times: RaftTimeouts) -> Self {
        Self::start_with(3, times, false).await.bootstrap(sets).await
    }

    /// Three hosts with leases, and an element of [`SET`] on each.
    pub async fn with_leases() -> Self {
        Self::start_with(3, times(), true).await.bootstrap(1).await
    }

    async fn bootstrap(self, sets: u32) -> Self {
        let mut grid = self;
        for set in 1..=sets {
            let id = GroupId { database: 1, set };
            for instance in 1..=3 {
                grid.start_element(instance, id, element(set, instance)).await;
            }
            let members = (1..=3).map(|i| (element(set, i), Member { instance: i })).collect();
            grid.group(1, id).initialize(members).await.unwrap();
        }
        grid
    }

    /// Sets the mode of all links of an instance, in both directions.
    pub fn isolate(&self, instance: InstanceId, mode: Mode) {
        for ((from, to), link) in &self.links {
            if *from == instance || *to == instance {
                link.set(mode);
            }
        }
    }

    /// Bypasses the proxies from now on.
    pub fn connect_directly(&self) {
        for (from, to) in self.links.keys() {
            self.running(*from).peers.set_address(*to, &self.running(*to).address.to_string());
        }
    }

    pub fn host(&self, instance: InstanceId) -> &Host {
        &self.hosts[instance as usize - 1]
    }

    pub fn running(&self, instance: InstanceId) -> &Running {
        self.host(instance).running.as_ref().expect("the host runs")
    }

    pub fn group(&self, instance: InstanceId, id: GroupId) -> Group {
        self.running(instance).groups[&id].0.clone()
    }

    pub fn machine(&self, instance: InstanceId, id: GroupId) -> Arc<RecordingMachine> {
        self.running(instance).groups[&id].1.clone()
    }

    pub async fn start_host(&mut self, instance: InstanceId) {
        let (links, leases) = (&self.links, self.leases);
        let host = &mut self.hosts[instance as usize - 1];
        assert!(host.running.is_none());
        host.incarnation += 1;
        std::fs::create_dir_all(&host.directory).unwrap();
        let listener = Listener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let peers = Peers::new(Identity { grid: self.id, instance, incarnation: host.incarnation });
        for ((from, to), link) in links {
            if *from == instance {
                peers.set_address(*to, &link.address);
            }
            if *to == instance {
                link.set_target(Some(address));
            }
        }
        // The previous log keeps its directory locked for a moment after its last handle is dropped.
        let path = host.directory.join("log");
        let log = eventually("the log of the last run is closed", async || {
            if host.log.strong_count() > 0 {
                return None;
            }
            match LogStore::open(&path, LogOptions { leases, ..LogOptions::default() }) {
                Err(error) if error.to_string().contains("lock hold by current process") => None,
                opened => Some(opened.unwrap()),
            }
        })
        .await;
        // Give half of the hosts a bulk runtime, so that quorum checks are tested over both the bulk and the consensus
        // connections.
        if peers.identity().instance % 2 == 1 {
            peers.set_bulk_runtime(tokio::runtime::Handle::current());
        }
        let raft = RaftHost::new(log, peers.clone(), &self.times).unwrap();
        let accepting = peers.clone();
        let acceptor = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, from)) = listener.accept().await {
                let peers = accepting.clone();
                connections.spawn(async move { peers.accept(stream, from).await });
            }
        });
        host.running = Some(Running { raft, peers, groups: BTreeMap::new(), address, acceptor });
    }

    pub async fn start_element(&mut self, instance: InstanceId, id: GroupId, element: ElementId) -> Group {
        let host = &mut self.hosts[instance as usize - 1];
        let directory = host.directory.join(format!("element{element}"));
        let machine = Arc::new(RecordingMachine::open(&directory.join("store")).unwrap());
        let running = host.running.as_mut().expect("the host runs");
        let options = GroupOptions { id, element, scratch: directory.join("scratch"), machine: machine.clone() };
        let group = running.raft.start_group(options).await.unwrap();
        running.groups.insert(id, (group.clone(), machine));
        group
    }

    /// Stops a host as a kill would, losing the unflushed state of its state machines. Drop all handles of the host's
    /// groups before restarting the host, or its log stays open.
    pub async fn kill(&mut self, instance: InstanceId) {
        for ((_, to), link) in &self.links {
            if *to == instance {
                link.set_target(None);
            }
        }
        let running = self.hosts[instance as usize - 1].running.take().expect("the host runs");
        running.raft.log().check();
        running.acceptor.abort();
        for (group, _) in running.groups.values() {
            group.shut_down().await;
        }
        running.peers.shut_down().await;
        self.hosts[instance as usize - 1].log = Arc::downgrade(running.raft.log());
    }

    /// Restarts a host with the given elements.
    pub async fn restart(&mut self, instance: InstanceId, elements: &[(GroupId, ElementId)]) {
        self.start_host(instance).await;
        for (id, element) in elements {
            self.start_element(instance, *id, *element).await;
        }
    }

    /// Waits until the group has a leader on a running host other than `not`. Returns its instance and term.
    pub async fn leader_other_than(&self, id: GroupId, not: Option<InstanceId>) -> (InstanceId, u64) {
        eventually("a leader", async || {
            self.hosts.iter().flat_map(|host| &host.running).for_each(|running| running.raft.log().check());
            let found = self.hosts.iter().filter(|h| Some(h.instance) != not).find_map(|host| {
                let term = host.running.as_ref()?.groups.get(&id)?.0.term()?;
                Some((host.instance, term))
            });
            // `term` may be out of date, so confirm it with a quorum check.
            let (instance, term) = found?;
            self.group(instance, id).confirm_leadership(term).await.then_some((instance, term))
        })
        .await
    }

    pub async fn leader(&self, id: GroupId) -> (InstanceId, u64) {
        self.leader_other_than(id, None).await
    }

    /// Moves a group's leadership to an instance, and returns the new term.
    pub async fn move_leader(&self, id: GroupId, to: InstanceId) -> u64 {
        eventually("leadership moves", async || {
            let (leader, term) = self.leader(id).await;
            if leader == to {
                return Some(term);
            }
            let target = self.group(to, id).element();
            let asked = self.group(leader, id).transfer_leader(target).await;
            let mut watch = self.group(to, id).watch_leader();
            let moved = watch.wait_for(|now| *now == Some(target));
            drop(tokio::time::timeout(Duration::from_secs(1), moved).await);
            asked.ok()?;
            None
        })
        .await
    }

    /// Proposes a command to the current leader, and retries until it is acknowledged.
    pub async fn propose(&self, id: GroupId, number: u64) -> Bytes {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (instance, term) = self.leader(id).await;
            let reply = self.group(instance, id).propose(term, command(number, b""));
            if let Ok(Ok(reply)) = tokio::time::timeout(Duration::from_secs(2), reply).await {
                return reply;
            }
            assert!(Instant::now() < deadline, "proposal {number} is not acknowledged");
        }
    }

    /// Waits until all running elements of a group have applied the same commands, and returns them. To detect that
    /// point, it proposes a command of its own, which is part of the result.
    pub async fn converged_commands(&self, id: GroupId) -> Vec<u64> {
        // Use a new number for each attempt, because a command whose reply was lost may still have been applied.
        let number = eventually("a last command is applied", async || {
            let number = u64::MAX - unique_number();
            let (instance, term) = self.leader(id).await;
            let reply = self.group(instance, id).propose(term, command(number, b""));
            tokio::time::timeout(Duration::from_secs(2), reply).await.ok()?.ok().map(|_| number)
        })
        .await;
        let machines: Vec<Arc<RecordingMachine>> =
            self.hosts.iter().filter_map(|h| Some(h.running.as_ref()?.groups.get(&id)?.1.clone())).collect();
        until("all elements have applied the last command", || machines.iter().all(|l| l.contains(number))).await;
        let contents: Vec<Vec<u64>> = machines.iter().map(|l| l.commands()).collect();
        for content in &contents {
            assert_eq!(content, &contents[0], "all elements applied the same commands in order");
        }
        contents.into_iter().next().expect("some host runs")
    }

    /// Stops all hosts, so that they do not disturb the next test.
    pub async fn stop(mut self) {
        for instance in 1..=self.hosts.len() as u32 {
            if self.host(instance).running.is_some() {
                self.kill(instance).await;
            }
        }
    }
}

/// The id of a set's element on an instance.
pub fn element(set: u32, instance: InstanceId) -> ElementId {
    u64::from(10 * set + instance)
}

/// A random number that is unique in practice.
fn unique_number() -> u64 {
    Uuid::new_v4().as_u64_pair().0 >> 16
}
