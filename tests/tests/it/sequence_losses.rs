//! Sequences repeat no value after their counters' replica set is evicted or revived, or are named to the operator.

use quorate_proto::admin::{DbDistributeReply, Loss};
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

use crate::distribution::await_map;
use crate::lost_replica_sets::last_resort_command;

/// Sequences of every kind, with their counters at home.
const SCHEMA: &str = "CREATE SCHEMA shop; CREATE TABLE shop.invoice (id serial PRIMARY KEY); \
    CREATE TABLE countdown (id bigint GENERATED ALWAYS AS IDENTITY (INCREMENT -1)); \
    CREATE SEQUENCE cached CACHE 2000000; CREATE SEQUENCE small AS smallint; CREATE SEQUENCE odd INCREMENT 2; \
    CREATE SEQUENCE raised; CREATE SEQUENCE lowered AS int; CREATE SEQUENCE restarted";

/// Draws values in one statement, and returns the last.
async fn next_values(session: &mut Session, sequence: &str, count: u32) -> i64 {
    let values = format!("SELECT count(nextval('{sequence}')) FROM generate_series(1, {count})");
    session.batch(&values).await.unwrap();
    session.number(&format!("SELECT currval('{sequence}')")).await.unwrap()
}

/// A number of values that exceeds the largest block. For `small` it exceeds the first bound too.
fn count_exceeding_cached_range(sequence: &str) -> u32 {
    if sequence == "small" { 2500 } else { 17_000 }
}

/// The loss that an eviction or revival would cause.
pub(super) async fn dry_run(grid: &Grid, command: &str) -> anyhow::Result<Loss> {
    let words = command.split(' ').filter(|word| *word != "-apply");
    let printed =
        grid.admin().run(&Vec::from_iter(["--json"].into_iter().chain(words).chain(["-dryRun"]))).await.done()?;
    serde_json::from_str::<DbDistributeReply>(&printed)?.loss.ok_or_else(|| anyhow::anyhow!("no loss in {printed}"))
}

/// Waits until the command would leave no sequence without a bound.
pub(super) async fn await_bounds(grid: &Grid, command: &str) {
    eventually("every sequence has a bound", SETTLE, async || {
        let loss = dry_run(grid, command).await?;
        anyhow::ensure!(loss.unbounded_sequences.is_empty() && loss.sequences_message.is_empty(), "{loss:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sequence_repeats_a_value_after_its_home_is_evicted_with_a_set_that_was_down() {
    let options = Options { instances: 4, managers: Some(1), dedicated: true, k: 1, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    let (home, second, third) = (grid.leader(1).await, grid.leader(2).await, grid.leader(3).await);
    grid.session(second).batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    let mut session = grid.session(second);
    let changes = "SELECT setval('raised', 5000000000), setval('lowered', 2147483647), setval('lowered', 70000); \
        ALTER SEQUENCE restarted RESTART 9000000; CREATE SEQUENCE unused; CREATE SEQUENCE narrowed; \
        INSERT INTO shop.invoice DEFAULT VALUES";
    for sql in [SCHEMA, changes] {
        session.batch(sql).await.unwrap();
    }
    let eviction = format!("dbDistribute demo -evict localhost.instance{home} -evict localhost.instance{third}");
    await_bounds(&grid, &eviction).await;
    session.batch("ALTER SEQUENCE narrowed MAXVALUE 999999 CYCLE").await.unwrap();
    next_values(&mut session, "narrowed", 100).await;
    assert_eq!(dry_run(&grid, &eviction).await.unwrap().unbounded_sequences, ["public.narrowed"]);

    // `small` passes its bound, and cannot wait for the set that is down.
    grid.kill(third);
    let mut last = vec![("raised", 5_000_000_000), ("lowered", 70_000), ("unused", 0)];
    for sequence in ["shop.invoice_id_seq", "countdown_id_seq", "cached", "small", "odd", "restarted"] {
        last.push((sequence, next_values(&mut session, sequence, count_exceeding_cached_range(sequence)).await));
    }
    grid.lose(home);
    grid.lose(third);
    eventually("the eviction is accepted", SETTLE, async || {
        grid.admin().run(&Vec::from_iter(eviction.split(' ').chain(["-apply", "-yes", "-nowait"]))).await.done()
    })
    .await;
    let notes = await_map(&grid, "it is recovered", |reply| reply.goal == 0).await.notes;
    for (sequence, last) in last {
        let next = next_values(&mut session, sequence, 1).await;
        assert!(next.abs() > last.abs() && next.abs() < last.abs() + 20_000_000, "{sequence}: {next} after {last}");
        assert!(sequence != "odd" || next % 2 == 1, "{next} is even");
    }
    assert!(matches!(&notes[..], [note] if note.ends_with("gave out: public.narrowed")), "{notes:?}");
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn no_sequence_repeats_a_value_after_a_revival_from_a_copy_that_lags() {
        let options =
            Options { instances: 7, managers: Some(1), dedicated: true, replica_sets: 2, ..Options::default() };
        let mut grid = Grid::start_with(options).await;
        let entries = await_map(&grid, "it is shown", |_| true).await.map;
        let of_home = entries.iter().filter(|entry| entry.replica_set == 1);
        let home = Vec::from_iter(of_home.map(|entry| entry.instance["instance".len()..].parse::<usize>().unwrap()));
        let gateway = grid.leader(2).await;
        grid.session(gateway).batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
        let mut session = grid.session(gateway);
        session.batch(SCHEMA).await.unwrap();
        next_values(&mut session, "small", 1).await;

        grid.kill(home[0]);
        session.batch("SELECT setval('raised', 5000000000)").await.unwrap();
        let mut last = vec![("raised", 5_000_000_000)];
        for sequence in ["shop.invoice_id_seq", "small"] {
            last.push((sequence, next_values(&mut session, sequence, count_exceeding_cached_range(sequence)).await));
        }
        home[1..].iter().for_each(|number| grid.lose(*number));
        grid.restart(home[0]);
        eventually("a revival is advised", SETTLE, async || {
            anyhow::ensure!(last_resort_command(&grid).await == "dbRevive demo");
            grid.admin().run(&["dbRevive", "demo", "-yes", "-nowait"]).await.done()
        })
        .await;
        await_map(&grid, "it is recovered", |reply| reply.goal == 0).await;
        for (sequence, last) in last {
            let next = next_values(&mut session, sequence, 1).await;
            assert!(next > last, "{sequence}: {next} after {last}");
        }
    }
}
