//! The commands for standby databases. Each request is idempotent, and each grid finishes its step without this tool.

use std::io::BufRead as _;
use std::time::Duration;

use quorate_proto::admin as pb;

use super::backup::request_timeout;
use super::distribution::refused;
use super::{REQUEST_TIMEOUT, Session, note, note_progress, unshipped};
use crate::auth::ClientAuth;
use crate::cli::{DemoteArgs, PromoteArgs, StandbyArgs, SwitchoverArgs};
use crate::client::{Failure, Grid, Kind};
use crate::wait::{self, Goal, JobWatch, is_about_database};
use crate::{Exit, printable, render};

/// A switchover is refused if the standby is further behind, because writes would pause until it has caught up.
const SWITCHOVER_LAG_MAX_MS: u64 = 30_000;

pub(super) fn request(database: &str, action: &str) -> pb::DbStandbyRequest {
    pb::DbStandbyRequest { database: database.to_owned(), action: action.to_owned(), ..Default::default() }
}

pub(super) async fn send(
    grid: &Grid,
    request: pb::DbStandbyRequest,
    limit: Duration,
) -> Result<pb::DbStandbyReply, Failure> {
    let kind = if matches!(request.action.as_str(), "" | "export") { Kind::ReadOnly } else { Kind::Change };
    grid.call(kind, limit, async |mut client: pb::AdminClient<_>| client.db_standby(request.clone()).await).await
}

async fn role(grid: &Grid, database: &str) -> Result<pb::DbStandbyReply, Failure> {
    send(grid, request(database, ""), REQUEST_TIMEOUT).await
}

fn state(reply: &pb::DbStandbyReply) -> &str {
    reply.standby.as_ref().map_or("primary", |standby| &standby.state)
}

fn status_hint(reply: &pb::DbStandbyReply) -> String {
    format!("Check its status: quorate-admin dbStatus {}", printable::text(&reply.database))
}

/// Polls the role of a database while `is_pending`.
async fn wait_while(
    grid: &Grid,
    began: pb::DbStandbyReply,
    limit: Option<u64>,
    is_pending: impl Fn(&pb::DbStandbyReply) -> bool,
) -> Result<pb::DbStandbyReply, Failure> {
    let (database, already) = (began.database.clone(), began.already);
    let hint = "The grid continues in the background. Repeat the command to wait for it";
    let progress = |now: &pb::DbStandbyReply| match now.standby.as_ref().filter(|it| !it.message.is_empty()) {
        Some(standby) => format!("{}: {}", standby.state, standby.message),
        None => state(now).to_owned(),
    };
    let watch = JobWatch { seconds: limit.unwrap_or(0), hint, is_fatal: is_about_database };
    let ask = async |_: &_| role(grid, &database).await;
    let ended = watch.follow(began, note_progress, ask, |now| is_pending(now).then(|| progress(now))).await?;
    Ok(pb::DbStandbyReply { already, ..ended })
}

async fn demote(
    grid: &Grid,
    database: &str,
    location: Option<String>,
    limit: Option<u64>,
) -> Result<pb::DbStandbyReply, Failure> {
    let began = send(grid, pb::DbStandbyRequest { location, ..request(database, "demote") }, REQUEST_TIMEOUT).await?;
    let ended = wait_while(grid, began, limit, |now| state(now) == "demoting").await?;
    match state(&ended) {
        "following" | "stopped" => Ok(ended),
        other => {
            Err(refused(format!("The demotion was interrupted; the database is now: {other}"), status_hint(&ended)))
        }
    }
}

async fn promote(grid: &Grid, database: &str, force: bool, limit: Option<u64>) -> Result<pb::DbStandbyReply, Failure> {
    let began = send(grid, pb::DbStandbyRequest { force, ..request(database, "promote") }, REQUEST_TIMEOUT).await?;
    let is_pending = |now: &pb::DbStandbyReply| state(now) == "promoting" || (now.standby.is_none() && !now.settled);
    let ended = wait_while(grid, began, limit, is_pending).await?;
    if ended.standby.is_none() {
        return Ok(ended);
    }
    let hint = match force {
        true => status_hint(&ended),
        false => "Run dbDemote in the primary's grid first, or add -force if that grid is lost. To undo a demotion, \
                  run dbPromote in the grid that was demoted"
            .to_owned(),
    };
    let why = if ended.promotion_failure.is_empty() { state(&ended) } else { &ended.promotion_failure };
    Err(refused(format!("Database {} was not promoted: {why}", ended.database), hint))
}

