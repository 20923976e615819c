//! Keeps the compiler from inlining the global allocator into its callers.
//!
//! The compiler takes a block for exactly as large as it was requested. The allocator knows better: it grows a block in
//! place, and stores a link or an owner beyond the requested bytes. If only some of its functions are inlined, as with
//! link-time optimization, those writes look out of bounds and are removed, which corrupts data.

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout};

use quorate_budget::CountingAllocator;

pub(crate) struct OpaqueAllocator;

// SAFETY: every call is passed on unchanged.
unsafe impl GlobalAlloc for OpaqueAllocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { CountingAllocator.alloc(layout) }
    }

    #[inline(never)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { CountingAllocator.alloc_zeroed(layout) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { CountingAllocator.dealloc(block, layout) }
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        unsafe { CountingAllocator.realloc(block, layout, new_size) }
    }
}
