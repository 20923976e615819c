//! Reads the pages of a large scan at another instance's replica, although this instance has one too.
//!
//! Every gateway sends the large scans of a replica set to the same instance (`SetRouter::scan_instance`), so the
//! instances cache different data and share the CPU work. Only pages that are read ahead at a global read snapshot are
//! read remotely, because any replica can tell from that snapshot's log index whether it has all the rows.
//!
//! A scan never depends on the remote replica. A page that the replica does not deliver is read as usual. The scan
//! stops using a replica that has added too much delay, or has transferred too many bytes per row examined.
//!
//! [`SetRouter::scan_instance`]: crate::traits::SetRouter::scan_instance

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Transaction;
use crate::protocol::{ReadOp, ReadResult, Span};
use crate::traits::{RemotePage, RemotePageRequest};

/// A page's network and queueing delay may be 1/`OVERHEAD_DIVISOR` of the time that the replica took to read it.
const OVERHEAD_DIVISOR: u32 = 2;
/// The total delay that a scan may accumulate beyond the overhead that [`OVERHEAD_DIVISOR`] permits.
const DELAY_ALLOWANCE: Duration = Duration::from_millis(150);
/// The least delay charged for a refused page, so that the scan soon stops using a replica that always refuses.
const REFUSAL_COST: Duration = Duration::from_millis(50);
/// After a scan has used up its allowance, new scans of the set do not try the replica for this long.
const PAUSE: Duration = Duration::from_secs(3);
/// The bytes that requests and responses may take for each row examined. The limit is low because these messages share
/// a connection with commits, and because a scan that returns most of its rows is limited by its gateway anyway.
const BYTES_PER_ROW: usize = 8;
/// The bytes that a scan may transfer beyond `BYTES_PER_ROW`.
const BYTES_ALLOWANCE: usize = 512 << 10;

/// The remote replica of one scan in one replica set.
pub(super) struct RemoteReplica {
    instance: u32,
    /// The remaining [`DELAY_ALLOWANCE`] and [`BYTES_ALLOWANCE`]. The scan stops using the replica once either is zero.
    allowances: Mutex<(Duration, usize)>,
}

impl Transaction {
    /// The remote replica for this page of a scan and the following ones. `None` routes the scan as usual.
    pub(super) fn remote_replica(&self, part_id: usize, read: &ReadOp) -> Option<RemoteReplica> {
        read.pushdown()?;
        let link = &self.parts[part_id].link;
        if link.remote_scans_paused_until.lock().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        // A join is large if any of its tables is.
        let instance_for = |Span { start, end }| self.shared.router.scan_instance(link.set, &start, &end?);
        let instance = read.spans().find_map(instance_for)?;
        Some(RemoteReplica { instance, allowances: Mutex::new((DELAY_ALLOWANCE, BYTES_ALLOWANCE)) })
    }

    /// Makes one attempt at a page. The read must not depend on this transaction's writes.
    pub(super) async fn read_remotely(
        &self,
        part_id: usize,
        replica: &RemoteReplica,
        read: &ReadOp,
    ) -> Option<ReadResult> {
        let (link, (allowance, bytes)) = (&self.parts[part_id].link, *replica.allowances.lock());
        if allowance.is_zero() || bytes == 0 || self.is_historical {
            return None;
        }
        let index = *self.global_snapshot.as_ref()?.indexes.get(&link.set)?;
        let request = RemotePageRequest { at: self.snapshot?, index, read: read.clone() };
        let began = Instant::now();
        let response = self.shared.router.scan_at(replica.instance, link.set, request);
        let page = tokio::time::timeout(allowance.max(REFUSAL_COST), response).await.ok().flatten();
        let left = match &page {
            Some(page) => {
                (allowance + page.read_time + page.read_time / OVERHEAD_DIVISOR).saturating_sub(began.elapsed())
            }
            None => allowance.saturating_sub(began.elapsed().max(REFUSAL_COST)),
        };
        if left.is_zero() {
            *link.remote_scans_paused_until.lock() = Some(Instant::now() + PAUSE);
        }
        let bytes = page.as_ref().map_or(bytes, |page| bytes_left(bytes, read, page));
        *replica.allowances.lock() = (left.min(DELAY_ALLOWANCE), bytes.min(BYTES_ALLOWANCE));
        page.map(|page| page.result)
    }
}

fn bytes_left(allowance: usize, read: &ReadOp, page: &RemotePage) -> usize {
    let (Some(plan), ReadResult::Output { examined, .. }) = (read.pushdown(), &page.result) else {
        return 0;
    };
    (allowance + BYTES_PER_ROW * *examined as usize).saturating_sub(plan.len() + page.result.bytes())
}
