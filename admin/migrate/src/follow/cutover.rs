//! `--cutover`: verifies the copy while the source is in use, and then pauses its writers for the last changes.
//!
//! ```text
//! source:  in use ................................................ | closed ..............................
//! copy:    apply to a snapshot, compare, refresh views, catch up   | apply the rest, set sequences, rename
//! ```
//!
//! Nothing in the pause depends on the number of rows. Invariants: the source is closed before the copy gets its name,
//! and it is reopened only if the copy certainly has not. The statements that reopen it are recorded and printed first.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_shell::wire::Target;

use super::Migration;
use super::apply::{Applier, Stop};
use super::publisher::{self, Publisher};
use super::reverse::{self, WayBack};
use super::state::{self, State};
use crate::retry::{Backoff, OUTCOME_UNKNOWN};
use crate::session::{Session, identifier};
use crate::source::{SIDE, Sequence, read_sequences, set_sequences};
use crate::staging::Staging;
use crate::{Error, dump, interruptible, rows, say};

/// The pause begins once a round of catching up takes no longer than this.
const LAG_MAX: Duration = Duration::from_secs(2);
/// The source is reopened if the last changes take longer.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// `guard` holds the migration's lock. It stays free to reopen the source, when no new session could connect.
pub(super) async fn run(
    migration: &Migration<'_>,
    state: &State,
    mut applier: Applier<'_>,
    mut guard: Publisher,
) -> Result<(), Error> {
    let Migration { from, staging, database, .. } = migration;
    let (table_count, row_count) = interruptible(verify(migration, state, &mut applier)).await?;
    say(&format!("Tables: {table_count}. Rows: {row_count}. All counts and checksums match."));

    let mut publisher = Publisher::connect(from, state.slot.clone()).await?;
    let mut target = staging.connect_to_write(database).await?;
    let reopening = publisher.reopening().await?;
    let mut way_back = match migration.args.reverse {
        true => Some(interruptible(WayBack::prepare(migration, state, &reopening)).await?),
        false => None,
    };
    let sequences = interruptible(prepare(migration, state, &mut applier, &mut publisher, &mut target)).await?;
    // This also shows that the session is alive, and so still has the lock.
    guard.require_endable_sessions().await?;
    say(&format!(
        "Closing the source database and ending its sessions. If this command is killed before it ends, you can reopen \
         the source from another database with: {reopening}"
    ));
    state::set_reopening(&mut target, &reopening).await?;
    let began = Instant::now();
    let last_changes = async {
        publisher.close_database().await?;
        applier.run(Stop::At(publisher.mark().await?)).await?;
        state.require_same_tables(&mut publisher.session).await?;
        copy_sequences(state, &sequences, &mut publisher, &mut target).await?;
        match &mut way_back {
            Some(way_back) => way_back.record(&mut publisher.session).await,
            None => Ok(()),
        }
    };
    let applied = within_pause(last_changes).await;
    tokio::join!(applier.close(), target.close());
    if let Some(way_back) = way_back {
        way_back.close().await;
    }
    if applied.is_err() {
        // Its statement could otherwise close the database after that has been reopened.
        guard.end_session_of(&publisher).await.map_err(|error| still_closed(&error, &reopening))?;
    }
    publisher.close().await;
    let renamed = match applied {
        Ok(()) => rename(migration, began + PAUSE_MAX, &reopening).await?,
        Err(error) => Err(error),
    };
    if let Err(error) = renamed {
        if guard.session.query(&reopening).await.is_err() {
            let reopened = async { publisher::open_any(from).await?.query(&reopening).await };
            reopened.await.map_err(|_| still_closed(&error, &reopening))?;
        }
        say("The cutover has failed. The source is open again, and still has all data.");
        // What is left of the way back is removed by the next run too.
        drop(reverse::remove_unused(migration, &mut guard).await);
        // If the record stays, the next run reopens the source once more, which does no harm.
        if let Ok(mut target) = staging.connect_to_write(database).await {
            drop(state::set_reopening(&mut target, "").await);
        }
        return Err(error);
    }
    say(&format!("Writes were paused for {:.1} s.", began.elapsed().as_secs_f64()));
    finish(guard, staging).await
}

/// Ends the work of a pause at Ctrl-C, or after [`PAUSE_MAX`].
pub(super) async fn within_pause(work: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    let too_long = |_| Error::Invalid(format!("the last changes were not applied within {PAUSE_MAX:?}"));
    interruptible(async { tokio::time::timeout(PAUSE_MAX, work).await.map_err(too_long)? }).await
}

pub(super) fn still_closed(error: &Error, reopening: &str) -> Error {
    Error::Invalid(format!(
        "{error}. The source may still be closed; reopen it from another database with: {reopening}"
    ))
}

/// Brings the copy to a new snapshot of the source, and compares them. Returns the numbers of tables and rows.
async fn verify(migration: &Migration<'_>, state: &State, applier: &mut Applier<'_>) -> Result<(usize, u64), Error> {
    let Migration { from, staging, database, .. } = migration;
    say("Comparing the copy with a snapshot of the source, which stays in use. A temporary slot waits for it.");
    // The snapshot holds back the source's vacuum, so it is taken only once the copy is current.
    let mut publisher = Publisher::connect(from, state.slot.clone()).await?;
    catch_up(applier, &mut publisher).await?;
    let snapshot = publisher::export_snapshot(from, SIDE, None).await?;
    let mut source = crate::open_source(&state.options(migration.args), from, Some(&snapshot.name)).await?;
    snapshot.session.close().await;
    state.require_same_tables(&mut source.session).await?;
    applier.run(Stop::At(snapshot.position)).await?;
    let (mut target, mut counts) = (staging.connect_to_write(database).await?, (0, 0));
    for table in source.tables.iter().filter(|table| state.is_copied(&table.oid)) {
        let rows = rows::verify(table, &mut source.session, &mut target).await;
        counts = (counts.0 + 1, counts.1 + rows.map_err(|error| error.about(&format!("table {}", table.name)))?);
    }
    source.session.close().await;
    for refresh in state.refreshes() {
        target.define(&refresh, false).await?;
    }
    tokio::join!(target.close(), publisher.close());
    Ok(counts)
}

