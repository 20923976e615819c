//! Crashes of the gateway or the participants at each step of a commit over several replica sets. The transaction must
//! soon be committed everywhere or nowhere, as the prepare records decide, and never contradict the client's outcome.

use std::time::{Duration, Instant};

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::sql::Failure;
use quorate_tests::wait::{Stalls, eventually};
use quorate_torture::history::Outcome;

const ROWS: i64 = 30;
/// In-doubt patience is 500 ms, a failover less than 2 s. Unoptimized instances on a crowded machine can miss their
/// heartbeats, and so cause further failovers.
const DECIDED_WITHIN: Duration = Duration::from_secs(if cfg!(debug_assertions) { 8 } else { 4 });

/// A grid with a table whose rows lie in all sets, so that one UPDATE prepares everywhere.
async fn grid_with_rows() -> Grid {
    with_rows(Grid::start().await).await
}

async fn with_rows(grid: Grid) -> Grid {
    let mut session = grid.session(1);
    session
        .batch("CREATE TABLE spread (id bigint PRIMARY KEY, v bigint NOT NULL) DISTRIBUTE BY HASH (id)")
        .await
        .unwrap();
    session.batch(&format!("INSERT INTO spread SELECT i, 0 FROM generate_series(1, {ROWS}) AS g(i)")).await.unwrap();
    grid
}

/// Crashes an instance at a failpoint while a transaction commits through the gateway `through`. Returns the rows'
/// counters before and after, and the client's outcome.
async fn crash(grid: &mut Grid, victim: usize, through: usize, failpoint: &str) -> (i64, i64, Outcome) {
    let other = victim % 3 + 1;
    let before = grid.session(other).number("SELECT sum(v) FROM spread").await.unwrap() / ROWS;
    grid.kill(victim);
    grid.restart_with(victim, &[format!("{failpoint}=exit")]);
    grid.settled().await;
    grid.await_leaders_spread().await;
    let client_result = match grid.session(through).batch("UPDATE spread SET v = v + 1").await {
        Ok(()) => Outcome::Ok,
        Err(Failure::Refused(..)) => Outcome::Refused,
        Err(Failure::Unknown(_)) => Outcome::Unknown,
    };
    let status = grid.instance(victim).await_exit(Duration::from_secs(10)).await;
    assert!(!status.success(), "{failpoint} did not end instance{victim} by force");
    let (stalls, start) = (Stalls::watch(), Instant::now());
    let (sum, smallest, largest) = eventually("the transaction is decided", SETTLE, async || {
        let rows = grid.session(other).rows("SELECT sum(v), min(v), max(v) FROM spread").await?;
        let number = |cell: &Option<String>| cell.as_ref().and_then(|text| text.parse::<i64>().ok()).unwrap();
        Ok((number(&rows[0][0]), number(&rows[0][1]), number(&rows[0][2])))
    })
    .await;
    let waited = start.elapsed();
    assert!(waited < DECIDED_WITHIN + stalls.total(), "{failpoint}: others had to wait {waited:?}");
    assert_eq!(smallest, largest, "{failpoint}: half a transaction is there");
    // The restarted instance has no failpoint: what it finds in its log decides.
    grid.restart(victim);
    grid.settled().await;
    let again = grid.session(victim).number("SELECT sum(v) FROM spread").await.unwrap();
    assert_eq!(again, sum, "{failpoint}: the restarted instance sees another outcome");
    let after = sum / ROWS;
    match client_result {
        Outcome::Ok => assert_eq!(after, before + 1, "{failpoint}: acknowledged, and not there"),
        Outcome::Refused => assert_eq!(after, before, "{failpoint}: refused, and there"),
        Outcome::Unknown => assert!(after == before || after == before + 1, "{failpoint}: done twice"),
    }
    (before, after, client_result)
}

