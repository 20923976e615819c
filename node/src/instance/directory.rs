//! The data directory of an instance and what it says about itself. It is for the instance's user alone.
//!
//! `LOCK` is held by the running process, so that two never share a directory. `identity` (JSON) says who the instance is; it is replaced
//! atomically and flushed before anything relies on it. `log/` is the shared Raft log, `management/` the state of the management group,
//! `elements/N/` the store of element N, `desired_state` what management wanted last.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use parking_lot::Mutex;
use quorate_data::ElementPaths;
use quorate_files::{CreatedDirectories, file_context, make_private, may_exist, replace_file};
use quorate_levels::{FIRST_LEVEL, FeatureLevel, NEWEST_LEVEL};
use quorate_management::InstanceSpec;
use quorate_management::model::generation::{Generation, Position};
use quorate_platform::{OnPanic, Tasks};
use quorate_raft::peers::random_start_number;
use quorate_supervisor::presence;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Starts whose numbers are kept. Nobody knows one as the newest that is older.
const STARTS_KEPT: usize = 1000;

/// What RocksDB, which keeps the log, always has in its directory.
const LOG_CURRENT: &str = "CURRENT";

/// The audit log.
const AUDIT: &str = "audit.log";

/// The entries that a running instance may create again after its directory was removed.
const RECREATED: [&str; 7] =
    ["elements", "management", "scratch", "orders", "orders.new", "failovers", "failovers.new"];

/// The way forward for a directory that has lost its log or its identity.
const LOST_FILES_HINT: &str = "If the files were moved or their disk is not mounted, put them back. If they are lost, replace \
    this instance, and empty the directory only after that command has succeeded, which shows that other instances \
    have its rows: quorate-admin instanceReplace HOST.INSTANCE -apply";

/// What `identity` holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The feature level that the grid has reached: programs that do not know it must not touch anything here.
    format: FeatureLevel,
    /// Made with the directory.
    pub identity: Uuid,
    /// How often the instance was started; the number of its current start.
    pub incarnation: u32,
    /// Its place in a grid, once it has one.
    pub grid: Option<GridMembership>,
    /// What it told its grid of itself when it became a part of it.
    #[serde(default)]
    pub spec: Option<InstanceSpec>,
    /// The log was made: if it is not there, it is lost, and with it votes and entries that others count on.
    #[serde(default)]
    #[serde(rename = "logs")]
    pub has_log: bool,
    /// The random numbers of the last starts, by incarnation: a copy of the directory has others from where it was made.
    #[serde(default)]
    pub starts: BTreeMap<u32, u64>,
    /// How long the log was at each of them: others know how long it had been before.
    #[serde(default)]
    pub log_lengths: BTreeMap<u32, u64>,
    /// Another copy of the directory has been in use since: this one is not started again, unless an operator says so.
    #[serde(default)]
    pub superseded: bool,
    /// `spec` was changed on purpose: where the grid knows another location, it is told this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moved: bool,
    /// Whose votes and entries of management are here, once that is no longer as the grid was founded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "seat")]
    pub management: Option<MembershipRecord>,
}

/// The member of a management group that an instance holds. Not left to the file `desired_state`, which may be lost: a member that was removed with its votes
/// must never run again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipRecord {
    /// The orders that made it so; older ones change nothing.
    pub since: Position,
    /// The group.
    #[serde(rename = "era")]
    pub generation: Generation,
    /// Its id there; `None`: whatever is left of that group is to be removed.
    pub member: Option<u64>,
}

impl Identity {
    /// The grid works at this feature level now, if it was not higher already.
    pub fn raise_level(&mut self, level: FeatureLevel) {
        self.format = self.format.max(level);
    }

    /// The highest feature level of the grid that is known here.
    pub fn level(&self) -> FeatureLevel {
        self.format
    }
}

