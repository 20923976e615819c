//! Sessions on separate gateways compete for a few keys in a seeded order, while indexes are built and dropped, a
//! column changes its type, and gateways are killed. Each session has one of the isolation levels. With automatic
//! placement, the tables also move.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::executor::block_on;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Session;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::faulty_storage::{Fault, FaultyDatabase, yield_turn};
use super::{run, seeds, session};

/// Enough parents for their indexes to be built online.
const SCHEMA: &str = "CREATE TABLE parent (id int PRIMARY KEY, code bigint);
    INSERT INTO parent SELECT i, i FROM generate_series(0, 520) i;
    CREATE TABLE child (id serial PRIMARY KEY, seat int UNIQUE, owner int REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE,
        friend int REFERENCES parent INITIALLY DEFERRED);
    CREATE INDEX ON child (owner);
    CREATE TABLE ticket (number bigserial)";

const LEVELS: [&str; 4] = ["serializable", "serializable", "repeatable read", "read committed"];

/// Each with the query that finds it.
const VIOLATIONS: [(&str, &str); 3] = [
    ("a lost row", "SELECT count(*) FROM parent WHERE id % 129 > 0 HAVING count(*) <> 516"),
    ("a duplicate", "SELECT seat FROM child GROUP BY 1 HAVING count(owner) > 1"),
    (
        "an orphan",
        "SELECT * FROM child WHERE owner NOT IN (SELECT id FROM parent) OR friend NOT IN (SELECT id FROM parent)",
    ),
];

/// What the clients have been told.
#[derive(Default)]
struct Observed {
    numbers: RefCell<HashSet<i64>>,
    /// Counts the calls of `setval`, each of which sets more than was ever drawn.
    sets: Cell<i64>,
    /// The highest value whose setting was acknowledged.
    floor: Cell<i64>,
    /// The indexes that were built, or with `moves` the tables that were moved online.
    built: Cell<u64>,
    moves: bool,
    violation: RefCell<Option<String>>,
}

impl Observed {
    async fn attempt(&self, session: &mut Session, sql: &str) -> Option<Vec<i64>> {
        match run(session, sql).await {
            Ok(rows) => return Some(rows.iter().filter_map(|row| row[0].as_i64()).collect()),
            Err(error)
                if ["23", "40"].contains(&error.code.class()) || ["42P07", "55006"].contains(&error.code.as_str()) => {}
            Err(error) => drop(self.violation.replace(Some(format!("{sql}: {error:?}")))),
        }
        run(session, "ROLLBACK").await.unwrap();
        None
    }

    async fn draw(&self, session: &mut Session, sql: &str) {
        let floor = self.floor.get();
        for number in self.attempt(session, sql).await.unwrap_or_default() {
            if !self.numbers.borrow_mut().insert(number) {
                self.violation.replace(Some(format!("a number twice: {number}")));
            } else if number <= floor {
                self.violation.replace(Some(format!("an outdated number: {number} after {floor} was set")));
            }
        }
    }

    async fn write(&self, session: &mut Session, rng: &mut StdRng) {
        let [x, y] = [(); 2].map(|()| rng.random_range(0..5) * 129);
        let (seat, fresh) = (rng.random_range(0..3), rng.random::<u32>());
        let child = format!("INSERT INTO child (seat, owner) VALUES ({seat}, {x})");
        let sql = match rng.random_range(0..13) {
            0 => return self.draw(session, "SELECT nextval('ticket_number_seq')").await,
            1 | 2 => {
                return self.draw(session, "INSERT INTO ticket VALUES (DEFAULT), (DEFAULT) RETURNING number").await;
            }
            3 => child,
            4 => format!("{child} ON CONFLICT (seat) DO UPDATE SET owner = excluded.owner, friend = NULL"),
            5 => format!("DELETE FROM parent WHERE id = {x}"),
            6 | 7 => {
                format!("INSERT INTO parent VALUES ({x}, {fresh}) ON CONFLICT (id) DO UPDATE SET code = excluded.code")
            }
            8 => format!("UPDATE parent SET id = {y} WHERE id = {x}"),
            9 => format!("UPDATE child SET seat = {seat} WHERE owner = {x}"),
            10 => format!(
                "BEGIN; UPDATE child SET friend = {x} WHERE seat = {seat}; INSERT INTO parent VALUES ({y}) ON CONFLICT DO NOTHING; COMMIT"
            ),
            // A duplicate for a moment, which a build may or may not meet.
            _ => {
                self.attempt(
                    session,
                    &format!("UPDATE parent SET code = (SELECT code FROM parent WHERE id = {y}) WHERE id = {x}"),
                )
                .await;
                format!("UPDATE parent SET code = {fresh} WHERE id = {y}")
            }
        };
        self.attempt(session, &sql).await;
    }

