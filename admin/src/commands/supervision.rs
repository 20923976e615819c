//! `instanceExec`. It contacts the supervisors directly, so it works for stopped instances and needs no majority.

use std::cell::Cell;

use futures::StreamExt as _;
use quorate_proto::supervisor::{
    ExecReply, ExecRequest, InstancesRequest, KnownInstance, Supervised, SupervisorClient,
};
use quorate_proto::{NEEDS_CERTIFICATE, Refused};
use serde::Serialize;
use tonic::transport::Channel;

use super::Session;
use crate::auth::ClientAuth;
use crate::cli::ExecArgs;
use crate::client::{Failure, needs_certificate};
use crate::zone::Zone;
use crate::{Exit, printable};

/// Instances at a time.
const PARALLEL: u16 = 10;

#[derive(Serialize)]
struct InstanceResult {
    instance: String,
    #[serde(flatten)]
    reply: ExecReply,
}

#[derive(Serialize)]
struct ExecReport {
    code: u32,
    instances: Vec<InstanceResult>,
}

fn is_named(instance: &KnownInstance, name: &str) -> bool {
    instance.name == name || instance.name.rsplit_once('.').is_some_and(|(host, _)| host == name)
}

fn refused(text: String, hint: &str) -> Failure {
    Failure::Refused(Refused { number: 0, text, hint: hint.to_owned() })
}

fn status_text(status: &tonic::Status) -> String {
    Refused::from_status(status).text
}

impl Session {
    pub(super) async fn instance_exec(&self, args: &ExecArgs) -> Result<Exit, Failure> {
        if matches!(self.grid.auth(), Some(ClientAuth::Password(..))) {
            return Err(refused(
                "Supervisors do not accept passwords".to_owned(),
                "Use an operator certificate: --certificates DIRECTORY",
            ));
        }
        let known = self.known_instances(args).await?;
        let names = || args.only.iter().chain(&args.exclude);
        if let Some(name) = names().find(|name| !known.iter().any(|(instance, _)| is_named(instance, name))) {
            return Err(refused(
                format!("Instance {} does not exist", printable::text(name)),
                "List the instances: quorate-admin gridDisplay",
            ));
        }
        let chosen = known.into_iter().filter(|(instance, is_up)| {
            let has_role = [("all", true), ("data", instance.data), ("management", instance.management)]
                .contains(&(&args.kind, true));
            let is_among = |names: &[String]| names.iter().any(|name| is_named(instance, name));
            has_role
                && (*is_up || !args.up)
                && (args.only.is_empty() || is_among(&args.only))
                && !is_among(&args.exclude)
        });
        let (is_rolling, has_failed) = (args.action == "restart" && args.parallel.is_none(), Cell::new(false));
        let execute = async |(instance, _): (KnownInstance, bool)| {
            let done = match is_rolling && has_failed.get() {
                true => Err("not restarted, because an earlier restart failed".to_owned()),
                false => self.execute(&instance, args).await,
            };
            let reply = done.unwrap_or_else(|message| ExecReply { code: 1, message, status: None });
            has_failed.set(has_failed.get() || reply.code != 0);
            InstanceResult { instance: instance.name, reply }
        };
        let parallel = args.parallel.unwrap_or(if is_rolling { 1 } else { PARALLEL });
        let instances = futures::stream::iter(chosen).map(execute).buffered(parallel.into()).collect().await;
        let report = ExecReport { code: has_failed.get().into(), instances };
        self.print(&report, || screen(&report, self.zone))?;
        Ok(if has_failed.get() { Exit::Refused } else { Exit::Done })
    }

