//! `--cutover`: verifies the copy while the source is in use, and then pauses its writers for the last changes.
//!
//! ```text
//! source:  in use .............................................. | closed ..........................................
//! copy:    apply to a snapshot, compare, refresh views, catch up | apply the rest, set sequences, rename, last check
//! ```
//!
//! The pause reads the rows only of tables that were altered during the run. Invariants: the source is closed before
//! the copy gets its name, and it is reopened only if the copy certainly has not. The statements that reopen it are
//! recorded and printed first.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_shell::wire::Target;

use super::apply::{Applier, Stop};
use super::comparison::{Comparison, Versions};
use super::pause::{self, ClosedSource, PAUSE_MAX, VerifiedSource, within_pause};
use super::publisher::{self, Publisher};
use super::reverse::{self, ReverseReplication};
use super::schema::{self, Schema};
use super::schema_changes::SchemaChanges;
use super::state::{self, State};
use super::stream::Changes;
use super::{Migration, dumped, readers, requirements};
use crate::error::Error;
use crate::retry::{Backoff, OUTCOME_UNKNOWN};
use crate::session::{Session, identifier};
use crate::source::{SIDE, Sequence, read_sequences, set_sequences, slot_warning};
use crate::staging::Staging;
use crate::terminal::{interruptible, print_line};
use crate::{Args, copy};

/// The pause begins once a round of catching up takes no longer than this.
const LAG_MAX: Duration = Duration::from_secs(2);

/// `guard` holds the migration's lock. It stays free to reopen the source, when no new session could connect.
pub(super) async fn run(
    migration: &Migration<'_>,
    mut state: State,
    run: &str,
    mut guard: Publisher,
) -> Result<(), Error> {
    let Migration { from, staging, database, .. } = migration;
    let (changes, refreshes) = interruptible(begin(migration, &mut state, run)).await?;
    let (state, options) = (&state, &state.options(migration.args));
    let mut applier = Applier::new(migration, state, run.to_owned());
    let comparison = interruptible(verify(migration, state, &refreshes, &mut applier)).await?;

    let mut publisher = Publisher::connect(from, state.slot.clone()).await?;
    let mut target = staging.connect_to_write(database).await?;
    let reopen_sql = publisher.reopen_sql().await?;
    let mut reverse_replication = match migration.args.reverse {
        true => Some(interruptible(ReverseReplication::prepare(migration, state, &refreshes, &reopen_sql)).await?),
        false => None,
    };
    let (schema, sequences) =
        interruptible(prepare(migration, state, &changes, &mut applier, &mut publisher, &mut target)).await?;
    Versions::read(state, &mut publisher).await?.require_published_since(&comparison.versions)?;
    // This also shows that the session is alive, and so still has the lock.
    guard.require_terminable_sessions().await?;
    let had_superusers = pause::warn_of_superusers(&mut guard).await?;
    print_line(&format!(
        "Closing the source database and ending its sessions. If this command is killed, run it again. To give up \
         instead, first check that the grid has no database {:?}, and only then reopen the source from another \
         database with: {reopen_sql}",
        staging.target().database
    ));
    state::set_reopen_sql(&mut target, &reopen_sql).await?;
    let began = Instant::now();
    let applied = within_pause(async {
        let verified = VerifiedSource { state, options, comparison, schema };
        let mut closed = verified.close(applier, &mut publisher, &mut target).await?;
        if let Some(checksum) = &closed.checksum {
            state::set_pause_checksum(&mut target, checksum).await?;
        }
        copy_sequences(state, &sequences, &mut publisher, &mut target).await?;
        if let Some(reverse_replication) = &mut reverse_replication {
            reverse_replication.record(&mut publisher.session).await?;
        }
        readers::restore_access_mode(migration, state, &mut target).await?;
        readers::terminate(&mut target).await?;
        closed.require_no_write(&mut publisher).await.map(|()| closed)
    });
    let applied = applied.await;
    target.close().await;
    if let Some(reverse_replication) = reverse_replication {
        reverse_replication.close().await;
    }
    if applied.is_err() {
        // Its statement could otherwise close the database after that has been reopened.
        guard.terminate_session_of(&publisher).await.map_err(|error| still_closed(&error, &reopen_sql))?;
    }
    publisher.close().await;
    let renamed = match applied {
        Ok(closed) => rename(migration, began + PAUSE_MAX, &reopen_sql).await?.map(|()| closed),
        Err(error) => Err(error),
    };
    let closed = match renamed {
        Ok(closed) => closed,
        Err(error) => return Err(reopen_after(error, migration, guard, &reopen_sql).await),
    };
    print_line(&format!("Writes were paused for {:.1} s.", began.elapsed().as_secs_f64()));
    let change = interruptible(closed.find_change(&mut guard, had_superusers)).await.map_err(unverified)?;
    finish(guard, staging, change).await
}

