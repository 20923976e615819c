//! Spreads large scans over the replicas: assigns each replica set to one of its instances, and carries pages of scans
//! to that instance.
//!
//! The assignment depends only on the directory, so all gateways agree on it, and each instance caches only its own
//! sets. A page is read like a local read at the receiver. It involves no leader, and adds to no leader's load.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_management::planning::desired_state::SetDirectory;
use quorate_raft::peers::{Class, Identity, Service};
use quorate_raft::{FIRST_FREE_SERVICE, InstanceId, abort_on_panic};
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{LogIndex, ReadOp, ReadResponse, ReadResult, SetId};
use quorate_txn::traits::{LocalReads, RemotePage, RemotePageRequest};

use super::{Router, SERVE_PANICKED};
use crate::replica_set::elements::Elements;

/// The peer service for pages of large scans.
pub const SERVICE: u8 = FIRST_FREE_SERVICE + 16;

/// A scan is large if its compressed files in all elements of this instance exceed this fraction of the block cache.
const LARGE_SCAN: f64 = 0.125;
/// How long the receiver waits for its element to apply the log up to the snapshot.
const LAG_MAX: Duration = Duration::from_millis(20);
/// A request that has waited longer for a thread is refused, because its sender has given up.
const QUEUE_TIME_MAX: Duration = Duration::from_millis(150);

/// The database, the set, and the fields of a [`RemotePageRequest`].
type WireRequest = (u32, SetId, Timestamp, LogIndex, ReadOp);
/// The page's output and where the scan resumes, the rows examined, and the time of the work.
type WireResponse = (Bytes, Option<Bytes>, u32, Duration);

/// The instance that serves the large scans of each set: of the members that store rows, the one with the fewest sets
/// so far, and among those the preferred leader.
pub(super) fn assign(sets: &[SetDirectory]) -> Vec<Option<InstanceId>> {
    let mut assigned: BTreeMap<InstanceId, usize> = BTreeMap::new();
    let choose = |set: &SetDirectory| {
        let load = |instance| assigned.get(&instance).copied().unwrap_or(0);
        let copies = set.members.iter().filter(|member| !set.witnesses.contains(&member.element));
        let member = copies.min_by_key(|it| (load(it.instance), it.element != set.preferred_leader))?;
        *assigned.entry(member.instance).or_default() += 1;
        Some(member.instance)
    };
    sets.iter().map(choose).collect()
}

impl Router {
    /// See [`quorate_txn::traits::SetRouter::scan_instance`].
    pub(super) fn instance_for_scan(&self, set: SetId, start: &[u8], end: &[u8]) -> Option<InstanceId> {
        let (instance, own_sets) = {
            let sets = self.sets.read();
            let instance = sets.get(&set)?.scanner.filter(|instance| *instance != self.own)?;
            (instance, sets.values().filter(|members| members.instances.contains(&self.own)).count())
        };
        // An only element shares the cache and the cores with no other.
        let element = self.element(set).filter(|_| own_sets > 1)?;
        (element.replica().cache_share(start, end) * own_sets as f64 > LARGE_SCAN).then_some(instance)
    }

    /// See [`quorate_txn::traits::SetRouter::scan_at`].
    pub(super) async fn request_page(
        &self,
        to: InstanceId,
        set: SetId,
        request: RemotePageRequest,
    ) -> Option<RemotePage> {
        let request: WireRequest = (self.database, set, request.at, request.index, request.read);
        let message = postcard::to_vec(&request).ok()?;
        let response = self.peers.call(to, Class::Bulk, SERVICE, message.into()).await.ok()?;
        let (output, resume, examined, work): WireResponse = postcard::from_bytes(&response)
            .inspect_err(|error| tracing::error!(instance = to, set, %error, "unexpected response from an instance"))
            .ok()?;
        Some(RemotePage { result: ReadResult::Output { result: Ok(output), resume, examined }, read_time: work })
    }
}

/// Reads pages of other instances' large scans.
pub struct ScanReceiver {
    /// This instance's elements.
    pub elements: Weak<Elements>,
    /// The runtime of low priority.
    pub runtime: tokio::runtime::Handle,
}

