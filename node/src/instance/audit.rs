//! The audit log: JSON lines in `audit.log` in the data directory.
//!
//! Entries wait in a queue, and one write and one fsync store all that are waiting. The file is opened for each write,
//! so that operators can rotate it. A full or hung disk stops neither logins nor the operator who would repair it:
//! entries that cannot be stored go to the process's log.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_management::Millis;
use quorate_sql::audit::{AuditEntry, AuditLog};
use serde::Serialize;
use tokio::sync::Notify;

use crate::management::group::now_ms;

/// The name of the current file. Older ones are `audit-TIME.log`.
pub(super) const FILE: &str = "audit.log";
/// How long an entry that no caller waits for is held back, so that frequent logins cause few fsyncs.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a statement waits for a disk that hangs.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// The retention is divided among this many files.
const FILES: u64 = 8;

/// A handle to the audit log. Clones share it.
#[derive(Clone, Debug)]
pub struct AuditFile(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    directory: PathBuf,
    /// Whole lines.
    queue: Mutex<String>,
    queued: Notify,
    /// Locked before `queue` for the whole of a flush, which keeps the lines in order.
    writing: Mutex<()>,
    /// Held by the one background flush, so that a hung disk does not take a thread for each waiting statement.
    flushing: Arc<tokio::sync::Mutex<()>>,
    /// The size of all files in bytes; 0 keeps everything.
    retention: AtomicU64,
}

impl AuditFile {
    pub(super) fn new(directory: &Path) -> AuditFile {
        AuditFile(Arc::new(Shared { directory: directory.to_owned(), ..Shared::default() }))
    }

    pub(super) fn set_retention(&self, bytes: u64) {
        self.0.retention.store(bytes, Ordering::Relaxed);
    }

    /// Queues a line of JSON.
    pub fn push(&self, line: &str) {
        let mut queue = self.0.queue.lock();
        if queue.len() >= QUEUE_BYTES_MAX {
            return tracing::error!(error = "the disk is too slow", entry = line, "the audit log cannot be written");
        }
        quorate_budget::uncharged(|| queue.extend([line, "\n"]));
        self.0.queued.notify_one();
    }

    /// Queues an entry about something that happened at `time_ms`.
    pub fn record_at(&self, time_ms: Millis, entry: &AuditEntry<'_>) {
        #[derive(Serialize)]
        struct Line<'a> {
            time_ms: Millis,
            #[serde(flatten)]
            entry: &'a AuditEntry<'a>,
        }
        self.push(&serde_json::to_string(&Line { time_ms, entry }).expect("an entry has only texts and numbers"));
    }

    /// Blocks until all queued lines are on disk.
    pub fn flush(&self) {
        let _writing = self.0.writing.lock();
        let lines = std::mem::take(&mut *self.0.queue.lock());
        if lines.is_empty() {
            return;
        }
        match self.append(&lines) {
            Ok(length) => {
                if let Err(error) = self.rotate(length) {
                    tracing::warn!(%error, "the audit log cannot be rotated");
                }
            }
            Err(error) => {
                lines.lines().for_each(|entry| tracing::error!(%error, entry, "the audit log cannot be written"));
            }
        }
    }

    /// Returns the file's new length.
    fn append(&self, lines: &str) -> io::Result<u64> {
        let mut file = File::options().create(true).read(true).append(true).open(self.0.directory.join(FILE))?;
        let (length, mut last) = (file.metadata()?.len(), *b"\n");
        match length.checked_sub(1) {
            Some(end) => file.read_exact_at(&mut last, end)?,
            None => File::open(&self.0.directory)?.sync_all()?,
        }
        // A crash or a full disk may have left a part of a line.
        if last != *b"\n" {
            file.write_all(b"\n")?;
        }
        file.write_all(lines.as_bytes())?;
        file.sync_data()?;
        Ok(length + lines.len() as u64)
    }

    /// Renames the current file if it is full, and removes the oldest files beyond the retention.
    fn rotate(&self, length: u64) -> io::Result<()> {
        let (directory, retention) = (&self.0.directory, self.0.retention.load(Ordering::Relaxed));
        if retention == 0 || length < retention / FILES {
            return Ok(());
        }
        let path_of = |time: Millis| directory.join(format!("audit-{time:013}.log"));
        let mut times = Vec::new();
        for entry in std::fs::read_dir(directory)? {
            let path = entry?.path();
            let time = path.file_stem().and_then(|stem| stem.to_str()?.strip_prefix("audit-")?.parse().ok());
            times.extend(time.filter(|time| path == path_of(*time)));
        }
        times.sort_unstable();
        // Names must rise even if the clock does not.
        let newest = now_ms().max(times.last().map_or(0, |last| last.saturating_add(1)));
        std::fs::rename(directory.join(FILE), path_of(newest))?;
        let mut kept = length + retention / FILES;
        for time in times.into_iter().rev() {
            kept += std::fs::metadata(path_of(time))?.len();
            if kept > retention {
                std::fs::remove_file(path_of(time))?;
            }
        }
        Ok(())
    }

    async fn flush_in_background(&self) {
        let (this, flushing) = (self.clone(), self.0.flushing.clone().lock_owned().await);
        // The task owns the guard, because it outlives a caller that times out.
        let flush = move || {
            this.flush();
            drop(flushing);
        };
        // A panic has been logged already.
        drop(quorate_platform::spawn_blocking(flush).await);
    }

    /// Stores queued lines until the future is dropped.
    pub(super) async fn run(self) {
        loop {
            self.0.queued.notified().await;
            tokio::time::sleep(BATCH_INTERVAL).await;
            self.flush_in_background().await;
        }
    }
}

impl AuditLog for AuditFile {
    fn record(&self, entry: &AuditEntry<'_>) {
        self.record_at(now_ms(), entry);
    }

    fn sync(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if tokio::time::timeout(SYNC_TIMEOUT, self.flush_in_background()).await.is_err() {
                tracing::warn!("the disk of the audit log is slow, so a change goes on before its entry is stored");
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_line_does_not_damage_the_next_entry() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE), "{\"torn").unwrap();
        let log = AuditFile::new(folder.path());
        log.record_at(7, &AuditEntry { user: Some("a\n\"b"), ..AuditEntry::default() });
        log.flush();
        let entry = r#"{"time_ms":7,"event":"statement","outcome":"accepted","user":"a\n\"b"}"#;
        assert_eq!(std::fs::read_to_string(folder.path().join(FILE)).unwrap(), format!("{{\"torn\n{entry}\n"));
    }

    #[test]
    fn rotation_keeps_the_newest_entries_and_the_files_of_operators() {
        let folder = tempfile::tempdir().unwrap();
        let foreign = ["audit.log.1", "audit-2026.log"].map(|name| folder.path().join(name));
        foreign.iter().for_each(|path| std::fs::write(path, "").unwrap());
        let log = AuditFile::new(folder.path());
        log.set_retention(1600);
        for number in 0..41 {
            log.push(&format!("{number:099}"));
            log.flush();
        }
        let mut paths = Vec::from_iter(folder.path().read_dir().unwrap().map(|entry| entry.unwrap().path()));
        paths.sort();
        let all: String = paths.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
        assert_eq!(Vec::from_iter(all.lines().map(|line| line.parse::<u32>().unwrap())), Vec::from_iter(26..41));
        assert!(foreign.iter().all(|path| path.exists()));
    }
}
