//! Schemas in a grid: every gateway resolves names alike, and the operator's tools keep schemas apart.

use quorate_tests::grid::Grid;
use quorate_tests::sql::{Gateways, Session};

async fn run_prepared(session: &mut Session) -> String {
    session.value("EXECUTE whose").await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_statement_follows_its_search_path_at_every_gateway() {
    let grid = Grid::start().await;
    let mut ddl = grid.session(1);
    let table = |schema: &str| format!("CREATE TABLE {schema}.t (v text); INSERT INTO {schema}.t VALUES ('{schema}')");
    ddl.batch(&format!("CREATE SCHEMA one; CREATE SCHEMA two; {}", table("public"))).await.unwrap();
    let (mut first, mut second) = (grid.session(2), grid.session(3));
    first.batch("SET search_path = later, one, public; PREPARE whose AS SELECT v FROM t").await.unwrap();
    second.batch("SET search_path = two, public; PREPARE whose AS SELECT v FROM t").await.unwrap();
    second.batch("SET default_transaction_isolation = 'read committed'").await.unwrap();
    // More versions than a gateway can catch up with one by one.
    let many_changes = Vec::from_iter((0..70).map(|n| format!("BEGIN; CREATE SEQUENCE two.s{n}; COMMIT"))).join(";");
    for (change, expected) in [
        ("SELECT".to_owned(), ["public", "public"]),
        (table("one"), ["one", "public"]),
        (format!("{many_changes}; {}", table("two")), ["one", "two"]),
        (format!("CREATE SCHEMA later; {}", table("later")), ["later", "two"]),
        ("ALTER TABLE later.t RENAME TO u; ALTER TABLE later.u RENAME TO t".to_owned(), ["later", "two"]),
        ("DROP SCHEMA two CASCADE; ALTER SCHEMA later RENAME TO two".to_owned(), ["one", "later"]),
    ] {
        ddl.batch(&change).await.unwrap();
        assert_eq!([run_prepared(&mut first).await, run_prepared(&mut second).await], expected, "{change}");
    }
    first.batch("SET search_path = public").await.unwrap();
    assert_eq!(run_prepared(&mut first).await, "public");

    // A block has resolved the name already, so it cannot commit once the name means another table.
    first.batch("SET search_path = three, public; BEGIN; INSERT INTO t VALUES ('stale')").await.unwrap();
    ddl.batch(&format!("CREATE SCHEMA three; {}", table("three"))).await.unwrap();
    assert_eq!(first.refused("COMMIT").await, "40001");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_exports_and_checks_keep_schemas_apart() {
    let (grid, folder) = (Grid::start().await, tempfile::tempdir().unwrap());
    let mut session = grid.session(1);
    let schema = "ALTER SCHEMA public RENAME TO first; CREATE SCHEMA public; CREATE SCHEMA \"B\";
        CREATE TABLE t (id serial PRIMARY KEY, v text UNIQUE);
        CREATE TABLE first.t (id serial PRIMARY KEY, v text UNIQUE);
        CREATE TABLE \"B\".t (id int REFERENCES first.t, v text); COMMENT ON COLUMN first.t.v IS 'kept'";
    let rows =
        "INSERT INTO t (v) VALUES ('a'); INSERT INTO first.t (v) VALUES ('b'); INSERT INTO \"B\".t VALUES (1, 'c')";
    let contents = "SELECT a.v || b.v || c.v || col_description('first.t'::regclass, 2) FROM t a, first.t b, \"B\".t c";
    session.batch(&format!("{schema}; {rows}")).await.unwrap();
    assert!(session.number("SELECT 't'::regclass::oid").await.unwrap() >= 16_384);
    let verified = grid.admin().must("--json dbVerify demo").await;
    assert!(verified.contains("first.t"), "{verified}");

    let (backup, export) = (folder.path().join("backup"), folder.path().join("export"));
    std::fs::create_dir(&backup).unwrap();
    grid.admin().must(&format!("dbBackup demo -to {}", backup.display())).await;
    grid.admin().must(&format!("dbRestore demo -from {} -as restored", backup.display())).await;
    grid.admin().must("dbOpen restored -wait").await;
    let mut restored = Gateways { database: "restored".to_owned(), ..grid.gateways() }.only(1);
    assert_eq!(restored.value(contents).await.unwrap(), "abckept");
    assert_eq!(restored.refused("DROP SCHEMA first").await, "2BP01");

    grid.admin().must(&format!("dbExport demo -to {}", export.display())).await;
    assert!(["t.csv", "first%2Et.csv", "B%2Et.csv"].iter().all(|file| export.join(file).exists()));
    session.batch("TRUNCATE t, first.t, \"B\".t RESTART IDENTITY").await.unwrap();
    grid.admin().must(&format!("dbImport demo -from {}", export.display())).await;
    assert_eq!(session.value(contents).await.unwrap(), "abckept");
    assert_eq!(session.number("INSERT INTO first.t DEFAULT VALUES RETURNING id").await.unwrap(), 2);
    grid.finish().await;
}