    /// Each with whether it is up.
    async fn known_instances(&self, args: &ExecArgs) -> Result<Vec<(KnownInstance, bool)>, Failure> {
        let Some(address) = &args.supervisor else {
            let grid = self.display().await.map_err(|failure| match failure {
                Failure::Unreachable { answered, reasons, .. } => {
                    let advice =
                        Some("Ask a supervisor instead: quorate-admin instanceExec -supervisor HOST:PORT …".to_owned());
                    Failure::Unreachable { answered, advice, reasons }
                }
                other => other,
            })?;
            let known = grid.instances.into_iter().map(|it| {
                let name = format!("{}.{}", it.host, it.name);
                (KnownInstance { name, data: it.data, management: it.management, supervisor: it.supervisor }, it.up)
            });
            return Ok(known.collect());
        };
        let asked = async {
            match self.supervisor(address).await?.instances(InstancesRequest {}).await {
                Ok(reply) => Ok(reply),
                Err(status) => {
                    Err(self.missing_certificate_hint(address).await.unwrap_or_else(|| status_text(&status)))
                }
            }
        };
        let known = asked.await.map_err(|why| {
            refused(printable::text(&why).into(), "Pass the supervisor_listen address of one of the hosts")
        })?;
        Ok(known.into_inner().instances.into_iter().map(|instance| (instance, true)).collect())
    }

    async fn supervisor(&self, address: &str) -> Result<SupervisorClient<Channel>, String> {
        let channel = self.grid.channel(address).await;
        channel.map(SupervisorClient::new).map_err(|why| format!("the supervisor at {address} does not answer: {why}"))
    }

    /// A hint if a call failed because a certificate is missing.
    async fn missing_certificate_hint(&self, address: &str) -> Option<String> {
        (self.grid.auth().is_none() && needs_certificate(address).await)
            .then(|| format!("{address}: {NEEDS_CERTIFICATE}; give --certificates DIRECTORY"))
    }

    async fn execute(&self, instance: &KnownInstance, args: &ExecArgs) -> Result<ExecReply, String> {
        if instance.supervisor.is_empty() {
            return Err("it has no known supervisor: set supervisor_listen and run it under quorate supervise; at \
                 feature level 1, also pass -supervisor"
                .to_owned());
        }
        let request = ExecRequest { instance: instance.name.clone(), action: args.action.clone(), force: args.force };
        // The supervisor limits the duration, and keepalives detect a hung supervisor.
        match self.supervisor(&instance.supervisor).await?.exec(request).await {
            Ok(reply) => Ok(reply.into_inner()),
            Err(status) if !status.details().is_empty() => Err(status_text(&status)),
            Err(status) => {
                let broke = format!(
                    "the connection to its supervisor broke ({}); the command may be repeated",
                    status_text(&status)
                );
                Err(self.missing_certificate_hint(&instance.supervisor).await.unwrap_or(broke))
            }
        }
    }
}

fn screen(report: &ExecReport, zone: Zone) -> String {
    let mut lines = vec![format!("Overall return code: {}", report.code), "Commands executed on:".to_owned()];
    lines.extend(report.instances.iter().map(|done| format!("  {} rc {}", done.instance, done.reply.code)));
    for InstanceResult { instance, reply } in &report.instances {
        lines.extend([format!("Return code from {instance}: {}", reply.code), format!("Output from {instance}:")]);
        match &reply.status {
            Some(supervised) if reply.message.is_empty() => lines.extend(status(supervised, zone)),
            _ => lines.push(reply.message.clone()),
        }
    }
    lines.iter().map(|line| format!("{}\n", printable::text(line))).collect()
}

fn status(supervised: &Supervised, zone: Zone) -> Vec<String> {
    let Supervised { process_id, restarts, restart_count, probes, changes, refused } = supervised;
    let mut lines = Vec::new();
    for (n, change) in changes.iter().rev().enumerate() {
        let (at, reason) = (zone.event(change.at_ms), Some(&change.reason).filter(|reason| !reason.is_empty()));
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        if n == 0 {
            let process = if *process_id == 0 { "No process".to_owned() } else { format!("PID {process_id}") };
            lines.push(format!("{} since {at}{reason}", change.state));
            lines.push(format!("  {process}, {restarts} of {restart_count} restarts used, {probes} probes"));
            lines.extend(refused.iter().map(|change| format!("  Warning: {change}")));
        } else {
            lines.push(format!("  {at} {}{reason}", change.state));
        }
    }
    lines
}
