//! The implementation of each command: sends requests, prints the result, and sets the exit code.

mod advice;
mod backup;
mod diagnose;
mod distribution;
mod export;
mod failover;
mod grid_backup;
mod grid_options;
mod instances;
mod managers;
mod model;
mod secure;
mod standby;
mod supervision;
mod topology;
mod unshipped;

use std::cell::{Cell, RefCell};
use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use quorate_proto::{RESPONSE_BYTES_MAX, admin as pb};
use serde::Serialize;

use self::managers::Change;
use crate::Exit;
use crate::cli::{ApplyArgs, Cli, Command, SectionArgs, WaitArgs};
use crate::client::{Failure, Grid, Kind};
use crate::style::Style;
use crate::wait::{self, Goal};
use crate::zone::Zone;
use crate::{inspect, printable, render};

/// How long an ordinary request may take; the grid itself waits some seconds for an active management instance.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request that reads whole tables may take.
const SCAN_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the grid waits for a replica whose hash does not advance.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay before a notice that a comparison is still running, and between two questions about its progress.
const VERIFY_NOTICE: Duration = Duration::from_secs(2);

/// Runs a command and prints its result.
pub async fn run(cli: &Cli) -> Exit {
    let auth =
        cli.certificates.as_deref().map(|directory| crate::auth::ClientAuth::open(directory, &cli.user)).transpose();
    let session = Session {
        grid: Grid::new(&cli.at, cli.json).with_auth(auth.as_ref().ok().cloned().flatten()),
        user: cli.user.clone(),
        json: cli.json,
        zone: Zone::of_operator(),
        printed: Cell::new(false),
        style: Style::of(&std::io::stdout(), cli.color),
        error_style: Style::of(&std::io::stderr(), cli.color),
    };
    if let Some(warning) = session.grid.auth().and_then(|auth| auth.expiry_warning()) {
        note(&warning);
    }
    let ran = match (auth, cli.watch) {
        (Ok(_), None) => session.run(&cli.command).await,
        (Ok(_), Some(seconds)) => session.watch(&cli.command, Duration::from_secs(seconds)).await,
        (Err(error), _) => Err(Failure::Other(error.to_string())),
    };
    match ran {
        Ok(exit) => exit,
        Err(failure) => {
            if !matches!(failure, Failure::BrokenPipe) {
                session.print_failure(&failure);
            }
            failure.exit()
        }
    }
}

tokio::task_local! {
    static CAPTURED: RefCell<String>;
}

/// Like [`run`], but returns the output and the errors instead of printing them.
pub async fn run_captured(cli: &Cli) -> (Exit, String) {
    CAPTURED.scope(RefCell::default(), async { (run(cli).await, CAPTURED.with(RefCell::take)) }).await
}

/// Adds text to the output of [`run_captured`]. Returns false outside it.
fn capture(text: &str) -> bool {
    CAPTURED.try_with(|captured| captured.borrow_mut().push_str(text)).is_ok()
}

/// `dbStatus` as one JSON document: the recorded status and, if requested, the instances' live state, for each
/// database.
#[derive(Serialize)]
struct StatusDocument {
    #[serde(flatten)]
    status: pb::DbStatusReply,
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<Vec<pb::DbDetailsReply>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connections: Option<Vec<pb::DbConnectionsReply>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    epochs: Option<Vec<pb::DbEpochsReply>>,
}

struct Session {
    grid: Grid,
    /// The role of its sessions of SQL.
    user: String,
    json: bool,
    zone: Zone,
    /// Whether the single JSON document has been written to standard output.
    printed: Cell<bool>,
    style: Style,
    error_style: Style,
}

