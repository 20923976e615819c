//! One element of this instance: its store and transactions (`quorate_txn`) joined with its Raft group
//! (`quorate_raft`).
//!
//! An element's directory holds its store in a numbered folder, and `CURRENT`, which names that folder. A snapshot from
//! the leader becomes the next folder. The old one stays intact until `CURRENT` is replaced, so a crash leaves one or
//! the other.
//!
//! A corrupt or missing file fails the store ([`Damage`]). Earlier reads were right, because every block has a
//! checksum. From then on the element serves nothing, and skips all commands like a witness. The failure is visible
//! before the first skipped entry counts as applied, so no reader takes the store for current. Any other error of the
//! store ends the process.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use quorate_async_trait::async_trait;
use quorate_files::{file_context, may_exist, replace_file};
use quorate_raft::{AbortOnPanic, CommittedEntry, Group, StateMachine, StateMachineError};
use quorate_txn::clock::{Clock, Timestamp};
use quorate_txn::element::{FatalError, Options, ReplicaSet};
use quorate_txn::failpoint;
use quorate_txn::protocol::{LogIndex, ReadOp, ReadResponse, Request, Response, SenderVote, SetId, Term};
use quorate_txn::store::{StoreError, StoreLocation, StoreMemory, verify_files};
use quorate_txn::traits::{LocalReads, Proposal, ReplicaLog, SetRouter};
use tokio::sync::watch;

use super::activity::Activity;
use super::damage::{Damage, MARKER};
use super::offload::Offload;
use super::pushdown::SqlPushdownExecutor;

/// The fatal error after a panic, which may have left the element's state inconsistent.
pub(crate) const SERVE_PANICKED: &str = "the service of a replica set panicked";

const CURRENT: &str = "CURRENT";

/// How long requests may hold a store that is being closed, and the polling interval.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Why an element's store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The files are missing. Only a new element can replace this one.
    #[error("{0}")]
    Lost(String),
    /// The store is corrupt. Only a copy from another element can repair it.
    #[error("{0}")]
    Damaged(String),
    /// Any other failure. A retry may succeed.
    #[error("{0}")]
    Failed(String),
}

/// The transaction timeouts and history retention of an element.
#[derive(Clone, Copy, Debug)]
pub struct TransactionSettings {
    /// When the younger of two waiting transactions gives up.
    pub deadlock_timeout: Duration,
    /// How long a prepared transaction waits for its outcome before the other participants are asked.
    pub in_doubt: Duration,
    /// How much MVCC history is retained.
    pub history: quorate_txn::Retention,
}

/// An element's store and its Raft group.
pub struct Element {
    directory: PathBuf,
    set: SetId,
    clock: Arc<Clock>,
    memory: StoreMemory,
    transaction_settings: TransactionSettings,
    /// A witness stores only its log position, and serves no requests.
    witness: bool,
    replica: RwLock<Arc<ReplicaSet>>,
    /// The running group. It refers back to this element, so unloading must take it out to break the reference cycle.
    group: RwLock<Option<Group>>,
    me: Weak<Element>,
    sets: OnceLock<Weak<dyn SetRouter>>,
    applied: watch::Sender<LogIndex>,
    /// Recent requests that may depend on its timers.
    pub(crate) activity: Activity,
    offload: Offload,
    pub(crate) damage: Arc<Damage>,
}