/// Reopens the source after a failure in the pause, and returns the error to report.
async fn reopen_after(error: Error, migration: &Migration<'_>, mut guard: Publisher, reopen_sql: &str) -> Error {
    if guard.session.query(reopen_sql).await.is_err() {
        let reopened = async { publisher::open_any(migration.from).await?.query(reopen_sql).await };
        if reopened.await.is_err() {
            return still_closed(&error, reopen_sql);
        }
    }
    print_line("The cutover has failed. The source is open again, and still has all data.");
    // The next run also removes any remains of the reverse replication.
    drop(reverse::remove_unused(migration, &mut guard).await);
    // If the record stays, the next run reopens the source once more, which does no harm.
    if let Ok(mut target) = migration.staging.connect_to_write(&migration.database).await {
        drop(state::set_reopen_sql(&mut target, "").await);
        drop(readers::set_read_only(migration, &mut target, "on").await);
    }
    error
}

fn unverified(error: Error) -> Error {
    Error::Invalid(format!(
        "{error}. The copy has its final name, but the source was not checked for later changes; leave it closed, and \
         run --cutover again as a superuser"
    ))
}

pub(super) fn still_closed(error: &Error, reopen_sql: &str) -> Error {
    Error::Invalid(format!(
        "{error}. The source may still be closed; reopen it from another database with: {reopen_sql}"
    ))
}

/// Makes the checks that are better made before a long comparison, and copies the stale tables again. Also returns the
/// statements that refresh the materialized views.
async fn begin(migration: &Migration<'_>, state: &mut State, run: &str) -> Result<(SchemaChanges, Vec<String>), Error> {
    let mut changes = SchemaChanges::read(migration, state).await?;
    changes.require_in_target(migration, state)?;
    let entries = dumped::read(migration, state).await?;
    dumped::require_comparable(migration, state, &entries)?;
    if migration.args.reverse {
        requirements::try_way_back(migration).await?;
    }
    changes.adopt(migration, state, run).await?;
    Ok((changes, dumped::refreshes(migration, state, &entries).await?))
}

/// Brings the copy to a new snapshot of the source, and compares them.
async fn verify(
    migration: &Migration<'_>,
    state: &State,
    refreshes: &[String],
    applier: &mut Applier<'_>,
) -> Result<Comparison, Error> {
    let Migration { from, staging, database, .. } = migration;
    print_line("Comparing the copy with a snapshot of the source, which stays in use. A temporary slot waits for it.");
    // The snapshot holds back the source's vacuum, so it is taken only once the copy is current.
    let mut publisher = Publisher::connect(from, state.slot.clone()).await?;
    catch_up(applier, &mut publisher).await?;
    let versions = Versions::read(state, &mut publisher).await?;
    let snapshot = publisher::export_snapshot(from, SIDE, None).await?;
    let mut source = copy::open_source(&state.options(migration.args), from, Some(&snapshot.name)).await?;
    snapshot.session.close().await;
    state.require_same_tables(&mut source.session, migration.args).await?;
    applier.run(Stop::At(snapshot.position)).await?;
    let mut target = staging.connect_to_write(database).await?;
    let comparison = Comparison::run(versions, source.tables, &mut source.session, &mut target).await?;
    source.session.close().await;
    for refresh in refreshes {
        target.run_ddl_on_rows(refresh, false).await?;
    }
    tokio::join!(target.close(), publisher.close());
    Ok(comparison)
}

/// Does all that can be done before the pause. Returns the source's schema, and the positions of the copy's sequences.
async fn prepare(
    migration: &Migration<'_>,
    state: &State,
    changes: &SchemaChanges,
    applier: &mut Applier<'_>,
    publisher: &mut Publisher,
    target: &mut Session,
) -> Result<(Schema, BTreeSet<Sequence>), Error> {
    let sequences = copy_sequences(state, &BTreeSet::new(), publisher, target).await?;
    catch_up(applier, publisher).await?;
    let args = state.options(migration.args);
    // Read before the dump, so that every change is either in the dump or a difference in the pause.
    let schema = changes.confirm(migration, state).await?;
    let accepted = dumped::require_comparable(migration, state, &dumped::read(migration, state).await?)?;
    for warning in accepted.into_iter().chain(slot_warning(&mut publisher.session).await?) {
        print_line(&format!("Warning: {warning}"));
    }
    schema::warn_of_roles(&mut publisher.session, target, &args).await?;
    migration.staging.prepare(false).await?;
    readers::disconnect(target).await?;
    catch_up(applier, publisher).await.map(|()| (schema, sequences))
}

pub(super) async fn catch_up(applier: &mut Applier<'_>, publisher: &mut Publisher) -> Result<(), Error> {
    loop {
        let began = Instant::now();
        applier.run(Stop::At(publisher.barrier_lsn().await?)).await?;
        if began.elapsed() <= LAG_MAX {
            return Ok(());
        }
    }
}

