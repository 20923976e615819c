//! The commands that add and remove instances, and their output. Waiting only polls: the grid continues without this
//! tool.

use quorate_proto::admin as pb;

use super::{REQUEST_TIMEOUT, Session, note, note_progress, show};
use crate::cli::{ApplyArgs, WaitArgs};
use crate::client::{Failure, Kind};
use crate::table::{self, number, text};
use crate::wait::JobWatch;
use crate::{Exit, printable};

impl Session {
    pub(super) async fn model_change(&self, what: pb::ModelChangeRequest, how: ApplyArgs) -> Result<Exit, Failure> {
        let request = pb::ModelChangeRequest { apply: how.apply, dry_run: how.dry_run, ..what };
        let send = async |mut client: pb::AdminClient<_>| client.model_change(request.clone()).await;
        let reply = self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
        let written: String = reply.written.iter().map(|line| format!("{line}\n")).collect();
        // When the command waits, the steps are shown once they are done.
        let has_steps = request == pb::ModelChangeRequest { apply: true, ..Default::default() };
        let steps = |are_done: bool| {
            if has_steps && are_done == how.wait.is_some() { steps(&reply, are_done) } else { String::new() }
        };
        self.print_started(&reply, WaitArgs { wait: how.wait, nowait: false }, || match (how.dry_run, how.apply) {
            (true, _) => format!("Nothing was changed\n{}", plan("Planned steps", &reply)),
            (false, true) => format!("{written}modelApply started\n{}{}", steps(false), plan("To be done", &reply)),
            (false, false) if reply.draft.is_empty() => format!("{written}The model has nothing to apply\n"),
            (false, false) => written + &draft(&reply),
        })?;
        self.follow(&reply, how.wait, &(steps(true) + "modelApply"), |now| now.applied).await
    }

    pub(super) async fn grid_balance(&self, request: pb::GridBalanceRequest, wait: WaitArgs) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.grid_balance(request).await;
        // Safe to retry even when it changes something, because it is idempotent.
        let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        self.print_started(&reply, wait, || balance(&reply))?;
        self.follow(&reply, wait.wait, "gridBalance", |now| now.done).await
    }

    async fn follow(
        &self,
        began: &pb::TopologyReply,
        limit: Option<u64>,
        command: &str,
        is_complete: fn(&pb::TopologyReply) -> bool,
    ) -> Result<Exit, Failure> {
        let Some(seconds) = limit else { return Ok(Exit::Done) };
        let look = async |mut client: pb::AdminClient<_>| client.grid_balance(pb::GridBalanceRequest::default()).await;
        let hint = "The change continues in the background. Check its progress: quorate-admin gridBalance";
        let ask = async |now: &pb::TopologyReply| {
            // The instance that the operator connected to may be the one being removed.
            let up = now.instances.iter().filter(|instance| instance.status == "up");
            let grid = self.grid.with(&up.map(|instance| instance.peer_address.clone()).collect::<Vec<_>>());
            grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, look).await
        };
        let pending = |now: &pb::TopologyReply| (!is_complete(now)).then(|| now.state.clone());
        let watch = JobWatch { seconds, hint, is_fatal: |_| false };
        let now = watch.follow(began.clone(), note_progress, ask, pending).await?;
        let undone = |instance_load: &&pb::InstanceLoad| match instance_load.status.as_str() {
            "leaving" => now.instances.iter().any(|instance| instance.number == instance_load.number),
            "expected" => now.instances.iter().all(|instance| instance.name != instance_load.name),
            _ => false,
        };
        if let Some(instance_load) = began.instances.iter().find(undone) {
            return Err(Failure::Other(format!(
                "The change of instance {} was cancelled by another command",
                printable::text(&instance_load.name)
            )));
        }
        if now.k != began.k {
            return Err(Failure::Other(format!("Another command has changed k to {}", now.k)));
        }
        if !now.done {
            note(&format!("  rebalancing will continue later: {}", printable::text(&now.state)));
        }
        if !self.json {
            show(&self.style.apply(&format!("{command} complete\n")))?;
        }
        Ok(Exit::Done)
    }
}

/// A line for each, with its outcome in column 71.
fn steps(reply: &pb::TopologyReply, are_done: bool) -> String {
    let line =
        |step: &pb::ApplyStep| format!("{:.<70}{}\n", step.label, if step.done || are_done { "OK" } else { "PENDING" });
    reply.steps.iter().map(line).collect()
}

fn plan(title: &str, reply: &pb::TopologyReply) -> String {
    if reply.plan.is_empty() { String::new() } else { format!("{title}:\n  {}\n", reply.plan.join("\n  ")) }
}

fn draft(reply: &pb::TopologyReply) -> String {
    if reply.draft.is_empty() {
        String::new()
    } else {
        format!("Not applied yet: {}\n  Next: quorate-admin modelApply\n", reply.draft)
    }
}

fn balance(reply: &pb::TopologyReply) -> String {
    let mut screen = format!("Moves: {}\n", reply.state);
    if reply.paused && reply.done {
        screen += "Moves are paused. To resume: quorate-admin gridBalance -start\n";
    }
    if reply.bandwidth > 0 {
        screen += &format!("Moves are limited to {} MiB/s\n", reply.bandwidth);
    }
    let row = |load: &pb::InstanceLoad| {
        vec![load.name.clone(), load.status.clone(), load.elements.to_string(), load.leaders.to_string()]
    };
    let rows: Vec<_> = reply.instances.iter().map(row).collect();
    let table = table::render(&[text("Instance"), text("Status"), number("Elements"), number("Leaders")], &rows);
    let title = if reply.done { "gridBalance -start would" } else { "To be done" };
    let parts = [screen, table, plan(title, reply), draft(reply)];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}
