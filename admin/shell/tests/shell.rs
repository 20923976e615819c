//! The shell against a gateway: output, exit codes, lost connections.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use quorate_gateway::{Config, Databases, Gateway, TerminationReason};
use quorate_shell::source::Source;
use quorate_shell::{Args, EXIT_CONNECTION, EXIT_FATAL, EXIT_OK, EXIT_SCRIPT, run_with};
use quorate_sql::error::Error;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::storage::Database;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

struct OneDatabase(Arc<dyn Database>);

impl Databases for OneDatabase {
    fn roles(&self) -> Result<Arc<quorate_sql::catalog::Roles>, Error> {
        Ok(self.0.roles())
    }

    fn open(&self, _name: &str) -> Result<Arc<dyn Database>, Error> {
        Ok(self.0.clone())
    }
}

struct Server {
    gateway: Arc<Gateway>,
    address: String,
    shutdown: CancellationToken,
}

async fn server() -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let gateway = Arc::new(Gateway::new(
        Config::default(),
        Arc::new(OneDatabase(Arc::new(MemoryDatabase::new()))),
        Arc::default(),
    ));
    let shutdown = CancellationToken::new();
    tokio::spawn(gateway.clone().serve(listener.into(), shutdown.clone()));
    Server { gateway, address, shutdown }
}

/// Captured output.
#[derive(Clone, Default)]
struct Sink(Arc<std::sync::Mutex<Vec<u8>>>);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("no panic holds it").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Sink {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().expect("no panic holds it").clone()).expect("text")
    }
}

/// Runs the shell; returns exit code, results, messages.
async fn shell(args: Args) -> (i32, String, String) {
    shell_with(args, "").await
}

/// [`shell`] with something on its standard input.
async fn shell_with(args: Args, input: &str) -> (i32, String, String) {
    let (results, messages) = (Sink::default(), Sink::default());
    let input = Source::new(std::io::Cursor::new(input.to_owned()));
    let run = run_with(args, input, Box::new(results.clone()), Box::new(messages.clone()));
    let code = tokio::time::timeout(Duration::from_secs(30), run).await.expect("the shell ends");
    (code, results.text(), messages.text())
}

fn args(server: &Server) -> Args {
    Args { url: format!("postgres://ann@{}/demo", server.address), ..Args::default() }
}

fn script(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(text.as_bytes()).expect("written");
    file
}

async fn run_script(server: &Server, text: &str, keep_going: bool) -> (i32, String, String) {
    let file = script(text);
    shell(Args { files: vec![file.path().to_path_buf()], keep_going, ..args(server) }).await
}

#[tokio::test]
async fn commands_print_results_and_tags() {
    let server = server().await;
    let commands = [
        "CREATE TABLE t (id int PRIMARY KEY, v text)",
        "INSERT INTO t VALUES (1, 'one'), (2, NULL)",
        "SELECT * FROM t ORDER BY id",
    ];
    let (code, results, messages) =
        shell(Args { commands: commands.map(str::to_string).to_vec(), ..args(&server) }).await;
    assert_eq!((code, messages.as_str()), (EXIT_OK, ""));
    assert_eq!(results, "CREATE TABLE\nINSERT 0 2\n id |  v  \n----+-----\n  1 | one\n  2 | \n(2 rows)\n\n");
}

#[tokio::test]
async fn a_script_stops_at_its_first_error_and_shows_the_position() {
    let server = server().await;
    let text = "SELECT 1;\nSELECT 1,\n  nonsense;\nSELECT 2;\n";
    let (code, results, messages) = run_script(&server, text, false).await;
    assert_eq!(code, EXIT_SCRIPT);
    assert!(results.contains(" 1\n") && !results.contains(" 2\n"), "{results}");
    assert!(
        messages.contains("ERROR:  column \"nonsense\" does not exist\nLINE 2:   nonsense;\n          ^\n"),
        "{messages}"
    );
    let (code, results, _) = run_script(&server, text, true).await;
    assert_eq!(code, EXIT_SCRIPT);
    assert!(results.contains(" 2\n"), "{results}");
}

