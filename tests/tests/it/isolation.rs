//! Sessions that take turns, by the scripts in `tests/isolation`, at each level, on a grid and on PostgreSQL.
//!
//! `# title` begins a scenario with the table `t` holding (1, 10) and (2, 20). `1: SQL` is a step of session 1, which
//! has its own gateway and runs at each level in turn. After `⇒` come the results at READ COMMITTED, REPEATABLE READ
//! and SERIALIZABLE, or one for all three. PostgreSQL's results follow below if they differ. `UPDATE_GOLDENFILES=1`
//! writes both.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_tests::grid::{Grid, Options};
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::{Gateways, Session};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_postgres::SimpleQueryMessage;

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];
const SESSIONS: usize = 3;
const STEP_MAX: Duration = Duration::from_secs(30);
/// Within one tick of their clocks, two replica sets may order two steps either way. Both orders are serializable, but
/// a script records only one.
const CLOCK_TICK: Duration = Duration::from_millis(1);
const ARROW: &str = " ⇒ ";
const POSTGRES_MARKER: &str = "   PostgreSQL";
const SETUP: &str =
    "DROP TABLE IF EXISTS u, t; CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 10), (2, 20)";

struct ScriptSession {
    session: Arc<Mutex<Session>>,
    process_id: i64,
    /// The step that has not ended, by its place.
    running: Option<(usize, JoinHandle<String>)>,
}

/// Rows, else how many were changed, else the SQLSTATE.
async fn outcome(session: Arc<Mutex<Session>>, sql: String) -> String {
    let messages = match session.lock().await.client().await.unwrap().simple_query(&sql).await {
        Ok(messages) => messages,
        Err(error) => return error.code().unwrap_or_else(|| panic!("{sql}: {error:?}")).code().to_owned(),
    };
    let (mut rows, mut shown) = (Vec::new(), "ok".to_owned());
    for message in messages {
        match message {
            SimpleQueryMessage::RowDescription(_) => "none".clone_into(&mut shown),
            SimpleQueryMessage::Row(row) => {
                rows.push((0..row.len()).map(|at| row.get(at).unwrap_or("∅")).collect::<Vec<_>>().join("="));
            }
            SimpleQueryMessage::CommandComplete(count)
                if ["UPDATE", "DELETE", "INSERT"].iter().any(|word| sql.starts_with(word)) =>
            {
                shown = format!("{count} changed");
            }
            _ => {}
        }
    }
    if rows.concat().is_empty() { if rows.is_empty() { shown } else { "ok".to_owned() } } else { rows.join(" ") }
}

/// A NOWAIT request shows its blockers while it queries the other gateways. One that really waits fails the test after
/// `STEP_MAX`.
fn may_wait(sql: &str) -> bool {
    !sql.ends_with("NOWAIT")
}

async fn run_steps(gateways: &Gateways, level: &str, steps: &[(usize, &str)]) -> Vec<String> {
    let mut observer = gateways.session(0);
    observer.batch(SETUP).await.unwrap();
    let mut script_sessions = Vec::new();
    for number in 0..SESSIONS {
        let mut session = gateways.session(number);
        session.batch(&format!("SET default_transaction_isolation = '{level}'")).await.unwrap();
        let process_id = session.number("SELECT pg_backend_pid()").await.unwrap();
        script_sessions.push(ScriptSession { session: Arc::new(Mutex::new(session)), process_id, running: None });
    }
    let mut outcomes = vec![String::new(); steps.len()];
    for (at, (number, sql)) in steps.iter().enumerate() {
        tokio::time::sleep(CLOCK_TICK).await;
        let script_session = &mut script_sessions[number - 1];
        // After ROLLBACK TO, a session may be shown as waiting for a moment longer than it does.
        if let Some((step, running)) = script_session.running.take() {
            let ended = tokio::time::timeout(STEP_MAX, running).await;
            outcomes[step] +=
                &ended.unwrap_or_else(|_| panic!("{level}: session {number} still waits before {sql}")).unwrap();
        }
        script_session.running = Some((at, tokio::spawn(outcome(script_session.session.clone(), (*sql).to_owned()))));
        // The one that has moved first: it may set the others free.
        for turn in std::iter::once(number - 1).chain(0..SESSIONS) {
            let (script_session, began) = (&mut script_sessions[turn], Instant::now());
            while let Some((step, running)) = &mut script_session.running {
                if let Ok(ended) = tokio::time::timeout(Duration::from_millis(5), running).await {
                    outcomes[*step] += &ended.unwrap();
                    script_session.running = None;
                } else if may_wait(steps[*step].1)
                    && observer.value(&format!("SELECT pg_blocking_pids({})", script_session.process_id)).await.unwrap()
                        != "{}"
                {
                    "waits, ".clone_into(&mut outcomes[*step]);
                    break;
                }
                assert!(began.elapsed() < STEP_MAX, "{level}: {sql} neither ends nor waits");
            }
        }
    }
    for script_session in script_sessions {
        assert!(script_session.running.is_none(), "{level}: a session waits at the end of {steps:?}");
        script_session.session.lock().await.batch("ROLLBACK; SELECT pg_advisory_unlock_all()").await.unwrap();
    }
    outcomes
}

