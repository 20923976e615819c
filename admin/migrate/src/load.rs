//! Fills the staging database: several tables at a time, then the indexes of several tables at a time.
//!
//! All readers share one snapshot of the source. A resumed run has a newer snapshot than the killed one, so it trusts
//! no row: it keeps the rows of a table only if their checksum equals that of its own snapshot. The result therefore
//! equals that of a fresh run.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use futures::future::try_join_all;
use quorate_shell::wire::Target;

use crate::error::Error;
use crate::plan::{Phase, Plan, Step};
use crate::rows::{self, Outcome};
use crate::session::Session;
use crate::source::{Source, Table, set_sequences};
use crate::staging::{Progress, Staging};
use crate::terminal::print_line;

pub(crate) struct Load<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) from: &'a Target,
    pub(crate) jobs: usize,
    /// See [`crate::Args::spread_size`].
    pub(crate) spread_size: u32,
}

/// The tables that the workers share.
struct Tables<'a> {
    waiting: RefCell<VecDeque<&'a Table>>,
    count: usize,
    started: Cell<usize>,
    rows: Cell<u64>,
    /// A table differs from the source, and can no longer be copied again.
    has_changed: Cell<bool>,
    /// The progress of the earlier run.
    resumed: Option<Progress>,
}

impl<'a> Tables<'a> {
    fn next(&self) -> Option<&'a Table> {
        self.waiting.borrow_mut().pop_front().filter(|_| !self.has_changed.get())
    }

    /// Copies tables until none is left. A helper also stops at a table that it cannot lock.
    async fn work(&self, source: &mut Session, target: &mut Session, is_helper: bool) -> Result<(), Error> {
        while let Some(table) = self.next() {
            // DDL that waits for the first session's lock would block a helper until the run ends, which is never.
            if is_helper
                && source.query(&format!("LOCK TABLE ONLY {} IN ACCESS SHARE MODE NOWAIT", table.name)).await.is_err()
            {
                self.waiting.borrow_mut().push_back(table);
                break;
            }
            self.started.set(self.started.get() + 1);
            let label = format!("[{}/{}] {}", self.started.get(), self.count, table.name);
            let outcome = rows::copy_and_verify(table, source, target, &label, self.resumed).await;
            match outcome.map_err(|error| error.for_object(&format!("table {}", table.name)))? {
                Outcome::Equal { rows } => self.rows.set(self.rows.get() + rows),
                Outcome::SourceChanged => self.has_changed.set(true),
            }
        }
        Ok(())
    }
}

/// Opens up to `count` further connections. A server that has no more to spare only slows the run down.
async fn open_helpers<T>(count: usize, open: impl AsyncFn() -> Result<T, Error>) -> Vec<T> {
    let mut helpers = Vec::new();
    while helpers.len() < count {
        match open().await {
            Ok(helper) => helpers.push(helper),
            Err(error) => {
                print_line(&format!("Continuing with --jobs {}: {error}", helpers.len() + 1));
                break;
            }
        }
    }
    helpers
}

async fn run_step(step: &Step, target: &mut Session, is_resumed: bool) -> Result<(), Error> {
    if matches!(step.kind.as_str(), "INDEX" | "CONSTRAINT" | "FK CONSTRAINT" | "MATERIALIZED VIEW DATA")
        && step.phase != Phase::BeforeRows
    {
        print_line(&format!("  {}", step.label));
    }
    target.run_ddl_on_rows(&step.sql, is_resumed).await
}

impl Load<'_> {
    /// Runs the steps of a phase in order. In a resumed run their objects may exist.
    pub(crate) async fn apply(&self, phase: Phase, target: &mut Session, is_resumed: bool) -> Result<(), Error> {
        for step in self.plan.steps.iter().filter(|step| step.phase == phase) {
            run_step(step, target, is_resumed).await.map_err(|error| error.for_object(&step.label))?;
        }
        Ok(())
    }

    /// Copies and verifies all tables, and returns the numbers of tables and rows. Returns `None` if the source has
    /// changed since an earlier run that got too far to copy a table again.
    pub(crate) async fn copy_tables(
        &self,
        source: &mut Source,
        staging: &Staging,
        target: &mut Session,
        resumed: Option<Progress>,
    ) -> Result<Option<(usize, u64)>, Error> {
        let mut waiting = Vec::from_iter(source.tables.iter().filter(|table| self.plan.creates(&table.oid)));
        // A large table that started last would be copied alone.
        waiting.sort_by_key(|table| std::cmp::Reverse(table.pages));
        let tables = Tables {
            count: waiting.len(),
            waiting: RefCell::new(waiting.into()),
            started: Cell::new(0),
            rows: Cell::new(0),
            has_changed: Cell::new(false),
            resumed,
        };
        let open = async || Ok((Source::join(self.from, &source.snapshot).await?, staging.connect_to_load().await?));
        let helpers = open_helpers(self.jobs.min(tables.count).saturating_sub(1), open).await;
        let help = async |(mut source, mut target): (Session, Session)| {
            tables.work(&mut source, &mut target, true).await?;
            tokio::join!(source.close(), target.close());
            Ok::<(), Error>(())
        };
        tokio::try_join!(tables.work(&mut source.session, target, false), try_join_all(helpers.into_iter().map(help)))?;
        // The tables that helpers gave back.
        tables.work(&mut source.session, target, false).await?;
        Ok((!tables.has_changed.get()).then_some((tables.count, tables.rows.get())))
    }

    pub(crate) async fn set_sequences(&self, source: &Source, target: &mut Session) -> Result<(), Error> {
        let sequences = source.sequences.iter().filter(|sequence| self.plan.creates(&sequence.oid));
        set_sequences(&Vec::from_iter(sequences), target).await
    }

    /// Builds indexes. Those of one table, with its partitions, are built in order by one session.
    pub(crate) async fn build_indexes(
        &self,
        staging: &Staging,
        target: &mut Session,
        is_resumed: bool,
    ) -> Result<(), Error> {
        let mut groups = BTreeMap::<_, VecDeque<_>>::new();
        for step in self.plan.steps.iter().filter(|step| step.phase == Phase::Indexes) {
            groups.entry(&step.table).or_default().push_back(step);
        }
        let mut helpers =
            open_helpers(self.jobs.min(groups.len()).saturating_sub(1), async || staging.connect_to_load().await).await;
        let is_alone = helpers.is_empty();
        let (waiting, postponed) = (RefCell::new(groups.into_values()), RefCell::new(Vec::new()));
        let next = || waiting.borrow_mut().next();
        let work = async |session: &mut Session| {
            self.apply(Phase::Settings, session, false).await?;
            while let Some(mut steps) = next() {
                while let Some(step) = steps.front() {
                    match run_step(step, session, is_resumed).await {
                        Ok(()) => drop(steps.pop_front()),
                        // The other builds may have taken the memory or the temporary space.
                        Err(error) if !is_alone && matches!(error.code(), Some("53100" | "53200")) => break,
                        Err(error) => return Err(error.for_object(&step.label)),
                    }
                }
                postponed.borrow_mut().extend(steps);
            }
            Ok(())
        };
        try_join_all(helpers.iter_mut().chain([&mut *target]).map(work)).await?;
        for helper in helpers {
            helper.close().await;
        }
        for step in postponed.into_inner() {
            run_step(step, target, is_resumed).await.map_err(|error| error.for_object(&step.label))?;
        }
        Ok(())
    }
}
