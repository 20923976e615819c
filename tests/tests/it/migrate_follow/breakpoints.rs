//! A migration whose statements pass through proxies, so that a test can act at an exact step of a run.

use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::instance::program;
use quorate_tests::postgres::Postgres;
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::{Mutex, oneshot};

use crate::migrate::{expect_run, session};

/// The statement that closes the source.
pub(crate) const CLOSING: &str = "CONNECTION LIMIT 0";
/// After [`CLOSING`], the first statement that follows the last changes.
pub(crate) const APPLIED: &str = "attgenerated";
/// The statement that gives the copy its final name.
pub(crate) const RENAMING: &str = "RENAME TO \"moved\"";

/// Holds a statement back until it is dropped.
pub(crate) type BreakpointGuard = oneshot::Sender<()>;
/// A part of the next statement to hold back.
type Breakpoint = Arc<Mutex<Option<(&'static str, oneshot::Sender<BreakpointGuard>)>>>;

#[derive(Clone, Copy)]
pub(crate) enum Side {
    Postgres,
    Grid,
}

/// Moves PostgreSQL's database `demo` to the grid's `moved`.
pub(crate) struct Migration {
    postgres: Postgres,
    pub(crate) grid: Grid,
    pub(crate) program: PathBuf,
    /// The role that connects to PostgreSQL.
    pub(crate) role: &'static str,
    proxy_ports: [u16; 2],
    breakpoint: Breakpoint,
}

async fn forward(client: TcpStream, port: u16, breakpoint: Breakpoint) -> std::io::Result<()> {
    let server = TcpStream::connect(("127.0.0.1", port)).await?;
    [&client, &server].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.into_split(), server.into_split());
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
    let mut buffer = vec![0; 1 << 16];
    while let length @ 1.. = from_client.read(&mut buffer).await? {
        let text = String::from_utf8_lossy(&buffer[..length]);
        let reached = breakpoint.lock().await.take_if(|(part, _)| text.contains(*part));
        if let Some((_, test)) = reached {
            let (held, released) = oneshot::channel();
            drop(test.send(held));
            released.await.ok();
        }
        to_server.write_all(&buffer[..length]).await?;
    }
    Ok(())
}

async fn start_proxy(port: u16, breakpoint: Breakpoint) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own_port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, port, Arc::clone(&breakpoint)));
        }
    });
    own_port
}

impl Migration {
    /// Starts both servers, each with the role `guest`. The source has the table `t` with the rows (1, 1) and (2, 2).
    pub(crate) async fn new() -> Migration {
        let ((postgres, grid), breakpoint) = (super::servers().await, Breakpoint::default());
        let proxy_ports = [
            start_proxy(postgres.gateways().ports[0], Arc::clone(&breakpoint)).await,
            start_proxy(grid.gateways().ports[0], Arc::clone(&breakpoint)).await,
        ];
        grid.session(1).batch("CREATE ROLE guest").await.unwrap();
        let migration =
            Migration { postgres, grid, program: program("quorate"), role: "quorate", proxy_ports, breakpoint };
        let schema = "CREATE ROLE guest; CREATE TABLE t (id int PRIMARY KEY, v int); GRANT SELECT ON t TO guest;
            INSERT INTO t VALUES (1, 1), (2, 2); CREATE FUNCTION fee() RETURNS int LANGUAGE sql AS 'SELECT 1'";
        migration.write(Side::Postgres, schema).await;
        migration
    }

    pub(crate) fn command(&self, options: &str) -> Command {
        let [from, to] = self.proxy_ports;
        let mut command = Command::new(&self.program);
        command.args(["migrate", "--from", &format!("postgres://{}@127.0.0.1:{from}/demo", self.role)]);
        command.arg(format!("postgres://quorate@127.0.0.1:{to}/moved")).args(options.split(' ')).kill_on_drop(true);
        command
    }

    pub(crate) async fn run(&self, options: &str, code: i32, parts: &[&str]) -> String {
        expect_run(&mut self.command(options), code, parts).await
    }

    /// Makes the copy, and stops following.
    pub(crate) async fn copy(&self) {
        super::start(&mut self.command("--follow"), "Applying the source's changes").await.kill().await.unwrap();
    }

    /// Cuts over with a way back, and stops following.
    pub(crate) async fn cut_over_with_reverse(&self) {
        let command = &mut self.command("--follow --cutover --reverse");
        super::start(command, "Applying the grid's changes").await.kill().await.unwrap();
    }

    /// Sets a breakpoint at the next statement that contains `part`. The result waits until it is reached.
    pub(crate) async fn break_at(&self, part: &'static str) -> impl Future<Output = BreakpointGuard> + use<> {
        let (test, reached) = oneshot::channel();
        *self.breakpoint.lock().await = Some((part, test));
        async move { tokio::time::timeout(4 * SETTLE, reached).await.expect(part).unwrap() }
    }

    /// Like [`Migration::run`], but does `action` just before the run reaches the last of `steps`.
    pub(crate) async fn run_with<T>(
        &self,
        (steps, action): (&[&'static str], impl Future<Output = T>),
        options: &str,
        code: i32,
        parts: &[&str],
    ) -> String {
        let first = self.break_at(steps[0]).await;
        let act = async {
            let mut held = first.await;
            for step in &steps[1..] {
                let next = self.break_at(step).await;
                drop(held);
                held = next.await;
            }
            let result = action.await;
            drop(held);
            result
        };
        tokio::join!(self.run(options, code, parts), act).0
    }

    /// Kills a cutover that has sent its rename, and waits until that has taken effect.
    pub(crate) async fn kill_cutover_at_rename(&self) {
        let renaming = self.break_at(RENAMING).await;
        let mut child = self.command("--cutover").stdout(Stdio::null()).spawn().unwrap();
        let held = renaming.await;
        child.kill().await.unwrap();
        drop(held);
        eventually("the copy is renamed", SETTLE, async || Ok(session(&self.grid, "moved").batch("SELECT").await?))
            .await;
    }

    pub(crate) async fn database_in_grid(&self) -> String {
        self.grid.session(1).value("SELECT datname FROM pg_database WHERE datname LIKE 'moved%'").await.unwrap()
    }

    /// A superuser's session, which can write in a closed database too.
    pub(crate) async fn session(&self, side: Side) -> Session {
        let mut session = match side {
            Side::Postgres => self.postgres.gateways().only(0),
            Side::Grid => session(&self.grid, &self.database_in_grid().await),
        };
        session.batch("SET default_transaction_read_only = off").await.unwrap();
        session
    }

    pub(crate) async fn write(&self, side: Side, sql: &str) {
        self.session(side).await.batch(sql).await.unwrap_or_else(|failure| panic!("{sql}: {failure}"));
    }

    pub(crate) async fn value(&self, side: Side, query: &str) -> String {
        self.session(side).await.value(query).await.unwrap()
    }

    /// The values of `t`, in the order of their keys.
    pub(crate) async fn values(&self, side: Side) -> String {
        self.value(side, "SELECT string_agg(v::text, ' ' ORDER BY id) FROM t").await
    }
}
