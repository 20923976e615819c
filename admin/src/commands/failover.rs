//! The commands about leaders and what keeps them from failing over: `failoverLog`, `dbSwitch` and `configCheck`.

use quorate_proto::{Refused, admin as pb};

use super::{REQUEST_TIMEOUT, Session};
use crate::Exit;
use crate::client::{Failure, Kind};
use crate::table::{self, number, text};
use crate::wait::{Poll, Watch};
use crate::zone::Zone;

/// The number of the refusal of a configuration.
const INVALID_CONFIG: u32 = 83;

fn render_unreachable(silent: &[pb::Silence]) -> String {
    silent.iter().map(|it| format!("  Warning: {}.{} did not answer: {}\n", it.host, it.instance, it.reason)).collect()
}

fn log(reply: &pb::FailoverLogReply, zone: Zone) -> String {
    let open = reply.failovers.iter().filter(|failover| failover.new_leader.is_empty()).count();
    let verdict = match (reply.failovers.len(), open) {
        (0, _) => "Failovers: none recorded\n".to_owned(),
        (_, 0) => "Failovers: all completed with a new leader\n".to_owned(),
        _ => format!("Failovers: {open} without a new leader yet\n  Next: quorate-admin dbStatus\n"),
    };
    let columns = [
        text("Date/Time"),
        text("Group"),
        text("Trigger"),
        text("Old leader"),
        text("New leader"),
        number("Term"),
        number("Detect ms"),
        number("Elect ms"),
        number("Serve ms"),
        text("Result"),
    ];
    let row = |it: &pb::Failover| {
        let ms = |step: Option<u64>| step.map(|ms| ms.to_string()).unwrap_or_default();
        let who = [
            zone.event(it.at_ms),
            it.group_name.clone(),
            it.trigger.clone(),
            it.old_leader.clone(),
            it.new_leader.clone(),
        ];
        let how = [it.term.to_string(), ms(it.detection_ms), ms(it.election_ms), ms(it.takeover_ms), it.result.clone()];
        [who, how].concat()
    };
    let rows: Vec<_> = reply.failovers.iter().map(row).collect();
    verdict
        + &render_unreachable(&reply.silent)
        + &if rows.is_empty() { String::new() } else { format!("\n{}", table::render(&columns, &rows)) }
}

impl Session {
    pub(super) async fn failover_log(&self, last: u32) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.failover_log(pb::FailoverLogRequest { last }).await;
        let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        self.print(&reply, || log(&reply, self.zone))?;
        Ok(Exit::Done)
    }

    /// Waits up to `seconds` until the instance leads; 0 means no limit.
    pub(super) async fn db_switch(&self, request: pb::DbSwitchRequest, seconds: u64) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.db_switch(request.clone()).await;
        // Idempotent, so safe to retry.
        let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        let status_request = pb::DbStatusRequest { database: Some(reply.database.clone()) };
        let look = async |mut client: pb::AdminClient<_>| client.db_status(status_request.clone()).await;
        let poll = async || {
            let status = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, look).await?;
            let sets = status.databases.iter().flat_map(|database| &database.replica_sets);
            let led: Vec<_> = sets.filter(|set| reply.elements.contains(&set.leader)).map(|set| set.number).collect();
            if led.len() == reply.elements.len() {
                return Ok(Poll::Done(led));
            }
            let state = format!("{} leads {} of {} replica sets", reply.instance, led.len(), reply.elements.len());
            let hint = format!(
                "Leadership moves once the instance is ready and large transactions have finished: quorate-admin \
                 dbStatus {} -details",
                reply.database
            );
            Ok(Poll::Pending { state, hint, unanswered: None })
        };
        let led = Watch::new(seconds).until(|_| {}, poll).await?;
        let line = |set| format!("Replica set {set} of database {} is led by {}\n", reply.database, reply.instance);
        self.print(&reply, || led.iter().map(line).collect())?;
        Ok(Exit::Done)
    }

    pub(super) async fn config_check(&self) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.config_check(pb::ConfigCheckRequest {}).await;
        let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        let rows: Vec<_> =
            reply.findings.iter().map(|it| vec![it.instance.clone(), it.key.clone(), it.text.clone()]).collect();
        let mut warnings = render_unreachable(&reply.silent);
        warnings.extend(reply.warnings.iter().map(|warning| format!("  Warning: {warning}\n")));
        let verdict = if reply.warnings.is_empty() { "correct" } else { "valid but risky" };
        self.print(&reply, || match rows.len() {
            0 => format!("Configuration: {verdict} on {} instances\n{warnings}", reply.checked),
            _ => {
                let table = table::render(&[text("Instance"), text("Key"), text("Problem")], &rows);
                format!("Configuration: the following keys are incorrect\n{warnings}\n{table}")
            }
        })?;
        if rows.is_empty() {
            return Ok(if reply.silent.is_empty() { Exit::Done } else { Exit::Unreachable });
        }
        Err(Failure::Refused(Refused {
            number: INVALID_CONFIG,
            text: "This configuration may prevent an instance from restarting, or the grid from failing over"
                .to_owned(),
            hint: "Correct the files on their hosts and repeat the command. For all keys, see: quorate start --help"
                .to_owned(),
        }))
    }
}