#[tokio::test]
async fn scripts_carry_copy_data_and_commands() {
    let server = server().await;
    let text = "\\restrict key\nCREATE TABLE t (id int PRIMARY KEY, v text);\nCOPY t FROM STDIN;\n1\tone\n2\t\\N\n\\.\n\
                \\unrestrict key\n\\t on\n\\a\n\\pset null none\nSELECT v FROM t ORDER BY v \\g\n\\echo done\n";
    let (code, results, messages) = run_script(&server, text, false).await;
    assert_eq!((code, messages.as_str()), (EXIT_OK, ""));
    assert!(results.contains("COPY 2\n"), "{results}");
    assert!(results.ends_with("one\nnone\ndone\n"), "{results}");
}

#[tokio::test]
async fn copy_output_can_be_copied_back_in() {
    let server = server().await;
    let (code, ..) =
        run_script(&server, "CREATE TABLE t (v text PRIMARY KEY);\nINSERT INTO t VALUES ('a'), ('b');\n", false).await;
    assert_eq!(code, EXIT_OK);
    let copy = |command: &str| Args { commands: vec![command.to_string()], ..args(&server) };
    let (_, data, messages) = shell_with(copy("COPY t TO STDOUT"), "").await;
    assert_eq!((data.as_str(), messages.as_str()), ("a\nb\n", ""));
    run_script(&server, "DELETE FROM t;\n", false).await;
    let (_, output, _) = shell_with(copy("COPY t FROM STDIN"), "a\nb\n").await;
    assert_eq!(output, "COPY 2\n");
}

#[tokio::test]
async fn commands_read_copy_data_from_standard_input() {
    let server = server().await;
    let commands = [
        "CREATE TABLE t (id int PRIMARY KEY, v text)",
        "COPY t FROM STDIN WITH (FORMAT csv)",
        "COPY t FROM STDIN",
        "SELECT id, octet_length(v) FROM t ORDER BY id",
    ];
    let args = Args { commands: commands.map(str::to_string).to_vec(), no_align: true, ..args(&server) };
    // The line feed within the quotes is one of Windows.
    let (code, results, messages) = shell_with(args, "1,\"a\r\nb\"\n2,c\n\\.\n3\tdef\n").await;
    assert_eq!((code, messages.as_str()), (EXIT_OK, ""));
    assert_eq!(results, "CREATE TABLE\nCOPY 2\nCOPY 1\nid|octet_length\n1|4\n2|1\n3|3\n(3 rows)\n");
}

/// Simulates a full disk or a closed pipe.
struct FailingWriter(std::io::ErrorKind);

