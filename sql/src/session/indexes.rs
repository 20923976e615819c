//! What a session does about indexes outside its own transaction: it drives builds, and compares indexes with their tables.

use std::pin::pin;
use std::time::{Duration, Instant};

use super::Session;
use super::api::Timer;
use super::savepoints::ends_transaction;
use super::statement::interrupted;
use crate::cancel::{Deadline, interruptible};
use crate::error::{Error, SqlState};
use crate::exec::{Build, IndexReport, StatementContext, verify};
use crate::storage::repeated;

/// Most rows that a build locks at once; their writers wait for one commit of so many entries.
const ROWS_AT_ONCE: usize = 512;
const ROWS_AT_FIRST: usize = 32;
/// A step that takes longer is followed by one with fewer rows.
const STEP: Duration = Duration::from_millis(100);
/// A snapshot costs writers a moment when it is taken, and keeps old versions while it lasts.
const PAGES_OF_A_SNAPSHOT: usize = 64;
/// Before a step that has lost a race is repeated.
const PAUSE: Duration = Duration::from_millis(10);

impl Session {
    fn own_context(&self) -> StatementContext {
        self.surroundings().context(&self.database.cached_catalog(), self.now())
    }

    /// The builds of indexes that are under way in the database. One that is the same some seconds later has lost its session.
    ///
    /// # Errors
    /// Those of transactions.
    pub async fn index_builds(&mut self) -> Result<Vec<Build>, Error> {
        repeated(|| Build::all(&*self.database)).await
    }

    /// Brings a build to its end.
    ///
    /// # Errors
    /// 23505 and others of the rows, after which the index is gone; those of transactions, after which the build is left to whoever comes next.
    pub async fn continue_build(&mut self, build: Build) -> Result<(), Error> {
        self.build_index(build, None).await
    }

    /// As [`Session::continue_build`]; an interrupt takes the index back too.
    pub(super) async fn build_index(&mut self, build: Build, deadline: Option<&mut Deadline>) -> Result<(), Error> {
        let (context, timer) = (self.own_context(), &*self.environment.timer);
        let filled = {
            let work = pin!(fill(build.clone(), &context, timer));
            interruptible(&self.cancel, deadline, None, work)
                .await
                .unwrap_or_else(|interrupt| Err(interrupted(interrupt)))
        };
        let ended = match &filled {
            Err(error) if ends_transaction(error) => Err(error.clone()),
            _ => persist(timer, || build.end(filled.is_ok(), &*context.database)).await,
        };
        match ended {
            Ok(true) => Ok(()),
            Ok(false) => {
                filled.and(Err(Error::new(SqlState::UNDEFINED_OBJECT, "what was being built has been dropped")))
            }
            Err(error) => Err(error.with_hint("The build goes on by itself; pg_stat_progress_create_index shows it.")),
        }
    }

    /// Compares all indexes with their tables.
    ///
    /// # Errors
    /// Those of transactions.
    pub async fn verify_indexes(&mut self) -> Result<Vec<IndexReport>, Error> {
        verify::indexes(&self.own_context()).await
    }
}

async fn fill(mut build: Build, context: &StatementContext, timer: &dyn Timer) -> Result<(), Error> {
    let mut at_once = ROWS_AT_FIRST;
    while let Some(mut listing) = persist(timer, || build.listing(&*context.database)).await? {
        for _ in 0..PAGES_OF_A_SNAPSHOT {
            let (rows, from) = match build.list(&mut listing).await {
                Err(error) if may_be_repeated(&error) => break,
                listed => listed?,
            };
            let mut left = &rows[..];
            while !left.is_empty() {
                let ((some, rest), began) = (left.split_at(at_once.min(left.len())), Instant::now());
                match build.add(some, context).await {
                    Ok(()) if began.elapsed() < STEP => (left, at_once) = (rest, (at_once * 2).min(ROWS_AT_ONCE)),
                    Ok(()) => (left, at_once) = (rest, (at_once / 2).max(ROWS_AT_FIRST)),
                    // Down to the one row that is in the way, which is waited for without holding others.
                    Err(error) if may_be_repeated(&error) => {
                        at_once = at_once.div_ceil(4);
                        timer.sleep(PAUSE).await;
                    }
                    Err(error) => return Err(error),
                }
            }
            if from.is_none() {
                return Ok(());
            }
            (build.from, build.rows_done) = (from, build.rows_done + rows.len() as u64);
            persist(timer, || build.report(&*context.database)).await?;
        }
        timer.sleep(PAUSE).await;
    }
    Ok(())
}

/// Steps of a build may be done twice, so an unknown outcome is as good as a lost race.
fn may_be_repeated(error: &Error) -> bool {
    error.code.class() == "40"
}

async fn persist<T, F: Future<Output = Result<T, Error>>>(timer: &dyn Timer, step: impl Fn() -> F) -> Result<T, Error> {
    loop {
        match step().await {
            Err(error) if may_be_repeated(&error) => {}
            ended => return ended,
        }
        timer.sleep(PAUSE).await;
    }
}
