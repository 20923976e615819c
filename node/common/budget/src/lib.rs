//! One accounting of the memory and the processor time that sessions take.
//!
//! Memory is counted where all of it is made, in the [allocator](Counted), so nothing can be forgotten; it is charged to the [`Account`] whose work the
//! thread is doing. An allocation never fails for the budget's sake: whoever is about to make something large asks first ([`admit`]), and whoever makes
//! many small things looks now and then ([`check`]).
//!
//! **The rule.** An account may hold three times what is still free of the limit. So one alone gets three quarters of it, the largest is the first to be
//! refused, and some memory is always left to the others. One that holds less than [`SMALL`] is never refused.
//!
//! The state is global, as the allocator is. In a process without it nothing is counted, and nothing refused.

mod account;
mod allocator;
mod offload;
mod thread;
mod thread_cache;

use std::sync::atomic::{AtomicUsize, Ordering};

pub use account::{Account, Charge, RetainedMemory, Usage, uncharged};
pub use allocator::{CountingAllocator, in_use};
pub use offload::{offload_if_long, run_blocking};
pub use thread::lower_priority;

/// Bytes that every account may hold.
pub const SMALL: usize = 1 << 20;

/// How many times the free memory an account may hold.
const SHARE: usize = 3;

static LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Memory that cannot be had. All are bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The session holds {} MiB and needs {} MiB more; the instance holds {} of its {} MiB.", held >> 20, wanted.div_ceil(1 << 20).max(1), in_use >> 20, limit >> 20)]
pub struct Exhausted {
    /// By the account that has asked.
    pub held: usize,
    /// What it has asked for.
    pub wanted: usize,
    /// By the whole process.
    pub in_use: usize,
    /// See [`set_limit`].
    pub limit: usize,
}

/// The bytes that the process is to stay below.
pub fn set_limit(bytes: usize) {
    LIMIT.store(bytes, Ordering::Relaxed);
}

/// What it was set to.
pub fn limit() -> usize {
    LIMIT.load(Ordering::Relaxed)
}

/// Whether the work at hand may take so many more bytes. Nothing is set aside.
pub fn admit(wanted: usize) -> Result<(), Exhausted> {
    let (limit, in_use) = (limit(), in_use());
    // Work of nobody's, such as that for another instance, is blamed only for what is well beyond the limit.
    let held = Charge::current().held().unwrap_or_else(|| in_use.saturating_sub(limit.saturating_add(limit / 4)));
    check_share(Exhausted { held, wanted, in_use, limit })
}

fn check_share(case: Exhausted) -> Result<(), Exhausted> {
    let free = case.limit.saturating_sub(case.in_use.saturating_add(case.wanted));
    if case.held.saturating_add(case.wanted) <= free.saturating_mul(SHARE).max(SMALL) { Ok(()) } else { Err(case) }
}

/// Whether the work at hand may go on with what it holds. Costs next to nothing unless this thread has taken memory since it last looked.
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
            check_share(Exhausted { held: held << 20, wanted: wanted << 20, in_use: in_use << 20, limit: 400 << 20 })
                .is_ok()
        };
        assert!(may(0, 300, 0) && !may(0, 301, 0));
        assert!(!may(200, 0, 350) && may(100, 0, 350));
        assert!(may(0, 1, 1000) && !may(1, 1, 1000));
        assert!(check_share(Exhausted { held: 1, wanted: usize::MAX, in_use: 1, limit: 400 << 20 }).is_err());
    }
}