/// An instance's place in its grid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GridMembership {
    /// The grid.
    pub uuid: Uuid,
    /// Its name.
    pub name: String,
    /// Copies of every row when the grid was founded.
    pub k: u32,
    /// Number of this instance.
    pub instance: u32,
    /// The instances with which the grid was founded, numbered from 1 in this order; those with the management role found its group.
    #[serde(rename = "founders")]
    pub initial_instances: Vec<InstanceSpec>,
    /// The feature level with which the grid began.
    #[serde(default = "first_level")]
    pub level: FeatureLevel,
    /// The managers when this instance joined, with their addresses, as far as `initial_instances` does not tell.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub later_managers: Vec<(u32, String)>,
    /// Its founders had belonged to an earlier grid of this name. It gets no `bootstrap_database`, which would block
    /// `gridRestore`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces_lost_grid: bool,
}

impl GridMembership {
    /// Who may manage, with addresses, for an instance that has no orders.
    pub fn contacts(&self) -> impl Iterator<Item = (u32, &str)> {
        let unchanged =
            self.initial_managers().filter(|(first, _)| self.later_managers.iter().all(|(later, _)| later != first));
        self.later_managers.iter().map(|(number, address)| (*number, address.as_str())).chain(unchanged)
    }

    /// Those who founded the first management group, with addresses.
    pub fn initial_managers(&self) -> impl Iterator<Item = (u32, &str)> {
        let managers = (1..).zip(&self.initial_instances).filter(|(_, initial)| initial.management);
        managers.map(|(number, initial)| (number, initial.peer_address.as_str()))
    }
}

fn first_level() -> FeatureLevel {
    FIRST_LEVEL
}

/// The directory, locked for this process.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    /// What was made for it by this process.
    created: CreatedDirectories,
    /// There was no identity when it was opened.
    is_new: bool,
    /// Others may know this directory by its identity: nothing of it is removed any more.
    is_registered: AtomicBool,
    /// The identity file as this process last wrote it. Locked while the file is changed.
    written: Mutex<Option<Vec<u8>>>,
    _lock: File,
}

impl DataDirectory {
    /// Refuses a path that is not for an instance's data: a file, or a directory with other things in it. Changes nothing.
    pub fn check(path: &Path) -> anyhow::Result<()> {
        let entries = match std::fs::read_dir(path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(file_context("read the data directory", path)(error)),
        };
        let mut others = Vec::new();
        for entry in entries {
            let name = entry.map_err(file_context("read the data directory", path))?.file_name();
            // A log without an identity is half a data directory, and opening it says so.
            if name == "identity" || name == "log" && exists(&path.join("log").join(LOG_CURRENT))? {
                return Ok(());
            }
            // What a start that was cut off leaves, and what a file system of its own has.
            if !["LOCK", "identity.new", AUDIT, "lost+found"].iter().chain(&presence::FILES).any(|known| name == *known)
            {
                others.push(name);
            }
        }
        let is_recreated = |name: &OsString| RECREATED.iter().any(|own| name == own);
        // `log` alone may be anybody's.
        if others.iter().any(is_recreated) && others.iter().all(|name| is_recreated(name) || name == "log") {
            anyhow::bail!(
                "{} is what remains of a data directory: its identity file and its log are missing. {LOST_FILES_HINT}",
                path.display()
            );
        }
        match others.iter().find(|name| !is_recreated(name)) {
            Some(name) => anyhow::bail!(
                "{} is not a Quorate data directory and is not empty: it contains {}. Use a new or empty directory",
                path.display(),
                name.display()
            ),
            None => Ok(()),
        }
    }