    async fn move_tables(&self, session: &mut Session, rng: &mut StdRng) {
        self.attempt(session, "CREATE UNIQUE INDEX IF NOT EXISTS by_id ON parent ((-id))").await;
        for table in ["parent", "child", "ticket"] {
            let clause = ["DISTRIBUTE BY HASH", "DISTRIBUTE BY DEFAULT", "DUPLICATE"][rng.random_range(0..3)];
            let has_moved = self.attempt(session, &format!("ALTER TABLE {table} {clause}")).await.is_some();
            self.built.update(|built| built + u64::from(has_moved && table == "parent"));
        }
    }

    async fn run_ddl(&self, session: &mut Session, rng: &mut StdRng) {
        for build in session.index_builds().await.unwrap() {
            // A collision is as good an end as any.
            drop(session.resume_build(build).await);
        }
        if self.moves {
            return self.move_tables(session, rng).await;
        }
        let kind = ["", "UNIQUE", "UNIQUE"][rng.random_range(0..3)];
        if self.attempt(session, &format!("CREATE {kind} INDEX by_code ON parent (code)")).await.is_some() {
            self.built.update(|built| built + 1);
        }
        let ty = ["bigint", "numeric(12)"][rng.random_range(0..2)];
        self.attempt(session, &format!("ALTER TABLE parent ALTER code TYPE {ty}")).await;
        self.sets.update(|sets| sets + 1);
        let value = self.sets.get() << 32;
        if self.attempt(session, &format!("SELECT setval('ticket_number_seq', {value})")).await.is_some() {
            self.floor.set(value);
        }
        // Long enough to be judged.
        for _ in 0..20 {
            yield_turn().await;
        }
        self.attempt(session, "DROP INDEX IF EXISTS by_code").await;
    }
}

async fn check_invariants(session: &mut Session) -> Result<(), String> {
    for (wrong, query) in VIOLATIONS {
        if let Some(row) = run(session, query).await.unwrap().first() {
            return Err(format!("{wrong}: {row:?}"));
        }
    }
    let wrong =
        session.verify_indexes(&drop).await.unwrap().into_iter().find(|report| report.missing + report.surplus > 0);
    wrong.map_or(Ok(()), |report| Err(format!("a wrong entry: {report:?}")))
}

/// How many indexes were built, or what went wrong.
fn simulate(seed: u64, fault: Option<Fault>, moves: bool) -> Result<u64, String> {
    let (memory, observed, mut rng) =
        (MemoryDatabase::new(), &Observed { moves, ..Observed::default() }, StdRng::seed_from_u64(seed));
    memory.set_auto_placement(moves);
    let mut observer = session(memory.clone());
    block_on(run(&mut observer, SCHEMA)).unwrap();
    let start = |number: usize, rng: &mut StdRng| {
        let mut session = session(FaultyDatabase { memory: memory.another_gateway(), fault, commits: Arc::default() });
        let mut rng = StdRng::from_rng(rng);
        Box::pin(async move {
            let level = LEVELS[rng.random_range(0..LEVELS.len())];
            observed.attempt(&mut session, &format!("SET default_transaction_isolation = '{level}'")).await;
            while observed.violation.borrow().is_none() {
                if number == 0 {
                    observed.run_ddl(&mut session, &mut rng).await
                } else {
                    observed.write(&mut session, &mut rng).await
                }
            }
        })
    };
    let mut clients: Vec<_> = (0..5).map(|number| start(number, &mut rng)).collect();
    for step in 1..=3000 {
        let number = rng.random_range(0..clients.len());
        if rng.random_ratio(1, 300) {
            clients[number] = start(number, &mut rng);
        }
        clients[number].as_mut().now_or_never();
        observed.violation.take().map_or(Ok(()), Err)?;
        if step % 50 == 0 {
            block_on(check_invariants(&mut observer))?;
        }
    }
    Ok(observed.built.get())
}

