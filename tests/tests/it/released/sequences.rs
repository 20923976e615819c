//! The sequences of release 0.4 have no bounds. They are named at an eviction until the upgrade is finalized.

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::released::Released;
use quorate_tests::wait::eventually;

use super::restart_with_binary;
use crate::sequence_losses::{await_bounds, dry_run};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn sequences_of_release_0_4_are_named_at_an_eviction_until_they_get_bounds() {
    let released = Released::unpack("1ce2ff3");
    let options = Options { program: Some(released.server()), k: 1, ..Options::default() };
    let mut grid = Grid::start_with(options).await;
    grid.session(1).batch("ALTER DATABASE demo PLACEMENT auto").await.unwrap();
    let schema = "CREATE SCHEMA shop; CREATE TABLE shop.invoice (id serial PRIMARY KEY); \
        CREATE TABLE split (k int REFERENCES shop.invoice ON DELETE CASCADE) PARTITION BY LIST (k); \
        CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'";
    grid.session(1).batch(schema).await.unwrap();
    for number in 1..=3 {
        restart_with_binary(&mut grid, number, None).await;
    }
    grid.settled().await;
    let trigger = "CREATE TRIGGER t AFTER DELETE ON split REFERENCING OLD TABLE AS gone EXECUTE FUNCTION nothing()";
    assert_eq!(grid.session(1).refused(trigger).await, "0A000");
    assert_eq!(grid.session(1).refused("SELECT lo_create(1)").await, "0A000");

    let evict_home = async |grid: &Grid| {
        let shown = grid.admin().must("--json dbDistribute demo -list").await;
        let map = serde_json::from_str::<quorate_proto::admin::DbDistributeReply>(&shown).unwrap().map;
        for entry in map {
            let command = format!("dbDistribute demo -evict localhost.{}", entry.instance);
            if !dry_run(grid, &command).await.unwrap().no_table_has_rows {
                return command;
            }
        }
        panic!("no replica set has the home: {shown}");
    };
    grid.session(1).batch("SELECT nextval('shop.invoice_id_seq')").await.unwrap();
    let command = evict_home(&grid).await;
    let evicted = grid.admin().run(&Vec::from_iter(command.split(' ').chain(["-apply", "-yes"]))).await;
    for screen in [&evicted.err, &evicted.out] {
        let names = |line: &str| line.contains("may repeat values") && line.ends_with(": shop.invoice_id_seq");
        assert!(screen.lines().any(names), "{evicted:?}");
    }

    // No value is drawn after the upgrade.
    grid.session(1).batch("SELECT setval('shop.invoice_id_seq', 5000000)").await.unwrap();
    eventually("it is finalized", SETTLE, async || grid.admin().run(&["gridUpgrade", "-finalize"]).await.done()).await;
    let command = evict_home(&grid).await;
    await_bounds(&grid, &command).await;
    assert!(!grid.admin().must(&format!("{command} -apply -yes")).await.contains("sequence"));
    assert!(grid.session(1).number("SELECT nextval('shop.invoice_id_seq')").await.unwrap() > 5_000_000);
    grid.session(1).batch(trigger).await.unwrap();
    grid.session(1).batch("SELECT lo_create(1)").await.unwrap();
}
