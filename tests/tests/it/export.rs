//! Tables are exported to files and imported unchanged. An invalid file changes nothing.

use quorate_tests::grid::{Grid, Options};

use crate::distribution::assert_admin_refused;

const TABLES: &str = r#"
    CREATE TABLE "z/../parent" (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, "na""me" text);
    CREATE TABLE child (parent int REFERENCES "z/../parent", twice int GENERATED ALWAYS AS (parent * 2) STORED);
    CREATE TABLE every (a bool, b int2, c int4, d int8, e float4, f float8, g numeric(38, 2), h numeric, i char(3), j text, k bytea, l date, m time,
        n timestamp, o timestamptz, p interval, q uuid, r int[], s numeric(3, -1))"#;

const ROWS: &str = r#"
    INSERT INTO "z/../parent" ("na""me") SELECT 'row ' || i FROM generate_series(1, 3000) AS g(i);
    INSERT INTO child SELECT generate_series(1, 3000);
    INSERT INTO every DEFAULT VALUES;
    INSERT INTO every VALUES
        (true, -32768, -1, 9223372036854775807, 'NaN', '-Infinity', -999999999999999999999999999999999999.99, 'NaN', 'a', E'"\\N\t\r\n,ä', '\x00ff',
            '4713-01-01 BC', '24:00', '0001-12-31 23:59:59.999999 BC', '2026-12-24 14:03+05:30', '-1 mon 2 days 3 s', gen_random_uuid(), '{1,NULL}', 1230),
        (false, 1, 2, 3, 1.1, 1e-300, 0.05, 1.500, '', '', '', 'infinity', '00:00', '-infinity', 'infinity', '0', NULL, '{}', 0),
        (NULL, 2, 0, 0, '-0', 0.1, 0, 1e30, NULL, E'\\.', NULL, '5874897-12-31', '12:00:00.5', '99999-01-01', '1969-12-31 23:59:59.5Z', NULL, NULL, NULL, NULL)"#;

