//! The resource usage of one session.
//!
//! Large blocks are counted exactly. For small blocks, an account is charged what threads allocated minus what they
//! freed while working for it. That is wrong for blocks passed between accounts, so the count is reset whenever the
//! session is idle, except for [`RetainedMemory`].

use std::cell::Cell;
use std::pin::pin;
use std::sync::atomic::{AtomicIsize, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::allocator::THREAD_COUNTERS;
use crate::thread::cpu_time;

/// More than the number of sessions that an instance can have.
const ACCOUNTS_MAX: usize = 1 << 14;

/// Once a statement has run this long, its time is read from the thread's CPU clock, which costs a system call.
const LONG_STATEMENT: Duration = Duration::from_millis(1);

#[repr(align(64))]
struct Counters {
    /// The number of the account in this slot; 0 if it is free.
    number: AtomicU32,
    /// The number of its [`Quota`](crate::Quota); 0 without one.
    group: AtomicU32,
    large: AtomicIsize,
    small: AtomicIsize,
    retained: AtomicIsize,
    /// The statement's usage: wall-clock nanoseconds up to [`LONG_STATEMENT`], CPU nanoseconds after that, and bytes
    /// spilled to disk.
    wall_nanos: AtomicU64,
    cpu_nanos: AtomicU64,
    spilled: AtomicU64,
    /// Also per statement. With these fields, the slot still fits in one cache line.
    requests: AtomicU32,
    two_phase_commits: AtomicU32,
}

static ACCOUNTS: [Counters; ACCOUNTS_MAX] = [const {
    Counters {
        number: AtomicU32::new(0),
        group: AtomicU32::new(0),
        large: AtomicIsize::new(0),
        small: AtomicIsize::new(0),
        retained: AtomicIsize::new(0),
        wall_nanos: AtomicU64::new(0),
        cpu_nanos: AtomicU64::new(0),
        spilled: AtomicU64::new(0),
        requests: AtomicU32::new(0),
        two_phase_commits: AtomicU32::new(0),
    }
}; ACCOUNTS_MAX];

static LAST_NUMBER: AtomicU32 = AtomicU32::new(0);

/// The part of a unit of work whose time has not been recorded yet.
#[derive(Clone, Copy)]
struct TimeSlice {
    began: Instant,
    /// The thread's CPU clock at the start, if CPU time is being measured.
    cpu_at_start: Option<Duration>,
}

thread_local! {
    /// The time slice of this thread's current work. It restarts with every statement.
    static TIME_SLICE: Cell<Option<TimeSlice>> = const { Cell::new(None) };
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(0)
}

impl TimeSlice {
    fn begin(counters: &Counters) -> TimeSlice {
        TimeSlice {
            began: Instant::now(),
            cpu_at_start: (counters.wall_nanos.load(Relaxed) >= nanos(LONG_STATEMENT)).then(cpu_time),
        }
    }

    fn record(self, counters: &Counters) {
        match self.cpu_at_start {
            Some(cpu_at_start) => counters.cpu_nanos.fetch_add(nanos(cpu_time().saturating_sub(cpu_at_start)), Relaxed),
            None => counters.wall_nanos.fetch_add(nanos(self.began.elapsed()), Relaxed),
        };
    }
}

fn slice_time() -> Duration {
    TIME_SLICE.get().map_or(Duration::ZERO, |slice| slice.began.elapsed())
}

/// Records this thread's time slice if it has lasted longer than `time`, and returns whether it has.
pub(crate) fn record_slice_longer_than(time: Duration) -> bool {
    let Some((slice, counters)) = TIME_SLICE.get().zip(Charge::current().counters()) else { return false };
    let is_long = slice.began.elapsed() > time;
    if is_long {
        slice.record(counters);
        TIME_SLICE.set(Some(TimeSlice::begin(counters)));
    }
    is_long
}

/// The resource usage of a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes that it holds now.
    pub memory: u64,
    /// The CPU time of its statement.
    pub cpu_time: Duration,
    /// Bytes that its statement has spilled to disk.
    pub spilled: u64,
    /// Its statement's requests to replica sets.
    pub requests: u32,
    /// Its statement's commits that took two phases.
    pub two_phase_commits: u32,
}