impl Session {
    async fn run(&self, command: &Command) -> Result<Exit, Failure> {
        if !matches!(command, Command::Version) {
            self.grid.refuse_several_grids().await?;
        }
        match command {
            Command::GridCreate { name, k } => self.grid_create(name, *k).await,
            Command::GridSecure { superuser, password_file } => {
                self.grid_secure(superuser, password_file.as_deref()).await
            }
            Command::GridOptions { settings, rebuild_after } => {
                let enforce_settings = settings.as_ref().map(|mode| mode == "postgresql");
                self.grid_options(pb::GridOptionsRequest { enforce_settings, rebuild_after_seconds: *rebuild_after })
                    .await
            }
            Command::GridDiagnose => self.grid_diagnose().await,
            Command::GridRevoke { key } => self.grid_revoke(key).await,
            Command::GridDisplay => self.grid_display().await,
            Command::GridEvents { last } => self.grid_events(*last).await,
            Command::GridUpgrade { finalize, placement } => {
                let auto_placement = placement.as_ref().map(|mode| mode == "auto");
                self.grid_upgrade(pb::GridUpgradeRequest { finalize: *finalize, auto_placement }).await
            }
            Command::MgmtStatus => self.mgmt_status(false).await,
            Command::MgmtExamine => self.mgmt_status(true).await,
            Command::MgmtActiveSwitch { instance } => self.mgmt_change(Change::Switch, instance.as_deref()).await,
            Command::MgmtStandbyStart { instance } => self.mgmt_change(Change::Start, instance.as_deref()).await,
            Command::MgmtStandbyStop { instance } => self.mgmt_change(Change::Stop, instance.as_deref()).await,
            Command::MgmtActiveStart { force } => self.mgmt_change(Change::NewGeneration { force: *force }, None).await,
            Command::InstanceStop { instance, drain, force, wait } => {
                self.instance_stop(
                    pb::InstanceStopRequest { instance: instance.clone(), drain: *drain, force: *force },
                    *wait,
                )
                .await
            }
            Command::InstanceCreate { on, host, location, installation, instance, kind, apply } => {
                let new = pb::Newcomer {
                    host: on.clone().or(host.clone()),
                    location: location.clone(),
                    installation: installation.clone(),
                    instance: instance.clone(),
                    management_only: kind == "management",
                };
                self.model_change(pb::ModelChangeRequest { create: Some(new), ..Default::default() }, *apply).await
            }
            Command::InstanceDelete { instance, apply } => {
                self.model_change(
                    pb::ModelChangeRequest { delete: Some(instance.clone()), ..Default::default() },
                    *apply,
                )
                .await
            }
            Command::InstanceReplace { old, host, instance, apply } => {
                let create =
                    Some(pb::Newcomer { host: host.clone(), instance: instance.clone(), ..Default::default() });
                self.model_change(
                    pb::ModelChangeRequest { delete: Some(old.clone()), create, ..Default::default() },
                    *apply,
                )
                .await
            }
            &Command::GridModify { k, apply } => {
                self.model_change(pb::ModelChangeRequest { k: Some(k), ..Default::default() }, apply).await
            }
            &Command::ModelApply { dry_run, discard, wait } => {
                let how = ApplyArgs { apply: !discard, dry_run, wait: wait.wait };
                self.model_change(pb::ModelChangeRequest { discard, ..Default::default() }, how).await
            }
            &Command::GridBalance { start, pause, cancel, bandwidth, wait } => {
                self.grid_balance(pb::GridBalanceRequest { start, pause, cancel, bandwidth, plan: true }, wait).await
            }
            Command::DbCreate { database, replica_sets, isolation, placement, instance, wait } => {
                let request = pb::DbCreateRequest {
                    database: database.clone(),
                    replica_sets: *replica_sets,
                    instance: instance.clone(),
                    isolation: isolation.clone(),
                    auto_placement: placement.as_deref() == Some("auto"),
                    hash_placement: placement.as_deref() == Some("hash"),
                };
                let send = async |mut client: pb::AdminClient<_>| client.db_create(request.clone()).await;
                let words = ["creation started", "already exists"];
                self.change(Goal::Loaded, words, *wait, send).await
            }
            Command::DbDurability { database, durability, wait } => {
                let request = pb::DbDurabilityRequest { database: database.clone(), durability: *durability };
                let send = async |mut client: pb::AdminClient<_>| client.db_durability(request.clone()).await;
                let reply = self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
                wait::until_done(&self.grid, &reply, Goal::Durability(*durability), *wait, |_| {}).await?;
                self.print(&reply, || format!("Database {} has durability {durability}\n", reply.database))?;
                Ok(Exit::Done)
            }
            Command::DbLoad { database, instance, wait } => {
                let request = pb::DbLoadRequest { database: database.clone(), instance: instance.clone() };
                let send = async |mut client: pb::AdminClient<_>| client.db_load(request.clone()).await;
                let words = ["load started", "is already loaded, or being loaded"];
                self.change(Goal::Loaded, words, *wait, send).await
            }
            Command::DbOpen { database, wait } => {
                let request = pb::DbOpenRequest { database: database.clone() };
                let send = async |mut client: pb::AdminClient<_>| client.db_open(request.clone()).await;
                self.change(Goal::Open, ["open started", "is already open"], *wait, send).await
            }
            Command::DbClose { database, wait } => {
                let request = pb::DbCloseRequest { database: database.clone() };
                let send = async |mut client: pb::AdminClient<_>| client.db_close(request.clone()).await;
                self.change(Goal::Closed, ["close started", "is already closed"], *wait, send).await
            }
            Command::DbUnload { database, force, wait } => {
                let request = pb::DbUnloadRequest { database: database.clone(), force: *force };
                let send = async |mut client: pb::AdminClient<_>| client.db_unload(request.clone()).await;
                let words = ["unload started", "is already unloaded, or being unloaded"];
                self.change(Goal::Unloaded, words, *wait, send).await
            }
            Command::DbDisconnect { database, mode, wait } => {
                self.db_disconnect(database, mode.protocol_value(), *wait).await
            }
            Command::DbDisconnectStatus { database } => {
                let reply = wait::disconnect_status(&self.grid, database).await?;
                self.print(&reply, || inspect::disconnect(&reply, self.zone))?;
                Ok(Exit::Done)
            }
            Command::DbDestroy { database, instance, wait } => {
                let request = pb::DbDestroyRequest { database: database.clone(), instance: instance.clone() };
                let send = async |mut client: pb::AdminClient<_>| client.db_destroy(request.clone()).await;
                let Some(instance) = instance else {
                    let words = ["destroy started", "is already being destroyed"];
                    return self.change(Goal::Destroyed, words, *wait, send).await;
                };
                let started = format!("instance {instance} destroy started");
                let words = [started.as_str(), "has nothing left to destroy on that instance"];
                self.change(Goal::Cleared, words, *wait, send).await
            }
            Command::DbList => self.db_list().await,
            Command::DbStatus { database, sections } => self.db_status(database.as_deref(), *sections).await,
            Command::Model(command) => self.model(command).await,
            Command::InstanceExec(args) => self.instance_exec(args).await,
            Command::FailoverLog { last } => self.failover_log(*last).await,
            Command::ConfigCheck => self.config_check().await,
            Command::DbSwitch { database, instance, only, wait } => {
                let (database, instance) = (database.clone(), instance.clone());
                self.db_switch(pb::DbSwitchRequest { database, instance, replica_sets: only.clone() }, *wait).await
            }
            Command::Version => {
                let program = std::env::current_exe()
                    .map_err(|error| Failure::Other(format!("cannot locate this program: {error}")))?;
                let (version, program) = (env!("CARGO_PKG_VERSION"), program.display().to_string());
                let document = serde_json::json!({ "version": version, "program": program });
                self.print(&document, || format!("quorate-admin {version} at {}\n", printable::text(&program)))?;
                Ok(Exit::Done)
            }
            Command::XactList { database } => {
                let mut reply = self.connections(database, true).await?;
                inspect::keep_transactions(&mut reply);
                self.print(&reply, || inspect::transactions(&reply, self.zone))?;
                Ok(Exit::Done)
            }
            Command::XactRollback { database, transaction } => {
                let request = pb::XactRollbackRequest { database: database.clone(), transaction: transaction.clone() };
                let send = async |mut client: pb::AdminClient<_>| client.xact_rollback(request.clone()).await;
                let reply = self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
                self.print(&reply, || {
                    format!(
                        "The session of transaction {} was terminated; the transaction is rolled back unless it was \
                         already committing\n",
                        reply.transaction
                    )
                })?;
                Ok(Exit::Done)
            }
            Command::DbAdvise { database, replica_sets } => self.db_advise(database, *replica_sets).await,
            Command::DbVerify { database, orphans: true, delete, .. } => self.db_orphans(database, *delete).await,
            Command::DbVerify { database, resume, .. } => self.db_verify(database, *resume).await,
            Command::DbBackup(args) => self.db_backup(args).await,
            Command::DbRestore(args) => self.db_restore(args).await,
            Command::DbStandby(args) => self.db_standby(args).await,
            Command::DbSwitchover(args) => self.db_switchover(args).await,
            Command::DbDemote(args) => self.db_demote(args).await,
            Command::DbPromote(args) => self.db_promote(args).await,
            Command::DbBackupDelete(args) => self.db_backup_delete(args).await,
            Command::GridBackup(args) => self.grid_backup(args).await,
            Command::GridRestore(args) => self.grid_restore(args).await,
            Command::DbExport(args) => self.db_export(args).await,
            Command::DbImport(args) => self.db_import(args).await,
            Command::DbDistribute(args) => self.db_distribute(args).await,
            Command::DbRevive { database, only, force, dry_run, manner } => {
                let (database, only, force) = (database.clone(), only.clone(), *force);
                self.db_revive(pb::DbReviveRequest { database, only, force, confirmed: Vec::new() }, *dry_run, *manner)
                    .await
            }
        }
    }

