//! Transactions of reads and writes over few keys, checked for dependency cycles. The workloads differ only in the
//! transactions that they generate.

use std::time::Instant;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::transactions::{self, Datum, Statement, Step, Transaction, Verb};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure, Protocol};
use crate::history::Operation;

/// Keys in use at one time.
const KEYS: i64 = 6;
/// After this many writes, a new key replaces the oldest, so that lists stay short and first inserts keep racing.
const WRITES_PER_KEY: i64 = 24;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", rename = "txn")]
pub(super) struct Action {
    #[serde(rename = "value")]
    pub(super) steps: Vec<Step>,
    /// Empty until all steps have been performed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    statements: Vec<Statement>,
}

impl Action {
    fn new(steps: Vec<Step>) -> Action {
        Action { steps, statements: Vec::new() }
    }
}

/// Thinks of transactions.
pub(super) trait Pattern: Default + 'static {
    const NAME: &str;
    const HAS_LISTS: bool = false;

    fn steps(&mut self, rng: &mut StdRng) -> Vec<Step>;

    /// An upper bound, exclusive, of all keys so far.
    fn keys(&self) -> i64;

    /// Runs between the last step and the commit.
    async fn before_commit(_: &[Step], _: &Table, _: &mut Client) {}
}

fn read(key: i64) -> Step {
    Step(Verb::Read, key, Datum::Nothing)
}

pub(super) fn writes(steps: &[Step]) -> bool {
    steps.iter().any(|step| step.0 != Verb::Read)
}

fn random_steps(verb: Verb, written: &mut i64, rng: &mut StdRng) -> Vec<Step> {
    let mut steps = Vec::new();
    for _ in 0..rng.random_range(1..=4) {
        let (key, writes) = (*written / WRITES_PER_KEY + rng.random_range(0..KEYS), rng.random_ratio(2, 5));
        // Only a read tells which version of a register a write replaces.
        if !writes || (verb == Verb::Write && rng.random_ratio(4, 5)) {
            steps.push(read(key));
        }
        if writes {
            *written += 1;
            steps.push(Step(verb, key, Datum::One(*written)));
        }
    }
    steps
}

/// Random reads of lists and appends to them: the workload that sees most.
#[derive(Default)]
pub(super) struct ListAppend(i64);

impl Pattern for ListAppend {
    const NAME: &str = "list-append";
    const HAS_LISTS: bool = true;

    fn steps(&mut self, rng: &mut StdRng) -> Vec<Step> {
        random_steps(Verb::Append, &mut self.0, rng)
    }

    fn keys(&self) -> i64 {
        self.0 / WRITES_PER_KEY + KEYS
    }
}

/// Random reads and writes of single values.
#[derive(Default)]
pub(super) struct RwRegister(i64);

impl Pattern for RwRegister {
    const NAME: &str = "rw-register";

    fn steps(&mut self, rng: &mut StdRng) -> Vec<Step> {
        random_steps(Verb::Write, &mut self.0, rng)
    }

    fn keys(&self) -> i64 {
        self.0 / WRITES_PER_KEY + KEYS
    }
}

/// Each key is written once, alone; readers of the newest ones have to agree on their order.
#[derive(Default)]
pub(super) struct LongFork(i64);

impl Pattern for LongFork {
    const NAME: &str = "long-fork";

    fn steps(&mut self, rng: &mut StdRng) -> Vec<Step> {
        if rng.random_ratio(1, 3) {
            self.0 += 1;
            return vec![Step(Verb::Write, self.0 - 1, Datum::One(1))];
        }
        let mut steps: Vec<Step> = (self.0 - 3..self.0 + 2).map(read).collect();
        steps.shuffle(rng);
        steps
    }

    fn keys(&self) -> i64 {
        self.0
    }
}

/// Two transactions each look for the row that the other inserts. One of them has to find it.
#[derive(Default)]
pub(super) struct WriteSkew(i64);

impl Pattern for WriteSkew {
    const NAME: &str = "write-skew";

    /// No transaction waits for this lock, so the client may pause while it holds it. Most pairs commit at the same
    /// moment, so that their prepares overlap.
    async fn before_commit(steps: &[Step], table: &Table, client: &mut Client) {
        if let [Step(_, key, _), _] = steps {
            if key / 2 % 4 != 0 {
                table.rendezvous(key / 2, client).await;
            }
            client.maybe_pause().await;
        }
    }

