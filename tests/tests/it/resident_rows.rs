//! Tables that are read often are served from memory, within a limit, and always with their newest rows.

use quorate_tests::grid::{Grid, Options};

use crate::probes::{listen, metric};

#[tokio::test(flavor = "multi_thread")]
async fn a_hot_table_becomes_resident_within_the_limit_and_follows_every_change() {
    let config = "memory_limit = '128MiB'".to_owned();
    let mut grid = Grid::start_with(Options { replica_sets: 1, config, ..Options::default() }).await;
    let addresses = listen(&mut grid).await;
    let leader = grid.leader(1).await;
    let follower = leader % 3 + 1;
    let resident = async || metric(&addresses, "quorate_resident_rows_bytes").await.unwrap()[follower - 1];
    let (mut writer, mut reader) = (grid.session(leader), grid.session(follower));
    let schema = "CREATE TABLE t (id int PRIMARY KEY, n int, filler text); CREATE INDEX ON t (n);
        INSERT INTO t SELECT g, 0, repeat('x', 2000) FROM generate_series(1, 5000) g;
        CREATE FUNCTION look_up(keys int) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE total bigint := 0; BEGIN
            FOR key IN 1..keys LOOP total := total + coalesce((SELECT n FROM t WHERE id = key), 0); END LOOP;
            RETURN total;
        END $$";
    writer.batch(schema).await.unwrap();
    assert_eq!(reader.number("SELECT look_up(300)").await.unwrap(), 0);
    assert!(resident().await > 500 << 10);

    for (change, total) in [
        ("UPDATE t SET n = 1 WHERE id = 7", 1),
        ("DELETE FROM t WHERE id = 7", 0),
        ("INSERT INTO t VALUES (7, 5, '')", 5),
        ("UPDATE t SET n = n + 1 WHERE id <= 300", 305),
        ("BEGIN; DELETE FROM t; ROLLBACK", 305),
    ] {
        writer.batch(change).await.unwrap();
        assert_eq!(reader.number("SELECT look_up(300)").await.unwrap(), total, "{change}");
        assert_eq!(reader.number("SELECT coalesce(sum(n), 0) FROM t WHERE n > 0").await.unwrap(), total, "{change}");
    }

    // The table has 10 MB, and the block cache 16 MiB.
    assert_eq!(reader.number("SELECT look_up(5000)").await.unwrap(), 305);
    assert!(((4 << 20)..=(6 << 20)).contains(&resident().await));
    grid.finish().await;
}