    /// Opens a directory and locks it. A missing directory is made; the message of a failure names it. The identity is that of the start that
    /// begins with this; nothing of that is recorded before the caller writes it, so that a start that is refused does not count.
    pub fn open(path: &Path) -> anyhow::Result<(Self, Identity)> {
        let made = CreatedDirectories::directory(path)?;
        let lock_path = path.join("LOCK");
        let had_lock = may_exist(&lock_path);
        let opened = File::options().create(true).truncate(false).write(true).open(&lock_path);
        let lock = opened.map_err(file_context("open", &lock_path)).inspect_err(|_| made.remove())?;
        if let Err(error) = lock.try_lock() {
            anyhow::bail!(
                "{} is in use by another process ({error}); two instances cannot share a data directory",
                path.display()
            );
        }
        // Whoever had it may have removed it in the end (see `remove_if_new`), and others lock a new one.
        let number = |metadata: std::io::Result<std::fs::Metadata>| metadata.map(|metadata| metadata.ino());
        anyhow::ensure!(
            matches!((number(lock.metadata()), number(std::fs::metadata(&lock_path))), (Ok(held), Ok(there)) if held == there),
            "another process has just removed {}; start again",
            lock_path.display()
        );
        make_private(path);
        let mut directory = Self {
            path: path.to_owned(),
            created: made,
            is_new: false,
            is_registered: AtomicBool::new(false),
            written: Mutex::default(),
            _lock: lock,
        };
        let mut identity = directory.read_identity().inspect_err(|_| {
            if !had_lock {
                drop(std::fs::remove_file(&lock_path));
            }
        })?;
        directory.is_new = identity.incarnation == 0;
        identity.incarnation += 1;
        identity.starts.insert(identity.incarnation, random_start_number());
        while identity.starts.len() > STARTS_KEPT {
            identity.starts.pop_first();
        }
        identity.log_lengths.retain(|start, _| identity.starts.contains_key(start));
        Ok((directory, identity))
    }

    /// Somebody else may have taken the instance into a grid under this identity: another one would not be let in as the same instance.
    pub fn mark_registered(&self) {
        self.is_registered.store(true, Ordering::Relaxed);
    }

    /// Removes what this start has made in a directory that was new to it, and the directory if it was: the start was refused. What belongs to a grid
    /// stays.
    pub fn remove_if_new(&self) {
        let is_own = self.is_new && !self.is_registered.load(Ordering::Relaxed);
        if !is_own || !self.read_identity().is_ok_and(|identity| identity.grid.is_none()) {
            return;
        }
        *self.written.lock() = None;
        // Each may be missing. The lock is held until nothing else is left.
        drop(std::fs::remove_dir_all(self.path.join("scratch")));
        for file in presence::FILES.into_iter().chain([AUDIT, "identity.new", "identity", "LOCK"]) {
            drop(std::fs::remove_file(self.path.join(file)));
        }
        self.created.remove();
    }

    fn read_identity(&self) -> anyhow::Result<Identity> {
        let path = self.path.join("identity");
        match std::fs::read(&path) {
            Ok(bytes) => {
                let identity: Identity =
                    serde_json::from_slice(&bytes).with_context(|| format!("{} is damaged", path.display()))?;
                anyhow::ensure!(
                    (FIRST_LEVEL..=NEWEST_LEVEL).contains(&identity.format),
                    "{} has format {}, but this version reads formats up to {NEWEST_LEVEL}: \
                     start the newer version that wrote it",
                    path.display(),
                    identity.format
                );
                anyhow::ensure!(
                    !identity.has_log || exists(&self.log().join(LOG_CURRENT))?,
                    "{} is missing or empty. The instance cannot start without its log, which holds votes and commits \
                     that the other instances rely on. {LOST_FILES_HINT}",
                    self.log().display()
                );
                Ok(identity)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                anyhow::ensure!(
                    !exists(&self.log())?,
                    "{} has a log but no identity file. {LOST_FILES_HINT}",
                    self.path.display()
                );
                Ok(Identity {
                    format: FIRST_LEVEL,
                    identity: Uuid::new_v4(),
                    incarnation: 0,
                    grid: None,
                    spec: None,
                    has_log: false,
                    starts: BTreeMap::new(),
                    log_lengths: BTreeMap::new(),
                    superseded: false,
                    moved: false,
                    management: None,
                })
            }
            Err(error) => Err(file_context("read", &path)(error)),
        }
    }

    /// Replaces the identity file durably.
    pub fn write_identity(&self, identity: &Identity) -> anyhow::Result<()> {
        self.replace_identity(identity, &mut self.written.lock())
    }