impl Service for ScanReceiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let task =
            self.runtime.spawn(abort_on_panic(SERVE_PANICKED, serve(self.elements.clone(), message, Instant::now())));
        Box::pin(async move { task.await.unwrap_or_else(|error| Err(format!("the scan failed: {error}"))) })
    }
}

async fn serve(elements: Weak<Elements>, message: Bytes, received: Instant) -> Result<Bytes, String> {
    if received.elapsed() > QUEUE_TIME_MAX {
        return Err("this instance is too busy".into());
    }
    let (database, set, at, index, read): WireRequest =
        postcard::from_bytes(&message).map_err(|error| format!("decode a scan: {error}"))?;
    let element = elements.upgrade().and_then(|elements| elements.serving(database, set));
    let element = element.ok_or_else(|| format!("replica set {set} of database {database} is not loaded here"))?;
    let response = read_page(&*element, RemotePageRequest { at, index, read }).await?;
    postcard::to_vec(&response).map(Bytes::from).map_err(|error| error.to_string())
}

/// Refuses a page that has an error or needs the leader. The sender then reads it as usual.
async fn read_page(element: &dyn LocalReads, request: RemotePageRequest) -> Result<WireResponse, &'static str> {
    if !element.wait_applied(request.index, LAG_MAX).await {
        return Err("this replica lags behind the snapshot");
    }
    let began = Instant::now();
    if let Some(ReadResponse::Rows(mut results)) = element.read(request.at, true, &[request.read])
        && let Some(ReadResult::Output { result: Ok(output), resume, examined }) = results.pop()
    {
        return Ok((output, resume, examined, began.elapsed()));
    }
    Err("this replica cannot read the page")
}

#[cfg(test)]
mod tests {
    use quorate_management::model::moves::MemberPlace;

    use super::*;

    /// An element that has applied the log up to this index.
    struct Follower(LogIndex);

    #[quorate_async_trait::async_trait]
    impl LocalReads for Follower {
        fn applied(&self) -> LogIndex {
            self.0
        }

        fn newest_snapshot(&self) -> (Timestamp, LogIndex) {
            (Timestamp::ZERO, self.0)
        }

        async fn wait_applied(&self, index: LogIndex, _: Duration) -> bool {
            index <= self.0
        }

        fn read(&self, _: Timestamp, _: bool, _: &[ReadOp]) -> Option<ReadResponse> {
            Some(ReadResponse::Rows(vec![ReadResult::Output { result: Ok("rows".into()), resume: None, examined: 1 }]))
        }
    }

    #[tokio::test]
    async fn a_replica_that_lags_behind_the_snapshot_refuses_the_page() {
        let (start, end, program) = ("a".into(), "b".into(), Some("plan".into()));
        let read = ReadOp::Scan { start, end, reverse: false, rows_max: 1, bytes_max: 1, pushdown: program };
        let request = RemotePageRequest { at: Timestamp::ZERO, index: 7, read };
        assert_eq!(read_page(&Follower(7), request.clone()).await.map(|page| page.0), Ok("rows".into()));
        assert_eq!(read_page(&Follower(6), request).await, Err("this replica lags behind the snapshot"));
    }

    /// An instance that holds only witnesses.
    const WITNESS: InstanceId = 9;

    /// The assignment for sets with these instances, of which the first is the preferred leader.
    fn assigned(sets: &[&[InstanceId]]) -> Vec<InstanceId> {
        let set = |instances: &&[InstanceId]| SetDirectory {
            id: 1,
            number: 1,
            members: instances
                .iter()
                .rev()
                .map(|&instance| MemberPlace { element: instance.into(), instance })
                .collect(),
            preferred_leader: instances[0].into(),
            witnesses: vec![WITNESS.into()],
            low_on_disk: None,
            tolerated_full_disks: Vec::new(),
        };
        assign(&Vec::from_iter(sets.iter().map(set))).into_iter().flatten().collect()
    }

    #[test]
    fn scans_are_spread_evenly_and_favor_preferred_leaders() {
        assert_eq!(assigned(&[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 2, 3]]), [1, 2, 3, 1]);
        assert_eq!(assigned(&[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3]]), [1, 3, 2]);
    }

    #[test]
    fn a_witness_is_assigned_no_scans() {
        assert_eq!(assigned(&[&[1, 2, WITNESS], &[2, 1, WITNESS], &[1, 2, WITNESS]]), [1, 2, 1]);
    }
}
