//! `--reverse` and `--cutback`: after the cutover, the grid's changes are applied to the closed PostgreSQL database.
//!
//! The roles are then exchanged: the grid has the slot and the publication, and PostgreSQL the record.
//!
//! Invariants: the record exists before the copy gets its name, and its position lies behind the last change that came
//! from PostgreSQL. A cutback reopens PostgreSQL and erases the record in one transaction, after closing the grid.

use std::collections::BTreeSet;
use std::time::Instant;

use quorate_shell::wire::Target;

use super::apply::{Applier, Stop};
use super::comparison::{Comparison, Versions};
use super::cutover::{self, catch_up, copy_sequences, still_closed};
use super::pause::{self, VerifiedSource, within_pause};
use super::publisher::{self, Publisher};
use super::schema::{self, Schema};
use super::schema_changes::SchemaChanges;
use super::state::{self, State};
use super::{Migration, dumped, follower, recopy};
use crate::Args;
use crate::dump::OWN_OBJECT_PREFIX;
use crate::error::Error;
use crate::session::{Session, literal};
use crate::source::{self, RELATIONS, Source, read_tables, slot_warning};
use crate::staging::{SIDE, Staging};
use crate::terminal::{interruptible, print_line};

/// The name of the grid's slot and publication.
fn slot_name() -> String {
    format!("{OWN_OBJECT_PREFIX}reverse")
}

/// A session that may write in the closed PostgreSQL database.
pub(super) async fn connect(from: &Target) -> Result<Session, Error> {
    let mut session = Session::open(from, source::SIDE).await?;
    session.apply_settings().await?;
    session.query("SET default_transaction_read_only = off; SET synchronous_commit = on").await.map(|_| session)
}

async fn connect_to_grid(staging: &Staging, database: &str) -> Result<Publisher, Error> {
    let mut grid = staging.target().clone();
    database.clone_into(&mut grid.database);
    Publisher::open(&grid, SIDE, slot_name()).await
}

/// The names of the grid's tables that store rows.
async fn table_names(grid: &mut Session) -> Result<Vec<String>, Error> {
    let query =
        format!("SELECT name FROM {RELATIONS} WHERE relkind = 'r' AND NOT starts_with(name, 'quorate_migrate.')");
    Ok(grid.query(&query).await?.concat())
}

/// The slot of a copy that is being cut over.
pub(super) struct ReverseReplication {
    grid: Publisher,
    state: State,
}

impl ReverseReplication {
    /// Does all that can be done before the pause. `reopen_sql` is what reopens PostgreSQL's database.
    pub(super) async fn prepare(
        migration: &Migration<'_>,
        forward: &State,
        refreshes: &[String],
        reopen_sql: &str,
    ) -> Result<ReverseReplication, Error> {
        let mut source = connect(migration.from).await?;
        let postgres = Schema::read(&mut source, &forward.options(migration.args)).await?;
        source.close().await;
        print_line(&format!("Creating the publication and the replication slot {} in the grid", slot_name()));
        let mut grid = connect_to_grid(migration.staging, &migration.database).await?;
        let tables = table_names(&mut grid.session).await?;
        grid.publish(&tables).await?;
        grid.session
            .query(&format!("SELECT pg_create_logical_replication_slot({}, 'pgoutput')", literal(&grid.slot)))
            .await?;
        let state = forward.reversed(migration.args, &mut grid, postgres, refreshes, reopen_sql).await?;
        Ok(ReverseReplication { grid, state })
    }

    /// Stores the record in PostgreSQL, whose last change the grid has committed.
    pub(super) async fn record(&mut self, source: &mut Session) -> Result<(), Error> {
        // An event trigger could write rows, which the grid would lack.
        source.query("SET synchronous_commit = on; SET session_replication_role = replica").await?;
        self.state.store(source, self.grid.barrier_lsn().await?).await
    }

    pub(super) async fn close(self) {
        self.grid.close().await;
    }
}