    fn steps(&mut self, rng: &mut StdRng) -> Vec<Step> {
        let own = self.0;
        self.0 += 1;
        let mut steps = vec![read(own ^ 1), Step(Verb::Write, own, Datum::One(1))];
        steps.shuffle(rng);
        steps
    }

    fn keys(&self) -> i64 {
        self.0
    }
}

impl<P: Pattern> Workload for P {
    const NAME: &str = P::NAME;
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        table.create(if P::HAS_LISTS { "text" } else { "bigint" })
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        Action::new(self.steps(rng))
    }

    fn has_written(action: &Action) -> bool {
        writes(&action.steps)
    }

    fn final_reads(&self) -> Vec<Action> {
        (0..self.keys()).step_by(20).map(|first| Action::new((first..first + 20).map(read).collect())).collect()
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        action.statements = perform(&mut action.steps, P::HAS_LISTS, table, client).await?;
        P::before_commit(&action.steps, table, client).await;
        Ok(())
    }

    fn check(history: &[Operation<Action>], model: Model, found: &mut Anomalies) {
        let transactions = history
            .iter()
            .map(|done| done.with(Transaction { steps: &done.what.steps, statements: &done.what.statements }));
        transactions::check(&transactions.collect::<Vec<_>>(), model, found);
    }
}

/// Performs the steps in one transaction, fills in what they read, and returns how they were sent.
pub(super) async fn perform(
    steps: &mut [Step],
    has_lists: bool,
    table: &Table,
    client: &mut Client,
) -> Result<Vec<Statement>, Failure> {
    let (began, only_reads) = (Instant::now(), !writes(steps));
    let joins_reads = steps.len() > 8 || client.rng.random();
    let groups: Vec<&mut [Step]> =
        steps.chunk_by_mut(|one, next| joins_reads && one.0 == Verb::Read && next.0 == Verb::Read).collect();
    let mut statements: Vec<Statement> =
        groups.iter().map(|steps| Statement { steps: steps.len(), after: 0 }).collect();
    // In a pipeline no statement can depend on the result of another, so writes are upserts.
    if client.protocol == Protocol::Pipelined && table.has_indexes && client.rng.random_ratio(3, 4) {
        if client.rng.random() {
            client.begin(only_reads).await?;
        }
        let sql = groups.iter().map(|steps| match write_of(steps, table) {
            Some((key, first, new)) => table.upsert(key, first, &new),
            None => table.query(&keys_of(steps), client),
        });
        let sql = sql.collect();
        for (steps, rows) in groups.into_iter().zip(client.batch(sql).await?).filter(|(steps, _)| !writes(steps)) {
            fill(steps, Table::values(&keys_of(steps), rows)?, has_lists);
        }
        return Ok(statements);
    }
    let has_more = groups.len() > 1;
    let is_read_only = (has_more || client.rng.random_ratio(1, 4)) && client.begin(only_reads).await?;
    for (number, steps) in groups.into_iter().enumerate() {
        // A READ ONLY block may keep its first snapshot at every level.
        if number == 0 || !is_read_only {
            statements[number].after = began.elapsed().as_nanos() as u64;
        }
        if let Some((key, first, new)) = write_of(steps, table) {
            table.write(key, first, &new, client).await?;
            continue;
        }
        fill(steps, table.read(&keys_of(steps), client).await?, has_lists);
        // Later it may hold locks, for which all others would wait.
        if number == 0 && has_more {
            client.maybe_pause().await;
        }
    }
    Ok(statements)
}

/// If the steps of a statement are a write: its key, the value of a new row, and the expression for an existing one.
fn write_of(steps: &[Step], table: &Table) -> Option<(i64, i64, String)> {
    match *steps {
        [Step(Verb::Append, key, Datum::One(value))] => Some((key, value, format!("{table}.v || ' {value}'"))),
        [Step(Verb::Write, key, Datum::One(value))] => Some((key, value, value.to_string())),
        _ => None,
    }
}

fn keys_of(steps: &[Step]) -> Vec<i64> {
    steps.iter().map(|step| step.1).collect()
}

fn fill(reads: &mut [Step], seen: Vec<Vec<i64>>, has_lists: bool) {
    for (step, values) in reads.iter_mut().zip(seen) {
        step.2 = match values[..] {
            [] => Datum::Nothing,
            [value] if !has_lists => Datum::One(value),
            _ => Datum::List(values),
        };
    }
}
