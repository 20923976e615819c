//! The disk of an instance, in our hands, without privileges and without the instance's help.
//!
//! A preloaded library (`disk.c`) reads its [`Condition`] from a memory-mapped byte, and records the written length of
//! a file at each fsync. Instances only append to files, or overwrite the zeros at the end of the log, so a power cut
//! is simulated by truncating them. Changes to directories are assumed to survive it.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

/// The compiled `disk.c`.
pub(super) const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/disk.so"));
/// Tells the library the folder of its instance.
pub(super) const VARIABLE: &str = "QUORATE_TORTURE_DISK";

/// The unit of atomic writes.
const SECTOR: u64 = 512;
/// The block size of RocksDB's write-ahead log.
const BLOCK: usize = 32 << 10;

/// How a disk behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// No fault is injected.
    Healthy,
    /// Writes get ENOSPC.
    Full,
    /// Writes get EIO.
    WritesFail,
    /// An fsync gets EIO.
    SyncsFail,
    /// An fsync takes 300 ms longer.
    Slow,
    /// An fsync takes a second longer, which exceeds the election timeout.
    VerySlow,
    /// An fsync waits until the condition changes.
    Hangs,
}

/// The disk of the instance in a folder.
pub struct Disk<'a>(pub(super) &'a Path);

impl<'a> Disk<'a> {
    /// The disk of an instance that the caller starts. Its data directory is `data` in `folder`.
    #[must_use]
    pub fn of(folder: &'a Path) -> Self {
        Disk(folder)
    }

    /// Preloads the library into a command, and resets the condition.
    pub fn attach(&self, command: &mut std::process::Command) -> io::Result<()> {
        let library = self.0.join("disk.so");
        fs::write(&library, LIBRARY)?;
        command.env(VARIABLE, self.0).env("LD_PRELOAD", library);
        self.set(Condition::Healthy)
    }

    /// Holds at once.
    pub fn set(&self, condition: Condition) -> io::Result<()> {
        File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(self.0.join("disk"))?
            .write_all_at(&[condition as u8], 0)
    }

    /// Removes some or all of the unsynced bytes from each file, and returns their number. The instance must be dead.
    pub fn lose_unsynced(&self, rng: &mut StdRng) -> io::Result<u64> {
        if !self.0.join("data").exists() {
            return Ok(0);
        }
        let words: Vec<u64> =
            fs::read(self.0.join("synced"))?.as_chunks().0.iter().copied().map(u64::from_ne_bytes).collect();
        let mut synced = HashMap::new();
        for &[inode, born, length, _] in words.as_chunks().0 {
            let most = synced.entry((inode, born)).or_default();
            *most = length.max(*most);
        }
        let mut lost = 0;
        for (path, file) in files(&self.0.join("data"))? {
            let safe = synced.get(&(file.ino(), creation_time(&file))).copied().unwrap_or(0);
            let written = written(&path, &file)?;
            if safe < written {
                let mut left = if rng.random() { safe } else { rng.random_range(safe..written) };
                let keeps_length = written < file.len() && rng.random();
                if keeps_length {
                    left = safe.max(left - left % SECTOR);
                }
                let cut = File::options().write(true).open(path)?;
                cut.set_len(left)?;
                cut.set_len(if keeps_length { file.len() } else { left })?;
                lost += written - left;
            }
        }
        // Simulates a reboot: the log's marker of unsynced data then names another boot.
        if let Ok(note) = File::options().write(true).open(self.0.join("data/log/UNSYNCED")) {
            note.write_all_at(b"earlier", 0)?;
        }
        Ok(lost)
    }

    /// Counts all that was written so far as synced, as a kernel makes it in time. Fails if a file goes meanwhile.
    pub fn write_back(&self) -> io::Result<()> {
        let mut notes = File::options().append(true).open(self.0.join("synced"))?;
        files(&self.0.join("data"))?.iter().try_for_each(|(path, file)| {
            notes.write_all(
                [file.ino(), creation_time(file), written(path, file)?, 0].map(u64::to_ne_bytes).as_flattened(),
            )
        })
    }