#[tokio::test(flavor = "multi_thread")]
async fn every_type_round_trips_in_both_formats_and_an_invalid_file_adds_no_row() {
    let (grid, folder) = (Grid::start().await, tempfile::tempdir().unwrap());
    let (mut session, folder) = (grid.session(1), folder.path());
    let contents = async || {
        let (mut session, mut rows) = (grid.session(2), Vec::new());
        for table in ["\"z/../parent\" ORDER BY 1", "child ORDER BY 1", "every ORDER BY 2"] {
            rows.extend(session.rows(&format!("SELECT * FROM {table}")).await.unwrap());
        }
        rows
    };
    session.batch(&format!("{TABLES}; {ROWS}")).await.unwrap();
    let (before, epoch) = (contents().await, session.number("CALL epoch_create()").await.unwrap());
    for (format, option) in [("csv", ""), ("csv", " -spreadsheet"), ("parquet", "")] {
        let directory = folder.join(format!("{format}{}", option.trim())).display().to_string();
        session.batch(&format!("DROP TABLE child, \"z/../parent\", every; {TABLES}")).await.unwrap();
        let export = format!("dbExport demo -to {directory} -format {format} -epoch {epoch}{option}");
        assert!(grid.admin().must(&export).await.contains("3000"));
        assert_admin_refused(&grid, &export, "already exists").await;
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 3);
        let file = std::fs::metadata(format!("{directory}/every.{format}")).unwrap();
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&file) & 0o777, 0o600);
        grid.admin().must(&format!("dbImport demo -from {directory}{option}")).await;
        assert_eq!(contents().await, before, "{format}");
        assert_admin_refused(&grid, &format!("dbImport demo -from {directory}{option}"), "23505").await;
        assert_eq!(contents().await, before, "{format}");
        assert_eq!(session.number(r#"INSERT INTO "z/../parent" DEFAULT VALUES RETURNING id"#).await.unwrap(), 3001);
    }

    let import = |name: &str, content: &[u8]| {
        std::fs::write(folder.join(name), content).unwrap();
        format!("dbImport demo -from {} -table every", folder.join(name).display())
    };
    let whole = std::fs::read(folder.join("parquet/every.parquet")).unwrap();
    assert_admin_refused(&grid, &import("cut.parquet", &whole[..whole.len() / 2]), "cut.parquet").await;
    assert_admin_refused(&grid, &import("wrong.csv", b"c,j\n7,a\nseven,b\n"), "line 3").await;
    assert_admin_refused(&grid, &import("titled.csv", b"Title\n\nc;j\n7;a\n\nseven;b\n"), "line 6").await;
    assert_admin_refused(&grid, &import("unknown.csv", b"c,\"j) FROM x --\"\n7,a\n"), "42703").await;
    let european = import("european.csv", b"C;G;L;J\n8;1.234,5;01.02.2024;\xe4\n");
    assert_admin_refused(&grid, &european, "-encoding").await;
    assert_admin_refused(&grid, &format!("{european} -encoding latin1"), "-date-order").await;
    grid.admin().must(&format!("{european} -encoding latin1 -date-order dmy")).await;
    let row = session.value("SELECT concat_ws(' ', g, l, j) FROM every WHERE c = 8").await.unwrap();
    assert_eq!(row, "1234.50 2024-02-01 ä");
    assert_admin_refused(&grid, &import("missing.csv", b"c,g\n9,n/a\n"), "pass -null 'n/a'").await;
    let dotted = import("dotted.csv", b"c,g,l\n9,n/a,03.04.2025\n") + " -null n/a";
    assert_admin_refused(&grid, &dotted, "-date-order").await;
    grid.admin().must(&format!("{dotted} -date-order dmy")).await;
    assert_eq!(session.value("SELECT l FROM every WHERE c = 9 AND g IS NULL").await.unwrap(), "2025-04-03");
    grid.admin().must(&import("sheet.csv", b"\xef\xbb\xbfJ,C\r\n\"a,b\",7\r\n")).await;
    assert_eq!(session.value("SELECT j FROM every WHERE c = 7").await.unwrap(), "a,b");
    grid.admin().must(&import("mac.csv", b"j\r\\.\r\"x\ry\"\rz")).await;
    assert_eq!(
        session.number(r"SELECT count(*) FROM every WHERE b IS NULL AND j IN ('\.', E'x\ry', 'z')").await.unwrap(),
        3
    );

    // Numbers that another gateway holds are given up.
    session.batch("CREATE TABLE counted (id serial PRIMARY KEY, n int)").await.unwrap();
    let mut other = grid.session(3);
    let last = other
        .number(
            "WITH n AS (SELECT nextval('counted_id_seq') AS id FROM generate_series(1, 3000)) SELECT max(id) FROM n",
        )
        .await
        .unwrap();
    std::fs::write(folder.join("counted.csv"), format!("id,n\n{},0\n\n", last + 1)).unwrap();
    grid.admin().must(&format!("dbImport demo -from {}", folder.join("counted.csv").display())).await;
    other.batch("INSERT INTO counted DEFAULT VALUES").await.unwrap();

    // The file of a parent table does not repeat the rows of its children.
    let family = "CREATE TABLE base (n int); CREATE TABLE derived () INHERITS (base);
        INSERT INTO base VALUES (1); INSERT INTO derived VALUES (10)";
    session.batch(family).await.unwrap();
    for format in ["csv", "parquet"] {
        let directory = folder.join(format!("family-{format}")).display().to_string();
        grid.admin().must(&format!("dbExport demo -to {directory} -format {format} -table base -table derived")).await;
        session.batch("DELETE FROM base").await.unwrap();
        grid.admin().must(&format!("dbImport demo -from {directory}")).await;
        assert_eq!(session.number("SELECT sum(n) FROM base").await.unwrap(), 11, "{format}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_retried_after_a_serialization_failure() {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let (mut session, folder) = (grid.session(1), tempfile::tempdir().unwrap());
    let schema = "CREATE TABLE t (id int PRIMARY KEY); CREATE SEQUENCE attempts; \
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
            IF NEW.id = 2 AND nextval('attempts') < 3 OR NEW.id = 3 THEN RAISE serialization_failure; END IF; \
            RETURN NEW; END $$; \
        CREATE TRIGGER fail BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fail()";
    session.batch(schema).await.unwrap();
    let import = format!("dbImport demo -from {}", folder.path().display());
    std::fs::write(folder.path().join("t.csv"), "id\n1\n2\n").unwrap();
    grid.admin().must(&import).await;
    std::fs::write(folder.path().join("t.csv"), "id\n3\n").unwrap();
    assert_admin_refused(&grid, &import, "40001").await;
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), 2);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_with_an_audit_table_is_imported_without_its_trigger() {
    let grid = Grid::start_with(Options { instances: 1, k: 1, ..Options::default() }).await;
    let (mut session, folder) = (grid.session(1), tempfile::tempdir().unwrap());
    let schema = "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE audit (id int PRIMARY KEY); \
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS \
            $$ BEGIN INSERT INTO audit VALUES (NEW.id); RETURN NEW; END $$; \
        CREATE TRIGGER audit AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION audit(); INSERT INTO t VALUES (1)";
    session.batch(schema).await.unwrap();
    grid.admin().must(&format!("dbExport demo -to {}", folder.path().display())).await;
    session.batch("TRUNCATE t, audit").await.unwrap();
    let import = format!("dbImport demo -from {}", folder.path().display());
    assert_admin_refused(&grid, &import, "pass -noTriggers").await;
    grid.admin().must(&format!("{import} -noTriggers")).await;
    assert_eq!(session.number("SELECT count(*) FROM t JOIN audit USING (id)").await.unwrap(), 1);
    grid.finish().await;
}
