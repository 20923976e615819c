//! What the system knows of the calling thread, and the standard library does not ask.

#![allow(unsafe_code, reason = "calls of the C library")]

use std::time::Duration;

/// By how much work that gives way is nicer: against one other thread it gets a quarter of a processor. Lower, it would keep others waiting for a mutex.
const NICENESS: i32 = 5;

/// For how long it has had a processor.
pub(crate) fn cpu_time() -> Duration {
    time_of(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// A time that moves with the system's tick, every few milliseconds, and is read several times as quickly as the exact one.
pub(crate) fn coarse_time() -> Duration {
    time_of(libc::CLOCK_MONOTONIC_COARSE)
}

fn time_of(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: it writes to `time`, or fails and leaves it as it is.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0))
}

/// Has it give way to the threads that are as nice as the process. For good, and for the threads that it starts, too.
pub fn lower_priority() {
    // SAFETY: only numbers are passed. Linux keeps the value for each thread, 0 names the caller, and a failure changes nothing.
    unsafe {
        libc::setpriority(libc::PRIO_PROCESS, 0, libc::getpriority(libc::PRIO_PROCESS, std::process::id()) + NICENESS)
    };
}
