//! Changes of who votes.

use std::collections::BTreeMap;

use quorate_raft::Member;

use crate::support::{Grid, SET, element, eventually};

fn first(instances: u32) -> BTreeMap<u64, Member> {
    (1..=instances).map(|instance| (element(1, instance), Member { instance })).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_voter_is_dropped_while_one_that_stays_lacks_a_commit() {
    let mut grid = Grid::start(5).await;
    for instance in 1..=5 {
        grid.start_element(instance, SET, element(1, instance)).await;
    }
    grid.group(1, SET).initialize(first(5)).await.unwrap();
    grid.agreed(SET).await;
    grid.kill(3).await;
    grid.propose(SET, 1).await;
    grid.move_leader(SET, 1).await;
    assert!(!grid.group(1, SET).approach(&first(3), true).await.unwrap());
    assert!(grid.group(1, SET).counts_on(element(1, 5)));
    grid.restart(3, &[(SET, element(1, 3))]).await;
    eventually("three are left", async || {
        grid.group(grid.leader(SET).await.0, SET).approach(&first(3), true).await.ok()?.then_some(())
    })
    .await;
    grid.stop().await;
}