/// Refuses a switchover that could leave both databases read-only.
fn check_switchover(from: &pb::DbStandbyReply, to: &pb::DbStandbyReply) -> Result<(), Failure> {
    let is_near = to.standby.as_ref().and_then(|it| it.lag_ms).is_some_and(|lag| lag <= SWITCHOVER_LAG_MAX_MS);
    let why = match (state(from), state(to)) {
        _ if from.id != to.id => "The two databases are not a primary and its standby".to_owned(),
        ("primary", "following") if !to.open => "The standby is not open".to_owned(),
        ("primary", "following") if !is_near => {
            format!("The standby is more than {} s behind", SWITCHOVER_LAG_MAX_MS / 1000)
        }
        ("primary" | "demoting", "following") | ("following", "following" | "promoting" | "primary") => return Ok(()),
        (from, to) => {
            format!("No switchover is possible from the state \"{from}\" to a database in the state \"{to}\"")
        }
    };
    let name = printable::text(&from.database);
    Err(refused(format!("{why}; nothing was changed"), format!("Run quorate-admin dbStatus {name} in both grids")))
}

impl Session {
    pub(super) async fn db_standby(&self, args: &StandbyArgs) -> Result<Exit, Failure> {
        let transfer = &args.transfer;
        let began = match &args.rejoin {
            Some(directory) => {
                let now = role(&self.grid, &args.database).await?;
                match state(&now) {
                    "superseded" => unshipped::export(&self.grid, &args.database, directory).await?,
                    "rejoining" | "following" | "stopped" => {}
                    // It may be superseded when the request arrives, and would then lose rows that were not saved.
                    _ => {
                        let why = format!("Database {} has not been superseded by a forced promotion", now.database);
                        return Err(refused(why, status_hint(&now)));
                    }
                }
                request(&args.database, "rejoin")
            }
            None => pb::DbStandbyRequest {
                location: args.from.clone(),
                key_file: transfer.key_file.clone(),
                replica_sets: args.replica_sets,
                bandwidth: transfer.bandwidth,
                ..request(&args.database, "create")
            },
        };
        let mut reply = send(&self.grid, began, request_timeout(transfer)).await?;
        reply.notes.iter().for_each(|text| note(&printable::text(text)));
        if transfer.nowait {
            self.print(&reply, || "The grid continues in the background. Repeat the command to finish\n".to_owned())?;
            return Ok(Exit::Done);
        }
        if state(&reply) == "copying" {
            self.await_copy(&reply.database, args).await?;
        }
        let is_pending = |now: &pb::DbStandbyReply| {
            let is_starting = now.standby.as_ref().is_some_and(|it| it.state == "following" && it.applied_ms == 0);
            is_starting || matches!(state(now), "copying" | "rejoining")
        };
        reply = wait_while(&self.grid, reply, transfer.wait, is_pending).await?;
        let status = reply.standby.as_ref().map_or_else(String::new, |standby| render::standby(standby, self.zone));
        if state(&reply) != "following" {
            return Err(refused(format!("The database does not follow its primary: {status}"), status_hint(&reply)));
        }
        if args.rejoin.is_none() {
            let request = pb::DbOpenRequest { database: reply.database.clone() };
            let open = async |mut client: pb::AdminClient<_>| client.db_open(request.clone()).await;
            let opened = self.grid.call(Kind::Change, REQUEST_TIMEOUT, open).await?;
            wait::until_done(&self.grid, &opened, Goal::Open, transfer.wait.unwrap_or(0), |_| {}).await?;
            reply.open = true;
        }
        self.print(&reply, || format!("Database {} is a standby: {status}\n", reply.database))?;
        Ok(Exit::Done)
    }