#[test]
fn constraints_sequences_and_indexes_stay_correct_under_races() {
    let built: u64 =
        seeds(30).map(|seed| simulate(seed, None, false).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"))).sum();
    assert!(built >= seeds(30).count() as u64, "{built} indexes were built: that proves little");
}

#[test]
fn tables_move_without_losing_a_row_or_an_entry() {
    let moved: u64 =
        seeds(8).map(|seed| simulate(seed, None, true).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"))).sum();
    assert!(moved >= seeds(8).count() as u64, "{moved} tables were moved: that proves little");
    assert!((0..100).any(|seed| simulate(seed, Some(Fault::TablesAreNotCompared), true).is_err()));
}

/// The gateway is killed after each number of steps in turn, until one attempt gets to its end.
#[test]
fn a_killed_change_of_an_index_placement_is_resumed_beside_writers() {
    let memory = MemoryDatabase::new();
    let mut resumer = session(memory.clone());
    let schema = "CREATE TABLE t (id int PRIMARY KEY, a int, b int); CREATE UNIQUE INDEX ab ON t (a, b);
        INSERT INTO t SELECT i, i % 9, i FROM generate_series(1, 600) i";
    block_on(run(&mut resumer, schema)).unwrap();
    let is_placed = |resumer: &mut Session| {
        block_on(run(resumer, "SELECT 1 FROM pg_description WHERE objoid = 'ab'::regclass")).unwrap().len() == 1
    };
    let mut resumed = 0;
    for steps in 1.. {
        let was_placed = is_placed(&mut resumer);
        let sql = format!("ALTER INDEX ab DISTRIBUTE BY {}", if was_placed { "DEFAULT" } else { "HASH (a)" });
        let mut owner =
            session(FaultyDatabase { memory: memory.another_gateway(), fault: None, commits: Arc::default() });
        let mut change = Box::pin(run(&mut owner, &sql));
        let ended = (0..steps).find_map(|_| change.as_mut().now_or_never());
        drop(change);
        drop(owner);

        for write in [
            format!("UPDATE t SET a = a + 1 WHERE id = {steps}"),
            format!("DELETE FROM t WHERE id = 600 - {steps}"),
            format!("INSERT INTO t VALUES (-{steps}, 0, -{steps})"),
        ] {
            block_on(run(&mut resumer, &write)).unwrap();
        }
        let duplicate = block_on(run(&mut resumer, "INSERT INTO t VALUES (0, 300 % 9, 300)")).unwrap_err();
        assert_eq!(duplicate.code.as_str(), "23505", "after {steps} steps");
        for build in block_on(resumer.index_builds()).unwrap() {
            assert!(block_on(resumer.resume_build(build)).unwrap());
            assert_ne!(is_placed(&mut resumer), was_placed, "after {steps} steps");
            resumed += 1;
        }
        let reports = block_on(resumer.verify_indexes(&drop)).unwrap();
        let found = Vec::from_iter(reports.iter().map(|report| (report.entries, report.missing, report.surplus)));
        assert_eq!(found, [(600, 0, 0)], "after {steps} steps");
        if let Some(result) = ended {
            result.unwrap();
            break;
        }
    }
    assert!(resumed >= 5, "{resumed} changes were resumed: that proves little");
}

#[test]
fn asking_for_the_old_distribution_cancels_a_move_that_has_lost_its_session() {
    let memory = MemoryDatabase::new();
    let mut other = session(memory.clone());
    let schema = "CREATE TABLE t (id int PRIMARY KEY, a int UNIQUE) DISTRIBUTE BY HOME (1);
        INSERT INTO t SELECT i, i FROM generate_series(1, 900) i";
    block_on(run(&mut other, schema)).unwrap();
    let mut owner = session(FaultyDatabase { memory: memory.another_gateway(), fault: None, commits: Arc::default() });
    let mut moving = Box::pin(run(&mut owner, "ALTER TABLE t DISTRIBUTE BY HASH"));
    while block_on(other.index_builds()).unwrap().is_empty() {
        assert!(moving.as_mut().now_or_never().is_none(), "the move is seen before it ends");
    }
    drop(moving);
    drop(owner);

    let refused = block_on(run(&mut other, "ALTER TABLE t DISTRIBUTE BY HOME (2)")).unwrap_err();
    assert_eq!(refused.code.as_str(), "55006");
    for sql in ["ALTER TABLE t DISTRIBUTE BY HOME (1)", "ALTER TABLE t ADD b int", "DELETE FROM t WHERE id = 1"] {
        block_on(run(&mut other, sql)).unwrap();
    }
    for build in block_on(other.index_builds()).unwrap() {
        assert_eq!(block_on(other.resume_build(build)).unwrap_err().code.as_str(), "55000");
    }
    assert_eq!(block_on(other.index_builds()).unwrap(), []);
    let at_home = "SELECT FROM quorate_tables WHERE tablename = 't' AND distribution LIKE 'HOME%'";
    assert_eq!(block_on(run(&mut other, at_home)).unwrap().len(), 1);

    block_on(run(&mut other, "ANALYZE t")).unwrap();
    let fractions = std::sync::Mutex::new(Vec::new());
    let reports = block_on(other.verify_indexes(&|fraction| fractions.lock().unwrap().push(fraction))).unwrap();
    assert_eq!((reports[0].entries, reports[0].missing, reports[0].surplus), (899, 0, 0));
    let fractions = fractions.into_inner().unwrap();
    assert!(fractions.is_sorted() && fractions[0] <= 0.6 && fractions[fractions.len() - 1] > 0.9, "{fractions:?}");
}

#[test]
fn every_injected_fault_is_found() {
    for (fault, shows_as) in [
        (Fault::TakenKeysAreOverwritten, "a duplicate"),
        (Fault::ParentsAreNotValidated, "an orphan"),
        (Fault::ChildrenAreNotValidated, "an orphan"),
        (Fault::TablesAreNotCompared, "a wrong entry"),
        (Fault::BuilderDoesNotLock, "a wrong entry"),
        (Fault::EntriesOfOthersAreRemoved, "a wrong entry"),
        (Fault::CountersAreNotLocked, "a number twice"),
        (Fault::EpochsAreNotCompared, "an outdated number"),
        (Fault::ConstraintsReadAsClientsDo, "an orphan"),
    ] {
        let found =
            (0..300).any(|seed| simulate(seed, Some(fault), false).is_err_and(|wrong| wrong.starts_with(shows_as)));
        assert!(found, "{fault:?} never showed as {shows_as}");
    }
}

#[test]
fn a_resuming_builder_stops_if_another_builder_is_active() {
    let memory = MemoryDatabase::new();
    let mut resumer = session(memory.clone());
    let rows = (1..=900).map(|id| format!("({id})")).collect::<Vec<_>>().join(", ");
    block_on(run(&mut resumer, &format!("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES {rows}"))).unwrap();

    let mut owner = session(FaultyDatabase { memory: memory.another_gateway(), fault: None, commits: Arc::default() });
    let mut building = Box::pin(run(&mut owner, "CREATE INDEX ON t ((-id))"));
    let mut seen = Vec::new();
    while seen.len() < 2 {
        assert!(building.as_mut().now_or_never().is_none(), "it reports before it ends");
        seen.extend(block_on(resumer.index_builds()).unwrap());
        seen.dedup();
    }
    drop(building);
    let ended: Vec<bool> = seen.into_iter().map(|build| block_on(resumer.resume_build(build)).unwrap()).collect();
    assert_eq!(ended, [false, true]);
    let reports = block_on(resumer.verify_indexes(&drop)).unwrap();
    assert_eq!((reports[0].entries, reports[0].missing), (900, 0));
}
