//! Queries over many rows stay within an instance's memory limit, and return correct results.

use quorate_tests::grid::{Grid, Options};

/// The `memory_limit` of grids in tests.
const LIMIT: u64 = 512 << 20;

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn queries_over_ten_million_rows_stay_inside_memory_limit() {
        let mut grid = Grid::start().await;
        let mut session = grid.session(1);
        let answers = [
            ("SELECT count(*) FROM generate_series(1, 10000000) AS g(i)", "10000000"),
            // Sorted beyond memory.
            ("SELECT i FROM generate_series(1, 10000000) AS g(i) ORDER BY i DESC OFFSET 9999999", "1"),
            // Groups beyond memory.
            (
                "SELECT count(*) FROM (SELECT i % 2500000, count(*) FROM generate_series(1, 10000000) AS g(i) GROUP BY 1 HAVING count(*) = 4) x",
                "2500000",
            ),
            // A join of which neither side fits.
            (
                "SELECT sum(a.i::bigint) FROM generate_series(1, 10000000) AS a(i) JOIN generate_series(5000001, 10000000) AS b(j) ON a.i = b.j",
                "37500002500000",
            ),
        ];
        for (query, answer) in answers {
            let start = std::time::Instant::now();
            let given = session.value(query).await;
            println!("{query}: {:?}, {} MiB", start.elapsed(), grid.instance(1).peak_memory() >> 20);
            assert_eq!(given.unwrap(), answer, "{query}");
        }
        let peak = grid.instance(1).peak_memory();
        assert!(peak < LIMIT, "the instance took {} MiB", peak >> 20);
        grid.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn queries_over_a_stored_table_stay_inside_memory_limit() {
        // One copy of each row, a third of them on each instance, so the test measures local and remote reads. Storing
        // ten million rows would take minutes, so two million are joined with a series instead.
        const ROWS: u32 = 2_000_000;
        const STEP: u32 = 400_000;
        let mut grid = Grid::start_with(Options { k: 1, ..Options::default() }).await;
        let mut session = grid.session(1);
        session.batch("CREATE TABLE t (id bigint PRIMARY KEY, n integer NOT NULL)").await.unwrap();
        let start = std::time::Instant::now();
        for end in (STEP..=ROWS).step_by(STEP as usize) {
            let begin = end - STEP + 1;
            let insert = format!("INSERT INTO t SELECT i, i % 500000 FROM generate_series({begin}, {end}) AS g(i)");
            session.batch(&insert).await.unwrap();
        }
        println!("load: {:?}, {} MiB", start.elapsed(), grid.instance(1).peak_memory() >> 20);
        let answers = [
            ("SELECT sum(id) FROM t", "2000001000000"),
            // A sort by a non-key column that does not fit in memory.
            ("SELECT id FROM t ORDER BY n DESC, id OFFSET 1999999", "2000000"),
            ("SELECT count(*) FROM (SELECT id % 1000000, count(*) FROM t GROUP BY 1 HAVING count(*) = 2) x", "1000000"),
            // Four rows of the table meet five of the series for each number, and are grouped again.
            (
                "SELECT count(*) FROM (SELECT t.id, count(*) FROM t JOIN (SELECT i % 500000 AS n FROM generate_series(1, 2500000) AS g(i)) s \
                 ON t.n = s.n GROUP BY t.id HAVING count(*) = 5) x",
                "2000000",
            ),
        ];
        for (query, answer) in answers {
            let start = std::time::Instant::now();
            let given = session.value(query).await;
            println!("{query}: {:?}, {} MiB", start.elapsed(), grid.instance(1).peak_memory() >> 20);
            assert_eq!(given.unwrap(), answer, "{query}");
        }
        for number in 1..=grid.size() {
            let peak = grid.instance(number).peak_memory();
            assert!(peak < LIMIT, "instance{number} took {} MiB", peak >> 20);
        }
        grid.finish().await;
    }
}