impl Element {
    /// Opens the store. If it `existed` before, missing files count as lost.
    pub fn open(
        directory: &Path,
        set: SetId,
        clock: Arc<Clock>,
        memory: StoreMemory,
        transaction_settings: TransactionSettings,
        existed: bool,
        witness: bool,
    ) -> Result<Arc<Self>, OpenError> {
        match std::fs::read_to_string(directory.join(MARKER)) {
            Ok(cause) if missing_files(directory).is_some() => return Err(OpenError::Lost(cause.trim().to_owned())),
            Ok(cause) => return Err(OpenError::Damaged(cause.trim().to_owned())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(unreadable(&directory.join(MARKER), error)),
        }
        let damage = Arc::new(Damage::new(directory));
        let generation = match std::fs::read_to_string(directory.join(CURRENT)) {
            Ok(text) => text.trim().parse::<u64>().map_err(|_| {
                OpenError::Lost(format!("{}: does not name a store", directory.join(CURRENT).display()))
            })?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !existed => {
                let describe = |e: &dyn std::fmt::Display| OpenError::Failed(format!("{}: {e}", directory.display()));
                std::fs::create_dir_all(directory).map_err(|e| describe(&e))?;
                // The remains of an interrupted creation were never used.
                drop(std::fs::remove_dir_all(directory.join("1")));
                let replica =
                    open_replica(&directory.join("1"), set, &clock, &memory, transaction_settings, &damage, true)?;
                replica.flush().map_err(|e| describe(&e))?;
                failpoint::hit("element.while_creating");
                replace_file(&directory.join(CURRENT), b"1\n").map_err(|e| describe(&format!("{e:#}")))?;
                return Ok(Self::with(directory, set, clock, memory, transaction_settings, witness, (replica, damage)));
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(OpenError::Lost(format!("{} is missing", directory.join(CURRENT).display())));
            }
            Err(error) => return Err(unreadable(&directory.join(CURRENT), error)),
        };
        let replica = open_replica(
            &directory.join(generation.to_string()),
            set,
            &clock,
            &memory,
            transaction_settings,
            &damage,
            false,
        )?;
        remove_others(directory, generation);
        Ok(Self::with(directory, set, clock, memory, transaction_settings, witness, (replica, damage)))
    }

    /// An element whose store is [damaged](OpenError::Damaged), and which only keeps the log.
    pub(crate) fn without_store(
        directory: &Path,
        set: SetId,
        clock: Arc<Clock>,
        memory: StoreMemory,
        transaction_settings: TransactionSettings,
        cause: &str,
    ) -> Result<Arc<Self>, OpenError> {
        let damage = Arc::new(Damage::new(directory));
        damage.load_position();
        damage.fail(&cause);
        let empty =
            ReplicaSet::open(set, &StoreLocation::Memory(Default::default()), clock.clone(), Options::default());
        let empty = empty.map_err(|error| OpenError::Failed(error.to_string()))?;
        Ok(Self::with(directory, set, clock, memory, transaction_settings, false, (empty, damage)))
    }

    fn with(
        directory: &Path,
        set: SetId,
        clock: Arc<Clock>,
        memory: StoreMemory,
        transaction_settings: TransactionSettings,
        witness: bool,
        (replica, damage): (Arc<ReplicaSet>, Arc<Damage>),
    ) -> Arc<Self> {
        let applied = watch::channel(replica.applied()).0;
        Arc::new_cyclic(|me| Self {
            directory: directory.to_owned(),
            set,
            clock,
            memory,
            transaction_settings,
            witness,
            replica: RwLock::new(replica),
            group: RwLock::new(None),
            me: me.clone(),
            sets: OnceLock::new(),
            applied,
            activity: Activity::default(),
            offload: Offload::default(),
            damage,
        })
    }

    /// Connects the element to its running group and to the other sets. Must be called only once.
    pub fn attach(self: &Arc<Self>, group: Group, sets: &Arc<dyn SetRouter>) {
        let first = self.group.write().replace(group).is_none() && self.sets.set(Arc::downgrade(sets)).is_ok();
        assert!(first, "an element is attached once");
        self.attach_replica(&self.replica());
    }

    fn attach_replica(&self, replica: &Arc<ReplicaSet>) {
        // With access to the log, the empty store of a leading witness would propose maintenance commands.
        if !self.is_witness()
            && let Some(sets) = self.sets.get().and_then(Weak::upgrade)
        {
            replica.attach(Arc::new(Log { element: self.me.clone() }), sets);
        }
    }

    /// The element's transactional store. Installing a snapshot replaces it.
    pub fn replica(&self) -> Arc<ReplicaSet> {
        self.replica.read().clone()
    }

    /// Serves a request to the leader. The future holds only the store, so the element may be closed meanwhile.
    pub(crate) fn serve(&self, request: Request) -> impl Future<Output = Response> + use<> {
        self.activity.note(&request.operation);
        self.activity.count(&request.sender);
        let (behind, replica) = (self.group.read().as_ref().and_then(Group::await_announced_commits), self.replica());
        async move {
            if let Some(behind) = behind {
                behind.await;
            }
            replica.serve(request).await
        }
    }

    /// Whether its store may block on the disk, so that its work must stay off the Raft threads.
    pub(crate) fn may_block(&self) -> bool {
        self.offload.is_active(std::time::Instant::now())
    }

    /// The running group.
    pub fn group(&self) -> Option<Group> {
        self.group.read().clone()
    }

    /// The missing path, if the store's files were removed while it is open. RocksDB notices only when it opens a file.
    pub fn missing_files(&self) -> Option<PathBuf> {
        missing_files(&self.directory)
    }

    /// Whether the store has failed, so that the element only keeps the log.
    pub fn is_damaged(&self) -> bool {
        self.damage.failure().is_some()
    }

    /// Takes the store out of use, so that it is repaired from another element. Blocks briefly.
    pub fn mark_damaged(&self, cause: &str) {
        self.damage.fail(&cause);
    }

    /// Reads from the store, to see whether it responds. Damage is no error, because it needs no restart.
    pub fn probe(&self) -> Result<(), StateMachineError> {
        let replica = self.replica();
        // The key is after all rows, so the cost does not depend on them.
        replica.first_key(&[0xff; 4]).map(drop).or_else(|error| self.absorb_damage(&replica, &error.into()))
    }

    /// Verifies all files at the pace of scrubs, through a checkpoint in the directory `scratch`. Returns whether all
    /// were read and are sound. Blocks, without keeping the element from being closed.
    pub fn scrub_files(self: Arc<Self>, scratch: &Path) -> Result<bool, StateMachineError> {
        let directory = scratch.join("scrub");
        let remove = || [&directory, &directory.with_extension("tmp")].map(|left| drop(std::fs::remove_dir_all(left)));
        remove();
        std::fs::create_dir_all(scratch).map_err(|e| StateMachineError(format!("{}: {e}", scratch.display())))?;
        StateMachine::checkpoint(&*self, &directory)?;
        let (damage, store, me) = (self.damage.clone(), Arc::downgrade(&self.replica()), self.me.clone());
        let is_obsolete =
            || store.strong_count() == 0 || me.upgrade().is_none_or(|me| me.group.read().is_none() || me.is_damaged());
        let mut step = self.memory.scrub_pace().stepper(is_obsolete);
        drop(self);
        let verified = verify_files(&directory, &mut step);
        remove();
        match verified {
            Err(_) if is_obsolete() => Ok(false),
            Err(error) if error.is_corruption() => {
                damage.suspect(&error);
                Ok(false)
            }
            verified => verified.map_err(|error| StateMachineError(error.to_string())),
        }
    }

    /// Stops the group and closes the store; the element serves nothing any more.
    pub async fn close(self: Arc<Self>) -> Result<(), StateMachineError> {
        let group = self.group.write().take();
        if let Some(group) = group {
            group.shut_down().await;
        }
        let (store, in_use) = (Arc::downgrade(&self.replica()), self.replica().in_use());
        let close = move || {
            let replica = self.replica();
            replica.close().or_else(|error| self.absorb_damage(&replica, &error.into()))
        };
        quorate_platform::spawn_blocking(close).await.map_err(|e| StateMachineError(e.to_string()))??;
        // Requests in progress still hold the store, which cannot be reopened until they end.
        let released = async {
            while store.strong_count() > 0 || in_use() {
                tokio::time::sleep(RELEASE_POLL_INTERVAL).await;
            }
        };
        let released = tokio::time::timeout(RELEASE_TIMEOUT, released).await;
        released.map_err(|_| StateMachineError(format!("the store is still in use after {RELEASE_TIMEOUT:?}")))
    }

    /// Creates an element in `directory` from a checkpoint of this store, modified by `change`. Files are hard-linked
    /// where possible.
    pub fn fork(&self, directory: &Path, change: impl FnOnce(&ReplicaSet) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let store = directory.join("1");
        std::fs::create_dir_all(directory).map_err(file_context("make", directory))?;
        // The remains of an interrupted attempt were never used.
        for left in [&store, &store.with_extension("tmp")] {
            drop(std::fs::remove_dir_all(left));
        }
        self.replica().checkpoint(&store)?;
        let damage = Arc::new(Damage::new(directory));
        let replica =
            open_replica(&store, self.set, &self.clock, &self.memory, self.transaction_settings, &damage, false)?;
        change(&replica)?;
        replica.close()?;
        drop(replica);
        failpoint::hit("element.while_creating");
        replace_file(&directory.join(CURRENT), b"1\n")
    }

    /// Fails the store if `fatal` is a loss of its files. Any other error is returned, and ends the process.
    fn absorb_damage(&self, replica: &Arc<ReplicaSet>, fatal: &FatalError) -> Result<(), StateMachineError> {
        match fatal {
            // A snapshot has replaced that store, and removed its files.
            _ if !Arc::ptr_eq(replica, &self.replica()) => {}
            FatalError::Store(error) if error.is_loss() => self.damage.fail(error),
            _ if self.is_damaged() => {}
            _ => return Err(StateMachineError(fatal.to_string())),
        }
        Ok(())
    }

    fn open_generation(&self, generation: u64) -> Result<Arc<ReplicaSet>, OpenError> {
        let path = self.directory.join(generation.to_string());
        open_replica(&path, self.set, &self.clock, &self.memory, self.transaction_settings, &self.damage, false)
    }
}

fn open_replica(
    path: &Path,
    set: SetId,
    clock: &Arc<Clock>,
    memory: &StoreMemory,
    transaction_settings: TransactionSettings,
    damage: &Arc<Damage>,
    create: bool,
) -> Result<Arc<ReplicaSet>, OpenError> {
    match std::fs::read_dir(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && create => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(OpenError::Lost(format!("{} is missing", path.display())));
        }
        Err(error) => return Err(unreadable(path, error)),
        Ok(_) => {}
    }
    let options = Options {
        deadlock_timeout: transaction_settings.deadlock_timeout,
        in_doubt_timeout: transaction_settings.in_doubt,
        retention: transaction_settings.history,
        pushdown: Arc::new(SqlPushdownExecutor),
        on_suspicion: {
            let damage = damage.clone();
            Arc::new(move |error| damage.suspect(error))
        },
        on_fatal: {
            let damage = damage.clone();
            Arc::new(move |fatal| match fatal {
                FatalError::Store(error) if error.is_loss() => damage.fail(error),
                _ => quorate_raft::fatal(&fatal.to_string()),
            })
        },
        scrub_pace: memory.scrub_pace().clone(),
        checks_invariants: failpoint::should_check_invariants(),
        ..Options::default()
    };
    let location = StoreLocation::Directory { path: path.to_owned(), memory: memory.clone(), create };
    ReplicaSet::open(set, &location, clock.clone(), options).map_err(|error| {
        if !create && error.is_corruption() {
            OpenError::Damaged(error.to_string())
        } else if !create && error.is_loss() {
            OpenError::Lost(error.to_string())
        } else {
            OpenError::Failed(error.to_string())
        }
    })
}