    async fn grid_create(&self, name: &str, k: u32) -> Result<Exit, Failure> {
        let request = pb::GridCreateRequest { name: name.to_owned(), k };
        let send = async |mut client: pb::AdminClient<_>| client.grid_create(request.clone()).await;
        let reply = self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
        self.print(&reply, || {
            let stores = reply.instances.iter().filter(|instance| instance.data).count();
            let missing = (reply.k as usize).saturating_sub(stores);
            let managers = reply.instances.iter().filter(|instance| instance.management);
            let managers: Vec<String> = managers.map(|instance| format!("{:?}", instance.peer_address)).collect();
            let first = match missing {
                0 => String::new(),
                n => format!(
                    "start {n} more instance{} with roles = [\"data\"] and management_peers = [{}], because each copy \
                     of a row needs its own instance; then ",
                    if n == 1 { "" } else { "s" },
                    managers.join(", ")
                ),
            };
            let first = if self.grid.auth().is_some() { format!("quorate-admin gridSecure; {first}") } else { first };
            format!(
                "Grid {} created with k = {} (GUID {})\n\n{}\nNext: {first}quorate-admin dbCreate NAME\n",
                reply.name,
                reply.k,
                reply.uuid,
                render::instances(&reply.instances, self.zone)
            )
        })?;
        Ok(Exit::Done)
    }

