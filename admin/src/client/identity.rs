//! Checks that the addresses of one command belong to one grid. A command goes to the first instance that answers, so
//! it could otherwise show or change either grid.
//!
//! Only answers count: an instance that is silent, or in no grid, never blocks a command.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_proto::{Refused, admin as pb};
use tonic::Code;

use super::{Failure, Grid};
use crate::printable;

/// The number of the refusal.
const SEVERAL_GRIDS: u32 = 84;

/// The longest that a silent host delays a command.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Grid {
    /// Asks all addresses for their grid.
    ///
    /// # Errors
    /// [`Failure::Refused`] if they name different ones.
    pub async fn refuse_several_grids(&self) -> Result<(), Failure> {
        if self.addresses.len() < 2 {
            return Ok(());
        }
        let asked = self.addresses.iter().map(|address| async move {
            Some((tokio::time::timeout(RESPONSE_TIMEOUT, self.identity_at(address)).await.ok()??, address.as_str()))
        });
        let mut grids = BTreeMap::<_, Vec<_>>::new();
        for (grid, address) in join_all(asked).await.into_iter().flatten() {
            grids.entry(grid).or_default().push(address);
        }
        if grids.len() < 2 {
            return Ok(());
        }
        let mut text = "These addresses belong to different grids, so the command was not sent:".to_owned();
        text.extend(grids.iter().map(|((name, uuid), addresses)| {
            format!("\n  {}: grid {} (GUID {})", addresses.join(","), printable::text(name), printable::text(uuid))
        }));
        let hint = "Pass the addresses of one grid with --at. If an instance has created a second grid by mistake, \
             stop it before clients write more to it. gridDisplay shows when each grid was created";
        Err(Failure::Refused(Refused { number: SEVERAL_GRIDS, text, hint: hint.to_owned() }))
    }

    /// The name and UUID of the grid at an address.
    async fn identity_at(&self, address: &str) -> Option<(String, String)> {
        let mut client = pb::AdminClient::new(self.channel(address).await.ok()?);
        match client.grid_identity(pb::GridIdentityRequest {}).await.map(tonic::Response::into_inner) {
            Ok(grid) => Some((grid.name, grid.uuid)),
            // Releases up to 0.4.
            Err(status) if status.code() == Code::Unimplemented => {
                let grid = client.grid_display(pb::GridDisplayRequest {}).await.ok()?.into_inner();
                Some((grid.name, grid.uuid))
            }
            Err(_) => None,
        }
    }
}