#[tokio::test(flavor = "multi_thread")]
async fn t77_a_gateway_that_dies_before_all_prepared_leaves_nothing() {
    let mut grid = grid_with_rows().await;
    let (before, after, client_result) = crash(&mut grid, 2, 2, "gateway.before_prepare").await;
    assert_eq!(after, before, "participants without a prepare record mean rollback");
    assert_eq!(client_result, Outcome::Unknown, "the connection broke during a commit");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t77_a_transaction_that_one_participant_never_prepared_is_rolled_back() {
    let mut grid = with_rows(Grid::start_with(Options { proxied: true, ..Options::default() }).await).await;
    grid.kill(2);
    grid.restart_with(2, &["gateway.after_first_prepare=exit".to_owned()]);
    grid.settled().await;
    // Each instance leads one of the sets.
    grid.await_leaders_spread().await;
    let mut session = grid.session(2);
    session.batch("BEGIN; UPDATE spread SET v = v + 1").await.unwrap();
    // The prepare for one of them stays in flight until its sender is gone.
    grid.network().set(2, 3, Link::Silent);
    let client_result = session.batch("COMMIT").await;
    assert!(matches!(client_result, Err(Failure::Unknown(_))), "{client_result:?}");
    assert!(!grid.instance(2).await_exit(Duration::from_secs(10)).await.success());
    let (stalls, start) = (Stalls::watch(), Instant::now());
    let sum = eventually("the transaction is decided", SETTLE, async || {
        Ok(grid.session(1).number("SELECT sum(v) FROM spread").await?)
    })
    .await;
    let waited = start.elapsed();
    // Behind a proxy, only a timeout reveals the end of a process, and a call may queue behind the bytes on the cut
    // link.
    assert!(sum == 0 && waited < DECIDED_WITHIN * 2 + stalls.total(), "{sum} after {waited:?}");
    // Neither the restarted instance nor the delayed messages bring the transaction back.
    grid.network().heal();
    grid.restart(2);
    grid.settled().await;
    for number in 1..=3 {
        assert_eq!(grid.session(number).number("SELECT sum(v) FROM spread").await.unwrap(), 0);
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t77_a_participant_that_dies_before_it_prepared_costs_a_block_a_retry_at_most() {
    let mut grid = grid_with_rows().await;
    grid.kill(3);
    grid.restart_with(3, &["element.before_prepare=exit".to_owned()]);
    grid.settled().await;
    grid.await_leaders_spread().await;
    let mut session = grid.session(1);
    // Money from one half of the rows to the other, so from and to every set.
    session
        .batch(&format!("BEGIN; UPDATE spread SET v = v + CASE WHEN id <= {ROWS} / 2 THEN 1 ELSE -1 END"))
        .await
        .unwrap();
    let client_result = session.batch("COMMIT").await;
    assert!(!grid.instance(3).await_exit(Duration::from_secs(10)).await.success());
    let moved = match &client_result {
        Ok(()) => 1,
        Err(failure) => {
            assert!(failure.is_retryable(), "a retry is all that a block can be asked for: {failure}");
            0
        }
    };
    // While the instance is away, and as it finds it at its return.
    for number in [2, 3] {
        let sums = "SELECT sum(v), min(v), max(v), sum(abs(v)) FROM spread";
        let rows =
            eventually("the transaction is decided", SETTLE, async || Ok(grid.session(number).rows(sums).await?)).await;
        let expected = [0, -moved, moved, moved * ROWS].map(|sum| Some(sum.to_string()));
        assert_eq!(rows[0], expected, "told {client_result:?}");
        if number == 2 {
            grid.restart(3);
            grid.settled().await;
        }
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_dies_while_others_prepare_leaves_all_or_nothing() {
    let mut grid = grid_with_rows().await;
    // The other prepares are in flight. Their arrival decides the outcome for all participants.
    let (_, _, client_result) = crash(&mut grid, 2, 2, "gateway.after_first_prepare").await;
    assert_eq!(client_result, Outcome::Unknown, "the connection broke during a commit");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t76_a_gateway_that_dies_after_all_prepared_has_committed() {
    let mut grid = grid_with_rows().await;
    for failpoint in ["gateway.after_prepares", "gateway.before_outcomes"] {
        let (before, after, _) = crash(&mut grid, 2, 2, failpoint).await;
        assert_eq!(after, before + 1, "{failpoint}: all prepare records are there, so it is committed");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t74_t76_a_fully_prepared_transaction_commits_after_all_instances_restart() {
    let mut grid = grid_with_rows().await;
    grid.kill(2);
    grid.restart_with(2, &["gateway.after_prepares=exit".to_owned()]);
    grid.settled().await;
    grid.await_leaders_spread().await;
    let client_result = grid.session(2).batch("UPDATE spread SET v = v + 1").await;
    assert!(
        matches!(client_result, Err(Failure::Unknown(_))),
        "the connection broke during a commit: {client_result:?}"
    );
    assert!(!grid.instance(2).await_exit(Duration::from_secs(10)).await.success());
    for number in [1, 3] {
        grid.kill(number);
    }
    for number in 1..=3 {
        grid.restart(number);
    }
    grid.settled().await;
    for number in 1..=3 {
        assert_eq!(grid.session(number).number("SELECT sum(v) FROM spread").await.unwrap(), ROWS);
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t75_t78_a_participant_that_dies_during_resolution_gets_the_outcome_from_the_others() {
    let mut grid = grid_with_rows().await;
    for (before, failpoint) in (0..).zip(["element.before_outcome", "element.after_outcome"]) {
        for (number, failpoint) in [(2, "gateway.after_prepares"), (3, failpoint)] {
            grid.kill(number);
            grid.restart_with(number, &[format!("{failpoint}=exit")]);
            grid.settled().await;
        }
        grid.await_leaders_spread().await;
        let client_result = grid.session(2).batch("UPDATE spread SET v = v + 1").await;
        assert!(
            matches!(client_result, Err(Failure::Unknown(_))),
            "the connection broke during a commit: {client_result:?}"
        );
        // The gateway is gone, so the participants query each other, and one crashes at that point.
        for number in [2, 3] {
            assert!(!grid.instance(number).await_exit(Duration::from_secs(10)).await.success());
        }
        grid.restart(2);
        let committed = ROWS * (before + 1);
        eventually("the others have decided", SETTLE, async || {
            let sum = grid.session(1).number("SELECT sum(v) FROM spread").await?;
            anyhow::ensure!(sum == committed, "all had prepared, and the sum is {sum}");
            Ok(())
        })
        .await;
        grid.restart(3);
        grid.settled().await;
        // The gateway's own replicas have recorded the decision.
        grid.kill(1);
        assert_eq!(grid.session(3).number("SELECT sum(v) FROM spread").await.unwrap(), committed, "{failpoint}");
        grid.restart(1);
        grid.settled().await;
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_participant_may_die_at_any_step() {
    let mut grid = grid_with_rows().await;
    for failpoint in
        ["element.before_prepare", "element.after_prepare", "element.before_outcome", "element.after_outcome"]
    {
        let (_, _, client_result) = crash(&mut grid, 3, 1, failpoint).await;
        assert_ne!(client_result, Outcome::Unknown, "{failpoint}: the gateway lives, and finds out");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn txid_status_tells_how_a_commit_ended_whose_gateway_died() {
    let mut grid = grid_with_rows().await;
    for (failpoint, expected) in [("gateway.before_prepare", "aborted"), ("gateway.after_prepares", "committed")] {
        grid.kill(2);
        grid.restart_with(2, &[format!("{failpoint}=exit")]);
        grid.settled().await;
        grid.await_leaders_spread().await;
        let before = grid.session(1).number("SELECT sum(v) FROM spread").await.unwrap();
        let mut session = grid.session(2);
        session.batch("BEGIN; UPDATE spread SET v = v + 1").await.unwrap();
        let id = session.number("SELECT txid_current()").await.unwrap();
        assert_eq!(grid.session(1).value(&format!("SELECT txid_status({id})")).await.unwrap(), "in progress");
        let client_result = session.batch("COMMIT").await;
        assert!(
            matches!(client_result, Err(Failure::Unknown(_))),
            "the connection broke during a commit: {client_result:?}"
        );
        assert!(!grid.instance(2).await_exit(Duration::from_secs(10)).await.success());
        grid.restart(2);
        grid.settled().await;
        // A commit is known everywhere. For an abort, the restarted process makes sure that no prepare can still
        // arrive.
        let known_at: &[usize] = if expected == "committed" { &[1, 2, 3] } else { &[2] };
        for number in known_at {
            let number = *number;
            eventually("it is known how the transaction ended", SETTLE, async || {
                let status = grid.session(number).value(&format!("SELECT txid_status({id})")).await?;
                anyhow::ensure!(status == expected, "{failpoint}: instance{number} says {status}");
                Ok(())
            })
            .await;
        }
        let after = grid.session(3).number("SELECT sum(v) FROM spread").await.unwrap();
        assert_eq!(after - before, if expected == "committed" { ROWS } else { 0 }, "{failpoint}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_failpoint_is_refused_by_name() {
    let mut grid = Grid::start().await;
    grid.kill(1);
    grid.restart_with(1, &["no.such.point=exit".to_owned()]);
    assert!(!grid.instance(1).await_exit(Duration::from_secs(10)).await.success());
    assert!(grid.instance(1).log_text().contains("no.such.point"));
    grid.finish().await;
}