impl Write for FailingWriter {
    fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
        Err(self.0.into())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn results_that_cannot_be_written_end_the_run() {
    let server = server().await;
    run_script(&server, "CREATE TABLE t (v text PRIMARY KEY);\nINSERT INTO t VALUES ('a');\n", false).await;
    for (kind, message) in
        [(std::io::ErrorKind::StorageFull, "could not be written"), (std::io::ErrorKind::BrokenPipe, "")]
    {
        for command in ["COPY t TO STDOUT", "SELECT 1"] {
            let commands = [command, "DELETE FROM t"].map(str::to_string).to_vec();
            let (args, messages) = (Args { commands, ..args(&server) }, Sink::default());
            let input = Source::new(&b""[..]);
            assert_eq!(
                run_with(args, input, Box::new(FailingWriter(kind)), Box::new(messages.clone())).await,
                EXIT_FATAL
            );
            assert_eq!(messages.text().is_empty(), message.is_empty(), "{}", messages.text());
            assert!(messages.text().contains(message), "{}", messages.text());
        }
    }
    let (_, left, _) = shell(Args { commands: vec!["COPY t TO STDOUT".to_string()], ..args(&server) }).await;
    assert_eq!(left, "a\n", "nothing runs after it");
}

#[tokio::test]
async fn quit_ends_the_script_that_it_is_in() {
    let server = server().await;
    let inner = script("\\echo inner\n\\q\n\\echo never\n");
    let outer = script(&format!("\\i {}\n\\echo outer\n", inner.path().display()));
    let files = [inner.path(), outer.path()].map(std::path::Path::to_path_buf).to_vec();
    let (code, results, _) = shell(Args { files, ..args(&server) }).await;
    assert_eq!((code, results.as_str()), (EXIT_OK, "inner\ninner\nouter\n"));
}

#[tokio::test]
async fn strings_keep_their_carriage_returns() {
    let server = server().await;
    let (code, results, _) = run_script(&server, "\\t on\r\nSELECT octet_length('a\r\nb');\r\n", false).await;
    assert!(code == EXIT_OK && results.lines().any(|line| line.trim() == "4"), "{results}");
}

#[tokio::test]
async fn scripts_and_copy_data_may_have_any_line_end() {
    for line_end in ["\n", "\r\n", "\r"] {
        let server = server().await;
        let text = "-- note\nCREATE TABLE t (v text);\nCOPY t FROM STDIN;\na\nb\n\\.\nCOPY t FROM STDIN;\nc\nd";
        let (code, results, messages) = run_script(&server, &text.replace('\n', line_end), false).await;
        assert_eq!((code, messages.as_str()), (EXIT_OK, ""), "{line_end:?}");
        assert_eq!(results, "CREATE TABLE\nCOPY 2\nCOPY 2\n", "{line_end:?}");
        let commands = vec!["COPY (SELECT v FROM t ORDER BY v) TO STDOUT".to_string()];
        assert_eq!(shell(Args { commands, ..args(&server) }).await.1, "a\nb\nc\nd\n", "{line_end:?}");
    }
}

#[tokio::test]
async fn tables_are_described() {
    let server = server().await;
    let text = "CREATE TABLE t (id int PRIMARY KEY, v varchar(10) NOT NULL DEFAULT 'x');\n\\d t\n\\dt\n";
    let (code, results, messages) = run_script(&server, text, false).await;
    assert_eq!((code, messages.as_str()), (EXIT_OK, ""));
    for part in [
        "Table \"public.t\"",
        " id     | integer ",
        "character varying(10)",
        "not null",
        "Primary key: (id)",
        "Distribution: HASH (id)",
    ] {
        assert!(results.contains(part), "{part:?} is missing in\n{results}");
    }
    let (_, results, messages) = run_script(&server, "CREATE VIEW w AS SELECT v FROM t;\n\\d w\n", false).await;
    assert!(results.contains("View \"public.w\"") && results.contains("character varying(10)"), "{results}{messages}");
    let (code, _, messages) = run_script(&server, "\\d nothing\n", false).await;
    assert_eq!(code, EXIT_SCRIPT);
    assert!(messages.contains("Did not find any table named \"nothing\""), "{messages}");
}

#[tokio::test]
async fn a_server_that_cannot_be_reached_is_skipped() {
    let server = server().await;
    // A port that was just released, so nothing listens on it.
    let unused = TcpListener::bind("127.0.0.1:0").await.expect("a port").local_addr().expect("bound");
    let url = format!("postgres://ann@{unused},{}/demo", server.address);
    let (code, results, _) = shell(Args { url, commands: vec!["\\conninfo".to_string()], ..Args::default() }).await;
    assert_eq!(code, EXIT_OK);
    assert!(results.contains(&server.address), "{results}");
    let (code, _, messages) = shell(Args { url: format!("postgres://{unused}/demo"), ..Args::default() }).await;
    assert_eq!(code, EXIT_FATAL);
    assert!(messages.contains(&unused.to_string()), "{messages}");
    assert_eq!(shell(Args { url: "nonsense".to_string(), ..Args::default() }).await.0, EXIT_FATAL);
}

#[tokio::test]
async fn a_script_that_loses_its_connection_says_that_the_outcome_is_unknown() {
    let server = server().await;
    let text = "SELECT count(*) FROM generate_series(1, 100000000000);\nSELECT 1;\n";
    let stop = async {
        while !server.gateway.connections().iter().any(|connection| connection.busy) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        server.shutdown.cancel();
    };
    let ((code, results, messages), ()) = tokio::join!(run_script(&server, text, false), stop);
    assert_eq!(code, EXIT_CONNECTION);
    assert_eq!(results, "");
    assert!(messages.contains("was lost") && messages.contains("outcome of the statement is unknown"), "{messages}");
}

#[tokio::test]
async fn a_connection_lost_between_statements_is_noticed_before_the_next_is_sent() {
    use quorate_shell::wire::{Connection, Failure, Target};
    let server = server().await;
    let target: Target = args(&server).url.parse().expect("a URL");
    let (mut connection, _) = Connection::open(&target, 0).await.expect("connects");
    connection.check().expect("it is there");
    assert_eq!(server.gateway.disconnect_all("demo", TerminationReason::AdminShutdown).await, 1);
    let noticed = async {
        loop {
            match connection.check() {
                Ok(()) => tokio::time::sleep(Duration::from_millis(5)).await,
                Err(failure) => break failure,
            }
        }
    };
    let failure = tokio::time::timeout(Duration::from_secs(30), noticed).await.expect("noticed");
    assert!(matches!(&failure, Failure::Lost(text) if text.contains("administrator command")), "{failure:?}");
}

/// The rows of a query, unaligned.
async fn rows(server: &Server, query: &str) -> String {
    shell(Args { commands: vec![query.to_owned()], no_align: true, tuples_only: true, ..args(server) }).await.1
}

#[tokio::test]
async fn files_with_a_byte_order_mark_are_read_and_others_are_refused_with_their_encoding() {
    let server = server().await;
    let text = "\u{feff}SELECT 'é' || 1;\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, expected) in [
        (text.as_bytes(), Ok("é1\n")),
        (&utf16, Ok("é1\n")),
        (&utf16[2..], Err("UTF-16")),
        (&utf16[..utf16.len() - 1], Err("UTF-16LE")),
        (b"SELECT '\xE9';", Err("not UTF-8")),
    ] {
        let file = script("");
        std::fs::write(&file, bytes).expect("written");
        let files = vec![file.path().to_path_buf()];
        let (code, results, messages) = shell(Args { files, no_align: true, tuples_only: true, ..args(&server) }).await;
        match expected {
            Ok(rows) => assert_eq!((code, results.as_str()), (EXIT_OK, rows), "{messages}"),
            Err(cause) => assert!(code == EXIT_FATAL && messages.contains(cause), "{messages}"),
        }
    }
}

