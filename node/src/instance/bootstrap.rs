//! Forms a grid from the `bootstrap_` keys: creates it, secures it, and creates its first database.
//!
//! Only the first of the `management_peers` creates the grid, and only while all of them report that they belong to
//! none. So losing two data directories of three never creates a second grid. A grid that has existed before is not
//! created again either: no peer may have a [bootstrap mark](crate::management::bootstrap_mark), and no member of a
//! running grid may be connecting to this instance. Only `gridCreate` overrides that. The active manager takes the
//! later steps.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use quorate_management::commands::databases::{self, Definition};
use quorate_management::commands::roles;
use quorate_management::model::Isolation;
use quorate_management::model::roles::Secret;
use quorate_management::planning::bootstrap::{self, RequestedSteps, Step};
use quorate_management::service::Port as _;
use quorate_management::{Command, Model, Refused};
use quorate_txn::failpoint;

use super::directory::GridMembership;
use super::port::OperatorPort;
use crate::config::Config;
use crate::management::group::now_ms;

const AFTER_STEP: &str = "bootstrap.after_step";
const VERIFIER_PREFIX: &str = "SCRAM-SHA-256$";

/// How long a running grid gets to connect to an instance that has lost its data and its mark.
const EXISTING_GRID_WAIT: Duration = Duration::from_secs(1);

/// If this environment variable is set, only `gridCreate` creates the grid. The Helm chart sets it, because its pods
/// keep nothing outside their volumes. It is not a configuration key, so that the chart also runs older images.
const AWAIT_GRID_CREATE: &str = "QUORATE_AWAIT_GRID_CREATE";

/// This instance's part in the bootstrap.
pub(super) struct Bootstrap {
    config: Config,
    /// An error is kept for later, because the file may be gone once the grid has been secured.
    verifier: Option<Result<String, String>>,
}

fn requested_steps(config: &Config, membership: &GridMembership) -> RequestedSteps {
    let database = config.bootstrap.database.is_some() && !membership.replaces_lost_grid;
    RequestedSteps { password: config.bootstrap.password_file.is_some(), database }
}

/// Whether this configuration asks for a step that the grid has not completed.
pub(super) fn is_unfinished(config: &Config, membership: &GridMembership, model: &Model) -> bool {
    config.bootstrap.k.is_some() && bootstrap::next(model, requested_steps(config, membership)).is_some()
}

/// Whether only `gridCreate` creates the grid, although `bootstrap_k` is set.
pub(super) fn awaits_grid_create() -> bool {
    std::env::var_os(AWAIT_GRID_CREATE).is_some_and(|value| !value.is_empty())
}

/// Returns the SCRAM verifier for the first line of a file, which holds a password or a verifier.
pub(crate) fn read_verifier(path: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(path).map_err(quorate_files::file_context("read", path))?;
    let line = text.trim_start_matches('\u{feff}').lines().next().filter(|line| !line.is_empty());
    let line = line.with_context(|| format!("the first line of {} must contain the password", path.display()))?;
    let Some(rest) = line.strip_prefix(VERIFIER_PREFIX) else { return Ok(quorate_password::verifier(line)) };
    // The iterations, the salt and two keys.
    let lengths = Vec::from_iter(rest.split([':', '$']).map(str::len));
    anyhow::ensure!(matches!(lengths[..], [1..10, 1..100, 44, 44]), "the verifier in {} is damaged", path.display());
    Ok(line.to_owned())
}

impl Bootstrap {
    /// `None` without `bootstrap_k`. Reads the password now, since its file may be a pipe.
    pub(super) fn new(config: &Config, is_member: bool) -> anyhow::Result<Option<Bootstrap>> {
        let read = |path| read_verifier(path).map_err(|error| format!("bootstrap_password_file: {error:#}"));
        match config.bootstrap.password_file.as_deref().map(read) {
            Some(Err(error)) if !is_member => Err(anyhow::Error::msg(error)),
            verifier => Ok(config.bootstrap.k.map(|_| Bootstrap { config: config.clone(), verifier })),
        }
    }

