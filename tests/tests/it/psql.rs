//! psql's backslash commands print the same for a grid as for PostgreSQL.

use std::fmt::Write as _;
use std::process::Stdio;
use std::time::Duration;

use quorate_tests::grid::Grid;
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::Gateways;
use tokio::process::Command;

/// A generous time limit for one command.
const LIMIT: Duration = Duration::from_secs(60);

const TABLES: &str = "CREATE TABLE t (id bigint PRIMARY KEY, label varchar(40) NOT NULL DEFAULT 'none', price numeric(12,2) NOT NULL DEFAULT 0, \
     made timestamptz DEFAULT now(), good boolean DEFAULT true, note text); \
     CREATE TABLE u (shop integer, number smallint, code char(3), tags text[], CONSTRAINT u_key PRIMARY KEY (number, shop)); \
CREATE TABLE v (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, t bigint REFERENCES t ON DELETE CASCADE INITIALLY DEFERRED, \
up int DEFAULT -1 REFERENCES v, name varchar(9) UNIQUE CHECK (name IN ('a', 'b') OR n > 1.5), twice int GENERATED ALWAYS AS (up * 2) STORED); \
CREATE UNIQUE INDEX v_odd ON v (lower(name) DESC, t) INCLUDE (n) WHERE up % 2 = 1; CREATE INDEX ON v (name varchar_pattern_ops)";

/// Commands that print the same text on both servers.
const SAME_OUTPUT: &[&str] = &[
    r"\d",
    r"\dt",
    r"\di",
    r"\d t",
    r"\d+ t",
    r"\d u",
    r"\d+ u",
    r"\d u_key",
    r"\d v",
    r"\d+ v",
    r"\d v_odd",
    r"\d v_id_seq",
    r"\d v_n_seq",
    r"\dv",
    r"\ds",
    r"\df",
    r"\dT",
    r"\du",
    r"\dn",
];

/// Commands whose answers differ, each with a part that ours must contain. The servers have other databases, extensions
/// and ports.
const DIFFERENT_OUTPUT: &[(&str, &str)] = &[
    (r"\l", "\ndemo|quorate|UTF8|"),
    (r"\dx", "\nplpgsql|1.0|pg_catalog|"),
    (r"\conninfo", "You are connected to database \"demo\" as user \"quorate\""),
];

/// Returns psql's output for a command, unaligned and with its errors last. Fails if psql's exit code is not 0.
async fn psql(gateways: &Gateways, command: &str) -> Result<String, String> {
    let port = gateways.ports[0].to_string();
    let mut psql = Command::new("psql");
    psql.args(["-X", "-A", "-h", "127.0.0.1", "-p", &port, "-U", "quorate", "-d", &gateways.database, "-c", command]);
    psql.env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
    let output = match tokio::time::timeout(LIMIT, psql.output()).await {
        Ok(output) => output.map_err(|error| format!("psql cannot be run: {error}"))?,
        Err(_) => return Err(format!("psql is not done after {} s", LIMIT.as_secs())),
    };
    let (out, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() {
        Ok(format!("{out}{errors}"))
    } else {
        Err(format!("{}\n{out}{errors}", output.status))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn psql_backslash_commands_match_postgresql() {
    let grid = Grid::start().await;
    let postgres = Postgres::start().await;
    let (ours, theirs) = (grid.gateways(), postgres.gateways());
    ours.session(0).batch(TABLES).await.unwrap();
    theirs.session(0).batch(TABLES).await.unwrap();
    let mut report = String::new();
    for command in SAME_OUTPUT {
        let there = psql(&theirs, command).await.unwrap();
        let here = psql(&ours, command).await;
        if here.as_ref() != Ok(&there) {
            let here = here.unwrap_or_else(|failure| failure);
            writeln!(report, "{command}\nhere:\n{here}\nPostgreSQL:\n{there}").unwrap();
        }
    }
    for (command, expected) in DIFFERENT_OUTPUT {
        let here = psql(&ours, command).await;
        if !here.as_ref().is_ok_and(|here| here.contains(*expected)) {
            let here = here.unwrap_or_else(|failure| failure);
            writeln!(report, "{command}\nhere:\n{here}\nwithout:\n{expected}").unwrap();
        }
    }
    assert!(report.is_empty(), "{report}");
    grid.finish().await;
}