/// Does all that can be done before the pause. Returns the positions that the copy's sequences have.
async fn prepare(
    migration: &Migration<'_>,
    state: &State,
    applier: &mut Applier<'_>,
    publisher: &mut Publisher,
    target: &mut Session,
) -> Result<BTreeSet<Sequence>, Error> {
    let sequences = copy_sequences(state, &BTreeSet::new(), publisher, target).await?;
    catch_up(applier, publisher).await?;
    let args = state.options(migration.args);
    let source = crate::open_source(&args, migration.from, None).await?;
    state.require_same_schema(&dump::read(&args, migration.from, &source).await?)?;
    source.session.close().await;
    migration.staging.prepare(false).await?;
    catch_up(applier, publisher).await.map(|()| sequences)
}

pub(super) async fn catch_up(applier: &mut Applier<'_>, publisher: &mut Publisher) -> Result<(), Error> {
    loop {
        let began = Instant::now();
        applier.run(Stop::At(publisher.mark().await?)).await?;
        if began.elapsed() <= LAG_MAX {
            return Ok(());
        }
    }
}

/// Sets the sequences whose positions are not `known`, and returns all.
pub(super) async fn copy_sequences(
    state: &State,
    known: &BTreeSet<Sequence>,
    publisher: &mut Publisher,
    target: &mut Session,
) -> Result<BTreeSet<Sequence>, Error> {
    let all = read_sequences(&mut publisher.session).await?;
    let copied = BTreeSet::from_iter(all.into_iter().filter(|sequence| state.is_copied(&sequence.oid)));
    set_sequences(&Vec::from_iter(copied.difference(known)), target).await?;
    Ok(copied)
}

/// The inner error means that the copy certainly keeps its name, and the outer one that the outcome is unknown.
async fn rename(migration: &Migration<'_>, deadline: Instant, reopening: &str) -> Result<Result<(), Error>, Error> {
    let (name, mut backoff) = (&migration.staging.target().database, Backoff::default());
    let rename = format!("ALTER DATABASE {} RENAME TO {}", identifier(&migration.database), identifier(name));
    let unknown = |cause: &dyn std::fmt::Display| {
        Error::Invalid(format!(
            "{cause}. The source is closed, and the copy may have been renamed. Run --cutover again. If the grid has \
             no database {name:?} and never will, reopen the source from another database with: {reopening}"
        ))
    };
    loop {
        let attempt = async { Ok(tokio::time::timeout(PAUSE_MAX, migration.staging.administer(&rename)).await) };
        let answer = interruptible(attempt).await.map_err(|interrupt| unknown(&interrupt))?;
        let Err(error) = answer.map_err(|_| unknown(&"the grid does not answer"))? else { return Ok(Ok(())) };
        if matches!(error, Error::Connection { .. }) || error.code() == Some(OUTCOME_UNKNOWN) {
            return Err(unknown(&error));
        } else if Instant::now() >= deadline {
            return Ok(Err(error));
        } else if let Err(error) = backoff.pause(error).await {
            return Ok(Err(error));
        }
    }
}

/// Removes what the migration has left on both servers, after the copy has got its name.
async fn finish(mut publisher: Publisher, staging: &Staging) -> Result<(), Error> {
    let name = &staging.target().database;
    say(&format!("Database {name} is ready. Point your applications to the grid; the source stays closed."));
    say(&format!("Removing the replication slot and the publication {} from the source", publisher.slot));
    publisher.remove().await?;
    publisher.close().await;
    let mut target = staging.connect_to_write(name).await?;
    State::erase(&mut target).await?;
    target.close().await;
    Ok(())
}

/// Completes a cutover that was killed after the rename. Returns false if the database is not from such a one.
pub(super) async fn finish_if_renamed(from: &Target, staging: &Staging) -> Result<bool, Error> {
    let mut target = staging.connect_to_write(&staging.target().database).await?;
    let state = if State::exists(&mut target).await? { Some(State::load(&mut target).await?) } else { None };
    target.close().await;
    let Some(state) = state else { return Ok(false) };
    say("An earlier run has already cut over.");
    // The closed source refuses all but superusers. The caller then prints how to drop the slot.
    let connected = Publisher::connect(from, state.slot.clone()).await;
    let mut publisher = connected.map_err(|error| error.about("to clean up, connect to the source as a superuser"))?;
    state.require_source(&mut publisher).await?;
    finish(publisher, staging).await.map(|()| true)
}

/// Reopens the source if a killed cutover may have closed it. The caller holds the migration's lock.
pub(super) async fn reopen(publisher: &mut Publisher, target: &mut Session) -> Result<(), Error> {
    let reopening = state::reopening(target).await?;
    if !reopening.is_empty() {
        say(&format!("Reopening the source, which an earlier cutover has closed: {reopening}"));
        publisher.reopen(&reopening).await?;
        state::set_reopening(target, "").await?;
    }
    Ok(())
}
