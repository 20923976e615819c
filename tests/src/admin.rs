//! `quorate-admin`, run as an operator would run it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use quorate_proto::admin::{DatabaseStatus, DbStatusReply, DbVerifyReply, GridDisplayReply};
use tokio::io::AsyncReadExt as _;

use crate::instance::program;
use crate::sql::PASSWORD;

/// No command that does not wait for the grid takes longer.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for `dbVerify`, which reads all rows and index entries.
pub const VERIFY_TIMEOUT: Duration = Duration::from_secs(180);

/// How a command ended.
#[derive(Clone, Debug)]
pub struct CommandOutput {
    /// Exit code: 0 done, 1 refused or failed, 2 usage, 3 unreachable, 4 timed out.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl CommandOutput {
    /// The output of a command that must have succeeded.
    pub fn done(self) -> anyhow::Result<String> {
        ensure!(self.code == 0, "exit code {}: {}{}", self.code, self.out, self.err);
        Ok(self.out)
    }
}

/// Runs `quorate-admin` against some of the instances.
#[derive(Clone, Debug)]
pub struct Admin {
    /// Value of `--at`.
    at: String,
    program: PathBuf,
    /// Value of `--certificates`.
    certificates: Option<PathBuf>,
}

impl Admin {
    /// An operator that tries the instances with these ports, in this order.
    pub fn new(peer_ports: impl IntoIterator<Item = u16>) -> Admin {
        let addresses: Vec<String> = peer_ports.into_iter().map(|port| format!("127.0.0.1:{port}")).collect();
        Admin { at: addresses.join(","), program: program("quorate-admin"), certificates: None }
    }

    /// A copy that runs another `quorate-admin` binary.
    #[must_use]
    pub fn with_program(&self, program: &Path) -> Admin {
        Admin { program: program.to_owned(), ..self.clone() }
    }

    /// A copy that uses these certificates, or none.
    #[must_use]
    pub fn with_certificates(&self, certificates: Option<&Path>) -> Admin {
        Admin { certificates: certificates.map(Path::to_owned), ..self.clone() }
    }

    fn command(&self, arguments: &[&str]) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(&self.program);
        command.arg("--at").arg(&self.at).args(arguments).stdin(Stdio::null()).kill_on_drop(true);
        command.env("PGPASSWORD", PASSWORD).envs(self.certificates.iter().map(|path| ("QUORATE_CERTIFICATES", path)));
        command
    }

    /// Runs a command.
    ///
    /// # Panics
    /// When it does not end in time.
    pub async fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.run_within(COMMAND_TIMEOUT, arguments).await
    }

    async fn run_within(&self, limit: Duration, arguments: &[&str]) -> CommandOutput {
        let output = tokio::time::timeout(limit, self.command(arguments).output())
            .await
            .unwrap_or_else(|_| panic!("quorate-admin {arguments:?} did not end within {limit:?}"))
            .expect("the program can be run");
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Runs a shell script that calls `quorate-admin`, and checks that it succeeds.
    pub async fn run_script(&self, script: &Path, variables: &[(&str, &str)]) {
        let folder = self.program.parent().expect("the program is in a directory").display();
        let mut command = tokio::process::Command::new("sh");
        command.arg(script).stdin(Stdio::null()).kill_on_drop(true).envs(variables.iter().copied());
        command.env("PATH", format!("{folder}:/usr/bin:/bin")).env("QUORATE_AT", &self.at);
        let status = tokio::time::timeout(COMMAND_TIMEOUT, command.status()).await.expect("the script ends in time");
        assert!(status.expect("the script can be run").success());
    }

    /// Runs a command that does not end by itself until its output satisfies a condition, then ends it.
    ///
    /// # Panics
    /// When the output does not satisfy it in time, or the command ends.
    pub async fn run_until(&self, arguments: &[&str], condition: impl Fn(&str) -> bool) -> String {
        let mut child = self.command(arguments).stdout(Stdio::piped()).spawn().expect("the program can be run");
        let mut stdout = child.stdout.take().expect("it is piped");
        let (mut output, mut buffer) = (String::new(), [0; 4096]);
        let shown = async {
            while !condition(&output) {
                let count = stdout.read(&mut buffer).await.expect("its output can be read");
                assert!(count > 0, "quorate-admin {arguments:?} has ended: {output}");
                output.push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
        };
        let shown = tokio::time::timeout(COMMAND_TIMEOUT, shown).await;
        assert!(
            shown.is_ok(),
            "quorate-admin {arguments:?} did not show what was wanted within {COMMAND_TIMEOUT:?}: {output}"
        );
        output
    }

    /// Runs a command line that must succeed, and returns its output.
    ///
    /// # Panics
    /// When it does not.
    pub async fn must(&self, line: &str) -> String {
        let ended = self.run(&line.split(' ').collect::<Vec<_>>()).await;
        ended.done().unwrap_or_else(|error| panic!("quorate-admin {line}: {error}"))
    }

    /// The grid and its instances.
    pub async fn display(&self) -> anyhow::Result<GridDisplayReply> {
        Ok(serde_json::from_str(&self.run(&["--json", "gridDisplay"]).await.done()?)?)
    }

    /// The status of one database.
    pub async fn status(&self, database: &str) -> anyhow::Result<DatabaseStatus> {
        let text = self.run(&["--json", "dbStatus", database, "-all"]).await.done()?;
        let reply: DbStatusReply = serde_json::from_str(&text).with_context(|| format!("understand {text}"))?;
        reply.databases.into_iter().next().context("the database is not in the answer")
    }

    /// Compares all replicas of a database.
    pub async fn verify(&self, database: &str) -> anyhow::Result<DbVerifyReply> {
        let ended = self.run_within(VERIFY_TIMEOUT, &["--json", "dbVerify", database]).await;
        serde_json::from_str(&ended.out).with_context(|| format!("understand {ended:?}"))
    }
}
