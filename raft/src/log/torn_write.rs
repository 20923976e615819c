//! Distinguishes a torn write, which a power loss causes, from corruption of RocksDB's write-ahead log (WAL).
//!
//! After a power loss, the file may end in the middle of the last write. It may also have its full length (see
//! [`super::preallocation`]), while some sectors of that write never reached the disk and read as zeros. Such a write
//! was never acknowledged, so it can be discarded.
//!
//! Each write is one record with its own fsync, so only the last record can be torn. A broken record counts as torn if
//! no intact record begins after it, and if unwritten sectors or the end of the file explain the breakage. Anything
//! else is corruption, which must not silently shorten the log.
//!
//! RocksDB does not make this distinction. It mistakes a corrupt length for the end of the log, silently skips a sector
//! of zeros, and rejects a log whose last write lacks a sector. One ambiguity remains here too: corruption looks like a
//! torn write if the last record contains a sector of zeros, or ends with zeros.
//!
//! If some groups were *relaxed*, that is, their writes skipped the fsync (see `unsynced`), any number of final writes
//! may be torn. The log then ends at the first record with an unwritten part. If that was really corruption and synced
//! writes are lost, the loss is detected through the write counts that peers record for this log (see
//! `peers::log_marks`).

use std::io;
use std::path::{Path, PathBuf};

/// RocksDB splits WAL records into fragments, so that no fragment crosses the boundary of a block of this size.
const BLOCK_BYTES: usize = 32 << 10;

/// The size of a fragment's header: a checksum of the kind and data (4 bytes), the data's length (2) and the kind (1).
pub(super) const HEADER_BYTES: usize = 7;

// The kinds of fragments: a whole record, or the first, a middle (3) or the last part of one.
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const LAST: u8 = 4;

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// A partial sector needs this many zeros to count as unwritten. Fewer may be real data.
const ZEROS_MIN: usize = 8;

/// The size of a write without operations. RocksDB starts a new file with one after it has recovered a torn log.
const EMPTY_WRITE_BYTES: usize = 12;

/// An incomplete write at the end of the log.
pub(super) struct TornWrite {
    file: PathBuf,
    /// The offset of the write in `file`.
    start: u64,
    /// The later files, which contain no synced writes.
    later: Vec<PathBuf>,
}

impl TornWrite {
    /// Removes the write from the log. A crash meanwhile is harmless: the file is either unchanged or ends with a whole
    /// record.
    pub(super) fn truncate(self) -> Result<(), io::Error> {
        let truncate_file = |path: &Path, length| {
            let file = std::fs::OpenOptions::new().write(true).open(path)?;
            file.set_len(length)?;
            file.sync_all()
        };
        tracing::warn!(file = %self.file.display(), at = self.start, "truncating the log at an incomplete write");
        let mut truncations = self.later.iter().map(|file| (file, 0)).chain([(&self.file, self.start)]);
        truncations.try_for_each(|(file, length)| truncate_file(file, length).map_err(|error| with_path(file, &error)))
    }
}

/// Scans the WAL in `directory` for a torn write. No process may be writing to it. Set `was_relaxed` if groups were
/// relaxed when the machine stopped, so that more than the last write may be torn.
///
/// # Errors
///
/// `InvalidData` with the file and offset if the log is corrupt, or any error from reading it.
pub(super) fn find_torn_write(directory: &Path, was_relaxed: bool) -> Result<Option<TornWrite>, io::Error> {
    let files = wal_files(directory)?;
    for (n, file) in files.iter().enumerate() {
        let bytes = read(file)?;
        let Some(broken) = first_broken_record(&bytes) else { continue };
        if (was_relaxed && is_unwritten(&bytes, broken.fragment))
            || (is_torn(&bytes, &broken) && have_no_writes(&files[n + 1..])?)
        {
            // An fsync also covers all earlier files, so nothing in the later files can have been synced.
            let later = if was_relaxed { files[n + 1..].to_vec() } else { Vec::new() };
            return Ok(Some(TornWrite { file: file.clone(), start: broken.record as u64, later }));
        }
        let damage = format!("{}: damaged at byte {}", file.display(), broken.fragment);
        return Err(io::Error::new(io::ErrorKind::InvalidData, damage));
    }
    Ok(None)
}

/// The WAL files in a directory, oldest first.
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

pub(super) fn wal_number(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.parse().ok()
}

fn read(file: &Path) -> Result<Vec<u8>, io::Error> {
    std::fs::read(file).map_err(|error| with_path(file, &error))
}

