//! The counting allocator.
//!
//! Each thread sums its allocations and frees, and flushes the sum to the process total when it exceeds [`SLACK`]. A
//! large block stores its account's number after its end, so that any thread that frees it credits that account. Small
//! blocks store nothing: see [`crate::account`].

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, Ordering};

use crate::account::Charge;
use crate::purge::{before_allocating, note_freed};
use crate::thread_cache::{self, CachingAllocator};

/// A block of at least this size is large.
const LARGE: usize = 16 << 10;
/// Bytes by which the total may be wrong for each thread.
const SLACK: usize = 64 << 10;

static IN_USE: AtomicIsize = AtomicIsize::new(0);

/// A thread's counters. They have no destructor, so they remain usable as long as the thread allocates.
pub(crate) struct ThreadCounters {
    /// Bytes allocated minus bytes freed, not yet flushed to the process total.
    unflushed: Cell<isize>,
    /// 0 unless [`FlushOnExit`] is registered to flush the remainder.
    slack: Cell<usize>,
    /// The net bytes of small blocks that have been flushed.
    small_flushed: Cell<isize>,
    has_grown: Cell<bool>,
    /// The current account, and the value of [`ThreadCounters::small`] when it was last charged.
    pub(crate) work: Cell<(Charge, isize)>,
}

struct FlushOnExit;

thread_local! {
    pub(crate) static THREAD_COUNTERS: ThreadCounters = const {
        ThreadCounters {
            unflushed: Cell::new(0),
            slack: Cell::new(0),
            small_flushed: Cell::new(0),
            has_grown: Cell::new(false),
            work: Cell::new((Charge::NONE, 0)),
        }
    };
    static FLUSH_ON_EXIT: FlushOnExit = const { FlushOnExit };
}

impl Drop for FlushOnExit {
    fn drop(&mut self) {
        THREAD_COUNTERS.with(ThreadCounters::flush);
        thread_cache::close();
    }
}

impl ThreadCounters {
    /// The bytes of small blocks that the thread has allocated, minus those it has freed. May wrap around.
    pub(crate) fn small(&self) -> isize {
        self.small_flushed.get().wrapping_add(self.unflushed.get())
    }

    #[inline]
    fn add(&self, bytes: isize) {
        let unflushed = self.unflushed.get().wrapping_add(bytes);
        self.unflushed.set(unflushed);
        if unflushed.unsigned_abs() > self.slack.get() {
            self.flush();
        }
    }

    #[cold]
    fn flush(&self) {
        let unflushed = self.unflushed.take();
        IN_USE.fetch_add(unflushed, Ordering::Relaxed);
        self.small_flushed.set(self.small_flushed.get().wrapping_add(unflushed));
        self.has_grown.set(self.has_grown.get() || unflushed > 0);
        // Set this first, because registering the thread-exit destructor may allocate.
        let is_new = self.slack.replace(SLACK) == 0;
        if FLUSH_ON_EXIT.try_with(|_| ()).is_err() {
            self.slack.set(0);
        } else if is_new {
            thread_cache::open();
        }
    }

    fn add_large(&self, owner: Charge, bytes: isize) {
        owner.add_large(bytes);
        self.small_flushed.set(self.small_flushed.get().wrapping_sub(bytes));
        self.add(bytes);
    }
}

/// The bytes that the process holds, excluding allocations by libraries in other languages, and [`exempt`] ones.
pub fn in_use() -> usize {
    usize::try_from(IN_USE.load(Ordering::Relaxed)).unwrap_or(0)
}

/// Stops counting allocated bytes, or with a negative number counts them again. For a cache whose memory comes out of
/// that of an uncounted one, and so must not reduce what sessions may hold.
pub fn exempt(bytes: isize) {
    IN_USE.fetch_sub(bytes, Ordering::Relaxed);
}

/// Whether this thread has allocated memory since the last call.
#[inline]
pub(crate) fn has_grown() -> bool {
    THREAD_COUNTERS.with(|thread| thread.has_grown.take())
}

/// mimalloc with accounting. Messages and rows are many small blocks that one thread allocates and another frees, which
/// is slow in the C library's allocator.
pub struct CountingAllocator;

