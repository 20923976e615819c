//! `--follow`, `--cutover` and `--abort`: a migration whose source stays in use. `reverse` replicates back to it.
//!
//! ```text
//! check -> publication, slot -> copy at the slot's snapshot -> apply changes ... -> verify -> pause -> rename
//!                               NAME_incomplete_…              NAME_following_…                        NAME
//! ```
//!
//! Invariants: the following database equals the source at the position that it records, except in the tables
//! that it records as stale. Each change to the source is announced first. Every exit either removes the replication
//! slot or says that it still retains WAL.

mod apply;
mod batch;
mod catalog;
mod comparison;
mod cutover;
mod dumped;
mod follower;
mod pause;
mod publisher;
mod readers;
mod recopy;
mod requirements;
mod reverse;
mod schema;
mod schema_changes;
mod state;
mod stream;

use quorate_shell::wire::Target;

pub(crate) use self::requirements::check;

use self::publisher::Publisher;
use self::schema::Schema;
use self::state::{State, Update};
use crate::copy::{self, CheckedSource, EXIT_REFUSED};
use crate::error::Error;
use crate::load::Load;
use crate::session::{Session, identifier};
use crate::source;
use crate::staging::{self, Staging};
use crate::terminal::{interruptible, print_line};
use crate::{Args, dump};

/// The source has already run triggers and referential actions, and their effects are in its rows.
const APPLY_SETTINGS: &str =
    "SET session_replication_role = replica; SET default_transaction_isolation = 'read committed'";

/// The servers and names of one migration.
struct Migration<'a> {
    args: &'a Args,
    from: &'a Target,
    staging: &'a Staging,
    /// The name of the grid's database.
    database: String,
    /// Changes go from the grid to PostgreSQL.
    is_reversed: bool,
}

impl Migration<'_> {
    /// The server that the changes come from, and its name in errors.
    fn publisher(&self) -> (&Target, &'static str) {
        if self.is_reversed { (self.staging.target(), staging::SIDE) } else { (self.from, source::SIDE) }
    }

    /// A session on the server that the changes come from.
    async fn connect_to_publisher(&self, state: &State) -> Result<Publisher, Error> {
        let (from, side) = self.publisher();
        Publisher::open(from, side, state.slot.clone()).await
    }

    /// A session with durable commits in the database that the changes are applied to.
    async fn connect_to_apply(&self) -> Result<Session, Error> {
        let mut session = self.connect_to_target().await?;
        session.query(APPLY_SETTINGS).await.map(|_| session)
    }

    async fn connect_to_target(&self) -> Result<Session, Error> {
        if self.is_reversed {
            let mut session = reverse::connect(self.from).await?;
            return if State::exists(&mut session).await? { Ok(session) } else { Err(Error::TakenOver) };
        }
        // A cutover has renamed the database, or an abort has dropped it.
        if !self.staging.databases().await?.contains(&self.database) {
            return Err(Error::TakenOver);
        }
        let mut session = self.staging.connect_to_write(&self.database).await?;
        session.query("SET durable_commit = on").await.map(|_| session)
    }
}

/// Runs `--follow`, `--cutover`, both in this order, or `--abort`. Returns the exit code.
pub(crate) async fn run(args: &Args, from: &Target, staging: &mut Staging) -> Result<u8, Error> {
    let outcome = run_command(args, from, staging).await;
    match publisher::remaining_slots(from).await {
        Ok(slots) => slots.iter().for_each(|slot| warn_of_slot(slot, outcome.is_err())),
        Err(_) => print_line(
            "The source could not be asked for replication slots. One of this migration may still retain WAL.",
        ),
    }
    outcome
}

fn warn_of_slot(slot: &str, has_failed: bool) {
    let next = if has_failed { "Correct the error below and go on" } else { "Go on with --follow or --cutover" };
    print_line(&format!(
        "The replication slot {slot} retains WAL on the source, whose disk fills unless another run follows it. \
         {next}, or give up with --abort. Without the grid, run in the source: \
         SELECT pg_drop_replication_slot('{slot}'); DROP PUBLICATION {slot}"
    ));
}

