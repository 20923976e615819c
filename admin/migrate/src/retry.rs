//! Carries the statements of a migration through a short outage of the grid.

use std::time::{Duration, Instant};

use quorate_platform::{Pause, RetryPolicy};

use crate::error::{Error, is_undefined_name};
use crate::session::Session;
use crate::terminal::print_line;

/// The total pause after which a statement is given up.
const TOTAL_PAUSE_MAX: Duration = Duration::from_secs(60);
const RETRIES: RetryPolicy = RetryPolicy {
    pause: Pause::Cumulative(Duration::from_millis(100), Duration::from_secs(5)),
    total_pause_max: Some(TOTAL_PAUSE_MAX),
    ..RetryPolicy::UNLIMITED
};
const BUILD_POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The SQLSTATE of a statement that may have taken effect, or may still do so.
pub(crate) const OUTCOME_UNKNOWN: &str = "40003";
const UNAVAILABLE: &str = "58000";

/// The pauses between the attempts at one statement, which are announced to the user.
pub(crate) struct Backoff {
    pauses: quorate_platform::Backoff,
    /// The SQLSTATE that was last shown.
    shown: String,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { pauses: quorate_platform::Backoff::new(RETRIES), shown: String::new() }
    }

    /// Pauses after an error that may pass, and returns any other. The caller deals with an unknown outcome.
    pub(crate) async fn pause(&mut self, error: Error) -> Result<(), Error> {
        let is_transient = matches!(error.code(), Some("40001" | "40P01" | OUTCOME_UNKNOWN | UNAVAILABLE));
        let Some(pause) = self.pauses.next_pause().filter(|_| is_transient) else { return Err(error) };
        if let Error::Statement { report, .. } = &error
            && report.code() != self.shown
        {
            report.code().clone_into(&mut self.shown);
            print_line(&format!("  Retrying: {}", report.field(b'M').unwrap_or_default()));
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

/// Whether a statement of a dump gets this SQLSTATE when it runs a second time.
fn is_duplicate(sql: &str, code: Option<&str>) -> bool {
    match code {
        Some("42P06" | "42P07" | "42P16" | "42710" | "42723") => true,
        Some("42809") => sql.contains(" ATTACH PARTITION "),
        Some("55000") => sql.contains(" ADD GENERATED "),
        _ => false,
    }
}

impl Session {
    /// Runs a query with one value that can safely run twice.
    pub(crate) async fn value_with_retries(&mut self, sql: &str) -> Result<String, Error> {
        let mut backoff = Backoff::new();
        loop {
            match self.row(sql).await {
                Ok([value]) => return Ok(value),
                Err(error) => backoff.pause(error).await?,
            }
        }
    }

    /// Runs a query with `N` columns that can safely run twice.
    pub(crate) async fn rows_with_retries<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>, Error> {
        let mut backoff = Backoff::new();
        loop {
            match self.rows(sql).await {
                Ok(rows) => return Ok(rows),
                Err(error) => backoff.pause(error).await?,
            }
        }
    }

    /// Runs a statement of a dump, and returns when its effect is complete.
    ///
    /// A dump names every object, and no other client uses the database. So an object that exists after an attempt with
    /// an unknown outcome is the result of that attempt. `may_exist` is set if an earlier run may have created it.
    pub(crate) async fn run_ddl(&mut self, sql: &str, mut may_exist: bool) -> Result<(), Error> {
        let mut backoff = Backoff::new();
        loop {
            match self.query(sql).await {
                Ok(_) => return Ok(()),
                // A build that fails removes its index, so the statement runs once more after it.
                Err(error) if may_exist && is_duplicate(sql, error.code()) => {
                    self.await_builds().await?;
                    match self.query(sql).await {
                        Err(error) if !is_duplicate(sql, error.code()) => backoff.pause(error).await?,
                        _ => return Ok(()),
                    }
                }
                Err(error) => {
                    // Release 0.3 reports an unfinished build as an unavailable replica set.
                    may_exist |= matches!(error.code(), Some(OUTCOME_UNKNOWN | UNAVAILABLE));
                    backoff.pause(error).await?;
                }
            }
        }
    }

    /// Like [`Session::run_ddl`], for a statement that runs routines on the rows of tables.
    ///
    /// A dump's statements are written for an empty search path, so the default one is only the second choice.
    pub(crate) async fn run_ddl_on_rows(&mut self, sql: &str, may_exist: bool) -> Result<(), Error> {
        match self.run_ddl(sql, may_exist).await {
            Err(error) if error.code().is_some_and(is_undefined_name) => {
                self.with_default_search_path(async |session| session.run_ddl(sql, may_exist).await).await
            }
            result => result,
        }
    }

    /// Runs a statement in a transaction that is rolled back.
    pub(crate) async fn try_and_roll_back(&mut self, sql: &str, copy_data: Option<&[u8]>) -> Result<(), Error> {
        let mut backoff = Backoff::new();
        loop {
            self.query("BEGIN").await?;
            let result = self.execute(sql, copy_data).await;
            self.query("ROLLBACK").await?;
            match result {
                Ok(_) => return Ok(()),
                Err(error) => backoff.pause(error).await?,
            }
        }
    }

    /// Waits until the builds of a killed run have ended or been undone. Returns whether that happened in time.
    pub(crate) async fn await_abandoned_builds(&mut self) -> Result<bool, Error> {
        let unfinished = "SELECT count(*) FROM pg_catalog.pg_index JOIN pg_catalog.pg_class c ON c.oid = indexrelid
            WHERE NOT indisvalid AND relkind = 'i'";
        self.await_builds().await?;
        let started = Instant::now();
        while self.value_with_retries(unfinished).await? != "0" {
            if started.elapsed() >= TOTAL_PAUSE_MAX {
                return Ok(false);
            }
            tokio::time::sleep(BUILD_POLL_INTERVAL).await;
        }
        Ok(true)
    }

    async fn await_builds(&mut self) -> Result<(), Error> {
        let mut reported: Option<Instant> = None;
        loop {
            let rows = self
                .value_with_retries("SELECT sum(tuples_done) FROM pg_catalog.pg_stat_progress_create_index")
                .await?;
            if rows.is_empty() {
                return Ok(());
            }
            if reported.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                print_line(&format!("  Waiting for the index build. Rows done: {rows}"));
                reported = Some(Instant::now());
            }
            tokio::time::sleep(BUILD_POLL_INTERVAL).await;
        }
    }
}
