//! `quorate migrate`: copies a PostgreSQL database into a grid, as an ordinary client of both.
//!
//! 1. `source` opens one read-only snapshot, and `dump` turns pg_dump's output for it into statements.
//! 2. `check` tries them all in a scratch database, so a refusal comes before any row is copied.
//! 3. `load` fills a `staging` database, which gets the requested name last. `rows` copies and verifies each table.
//! 4. With `--follow`, `follow` then applies the source's later changes until a cutover, and with `--reverse` the
//!    grid's changes after it.
//!
//! Invariants: only `follow` changes the source. A database with the requested name is complete. No password appears
//! in a message or on a command line.

mod check;
mod dump;
mod follow;
mod load;
mod locale;
mod plan;
mod retry;
mod rows;
mod session;
mod settings;
mod source;
mod staging;
mod tokens;

use std::io::Write as _;
use std::path::PathBuf;

use quorate_shell::printable;
use quorate_shell::wire::{Failure, Report, Target};

use crate::dump::Entry;
use crate::load::Load;
use crate::plan::{Phase, Plan, SETTING};
use crate::source::Source;
use crate::staging::{Progress, Staging};

/// The exit code when the target would refuse an object.
const EXIT_REFUSED: u8 = 3;

/// Command line of `quorate migrate`.
#[derive(clap::Args, Clone)]
#[command(after_help = "Exit codes: 0 success; 1 failure; 2 usage error; 3 Quorate would refuse an object.")]
pub struct Args {
    /// The PostgreSQL database to copy: postgres://USER@HOST:PORT/DATABASE. The password is read from
    /// QUORATE_SOURCE_PASSWORD, the URL or PGPASSWORD
    #[arg(long, value_name = "URL")]
    pub from: String,
    /// The database to create, as in `quorate sql`. Default: the source's name, at 127.0.0.1:7500
    #[arg(value_name = "URL")]
    pub to: Option<String>,
    /// Only list the objects and rows that Quorate would refuse
    #[arg(long)]
    pub check: bool,
    /// Keep the source in use: after the copy, apply its changes until --cutover. Resumes an earlier run
    #[arg(long)]
    pub follow: bool,
    /// Verify the copy that --follow keeps current, close the source to writers, and give the copy its name
    #[arg(long, conflicts_with = "check")]
    pub cutover: bool,
    /// Give up a migration with --follow: remove its copy, and its replication slot and publication in the source
    #[arg(long, conflicts_with_all = ["check", "follow", "cutover"])]
    pub abort: bool,
    /// With --cutover: keep a way back, by applying the grid's changes to PostgreSQL from then on. Alone: resume that.
    /// With --abort: give up the way back
    #[arg(long, conflicts_with = "check")]
    pub reverse: bool,
    /// Return to PostgreSQL after --reverse: verify it, close the grid's database to writers, and reopen PostgreSQL's
    #[arg(long, conflicts_with_all = ["check", "follow", "cutover", "abort", "reverse"])]
    pub cutback: bool,
    /// With --cutback: keep PostgreSQL's version of a definition, an owner or privileges that differ in the grid, named
    /// as in the error; may be repeated
    #[arg(long, value_name = "DIFFERENCE", requires = "cutback")]
    #[arg(conflicts_with_all = ["check", "follow", "cutover", "abort", "reverse"])]
    pub accept_difference: Vec<String>,
    /// Do not scan the source's tables for rows that Quorate would refuse
    #[arg(long)]
    pub no_row_check: bool,
    /// Sort text by bytes in the new database, whatever the source's collation
    #[arg(long)]
    pub byte_order: bool,
    /// The number of tables to copy or index at a time
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub jobs: u8,
    /// After a failure or Ctrl-C, keep the incomplete database, so that the next run resumes it
    #[arg(long)]
    pub keep_incomplete: bool,
    /// Accept the values that Quorate computes for generated columns, even if they differ from the source's
    #[arg(long)]
    pub accept_recomputed: bool,
    /// Leave out an object, named as in the output of --check; may be repeated
    #[arg(long, value_name = "OBJECT")]
    pub skip: Vec<String>,
    /// Make the connecting role the owner of all objects
    #[arg(long)]
    pub no_owner: bool,
    /// Do not copy privileges
    #[arg(long)]
    pub no_privileges: bool,
    /// The pg_dump to run; pg_restore must be in the same directory
    #[arg(long, value_name = "PATH", default_value = "pg_dump")]
    pub pg_dump: PathBuf,
}