/// Whether the files contain no real writes. That happens if a recovery from a torn write crashed before it removed the
/// old file.
fn have_no_writes(files: &[PathBuf]) -> Result<bool, io::Error> {
    for file in files {
        let bytes = read(file)?;
        let mut offset = 0;
        while let Some((WHOLE, end)) = fragment(&bytes, offset)
            && end - offset == HEADER_BYTES + EMPTY_WRITE_BYTES
        {
            offset = end;
        }
        if bytes.len() - offset >= HEADER_BYTES + EMPTY_WRITE_BYTES && bytes[offset..].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Whether the broken record is the last write, and only partly reached the disk.
fn is_torn(bytes: &[u8], broken: &BrokenRecord) -> bool {
    let next_block = |offset: usize| (offset / BLOCK_BYTES + 1) * BLOCK_BYTES;
    // Check the record's fragments from the first broken one. Every fragment but the last fills its block.
    let mut starts = std::iter::successors(Some(broken.fragment), |offset| Some(next_block(*offset)));
    let explained = (starts.by_ref().take_while(|start| *start < bytes.len()))
        .all(|start| fragment(bytes, start).is_some() || is_unwritten(bytes, start));
    explained
        && (broken.fragment + 1..bytes.len()).all(|offset| !matches!(fragment(bytes, offset), Some((WHOLE | FIRST, _))))
}

/// Whether part of the fragment at `start` never reached the disk. Ignores what follows the fragment.
fn is_unwritten(bytes: &[u8], start: usize) -> bool {
    let sector_end = |offset: usize| offset.next_multiple_of(SECTOR_BYTES).min(bytes.len());
    ends_early(bytes, start) || bytes[start..sector_end(start + 1)].iter().all(|byte| *byte == 0) || {
        let length = usize::from(u16::from_le_bytes([bytes[start + 4], bytes[start + 5]]));
        has_unwritten_sector(&bytes[..sector_end(start + HEADER_BYTES + length)], start)
    }
}

/// Whether the file ends inside the fragment at `start`.
fn ends_early(bytes: &[u8], start: usize) -> bool {
    match bytes.get(start..start + HEADER_BYTES) {
        Some(head) => start + HEADER_BYTES + usize::from(u16::from_le_bytes([head[4], head[5]])) > bytes.len(),
        None => true,
    }
}

/// Whether any sector from `start` on is all zeros. The first and the last sector may be partial.
fn has_unwritten_sector(bytes: &[u8], start: usize) -> bool {
    let mut sectors = std::iter::successors(Some(start), |start| Some((start / SECTOR_BYTES + 1) * SECTOR_BYTES));
    sectors.by_ref().take_while(|start| *start < bytes.len()).any(|start| {
        let sector = &bytes[start..((start / SECTOR_BYTES + 1) * SECTOR_BYTES).min(bytes.len())];
        sector.len() >= ZEROS_MIN && sector.iter().all(|byte| *byte == 0)
    })
}

/// A record that is incomplete or fails its checksum.
struct BrokenRecord {
    /// The offset of the record.
    record: usize,
    /// The offset of its first broken fragment.
    fragment: usize,
}

/// `None` if all records are intact, up to the end of the file or to trailing zeros.
fn first_broken_record(bytes: &[u8]) -> Option<BrokenRecord> {
    let (mut offset, mut record, mut is_inside_record) = (0, 0, false);
    while offset < bytes.len() {
        // The rest of a block is padding if no header fits into it.
        if BLOCK_BYTES - offset % BLOCK_BYTES < HEADER_BYTES {
            offset = (offset / BLOCK_BYTES + 1) * BLOCK_BYTES;
            continue;
        }
        match fragment(bytes, offset) {
            Some((kind, end)) => {
                if matches!(kind, WHOLE | FIRST) {
                    record = offset;
                }
                is_inside_record = !matches!(kind, WHOLE | LAST);
                offset = end;
            }
            None if is_inside_record => return Some(BrokenRecord { record, fragment: offset }),
            None => {
                return bytes[offset..]
                    .iter()
                    .any(|byte| *byte != 0)
                    .then_some(BrokenRecord { record: offset, fragment: offset });
            }
        }
    }
    None
}

/// The kind and the end offset of the fragment at `offset`. `None` if there is no intact fragment there.
fn fragment(bytes: &[u8], offset: usize) -> Option<(u8, usize)> {
    let head = bytes.get(offset..offset + HEADER_BYTES)?;
    let (kind, length) = (head[6], usize::from(u16::from_le_bytes([head[4], head[5]])));
    let end = offset + HEADER_BYTES + length;
    if !(WHOLE..=LAST).contains(&kind) || offset % BLOCK_BYTES + HEADER_BYTES + length > BLOCK_BYTES {
        return None;
    }
    let stored_checksum = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    (checksum(bytes.get(offset + 6..end)?) == stored_checksum).then_some((kind, end))
}

/// The checksum of a fragment's kind and data. RocksDB masks the CRC, because the data may itself contain CRCs.
pub(super) fn checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8)
}