/// Files that exist but cannot be read are not lost.
fn unreadable(path: &Path, error: std::io::Error) -> OpenError {
    OpenError::Failed(format!("{:#}", file_context("read", path)(error)))
}

/// Makes the store in `copy` the current one of the closed element in `directory`, and clears the damage. The next
/// opening removes the damaged files.
pub(crate) fn replace_store(directory: &Path, copy: &Path) -> anyhow::Result<()> {
    let current = directory.join(CURRENT);
    let named = std::fs::read_to_string(&current).map_err(file_context("read", &current))?;
    let generation = named.trim().parse::<u64>()? + 1;
    let path = directory.join(generation.to_string());
    // The remains of an interrupted attempt were never used.
    drop(std::fs::remove_dir_all(&path));
    std::fs::rename(copy, &path).map_err(file_context("move", copy))?;
    replace_file(&current, format!("{generation}\n").as_bytes())?;
    match std::fs::remove_file(directory.join(MARKER)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(file_context("remove", &directory.join(MARKER))(error))
        }
        _ => Ok(()),
    }
}

fn missing_files(directory: &Path) -> Option<PathBuf> {
    // Other errors do not prove that a file is gone.
    let gone = |error: &std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
    let current = directory.join(CURRENT);
    let generation = || std::fs::read_to_string(&current);
    let named = match generation() {
        Ok(named) => named,
        // The file is replaced by renaming, so it always exists.
        Err(error) => return gone(&error).then_some(current),
    };
    let store = directory.join(named.trim());
    let missing = std::fs::metadata(&store).is_err_and(|error| gone(&error));
    // An old store is removed when a snapshot replaces it.
    (missing && generation().is_ok_and(|again| again == named)).then_some(store)
}

