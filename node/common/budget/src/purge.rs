//! Decides when mimalloc returns freed memory to the system.
//!
//! mimalloc keeps freed memory for a second. In that time, a growing value can leave behind gigabytes of blocks that
//! are too small to reuse. A load frees as much but reuses it, and would fault every page in again after each purge. So
//! a purge is forced only when the process nears its limit, or has none and so cannot know what it may keep.
//!
//! This runs inside the allocator, and must not allocate.

#![allow(unsafe_code, reason = "mimalloc's options and purge are C functions")]

use std::fs::File;
use std::io::Read as _;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The process's size is checked whenever [`FREED_MAX`] bytes have been freed in blocks of at least this size.
const HUGE: usize = 512 << 10;
const FREED_MAX: usize = 128 << 20;
/// It is also checked before a block of this size is allocated, which the freed pieces may be too small for.
const CHECKED_ALLOCATION: usize = 64 << 20;

/// Makes mimalloc return freed memory after a second, also in pieces smaller than a huge page. To be called before the
/// process starts threads.
pub fn return_memory_promptly() {
    for option in [libmimalloc_sys::mi_option_allow_thp, libmimalloc_sys::mi_option_arena_purge_mult] {
        // SAFETY: these options may change at any time, and no other thread reads them yet.
        unsafe { libmimalloc_sys::mi_option_set(option, 1) };
    }
}

/// Called after a block of `size` bytes was freed.
#[inline]
pub(crate) fn note_freed(size: usize) {
    static FREED: AtomicUsize = AtomicUsize::new(0);
    if size >= HUGE && FREED.fetch_add(size, Ordering::Relaxed) + size >= FREED_MAX {
        FREED.store(0, Ordering::Relaxed);
        purge_near_limit(size);
    }
}

/// Called before a block of `size` bytes is allocated.
#[inline]
pub(crate) fn before_allocating(size: usize) {
    if size >= CHECKED_ALLOCATION {
        purge_near_limit(size);
    }
}

#[cold]
fn purge_near_limit(last_size: usize) {
    if is_near_limit(anonymous_bytes(), last_size, crate::limit()) {
        // SAFETY: it has no precondition, and no call of mimalloc is in progress on this thread.
        unsafe { libmimalloc_sys::mi_collect(true) };
    }
}

/// Whether the process could pass its limit before the next check. The next block may be twice as large as the last.
/// A process without a limit does not know what it may keep.
fn is_near_limit(anonymous_bytes: Option<usize>, last_size: usize, limit: usize) -> bool {
    let growth = last_size.saturating_mul(4).saturating_add(2 * FREED_MAX);
    limit == usize::MAX || anonymous_bytes.is_none_or(|bytes| bytes.saturating_add(growth) > limit)
}

/// The resident memory of the process without its files; `None` if the system does not tell.
fn anonymous_bytes() -> Option<usize> {
    let mut status = [0; 4096];
    let length = File::open("/proc/self/status").and_then(|mut file| file.read(&mut status)).ok()?;
    let line = status[..length].split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(b"RssAnon:"))?;
    str::from_utf8(line).ok()?.trim().strip_suffix(" kB")?.parse::<usize>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn only_a_process_near_its_limit_or_with_an_unknown_size_or_limit_is_purged() {
        assert!(!is_near_limit(Some(500 * MIB), 4 * MIB, 1024 * MIB));
        assert!(is_near_limit(Some(800 * MIB), 4 * MIB, 1024 * MIB));
        assert!(is_near_limit(Some(500 * MIB), 100 * MIB, 1024 * MIB));
        assert!(is_near_limit(Some(0), MIB, 256 * MIB) && is_near_limit(None, MIB, 1024 * MIB));
        assert!(is_near_limit(Some(0), MIB, usize::MAX));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_size_of_the_process_includes_a_written_block() {
        let block = std::hint::black_box(vec![1_u8; 64 * MIB]);
        assert!(anonymous_bytes().is_some_and(|bytes| (block.len()..64 * block.len()).contains(&bytes)));
    }
}