/// Sets the sequences whose positions are not `known`, and returns all.
pub(super) async fn copy_sequences(
    state: &State,
    already_set: &BTreeSet<Sequence>,
    publisher: &mut Publisher,
    target: &mut Session,
) -> Result<BTreeSet<Sequence>, Error> {
    let all = read_sequences(&mut publisher.session).await?;
    let copied = BTreeSet::from_iter(all.into_iter().filter(|sequence| state.is_copied(&sequence.oid)));
    set_sequences(&Vec::from_iter(copied.difference(already_set)), target).await?;
    Ok(copied)
}

/// The inner error means that the copy certainly keeps its name, and the outer one that the outcome is unknown.
async fn rename(migration: &Migration<'_>, deadline: Instant, reopen_sql: &str) -> Result<Result<(), Error>, Error> {
    let (name, mut backoff) = (&migration.staging.target().database, Backoff::new());
    let rename = format!("ALTER DATABASE {} RENAME TO {}", identifier(&migration.database), identifier(name));
    let unknown = |cause: &dyn std::fmt::Display| {
        Error::Invalid(format!(
            "{cause}. The source is closed, and the copy may have been renamed. Run --cutover again. If the grid has \
             no database {name:?} and never will, reopen the source from another database with: {reopen_sql}"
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

/// Reports the outcome after the copy has got its name. A `change` of the source since the pause keeps the slot.
async fn finish(publisher: Publisher, staging: &Staging, change: Option<String>) -> Result<(), Error> {
    let database = staging.target().database.clone();
    if let Some(change) = change {
        return Err(Error::ChangedAfterCutover { change, database, following: staging.following_name() });
    }
    print_line(&format!("Database {database} is ready. Point your applications to the grid; the source stays closed."));
    clean_up(publisher, staging).await
}

/// Removes what the migration has left on both servers.
async fn clean_up(mut publisher: Publisher, staging: &Staging) -> Result<(), Error> {
    print_line(&format!("Removing the replication slot and the publication {} from the source", publisher.slot));
    publisher.remove().await?;
    publisher.close().await;
    let mut target = staging.connect_to_write(&staging.target().database).await?;
    State::erase(&mut target).await?;
    target.close().await;
    Ok(())
}

/// Completes a cutover that was killed or has failed after the rename. Returns false if the database is not from such
/// a one.
pub(super) async fn finish_if_renamed(args: &Args, from: &Target, staging: &Staging) -> Result<bool, Error> {
    let name = &staging.target().database;
    let mut target = staging.connect_to_write(name).await?;
    if !State::exists(&mut target).await? {
        target.close().await;
        return Ok(false);
    }
    let state = &State::load(&mut target).await?;
    print_line("An earlier run has already given the copy its name. Checking that the source has not changed since.");
    // The closed source refuses all but superusers. The caller then prints how to drop the slot.
    let connected = Publisher::connect(from, state.slot.clone()).await;
    let mut publisher =
        connected.map_err(|error| error.for_object("to finish, connect to the source as a superuser"))?;
    state.require_source(&mut publisher).await?;
    publisher.lock().await?;
    let run = state::take_over(&mut target).await?;
    let position = state::position(&mut target, &run).await?;
    target.close().await;
    let change = interruptible(async {
        // A run drops the slot only after its own last check.
        if !publisher.has_slot().await? {
            return pause::find_reopening(&mut publisher).await;
        }
        let changes = match Changes::open((from, SIDE), &mut publisher, position).await {
            Err(Error::Diverged(cause)) => return Ok(Some(cause)),
            opened => opened?,
        };
        let closed = ClosedSource { state, options: &state.options(args), changes, checksum: state.pause_checksum() };
        closed.find_change(&mut publisher, false).await
    });
    let (change, gives_up) = (change.await, args.abort && !args.reverse);
    let reason = match change {
        Ok(Some(change)) if gives_up => change,
        // Such as a stream whose publication was dropped.
        Err(error @ Error::Statement { .. }) if gives_up => error.to_string(),
        change => return finish(publisher, staging, change.map_err(unverified)?).await.map(|()| true),
    };
    print_line(&format!("Warning: {reason}. The grid's database {name} is kept, and may lack changes of the source."));
    clean_up(publisher, staging).await.map(|()| true)
}

/// Reopens the source if a killed cutover may have closed it. The caller holds the migration's lock.
pub(super) async fn reopen(publisher: &mut Publisher, target: &mut Session) -> Result<(), Error> {
    let reopen_sql = state::reopen_sql(target).await?;
    if !reopen_sql.is_empty() {
        print_line(&format!("Reopening the source, which an earlier cutover has closed: {reopen_sql}"));
        publisher.reopen(&reopen_sql).await?;
        state::set_reopen_sql(target, "").await?;
    }
    Ok(())
}