    /// Flips a bit in the first block of one of the elements' tables, which may be in use. Returns that file.
    pub fn rot(&self, rng: &mut StdRng) -> io::Result<PathBuf> {
        let mut tables = files(&self.0.join("data/elements"))?;
        tables.retain(|(path, _)| path.extension().is_some_and(|extension| extension == "sst"));
        let (path, _) = tables.choose(rng).ok_or(io::ErrorKind::NotFound)?;
        let (file, at, mut byte) = (File::options().read(true).write(true).open(path)?, rng.random_range(0..16), [0]);
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 1 << rng.random_range(0..8)], at)?;
        Ok(path.clone())
    }

    /// Flips a bit in one of the files that hold rows or log entries, and describes where. The instance must be dead.
    pub fn damage(&self, rng: &mut StdRng) -> io::Result<String> {
        let mut files = files(&self.0.join("data"))?;
        files.retain(|(path, file)| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            file.len() > 0
                && ([".sst", ".blob", ".log"].iter().any(|it| name.ends_with(it)) || name.starts_with("MANIFEST"))
        });
        let (path, metadata) = files.choose(rng).ok_or(io::ErrorKind::NotFound)?;
        let (file, at, mut byte) = (
            File::options().read(true).write(true).open(path)?,
            rng.random_range(0..written(path, metadata)?.max(1)),
            [0],
        );
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 1 << rng.random_range(0..8)], at)?;
        Ok(format!("byte {at} of {} in {}", metadata.len(), path.strip_prefix(self.0).unwrap_or(path).display()))
    }
}

/// The length of a file, without the log's preallocated end.
fn written(path: &Path, file: &Metadata) -> io::Result<u64> {
    if path.extension().is_none_or(|extension| extension != "log") || !path.with_file_name("CURRENT").exists() {
        return Ok(file.len());
    }
    // Each RocksDB fragment starts with a checksum, its length in two bytes, and its kind. None begins in the last six
    // bytes of a block.
    let (bytes, mut end) = (fs::read(path)?, 0);
    loop {
        let start = if BLOCK - end % BLOCK < 7 { end.next_multiple_of(BLOCK) } else { end };
        match bytes.get(start..start + 7) {
            Some(&[.., low, high, 1..=u8::MAX]) => end = start + 7 + usize::from(u16::from_le_bytes([low, high])),
            _ => return Ok(end.min(bytes.len()) as u64),
        }
    }
}

/// In nanoseconds, to distinguish files that reuse an inode. 0 if the file system does not record it.
fn creation_time(file: &fs::Metadata) -> u64 {
    let born = file.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    born.and_then(|born| born.as_nanos().try_into().ok()).unwrap_or(0)
}

/// All files below a folder, sorted by name.
fn files(folder: &Path) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        match path.metadata()? {
            folder if folder.is_dir() => found.extend(files(&path)?),
            file => found.push((path, file)),
        }
    }
    found.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(found)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn a_process_sees_the_injected_faults_and_keeps_only_synced_data() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, library) = (Disk(folder.path()), folder.path().join("disk.so"));
        fs::write(&library, LIBRARY).unwrap();
        let run = |condition, line: &str| {
            disk.set(condition).unwrap();
            let mut shell = std::process::Command::new("sh");
            shell
                .args(["-c", line])
                .current_dir(&folder)
                .env(VARIABLE, folder.path())
                .env("LD_PRELOAD", &library)
                .env("LC_ALL", "C");
            String::from_utf8(shell.output().unwrap().stderr).unwrap()
        };
        assert_eq!(
            run(
                Condition::Healthy,
                "mkdir data; printf safe > data/a; sync data/a; mv data/a data/b; printf x >> data/b"
            ),
            ""
        );
        assert!(run(Condition::SyncsFail, "sync data/b").contains("Input/output error"));
        assert!(run(Condition::Full, "echo more | cp /dev/stdin data/c").contains("No space left"));
        assert_eq!(disk.lose_unsynced(&mut StdRng::seed_from_u64(1)).unwrap(), 1);
        assert_eq!(fs::read(folder.path().join("data/b")).unwrap(), b"safe");
    }
}
