//! What one session has taken.
//!
//! Large blocks are counted exactly. Of small ones an account has what threads took less what they freed while they did its work: that is off by what it
//! has handed to others and got from them, so it is forgotten whenever the session rests, but for what is [`Kept`].

use std::cell::Cell;
use std::pin::pin;
use std::sync::atomic::{AtomicIsize, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::allocator::TALLY;
use crate::thread::processor_time;

/// More than an instance can have sessions.
const PLACES: usize = 1 << 14;

/// From so much work on one statement on, its time is read from the thread's own clock, which costs a system call.
const LONG: Duration = Duration::from_millis(1);

#[repr(align(64))]
struct Place {
    /// The number of the account that is here; 0: none.
    number: AtomicU32,
    large: AtomicIsize,
    small: AtomicIsize,
    kept: AtomicIsize,
    /// Of the statement: nanoseconds by the wall clock before it was [`LONG`], those of a processor afterwards, and bytes put on disk.
    early: AtomicU64,
    late: AtomicU64,
    spilled: AtomicU64,
    /// Of the statement too. With these, the place still fits in one cache line.
    requests: AtomicU32,
    two_phase_commits: AtomicU32,
}

static ACCOUNTS: [Place; PLACES] = [const {
    Place {
        number: AtomicU32::new(0),
        large: AtomicIsize::new(0),
        small: AtomicIsize::new(0),
        kept: AtomicIsize::new(0),
        early: AtomicU64::new(0),
        late: AtomicU64::new(0),
        spilled: AtomicU64::new(0),
        requests: AtomicU32::new(0),
        two_phase_commits: AtomicU32::new(0),
    }
}; PLACES];

static LAST_NUMBER: AtomicU32 = AtomicU32::new(0);

/// The part of a piece of work that is not booked yet.
#[derive(Clone, Copy)]
struct Piece {
    began: Instant,
    /// The thread's own clock then, if that counts.
    worked: Option<Duration>,
}

thread_local! {
    /// Of the work that this thread is doing; it begins anew with every statement.
    static PIECE: Cell<Option<Piece>> = const { Cell::new(None) };
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(0)
}

impl Piece {
    fn begin(place: &Place) -> Piece {
        Piece { began: Instant::now(), worked: (place.early.load(Relaxed) >= nanos(LONG)).then(processor_time) }
    }

    fn book(self, place: &Place) {
        match self.worked {
            Some(worked) => place.late.fetch_add(nanos(processor_time().saturating_sub(worked)), Relaxed),
            None => place.early.fetch_add(nanos(self.began.elapsed()), Relaxed),
        };
    }
}

fn piece_time() -> Duration {
    PIECE.get().map_or(Duration::ZERO, |piece| piece.began.elapsed())
}

/// Books what this thread has done of its piece of work, if that has taken so long; whether it has.
pub(crate) fn book_piece_longer_than(time: Duration) -> bool {
    let Some((piece, place)) = PIECE.get().zip(Charge::current().place()) else { return false };
    let is_long = piece.began.elapsed() > time;
    if is_long {
        piece.book(place);
        PIECE.set(Some(Piece::begin(place)));
    }
    is_long
}

/// What a session takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes that it holds now.
    pub memory: u64,
    /// Of its statement.
    pub processor: Duration,
    /// Bytes that its statement has put on disk.
    pub spilled: u64,
    /// Its statement's requests to replica sets.
    pub requests: u32,
    /// Its statement's commits that took two phases.
    pub two_phase_commits: u32,
}

/// Open until it is dropped.
#[derive(Debug)]
pub struct Account(Charge);

impl Account {
    /// A new one; nobody's if there are too many.
    pub fn open() -> Account {
        let numbers = std::iter::repeat_with(|| LAST_NUMBER.fetch_add(1, Relaxed)).take(PLACES);
        for number in numbers.filter(|number| *number != 0) {
            let place = &ACCOUNTS[number as usize % PLACES];
            if place.number.compare_exchange(0, number, Relaxed, Relaxed).is_ok() {
                [&place.large, &place.small, &place.kept].into_iter().for_each(|bytes| bytes.store(0, Relaxed));
                Charge(number).begin_statement();
                return Account(Charge(number));
            }
        }
        Account(Charge::NOBODY)
    }

    /// What work is charged to it by.
    pub fn charge(&self) -> Charge {
        self.0
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.0.place().into_iter().for_each(|place| place.number.store(0, Relaxed));
    }
}

/// Names an account. It may outlive that: then nothing is charged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(transparent)]
pub struct Charge(u32);

/// Gives the thread back to the work that it did before, also after a panic.
struct Resume(Charge);

impl Drop for Resume {
    fn drop(&mut self) {
        self.0.take_thread();
    }
}

impl Charge {
    pub(crate) const NOBODY: Charge = Charge(0);

    /// That of the work which this thread is doing.
    #[inline]
    pub fn current() -> Charge {
        TALLY.with(|tally| tally.work.get().0)
    }

