//! The console, in Chromium. If `QUORATE_PICTURES` names a directory, a wide and a narrow screenshot of each state are
//! saved there.

use std::process::Stdio;
use std::time::{Duration, Instant};

use quorate_tests::grid::{Grid, Options};
use quorate_tests::wait::Stalls;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

/// `tests/drivers/console.py`.
pub(super) struct Browser(Child, Lines<BufReader<ChildStdout>>);

impl Browser {
    pub(super) fn open(address: &str) -> Browser {
        let mut command = super::drivers::command(&["console.py", &format!("http://{address}/")]);
        let mut child = command
            .args(std::env::var_os("QUORATE_PICTURES"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let answers = BufReader::new(child.stdout.take().unwrap()).lines();
        Browser(child, answers)
    }

    async fn send(&mut self, line: &str) {
        self.0.stdin.as_mut().unwrap().write_all(format!("{line}\n").as_bytes()).await.unwrap();
        assert!(self.1.next_line().await.unwrap().is_some(), "the browser has failed at: {line}");
    }

    /// Waits until a part of the page has this text.
    pub(super) async fn await_text(&mut self, part: &str, text: &str) {
        self.send(&format!("until document.querySelector({part:?})?.innerText.includes({text:?})")).await;
    }

    pub(super) async fn close(mut self) {
        drop(self.0.stdin.take());
        assert!(self.0.wait().await.unwrap().success());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn the_console_shows_failures_at_once_with_the_commands_to_run() {
    let mut grid =
        Grid::start_with(Options { config: "slow_statement = '10ms'".to_owned(), ..Options::default() }).await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    // A lock is lost in a leadership transfer.
    grid.await_leaders_spread().await;
    let mut browser = Browser::open(&address);
    browser.await_text("#verdict", "All is well").await;
    browser.await_text("#curves", "Requests per second").await;
    browser.send("look well").await;

    // The session is on another instance than the page's. User-supplied text must be escaped.
    let (mut holder, mut waiter) = (grid.session(2), grid.session(3));
    let table = "\"<img src=x onerror=alert(1)>\"";
    holder
        .batch(&format!("CREATE TABLE {table} (id int PRIMARY KEY, v text); INSERT INTO {table} VALUES (1, '')"))
        .await
        .unwrap();
    let update = format!("UPDATE {table} SET v = 'a secret' WHERE id = 1");
    holder.batch(&format!("BEGIN; {update}")).await.unwrap();
    let watch = async {
        browser.await_text("#transactions", "quorate-admin xactRollback demo ").await;
        browser.send("look blocked").await;
        holder.batch("ROLLBACK").await.unwrap();
    };
    tokio::join!(watch, waiter.batch(&update)).1.unwrap();
    browser.await_text("#slow", "<img src=x").await;
    browser.send("until !document.querySelector('img') && !document.body.innerText.includes('a secret')").await;

    for (key, focus) in [("Tab", "Pause"), ("Enter", "Paused"), ("Enter", "Pause")] {
        browser.send(&format!("key {key}")).await;
        browser.send(&format!("until document.activeElement.innerText == {focus:?}")).await;
    }

    let led = grid
        .status()
        .await
        .unwrap()
        .elements
        .iter()
        .find(|it| it.leader && it.instance == "instance2")
        .unwrap()
        .replica_set;
    let (stalls, began) = (Stalls::watch(), Instant::now());
    grid.kill(2);
    browser.await_text("#instances", "down").await;
    let (took, stalled) = (began.elapsed(), stalls.total());
    println!("a killed instance was shown after {took:?}");
    assert!(took < Duration::from_secs(1) + stalled, "{took:?}, of which the machine stood still for {stalled:?}");
    browser.await_text("#verdict", "Needs attention").await;
    browser.await_text("#verdict .command", "quorate start").await;
    browser.await_text("#failovers", &format!("demo/{led}")).await;
    browser.send("look one-down").await;
    grid.kill(3);
    browser.await_text("#verdict", "Data is unavailable").await;
    browser.send("look two-down").await;
    grid.kill(1);
    browser.await_text("#verdict", "localhost.instance1 does not answer").await;
    browser.send("look silent").await;
    (1..=3).for_each(|number| grid.restart(number));
    browser.await_text("#verdict", "All is well").await;
    browser.close().await;
    grid.finish().await;
}