/// The reason why a migration stopped.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// The message states the cause and the remedy.
    #[error("{0}")]
    Invalid(String),
    /// The copy can no longer be brought up to date.
    #[error("{0}; start over with --abort and --follow")]
    Diverged(String),
    /// As `Invalid`, for a server that may come back.
    #[error("{0}")]
    Unreachable(String),
    #[error("{side}: {failure}")]
    Connection { side: &'static str, failure: Failure },
    #[error("{side}: {}", describe(report))]
    Statement { side: &'static str, report: Report },
    /// The source has changed since the pause, and the copy already has its final name.
    #[error(
        "{change}. The grid's database {database:?} has its final name, but may lack changes of the source. Stop the \
         source's writers. If nothing has been written to the grid, run ALTER DATABASE {database:?} RENAME TO \
         {following:?} there, and then --cutover again. Otherwise copy the changes by hand, and run --abort, which \
         keeps that database"
    )]
    ChangedAfterCutover { change: String, database: String, following: String },
    /// The grid has changed since the pause, or that is unknown, and PostgreSQL's database is already open.
    #[error(
        "{0}. PostgreSQL's database is open, but may lack changes of the grid's. Stop the grid's writers, copy their \
         changes by hand, and run --reverse --abort"
    )]
    ChangedAfterCutback(String),
    /// The grid's schema has changed since the cutover, and PostgreSQL's does not match.
    #[error(
        "PostgreSQL lacks a change to the {names}. Logical replication does not carry schema changes; make the same \
         change in PostgreSQL, or undo it in the grid, and run --cutback again. To keep PostgreSQL's version and lose \
         the grid's, add {options}"
    )]
    ChangedInGrid { names: String, options: String },
    /// As `ChangedInGrid`, if no record shows whether the difference is a change.
    #[error(
        "either PostgreSQL lacks a change to the {names}, or the copy has differed from the start, as after --skip. \
         The cutover has recorded no schema, so compare the servers. If the grid's version is right, make the same \
         change in PostgreSQL, and run --cutback again. If PostgreSQL's is right, add {options}"
    )]
    DiffersFromGrid { names: String, options: String },
    #[error("another run has taken over this migration")]
    TakenOver,
    #[error("{object}: {cause}")]
    Object { object: String, cause: Box<Error> },
}

impl From<quorate_replication::Malformed> for Error {
    fn from(error: quorate_replication::Malformed) -> Error {
        Error::Invalid(format!("received a {error}"))
    }
}

impl Error {
    fn for_object(self, object: &str) -> Error {
        Error::Object { object: object.to_owned(), cause: Box::new(self) }
    }

    /// The SQLSTATE, if the server refused a statement.
    fn code(&self) -> Option<&str> {
        if let Error::Statement { report, .. } = self { Some(report.code()) } else { None }
    }
}

/// A server's error on one line.
fn describe(report: &Report) -> String {
    let message = format!("{} ({})", report.field(b'M').unwrap_or_default(), report.code());
    b"DWH".iter().filter_map(|letter| report.field(*letter)).fold(message, |text, more| format!("{text}; {more}"))
}

/// Prints a line of progress or of the report. A closed standard output does not stop a migration.
fn print_line(text: &str) {
    let _ = writeln!(std::io::stdout(), "{}", printable::text(text));
}

/// A number with its noun, in the singular or the plural.
fn pluralize(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Runs the command, and returns its exit code.
pub async fn run(args: Args) -> u8 {
    let outcome = match endpoints(&args) {
        Ok((from, to)) => {
            let mut staging = Staging::new(to);
            let outcome = if (args.follow && !args.check) || args.cutover || args.abort || args.reverse || args.cutback
            {
                Box::pin(follow::run(&args, &from, &mut staging)).await
            } else {
                interruptible(migrate(&args, &from, &mut staging)).await
            };
            if args.keep_incomplete && staging.is_resumable() {
                print_line(&format!("Kept {}. Run the command again to resume.", staging.name()));
            } else if let Err(error) = staging.discard().await {
                let name = staging.name();
                print_line(&format!("{name} could not be dropped ({error}). The next run without --check drops it."));
            }
            outcome
        }
        Err(error) => Err(error),
    };
    outcome.unwrap_or_else(|error| {
        let _ = writeln!(std::io::stderr(), "error: {}", printable::text(&error.to_string()));
        1
    })
}

/// Ends the work at Ctrl-C.
async fn interruptible<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::select! {
        outcome = work => outcome,
        Ok(()) = tokio::signal::ctrl_c() => Err(Error::Invalid("interrupted".to_owned())),
    }
}

fn endpoints(args: &Args) -> Result<(Target, Target), Error> {
    let parse = |url: &str, side| {
        let target = url.parse::<Target>().map_err(|failure| Error::Connection { side, failure })?;
        if !target.names_database {
            return Err(Error::Invalid(format!("the {side} URL must end with a database name")));
        }
        Ok(target)
    };
    let mut from = parse(&args.from, source::SIDE)?;
    from.allows_legacy_passwords = true;
    if let Ok(password) = std::env::var("QUORATE_SOURCE_PASSWORD") {
        from.set_password(password.into_bytes());
    }
    let mut to = parse(args.to.as_deref().unwrap_or(quorate_shell::DEFAULT_URL), staging::SIDE)?;
    if args.to.is_none() {
        to.database.clone_from(&from.database);
    }
    for target in [&mut from, &mut to] {
        "quorate migrate".clone_into(&mut target.application_name);
    }
    Ok((from, to))
}

