//! EXPLAIN ANALYZE: runs a statement, discards its rows, and prints its plan with the measurements.

use std::time::Instant;

use crate::error::Error;
use crate::exec::dml::merge::merge;
use crate::exec::dml::parts::run_parts;
use crate::exec::dml::write::{change, insert};
use crate::exec::profile::Profile;
use crate::exec::query::{Run, SelectStream};
use crate::logical::expression::RelationRows as _;
use crate::physical::statement::Body;
use crate::plan::Explanation;
use crate::storage::{Database, Transaction};
use crate::value::Row;

/// Executes the plan of `run`, and returns the rows of EXPLAIN ANALYZE.
pub async fn explain_analyze(
    explanation: Explanation,
    run: &mut Run,
    database: &dyn Database,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Row>, Error> {
    let profile = run.profile.insert(Profile::default()).clone();
    // Reset the counters, which hold the reads of earlier statements.
    transaction.take_read_counters();
    let began = Instant::now();
    let rows = if run.has_parts() {
        run_parts(run, database, transaction).await?.rows.count()
    } else {
        run.run_init_plans(database, transaction).await?;
        execute(run, transaction).await?
    };
    let time = began.elapsed();
    let measurements = profile.finish(transaction, rows as u64, run.spool_space().written(), time);
    let lines = explanation.rows(&run.plan, Some(&measurements), &run.context);
    run.plan.explain_result(&lines)
}

/// Returns the number of rows that the client would have received.
async fn execute(run: &Run, transaction: &mut dyn Transaction) -> Result<usize, Error> {
    match &run.plan.body {
        Body::Select(plan) => {
            let (mut stream, mut rows) = (SelectStream::new(plan, run)?, 0);
            while let Some(batch) = stream.next(plan, run, transaction).await? {
                rows += batch.len();
                crate::cancel::yield_now().await;
            }
            Ok(rows)
        }
        Body::Insert(plan) => Ok(insert(plan, run, transaction, None).await?.rows.count()),
        Body::Change(plan) => Ok(change(plan, run, transaction, None).await?.rows.count()),
        Body::Merge(plan) => Ok(merge(plan, run, transaction, None).await?.rows.count()),
        Body::CopyIn(_) | Body::CopyOut(..) | Body::Explain(_) | Body::Utility(_) => {
            Err(Error::internal("a utility statement cannot be analyzed"))
        }
    }
}