    async fn await_copy(&self, database: &str, args: &StandbyArgs) -> Result<(), Failure> {
        let request = pb::DbBackupRequest { database: database.to_owned(), ..Default::default() };
        let look = async |mut client: pb::AdminClient<_>| client.db_backup(request.clone()).await;
        let jobs = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, look).await?;
        let run = jobs.jobs.iter().find(|job| job.work == "restore").map_or(0, |job| job.run);
        self.follow_job(pb::DbBackupReply { run, ..jobs }, &args.transfer).await.map(drop)
    }

    pub(super) async fn db_demote(&self, args: &DemoteArgs) -> Result<Exit, Failure> {
        let reply = demote(&self.grid, &args.database, args.to.clone(), args.limit.wait).await?;
        self.print(&reply, || {
            let name = &reply.database;
            format!("Database {name} is a standby\nNext, in the grid that takes over: quorate-admin dbPromote {name}\n")
        })?;
        Ok(Exit::Done)
    }

    pub(super) async fn db_promote(&self, args: &PromoteArgs) -> Result<Exit, Failure> {
        let before = role(&self.grid, &args.database).await?;
        let takes_over = matches!(state(&before), "following" | "stopped" | "promoting");
        if let Some(standby) = before.standby.as_ref().filter(|_| args.force && takes_over) {
            self.confirm_loss(&before.database, standby, args.yes)?;
        }
        let reply = promote(&self.grid, &args.database, args.force, args.limit.wait).await?;
        self.print(&reply, || match state(&before) == "demoting" || reply.promoted_ms == 0 {
            true => format!("Database {} is the primary\n", reply.database),
            false => format!(
                "Database {} is the primary. It was promoted with the commits up to {}\n",
                reply.database,
                self.zone.exact(reply.promoted_ms)
            ),
        })?;
        Ok(Exit::Done)
    }

    /// Writes to standard error, so that it is visible even if the output is JSON or discarded.
    fn confirm_loss(&self, database: &str, standby: &pb::Standby, is_confirmed: bool) -> Result<(), Failure> {
        let name = printable::text(database);
        note(&printable::text(&format!("Standby {name}: {}", render::standby(standby, self.zone))));
        note("It first applies the increments that it can still read. All later commits of the primary are lost.");
        note(
            "The old primary accepts writes until it sees the promotion at the location, so keep clients away from it.",
        );
        if is_confirmed {
            return Ok(());
        }
        note(&format!("To continue, type the name of the database ({name}):"));
        let typed = std::io::stdin().lock().lines().next().and_then(Result::ok).unwrap_or_default();
        let hint = "Type the name of the database at the prompt, or pass -yes".to_owned();
        if typed.trim() == database { Ok(()) } else { Err(refused("Not confirmed; nothing was changed", hint)) }
    }

    pub(super) async fn db_switchover(&self, args: &SwitchoverArgs) -> Result<Exit, Failure> {
        let auth = args.to_certificates.as_deref().map(|directory| ClientAuth::open(directory, &self.user));
        let auth = auth.transpose().map_err(|error| Failure::Other(error.to_string()))?;
        let other = Grid::new(&args.to, self.json).with_auth(auth.or_else(|| self.grid.auth().cloned()));
        other.refuse_several_grids().await?;
        let (name, limit) = (&args.database, args.limit.wait);
        let (from, to) = (role(&self.grid, name).await?, role(&other, name).await?);
        check_switchover(&from, &to)?;
        // The grids may mount the same directory at different paths.
        let location = to.standby.map(|it| it.location).filter(|location| from.backup_locations.contains(location));
        demote(&self.grid, name, location, limit).await?;
        let reply = promote(&other, name, false, limit).await.inspect_err(|_| {
            note("The old primary is demoted. Repeat the command, or undo it with dbPromote in its grid.");
            note("Do not undo it while dbStatus shows the standby as promoting: that promotion will still finish.");
        })?;
        self.print(&reply, || {
            format!("Database {} is the primary at {}, and a standby here\n", reply.database, args.to.join(","))
        })?;
        Ok(Exit::Done)
    }
}
