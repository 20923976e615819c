//! `quorate demo`: a whole grid on this machine, from one command.
//!
//! The demo prepares a directory ([`layout`]), and runs each instance as a child process that it restarts when it dies
//! ([`children`]). It creates the grid and the database `demo` through the admin service, and loads a sample schema
//! ([`setup`]). Then it prints the addresses, and opens the SQL prompt or waits in the foreground.
//!
//! Every step is idempotent, so an interrupted or stopped demo resumes on its directory. The children end whenever the
//! demo ends, because each watches the pipe that is its standard input.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::Context as _;
use futures::future::LocalBoxFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use self::children::{Children, Event};
use self::layout::Layout;

mod children;
pub mod layout;
mod setup;

/// The name of the demo's database.
pub const DATABASE: &str = "demo";

/// Command line of `quorate demo`.
#[derive(Clone, Debug, clap::Args)]
pub struct DemoArgs {
    /// Data directory. An existing demo there is restarted with its data [default: $XDG_DATA_HOME/quorate/demo, or
    /// ~/.local/share/quorate/demo]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// SQL port of the first instance; the others use the next ports. Peer ports are 10 higher, console ports 20 higher
    /// [default: 7500]
    #[arg(long, value_name = "N")]
    pub base_port: Option<u16>,
    /// Number of instances: 1 (one copy of every row), or 3, 6 or 9 (three copies) [default: 3]
    #[arg(long, value_name = "N")]
    pub instances: Option<u16>,
    /// Number of replica sets over which rows are spread [default: the number of instances]
    #[arg(long, value_name = "N")]
    pub replica_sets: Option<u32>,
    /// Memory budget of each instance for this run, such as 1GiB [default: a quarter of the machine's memory for all
    /// instances together, and at least 512MiB each]
    #[arg(long, value_name = "BYTES")]
    pub memory_limit: Option<String>,
    /// Enable lease-based reads for this run. Faster, but assumes that clocks run at nearly the same rate
    #[arg(long)]
    pub read_lease: bool,
    /// Stay in the foreground without a SQL prompt, until Ctrl-C
    #[arg(long)]
    pub no_shell: bool,
}

/// Runs the demo until the user leaves the prompt or a signal ends it. All children have ended when this returns.
///
/// # Errors
/// Invalid arguments, an unusable directory or port, or an instance that cannot run, with the end of its log.
pub fn run(args: DemoArgs) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_demo(args))
}

async fn run_demo(args: DemoArgs) -> anyhow::Result<()> {
    let mut layout = Layout::open(&args)?;
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for Ctrl-C")?;
    let mut terminate = signal(SignalKind::terminate()).context("watch for SIGTERM")?;
    let mut hangup = signal(SignalKind::hangup()).context("watch for SIGHUP")?;

    print_line(&format!("{} in {}", layout.describe(), layout.folder().display()));
    let (mut children, mut events) = Children::start(&layout)?;

    let ready = tokio::select! {
        done = setup::bring_up(&mut layout) => done.map(|()| true),
        lost = wait_for_failure(&mut events) => Err(lost),
        _ = interrupt.recv() => Ok(false),
        _ = terminate.recv() => Ok(false),
        _ = hangup.recv() => Ok(false),
    };
    let ended = match ready {
        Ok(true) => {
            for instance in layout.instances() {
                let pid = children.pid(instance.number).map_or("-".to_owned(), |pid| pid.to_string());
                print_line(&format!(
                    "{} pid {pid} {} admin {}",
                    instance.name,
                    instance.url(),
                    instance.peer_address()
                ));
            }
            print_line(&format!("for applications: {}?{READ_COMMITTED}", layout.url()));
            print_line(&format!(
                "console: {}",
                layout.console().unwrap_or("none, because its ports are in use".to_owned())
            ));
            print_line("open to everybody on this machine: no passwords, no TLS");
            if crate::IS_QUICK_BUILD {
                print_line("this build is unoptimized and slow; after `make build`, `make demo` runs the fast one");
            }
            print_line("ready");
            let foreground = async {
                if args.no_shell {
                    interrupt.recv().await;
                } else {
                    // Ctrl-C belongs to the prompt here: it cancels the line or the statement.
                    let shell = quorate_shell::Args { url: layout.url(), ..quorate_shell::Args::default() };
                    quorate_shell::run(shell).await;
                }
            };
            // An instance that stays down does not end the demo, whose purpose is to show the others continuing.
            let report = async {
                while let Some(event) = events.recv().await {
                    report_event(&event);
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = foreground => {}
                () = report => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
            Ok(())
        }
        Ok(false) => Ok(()),
        Err(error) => Err(error),
    };
    children.stop().await;
    if ended.is_ok() {
        print_line(&format!("stopped; the data stays in {}", layout.folder().display()));
    }
    ended
}

/// The URL option that selects READ COMMITTED, which most applications expect.
const READ_COMMITTED: &str = "options=-c%20default_transaction_isolation%3Dread%5C%20committed";

/// Reports restarts until an instance stays down, and returns that as an error.
async fn wait_for_failure(events: &mut mpsc::UnboundedReceiver<Event>) -> anyhow::Error {
    loop {
        match events.recv().await {
            Some(event @ Event::GivenUp { .. }) => return anyhow::anyhow!("{event}"),
            Some(event) => report_event(&event),
            None => std::future::pending().await,
        }
    }
}

/// Prints and flushes a line, so that a script that reads the output gets it at once.
fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    // A closed terminal does not stop the grid; the hangup signal does.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

fn report_event(event: &Event) {
    let _ = writeln!(std::io::stderr(), "{event}");
}