/// Whether an element was completely created in this directory. An unreadable directory counts as created, so that
/// opening it reports the error. A regular file in its place does not.
pub fn is_created(directory: &Path) -> bool {
    !directory.is_file() && may_exist(&directory.join(CURRENT))
}

/// Removes stores that `CURRENT` does not name.
fn remove_others(directory: &Path, generation: u64) {
    let Ok(entries) = std::fs::read_dir(directory) else { return };
    for entry in entries.flatten() {
        let number = entry.file_name().to_str().and_then(|name| name.parse::<u64>().ok());
        if number.is_some_and(|number| number != generation)
            && let Err(error) = std::fs::remove_dir_all(entry.path())
        {
            tracing::warn!(path = %entry.path().display(), %error, "cannot remove an old store");
        }
    }
}

impl StateMachine for Element {
    fn raft_state(&self) -> Result<Option<Bytes>, StateMachineError> {
        Ok(self.damage.skipped().or_else(|| self.replica().raft_state()))
    }

    fn apply(&self, entries: &[CommittedEntry], raft_state: Bytes) -> Result<Vec<Vec<Bytes>>, StateMachineError> {
        let skip = |raft_state| {
            self.damage.skip_to(raft_state);
            vec![Vec::new(); entries.len()]
        };
        if self.is_damaged() {
            return Ok(skip(raft_state));
        }
        let entries: Vec<_> = entries
            .iter()
            .map(|entry| quorate_txn::element::AppliedEntry {
                index: entry.index,
                term: entry.term,
                commands: entry.commands.clone(),
            })
            .collect();
        let replica = self.replica();
        let apply = || replica.apply(&entries, raft_state.clone());
        // A short command may install many rows of a large transaction, or wait for a checkpoint. Heartbeats must not
        // queue behind it.
        let status = replica.status();
        let long = status.staged + status.backlog > 0 || replica.is_apply_blocked();
        let bytes = entries.iter().flat_map(|entry| &entry.commands).map(Bytes::len).sum();
        let replies = match self.offload.run(bytes, long, apply) {
            Ok(replies) => replies,
            Err(fatal) => return self.absorb_damage(&replica, &fatal).map(|()| skip(raft_state)),
        };
        if let Some(last) = entries.last() {
            self.applied.send_replace(last.index);
        }
        Ok(replies)
    }

