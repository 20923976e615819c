//! READ COMMITTED blocks that are open while their replica set gets another leader.

use bytes::Bytes;
use futures::SinkExt as _;
use quorate_tests::grid::{Grid, Options, SETTLE};

use crate::isolation_levels::await_lock_wait;

async fn start() -> Grid {
    let config = "transaction_memory = '1MiB'".to_owned();
    let grid = Grid::start_with(Options { replica_sets: 1, config, ..Options::default() }).await;
    let schema = "ALTER DATABASE demo SET default_transaction_isolation = 'read committed';
        CREATE TABLE p (id int PRIMARY KEY, n int); INSERT INTO p SELECT generate_series(1, 5), 0;
        CREATE TABLE c (p int REFERENCES p ON DELETE CASCADE); INSERT INTO c VALUES (2); CREATE TABLE bulk (t text)";
    grid.session(1).batch(schema).await.unwrap();
    grid
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_move_and_a_drain_keep_all_locks_and_fail_no_transaction() {
    let mut grid = start().await;
    let leader = grid.leader(1).await;
    let (gateway, next) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let (mut holder, mut waiter, mut loader) = (grid.session(gateway), grid.session(gateway), grid.session(gateway));
    let waiter_id = waiter.number("SELECT pg_backend_pid()").await.unwrap();
    // The last two rely on their locks, which no validation could replace.
    let locks = "BEGIN; UPDATE p SET n = n + 1 WHERE id = 1; DELETE FROM p WHERE id = 2; \
        SELECT FROM p WHERE id = 3 FOR KEY SHARE";
    holder.batch(locks).await.unwrap();
    let operator = async {
        await_lock_wait(&grid, waiter_id).await;
        grid.admin().must(&format!("dbSwitch demo localhost.instance{next}")).await;
        let copy = loader.client().await.unwrap().copy_in::<_, Bytes>("COPY bulk FROM STDIN").await.unwrap();
        let (mut copy, row) = (std::pin::pin!(copy), Bytes::from("x".repeat(100_000) + "\n"));
        let rows = async {
            for _ in 0..30 {
                copy.send(row.clone()).await.unwrap();
            }
            assert_eq!(copy.finish().await.unwrap(), 30);
        };
        let stop = format!("instanceStop localhost.instance{next} -drain -wait");
        let admin = grid.admin_at(gateway);
        tokio::join!(rows, admin.must(&stop));
        holder.batch("INSERT INTO c VALUES (3); COMMIT").await.unwrap();
    };
    tokio::join!(waiter.batch("UPDATE p SET n = n + 10 WHERE id = 1"), operator).0.unwrap();
    let state = "SELECT concat((SELECT sum(n) FROM p), ' ', (SELECT sum(p) FROM c))";
    assert_eq!(holder.value(state).await.unwrap(), "11 3");
    assert!(grid.instance(next).await_exit(SETTLE).await.success());
    grid.restart(next);
    grid.settled().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_whose_implicit_locks_died_with_their_leader_commits_if_its_rows_are_unchanged() {
    let mut grid = start().await;
    let leader = grid.leader(1).await;
    let (mut holder, mut overtaken) = (grid.session(leader % 3 + 1), grid.session(leader % 3 + 1));
    holder.batch("BEGIN; UPDATE p SET n = 1 WHERE id = 1; INSERT INTO c VALUES (4)").await.unwrap();
    overtaken.batch("BEGIN; INSERT INTO c VALUES (2)").await.unwrap();
    grid.kill(leader);
    holder.batch("UPDATE p SET n = 2 WHERE id = 5; COMMIT").await.unwrap();
    holder.batch("DELETE FROM p WHERE id = 2").await.unwrap();
    assert_eq!(overtaken.refused("COMMIT").await, "40001");
    assert_eq!(holder.number("SELECT sum(n) FROM p").await.unwrap(), 3);
    grid.restart(leader);
    grid.settled().await;
    grid.finish().await;
}