    async fn display(&self) -> Result<pb::GridDisplayReply, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.grid_display(pb::GridDisplayRequest {}).await;
        self.grid.call_allowing_stale(REQUEST_TIMEOUT, |reply: &pb::GridDisplayReply| &reply.stale, send).await
    }

    async fn grid_display(&self) -> Result<Exit, Failure> {
        let reply = self.display().await?;
        self.print(&reply, || {
            let stale = reply.stale.as_ref().map(|stale| render::stale(stale, self.zone) + "\n").unwrap_or_default();
            stale + &render::grid(&reply, self.zone)
        })?;
        Ok(if reply.stale.is_some() { Exit::Unreachable } else { Exit::Done })
    }

    async fn grid_events(&self, last: u32) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.grid_events(pb::GridEventsRequest { last }).await;
        let reply =
            self.grid.call_allowing_stale(REQUEST_TIMEOUT, |reply: &pb::GridEventsReply| &reply.stale, send).await?;
        self.print(&reply, || {
            let stale = reply.stale.as_ref().map(|stale| render::stale(stale, self.zone) + "\n").unwrap_or_default();
            stale + &render::events(&reply, self.zone)
        })?;
        Ok(if reply.stale.is_some() { Exit::Unreachable } else { Exit::Done })
    }

    async fn grid_upgrade(&self, request: pb::GridUpgradeRequest) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.grid_upgrade(request).await;
        // Safe to retry even when it finalizes the upgrade, because that is idempotent.
        let reply =
            self.grid.call_allowing_stale(REQUEST_TIMEOUT, |reply: &pb::GridUpgradeReply| &reply.stale, send).await?;
        self.print(&reply, || {
            let stale = reply.stale.as_ref().map(|stale| render::stale(stale, self.zone) + "\n").unwrap_or_default();
            let word = if reply.auto_placement { "auto" } else { "hash" };
            let placement = request.auto_placement.map(|_| format!("New databases get PLACEMENT {word}\n"));
            stale + &render::upgrade(&reply) + &placement.unwrap_or_default()
        })?;
        Ok(if reply.stale.is_some() { Exit::Unreachable } else { Exit::Done })
    }

    /// Sends a change of a database; `words` for a change that began, and for one that was not needed.
    async fn change(
        &self,
        goal: Goal,
        words: [&str; 2],
        wait: WaitArgs,
        send: impl AsyncFn(
            pb::AdminClient<tonic::transport::Channel>,
        ) -> Result<tonic::Response<pb::DbChangeReply>, tonic::Status>,
    ) -> Result<Exit, Failure> {
        let reply = self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
        self.print_started(&reply, wait, || {
            format!("Database {} {}\n", reply.database, words[usize::from(reply.already)])
        })?;
        if let Some(limit) = wait.wait {
            wait::until_done(&self.grid, &reply, goal, limit, note_progress).await?;
            if !self.json {
                let end = match goal {
                    Goal::Cleared => {
                        "has no elements left on that instance except those in its replica sets".to_owned()
                    }
                    goal => format!("is {}", goal.word()),
                };
                show(&format!("Database {} {end}\n", reply.database))?;
            }
        }
        Ok(Exit::Done)
    }

    async fn db_disconnect(&self, database: &str, mode: &str, wait: WaitArgs) -> Result<Exit, Failure> {
        let request = pb::DbDisconnectRequest { database: database.to_owned(), mode: mode.to_owned() };
        let send = async |mut client: pb::AdminClient<_>| client.db_disconnect(request.clone()).await;
        let reply = self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
        self.print_started(&reply, wait, || format!("Database {} disconnect started\n", reply.database))?;
        if let Some(limit) = wait.wait {
            wait::until_disconnected(&self.grid, &reply, limit, note_progress).await?;
            if !self.json {
                show(&format!("Database {}: sessions disconnected\n", reply.database))?;
            }
        }
        Ok(Exit::Done)
    }

    async fn connections(&self, database: &str, holdings: bool) -> Result<pb::DbConnectionsReply, Failure> {
        let request =
            pb::DbConnectionsRequest { database: database.to_owned(), holdings, answer_max: RESPONSE_BYTES_MAX };
        let send = async |mut client: pb::AdminClient<_>| client.db_connections(request.clone()).await;
        self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await
    }

    /// Repeats a command until the operator interrupts. An unreachable grid is displayed like any other result.
    async fn watch(&self, command: &Command, every: Duration) -> Result<Exit, Failure> {
        let terminal = std::io::stdout().is_terminal() && !self.json;
        loop {
            self.printed.set(false);
            if terminal {
                // Move the cursor home and clear the screen.
                show("\x1b[H\x1b[2J")?;
            }
            if let Err(failure) = self.run(command).await {
                // Other failures, such as a wrong name, would only repeat.
                if !matches!(failure, Failure::Unreachable { .. }) {
                    return Err(failure);
                }
                self.print_failure(&failure);
            }
            if !terminal && !self.json {
                show("\n")?;
            }
            tokio::time::sleep(every).await;
        }
    }

    async fn db_list(&self) -> Result<Exit, Failure> {
        let request = pb::DbStatusRequest { database: None };
        let send = async |mut client: pb::AdminClient<_>| client.db_status(request.clone()).await;
        let reply =
            self.grid.call_allowing_stale(REQUEST_TIMEOUT, |reply: &pb::DbStatusReply| &reply.stale, send).await?;
        self.print(&reply, || {
            let stale = reply.stale.as_ref().map(|stale| render::stale(stale, self.zone) + "\n").unwrap_or_default();
            stale + &render::list(&reply.databases)
        })?;
        Ok(if reply.stale.is_some() { Exit::Unreachable } else { Exit::Done })
    }

    async fn db_status(&self, database: Option<&str>, sections: SectionArgs) -> Result<Exit, Failure> {
        let request = pb::DbStatusRequest { database: database.map(str::to_owned) };
        let send = async |mut client: pb::AdminClient<_>| client.db_status(request.clone()).await;
        let reply =
            self.grid.call_allowing_stale(REQUEST_TIMEOUT, |reply: &pb::DbStatusReply| &reply.stale, send).await?;
        let sections = sections.resolved();
        let mut parts: Vec<String> = Vec::new();
        parts.extend(reply.stale.as_ref().map(|stale| render::stale(stale, self.zone)));
        for status in &reply.databases {
            parts.push(render::database(status, sections, self.zone));
            if sections.load_readiness {
                parts.push(inspect::load_readiness(status, self.zone));
            }
        }
        parts.extend(reply.warnings.iter().map(|warning| format!("Warning: {warning}\n")));
        if reply.databases.is_empty() {
            parts.push("No database exists yet. Create one: quorate-admin dbCreate NAME\n".to_owned());
        }
        let stale = reply.stale.is_some();
        let mut document = StatusDocument { status: reply, details: None, connections: None, epochs: None };
        // The recorded status is shown even if the instances cannot be queried.
        let asked = self.inspect(&mut document, sections, &mut parts).await;
        self.print(&document, || parts.join("\n"))?;
        asked?;
        Ok(if stale { Exit::Unreachable } else { Exit::Done })
    }

    /// Queries the instances for the requested live sections.
    async fn inspect(
        &self,
        document: &mut StatusDocument,
        sections: SectionArgs,
        parts: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let names: Vec<String> = document.status.databases.iter().map(|status| status.name.clone()).collect();
        for database in names {
            if sections.details {
                let request = pb::DbDetailsRequest { database: database.clone() };
                let send = async |mut client: pb::AdminClient<_>| client.db_details(request.clone()).await;
                let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
                parts.push(inspect::details(&reply, self.zone));
                document.details.get_or_insert_default().push(reply);
            }
            if sections.epochs {
                let request = pb::DbEpochsRequest { database: database.clone() };
                let send = async |mut client: pb::AdminClient<_>| client.db_epochs(request.clone()).await;
                let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
                parts.push(backup::epochs(&reply, self.zone));
                document.epochs.get_or_insert_default().push(reply);
            }
            if sections.connections {
                let reply = self.connections(&database, false).await?;
                parts.push(inspect::connections(&reply, self.zone));
                document.connections.get_or_insert_default().push(reply);
            }
        }
        Ok(())
    }

    async fn db_verify(&self, database: &str, resume: bool) -> Result<Exit, Failure> {
        let request = pb::DbVerifyRequest { database: database.to_owned(), resume, run_id: rand::random::<u64>() | 1 };
        let send = async |mut client: pb::AdminClient<_>| client.db_verify(request.clone()).await;
        // The time grows with the database, and the grid itself gives up on a copy that stalls.
        let answer = self.grid.call(Kind::ReadOnly, Duration::MAX, send);
        let reply = tokio::select! {
            biased;
            reply = answer => reply?,
            never = self.show_verify_progress(&request) => never,
        };
        let result = render::verification_result(&reply);
        let printed = self.print(&reply, || {
            let result = result.as_ref().map(|text| format!("\n{text}\n")).unwrap_or_default();
            render::verification(&reply, self.zone) + &result
        });
        match result {
            Ok(_) => printed.map(|()| Exit::Done),
            Err(refused) => Err(Failure::Refused(refused)),
        }
    }

    /// Prints a line whenever the verification begins a phase, or has done another tenth of one.
    async fn show_verify_progress(&self, request: &pb::DbVerifyRequest) -> ! {
        tokio::time::sleep(VERIFY_NOTICE).await;
        let seconds = REPLICA_TIMEOUT.as_secs();
        note_progress(&format!(
            "comparing; a copy whose hash does not advance for {seconds} s is reported as not compared"
        ));
        let send = async |mut client: pb::AdminClient<_>| client.db_verify_progress(request.clone()).await;
        let mut shown = None;
        loop {
            // An older manager does not know the request.
            let progress = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await.unwrap_or_default();
            if let Some(seconds) = progress.seconds_left {
                let percent = (progress.fraction * 100.0) as u32;
                let step = (progress.phase.clone(), percent / 10);
                if shown.replace(step.clone()) != Some(step) {
                    note_progress(&format!("{}: {percent} % compared, about {seconds} s left", progress.phase));
                }
            }
            tokio::time::sleep(VERIFY_NOTICE).await;
        }
    }

    fn print<T: Serialize>(&self, reply: &T, text: impl FnOnce() -> String) -> Result<(), Failure> {
        self.print_verbatim(reply, || self.style.apply(&text()))
    }

    /// Prints output that is the content of a file.
    fn print_verbatim<T: Serialize>(&self, reply: &T, text: impl FnOnce() -> String) -> Result<(), Failure> {
        if self.json {
            self.printed.set(true);
            let json = serde_json::to_string_pretty(reply).map_err(|error| Failure::Other(error.to_string()))?;
            show(&format!("{}\n", printable::json(&json)))
        } else {
            show(&text())
        }
    }

    /// Prints that a change has started. The wait continues even if the output is closed.
    fn print_started<T: Serialize>(
        &self,
        reply: &T,
        wait: WaitArgs,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        match self.print(reply, text) {
            Err(Failure::BrokenPipe) if wait.wait.is_some() => Ok(()),
            printed => printed,
        }
    }

    fn print_failure(&self, failure: &Failure) {
        if self.json && !self.printed.get() {
            // Standard error and the exit code report it too.
            let _ = self.print(&failure.document(), String::new);
        }
        note(&self.error_style.apply(&failure.to_string()));
        let hint = failure.hint();
        if !hint.is_empty() {
            note(&self.error_style.apply(&format!("  {hint}")));
        }
    }
}

/// Writes a line to standard error. Errors are ignored, so that a closed pipe ends no command.
fn note(line: &str) {
    if !capture(&format!("{line}\n")) {
        let _ = writeln!(std::io::stderr(), "{line}");
    }
}

fn note_progress(state: &str) {
    note(&format!("  {state}"));
}

/// Writes to standard output.
fn show(text: &str) -> Result<(), Failure> {
    if capture(text) {
        return Ok(());
    }
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        std::io::ErrorKind::BrokenPipe => Failure::BrokenPipe,
        _ => Failure::Other(format!("cannot write to standard output: {error}")),
    })
}