    #[inline]
    fn place(self) -> Option<&'static Place> {
        Some(&ACCOUNTS[self.0 as usize % PLACES]).filter(|place| self.0 != 0 && place.number.load(Relaxed) == self.0)
    }

    pub(crate) fn add_large(self, bytes: isize) {
        if let Some(place) = self.place() {
            place.large.fetch_add(bytes, Relaxed);
        }
    }

    /// Settles the small blocks of the work that this thread has done, and goes on with this one's.
    fn take_thread(self) -> Charge {
        TALLY.with(|tally| {
            let now = tally.small();
            let (before, then) = tally.work.replace((self, now));
            if let Some(place) = before.place() {
                place.small.fetch_add(now.wrapping_sub(then), Relaxed);
            }
            before
        })
    }

    /// Does a piece of the account's work.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let Some(place) = self.place() else { return work() };
        let _resume = Resume(self.take_thread());
        let outer = PIECE.replace(Some(Piece::begin(place)));
        let output = work();
        if let Some(piece) = PIECE.replace(outer) {
            piece.book(place);
        }
        output
    }

    /// The same for all that a future does.
    pub async fn drive<F: Future>(self, work: F) -> F::Output {
        let mut work = pin!(work);
        std::future::poll_fn(|context| self.run(|| work.as_mut().poll(context))).await
    }

    /// Bytes that it holds; `None` for nobody.
    pub(crate) fn held(self) -> Option<usize> {
        let place = self.place()?;
        Charge::current().take_thread();
        let counts = [&place.large, &place.small, &place.kept];
        Some(counts.into_iter().map(|bytes| usize::try_from(bytes.load(Relaxed)).unwrap_or(0)).sum())
    }

    /// Time, disk and requests are counted anew.
    pub fn begin_statement(self) {
        if let Some(place) = self.place() {
            [&place.early, &place.late, &place.spilled].into_iter().for_each(|count| count.store(0, Relaxed));
            [&place.requests, &place.two_phase_commits].into_iter().for_each(|count| count.store(0, Relaxed));
            if Charge::current() == self {
                PIECE.set(Some(Piece::begin(place)));
            }
        }
    }

    /// The session is in no transaction: of small blocks it holds only those that are [`Kept`].
    pub fn rest(self) {
        Charge::current().take_thread();
        self.place().into_iter().for_each(|place| place.small.store(0, Relaxed));
    }

    /// Its statement has put so many more bytes on disk.
    pub fn add_spilled(self, bytes: u64) {
        if let Some(place) = self.place() {
            place.spilled.fetch_add(bytes, Relaxed);
        }
    }

    /// Its statement has sent so many more requests to replica sets, or shares them with other statements.
    pub fn add_requests(self, count: usize) {
        if let Some(place) = self.place() {
            place.requests.fetch_add(u32::try_from(count).unwrap_or(u32::MAX), Relaxed);
        }
    }

    /// Its statement has begun a two-phase commit.
    pub fn add_two_phase_commit(self) {
        if let Some(place) = self.place() {
            place.two_phase_commits.fetch_add(1, Relaxed);
        }
    }

    /// The time for which its statement is known to have had a processor: on a busy machine, too, a short one has had none.
    pub fn proven_processor(self) -> Duration {
        Duration::from_nanos(self.place().map_or(0, |place| place.late.load(Relaxed)))
    }

    /// What is booked; asked within a piece of its work, with that one.
    pub fn usage(self) -> Usage {
        let Some(place) = self.place() else { return Usage::default() };
        let running = if Charge::current() == self { piece_time() } else { Duration::ZERO };
        Usage {
            memory: self.held().unwrap_or(0) as u64,
            processor: running
                + Duration::from_nanos(place.early.load(Relaxed).saturating_add(place.late.load(Relaxed))),
            spilled: place.spilled.load(Relaxed),
            requests: place.requests.load(Relaxed),
            two_phase_commits: place.two_phase_commits.load(Relaxed),
        }
    }
}

/// Makes or drops what belongs to all sessions, such as an entry of a cache.
pub fn uncharged<T>(work: impl FnOnce() -> T) -> T {
    let _resume = Resume(Charge::NOBODY.take_thread());
    work()
}

/// Small blocks that outlast their transaction, such as those of a prepared statement. They are charged until this is dropped.
#[derive(Debug, Default)]
pub struct Kept(Charge, isize);

impl Kept {
    /// Makes something that is kept.
    pub fn of<T>(make: impl FnOnce() -> T) -> (T, Kept) {
        let before = TALLY.with(|tally| tally.small());
        let made = make();
        let kept = Kept(Charge::current(), TALLY.with(|tally| tally.small()).wrapping_sub(before).max(0));
        kept.shift(kept.1);
        (made, kept)
    }

    fn shift(&self, bytes: isize) {
        if let Some(place) = self.0.place() {
            place.kept.fetch_add(bytes, Relaxed);
            place.small.fetch_sub(bytes, Relaxed);
        }
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.shift(-self.1);
    }
}
