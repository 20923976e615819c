//! Joins the grid of the `management_peers`, or of the managers that the bootstrap mark names.
//!
//! The instance retries until a peer responds. A refusal ends the start with a remedy. With `rebuild_if_empty`, a
//! refusal because the name is taken makes it request the replacement of that instance instead.

use std::collections::HashSet;
use std::io::ErrorKind;
use std::time::Duration;

use anyhow::Context as _;
use quorate_management::service::Port as _;
use quorate_management::{InstanceSpec, Refused};
use quorate_proto::admin::{self as pb, AdminClient};
use tonic::transport::Endpoint;

use super::Instance;
use super::directory::GridMembership;
use super::port::OperatorPort;
use crate::management::bootstrap_protocol::{self, PeerInfo};

/// The pause between two attempts to join.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The number of rounds in which a management instance without a grid may find its peers in one. During a bootstrap the
/// members learn of the grid one after another.
const MISSED_BOOTSTRAP_MAX: usize = 5;

/// How long management may take to plan a replacement.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(30);

impl Instance {
    /// A data instance sends join requests to the management peers until one accepts. A management instance waits for
    /// the bootstrap. If its peers are in a grid already, it joins as a new instance, unless it has lost its data of
    /// that grid.
    pub(super) async fn join(&self, port: &OperatorPort) -> anyhow::Result<GridMembership> {
        let (mut missed, mut has_logged_wait, mut logged) = (0, false, HashSet::new());
        loop {
            let mut counted = false;
            for address in self.contacts(port).await {
                if !self.spec.management {
                    if let Some(membership) = self.try_join(port, &address, &mut logged).await? {
                        return Ok(membership);
                    }
                } else if address != self.spec.peer_address
                    && let Ok(PeerInfo { grid: Some(grid), .. }) =
                        bootstrap_protocol::announce_waiting(&self.peers, &address, &self.spec).await
                {
                    if let Some(membership) = self.try_join(port, &address, &mut logged).await? {
                        return Ok(membership);
                    }
                    // Count once per round: no peer can admit it during an election.
                    missed += usize::from(!std::mem::replace(&mut counted, true));
                    // It may be one of the initial instances, and so be registered there.
                    self.directory.mark_registered();
                    anyhow::ensure!(
                        missed < MISSED_BOOTSTRAP_MAX || self.config.rebuild_if_empty,
                        "the management peer {address} belongs to grid {grid}, but the data directory {} has no data \
                         of that grid. If the directory is not mounted or was moved, restore it; it is not recreated \
                         automatically. If it is permanently lost: quorate-admin instanceReplace HOST.INSTANCE -apply",
                        self.config.data.display()
                    );
                }
            }
            // Only after the peers were asked: if a grid exists, creating another is the wrong advice.
            if missed == 0 && !std::mem::replace(&mut has_logged_wait, true) {
                let InstanceSpec { sql_address: sql, peer_address: admin, management, .. } = &self.spec;
                if let Some(mark) = port.bootstrap_service.mark().path() {
                    tracing::warn!(
                        data = %self.config.data.display(),
                        mark = %mark.display(),
                        "this instance has belonged to its grid, but its data directory is empty. {}",
                        Refused::EmptyDirectory.hint()
                    );
                } else if *management && self.config.bootstrap.k.is_some() && super::bootstrap::awaits_grid_create() {
                    tracing::info!(sql, admin, "this instance belongs to no grid yet and waits for gridCreate");
                } else if *management && self.config.bootstrap.k.is_some() {
                    tracing::info!(
                        sql,
                        admin,
                        "this instance belongs to no grid yet and waits for its management_peers"
                    );
                } else if *management {
                    tracing::info!(
                        sql,
                        admin,
                        "this instance belongs to no grid yet and waits; create one with `quorate-admin --at {admin} gridCreate NAME -k 3`"
                    );
                } else {
                    tracing::info!(
                        sql,
                        admin,
                        "this instance belongs to no grid yet and waits to be admitted by its management_peers"
                    );
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The `management_peers`, and then the managers of the bootstrap mark that are still in the configured grid.
    pub(super) async fn contacts(&self, port: &OperatorPort) -> Vec<String> {
        let mut contacts = Vec::from_iter(self.config.management_peers.iter().map(ToString::to_string));
        let former = port.bootstrap_service.mark().managers().into_iter().filter(|address| !contacts.contains(address));
        let asked = former.map(|address| async move {
            let peer_info = bootstrap_protocol::hello(&self.peers, &address).await.ok()?;
            (peer_info.grid == self.config.grid).then_some(address)
        });
        let members = futures::future::join_all(asked).await;
        contacts.extend(members.into_iter().flatten());
        contacts
    }

    /// Sends a join request to an address. `None` if the request should be retried.
    async fn try_join(
        &self,
        port: &OperatorPort,
        address: &str,
        logged: &mut HashSet<String>,
    ) -> anyhow::Result<Option<GridMembership>> {
        // Check first, so that the grid does not register an instance that will not run in it.
        if let (Some(wanted), Ok(PeerInfo { grid: Some(grid), .. })) =
            (&self.config.grid, bootstrap_protocol::hello(&self.peers, address).await)
            && *wanted != grid
        {
            anyhow::bail!(
                "the management peer {address} belongs to grid {grid}, but the configuration names grid {wanted}"
            );
        }
        match bootstrap_protocol::join(&self.peers, address, &self.spec).await {
            Ok(Ok(membership)) => Ok(Some(membership)),
            Ok(Err(Refused::ForeignInstance(name)))
                if self.config.rebuild_if_empty && name == format!("{}.{}", self.spec.host, self.spec.name) =>
            {
                match replace(port, address, &name).await.map_err(|error| format!("{error:#}")) {
                    Ok(()) => tracing::warn!(instance = name, "the data directory is empty: rebuilding this instance"),
                    Err(reason) if logged.insert(reason.clone()) => {
                        tracing::warn!(instance = name, reason, "cannot rebuild this instance yet; will retry");
                    }
                    Err(_) => {}
                }
                Ok(None)
            }
            Ok(Err(refused)) => {
                let (data, hint) = (self.config.data.display(), refused.hint());
                let advice = if hint.is_empty() { hint } else { format!(". {hint}") };
                anyhow::bail!("{refused}; the data directory is {data}{advice}")
            }
            Err(error) => {
                // A certificate error from the peer or from TLS needs an operator, so it is a warning.
                let kind = error.root_cause().downcast_ref::<std::io::Error>().map(std::io::Error::kind);
                let error = format!("{error:#}");
                if matches!(kind, Some(ErrorKind::PermissionDenied | ErrorKind::InvalidData))
                    && logged.insert(error.clone())
                {
                    tracing::warn!(address, error, "refused admission to a grid");
                }
                tracing::debug!(address, error, "not admitted to a grid yet");
                Ok(None)
            }
        }
    }
}

/// Runs `instanceReplace NAME -apply` through the instance at an address.
pub(super) async fn replace(port: &OperatorPort, address: &str, name: &str) -> anyhow::Result<()> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?.timeout(REPLACE_TIMEOUT);
    let channel = tokio::time::timeout(REPLACE_TIMEOUT, port.connect(endpoint, address)).await?;
    let mut client = AdminClient::new(channel.with_context(|| format!("connect to {address}"))?);
    let refused = |status| anyhow::Error::msg(quorate_proto::Refused::from_status(&status).to_string());
    let draft = client.grid_balance(pb::GridBalanceRequest::default()).await.map_err(refused)?.into_inner().draft;
    anyhow::ensure!(draft.is_empty(), "an operator's draft would be applied too ({draft}); apply or discard it");
    let (delete, create) = (Some(name.to_owned()), Some(pb::Newcomer::default()));
    let request = pb::ModelChangeRequest { delete, create, apply: true, ..Default::default() };
    client.model_change(request).await.map(drop).map_err(refused)
}