/// A session's resource account, open until it is dropped.
#[derive(Debug)]
pub struct Account(Charge);

impl Account {
    /// Opens an account. If there are too many, its work is not charged.
    pub fn open() -> Account {
        let numbers = std::iter::repeat_with(|| LAST_NUMBER.fetch_add(1, Relaxed)).take(ACCOUNTS_MAX);
        for number in numbers.filter(|number| *number != 0) {
            let counters = &ACCOUNTS[number as usize % ACCOUNTS_MAX];
            if counters.number.compare_exchange(0, number, Relaxed, Relaxed).is_ok() {
                [&counters.large, &counters.small, &counters.retained]
                    .into_iter()
                    .for_each(|bytes| bytes.store(0, Relaxed));
                counters.group.store(0, Relaxed);
                Charge(number).begin_statement();
                return Account(Charge(number));
            }
        }
        Account(Charge::NONE)
    }

    /// The handle for charging work to this account.
    pub fn charge(&self) -> Charge {
        self.0
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.0.counters().into_iter().for_each(|counters| counters.number.store(0, Relaxed));
    }
}

/// A handle to an account. It may outlive the account, after which nothing is charged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(transparent)]
pub struct Charge(u32);

/// Restores the thread's previous account when dropped, also after a panic.
struct RestoreCharge(Charge);

impl Drop for RestoreCharge {
    fn drop(&mut self) {
        self.0.switch_thread();
    }
}

impl Charge {
    pub(crate) const NONE: Charge = Charge(0);

    /// The account of this thread's current work.
    #[inline]
    pub fn current() -> Charge {
        THREAD_COUNTERS.with(|thread| thread.work.get().0)
    }

