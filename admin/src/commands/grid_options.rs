//! `gridOptions`.

use quorate_proto::admin as pb;

use super::{REQUEST_TIMEOUT, Session};
use crate::Exit;
use crate::client::{Failure, Kind};

impl Session {
    pub(super) async fn grid_options(&self, request: pb::GridOptionsRequest) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| client.grid_options(request).await;
        // Idempotent, so safe to retry.
        let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        let settings = if reply.enforce_settings { "postgresql" } else { "legacy" };
        let rebuild = match reply.rebuild_after_seconds {
            0 => "not rebuilt automatically".to_owned(),
            seconds => format!("rebuilt after {seconds} s"),
        };
        self.print(&reply, || {
            format!(
                "Settings: {settings}\n\
                 The elements of a dead instance are {rebuild}\n"
            )
        })?;
        Ok(Exit::Done)
    }
}