    /// Returns when the bootstrap has finished. Until then it retries, and logs each new error.
    pub(super) async fn run(self, port: Arc<OperatorPort>) {
        if !port.is_member() {
            tokio::time::sleep(EXISTING_GRID_WAIT).await;
        }
        let mut logged = String::new();
        loop {
            let running = port.running.borrow().clone();
            let done = match running {
                None => self.create_grid(&port).await,
                Some(running) => {
                    let desired_state = running.management.desired_state();
                    let model = desired_state.as_ref().and_then(|desired_state| desired_state.model.as_ref());
                    if model.is_some_and(|model| !is_unfinished(&self.config, &running.membership, model)) {
                        return;
                    }
                    let is_active = running.management.active_member().is_some();
                    if is_active { self.take_step(&port, &running.membership).await } else { Ok(()) }
                }
            };
            if let Err(obstacle) = done.map_err(|error| format!("{error:#}"))
                && obstacle != logged
            {
                tracing::info!(obstacle, "the bootstrap of the grid is waiting");
                logged = obstacle;
            }
            quorate_raft::aligned_tick(quorate_raft::IDLE_TICK).await;
        }
    }

    async fn create_grid(&self, port: &OperatorPort) -> anyhow::Result<()> {
        let is_first = self.config.management_peers.first() == Some(&self.config.peer_address);
        if let (Some(name), Some(k)) = (&self.config.grid, self.config.bootstrap.k)
            && is_first
            && !port.is_member()
            && !awaits_grid_create()
        {
            let initial_instances =
                port.bootstrap_service.check_peers(&port.peers, name).await.map_err(anyhow::Error::msg)?;
            anyhow::ensure!(
                initial_instances.former_members.is_empty(),
                "grid {name} is not created again, because these instances have belonged to it: {}. {}",
                initial_instances.former_members.join(", "),
                Refused::EmptyDirectory.hint()
            );
            anyhow::ensure!(
                initial_instances.mark_errors.is_empty(),
                "grid {name} is not created: {}",
                initial_instances.mark_errors.join("; ")
            );
            if let Some(caller) = port.peers.caller_before_join() {
                anyhow::bail!(
                    "grid {name} is not created, because instance {} of the running grid {} expects a member at this \
                     address. {}",
                    caller.instance,
                    caller.grid,
                    Refused::EmptyDirectory.hint()
                );
            }
            port.create_grid_of(initial_instances, name.clone(), k).await?;
            tracing::info!(grid = name, "grid created");
            failpoint::hit(AFTER_STEP);
        }
        Ok(())
    }

    async fn take_step(&self, port: &OperatorPort, membership: &GridMembership) -> anyhow::Result<()> {
        let (keys, at_ms) = (&self.config.bootstrap, now_ms());
        // Not the last known model: a new manager may not have applied an operator's password yet.
        let model = port.read().await?;
        let command = match (
            bootstrap::next(&model, requested_steps(&self.config, membership)),
            &self.verifier,
            &keys.database,
        ) {
            _ if model.grid.is_none() => return Ok(()),
            (Some(Step::Secure), Some(verifier), _) => {
                let verifier = Secret(verifier.clone().map_err(anyhow::Error::msg)?);
                let seed = Secret(uuid::Uuid::new_v4().to_string());
                let change = roles::Change::Secure { superuser: keys.superuser.clone(), verifier, seed };
                Command::Roles { change, at_ms }
            }
            (Some(Step::Create(request)), _, Some(name)) => {
                let isolation = match keys.isolation.as_str() {
                    "readCommitted" => Some(Isolation::ReadCommitted),
                    "repeatableRead" => Some(Isolation::RepeatableRead),
                    _ => None,
                };
                let definition = Definition { name: name.clone(), isolation, ..Definition::default() };
                let change = databases::Change::Create { request, definition, by: "bootstrap".to_owned() };
                Command::Databases { change, at_ms }
            }
            _ => return Ok(()),
        };
        // A refusal must not fill the management log while too few instances have joined.
        Model::clone(&model).apply(&command)?;
        port.propose(command).await??;
        failpoint::hit(AFTER_STEP);
        Ok(())
    }
}
