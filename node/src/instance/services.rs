//! The handles through which operators' requests, metrics and the drain reach a running instance.

use std::sync::Arc;

use quorate_data::Elements;
use quorate_raft::RaftHost;
use quorate_raft::peers::Peers;

use super::backups::Backups;
use super::directory::GridMembership;
use super::distributor::Distributor;
use super::drain::Stop;
use super::failovers::Failovers;
use crate::config::ConfigArgs;
use crate::management::membership::ManagementMembership;

/// The services that run once the instance belongs to a grid.
pub(crate) struct Services {
    pub membership: GridMembership,
    pub peers: Peers,
    pub elements: Arc<Elements>,
    pub management: Arc<ManagementMembership>,
    pub raft: RaftHost,
    pub distributor: Arc<Distributor>,
    /// Works on backups and restores while this instance is the active manager.
    pub backups: Arc<Backups>,
    pub failovers: Arc<Failovers>,
    /// The source of the configuration.
    pub origin: ConfigArgs,
    pub stop: Stop,
}
