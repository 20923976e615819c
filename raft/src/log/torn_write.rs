//! A log that lost power in the middle of a write, and how to tell it from one that was damaged.
//!
//! When power fails, a file may end within the last write, or have its length already ([`super::preallocation`]) while some sectors of that write never reached the disk and read
//! as zeros. Nobody was told that this write had succeeded. Here each write is one record with an fsync of its own, so that only the last record can be
//! incomplete. It is taken for that if nothing whole begins behind it, and what is wrong in it is missing as an unwritten sector or the end of a file is.
//! Anything else is damage, which must not shorten the log. RocksDB alone does not keep them apart: it takes a damaged length for the end, passes over a
//! sector of zeros in silence, and refuses a log whose last write lacks a sector. Damage to a last record that has a sector of zeros, or ends with zeros in one, cannot be told from a cut.
//!
//! While groups were relaxed, any number of writes at the end may be incomplete, and the log ends with the first that lacks a sector or its end. Only
//! damage that looks just so is taken for it; the marks of the other instances tell if that has cost something that was synced.

use std::io;
use std::path::{Path, PathBuf};

/// Records of RocksDB's write-ahead log are cut into fragments, none of which crosses a boundary of these blocks.
const BLOCK: usize = 32 << 10;

/// Before each fragment: a checksum of the rest (4 bytes), the length of its data (2), its kind (1).
pub(super) const HEADER_BYTES: usize = 7;

/// Kinds of fragments: a whole record, or the first part of one; then the middle parts and the last.
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const LAST: u8 = 4;

/// What reaches the disk or does not.
const SECTOR: usize = 512;

/// Fewer zeros at the end of a sector may be data.
const ZEROS_MIN: usize = 8;

/// Bytes of a write without operations. RocksDB puts one at the beginning of a new file behind a log whose end was missing.
const EMPTY_WRITE: usize = 12;

/// A last write that is incomplete.
pub(super) struct TornWrite {
    file: PathBuf,
    /// Where it begins.
    start: u64,
    /// The files behind it, in which nothing was synced.
    later: Vec<PathBuf>,
}

impl TornWrite {
    /// Takes it off the log. Being ended meanwhile does no harm: the file is either as it was or ends with a whole record.
    pub(super) fn truncate(self) -> Result<(), io::Error> {
        let cut = |path: &Path, length| {
            let file = std::fs::OpenOptions::new().write(true).open(path)?;
            file.set_len(length)?;
            file.sync_all()
        };
        tracing::warn!(file = %self.file.display(), at = self.start, "truncating the log at an incomplete write");
        let mut cuts = self.later.iter().map(|file| (file, 0)).chain([(&self.file, self.start)]);
        cuts.try_for_each(|(file, length)| cut(file, length).map_err(|error| with_path(file, &error)))
    }
}

/// Reads the write-ahead log in a directory, which nobody writes to, and looks whether it is whole but for its last write; or, if it `was_relaxed`
/// when the machine stopped, up to where it is.
///
/// # Errors
/// `InvalidData` with the file and the place if it is damaged; what reading reports.
pub(super) fn find_torn_write(directory: &Path, was_relaxed: bool) -> Result<Option<TornWrite>, io::Error> {
    let files = wal_files(directory)?;
    for (n, file) in files.iter().enumerate() {
        let bytes = read(file)?;
        let Some(broken) = first_broken_record(&bytes) else { continue };
        if (was_relaxed && is_unwritten(&bytes, broken.fragment))
            || (is_torn(&bytes, &broken) && is_unused(&files[n + 1..])?)
        {
            // An fsync covers all files before its own.
            let later = if was_relaxed { files[n + 1..].to_vec() } else { Vec::new() };
            return Ok(Some(TornWrite { file: file.clone(), start: broken.record as u64, later }));
        }
        let damage = format!("{}: damaged at byte {}", file.display(), broken.fragment);
        return Err(io::Error::new(io::ErrorKind::InvalidData, damage));
    }
    Ok(None)
}

/// Those of the write-ahead log in a directory, the oldest first.
pub(super) fn wal_files(directory: &Path) -> Result<Vec<PathBuf>, io::Error> {
    let mut files: Vec<PathBuf> = Vec::new();
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
        entries => entries.map_err(|error| with_path(directory, &error))?,
    };
    for entry in entries {
        let path = entry.map_err(|error| with_path(directory, &error))?.path();
        if path.extension().is_some_and(|extension| extension == "log") && wal_number(&path).is_some() {
            files.push(path);
        }
    }
    files.sort_unstable_by_key(|path| wal_number(path));
    Ok(files)
}

/// The number that RocksDB names a file after.
pub(super) fn wal_number(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.parse().ok()
}

