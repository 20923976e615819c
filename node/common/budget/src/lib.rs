//! Accounting of the memory and CPU time that sessions use.
//!
//! Memory is counted in the [allocator](CountingAllocator), so no allocation is missed, and charged to the [`Account`]
//! for which the thread is working. The budget never makes an allocation fail. Code calls [`admit`] before a large
//! allocation, and calls [`check`] periodically while it makes many small ones.
//!
//! **The rule.** An account may hold three times the memory that is still free below the limit. So a single account
//! gets three quarters of the limit, the largest is refused first, and some memory always remains for the others. An
//! account that holds less than [`SMALL`] is never refused.
//!
//! The state is global, like the allocator. In a process with another allocator, nothing is counted or refused.

mod account;
mod allocator;
mod cpu_share;
mod offload;
mod purge;
mod quota;
mod serving;
mod thread;
mod thread_cache;

use std::sync::atomic::{AtomicUsize, Ordering};

pub use account::{Account, Charge, RetainedMemory, Usage, uncharged};
pub use allocator::{CountingAllocator, exempt, in_use};
pub use cpu_share::{CpuShare, CpuShares, Turns};
pub use offload::{offload_if_long, run_blocking};
pub use purge::return_memory_promptly;
pub use quota::Quota;
pub use serving::{NormalPriority, Serving, serving_runtime, spawn_serving, within_session_share};
pub use thread::lower_priority;

/// Bytes that every account may hold.
pub const SMALL: usize = 1 << 20;

/// How many times the free memory an account may hold.
const SHARE: usize = 3;

static LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);

/// The error for memory that is refused. All fields are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The session holds {} MiB and needs {} MiB more; the {} holds {} of its {} MiB.", held >> 20, wanted.div_ceil(1 << 20).max(1), if *is_quota { "database" } else { "instance" }, in_use >> 20, limit >> 20)]
pub struct Exhausted {
    /// The memory that the requesting account holds.
    pub held: usize,
    /// The requested amount.
    pub wanted: usize,
    /// The memory that the whole process holds.
    pub in_use: usize,
    /// See [`set_limit`].
    pub limit: usize,
    /// `in_use` and `limit` are those of the account's [`Quota`].
    pub is_quota: bool,
}

/// Sets the process's memory limit, in bytes.
pub fn set_limit(bytes: usize) {
    LIMIT.store(bytes, Ordering::Relaxed);
}

/// The process's memory limit, in bytes.
pub fn limit() -> usize {
    LIMIT.load(Ordering::Relaxed)
}

/// Checks that the current account may allocate `wanted` more bytes. Nothing is reserved.
pub fn admit(wanted: usize) -> Result<(), Exhausted> {
    let case = instance_case(wanted);
    check_share(case)?;
    quota::case_of(Charge::current(), case.held, wanted).map_or(Ok(()), check_share)
}

/// Whether the current account is close to being refused by the process's limit, so that it should drop its caches.
/// Its [`Quota`] is ignored, because the margin is a part of the process's limit and may exceed a whole quota.
pub fn is_memory_short() -> bool {
    check_share(instance_case(limit() / 8)).is_err()
}

fn instance_case(wanted: usize) -> Exhausted {
    let (limit, in_use) = (limit(), in_use());
    // Work without an account, such as that for another instance, is refused only well beyond the limit.
    let held = Charge::current().held().unwrap_or_else(|| in_use.saturating_sub(limit.saturating_add(limit / 4)));
    Exhausted { held, wanted, in_use, limit, is_quota: false }
}

fn check_share(case: Exhausted) -> Result<(), Exhausted> {
    let free = case.limit.saturating_sub(case.in_use.saturating_add(case.wanted));
    if case.held.saturating_add(case.wanted) <= free.saturating_mul(SHARE).max(SMALL) { Ok(()) } else { Err(case) }
}

/// Checks that the current account may keep what it holds. Nearly free unless this thread has allocated since the last
/// check.
#[inline]
pub fn check() -> Result<(), Exhausted> {
    if allocator::has_grown() { admit(0) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_account_is_refused_first_and_a_small_one_never() {
        let may = |held: usize, wanted: usize, in_use: usize| {
            check_share(Exhausted {
                held: held << 20,
                wanted: wanted << 20,
                in_use: in_use << 20,
                limit: 400 << 20,
                is_quota: false,
            })
            .is_ok()
        };
        assert!(may(0, 300, 0) && !may(0, 301, 0));
        assert!(!may(200, 0, 350) && may(100, 0, 350));
        assert!(may(0, 1, 1000) && !may(1, 1, 1000));
        assert!(
            check_share(Exhausted { held: 1, wanted: usize::MAX, in_use: 1, limit: 400 << 20, is_quota: false })
                .is_err()
        );
    }
}
