//! Replaces C++'s `operator new` and `operator delete` with mimalloc, for RocksDB's caches and write buffers.
//!
//! glibc returns a freed block to the arena of the thread that allocated it, so every arena can grow to the size of the
//! block cache. `malloc` itself stays glibc's, because preloaded libraries such as libfaketime call it while mimalloc
//! is reading the clock through them.
//!
//! The array, sized and `nothrow` forms call these two, as the C++ standard requires. The aligned forms use neither.

#![allow(unsafe_code, reason = "C++ finds these operators by their symbols")]

use std::ffi::c_void;

// The global allocator links mimalloc.
unsafe extern "C" {
    safe fn mi_new(size: usize) -> *mut c_void;
    fn mi_free(block: *mut c_void);
}

/// `operator new(size_t)`. Like Rust's allocator, it aborts if the system has no memory left.
#[unsafe(export_name = "_Znwm")]
extern "C" fn operator_new(size: usize) -> *mut c_void {
    mi_new(size)
}

/// `operator delete(void*)`.
///
/// # Safety
/// `block` is null, or comes from [`operator_new`] and has not been deleted.
#[unsafe(export_name = "_ZdlPv")]
unsafe extern "C" fn operator_delete(block: *mut c_void) {
    // SAFETY: it is null or a live block of mimalloc.
    unsafe { mi_free(block) }
}
