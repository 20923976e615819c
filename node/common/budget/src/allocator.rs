//! The allocator that counts.
//!
//! A thread adds up what it takes and gives back, and tells the process whenever that is more than [`SLACK`]. A large block carries the number of its
//! account behind its end, and is credited to that one by whichever thread frees it. Small ones carry nothing: see [`crate::account`].

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

use crate::account::Charge;
use crate::thread_cache::{self, CachingAllocator};

/// From so many bytes on a block is large.
const LARGE: usize = 16 << 10;
/// Free memory goes back to the system whenever [`FREED_MAX`] bytes were freed in blocks of at least so many.
const HUGE: usize = 512 << 10;
const FREED_MAX: usize = 128 << 20;
/// Bytes by which the total may be wrong for each thread.
const SLACK: usize = 64 << 10;

static IN_USE: AtomicIsize = AtomicIsize::new(0);

/// What a thread has counted. Without a destructor, so that it is there as long as the thread allocates.
pub(crate) struct ThreadCounters {
    /// Bytes taken less bytes freed that the process has not been told of.
    unflushed: Cell<isize>,
    /// 0 unless [`FlushOnExit`] is going to tell the rest.
    slack: Cell<usize>,
    /// The same as `unflushed` for what was told, without large blocks.
    small_flushed: Cell<isize>,
    has_grown: Cell<bool>,
    /// Whose work it does, and [`ThreadCounters::small`] when that was last brought up to date.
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
    /// Bytes of small blocks that the thread has taken, less those that it has freed. May wrap around.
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
        // First: to arrange for the farewell may allocate.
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

/// Bytes that the process holds, without what libraries in other languages take.
pub fn in_use() -> usize {
    usize::try_from(IN_USE.load(Ordering::Relaxed)).unwrap_or(0)
}

/// Whether this thread has taken memory since it last asked.
#[inline]
pub(crate) fn has_grown() -> bool {
    THREAD_COUNTERS.with(|thread| thread.has_grown.take())
}

/// mimalloc, with its blocks counted. Messages and rows are many small pieces that one thread makes and another drops, which the C library's allocator is slow at.
pub struct CountingAllocator;

/// mimalloc keeps what is freed for a second, in which a growing value leaves gigabytes behind that nothing fits into.
fn note_freed(size: usize) {
    static FREED: AtomicUsize = AtomicUsize::new(0);
    if size >= HUGE && FREED.fetch_add(size, Ordering::Relaxed) + size >= FREED_MAX {
        FREED.store(0, Ordering::Relaxed);
        // SAFETY: it has no precondition, and no call of mimalloc is under way on this thread.
        unsafe { libmimalloc_sys::mi_collect(true) };
    }
}

/// A large block with room for its owner; `None` if there can be none so large.
fn with_owner(size: usize, align: usize) -> Option<Layout> {
    Layout::from_size_align(size.checked_add(size_of::<Charge>())?, align).ok()
}

/// Charges a block of `size` bytes to the work at hand, unless it is null.
///
/// # Safety
/// It is null, or was allocated as [`with_owner`] says.
unsafe fn charge(block: *mut u8, size: usize) -> *mut u8 {
    if !block.is_null() {
        let owner = Charge::current();
        // SAFETY: there is room for it behind the caller's bytes.
        unsafe { block.add(size).cast::<Charge>().write_unaligned(owner) };
        THREAD_COUNTERS.with(|thread| thread.add_large(owner, size.cast_signed()));
    }
    block
}

/// The owner of a block of `size` bytes.
///
/// # Safety
/// It was given to [`charge`] with that size, and is still allocated.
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

// SAFETY: every block comes from the inner allocator and goes back to it with the layout that it was made with, which follows from the caller's.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the layouts are the caller's, or larger.
        unsafe {
            if layout.size() < LARGE {
                return count(CachingAllocator.alloc(layout), layout.size().cast_signed());
            }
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
            let whole = with_owner(layout.size(), layout.align());
            charge(whole.map_or(std::ptr::null_mut(), |whole| CachingAllocator.alloc_zeroed(whole)), layout.size())
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let size = layout.size();
        // SAFETY: the caller says that it was made with this layout, so a large one was charged, and its whole layout is valid.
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
        // SAFETY: as in `alloc` and `dealloc`. The old owner is read before the block may move, and credited only if it has.
        unsafe {
            if size < LARGE && new_size < LARGE {
                return count(
                    CachingAllocator.realloc(block, layout, new_size),
                    new_size.cast_signed() - size.cast_signed(),
                );
            }
            let Some(whole) = with_owner(new_size, align) else { return std::ptr::null_mut() };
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
