//! Which clients get a session: login rules, the delay after wrong passwords, limits on sessions, and their reload.

use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::PASSWORD;
use quorate_tests::wait::eventually;
use tokio_postgres::Client;

use super::access::{connect, secured_grid};

/// One secured instance with the roles `ann` and `bob`, and its SQL port.
pub(super) async fn grid_with_roles(config: &str) -> (Grid, u16) {
    let options = Options { instances: 1, k: 1, replica_sets: 1, config: config.to_owned(), ..Options::default() };
    let grid = secured_grid(options).await;
    let roles = format!("CREATE USER ann PASSWORD '{PASSWORD}'; CREATE USER bob PASSWORD '{PASSWORD}'");
    grid.session(1).batch(&roles).await.unwrap();
    let port = grid.gateways().ports[0];
    (grid, port)
}

/// Sends SIGHUP to the first instance, and waits for one more line with this text in its log.
pub(super) async fn reload(grid: &mut Grid, expected: &str) {
    let before = grid.log_text(1).matches(expected).count();
    grid.instance(1).signal("HUP");
    eventually(expected, SETTLE, async || {
        ensure!(grid.log_text(1).matches(expected).count() > before);
        Ok(())
    })
    .await;
}

/// A session, once earlier ones have left room for it.
async fn admitted(port: u16, user: &str) -> Client {
    eventually("there is room", SETTLE, async || connect(port, user, PASSWORD).await.map_err(|code| anyhow!(code)))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn login_rules_are_reloaded_and_an_invalid_file_leaves_all_old_values() {
    let (mut grid, port) = grid_with_roles("").await;
    let open = admitted(port, "bob").await;
    let file = grid.folder().join("pg_hba.conf");
    let rules = "host all quorate 127.0.0.0/8 scram-sha-256\nhost demo ann 127.0.0.1/32 trust\n";
    std::fs::write(&file, format!("{rules}host all bob 10.0.0.0/8 scram-sha-256")).unwrap();
    grid.configure(1, "login_rules", file.to_str().unwrap());
    grid.configure(1, "drain_timeout", "11s");
    reload(&mut grid, "was reloaded").await;
    assert!(grid.log_text(1).contains(r#"only at the next start keys="drain_timeout""#));
    let outcomes = async || {
        let mut all = Vec::new();
        for (user, password) in [("ann", "any"), ("bob", PASSWORD), ("quorate", PASSWORD)] {
            all.push(connect(port, user, password).await.err().unwrap_or_default());
        }
        all
    };
    assert_eq!(outcomes().await, ["", "28000", ""]);
    open.batch_execute("SELECT 1").await.expect("an open session stays");

    grid.expect_error("was not reloaded");
    std::fs::write(&file, "host all all all trust\nhost all all nowhere trust").unwrap();
    grid.configure(1, "max_connections", "1");
    reload(&mut grid, "line 2").await;
    assert_eq!(outcomes().await, ["", "28000", ""]);

    grid.kill(1);
    grid.restart(1);
    assert_eq!(grid.instance(1).await_exit(SETTLE).await.code(), Some(2), "it does not start without its rules");
    std::fs::write(&file, rules).unwrap();
    grid.configure(1, "max_connections", "20");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sequential_wrong_passwords_are_delayed_more_and_more() {
    let (grid, port) = grid_with_roles("").await;
    for least in [250, 500, 1000, 2000] {
        let began = Instant::now();
        assert_eq!(connect(port, "ann", "wrong").await.unwrap_err(), "28P01");
        assert!(began.elapsed() >= Duration::from_millis(least), "{:?} instead of {least} ms", began.elapsed());
    }
    admitted(port, "ann").await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn superusers_get_sessions_beyond_max_connections() {
    let (mut grid, port) = grid_with_roles("max_connections = 2\nsuperuser_connections = 1").await;
    let mut open = vec![admitted(port, "ann").await, admitted(port, "ann").await];
    assert_eq!(connect(port, "bob", PASSWORD).await.unwrap_err(), "53300");
    open.push(admitted(port, "quorate").await);
    assert_eq!(connect(port, "quorate", PASSWORD).await.unwrap_err(), "53300");
    grid.configure(1, "max_connections", "10");
    reload(&mut grid, "was reloaded").await;
    connect(port, "bob", PASSWORD).await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_limit_of_a_role_covers_all_instances_and_databases() {
    let grid = secured_grid(Options::default()).await;
    let (mut root, ports) = (grid.session(1), grid.gateways().ports);
    root.batch(&format!("CREATE USER ann PASSWORD '{PASSWORD}' CONNECTION LIMIT 2")).await.unwrap();
    root.batch("ALTER ROLE quorate CONNECTION LIMIT 0").await.unwrap();
    assert_eq!(root.number("SELECT rolconnlimit FROM pg_roles WHERE rolname = 'ann'").await.unwrap(), 2);
    let settings = format!("host=127.0.0.1 port={} dbname=postgres user=ann password={PASSWORD}", ports[0]);
    let elsewhere = tokio_postgres::connect(&settings, tokio_postgres::NoTls).await.unwrap();
    let second = admitted(ports[1], "ann").await;
    assert_eq!(connect(ports[2], "ann", PASSWORD).await.unwrap_err(), "53300");
    let refused = second.batch_execute("ALTER ROLE ann CONNECTION LIMIT -1").await.unwrap_err();
    assert_eq!(refused.code().unwrap().code(), "42501");
    connect(ports[2], "quorate", PASSWORD).await.expect("superusers are exempt");
    drop(elsewhere);
    let _third = admitted(ports[2], "ann").await;
    root.batch("ALTER ROLE ann CONNECTION LIMIT -1").await.unwrap();
    connect(ports[0], "ann", PASSWORD).await.unwrap();
    grid.finish().await;
}