    fn flush(&self) -> Result<Option<Bytes>, StateMachineError> {
        let replica = self.replica();
        if self.is_damaged() {
            return Ok(self.raft_state()?.filter(|state| self.damage.save_position(state)));
        }
        let flushed = replica.flush().or_else(|error| self.absorb_damage(&replica, &error.into()).map(|()| None))?;
        // Without the position, a damaged element is replaced instead of repaired.
        Ok(flushed.inspect(|state| _ = self.damage.save_position(state)))
    }

    fn checkpoint(&self, directory: &Path) -> Result<Bytes, StateMachineError> {
        let replica = self.replica();
        let state = replica.checkpoint(directory).map_err(|error| match error {
            // The checkpoint's directory is at fault, not the store.
            StoreError::Damaged { ref path, .. } if path.starts_with(directory) => StateMachineError(error.to_string()),
            error => {
                let fatal = FatalError::Store(error);
                self.absorb_damage(&replica, &fatal).unwrap_or_else(|why| quorate_raft::fatal(&why.0));
                StateMachineError(fatal.to_string())
            }
        })?;
        // A failed apply may have left half of a command in the store.
        if let Some(cause) = self.damage.failure() {
            drop(std::fs::remove_dir_all(directory));
            return Err(StateMachineError(cause.to_owned()));
        }
        state.ok_or_else(|| StateMachineError("nothing was applied yet".into()))
    }