/// Removes the way back that a failed cutover has prepared.
pub(super) async fn remove_unused(migration: &Migration<'_>, source: &mut Publisher) -> Result<(), Error> {
    let mut session = migration.staging.connect_to_write(&migration.database).await?;
    let query = format!("SELECT count(*) FROM pg_publication WHERE pubname = {}", literal(&slot_name()));
    let is_prepared = session.value_with_retries(&query).await? != "0";
    session.close().await;
    if is_prepared {
        State::erase(&mut source.session).await?;
        let mut grid = connect_to_grid(migration.staging, &migration.database).await?;
        grid.remove().await?;
        grid.close().await;
    }
    Ok(())
}

/// Runs `--reverse`, `--reverse --abort` or `--cutback` for a database that has been cut over.
pub(super) async fn run(args: &Args, from: &Target, staging: &Staging) -> Result<(), Error> {
    let database = staging.target().database.clone();
    match run_command(&Migration { args, from, staging, database, is_reversed: true }).await {
        Err(Error::Diverged(cause)) => Err(Error::Invalid(format!(
            "{cause}. PostgreSQL can no longer follow the grid; give up with --reverse --abort"
        ))),
        Err(error @ Error::ChangedAfterCutback(_)) => Err(error),
        Err(error) => {
            print_line(
                "A replication slot of this migration may retain changes in the grid. Correct the error below and go \
                 on, or give up with --reverse --abort.",
            );
            Err(error)
        }
        Ok(()) => Ok(()),
    }
}

async fn run_command(migration: &Migration<'_>) -> Result<(), Error> {
    let mut guard = connect_to_grid(migration.staging, &migration.database).await?;
    guard.lock().await?;
    let mut target = connect(migration.from).await?;
    let run = match State::exists(&mut target).await? {
        true => Some(state::take_over(&mut target).await?),
        false => None,
    };
    if run.is_some() {
        cutover::reopen(&mut guard, &mut target).await?;
    }
    if migration.args.abort {
        State::erase(&mut target).await?;
        guard.remove().await?;
        print_line("The way back is removed. PostgreSQL's database no longer follows the grid.");
        return Ok(());
    }
    let Some(run) = run else {
        let message = "there is no way back: the cutover was made without --reverse, or a cutback has already finished";
        return Err(Error::Invalid(message.to_owned()));
    };
    let mut state = State::load(&mut target).await?;
    // With a cutover, the option names tables to copy into the grid.
    if !migration.args.cutover {
        interruptible(recopy::mark(migration, &mut state, &migration.args.recopy)).await?;
    } else if !migration.args.recopy.is_empty() {
        print_line("To copy a table into PostgreSQL from now on, pass --reverse --recopy without --cutover.");
    }
    if migration.args.cutback {
        return Box::pin(cut_back(migration, state, &run, guard, target)).await;
    }
    target.close().await;
    let message =
        "Applying the grid's changes to PostgreSQL. Return there with --cutback, or give up with --reverse --abort.";
    Box::pin(follower::run(migration, state, &run, guard, message)).await
}

/// Brings PostgreSQL to a new snapshot of the grid, and compares them.
async fn verify(
    migration: &Migration<'_>,
    state: &State,
    refreshes: &[String],
    applier: &mut Applier<'_>,
    grid: &mut Publisher,
    target: &mut Session,
) -> Result<Comparison, Error> {
    print_line("Comparing PostgreSQL with a snapshot of the grid, which stays in use. The grid is the source below.");
    catch_up(applier, grid).await?;
    let versions = Versions::read(state, grid).await?;
    let snapshot = publisher::export_snapshot(migration.staging.target(), SIDE, None).await?;
    let mut source = Source::join(migration.staging.target(), &snapshot.name).await?;
    snapshot.session.close().await;
    state.require_same_tables(&mut source, migration.args).await?;
    applier.run(Stop::At(snapshot.position)).await?;
    let options = state.options(migration.args);
    let mut tables = read_tables(target).await?;
    if options.accept_recomputed {
        tables.iter_mut().for_each(|table| table.generated_columns.clear());
    }
    let comparison = Comparison::run(versions, tables, &mut source, target).await?;
    source.close().await;
    // The statements change the settings of their session.
    let mut refresher = connect(migration.from).await?;
    for refresh in refreshes {
        refresher.run_ddl_on_rows(refresh, false).await?;
    }
    refresher.close().await;
    catch_up(applier, grid).await.map(|()| comparison)
}