    fn replace_identity(&self, identity: &Identity, written: &mut Option<Vec<u8>>) -> anyhow::Result<()> {
        self.check_identity(written.as_deref())?;
        let bytes = serde_json::to_vec_pretty(identity).context("encode the identity")?;
        // After a failure the file may have either content.
        *written = None;
        replace_file(&self.path.join("identity"), &bytes)?;
        *written = Some(bytes);
        Ok(())
    }

    /// Fails if the identity file is gone or differs from what was `written`. Other read errors prove nothing.
    fn check_identity(&self, written: Option<&[u8]>) -> anyhow::Result<()> {
        let (path, Some(written)) = (self.path.join("identity"), written) else { return Ok(()) };
        let what = match std::fs::read(&path) {
            Ok(found) if found != written => "replaced",
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => "removed",
            _ => return Ok(()),
        };
        anyhow::bail!("{} was {what} while the instance was running", path.display())
    }

    /// Starts the task that ends the process once the identity file is removed or replaced: the instance could not
    /// start again, and would meanwhile count as a healthy copy.
    pub(super) fn watch_identity(self: Arc<Self>, tasks: &Tasks) {
        let tick = |_: &_| quorate_raft::aligned_tick(quorate_raft::IDLE_TICK);
        tasks.every("identity_check", OnPanic::EndTask, self, tick, |this| Box::pin(async { this.exit_if_lost() }));
    }

    fn exit_if_lost(&self) {
        // A change in progress checks the file itself, and may wait for the disk.
        if let Some(written) = self.written.try_lock()
            && let Err(error) = self.check_identity(written.as_deref())
        {
            quorate_raft::fatal(&error.to_string());
        }
    }

    /// Changes the identity durably while the instance runs. Nothing is written if it stays as it was.
    pub fn change_identity(&self, change: impl FnOnce(&mut Identity)) -> anyhow::Result<()> {
        let mut written = self.written.lock();
        self.check_identity(written.as_deref())?;
        let before = self.read_identity()?;
        let mut identity = before.clone();
        change(&mut identity);
        if identity == before { Ok(()) } else { self.replace_identity(&identity, &mut written) }
    }

    /// Bytes that copies of elements may take here, if that can be told.
    pub fn disk_space(&self) -> Option<u64> {
        quorate_files::disk_space(&self.path)
            .ok()
            .map(|space| space.available.saturating_sub(quorate_raft::FREE_SPACE_MIN))
    }

    /// The shared Raft log.
    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// State of the management group.
    pub fn management(&self) -> PathBuf {
        self.path.join("management")
    }

    /// Directory for what queries sort on disk.
    pub fn spill(&self) -> PathBuf {
        self.path.join("scratch").join("queries")
    }

    /// Adds a line to the audit log. The file is opened each time, so that it can be moved away.
    pub fn audit(&self, entry: &str) -> anyhow::Result<()> {
        let path = self.path.join(AUDIT);
        let append = || {
            let mut file = File::options().create(true).append(true).open(&path)?;
            std::io::Write::write_all(&mut file, format!("{entry}\n").as_bytes())
        };
        append().map_err(file_context("write", &path))
    }

    /// The changes of leaders that were seen here.
    pub fn failovers(&self) -> PathBuf {
        self.path.join("failovers")
    }

    /// The newest orders of management.
    pub fn desired_state(&self) -> PathBuf {
        self.path.join("orders")
    }
}

impl ElementPaths for DataDirectory {
    fn element(&self, number: u64) -> PathBuf {
        self.path.join("elements").join(number.to_string())
    }

    fn scratch(&self, number: u64) -> PathBuf {
        self.path.join("scratch").join(number.to_string())
    }
}