    fn verify_checkpoint(&self, directory: &Path) -> Result<(), StateMachineError> {
        if let Some(cause) = self.damage.suspicion() {
            return Err(StateMachineError(cause.to_owned()));
        }
        let mut step = || if self.group.read().is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
        match verify_files(directory, &mut step) {
            Ok(true) => Ok(()),
            Ok(false) => Err(StateMachineError("the element is being unloaded".into())),
            Err(error) => {
                if error.is_corruption() {
                    self.damage.suspect(&error);
                }
                Err(StateMachineError(error.to_string()))
            }
        }
    }

    fn install(&self, directory: &Path) -> Result<(), StateMachineError> {
        let failed = |e: &dyn std::fmt::Display| StateMachineError(format!("{}: {e}", self.directory.display()));
        let current = std::fs::read_to_string(self.directory.join(CURRENT)).map_err(|e| failed(&e))?;
        let generation = current.trim().parse::<u64>().map_err(|e| failed(&e))? + 1;
        let path = self.directory.join(generation.to_string());
        std::fs::rename(directory, &path).map_err(|e| failed(&e))?;
        let replica = self.open_generation(generation).map_err(|error| {
            // The leader's files were damaged. Raft has given up the entries that the old store lacks.
            if let OpenError::Damaged(cause) = &error {
                self.damage.fail(cause);
            }
            failed(&error)
        })?;
        replace_file(&self.directory.join(CURRENT), format!("{generation}\n").as_bytes())
            .map_err(|e| failed(&format!("{e:#}")))?;
        self.attach_replica(&replica);
        let old = std::mem::replace(&mut *self.replica.write(), replica.clone());
        // Closing wakes the old store's waiters. Its unflushed data is obsolete.
        let _ = old.close();
        drop(old);
        remove_others(&self.directory, generation);
        replica.raft_state().inspect(|state| _ = self.damage.save_position(state));
        self.applied.send_replace(replica.applied());
        Ok(())
    }

    fn became_leader(&self, term: u64) {
        if !self.is_witness() {
            self.replica().became_leader(term);
        }
    }

    fn export_leader_state(&self) -> BoxFuture<'static, Option<Bytes>> {
        let replica = (!self.is_witness()).then(|| self.replica());
        Box::pin(async move { replica?.export_locks().await })
    }

    fn import_leader_state(&self, state: &[u8]) {
        if !self.is_witness() {
            self.replica().receive_locks(state);
        }
    }

    fn is_witness(&self) -> bool {
        self.witness || self.is_damaged()
    }

    fn may_lag(&self) -> bool {
        true
    }

    fn lost_leadership(&self) {
        self.replica().lost_leadership();
    }
}

/// The log as transactions see it. To them, an element with a damaged store never leads.
struct Log {
    element: Weak<Element>,
}

impl Log {
    fn group(&self) -> Option<Group> {
        self.element.upgrade().filter(|element| !element.is_damaged())?.group()
    }
}

#[async_trait]
impl ReplicaLog for Log {
    fn term(&self) -> Option<Term> {
        // Each request asks several times, so this does not clone the group.
        self.element.upgrade().filter(|element| !element.is_damaged())?.group.read().as_ref()?.term()
    }

    fn propose(&self, command: Bytes) -> Proposal {
        let Some((group, term)) = self.group().and_then(|group| group.term().map(|term| (group, term))) else {
            return Proposal::lost();
        };
        let (reply, replied) = tokio::sync::oneshot::channel();
        group.propose_to(term, command, reply);
        Proposal::from(replied)
    }

    async fn check_quorum(&self, term: Term) -> bool {
        match self.group() {
            Some(group) => group.confirm_leadership(term).await,
            None => false,
        }
    }

    fn is_confirmed_by(&self, term: Term, sender_vote: SenderVote) -> bool {
        self.group().is_some_and(|group| {
            (sender_vote.leader, sender_vote.term) == (group.element(), term)
                && group.is_confirmed_by(term, sender_vote.voter)
        })
    }