/// `guard` holds the migration's lock in the grid.
async fn cut_back(
    migration: &Migration<'_>,
    mut state: State,
    run: &str,
    mut guard: Publisher,
    mut target: Session,
) -> Result<(), Error> {
    // A change of the schema is better found before a long comparison.
    let mut changes = interruptible(SchemaChanges::read(migration, &state)).await?;
    changes.require_in_target(migration, &state)?;
    interruptible(changes.adopt(migration, &mut state, run)).await?;
    let (state, mut applier) = (&state, Applier::new(migration, &state, run.to_owned()));
    let mut grid = connect_to_grid(migration.staging, &migration.database).await?;
    let options = &state.options(migration.args);
    let at_cutover = state.schemas().grid;
    let refreshes = match at_cutover.0.is_empty() || at_cutover.has_same_materialized_views(changes.source()) {
        true => state.refreshes(),
        false => dumped::refreshes(migration, state, &interruptible(dumped::read(migration, state)).await?).await?,
    };
    let comparison = interruptible(verify(migration, state, &refreshes, &mut applier, &mut grid, &mut target)).await?;
    let sequences = copy_sequences(state, &BTreeSet::new(), &mut grid, &mut target).await?;
    let schema = changes.confirm(migration, state).await?;
    if let Some(warning) = slot_warning(&mut grid.session).await? {
        print_line(&format!("Warning: {warning}"));
    }
    schema::warn_of_roles(&mut target, &mut grid.session, options).await?;
    Versions::read(state, &mut grid).await?.require_published_since(&comparison.versions)?;
    let reopen_sql = grid.reopen_sql().await?;
    let had_superusers = pause::warn_of_superusers(&mut guard).await?;
    print_line(&format!(
        "Closing the grid's database and ending its sessions. If this command is killed, run it again. To give up \
         instead, first check that PostgreSQL's database is still closed, and only then reopen the grid's with: \
         {reopen_sql}"
    ));
    state::set_reopen_sql(&mut target, &reopen_sql).await?;
    let began = Instant::now();
    let applied = within_pause(async {
        let verified = VerifiedSource { state, options, comparison, schema };
        let mut closed = verified.close(applier, &mut grid, &mut target).await?;
        copy_sequences(state, &sequences, &mut grid, &mut target).await?;
        closed.require_no_write(&mut grid).await.map(|()| closed)
    });
    let closed = match applied.await {
        Ok(closed) => closed,
        Err(error) => {
            guard.terminate_session_of(&grid).await.map_err(|_| still_closed(&error, &reopen_sql))?;
            guard.reopen(&reopen_sql).await.map_err(|_| still_closed(&error, &reopen_sql))?;
            print_line("The cutback has failed. The grid's database is open again, and still has all data.");
            return Err(error);
        }
    };
    grid.close().await;
    target.query(&format!("{}; {}", state.target_reopen_sql(), state::ERASE)).await.map_err(|error| {
        Error::Invalid(format!(
            "{error}. The grid's database is closed, and PostgreSQL's may be open. Run --cutback again"
        ))
    })?;
    print_line(&format!("Writes were paused for {:.1} s.", began.elapsed().as_secs_f64()));
    let change = interruptible(closed.find_change(&mut guard, had_superusers)).await;
    if let Some(change) = change.unwrap_or_else(|error| Some(format!("the last check has failed: {error}"))) {
        return Err(Error::ChangedAfterCutback(change));
    }
    print_line("PostgreSQL's database is open. Point your applications there; the grid's database stays closed.");
    guard.remove().await?;
    tokio::join!(guard.close(), target.close());
    Ok(())
}