/// The layout of a large block with space for its owner; `None` on overflow.
fn with_owner(size: usize, align: usize) -> Option<Layout> {
    Layout::from_size_align(size.checked_add(size_of::<Charge>())?, align).ok()
}

/// Charges a block of `size` bytes to the current account, unless it is null.
///
/// # Safety
/// The block is null, or was allocated with the layout from [`with_owner`].
unsafe fn charge(block: *mut u8, size: usize) -> *mut u8 {
    if !block.is_null() {
        let owner = Charge::current();
        // SAFETY: the block has space for it after the caller's bytes.
        unsafe { block.add(size).cast::<Charge>().write_unaligned(owner) };
        THREAD_COUNTERS.with(|thread| thread.add_large(owner, size.cast_signed()));
    }
    block
}

/// The owner of a block of `size` bytes.
///
/// # Safety
/// `block` must have been passed to [`charge`] with that size, and must still be allocated.
unsafe fn owner(block: *mut u8, size: usize) -> Charge {
    // SAFETY: `charge` wrote it there, where the block's user may not write.
    unsafe { block.add(size).cast::<Charge>().read_unaligned() }
}

#[inline]
fn count(block: *mut u8, bytes: isize) -> *mut u8 {
    if !block.is_null() {
        THREAD_COUNTERS.with(|thread| thread.add(bytes));
    }
    block
}

// SAFETY: every block comes from the inner allocator and goes back to it with the layout that it was made with, which
// follows from the caller's.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the layouts are the caller's, or larger.
        unsafe {
            if layout.size() < LARGE {
                return count(CachingAllocator.alloc(layout), layout.size().cast_signed());
            }
            before_allocating(layout.size());
            let whole = with_owner(layout.size(), layout.align());
            charge(whole.map_or(std::ptr::null_mut(), |whole| CachingAllocator.alloc(whole)), layout.size())
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe {
            if layout.size() < LARGE {
                return count(CachingAllocator.alloc_zeroed(layout), layout.size().cast_signed());
            }
            before_allocating(layout.size());
            let whole = with_owner(layout.size(), layout.align());
            charge(whole.map_or(std::ptr::null_mut(), |whole| CachingAllocator.alloc_zeroed(whole)), layout.size())
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let size = layout.size();
        // SAFETY: the caller guarantees that the block was allocated with this layout, so a large one was charged, and
        // its extended layout is valid.
        unsafe {
            if size < LARGE {
                THREAD_COUNTERS.with(|thread| thread.add(-size.cast_signed()));
                return CachingAllocator.dealloc(block, layout);
            }
            let owner = owner(block, size);
            THREAD_COUNTERS.with(|thread| thread.add_large(owner, -size.cast_signed()));
            CachingAllocator
                .dealloc(block, Layout::from_size_align_unchecked(size + size_of::<Charge>(), layout.align()));
            note_freed(size);
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let (size, align) = (layout.size(), layout.align());
        // SAFETY: as in `alloc` and `dealloc`. The old owner is read before the block may move, and credited only if it
        // has.
        unsafe {
            if size < LARGE && new_size < LARGE {
                return count(
                    CachingAllocator.realloc(block, layout, new_size),
                    new_size.cast_signed() - size.cast_signed(),
                );
            }
            let Some(whole) = with_owner(new_size, align) else { return std::ptr::null_mut() };
            before_allocating(if new_size > size { new_size } else { 0 });
            let before = (size >= LARGE).then(|| owner(block, size));
            let old = Layout::from_size_align_unchecked(size + before.map_or(0, |_| size_of::<Charge>()), align);
            let moved = CachingAllocator.realloc(block, old, if new_size < LARGE { new_size } else { whole.size() });
            if moved.is_null() {
                return moved;
            }
            if moved != block {
                note_freed(size);
            }
            THREAD_COUNTERS.with(|thread| match before {
                Some(owner) => thread.add_large(owner, -size.cast_signed()),
                None => thread.add(-size.cast_signed()),
            });
            if new_size < LARGE { count(moved, new_size.cast_signed()) } else { charge(moved, new_size) }
        }
    }
}
