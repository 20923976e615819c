//! The commands for whole instances.

use quorate_proto::admin as pb;

use super::{REQUEST_TIMEOUT, Session, show};
use crate::Exit;
use crate::cli::WaitArgs;
use crate::client::{Failure, Kind};
use crate::wait::{Poll, Watch};

impl Session {
    pub(super) async fn instance_stop(
        &self,
        request: pb::InstanceStopRequest,
        wait: WaitArgs,
    ) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.instance_stop(request.clone()).await;
        let reply = self.grid.call(Kind::Change, REQUEST_TIMEOUT, send).await?;
        let before = reply.instance.clone().unwrap_or_default();
        let name = format!("{}.{}", before.host, before.name);
        self.print_started(&reply, wait, || {
            format!("Instance {name} {}\n", if before.up { "stop started" } else { "is already down" })
        })?;
        let Some(seconds) = wait.wait.filter(|_| before.up) else { return Ok(Exit::Done) };
        // The operator may know no other instance than the one that stops.
        let grid = self.grid.with(&reply.others);
        let look = async |mut client: pb::AdminClient<_>| client.grid_display(pb::GridDisplayRequest {}).await;
        // A supervisor may have restarted it between two polls.
        let still_runs = |now: &pb::Instance| now.up && (now.number, now.since_ms) == (before.number, before.since_ms);
        let poll = async || {
            match grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, look).await {
                Ok(shown) if shown.instances.iter().any(still_runs) => {}
                // It was the last one that knew the grid.
                Ok(_) | Err(Failure::Unreachable { .. }) => return Ok(Poll::Done(())),
                Err(failure) => return Err(failure),
            }
            let hint = format!(
                "The instance stops after its drain_timeout. To stop it immediately: quorate-admin instanceStop {name}"
            );
            Ok(Poll::Pending { state: format!("instance {name} is still running"), hint, unanswered: None })
        };
        Watch::new(seconds).until(|_| {}, poll).await?;
        if !self.json {
            show(&format!("Instance {name} is stopped\n"))?;
        }
        Ok(Exit::Done)
    }
}
