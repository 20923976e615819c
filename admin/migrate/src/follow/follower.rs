//! Applies changes until another run takes over, and watches the source's schema meanwhile.
//!
//! A change that the target lacks is reported, and stops the follower only if a row cannot be applied without it.
//! Invariant: the follower holds the migration's lock only while it changes the record or copies tables again.

use std::time::{Duration, Instant};

use super::Migration;
use super::apply::{Applier, Stop};
use super::publisher::Publisher;
use super::schema_changes::SchemaChanges;
use super::state::{self, State};
use crate::error::Error;
use crate::terminal::{interruptible, print_line};

/// The time between two reads of the schema. It grows if they take long.
const WATCH_INTERVAL_MIN: Duration = Duration::from_secs(10);
const WATCH_INTERVAL_MAX: Duration = Duration::from_secs(45);
const WATCH_INTERVAL_FACTOR: u32 = 10;

struct Follower<'a> {
    migration: &'a Migration<'a>,
    state: State,
    run: &'a str,
    changes: SchemaChanges,
    /// The target lacks a change.
    is_behind: bool,
}

/// `guard` holds the migration's lock. `message` is printed when another run can take over.
pub(super) async fn run(
    migration: &Migration<'_>,
    state: State,
    run: &str,
    guard: Publisher,
    message: &str,
) -> Result<(), Error> {
    let follow = async {
        let changes = SchemaChanges::read(migration, &state).await?;
        let mut follower = Follower { migration, state, run, changes, is_behind: false };
        follower.report();
        follower.changes.adopt(migration, &mut follower.state, run).await?;
        guard.close().await;
        print_line(message);
        loop {
            follower.changes = follower.apply_until_schema_changes().await?;
            follower.report();
            match follower.adopt().await {
                Err(error) if error.is_temporary() => {
                    print_line(&format!("  Retrying later: {error}"));
                    follower.reload_until_success().await?;
                }
                result => result?,
            }
        }
    };
    match interruptible(follow).await {
        Err(Error::TakenOver) => {}
        // The run that has taken over may remove the record, the slot or the database in the middle of any step here.
        Err(error) if error.code().is_some() && is_taken_over(migration, run).await => {}
        outcome => return outcome,
    }
    print_line("Another run has taken over, or the copy was renamed or dropped.");
    Ok(())
}

async fn is_taken_over(migration: &Migration<'_>, run: &str) -> bool {
    let check = async || {
        let mut target = migration.connect_to_apply().await?;
        let position = state::position(&mut target, run).await;
        target.close().await;
        position
    };
    match check().await {
        Ok(_) => false,
        // The record may vanish during the check too, but only once.
        Err(_) => matches!(check().await, Err(Error::TakenOver)),
    }
}

impl Follower<'_> {
    fn report(&mut self) {
        let result = self.changes.require_in_target(self.migration, &self.state);
        if self.is_behind && result.is_ok() {
            print_line("The schemas match again.");
        }
        self.is_behind = result.is_err();
        for warning in result.unwrap_or_else(|error| vec![error.to_string()]) {
            print_line(&format!("Warning: {warning}"));
        }
    }

    /// Also returns regularly while a table is stale.
    async fn apply_until_schema_changes(&self) -> Result<SchemaChanges, Error> {
        let Follower { migration, state, .. } = self;
        let mut applier = Applier::new(migration, state, self.run.to_owned());
        let (mut interval, mut shown) = (WATCH_INTERVAL_MIN, String::new());
        loop {
            let applied = applier.run(Stop::After(interval)).await;
            if matches!(applied, Err(Error::TakenOver)) {
                return Err(Error::TakenOver);
            }
            // A change of either schema may explain a failure, or cure it.
            let reads_target = self.is_behind || self.changes.has_update() || applied.is_err();
            let began = Instant::now();
            let later = match applied.is_ok() && !state.stale().is_empty() {
                true => SchemaChanges::read(migration, state).await.map(Some),
                false => self.changes.read_again(migration, state, reads_target).await,
            };
            interval = (began.elapsed() * WATCH_INTERVAL_FACTOR).clamp(WATCH_INTERVAL_MIN, WATCH_INTERVAL_MAX);
            match later {
                Ok(Some(later)) => return Ok(later),
                Ok(None) => applied?,
                // Concurrent DDL can make the queries fail.
                Err(error) => {
                    applied?;
                    if shown != error.to_string() {
                        shown = error.to_string();
                        print_line(&format!("  The schema could not be read, and is read again later: {shown}"));
                    }
                }
            }
        }
    }

    /// Reads the record again, unless another run has taken over.
    async fn reload(&mut self) -> Result<(), Error> {
        let mut target = self.migration.connect_to_apply().await?;
        state::position(&mut target, self.run).await?;
        self.state = State::load(&mut target).await?;
        target.close().await;
        Ok(())
    }

    /// An update with an unknown outcome may have removed a table's mark. With the old record, the applier would drop
    /// that table's changes, and nothing would copy it again.
    async fn reload_until_success(&mut self) -> Result<(), Error> {
        loop {
            match self.reload().await {
                Err(error) if error.is_temporary() => tokio::time::sleep(WATCH_INTERVAL_MIN).await,
                result => return result,
            }
        }
    }

    async fn adopt(&mut self) -> Result<(), Error> {
        if !self.changes.has_update() && self.state.stale().is_empty() {
            return Ok(());
        }
        let mut guard = self.migration.connect_to_publisher(&self.state).await?;
        let locked = guard.lock().await;
        // A run that has or had the lock has taken over, and may have changed the record.
        self.reload().await?;
        locked?;
        self.changes.adopt(self.migration, &mut self.state, self.run).await?;
        guard.close().await;
        Ok(())
    }
}