    #[inline]
    fn counters(self) -> Option<&'static Counters> {
        Some(&ACCOUNTS[self.0 as usize % ACCOUNTS_MAX])
            .filter(|counters| self.0 != 0 && counters.number.load(Relaxed) == self.0)
    }

    pub(crate) fn group(self) -> Option<u32> {
        Some(self.counters()?.group.load(Relaxed)).filter(|group| *group != 0)
    }

    /// Returns whether the account is open, and was not in this group before.
    pub(crate) fn set_group(self, group: u32) -> bool {
        self.counters().is_some_and(|counters| counters.group.swap(group, Relaxed) != group)
    }

    pub(crate) fn add_large(self, bytes: isize) {
        if let Some(counters) = self.counters() {
            counters.large.fetch_add(bytes, Relaxed);
        }
    }

    /// Charges the thread's small blocks to its previous account, which it returns, and switches to this one.
    fn switch_thread(self) -> Charge {
        THREAD_COUNTERS.with(|thread| {
            let now = thread.small();
            let (before, then) = thread.work.replace((self, now));
            if let Some(counters) = before.counters() {
                counters.small.fetch_add(now.wrapping_sub(then), Relaxed);
            }
            before
        })
    }

    /// Runs a unit of work on this account.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let Some(counters) = self.counters() else { return work() };
        let _resume = RestoreCharge(self.switch_thread());
        let outer = TIME_SLICE.replace(Some(TimeSlice::begin(counters)));
        let output = work();
        if let Some(slice) = TIME_SLICE.replace(outer) {
            slice.record(counters);
        }
        output
    }

    /// Runs every poll of a future on this account.
    pub async fn drive<F: Future>(self, work: F) -> F::Output {
        let mut work = pin!(work);
        std::future::poll_fn(|context| self.run(|| work.as_mut().poll(context))).await
    }

    /// The bytes that the account holds; `None` if there is no account.
    pub(crate) fn held(self) -> Option<usize> {
        let counters = self.counters()?;
        Charge::current().switch_thread();
        let counts = [&counters.large, &counters.small, &counters.retained];
        Some(counts.into_iter().map(|bytes| usize::try_from(bytes.load(Relaxed)).unwrap_or(0)).sum())
    }

    /// Resets the per-statement counters of time, disk and requests.
    pub fn begin_statement(self) {
        if let Some(counters) = self.counters() {
            [&counters.wall_nanos, &counters.cpu_nanos, &counters.spilled]
                .into_iter()
                .for_each(|count| count.store(0, Relaxed));
            [&counters.requests, &counters.two_phase_commits].into_iter().for_each(|count| count.store(0, Relaxed));
            if Charge::current() == self {
                TIME_SLICE.set(Some(TimeSlice::begin(counters)));
            }
        }
    }

    /// Called when the session is outside a transaction. Resets its small blocks to its [`RetainedMemory`].
    pub fn end_transaction(self) {
        Charge::current().switch_thread();
        self.counters().into_iter().for_each(|counters| counters.small.store(0, Relaxed));
    }

    /// Adds to the bytes that the statement has spilled to disk.
    pub fn add_spilled(self, bytes: u64) {
        if let Some(counters) = self.counters() {
            counters.spilled.fetch_add(bytes, Relaxed);
        }
    }

    /// Adds to the statement's requests to replica sets, including those shared with other statements.
    pub fn add_requests(self, count: usize) {
        if let Some(counters) = self.counters() {
            counters.requests.fetch_add(u32::try_from(count).unwrap_or(u32::MAX), Relaxed);
        }
    }

    /// Counts a two-phase commit of the statement.
    pub fn add_two_phase_commit(self) {
        if let Some(counters) = self.counters() {
            counters.two_phase_commits.fetch_add(1, Relaxed);
        }
    }

    /// The statement's measured CPU time. It is zero for a short statement, even on a busy machine.
    pub fn measured_cpu_time(self) -> Duration {
        Duration::from_nanos(self.counters().map_or(0, |counters| counters.cpu_nanos.load(Relaxed)))
    }

    /// The recorded usage. Includes the current time slice if called from the account's own work.
    pub fn usage(self) -> Usage {
        let Some(counters) = self.counters() else { return Usage::default() };
        let running = if Charge::current() == self { slice_time() } else { Duration::ZERO };
        Usage {
            memory: self.held().unwrap_or(0) as u64,
            cpu_time: running
                + Duration::from_nanos(
                    counters.wall_nanos.load(Relaxed).saturating_add(counters.cpu_nanos.load(Relaxed)),
                ),
            spilled: counters.spilled.load(Relaxed),
            requests: counters.requests.load(Relaxed),
            two_phase_commits: counters.two_phase_commits.load(Relaxed),
        }
    }
}

/// Runs `work` without charging any account. For memory that all sessions share, such as cache entries.
pub fn uncharged<T>(work: impl FnOnce() -> T) -> T {
    let _resume = RestoreCharge(Charge::NONE.switch_thread());
    work()
}

/// Small blocks that outlast their transaction, such as those of a prepared statement. They are charged until this is
/// dropped.
#[derive(Debug, Default)]
pub struct RetainedMemory(Charge, isize);

impl RetainedMemory {
    /// Calls `make`, and keeps the memory of its result charged.
    pub fn of<T>(make: impl FnOnce() -> T) -> (T, RetainedMemory) {
        let before = THREAD_COUNTERS.with(|thread| thread.small());
        let made = make();
        let kept = RetainedMemory(
            Charge::current(),
            THREAD_COUNTERS.with(|thread| thread.small()).wrapping_sub(before).max(0),
        );
        kept.shift(kept.1);
        (made, kept)
    }

    fn shift(&self, bytes: isize) {
        if let Some(counters) = self.0.counters() {
            counters.retained.fetch_add(bytes, Relaxed);
            counters.small.fetch_sub(bytes, Relaxed);
        }
    }
}

impl Drop for RetainedMemory {
    fn drop(&mut self) {
        self.shift(-self.1);
    }
}
