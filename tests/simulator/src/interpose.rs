//! Replaces six functions of the C library, in every binary that links this crate.
//!
//! The standard library, tokio, `rand` and RocksDB then use the simulation's clocks, random numbers and disks without
//! knowing it. Only the simulation's thread sees its clocks and random numbers. Other threads, such as RocksDB's, get
//! the real ones.

#![allow(unsafe_code, reason = "a C function can only be replaced by one with its name and its raw pointers")]

use std::cell::Cell;
use std::ffi::{CStr, OsStr, c_char, c_int, c_uint, c_void};
use std::fs::File;
use std::mem::ManuallyDrop;
use std::os::fd::FromRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::disk;

const DISK_BYTES: u64 = 100 << 30;
const BLOCK_BYTES: u64 = 4096;

/// The machine as the running process sees it.
#[derive(Clone, Copy)]
pub(crate) struct Readings {
    pub monotonic: Duration,
    pub date: Duration,
    pub free_bytes: u64,
}

// Without destructors, since these functions are also called while a thread ends.
thread_local! {
    pub(crate) static READINGS: Cell<Option<Readings>> = const { Cell::new(None) };
    /// The seed of the next random bytes.
    pub(crate) static ENTROPY: Cell<Option<u64>> = const { Cell::new(None) };
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    let Some(readings) = READINGS.get() else {
        // SAFETY: the caller's arguments are passed on to the system call of the same name.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    };
    let is_date = matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE);
    let now = if is_date { readings.date } else { readings.monotonic };
    // SAFETY: the caller passes a pointer to a `timespec`.
    unsafe { time.write(libc::timespec { tv_sec: now.as_secs().cast_signed(), tv_nsec: now.subsec_nanos().into() }) };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    let Some(seed) = ENTROPY.get().filter(|_| length > 0) else {
        // SAFETY: the caller's arguments are passed on to the system call of the same name.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
    };
    let (mut rng, mut bytes) = (StdRng::seed_from_u64(seed), vec![0; length]);
    ENTROPY.set(Some(rng.next_u64()));
    rng.fill_bytes(&mut bytes);
    // SAFETY: the caller passes a buffer of `length` bytes.
    unsafe { buffer.cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), length) };
    length.cast_signed()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(descriptor: c_int) -> c_int {
    if descriptor >= 0 {
        // SAFETY: the caller keeps the descriptor open during the call, and it is not closed here.
        let file = ManuallyDrop::new(unsafe { File::from_raw_fd(descriptor) });
        if disk::sync(&file) || READINGS.get().is_some() {
            return 0;
        }
    }
    // SAFETY: only a number is passed.
    unsafe { libc::syscall(libc::SYS_fsync, descriptor) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    // SAFETY: both have the same contract.
    unsafe { fsync(descriptor) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: the caller passes two C strings, which outlive the call.
    let path = |text| Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(text) }.to_bytes()));
    disk::rename(path(from), path(to));
    // SAFETY: the same strings are passed on.
    unsafe { libc::renameat(libc::AT_FDCWD, from, libc::AT_FDCWD, to) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn statvfs(path: *const c_char, statistics: *mut libc::statvfs) -> c_int {
    // SAFETY: on a 64-bit system `statvfs64` is the C library's same function, and takes the same structure.
    let result = unsafe { libc::statvfs64(path, statistics.cast()) };
    if let (0, Some(readings)) = (result, READINGS.get()) {
        // SAFETY: the call has filled the structure.
        let statistics = unsafe { &mut *statistics };
        (statistics.f_bsize, statistics.f_frsize) = (BLOCK_BYTES, BLOCK_BYTES);
        let free = readings.free_bytes / BLOCK_BYTES;
        (statistics.f_blocks, statistics.f_bfree, statistics.f_bavail) = (DISK_BYTES / BLOCK_BYTES, free, free);
    }
    result
}
