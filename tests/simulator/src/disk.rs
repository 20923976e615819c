//! The files of one process, and the image of them that a crash leaves for the next.
//!
//! The files are real, so RocksDB runs unchanged. An `fsync` only records how much of its file is durable. A crash
//! copies the directory, so that nothing counts that the destructors of the dead process still write.
//!
//! A kill keeps all data. A power cut keeps what was synced, and a random prefix of the rest. Files must be written
//! sequentially, possibly over zeros. A power cut may also undo the rename of a file whose directory was not synced
//! since. All other changes of directories are durable at once.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// How a process ends abruptly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// As by `kill -9`: the page cache survives, and the kernel closes the connections.
    Kill,
    /// The machine loses its unsynced data, and is silent until it boots.
    PowerCut,
}

/// Global, because RocksDB's threads sync files too.
static DISKS: Mutex<Vec<Weak<Disk>>> = Mutex::new(Vec::new());

/// The directory of one process. It is removed when this is dropped.
pub(crate) struct Disk {
    parent: PathBuf,
    generation: u32,
    seed: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By inode. The handle keeps the inode's number from being reused.
    synced: HashMap<u64, (Synced, File)>,
    /// The targets of unsynced renames, relative to the disk, each with its former content if it existed.
    renamed: BTreeMap<PathBuf, Option<Vec<u8>>>,
    /// A crash that happens after this many more syncs.
    pending: Option<(Crash, u32)>,
    crashed: Option<(Crash, Arc<Disk>)>,
}

#[derive(Clone, Copy, Default)]
struct Synced {
    /// The end of the data. Zeros may follow up to `length`.
    position: u64,
    length: u64,
}

/// The disk that has a path, and the path within it.
fn find(path: &Path) -> Option<(Arc<Disk>, &Path)> {
    let disks: Vec<Arc<Disk>> = DISKS.lock().iter().filter_map(Weak::upgrade).collect();
    disks.into_iter().find_map(|disk| path.strip_prefix(disk.path()).ok().map(|relative| (disk, relative)))
}

/// To be called before a rename.
pub(crate) fn rename(from: &Path, to: &Path) {
    if let Some((disk, relative)) = find(to).filter(|_| from.is_file()) {
        disk.state.lock().renamed.entry(relative.to_owned()).or_insert_with(|| fs::read(to).ok());
    }
}

/// Records the sync of a file. Returns whether the file is on a simulated disk.
pub(crate) fn sync(file: &File) -> bool {
    let Ok(path) = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())) else { return false };
    let Some((disk, relative)) = find(&path) else { return false };
    let mut state = disk.state.lock();
    match &mut state.pending {
        Some((crash, 0)) => {
            let crash = *crash;
            disk.crash_locked(&mut state, crash);
        }
        Some((_, syncs)) => *syncs -= 1,
        None => {}
    }
    state.renamed.retain(|target, _| target.parent() != Some(relative));
    // A file that was removed meanwhile needs no record.
    drop(state.record(file, &path));
    true
}

impl State {
    fn record(&mut self, mut file: &File, path: &Path) -> io::Result<()> {
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Ok(());
        }
        // A file may be opened only to be synced.
        let position = Some(file.stream_position()?).filter(|position| *position > 0).unwrap_or(metadata.len());
        let synced = Synced { position: position.min(metadata.len()), length: metadata.len() };
        match self.synced.get_mut(&metadata.ino()) {
            Some(known) => known.0 = synced,
            None => self.insert(path, synced)?,
        }
        Ok(())
    }

    fn insert(&mut self, path: &Path, synced: Synced) -> io::Result<()> {
        if self.synced.len() % 64 == 63 {
            self.synced.retain(|_, (_, handle)| handle.metadata().is_ok_and(|metadata| metadata.nlink() > 0));
        }
        let handle = File::options().read(true).custom_flags(libc::O_PATH).open(path)?;
        self.synced.insert(handle.metadata()?.ino(), (synced, handle));
        Ok(())
    }
}

impl Disk {
    /// An empty directory in `parent`, which must be a canonical path.
    fn create(parent: &Path, generation: u32, seed: u64) -> Arc<Disk> {
        let disk = Arc::new(Disk { parent: parent.to_owned(), generation, seed, state: Mutex::default() });
        fs::create_dir(disk.path()).expect("the simulation's directory is writable");
        DISKS.lock().push(Arc::downgrade(&disk));
        disk
    }

