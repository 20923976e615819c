//! Concurrent DDL histories: sessions at separate gateways run transaction blocks, interleaved in a seeded order.
//! Every catalog that they commit is checked.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use futures::executor::block_on;
use quorate_sql::catalog::{Catalog, Object};
use quorate_sql::memory::{DdlFault, MemoryDatabase};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::faulty_storage::yield_turn;
use super::{run, seeds, session};

const LEVELS: [&str; 3] = ["serializable", "repeatable read", "read committed"];
const CLIENTS: usize = 4;

/// A statement on a few names that all end with `suffix`. A column that it adds is never dropped.
fn random_statement(suffix: &str, rng: &mut StdRng) -> String {
    let [s, other] = [(); 2].map(|()| format!("s{}{suffix}", rng.random_range(0..2)));
    let [name, to] = [(); 2].map(|()| format!("t{}{suffix}", rng.random_range(0..3)));
    let [t, u] = [&name, &to].map(|name| format!("{}.{name}", if rng.random() { "public" } else { &s }));
    match rng.random_range(0..24) {
        0 | 1 => format!("CREATE SCHEMA IF NOT EXISTS {s}"),
        2 => format!("DROP SCHEMA IF EXISTS {s} CASCADE"),
        3 => format!("ALTER SCHEMA {s} RENAME TO {other}"),
        4..7 => format!("CREATE TABLE IF NOT EXISTS {t} (id serial PRIMARY KEY, v int)"),
        7 | 8 => format!("CREATE TABLE {t} (id int PRIMARY KEY, v int REFERENCES {u})"),
        9 | 10 => format!("DROP TABLE IF EXISTS {t} CASCADE"),
        11..14 => format!("ALTER TABLE IF EXISTS {t} ADD c{} int", rng.random::<u32>()),
        14 => format!("ALTER TABLE IF EXISTS {t} ADD FOREIGN KEY (v) REFERENCES {u}"),
        15 => format!("ALTER TABLE IF EXISTS {t} RENAME TO {to}"),
        16 => format!("ALTER TABLE IF EXISTS {t} SET SCHEMA {other}"),
        17 => format!("CREATE INDEX {to} ON {t} (v)"),
        18 => format!("TRUNCATE {t} CASCADE"),
        19 => format!("CREATE SEQUENCE IF NOT EXISTS q{suffix}"),
        20 => format!("ALTER TABLE IF EXISTS {t} ALTER v SET DEFAULT nextval('q{suffix}')"),
        21 => format!("DROP SEQUENCE IF EXISTS q{suffix} CASCADE"),
        22 => format!("ALTER SEQUENCE IF EXISTS q{suffix} OWNED BY {t}.v"),
        _ => format!("ANALYZE {t}"),
    }
}

/// Checks one catalog for duplicate names and dangling dependencies.
fn check_catalog(catalog: &Catalog) -> Result<(), String> {
    let mut names = BTreeSet::new();
    let indexes = catalog.indexes().map(|(table, index)| (Some(table.schema.id), index.name.clone()));
    let objects = catalog.objects().map(|object| (object.schema().map(|schema| schema.id), object.name().to_owned()));
    if let Some(name) = objects.chain(indexes).find(|name| !names.insert(name.clone())) {
        return Err(format!("a duplicate name: {name:?}"));
    }
    for object in catalog.objects() {
        let has_schema =
            object.schema().is_none_or(|own| catalog.schema_by_id(own.id).is_some_and(|found| found.name == own.name));
        let has_others = match object {
            Object::Table(table) => {
                let mut defaults = table.columns.iter().filter(|column| column.default.is_some());
                table.foreign_keys.iter().all(|key| catalog.link(table.id, key.id).is_ok())
                    && table.references.iter().all(|key| catalog.link(key.child, key.foreign_key).is_ok())
                    && defaults.all(|column| catalog.sequences().any(|sequence| column.uses_sequence(sequence)))
            }
            Object::Sequence(sequence) => sequence.owner.is_none_or(|(table, _)| {
                catalog.table_by_id(table).is_some_and(|table| table.schema == sequence.schema)
            }),
            _ => true,
        };
        if !has_schema || !has_others {
            return Err(format!("a dangling dependency: {object:?}"));
        }
    }
    Ok(())
}

