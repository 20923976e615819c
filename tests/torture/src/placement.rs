//! The placement of the workloads' tables, and changes of it while the clients run.
//!
//! A change may fail like any statement. It has no history: the checkers of the workloads see what it does to rows.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{Failure, Protocol};
use crate::grid::DATABASE;
use crate::progress::print_progress;
use crate::workload::RunContext;

/// The pause between two changes.
const PAUSE: Duration = Duration::from_millis(300);
const CLAUSES: [&str; 3] = ["DISTRIBUTE BY HASH", "DISTRIBUTE BY DEFAULT", "DUPLICATE"];

/// The values of `--placement`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Placement {
    /// Spread over all replica sets
    Hash,
    /// Whole in one replica set
    Auto,
    /// Moving between those two and DUPLICATE, one table at a time
    Moving,
}

impl Placement {
    /// Sets the database's option, before the tables are created.
    pub async fn prepare(self, context: &RunContext) -> Result<(), Failure> {
        if self == Placement::Hash {
            return Ok(());
        }
        let mut client = context.connect(0, Protocol::Simple, false, &mut StdRng::seed_from_u64(context.seed)).await?;
        client.execute(format!("ALTER DATABASE {DATABASE} PLACEMENT auto")).await
    }

    /// Moves random tables until it is dropped, if they are to move.
    pub async fn keep_moving(self, context: &RunContext) {
        if self != Placement::Moving {
            return;
        }
        let mut rng = StdRng::seed_from_u64(context.seed);
        for gateway in 0..usize::MAX {
            tokio::time::sleep(PAUSE).await;
            let Ok(mut client) = context.connect(gateway, Protocol::Simple, false, &mut rng).await else { continue };
            let clause = CLAUSES[rng.random_range(0..CLAUSES.len())];
            let Ok(tables) = client.texts("SELECT tablename FROM quorate_tables ORDER BY 1").await else { continue };
            let Some(table) = tables.choose(&mut rng) else { continue };
            let statement = format!("ALTER TABLE {table} {clause}");
            match client.execute(statement.clone()).await {
                Ok(()) => print_progress(format_args!("{statement}: moved")),
                Err(failure) => print_progress(format_args!("{statement}: {failure}")),
            }
        }
    }
}