/// Whether a file is there; what keeps that from being told is an error.
fn exists(path: &Path) -> anyhow::Result<bool> {
    path.try_exists().map_err(file_context("look for", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_start_has_a_new_incarnation_and_the_directory_is_locked() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (first, identity) = DataDirectory::open(folder.path()).expect("a new directory opens");
        assert_eq!(identity.incarnation, 1);
        first.write_identity(&identity).expect("written");
        let error = DataDirectory::open(folder.path()).expect_err("it is in use");
        assert!(error.to_string().contains("in use by another process"), "{error}");
        drop(first);
        // One that is refused before it is recorded does not count.
        drop(DataDirectory::open(folder.path()).expect("it is free again"));
        let (_second, again) = DataDirectory::open(folder.path()).expect("it is free again");
        assert_eq!((again.incarnation, again.identity), (2, identity.identity));
    }

    #[test]
    fn the_numbers_of_the_last_starts_are_kept() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let start = || {
            let (directory, identity) = DataDirectory::open(folder.path()).expect("it opens");
            directory.write_identity(&identity).expect("written");
            identity
        };
        let (first, second) = (start(), start());
        assert_eq!(second.starts.keys().copied().collect::<Vec<_>>(), [1, 2]);
        assert_eq!(second.starts[&1], first.starts[&1]);
        // As a program wrote it that knew nothing of them.
        let path = folder.path().join("identity");
        let mut old: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).expect("read")).expect("JSON");
        let fields = old.as_object_mut().expect("an object");
        assert!(fields.remove("starts").is_some() && fields.remove("superseded").is_some());
        std::fs::write(&path, old.to_string()).expect("written");
        let mut third = start();
        assert_eq!((third.starts.keys().copied().collect::<Vec<_>>(), third.superseded), (vec![3], false));
        third.starts = (0..STARTS_KEPT as u32).map(|incarnation| (incarnation, 7)).collect();
        third.incarnation = STARTS_KEPT as u32 - 1;
        replace_file(&path, &serde_json::to_vec(&third).expect("encoded")).expect("written");
        let next = start();
        assert_eq!((next.starts.len(), next.starts.keys().next()), (STARTS_KEPT, Some(&1)));
    }

    #[test]
    fn a_path_that_is_not_a_data_directory_is_left_unchanged() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let refused = |path: &Path| DataDirectory::check(path).expect_err("it is something else");
        let file = folder.path().join("letter");
        std::fs::write(&file, "Dear reader").expect("written");
        assert!(format!("{:#}", refused(&file)).contains("Not a directory"), "{:#}", refused(&file));
        assert!(refused(folder.path()).to_string().contains("it contains letter"), "{}", refused(folder.path()));
        let own = folder.path().join("own");
        DataDirectory::check(&own).expect("it is made later");
        assert!(!own.exists());
        std::fs::create_dir_all(own.join("lost+found")).expect("made");
        DataDirectory::check(&own).expect("an empty file system");
        std::fs::create_dir(own.join("log")).expect("made");
        assert!(refused(&own).to_string().contains("it contains log"), "somebody else's logs");
        std::fs::write(own.join("log/CURRENT"), "").expect("written");
        DataDirectory::check(&own).expect("half of one, which opening refuses");
        std::fs::remove_dir_all(own.join("log")).expect("removed");
        std::fs::write(own.join("notes"), "").expect("written");
        let (directory, identity) = DataDirectory::open(&own).expect("opened");
        directory.write_identity(&identity).expect("written");
        DataDirectory::check(&own).expect("it is one now");
    }

    #[test]
    fn a_refused_start_removes_the_files_that_it_created() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let start = |path: &Path, grid: Option<GridMembership>| {
            let (directory, identity) = DataDirectory::open(path).expect("opened");
            directory.write_identity(&Identity { grid, ..identity }).expect("written");
            std::fs::create_dir_all(directory.spill()).expect("made");
            directory.remove_if_new();
        };
        start(&folder.path().join("a/b"), None);
        start(folder.path(), None);
        assert_eq!(std::fs::read_dir(folder.path()).expect("it was there before").count(), 0);
        let grid = GridMembership {
            uuid: Uuid::nil(),
            name: "shop".to_owned(),
            k: 1,
            instance: 1,
            initial_instances: Vec::new(),
            level: 1,
            later_managers: Vec::new(),
            replaces_lost_grid: false,
        };
        start(folder.path(), Some(grid));
        let told = folder.path().join("told");
        {
            let (directory, identity) = DataDirectory::open(&told).expect("opened");
            directory.write_identity(&identity).expect("written");
            directory.mark_registered();
            directory.remove_if_new();
        }
        assert!(told.join("identity").exists(), "a grid may know it");
        start(folder.path(), None);
        assert!(folder.path().join("identity").exists(), "neither a member's nor one that was there before");
    }

    #[test]
    fn an_inaccessible_file_is_not_treated_as_missing() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (directory, identity) = DataDirectory::open(folder.path()).expect("a new directory opens");
        directory.write_identity(&Identity { has_log: true, ..identity }).expect("written");
        drop(directory);
        // Root may read everything; a link to itself nobody can follow.
        let refused = |name: &str| {
            let path = folder.path().join(name);
            std::os::unix::fs::symlink(&path, &path).expect("linked");
            format!("{:#}", DataDirectory::open(folder.path()).expect_err("it cannot be read"))
        };
        let of_log = refused("log");
        assert!(of_log.contains("log/CURRENT: Too many levels") && !of_log.contains("missing"), "{of_log}");
        std::fs::remove_file(folder.path().join("identity")).expect("removed");
        let of_identity = refused("identity");
        assert!(of_identity.contains("identity: Too many levels"), "{of_identity}");
    }

    #[test]
    fn the_remains_of_a_removed_directory_are_refused_with_a_remedy() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let refusal = || DataDirectory::check(folder.path()).expect_err("it is not empty").to_string();
        std::fs::write(folder.path().join("failovers"), "").expect("written");
        for name in ["elements", "log"] {
            std::fs::create_dir(folder.path().join(name)).expect("made");
            assert!(refusal().contains("instanceReplace"), "{}", refusal());
        }
        std::fs::remove_dir(folder.path().join("log")).expect("removed");
        std::fs::write(folder.path().join("letter"), "").expect("written");
        assert!(refusal().contains("it contains letter"), "nobody is told to empty it: {}", refusal());
    }

    #[test]
    fn a_removed_or_replaced_identity_is_not_written_again() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("identity");
        let (directory, identity) = DataDirectory::open(folder.path()).expect("a new directory opens");
        directory.write_identity(&identity).expect("written");
        let older = std::fs::read(&path).expect("read");
        directory.change_identity(|identity| identity.raise_level(2)).expect("changed");
        let refusal = || directory.change_identity(|identity| identity.raise_level(3)).expect_err("lost").to_string();
        std::fs::write(&path, older).expect("written");
        assert!(refusal().contains("was replaced"), "{}", refusal());
        std::fs::remove_file(&path).expect("removed");
        assert!(refusal().contains("was removed") && !path.exists(), "{}", refusal());
    }

    #[test]
    fn a_log_without_identity_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(folder.path().join("log")).expect("made");
        let error = DataDirectory::open(folder.path()).expect_err("half a directory");
        assert!(error.to_string().contains("no identity file"), "{error}");
    }

    #[test]
    fn a_lost_log_is_not_recreated() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (directory, identity) = DataDirectory::open(folder.path()).expect("a new directory opens");
        std::fs::create_dir(directory.log()).expect("made");
        std::fs::write(directory.log().join(LOG_CURRENT), "").expect("written");
        directory.write_identity(&Identity { has_log: true, ..identity }).expect("written");
        drop(directory);
        drop(DataDirectory::open(folder.path()).expect("it is whole"));
        let refused = || DataDirectory::open(folder.path()).expect_err("its votes are lost").to_string();
        std::fs::remove_file(folder.path().join("log").join(LOG_CURRENT)).expect("removed");
        assert!(refused().contains("log is missing or empty"), "as where a disk is not mounted: {}", refused());
        std::fs::remove_dir(folder.path().join("log")).expect("removed");
        assert!(refused().contains("log is missing or empty"), "{}", refused());
    }
}