/// Checks each committed catalog, and each step from one to the next.
fn check_history(memory: &MemoryDatabase) -> Result<(), String> {
    let (mut gone, mut stored) = (BTreeSet::new(), BTreeMap::new());
    let storage_ids = |catalog: &Catalog| -> BTreeSet<u32> {
        let indexes = catalog.tables().flat_map(|table| &table.indexes).map(|index| index.storage_id);
        catalog.tables().map(|table| table.storage_id).chain(indexes).collect()
    };
    for pair in memory.catalog_history().windows(2) {
        let (before, after) = (&pair[0], &pair[1]);
        check_catalog(after)?;
        for (old, new) in before.tables().filter_map(|old| Some((old, after.table_by_id(old.id)?))) {
            if old.columns.iter().any(|column| new.column(&column.name).is_none()) {
                return Err(format!("a lost update: {old:?} became {new:?}"));
            }
            if before.has_unique_name(old.id) && !after.has_unique_name(old.id) && old.version == new.version {
                return Err(format!("an unannounced namesake: {}", old.name));
            }
        }
        let (old_ids, new_ids) = (storage_ids(before), storage_ids(after));
        if !new_ids.is_disjoint(&gone) || after.releases_storage(before) == old_ids.is_subset(&new_ids) {
            return Err(format!("a wrong storage id: {old_ids:?} became {new_ids:?}"));
        }
        gone.extend(old_ids.difference(&new_ids));
        // A gateway sees only the rows that the commit reports as changed.
        stored.extend(after.changed_since(before).map(|id| (id, after.descriptor(id))));
        let reloaded = Catalog::new(0, stored.values().flatten().cloned());
        let content = |catalog: &Catalog| {
            let rows =
                catalog.objects().map(|object| (catalog.descriptor(object.id()), catalog.dependents(object.id())));
            Vec::from_iter(rows)
        };
        if content(&reloaded) != content(after) {
            return Err(format!("a missed change: {:?} was read as {:?}", content(after), content(&reloaded)));
        }
    }
    Ok(())
}

#[derive(Default)]
struct Tally {
    commits: Cell<u64>,
    /// The statements that failed with 40001 or 40P01.
    conflicts: RefCell<Vec<String>>,
    internal_error: RefCell<Option<String>>,
}

/// With `is_contended`, all clients use the same names.
fn simulate(seed: u64, is_contended: bool, fault: Option<DdlFault>) -> Result<Tally, String> {
    let (memory, tally, mut rng) = (MemoryDatabase::new(), Tally::default(), StdRng::seed_from_u64(seed));
    fault.into_iter().for_each(|fault| memory.inject(fault));
    let start = |number: usize, rng: &mut StdRng| {
        let (mut session, mut rng, tally) = (session(memory.another_gateway()), StdRng::from_rng(rng), &tally);
        let suffix = if is_contended { String::new() } else { format!("_{number}") };
        Box::pin(async move {
            loop {
                let mut block = vec![format!("BEGIN ISOLATION LEVEL {}", LEVELS[rng.random_range(0..LEVELS.len())])];
                for _ in 0..rng.random_range(1..5) {
                    block.push(format!("SAVEPOINT s; {}", random_statement(&suffix, &mut rng)));
                    block.extend(rng.random_ratio(1, 8).then(|| "ROLLBACK TO s".to_owned()));
                }
                for sql in block.into_iter().chain(["COMMIT".to_owned()]) {
                    yield_turn().await;
                    match run(&mut session, &sql).await {
                        Ok(_) => tally.commits.update(|commits| commits + u64::from(sql == "COMMIT")),
                        Err(error) if error.code.class() == "40" => {
                            tally.conflicts.borrow_mut().push(format!("{sql}: {error:?}"));
                            break;
                        }
                        Err(error) if error.code.class() == "XX" => {
                            tally.internal_error.replace(Some(format!("{sql}: {error:?}")));
                            break;
                        }
                        Err(_) => drop(run(&mut session, "ROLLBACK TO s").await.unwrap()),
                    }
                }
                run(&mut session, "ROLLBACK").await.unwrap();
            }
        })
    };
    let mut clients: Vec<_> = (0..CLIENTS).map(|number| start(number, &mut rng)).collect();
    let mut checked = 0;
    for _ in 0..500 {
        let number = rng.random_range(0..CLIENTS);
        if rng.random_ratio(1, 200) {
            clients[number] = start(number, &mut rng);
        }
        clients[number].as_mut().now_or_never();
        // At once, because statements may rely on a consistent catalog.
        let history = memory.catalog_history();
        history[checked..].iter().try_for_each(|catalog| check_catalog(catalog))?;
        checked = history.len();
        tally.internal_error.take().map_or(Ok(()), Err)?;
    }
    drop(clients);
    check_history(&memory).map(|()| tally)
}

