//! Probes the members of all replica sets, for `quorate_replicas`.
//!
//! The result is this gateway's view at one moment, and needs no management majority. A probe changes nothing at its
//! receiver or in the router.

use std::time::Duration;

use futures::future::join_all;
use quorate_management::planning::desired_state::PeerInstance;
use quorate_raft::InstanceId;
use quorate_sql::storage::ReplicaInfo;
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{Operation, Request, Sender, SetId, Term};

use super::{Router, SendError};

enum Probe {
    Leads(Term),
    Follows,
    /// The instance runs, but serves no element of the set.
    NoElement,
    Unreachable,
}

impl Router {
    /// Adopts the names of the grid's instances.
    pub fn set_instance_names(&self, instances: &[PeerInstance]) {
        *self.instance_names.write() = instances.iter().map(|peer| (peer.number, peer.name.clone())).collect();
    }

    /// A member that does not respond within `timeout` counts as unreachable.
    pub(crate) async fn probe_replicas(&self, timeout: Duration) -> Vec<ReplicaInfo> {
        let sets = Vec::from_iter(self.sets.read().keys().copied());
        join_all(sets.into_iter().map(|set| self.probe_set(set, timeout))).await.concat()
    }

    async fn probe_set(&self, set: SetId, timeout: Duration) -> Vec<ReplicaInfo> {
        let members = self.sets.read().get(&set).map(|set| (set.number, set.instances.clone(), set.witnesses.clone()));
        let Some((replica_set, instances, witnesses)) = members else { return Vec::new() };
        let probes = join_all(instances.iter().map(|member| self.probe_member(*member, set, timeout))).await;
        // A deposed leader may not know of the next one yet.
        let newest = probes.iter().filter_map(|probe| if let Probe::Leads(term) = probe { Some(*term) } else { None });
        let (newest, names) = (newest.max(), self.instance_names.read());
        let replicas = instances.iter().zip(probes).map(|(member, probe)| ReplicaInfo {
            replica_set,
            instance: names.get(member).cloned().unwrap_or_else(|| member.to_string()),
            state: match probe {
                Probe::Leads(term) if Some(term) == newest => "leader",
                Probe::Leads(_) | Probe::Follows => "follower",
                Probe::NoElement if witnesses.contains(member) => "witness",
                Probe::NoElement => "not loaded",
                Probe::Unreachable => "unreachable",
            },
        });
        replicas.collect()
    }

    async fn probe_member(&self, member: InstanceId, set: SetId, timeout: Duration) -> Probe {
        let request = Request::new(Sender::Set(set), Timestamp::ZERO, Operation::Heartbeat);
        match tokio::time::timeout(timeout, self.send(member, set, &request)).await {
            Ok(Ok(response)) => response.result.ok().and(response.term).map_or(Probe::Follows, Probe::Leads),
            Ok(Err(SendError::NotLoaded)) => Probe::NoElement,
            Ok(Err(SendError::Unreachable | SendError::Lost)) | Err(_) => Probe::Unreachable,
        }
    }
}
