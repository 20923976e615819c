//! The commands for the management instances, and their screens. Headings and the lines of success are fixed: scripts
//! look for them.

use quorate_proto::admin as pb;
use tokio::time::Instant;

use super::{REQUEST_TIMEOUT, Session, note};
use crate::Exit;
use crate::client::{Failure, Kind};
use crate::table::{self, number, text};
use crate::zone::Zone;

/// The requested change of an instance's membership.
#[derive(Clone, Copy)]
pub(super) enum Change {
    Switch,
    Start,
    Stop,
    NewGeneration { force: bool },
}

impl Session {
    pub(super) async fn mgmt_status(&self, examine: bool) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.mgmt_status(pb::MgmtStatusRequest {}).await;
        let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        self.print(&reply, || if examine { examine_screen(&reply) } else { status(&reply, self.zone) })?;
        Ok(if reply.managed { Exit::Done } else { Exit::Unreachable })
    }

    pub(super) async fn mgmt_change(&self, change: Change, named: Option<&str>) -> Result<Exit, Failure> {
        let request = pb::MgmtChangeRequest { instance: named.map(str::to_owned), asked: 0 };
        let send = async |mut client: pb::AdminClient<_>| match change {
            Change::Switch => client.mgmt_active_switch(request.clone()).await,
            Change::Start => client.mgmt_standby_start(request.clone()).await,
            Change::Stop => client.mgmt_standby_stop(request.clone()).await,
            Change::NewGeneration { force } => client.mgmt_active_start(pb::MgmtActiveStartRequest { force }).await,
        };
        let grid = if named.is_some() { self.grid.clone() } else { self.grid.first() };
        let began = Instant::now();
        let reply = grid.call(Kind::Change, REQUEST_TIMEOUT, send).await.map_err(|mut failure| {
            if let (None, Failure::Unreachable { advice: advice @ None, .. }) = (named, &mut failure) {
                *advice = Some(
                    "This command applies to the instance at the first address of --at, so no other address was tried"
                        .to_owned(),
                );
            }
            failure
        })?;
        let instance = &reply.instance;
        if !reply.done {
            return Err(Failure::TimedOut {
                seconds: began.elapsed().as_secs(),
                state: format!("the change of {instance} is recorded and still in progress"),
                hint: "Check its progress: quorate-admin mgmtExamine".to_owned(),
            });
        }
        reply.warnings.iter().for_each(|warning| note(&format!("Warning: {warning}")));
        self.print(&reply, || match change {
            Change::Switch => format!("{} is now the active management instance\n", named.map_or("This", |_| instance)),
            Change::Start => "Standby management instance started\n".to_owned(),
            Change::Stop if reply.already => format!("{instance} is not a management instance\n"),
            Change::Stop => "Standby management instance stopped\n".to_owned(),
            Change::NewGeneration { .. } => "This management instance is now the active\n".to_owned(),
        })?;
        Ok(Exit::Done)
    }
}

fn status(reply: &pb::MgmtStatusReply, zone: Zone) -> String {
    format!(
        "Management instances of era {} as of {}\n\n{}",
        reply.era,
        zone.ctime(reply.as_of_ms),
        rows(&reply.managers, Some(zone))
    )
}

fn examine_screen(reply: &pb::MgmtStatusReply) -> String {
    let mut screen = format!("{}\n\n{}", reply.headline.join("\n"), rows(&reply.managers, None));
    if !reply.commands.is_empty() {
        screen += &format!("\nRecommended commands:\n{}\n", reply.commands.join("\n"));
    }
    screen
}

/// The table of managers. With a time zone in `progress`, it also shows their log positions.
fn rows(managers: &[pb::Manager], progress: Option<Zone>) -> String {
    let mut columns = Vec::from(["Host", "Instance", "Reachable", "RepRole(Self)", "Role(Self)"].map(text));
    columns.extend([number("Seq"), text("RepAgent"), text("RepActive")]);
    if progress.is_some() {
        columns.extend([number("Term"), number("Position"), number("Lag"), text("Since")]);
    }
    let messages = managers.iter().any(|manager| !manager.message.is_empty());
    columns.extend(messages.then_some(text("Message")));
    let yes = |is: bool| if is { "Yes" } else { "No" }.to_owned();
    let row = |manager: &pb::Manager| {
        let mut row = vec![
            manager.host.clone(),
            manager.instance.clone(),
            yes(manager.reachable),
            manager.replication_role.clone(),
            manager.role.clone(),
            manager.sequence.map(|sequence| sequence.to_string()).unwrap_or_default(),
            if manager.replicating { "Up" } else { "Down" }.to_owned(),
            yes(manager.deciding),
        ];
        if let Some(zone) = progress {
            let cells = [
                manager.term.to_string(),
                manager.position.to_string(),
                manager.lag.to_string(),
                zone.event(manager.since_ms),
            ];
            row.extend(if manager.replicating { cells } else { Default::default() });
        }
        row.extend(messages.then(|| manager.message.clone()));
        row
    };
    table::render(&columns, &managers.iter().map(row).collect::<Vec<_>>())
}