#[test]
fn ddl_on_the_same_names_keeps_the_catalog_consistent_with_and_without_locks() {
    for fault in [None, Some(DdlFault::LocksAreLost)] {
        let (mut commits, mut conflicts) = (0, 0);
        for seed in seeds(30) {
            let tally = simulate(seed, true, fault).unwrap_or_else(|wrong| panic!("seed {seed}, {fault:?}: {wrong}"));
            commits += tally.commits.get();
            conflicts += tally.conflicts.take().len() as u64;
        }
        assert!(conflicts > 0 && commits > conflicts, "{commits} commits and {conflicts} conflicts prove little");
    }
}

#[test]
fn ddl_on_unrelated_objects_never_conflicts() {
    for seed in seeds(10) {
        let tally = simulate(seed, false, None).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
        assert_eq!(tally.conflicts.take(), [""; 0], "seed {seed}");
        assert!(tally.commits.get() > 50, "seed {seed}: {} commits", tally.commits.get());
    }
}

#[test]
fn every_missing_safeguard_of_ddl_is_found() {
    for (fault, shows_as) in [
        (DdlFault::ConflictsAreIgnored, "a duplicate name"),
        (DdlFault::ConflictsAreIgnored, "a dangling dependency"),
        (DdlFault::ConflictsAreIgnored, "a lost update"),
        (DdlFault::ShadowedTablesAreNotRenewed, "an unannounced namesake"),
    ] {
        let shows = |seed| simulate(seed, true, Some(fault)).is_err_and(|wrong| wrong.starts_with(shows_as));
        assert!((0..300).any(shows), "{fault:?} never showed as {shows_as}");
    }
}

#[test]
fn a_stale_gateway_finds_a_table_in_a_new_schema_of_its_user() {
    let memory = MemoryDatabase::new();
    let mut changes = session(memory.clone());
    block_on(run(&mut changes, "CREATE TABLE t (v int); INSERT INTO t VALUES (1)")).unwrap();
    let mut stale = session(memory.another_gateway());
    let mut read = || block_on(run(&mut stale, "SELECT v FROM t")).unwrap()[0][0].as_i64();
    // The second time, the table has a namesake already.
    for (change, expected) in [
        ("CREATE SCHEMA ann; CREATE TABLE ann.t (v int); INSERT INTO ann.t VALUES (2)", 2),
        ("ALTER SCHEMA ann RENAME TO bob", 1),
        ("CREATE SCHEMA ann; CREATE TABLE ann.t (v int); INSERT INTO ann.t VALUES (3)", 3),
    ] {
        block_on(run(&mut changes, change)).unwrap();
        assert_eq!(read(), Some(expected), "{change}");
    }
}

#[test]
fn overlapping_ddl_conflicts_below_feature_level_3() {
    let memory = MemoryDatabase::new();
    memory.set_feature_level(2);
    let (mut first, mut second) = (session(memory.clone()), session(memory.another_gateway()));
    block_on(run(&mut first, "BEGIN; CREATE TABLE a (v int)")).unwrap();
    block_on(run(&mut second, "CREATE TABLE b (v int)")).unwrap();
    assert!(block_on(run(&mut first, "COMMIT")).unwrap_err().is_retryable());
}

#[test]
fn an_endless_index_function_is_reported_and_does_not_stop_a_repair() {
    let mut session = session(MemoryDatabase::new());
    let function =
        |body| format!("CREATE OR REPLACE FUNCTION f(a int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS '{body}'");
    let tables =
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); CREATE INDEX endless ON t (f(id))";
    let sql = [function("BEGIN RETURN a; END"), tables.to_owned(), function("BEGIN LOOP END LOOP; END")].join(";");
    block_on(run(&mut session, &sql)).unwrap();
    let notes = block_on(session.repair_after_loss(&|_| true)).unwrap();
    let is_named = |note: &String| note.contains("Index \"endless\"") && note.contains("f() did not return within");
    assert!(matches!(&notes[..], [note] if is_named(note)), "{notes:?}");
}

#[test]
fn a_repair_advises_refreshing_materialized_views() {
    let mut session = session(MemoryDatabase::new());
    block_on(run(&mut session, "CREATE MATERIALIZED VIEW kept AS SELECT 1; CREATE VIEW plain AS SELECT 1")).unwrap();
    let notes = block_on(session.repair_after_loss(&|_| true)).unwrap();
    assert_eq!(notes, ["materialized view kept may lack rows: run REFRESH MATERIALIZED VIEW"]);
}
