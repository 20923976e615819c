//! A per-thread cache that reuses the most recently freed small blocks first.
//!
//! mimalloc cycles through all free blocks of a page before it reuses one, so a statement's futures and lists would
//! land in memory that is not in the CPU's caches.
//!
//! Every block comes from mimalloc with the layout of its size class, and any thread that frees it may cache it. A
//! thread caches less than 1 MiB, and releases it on exit.

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::null_mut;

use mimalloc::MiMalloc;

const ALIGN: usize = 16;
const CLASSES: usize = 32;
/// The limits on the blocks and bytes that a thread caches per size class.
const BLOCKS_KEPT: usize = 64;
const BYTES_KEPT: usize = 32 << 10;

/// A size class. The sizes are mimalloc's own, so no extra memory is wasted: steps of 16 bytes up to 128, then four per
/// doubling, up to 8 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Class(usize);

impl Class {
    #[inline]
    fn of(size: usize, align: usize) -> Option<Class> {
        let last = size.wrapping_sub(1) / ALIGN;
        let doublings = (last | 4).ilog2() as usize - 2;
        Some(Class(4 * doublings + (last >> doublings))).filter(|class| class.0 < CLASSES && align <= ALIGN)
    }

    fn layout(self) -> Layout {
        let doublings = (self.0 / 4).saturating_sub(1);
        let size = ((self.0 - 4 * doublings + 1) << doublings) * ALIGN;
        // SAFETY: the alignment is a power of two, and the size at most 8 KiB.
        unsafe { Layout::from_size_align_unchecked(size, ALIGN) }
    }
}

/// Free blocks of one class, each of which begins with the address of the next.
struct Stack {
    top: Cell<*mut u8>,
    /// How many more blocks fit. Zero except between [`open`] and [`close`].
    capacity_left: Cell<usize>,
}

thread_local! {
    /// The array has no destructor, so it remains usable as long as the thread allocates.
    static STACKS: [Stack; CLASSES] = const { [const { Stack { top: Cell::new(null_mut()), capacity_left: Cell::new(0) } }; CLASSES] };
}

impl Stack {
    #[inline]
    fn pop(&self) -> Option<*mut u8> {
        let block = Some(self.top.get()).filter(|block| !block.is_null())?;
        // SAFETY: `push` wrote it there, and the block has not been used since.
        self.top.set(unsafe { block.cast::<*mut u8>().read() });
        self.capacity_left.set(self.capacity_left.get().wrapping_add(1));
        Some(block)
    }

    /// Caches a block. Returns false if the stack is full.
    ///
    /// # Safety
    /// The block is of this class, and is no longer in use.
    #[inline]
    unsafe fn push(&self, block: *mut u8) -> bool {
        let Some(capacity_left) = self.capacity_left.get().checked_sub(1) else { return false };
        self.capacity_left.set(capacity_left);
        // SAFETY: every class has the size and alignment for an address.
        unsafe { block.cast::<*mut u8>().write(self.top.replace(block)) };
        true
    }
}

/// Enables this thread's cache. Must be called once, and paired with [`close`].
pub(crate) fn open() {
    for class in (0..CLASSES).map(Class) {
        STACKS.with(|stacks| stacks[class.0].capacity_left.set(BLOCKS_KEPT.min(BYTES_KEPT / class.layout().size())));
    }
}

/// Frees this thread's cached blocks, and disables its cache.
pub(crate) fn close() {
    STACKS.with(|stacks| {
        for (class, stack) in stacks.iter().enumerate() {
            while let Some(block) = stack.pop() {
                // SAFETY: it was made with this layout, and is free.
                unsafe { MiMalloc.dealloc(block, Class(class).layout()) };
            }
            stack.capacity_left.set(0);
        }
    });
}

/// mimalloc behind the cache.
pub(crate) struct CachingAllocator;

// SAFETY: a layout has at most one class. The class's layout is at least as large and as aligned, and is the one with
// which mimalloc allocated the block.
unsafe impl GlobalAlloc for CachingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = Class::of(layout.size(), layout.align());
        let kept = class.and_then(|class| STACKS.with(|stacks| stacks[class.0].pop()));
        // SAFETY: neither layout is empty.
        kept.unwrap_or_else(|| unsafe { MiMalloc.alloc(class.map_or(layout, Class::layout)) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe { MiMalloc.alloc_zeroed(Class::of(layout.size(), layout.align()).map_or(layout, Class::layout)) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let class = Class::of(layout.size(), layout.align());
        // SAFETY: the caller gives up a block of this layout, and so of this class.
        unsafe {
            if !class.is_some_and(|class| STACKS.with(|stacks| stacks[class.0].push(block))) {
                MiMalloc.dealloc(block, class.map_or(layout, Class::layout));
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new size makes a valid layout. Both blocks have the bytes that are
        // copied.
        unsafe {
            match (Class::of(layout.size(), layout.align()), Class::of(new_size, layout.align())) {
                (None, None) => MiMalloc.realloc(block, layout, new_size),
                (old, new) if old == new => block,
                _ => {
                    let moved = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, layout.size().min(new_size));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_the_smallest_class_that_holds_it() {
        for size in (1..20_000).chain([usize::MAX / 2]) {
            let smallest = (0..CLASSES).map(Class).find(|class| class.layout().size() >= size);
            assert_eq!((Class::of(size, ALIGN), Class::of(size, 2 * ALIGN)), (smallest, None), "{size}");
        }
    }

    #[test]
    fn freed_blocks_are_reused_newest_first_until_the_cache_is_closed() {
        let layout = Layout::new::<[u8; 100]>();
        let is_empty = || STACKS.with(|stacks| stacks.iter().all(|stack| stack.top.get().is_null()));
        // SAFETY: each block is freed once, with its layout.
        let take_and_free = |count: usize| unsafe {
            let blocks: Vec<_> = (0..count).map(|_| CachingAllocator.alloc(layout)).collect();
            blocks.iter().for_each(|block| CachingAllocator.dealloc(*block, layout));
            blocks
        };
        open();
        let freed = take_and_free(2 * BLOCKS_KEPT);
        assert!(take_and_free(BLOCKS_KEPT).iter().eq(freed[..BLOCKS_KEPT].iter().rev()));
        close();
        take_and_free(1);
        assert!(is_empty());
    }
}
