//! Checks and copies one snapshot of the source. That is a whole migration, or the start of one with `--follow`.

use quorate_shell::wire::Target;

use crate::dump::{self, Entry};
use crate::error::Error;
use crate::load::Load;
use crate::plan::{Phase, Plan, SETTING};
use crate::source::Source;
use crate::spread::spread_large_tables;
use crate::staging::{Progress, Staging};
use crate::terminal::{pluralize, print_line};
use crate::{Args, check, follow};

/// The exit code when the target would refuse an object.
pub(crate) const EXIT_REFUSED: u8 = 3;

/// A source, and the steps that the target accepts.
pub(crate) struct CheckedSource {
    pub(crate) source: Source,
    pub(crate) plan: Plan,
    /// The source's schema, from which the plan was made.
    pub(crate) entries: Vec<Entry>,
    pub(crate) warnings: usize,
}

/// Opens the source at a new snapshot, or at an exported one.
pub(crate) async fn open_source(args: &Args, from: &Target, snapshot: Option<&str>) -> Result<Source, Error> {
    let mut source = Source::open(from, snapshot).await?;
    source.keeps_collation = !args.byte_order;
    if args.accept_recomputed {
        source.tables.iter_mut().for_each(|table| table.generated_columns.clear());
    }
    Ok(source)
}

/// Reads the schema and tries it in the target. `None` if something is refused.
pub(crate) async fn read_and_check(
    args: &Args,
    from: &Target,
    staging: &mut Staging,
) -> Result<Option<CheckedSource>, Error> {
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
    if args.follow || args.reverse {
        follow::check(args, &plan, &mut source, &mut findings).await?;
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

/// The lease is off until it is set, because nothing depends on clocks by default.
pub(crate) fn recommend_lease() {
    print_line(
        "For faster reads below SERIALIZABLE, set quorate.leader_lease = on with ALTER DATABASE. A leader that is cut \
         off while its clock stops or runs over 10% slow may then give stale rows to a query, or to the search of a \
         statement that writes. Rows that are locked or changed are always current, and no constraint is broken.",
    );
}

pub(crate) fn remind_of_warnings(count: usize) {
    if count > 0 {
        print_line(&format!("Read the {} above before you use the database.", pluralize(count as u64, "warning")));
    }
}

pub(crate) async fn migrate(args: &Args, from: &Target, staging: &mut Staging) -> Result<u8, Error> {
    let Some(CheckedSource { source, plan, warnings, .. }) = read_and_check(args, from, staging).await? else {
        return Ok(EXIT_REFUSED);
    };
    if args.check {
        return Ok(0);
    }
    let load = Load { plan: &plan, from, jobs: args.jobs.into(), spread_size: args.spread_size };
    let (table_count, total) = fill(&load, source, staging).await?;
    let name = staging.target().database.clone();
    staging.publish(&name).await?;
    recommend_lease();
    remind_of_warnings(warnings);
    print_line(&format!(
        "Database {name} is ready. Tables: {table_count}. Rows: {total}. All counts and checksums match."
    ));
    Ok(0)
}

/// Completes the staging database, and returns the numbers of its tables and rows.
pub(crate) async fn fill(load: &Load<'_>, mut source: Source, staging: &mut Staging) -> Result<(usize, u64), Error> {
    let fingerprint = load.plan.fingerprint(staging.name(), &source.wanted_locale().options());
    let mut leftover = staging.resume(fingerprint).await?;
    let (mut target, resumed, counts) = loop {
        let (mut target, resumed) = if let Some((target, progress)) = leftover.take() {
            (target, Some(progress))
        } else {
            print_line("Creating the schema");
            let (mut target, _) = staging.create(&source.wanted_locale()).await?;
            load.apply(Phase::BeforeRows, &mut target, false).await?;
            spread_large_tables(load.spread_size, load.plan, &mut source, &mut target).await?;
            staging.record(&mut target, fingerprint, Progress::Loading).await?;
            // Only a new session has the database's settings as its defaults.
            let loader = staging.connect_to_load().await?;
            target.close().await;
            (loader, None)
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