/// A source, and the steps that the target accepts.
struct CheckedSource {
    source: Source,
    plan: Plan,
    /// The source's schema, from which the plan was made.
    entries: Vec<Entry>,
    warnings: usize,
}

/// Opens the source at a new snapshot, or at an exported one.
async fn open_source(args: &Args, from: &Target, snapshot: Option<&str>) -> Result<Source, Error> {
    let mut source = Source::open(from, snapshot).await?;
    source.keeps_collation = !args.byte_order;
    if args.accept_recomputed {
        source.tables.iter_mut().for_each(|table| table.generated_columns.clear());
    }
    Ok(source)
}

/// Reads the schema and tries it in the target. `None` if something is refused.
async fn read_and_check(args: &Args, from: &Target, staging: &mut Staging) -> Result<Option<CheckedSource>, Error> {
    staging.prepare(args.check).await?;
    let mut source = open_source(args, from, None).await?;
    print_line(&format!("Reading the schema of {} at {}", from.database, source.session.server()));
    let entries = dump::read(args, from, &source).await?;
    let mut plan = Plan::new(entries.clone(), &source, staging.name(), &args.skip)?;
    for label in &plan.skipped {
        print_line(&format!("Skipped: {label}"));
    }

    print_line(&format!("Checking {} in a scratch database", pluralize(plan.steps.len() as u64, "statement")));
    let mut findings = check::run(args, &mut plan, &mut source, staging).await?;
    if args.follow {
        follow::check(&plan, &mut source, &mut findings).await?;
    }
    staging.discard().await?;
    for step in plan.steps.iter().filter(|step| step.kind == SETTING && step.phase == Phase::BeforeRows) {
        print_line(&format!("Included: {}", step.label));
    }
    print_line(&findings.to_string());
    if findings.has_refusals() {
        print_line("Nothing was copied.");
        return Ok(None);
    }
    Ok(Some(CheckedSource { source, plan, entries, warnings: findings.warnings.len() }))
}

fn remind_of_warnings(count: usize) {
    if count > 0 {
        print_line(&format!("Read the {} above before you use the database.", pluralize(count as u64, "warning")));
    }
}

async fn migrate(args: &Args, from: &Target, staging: &mut Staging) -> Result<u8, Error> {
    let Some(CheckedSource { source, plan, warnings, .. }) = read_and_check(args, from, staging).await? else {
        return Ok(EXIT_REFUSED);
    };
    if args.check {
        return Ok(0);
    }
    let load = Load { plan: &plan, from, jobs: args.jobs.into() };
    let (table_count, total) = fill(&load, source, staging).await?;
    let name = staging.target().database.clone();
    staging.publish(&name).await?;
    remind_of_warnings(warnings);
    print_line(&format!(
        "Database {name} is ready. Tables: {table_count}. Rows: {total}. All counts and checksums match."
    ));
    Ok(0)
}

/// Completes the staging database, and returns the numbers of its tables and rows.
async fn fill(load: &Load<'_>, mut source: Source, staging: &mut Staging) -> Result<(usize, u64), Error> {
    let fingerprint = load.plan.fingerprint(staging.name(), &source.wanted_locale().options());
    let mut leftover = staging.resume(fingerprint).await?;
    let (mut target, resumed, counts) = loop {
        let (mut target, resumed) = if let Some((target, progress)) = leftover.take() {
            (target, Some(progress))
        } else {
            print_line("Creating the schema");
            let (mut target, _) = staging.create(&source.wanted_locale()).await?;
            load.apply(Phase::BeforeRows, &mut target, false).await?;
            staging.record(&mut target, fingerprint, Progress::Loading).await?;
            (target, None)
        };
        if let Some(counts) = load.copy_tables(&mut source, staging, &mut target, resumed).await? {
            break (target, resumed, counts);
        }
        print_line("The source has changed since the earlier run, so the copy starts over");
        target.close().await;
        staging.discard().await?;
    };
    load.set_sequences(&source, &mut target).await?;
    // This releases the source's locks and snapshot.
    source.session.close().await;
    print_line("Creating indexes, constraints and triggers, and refreshing materialized views");
    load.build_indexes(staging, &mut target, resumed.is_some()).await?;
    staging.record(&mut target, fingerprint, Progress::Finishing).await?;
    load.apply(Phase::AfterRows, &mut target, resumed == Some(Progress::Finishing)).await?;
    staging.erase_progress(&mut target, fingerprint).await?;
    target.close().await;
    Ok(counts)
}
