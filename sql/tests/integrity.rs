//! Seeded random tests of indexes, constraints and sequences. `QUORATE_RUNS` sets the number of seeds, and
//! `QUORATE_SEED` reruns one.

mod access_paths;
mod ctes;
mod ddl;
mod faulty_storage;
mod first_rows;
mod inlined_functions;
mod inverted;
mod key_conditions;
mod large_cascades;
mod large_changes;
mod long_subqueries;
mod needless_work;
mod pace;
mod parameter_values;
mod partitions;
mod races;
mod range_searches;
mod repeated_work;
mod replica_joins;
mod reports;
mod rows_read;
mod shared_plans;
mod spilling;
mod windows;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_sql::error::Error;
use quorate_sql::scratch::Scratch;
use quorate_sql::session::{Environment, Execution, Row, Session, Timer};
use quorate_sql::storage::Database;

fn seeds(usually: u64) -> std::ops::Range<u64> {
    let number = |variable| std::env::var(variable).ok().map(|text| text.parse::<u64>().unwrap());
    number("QUORATE_SEED").map_or(0..number("QUORATE_RUNS").unwrap_or(usually), |seed| seed..seed + 1)
}

/// A timer whose sleep only yields to the other tasks.
struct YieldingTimer;

impl Timer for YieldingTimer {
    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(faulty_storage::yield_turn())
    }
}

fn session(database: impl Database + 'static) -> Session {
    session_with(database, Arc::new(YieldingTimer))
}

fn session_with(database: impl Database + 'static, timer: Arc<dyn Timer>) -> Session {
    session_with_memory(database, scratch(), timer, 64 << 20)
}

/// A disk without a limit, and no memory to borrow.
fn scratch() -> Arc<Scratch> {
    Scratch::new(std::env::temp_dir(), 0)
}

fn session_with_memory(
    database: impl Database + 'static,
    scratch: Arc<Scratch>,
    timer: Arc<dyn Timer>,
    work_memory: usize,
) -> Session {
    let environment = Environment { timer, process_id: 1, startup_parameters: Vec::new(), work_memory, scratch };
    Session::new(Arc::new(database), "ann".to_owned(), "test".to_owned(), environment).unwrap()
}

/// Runs statements to their ends; the rows of all.
async fn run(session: &mut Session, sql: &str) -> Result<Vec<Row>, Error> {
    let (mut script, mut rows) = (session.script(sql)?, Vec::new());
    while let Some(mut execution) = script.next(session).await? {
        while let Execution::Rows(stream) = &mut execution
            && let Some(batch) = stream.next(session, usize::MAX).await?
        {
            rows.extend(batch);
        }
    }
    Ok(rows)
}