fn read(file: &Path) -> Result<Vec<u8>, io::Error> {
    std::fs::read(file).map_err(|error| with_path(file, &error))
}

/// Whether nothing was written to these files yet: a start that found the end of the log missing was itself cut off, before it had removed the old
/// file.
fn is_unused(files: &[PathBuf]) -> Result<bool, io::Error> {
    for file in files {
        let bytes = read(file)?;
        let mut at = 0;
        while let Some((WHOLE, end)) = fragment(&bytes, at)
            && end - at == HEADER_BYTES + EMPTY_WRITE
        {
            at = end;
        }
        if bytes.len() - at >= HEADER_BYTES + EMPTY_WRITE && bytes[at..].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Whether the broken record is a last write that did not reach the disk whole.
fn is_torn(bytes: &[u8], broken: &BrokenRecord) -> bool {
    let next_block = |at: usize| (at / BLOCK + 1) * BLOCK;
    // Its fragments from the first wrong one on: each fills its block, or is the last.
    let mut starts = std::iter::successors(Some(broken.fragment), |at| Some(next_block(*at)));
    let explained = (starts.by_ref().take_while(|start| *start < bytes.len()))
        .all(|start| fragment(bytes, start).is_some() || is_unwritten(bytes, start));
    explained && (broken.fragment + 1..bytes.len()).all(|at| !matches!(fragment(bytes, at), Some((WHOLE | FIRST, _))))
}

/// Whether a part of the fragment that begins there has not reached the disk, whatever comes behind it.
fn is_unwritten(bytes: &[u8], start: usize) -> bool {
    let sector_end = |at: usize| at.next_multiple_of(SECTOR).min(bytes.len());
    ends_early(bytes, start) || bytes[start..sector_end(start + 1)].iter().all(|byte| *byte == 0) || {
        let length = usize::from(u16::from_le_bytes([bytes[start + 4], bytes[start + 5]]));
        has_unwritten_sector(&bytes[..sector_end(start + HEADER_BYTES + length)], start)
    }
}

/// Whether the file ends within the fragment that begins there.
fn ends_early(bytes: &[u8], start: usize) -> bool {
    match bytes.get(start..start + HEADER_BYTES) {
        Some(head) => start + HEADER_BYTES + usize::from(u16::from_le_bytes([head[4], head[5]])) > bytes.len(),
        None => true,
    }
}

/// Whether a sector, or the part of it from `start` or up to the end, is nothing but zeros.
fn has_unwritten_sector(bytes: &[u8], start: usize) -> bool {
    let mut sectors = std::iter::successors(Some(start), |start| Some((start / SECTOR + 1) * SECTOR));
    sectors.by_ref().take_while(|start| *start < bytes.len()).any(|start| {
        let sector = &bytes[start..((start / SECTOR + 1) * SECTOR).min(bytes.len())];
        sector.len() >= ZEROS_MIN && sector.iter().all(|byte| *byte == 0)
    })
}

/// The first record that is not what was written.
struct BrokenRecord {
    /// Where it begins.
    record: usize,
    /// Where its first fragment begins that is wrong.
    fragment: usize,
}

/// `None` if all records are whole, up to the end or to nothing but zeros.
fn first_broken_record(bytes: &[u8]) -> Option<BrokenRecord> {
    let (mut at, mut record, mut inside) = (0, 0, false);
    while at < bytes.len() {
        // What is left of a block is filled up if no head fits into it.
        if BLOCK - at % BLOCK < HEADER_BYTES {
            at = (at / BLOCK + 1) * BLOCK;
            continue;
        }
        match fragment(bytes, at) {
            Some((kind, end)) => {
                if matches!(kind, WHOLE | FIRST) {
                    record = at;
                }
                inside = !matches!(kind, WHOLE | LAST);
                at = end;
            }
            None if inside => return Some(BrokenRecord { record, fragment: at }),
            None => {
                return bytes[at..].iter().any(|byte| *byte != 0).then_some(BrokenRecord { record: at, fragment: at });
            }
        }
    }
    None
}

/// The kind of the fragment that begins there, and where it ends; `None` if there is none, or not all of it.
fn fragment(bytes: &[u8], at: usize) -> Option<(u8, usize)> {
    let head = bytes.get(at..at + HEADER_BYTES)?;
    let (kind, length) = (head[6], usize::from(u16::from_le_bytes([head[4], head[5]])));
    let end = at + HEADER_BYTES + length;
    if !(WHOLE..=LAST).contains(&kind) || at % BLOCK + HEADER_BYTES + length > BLOCK {
        return None;
    }
    let wanted = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    (checksum(bytes.get(at + 6..end)?) == wanted).then_some((kind, end))
}

/// Of a fragment's kind and data. RocksDB masks checksums, so that those of data that holds checksums differ from them.
pub(super) fn checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8)
}
