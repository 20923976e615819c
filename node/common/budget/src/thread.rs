//! The calling thread's clocks and priority, which the standard library does not expose.

#![allow(unsafe_code, reason = "calls of the C library")]

use std::time::Duration;

/// The niceness increment of demoted threads, which then get a quarter of a CPU against one normal thread. At a lower
/// priority, they would keep other threads waiting for mutexes.
const NICENESS: i32 = 5;

/// The CPU time of the calling thread.
pub(crate) fn cpu_time() -> Duration {
    time_of(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// A clock with the resolution of the system's tick, a few milliseconds. It is several times faster to read than the
/// exact one.
pub(crate) fn coarse_time() -> Duration {
    time_of(libc::CLOCK_MONOTONIC_COARSE)
}

fn time_of(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: it writes to `time`, or fails and leaves it as it is.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0))
}

/// Permanently lowers the calling thread's priority below the process's. Threads that it starts inherit the priority.
pub fn lower_priority() {
    // SAFETY: only numbers are passed. Linux keeps the value for each thread, 0 names the caller, and a failure changes
    // nothing.
    unsafe {
        libc::setpriority(libc::PRIO_PROCESS, 0, libc::getpriority(libc::PRIO_PROCESS, std::process::id()) + NICENESS)
    };
}