    fn leads_by_short_lease(&self, term: Term) -> bool {
        self.group().is_some_and(|group| group.leads_by_short_lease(term))
    }

    fn leads_by_lease(&self, term: Term) -> bool {
        self.group().is_some_and(|group| group.leads_by_lease(term))
    }
}

#[async_trait]
impl LocalReads for Element {
    fn applied(&self) -> LogIndex {
        self.replica().applied()
    }

    fn newest_snapshot(&self) -> (Timestamp, LogIndex) {
        self.replica.read().newest_snapshot()
    }

    fn is_current(&self) -> bool {
        self.group.read().as_ref().is_some_and(Group::is_current) && !self.is_damaged()
    }

    fn serve_at_once(&self, request: &Request) -> Option<Response> {
        let is_ready = |group: &Group| group.term().is_some() && group.await_announced_commits().is_none();
        if !self.group.read().as_ref().is_some_and(is_ready) {
            return None;
        }
        self.activity.note(&request.operation);
        let (replica, _abort) = (self.replica(), AbortOnPanic(SERVE_PANICKED));
        replica.serve_at_once(request).inspect(|_| self.activity.count(&request.sender))
    }

    async fn wait_applied(&self, index: LogIndex, limit: Duration) -> bool {
        if self.applied() >= index {
            return true;
        }
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(tokio::time::timeout(limit, reached).await, Ok(Ok(_)))
    }

    fn read(&self, at: Timestamp, is_global_snapshot: bool, reads: &[ReadOp]) -> Option<ReadResponse> {
        LocalReads::read(self.replica().as_ref(), at, is_global_snapshot, reads).filter(|_| !self.is_damaged())
    }
}

#[cfg(test)]
mod tests {
    use quorate_txn::clock::SystemTimeSource;

    use super::*;

    fn open(directory: &Path, existed: bool) -> Result<Arc<Element>, OpenError> {
        let clock = Arc::new(Clock::new(Arc::new(SystemTimeSource::new())));
        let (second, history) = (Duration::from_secs(1), quorate_txn::Options::default().retention);
        let transaction_settings = TransactionSettings { deadlock_timeout: second, in_doubt: second, history };
        Element::open(directory, 1, clock, StoreMemory::new(4 << 20, 4 << 20), transaction_settings, existed, false)
    }

    #[tokio::test]
    async fn an_element_that_cannot_be_read_is_not_lost() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let directory = folder.path().join("7");
        open(&directory, false).expect("made").close().await.expect("closed");
        let aside = folder.path().join("aside");
        let files = std::fs::read_dir(directory.join("1")).expect("a store");
        let mut names = files.map(|file| format!("1/{}", file.expect("a file").file_name().display()));
        let table = names.find(|name| name.ends_with(".sst")).expect("it was flushed");
        // Root can read any file, but cannot follow a symlink loop.
        for name in [MARKER, CURRENT, "1", "1/CURRENT", &table] {
            let path = directory.join(name);
            let was_there = std::fs::rename(&path, &aside).is_ok();
            std::os::unix::fs::symlink(&path, &path).expect("linked");
            assert!(is_created(&directory));
            for existed in [true, false] {
                match open(&directory, existed) {
                    Err(OpenError::Failed(why)) => assert!(why.contains("Too many levels"), "{name}: {why}"),
                    Err(OpenError::Lost(why) | OpenError::Damaged(why)) => panic!("{name} is given up: {why}"),
                    Ok(_) => panic!("{name} is not looked at"),
                }
            }
            std::fs::remove_file(&path).expect("removed");
            if was_there {
                std::fs::rename(&aside, &path).expect("back");
            }
        }
        open(&directory, true).expect("nothing was changed").close().await.expect("closed");
        std::fs::remove_file(directory.join(CURRENT)).expect("removed");
        assert!(matches!(open(&directory, true), Err(OpenError::Lost(_))), "what is missing is");
        std::fs::write(&aside, "in the way").expect("written");
        assert!(!is_created(&aside));
        assert!(matches!(open(&aside, false), Err(OpenError::Failed(_))), "and stays");
    }
}
