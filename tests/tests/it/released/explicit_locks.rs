//! A gateway notices lost explicit locks also at feature level 4, and with a leader of release 0.4.

use quorate_tests::grid::{Grid, Options};
use quorate_tests::released::Released;

use super::restart_with_binary;
use crate::explicit_locks::{SCHEMA, all_must_commit, all_must_have_lost_their_locks, open_holders};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn leaders_of_release_0_4_keep_and_check_the_explicit_locks_of_a_newer_gateway() {
    let released = Released::unpack("1ce2ff3");
    let options = Options { program: Some(released.server()), replica_sets: 2, ..Options::slow_elections() };
    let mut grid = Grid::start_with(options).await;
    grid.session(1).batch(SCHEMA).await.unwrap();
    restart_with_binary(&mut grid, 2, None).await;

    let holders = open_holders(&grid, 2).await;
    for leader in [2, 1] {
        grid.admin().must(&format!("dbSwitch demo localhost.instance{leader}")).await;
    }
    all_must_commit(holders).await;

    grid.session(2).batch("DELETE FROM t WHERE id > 99").await.unwrap();
    let holders = open_holders(&grid, 2).await;
    grid.kill(1);
    all_must_have_lost_their_locks(holders).await;
    grid.restart(1);
    grid.settled().await;
    grid.finish().await;
}