#[tokio::test]
async fn a_single_transaction_commits_all_or_nothing() {
    let server = server().await;
    rows(&server, "CREATE TABLE t (id int PRIMARY KEY)").await;
    for (end, expected, count) in [
        ("SELECT 1 / 0;", EXIT_SCRIPT, "0\n"),
        ("\\set ON_ERROR_STOP off\nSELECT 1 / 0;", EXIT_SCRIPT, "0\n"),
        ("\\i missing.sql", EXIT_SCRIPT, "0\n"),
        ("\\set ON_ERROR_STOP off\n\\copy t from missing.csv", EXIT_SCRIPT, "0\n"),
        ("\\connect demo", EXIT_SCRIPT, "0\n"),
        ("\\if true", EXIT_SCRIPT, "0\n"),
        ("", EXIT_OK, "2\n"),
    ] {
        let file = script(&format!("INSERT INTO t VALUES (2);\n{end}"));
        let (commands, files) = (vec!["INSERT INTO t VALUES (1)".to_owned()], vec![file.path().to_path_buf()]);
        assert_eq!(
            shell(Args { commands, files, single_transaction: true, ..args(&server) }).await.0,
            expected,
            "{end}"
        );
        assert_eq!(rows(&server, "SELECT count(*) FROM t").await, count, "{end}");
    }
}