async fn run_command(args: &Args, from: &Target, staging: &mut Staging) -> Result<u8, Error> {
    let (database, name) = (staging.following_name(), staging.target().database.clone());
    let databases = staging.databases().await?;
    let (goes_back, has_copy) = (args.reverse || args.cutback, databases.contains(&database));
    if goes_back && !args.cutover && (has_copy || !databases.contains(&name)) {
        return Err(Error::Invalid(format!(
            "{name:?} has not been cut over; keep a way back with --cutover --reverse"
        )));
    }
    if !has_copy {
        let has_finished = databases.contains(&name) && cutover::finish_if_renamed(args, from, staging).await?;
        if goes_back && databases.contains(&name) {
            return reverse::run(args, from, staging).await.map(|()| 0);
        } else if has_finished {
            return Ok(0);
        } else if args.abort {
            let mut guard = Publisher::connect(from, publisher::slot_name(from, staging.target())).await?;
            guard.lock().await?;
            return abort(guard, staging).await;
        } else if !args.follow {
            return Err(Error::Invalid(format!("no migration to {name:?} is in progress; start one with --follow")));
        } else if !copy(args, from, staging).await? {
            return Ok(EXIT_REFUSED);
        }
    }
    let mut target = staging.connect_to_write(&database).await?;
    let mut state = State::load(&mut target).await?;
    let mut guard = match Publisher::connect(from, state.slot.clone()).await {
        Ok(guard) => guard,
        // A closed database refuses its owner too. Only its administrator can tell that no cutover is running.
        Err(error) => {
            let reopening = state::reopen_sql(&mut target).await?;
            return Err(if reopening.is_empty() { error } else { cutover::still_closed(&error, &reopening) });
        }
    };
    state.require_source(&mut guard).await?;
    guard.lock().await?;
    // A running follower stops at its next commit, and cannot reconnect.
    let run = state::take_over(&mut target).await?;
    cutover::reopen(&mut guard, &mut target).await?;
    target.close().await;
    let migration = Migration { args, from, staging, database, is_reversed: false };
    reverse::remove_unused(&migration, &mut guard).await?;
    if args.abort {
        return abort(guard, staging).await;
    }
    readers::make_read_only(&migration, &mut state).await?;
    interruptible(dumped::record_missing_baseline(&migration, &mut state)).await?;
    interruptible(recopy::mark(&migration, &mut state, &args.recopy)).await?;
    if args.cutover {
        Box::pin(cutover::run(&migration, state, &run, guard)).await?;
        if args.reverse {
            reverse::run(args, from, staging).await?;
        }
    } else {
        let message = "Applying the source's changes. To finish, run this command with --cutover instead of --follow.";
        Box::pin(follower::run(&migration, state, &run, guard, message)).await?;
    }
    Ok(0)
}

/// Creates the following database. Returns false if the check refuses something.
async fn copy(args: &Args, from: &Target, staging: &mut Staging) -> Result<bool, Error> {
    let Some(checked) = interruptible(copy::read_and_check(args, from, staging)).await? else { return Ok(false) };
    let slot = publisher::slot_name(from, staging.target());
    let mut guard = Publisher::connect(from, slot.clone()).await?;
    guard.lock().await?;
    let copied = interruptible(copy_at_slot(args, from, staging, checked, &slot)).await;
    // A new copy needs a new snapshot, and so a new slot.
    if copied.is_err()
        && staging.databases().await.is_ok_and(|all| !all.contains(&staging.following_name()))
        && guard.remove().await.is_ok()
    {
        print_line("The replication slot and the publication are removed from the source.");
    }
    guard.close().await;
    copied.map(|()| true)
}

async fn copy_at_slot(
    args: &Args,
    from: &Target,
    staging: &mut Staging,
    CheckedSource { source, plan, entries, warnings }: CheckedSource,
    slot: &str,
) -> Result<(), Error> {
    let tables = source.tables.iter().filter(|table| plan.creates(&table.oid));
    let tables = Vec::from_iter(tables.map(|table| table.name.clone()));
    // A slot waits for all open writers, which may be waiting for this session's locks.
    source.session.close().await;
    print_line(&format!(
        "Creating the publication and the replication slot {slot} in the source. The slot waits for open transactions, \
         and retains WAL until --cutover or --abort."
    ));
    let mut publisher = Publisher::connect(from, slot.to_owned()).await?;
    publisher.remove().await?;
    publisher.publish(&tables).await?;
    let snapshot = publisher::export_snapshot(from, source::SIDE, Some(slot)).await?;
    let mut source = copy::open_source(args, from, Some(&snapshot.name)).await?;
    snapshot.session.close().await;
    let mut state = State::read(args, &plan, &entries, &mut source, &mut publisher).await?;
    publisher.close().await;
    let schema = Schema::read(&mut source.session, args).await?;
    if let Some(label) = state.changed_objects(&dump::read(args, from, &source).await?).first() {
        return Err(Error::Invalid(format!("{label} was created, altered or dropped after the check; try again")));
    }

    let (table_count, rows) =
        copy::fill(&Load { plan: &plan, from, jobs: args.jobs.into(), spread_size: args.spread_size }, source, staging)
            .await?;
    let mut target = staging.connect_to_load().await?;
    let mut baseline = Update::default();
    baseline.set_baseline(&schema, &Schema::read(&mut target, args).await?);
    state.store(&mut target, snapshot.position).await?;
    state.update(&mut target, baseline).await?;
    target.close().await;
    staging.publish(&staging.following_name()).await?;
    copy::recommend_lease();
    copy::remind_of_warnings(warnings);
    print_line(&format!("The copy is complete. Tables: {table_count}. Rows: {rows}. All counts and checksums match."));
    Ok(())
}

async fn abort(mut publisher: Publisher, staging: &Staging) -> Result<u8, Error> {
    print_line(&format!("Removing the replication slot and the publication {} from the source", publisher.slot));
    publisher.remove().await?;
    staging
        .administer(&format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", identifier(&staging.following_name())))
        .await?;
    staging.drop_leftovers().await?;
    publisher.close().await;
    print_line("The migration is aborted.");
    Ok(0)
}
