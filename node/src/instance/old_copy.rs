//! A start with `old_copy`: makes an old copy of a data directory the current one, if the active manager agrees.
//!
//! The current desired state is written before the identity, so the instance never acts on the copy's outdated one. A
//! refused start changes nothing.

use std::sync::Arc;

use anyhow::Context as _;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_files::replace_file;
use quorate_management::planning::old_copy::check_sole_voter;
use quorate_raft::peers::{Identity as PeerIdentity, Peers, random_start_number};
use quorate_tls::Credentials;

use super::directory::{DataDirectory, Identity};
use crate::config::{Config, PeerTls};
use crate::management::{agent, bootstrap_protocol, desired_state_store};

/// The number of incarnations to skip: peers may have seen starts that never reached management.
const UNRECORDED_STARTS: u32 = 100;

/// Changes `identity` so that no peer has seen a newer start or a longer log. The caller writes it.
pub(super) async fn accept(
    config: &Config,
    directory: &DataDirectory,
    identity: &mut Identity,
    credentials: Option<&Arc<Credentials>>,
) -> anyhow::Result<()> {
    let (true, Some(membership)) = (config.old_copy, &identity.grid) else { return Ok(()) };
    let (instances, elements) =
        desired_state_store::read(directory)?.map(|then| (then.instances, then.elements)).unwrap_or_default();
    let stored = instances.into_iter().map(|other| other.peer_address);
    let mut addresses: Vec<String> = stored.chain(config.management_peers.iter().map(ToString::to_string)).collect();
    addresses.retain(|address| *address != config.peer_address.to_string());
    let non_member =
        Peers::new(PeerIdentity { grid: uuid::Uuid::nil(), instance: 0, incarnation: identity.incarnation });
    if let Some(credentials) = credentials.filter(|_| config.peer_tls >= PeerTls::Prefer) {
        non_member.use_tls(credentials.clone());
    }
    let asked: FuturesUnordered<_> =
        addresses.iter().map(|at| bootstrap_protocol::request_old_copy(&non_member, at, identity.identity)).collect();
    let verdict = asked.filter_map(std::future::ready).next().await;
    let desired_state = verdict
        .context(
            "--old-copy requires another instance to be managing the grid, and none is: see quorate-admin mgmtExamine",
        )?
        .and_then(|now| check_sole_voter(&elements, &now.elements).map(|()| now))
        .context("--old-copy is refused")?;
    replace_file(&directory.desired_state(), &serde_json::to_vec(&desired_state)?)?;
    let recorded =
        u32::try_from(agent::newest_start(&desired_state, membership.instance)).context("count the starts")?;
    identity.incarnation = identity.incarnation.max(recorded) + UNRECORDED_STARTS;
    identity.starts = [(identity.incarnation, random_start_number())].into();
    identity.log_lengths = [(identity.incarnation, u64::MAX)].into();
    identity.superseded = false;
    tracing::warn!(
        "starting from an old copy of the data directory: everything written to this instance since the copy was made \
         is lost"
    );
    Ok(())
}