/// The result of each step at each level.
async fn at_levels(gateways: &Gateways, levels: &[&str], steps: &[(usize, &str)]) -> Vec<String> {
    let mut all = Vec::new();
    for level in levels {
        all.push(run_steps(gateways, level, steps).await);
    }
    let joined = |at: usize| match all.iter().all(|outcomes| outcomes[at] == all[0][at]) {
        true => all[0][at].clone(),
        false => all.iter().map(|outcomes| &outcomes[at][..]).collect::<Vec<_>>().join(" | "),
    };
    (0..steps.len()).map(joined).collect()
}

async fn check(name: &str, levels: &[&str]) {
    let path = format!("isolation/{name}");
    let script = std::fs::read_to_string(&path).unwrap();
    let (grid, postgres) = tokio::join!(Grid::start_with(Options::slow_elections()), Postgres::start());
    let mut written = Vec::new();
    for scenario in script.trim_end().split("\n\n") {
        let mut lines: Vec<String> = scenario.lines().filter(|line| line.starts_with('#')).map(str::to_owned).collect();
        let steps =
            scenario.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_digit())).map(|line| {
                let (number, sql) = line.split(ARROW).next().unwrap().split_once(": ").unwrap();
                (number.parse().unwrap(), sql)
            });
        let (steps, gateways): (Vec<(usize, &str)>, _) = (steps.collect(), [grid.gateways(), postgres.gateways()]);
        let (own, theirs) =
            tokio::join!(at_levels(&gateways[0], levels, &steps), at_levels(&gateways[1], levels, &steps));
        for (((number, sql), own), theirs) in steps.iter().zip(own).zip(theirs) {
            lines.push(format!("{number}: {sql}{ARROW}{own}"));
            lines.extend((own != theirs).then(|| format!("{POSTGRES_MARKER}{ARROW}{theirs}")));
        }
        let is_updated = std::env::var_os("UPDATE_GOLDENFILES").is_some();
        assert!(is_updated || lines.join("\n") == scenario, "expected:\n{scenario}\n\ngot:\n{}", lines.join("\n"));
        written.push(lines.join("\n"));
    }
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, written.join("\n\n") + "\n").unwrap();
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn anomalies_end_as_on_postgresql_or_stricter() {
    check("anomalies", &LEVELS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn rows_that_change_meanwhile_end_as_on_postgresql_or_stricter() {
    check("changes", &LEVELS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn locks_end_as_on_postgresql_or_stricter() {
    check("locks", &LEVELS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn locks_reach_the_tables_of_subqueries_as_on_postgresql() {
    check("locked_subqueries", &LEVELS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn table_locks_end_as_on_postgresql_at_read_committed() {
    check("table_locks", &LEVELS[..1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_same_rows_are_locked_as_on_postgresql_below_serializable() {
    check("locked_rows", &LEVELS[..2]).await;
}