    pub(crate) fn new(parent: &Path, seed: u64) -> Arc<Disk> {
        let parent = fs::create_dir_all(parent).and_then(|()| parent.canonicalize());
        Disk::create(&parent.expect("the simulation's directory is writable"), 0, seed)
    }

    /// An empty disk in place of this one.
    pub(crate) fn replacement(&self) -> Arc<Disk> {
        Disk::create(&self.parent, self.generation + 1, self.seed)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.parent.join(format!("{:04}", self.generation))
    }

    /// Crashes in place of the sync that follows the next `syncs`. `None` withdraws that.
    pub(crate) fn crash_after(&self, pending: Option<(Crash, u32)>) {
        self.state.lock().pending = pending;
    }

    pub(crate) fn crash(&self, crash: Crash) {
        self.crash_locked(&mut self.state.lock(), crash);
    }

    /// How the process has crashed, if it has, and the disk for the next process.
    pub(crate) fn crashed(&self) -> Option<(Crash, Arc<Disk>)> {
        self.state.lock().crashed.clone()
    }

    fn crash_locked(&self, state: &mut State, crash: Crash) {
        state.pending = None;
        if state.crashed.is_none() {
            let next = self.replacement();
            let seed = self.seed ^ u64::from(self.generation).rotate_right(16);
            let mut image = Image { crash, old: state, new: &mut next.state.lock(), seed };
            let copied = image.copy_directory(&self.path(), &next.path(), 0);
            copied.and_then(|()| image.undo_renames(&next.path())).expect("the simulation's directory is writable");
            state.crashed = Some((crash, next.clone()));
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(self.path()));
        DISKS.lock().retain(|disk| disk.strong_count() > 0);
    }
}

struct Image<'a> {
    crash: Crash,
    old: &'a State,
    new: &'a mut State,
    seed: u64,
}

impl Image<'_> {
    fn copy_directory(&mut self, from: &Path, to: &Path, salt: u64) -> io::Result<()> {
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let (from, to) = (entry.path(), to.join(entry.file_name()));
            // A file's fate depends on its name, not on the order of the listing.
            let mix = |salt: u64, byte: &u8| salt.wrapping_mul(131).wrapping_add((*byte).into());
            let salt = entry.file_name().as_encoded_bytes().iter().fold(salt, mix);
            let copied = if entry.file_type()?.is_dir() {
                fs::create_dir(&to).and_then(|()| self.copy_directory(&from, &to, salt))
            } else {
                self.copy_file(&from, &to, salt)
            };
            // RocksDB removes obsolete files in the background.
            copied.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    fn undo_renames(&mut self, root: &Path) -> io::Result<()> {
        if self.crash == Crash::Kill {
            self.new.renamed.clone_from(&self.old.renamed);
            return Ok(());
        }
        let is_undone: bool = StdRng::seed_from_u64(self.seed).random();
        for (target, former) in self.old.renamed.iter().filter(|_| is_undone) {
            match (root.join(target), former) {
                (path, _) if !path.is_file() => {}
                (path, None) => fs::remove_file(path)?,
                (path, Some(bytes)) => {
                    fs::write(&path, bytes)?;
                    self.new.insert(&path, Synced { position: bytes.len() as u64, length: bytes.len() as u64 })?;
                }
            }
        }
        Ok(())
    }

    fn copy_file(&mut self, from: &Path, to: &Path, salt: u64) -> io::Result<()> {
        let inode = from.metadata()?.ino();
        let mut synced = self.old.synced.get(&inode).map(|(synced, _)| *synced).unwrap_or_default();
        let mut bytes = fs::read(from)?;
        if self.crash == Crash::PowerCut {
            let mut rng = StdRng::seed_from_u64(self.seed ^ salt);
            let durable = bytes.len().min(synced.position as usize);
            let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1).max(durable);
            // A disk writes whole sectors.
            let torn = (rng.random_range(durable..=written) / 512 * 512).max(durable);
            let kept = [durable, torn, bytes.len()][rng.random_range(0..3)];
            let length = bytes.len().min(synced.length as usize).max(kept);
            bytes.truncate(kept);
            bytes.resize(length, 0);
            synced = Synced { position: length as u64, length: length as u64 };
        }
        fs::write(to, bytes)?;
        self.new.insert(to, synced)
    }
}
