//! Documents, user-defined types and large rows survive everything that copies or moves rows.

use quorate_tests::grid::{Grid, Options};
use quorate_tests::proxy::Link;

const SCHEMA: &str = r#"
    CREATE EXTENSION citext;
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    ALTER TYPE mood ADD VALUE 'calm' BEFORE 'glad';
    CREATE TYPE pair AS (n int, label text);
    CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE TABLE typed (
        mood mood, host inet, doc jsonb, raw json, big numeric, grid int[], bits varbit, at timetz, span daterange,
        email citext UNIQUE, pair pair, n positive, word text COLLATE "de-x-icu", PRIMARY KEY (mood, host));
    CREATE INDEX ON typed ((doc ->> 'name'));
    CREATE INDEX ON typed (big)"#;

const ROWS: &str = r#"
    INSERT INTO typed
    SELECT (enum_range(NULL::mood))[i % 3 + 1], inet '10.0.0.0' + i,
        jsonb_build_object('name', 'n' || i, 'tags', ARRAY[i % 7, 1e40]), '{"b": 1,  "a": 2}', i * 1e50 + 1 / 3.0,
        ARRAY[[i, 2], [3, NULL]], i::bit(8), '12:00+02', daterange('2024-01-01', date '2024-01-01' + i),
        'User' || i || '@Example.com', (i, 'a,"b"')::pair, i, (ARRAY['Zoo', 'Äpfel', 'birne'])[i % 3 + 1]
    FROM generate_series(1, 210) AS g(i)"#;

/// Checks lookups by key and by index, pushed-down filters and aggregates. Returns all rows.
async fn typed_rows(grid: &Grid, gateway: usize) -> Vec<Vec<Option<String>>> {
    let mut session = grid.session(gateway);
    for (query, expected) in [
        ("SELECT n FROM typed WHERE mood = 'calm' AND host = '10.0.0.7'", "7"),
        ("SELECT n FROM typed WHERE doc ->> 'name' = 'n8'", "8"),
        ("SELECT n FROM typed WHERE email = 'user9@example.COM'", "9"),
        ("SELECT count(*) FROM typed WHERE big > 200e50", "11"),
        ("SELECT count(*) FROM typed WHERE doc @> '{\"tags\": [3]}' AND mood > 'sad'", "20"),
        ("SELECT count(*) FROM typed WHERE host << '10.0.0.0/28' AND span @> date '2024-01-11'", "5"),
        ("SELECT sum(grid[1][1] + (pair).n) FROM typed", "44310"),
        ("SELECT max(mood) || ' ' || min(word) FROM typed", "glad Äpfel"),
    ] {
        assert_eq!(session.value(query).await.unwrap(), expected, "{query}");
    }
    assert_eq!(session.refused("UPDATE typed SET n = 0").await, "23514");
    session.rows("SELECT * FROM typed ORDER BY host").await.unwrap()
}

/// A text of `mib` MiB less 1 KiB that differs for each `seed`.
fn large_text(mib: usize, seed: char) -> String {
    let mut text = "0123456789abcdef".repeat((mib << 16) - 64);
    text.push(seed);
    text
}

async fn assert_large_rows(grid: &Grid, gateway: usize) {
    let mut session = grid.session(gateway);
    let rows = session.rows("SELECT body FROM large ORDER BY id").await.unwrap();
    assert!(rows == [[Some(large_text(16, 'a'))], [Some(large_text(2, 'b'))]], "the large rows differ");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_types_survive_a_kill_a_redistribution_a_restore_and_an_export() {
    let (mut grid, folder) = (Grid::start_with(Options::slow_elections()).await, tempfile::tempdir().unwrap());
    std::fs::create_dir(folder.path().join("backup")).unwrap();
    let (mut session, folder) = (grid.session(1), folder.path().display());
    session.batch(SCHEMA).await.unwrap();
    session.batch(ROWS).await.unwrap();
    session.batch("CREATE TABLE large (id int PRIMARY KEY, body text, seen int)").await.unwrap();
    let insert = "INSERT INTO large VALUES (1, $1), (2, $2)";
    session.client().await.unwrap().execute(insert, &[&large_text(16, 'a'), &large_text(2, 'b')]).await.unwrap();
    assert_eq!(session.refused("UPDATE large SET body = body || repeat('x', 1024)").await, "54000");
    session.batch("UPDATE large SET seen = 1").await.unwrap();
    let before = typed_rows(&grid, 2).await;

    grid.kill(1);
    grid.restart(1);
    grid.settled().await;
    grid.admin().must("dbDistribute demo -replicaSets 2 -apply").await;
    grid.admin().must(&format!("dbBackup demo -to {folder}/backup")).await;
    for line in ["dbClose demo -wait", "dbUnload demo -force -wait", "dbDestroy demo -wait"] {
        grid.admin().must(line).await;
    }
    grid.admin().must(&format!("dbRestore demo -from {folder}/backup")).await;
    grid.admin().must("dbOpen demo -wait").await;
    grid.settled().await;
    assert_eq!(typed_rows(&grid, 1).await, before);
    assert_large_rows(&grid, 3).await;

    for format in ["csv", "parquet"] {
        grid.admin().must(&format!("dbExport demo -to {folder}/{format} -format {format}")).await;
        grid.session(2).batch("TRUNCATE typed, large").await.unwrap();
        grid.admin().must(&format!("dbImport demo -from {folder}/{format}")).await;
        assert_eq!(typed_rows(&grid, 3).await, before, "{format}");
        assert_large_rows(&grid, 1).await;
    }
    grid.verify().await;
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn heartbeats_overtake_a_large_row_on_a_slow_link() {
        let grid = Grid::start_with(Options { replica_sets: 1, proxied: true, ..Options::default() }).await;
        let leader = grid.leader(1).await;
        let mut session = grid.session(leader);
        session.batch("CREATE TABLE large (body text)").await.unwrap();
        let term = async || {
            let status = grid.admin().must("--json dbStatus demo -details").await;
            let status: serde_json::Value = serde_json::from_str(&status).unwrap();
            let elements = status["details"][0]["elements"].as_array().unwrap();
            elements.iter().map(|element| element["term"].as_u64().unwrap()).max()
        };
        let before = term().await;
        // The row takes longer than an election timeout.
        grid.set_all_links(leader, Link::Limited { bytes_per_second: 8 << 20 });
        session.batch("INSERT INTO large SELECT repeat('x', 16000000)").await.unwrap();
        assert_eq!(term().await, before);
        grid.finish().await;
    }
}