#[tokio::test]
async fn files_and_programs_lose_nothing_silently() {
    let (server, folder) = (server().await, tempfile::tempdir().expect("a directory"));
    let (kept, wide, spaced) = (folder.path().join("kept"), folder.path().join("wide"), folder.path().join("a b.sql"));
    std::fs::write(&kept, "an older and longer result\n").expect("written");
    std::fs::write(&wide, b"\xff\xfeG\0\xfc\0\n\0").expect("written");
    std::fs::write(&spaced, "INSERT INTO t VALUES ('unfinished')\n\\q\nSELECT 1 / 0;").expect("written");
    rows(&server, "CREATE TABLE t (v text)").await;
    let (file, wide) = (kept.display(), wide.display());
    for (text, expected) in [
        (format!("SELECT 1 / 0 \\g {file}"), EXIT_SCRIPT),
        (format!("\\o {file} too"), EXIT_SCRIPT),
        ("\\copy (SELECT generate_series(1, 100000)) TO PROGRAM 'true'".to_owned(), EXIT_SCRIPT),
        (format!("\\copy t FROM '{wide}' (ENCODING 'latin1')"), EXIT_SCRIPT),
        (format!("\\COPY t FROM '{wide}' (ENCODING 'utf-8')"), EXIT_OK),
        (format!("\\i {}", spaced.display()), EXIT_OK),
    ] {
        assert_eq!(run_script(&server, &text, false).await.0, expected, "{text}");
    }
    assert_eq!(rows(&server, "SELECT v FROM t ORDER BY v").await, "Gü\nunfinished\n");
    assert_eq!(std::fs::read_to_string(&kept).expect("text"), "an older and longer result\n");
    run_script(&server, &format!("SELECT 1 a, 2 a, 3 a_2 \\g (format=json) {file}"), false).await;
    assert_eq!(std::fs::read_to_string(&kept).expect("text"), "{\"a\":1,\"a_3\":2,\"a_2\":3}\n");
}

#[tokio::test]
async fn restricted_and_skipped_lines_run_no_program() {
    let (server, folder) = (server().await, tempfile::tempdir().expect("a directory"));
    let touch = format!("touch {}/ran", folder.path().display());
    let text = format!(
        "\\restrict key\n\\! {touch}\n\\unrestrict `{touch}`\n\\if `{touch}`\n\
         SELECT 1 \\g | {touch}\n;\n\\unrestrict key\n\
         \\if false\n\\echo `{touch}`\n\\if `{touch}`\n\\endif\n\
         COPY t FROM STDIN;\n\\endif\n\\! {touch}\n\\.\n\\endif\n\
         COPY missing FROM STDIN;\n\\! {touch}\n\\.\n\\echo done\n"
    );
    let (code, results, messages) = run_script(&server, &text, true).await;
    assert!(code == EXIT_SCRIPT && results.ends_with("done\n"), "{results}{messages}");
    assert_eq!(messages.matches("restricted").count(), 3, "{messages}");
    assert!(messages.contains(":3: \\unrestrict: wrong key") && !folder.path().join("ran").exists(), "{messages}");
}

#[tokio::test]
async fn the_data_of_a_refused_copy_is_skipped_however_the_copy_is_sent() {
    let (refused, accepted) = ("COPY missing FROM STDIN", "COPY t FROM STDIN");
    let (skipped, stored) = ("\\echo ran\n\\.\n", "1\n\\.\n");
    let file = script("\\copy missing from pstdin\n\\if false\n\\copy t from pstdin\n\\endif\n\\copy t from pstdin\n");
    for (lines, rows) in [
        (format!("{refused} \\g\n{skipped}\\g\n{skipped}"), 0),
        (format!("{refused} \\g (format=wrong)\n{skipped}"), 0),
        (format!("\\restrict k\n{accepted} \\g\n{skipped}"), 0),
        (format!("{accepted};\n{stored}\\restrict k\n\\g\n{skipped}"), 1),
        (format!("{accepted} \\g :'unclosed\n{skipped}"), 0),
        (format!("\\copy missing from pstdin\n{skipped}\\copy t from pstdin\n{stored}"), 1),
        (format!("CREATE PROCEDURE p() BEGIN ATOMIC SELECT 1; {accepted}; END;\n"), 0),
        (format!("INSERT INTO t VALUES (1);\n{refused} \\g 'unclosed\n{skipped}\\g\n{skipped}"), 1),
        (format!("INSERT INTO t VALUES (1)\n\\copy missing from stdin\n{skipped};\n"), 1),
        (format!("\\i {}\n{skipped}{stored}", file.path().display()), 1),
        (format!("{refused} \\gset\n{skipped}"), 0),
        (format!("SELECT ';' \\; {refused} \\; {accepted};\n{skipped}{skipped}"), 0),
        (format!("{accepted} \\; {refused};\n{stored}{skipped}"), 0),
        (format!("VALUES ('{refused}'), ('{accepted}') \\gexec\n{skipped}{stored}"), 1),
        (format!("\\if false\n{accepted} \\g\n{skipped}SELECT 1 \\g\n\\endif\n"), 0),
    ] {
        let text = format!("CREATE TABLE t (v int);\n{lines}SELECT 'rows: ' || count(*) FROM t;\n");
        let (_, results, messages) = shell_with(Args { keep_going: true, ..args(&server().await) }, &text).await;
        assert!(results.contains(&format!("rows: {rows}")) && !results.contains("ran"), "{lines}{results}{messages}");
    }
    let server = server().await;
    let commands = ["CREATE TABLE t (v int)", refused, accepted, "SELECT sum(v) FROM t"].map(str::to_owned).into();
    let args = Args { commands, keep_going: true, tuples_only: true, no_align: true, ..args(&server) };
    assert_eq!(shell_with(args, "7\n\\.\n1\n\\.\n").await.1, "1\n");
}

