//! `quorate sql` on a pseudo-terminal.
//!
//! Keys are sent only while the line editor reads, or while the test knows what else runs. Every wait is for output.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::time::Instant;

use nix::pty::{Winsize, openpty};
use quorate_tests::grid::Grid;
use quorate_tests::instance::program;
use quorate_tests::wait::eventually;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;

use super::{LIMIT, small_grid, url};

/// The editor turns bracketed paste on once for each line, when the terminal is in raw mode.
const EDITOR_READS: &str = "\x1b[?2004h";
const CTRL_C: &str = "\x03";
const CTRL_U: &str = "\x15";
const BACKSPACE: &str = "\x7f";

struct Terminal {
    keyboard: File,
    screen: mpsc::UnboundedReceiver<Vec<u8>>,
    unread: Vec<u8>,
    shell: Child,
}

impl Terminal {
    /// 24 lines of 80 columns. The grid's folder is the home and the working directory.
    async fn open(grid: &Grid, environment: &[(&str, &str)]) -> Terminal {
        let pty = openpty(&Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 }, None).unwrap();
        // Only a controlling terminal turns Ctrl-C into a signal.
        let mut command = Command::new("setsid");
        command.arg("--ctty").arg(program("quorate")).args(["sql", &url(grid.gateways().ports[0], "demo")]);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("TERM", "xterm");
        command.env("HOME", grid.folder()).current_dir(grid.folder()).envs(environment.iter().copied());
        let side = || pty.slave.try_clone().unwrap();
        let shell = command.stdin(side()).stdout(side()).stderr(side()).kill_on_drop(true).spawn().unwrap();
        let (keyboard, (sender, screen)) = (File::from(pty.master), mpsc::unbounded_channel());
        let mut reader = keyboard.try_clone().unwrap();
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(length @ 1..) = reader.read(&mut bytes) {
                drop(sender.send(bytes[..length].to_vec()));
            }
        });
        let mut terminal = Terminal { keyboard, screen, unread: Vec::new(), shell };
        terminal.read_until(EDITOR_READS).await;
        terminal
    }

    fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// The output up to and including a text.
    async fn read_until(&mut self, text: &str) -> String {
        let deadline = tokio::time::Instant::now() + LIMIT;
        loop {
            if let Some(at) = self.unread.windows(text.len()).position(|bytes| bytes == text.as_bytes()) {
                return String::from_utf8_lossy(self.unread.drain(..at + text.len()).as_slice()).into_owned();
            }
            match tokio::time::timeout_at(deadline, self.screen.recv()).await {
                Ok(Some(bytes)) => self.unread.extend(bytes),
                _ => panic!("{text:?} did not appear after {:?}", String::from_utf8_lossy(&self.unread)),
            }
        }
    }

    /// Ends the line with these keys, and returns the output before the next prompt.
    async fn enter(&mut self, keys: &str) -> String {
        self.press(&format!("{keys}\r"));
        self.read_until(EDITOR_READS).await
    }

    async fn expect(&mut self, keys: &str, part: &str) {
        let printed = self.enter(keys).await;
        assert!(printed.contains(part), "{keys:?} printed {printed:?}");
    }

    /// Replaces the line with `keys` and a Tab, which must give `completed`. On a busy machine, the names may be late
    /// for the first Tab.
    async fn complete(&mut self, keys: &str, completed: &str) {
        let started = Instant::now();
        loop {
            self.press(&format!("\x05{CTRL_U}{keys}\t§"));
            let printed = self.read_until("§").await;
            self.press(BACKSPACE);
            if printed.contains(completed) {
                return;
            }
            assert!(started.elapsed() < LIMIT, "{keys:?} gave {printed:?}");
        }
    }

    async fn quit(mut self) {
        self.press("\\q\r");
        assert!(tokio::time::timeout(LIMIT, self.shell.wait()).await.unwrap().unwrap().success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn completion_paging_and_ctrl_c_work_beside_5000_tables() {
    let grid = small_grid().await;
    let mut session = grid.session(1);
    session.batch("CREATE SCHEMA shop; CREATE TABLE shop.invoice (id int PRIMARY KEY, amount int)").await.unwrap();
    for batch in 0..10 {
        let tables = (0..500).map(|number| format!("CREATE TABLE t{:04}_wide (x int);", batch * 500 + number));
        session.batch(&tables.collect::<String>()).await.unwrap();
    }
    let mut terminal = Terminal::open(&grid, &[("NO_COLOR", "1"), ("PAGER", "sed s/^/paged:/")]).await;
    terminal.expect("BEGIN;", "BEGIN\r\n").await;
    let shells = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'quorate sql'";
    assert_eq!(session.number(shells).await.unwrap(), 1, "nothing is loaded before the first Tab");

    terminal.complete("sel", "select ").await;
    terminal.complete("\\wat", "\\watch ").await;
    terminal.complete("table t4999", "table t4999_wide ").await;
    terminal.complete("table shop.in", "table shop.invoice ").await;
    terminal.complete("select  from shop.invoice i\x01\x1bf\x06i.am", "select i.amount from").await;
    // This fails after the transaction's first query.
    terminal.expect(&format!("\x05{CTRL_U}SET TRANSACTION ISOLATION LEVEL READ COMMITTED;"), "SET\r\n").await;
    terminal.expect("SELECT 1 / 0;", "division by zero").await;
    terminal.complete("table t0007", "table t0007_wide ").await;
    terminal.expect(&format!("{CTRL_U}ROLLBACK; SET search_path = shop, public;"), "SET\r\n").await;
    terminal.complete("update inv", "update invoice ").await;

    terminal.expect(&format!("{CTRL_U}\\dt"), "paged:(5001 rows)").await;
    terminal.expect("\\dt t000?_wide", "\r\n(10 rows)").await;

    terminal.press("SELECT pg_sleep(600); SELECT 'not' || ' reached';\r");
    terminal.read_until("Running for").await;
    eventually("the statement runs", LIMIT, async || {
        let sleeping = format!("{shells} AND state = 'active' AND query LIKE 'SELECT pg_sleep%'");
        anyhow::ensure!(grid.session(1).number(&sleeping).await? == 1);
        Ok(())
    })
    .await;
    terminal.press(CTRL_C);
    let printed = terminal.read_until(EDITOR_READS).await;
    assert!(printed.contains("canceling statement") && !printed.contains("not reached"), "{printed}");
    terminal.expect("SELECT 'still' || ' here';", "still here").await;
    terminal.quit().await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_prompt_edits_watches_and_copies() {
    let grid = small_grid().await;
    let environment = [("EDITOR", "sed -i s/before/after/"), ("PAGER", "head -n 1 | sed s/^/paged:/")];
    let mut terminal = Terminal::open(&grid, &environment).await;
    terminal.expect("SELECT upper('before');", "\x1b[1;34mSELECT\x1b[0m").await;
    terminal.expect("\\e", "AFTER").await;

    terminal.enter("SELECT 1;\rSELECT 'typed' || ' ahead';").await;
    assert!(terminal.read_until(EDITOR_READS).await.contains("typed ahead"));

    // Ctrl-C drops the unfinished statement.
    terminal.enter("SELECT nonsense,").await;
    terminal.press(CTRL_C);
    terminal.read_until(EDITOR_READS).await;
    terminal.expect("CREATE TABLE t (a int, b text);", "CREATE TABLE\r\n").await;

    terminal.enter("COPY t FROM STDIN;").await;
    terminal.enter("1\tsel").await;
    terminal.expect("\\.", "COPY 1").await;
    terminal.press("\\copy t from program 'printf \"2\\tx\\n\"; until [ -e go ]; do sleep 0.1; done'\r");
    terminal.read_until(" MiB").await;
    std::fs::write(grid.folder().join("go"), "").unwrap();
    assert!(terminal.read_until(EDITOR_READS).await.contains("COPY 1"));

    terminal.press("SELECT string_agg(a || b, '+' ORDER BY a) FROM t \\watch 0.01\r");
    terminal.read_until("1sel+2x").await;
    terminal.read_until("(every 0.01s)").await;
    terminal.press(CTRL_C);
    terminal.read_until(EDITOR_READS).await;

    terminal.enter("\\x auto").await;
    terminal.expect("SELECT 1 AS a, 2 AS b;", " 1 | 2").await;
    terminal.expect("SELECT repeat('a', 50) AS a, repeat('b', 50) AS b;", "-[ RECORD 1 ]").await;
    terminal.enter("\\pset format csv").await;
    terminal.expect("SELECT chr(27) || '[2J';", "\\x1B[2J").await;
    // The pager ends before the result does.
    terminal.expect("SELECT generate_series(1, 50000) AS n;", "paged:n").await;
    terminal.quit().await;

    let mut terminal = Terminal::open(&grid, &[("NO_COLOR", "1")]).await;
    let printed = terminal.enter("SELECT 1;").await;
    assert!(printed.contains("(1 row)") && !printed.contains("\x1b[0m"), "{printed:?}");
    terminal.quit().await;
    grid.finish().await;
}