#[tokio::test]
async fn a_failed_copy_stores_nothing_and_its_data_is_skipped() {
    let server = server().await;
    let data = "x\n".repeat(200_000);
    let text = format!(
        "CREATE TABLE t (v int);\nCOPY t FROM STDIN;\n{data}\\.\nCOPY t FROM STDIN \\g\n{data}\\.\n\
         \\copy t from program 'echo 1; exit 7'\n\
         \\copy t from missing.csv\n\\copy (SELECT 1) to /dev/full\nSELECT 41 + count(*) FROM t;\n"
    );
    let (code, results, messages) = run_script(&server, &text, true).await;
    assert!(code == EXIT_SCRIPT && results.contains(" 41\n"), "{results}{messages}");
    assert_eq!(messages.matches("ERROR").count(), 2, "{messages}");
    for cause in ["exit status: 7", "missing.csv: No such file", "/dev/full: No space left"] {
        assert!(messages.contains(cause), "{messages}");
    }
}

#[tokio::test]
async fn a_script_ends_when_it_cannot_change_its_connection() {
    let server = server().await;
    let (code, results, _) = run_script(&server, "\\c demo ann - none\n\\echo never\n", true).await;
    assert_eq!((code, results.as_str()), (EXIT_SCRIPT, ""));
}

#[tokio::test]
async fn json_lines_keep_the_types_of_values() {
    let server = server().await;
    let query =
        "SELECT 1.50 AS n, 'NaN'::float8 AS f, true AS b, NULL AS \"a\"\"b\", E'x\\n\"' AS t, E'[1,\\n2]'::json AS j";
    let commands = ["SET application_name = json", query].map(str::to_owned).to_vec();
    let expected = r#"{"n":1.50,"f":"NaN","b":true,"a\"b":null,"t":"x\n\"","j":[1, 2]}"#;
    assert_eq!(shell(Args { commands, json: true, ..args(&server) }).await.1, format!("{expected}\n"));
}

#[tokio::test]
async fn large_results_stream_and_small_ones_wait_for_success() {
    let server = server().await;
    for format in ["csv", "json", "unaligned"] {
        let with = |query: &str| Args {
            commands: vec![query.to_owned()],
            options: vec![format!("format={format}")],
            ..args(&server)
        };
        // Only rows that are printed before the result has ended can precede its error. The server itself holds
        // back 4 MiB.
        let query = |rows| format!("SELECT repeat('x', 500), 1 / ({rows} - n) FROM generate_series(1, {rows}) n");
        let (code, results, _) = shell(with(&query(20_000))).await;
        assert!(code == EXIT_SCRIPT && results.lines().count() > 1000 && results.ends_with('\n'), "{format}");
        assert_eq!(shell(with(&query(5))).await.1, "", "{format}");
    }
}

#[tokio::test]
async fn only_errors_show_their_context() {
    let server = server().await;
    let text = "DO $$ BEGIN RAISE NOTICE 'step'; RAISE 'stop'; END $$;\n";
    let (_, _, messages) = run_script(&server, text, false).await;
    let lines = Vec::from_iter(messages.lines());
    assert!(lines[0].ends_with(":1: NOTICE:  step") && lines[1].ends_with(":1: ERROR:  stop"), "{messages}");
    assert!(lines[2].starts_with("CONTEXT:"), "{messages}");
}
