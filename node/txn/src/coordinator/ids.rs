//! Allocates the transaction ids of one gateway process, and tracks its low watermark.
//!
//! Every id below the watermark is *finished*: its client has its response, and every set that could hold its state has
//! applied its outcome. A set that has logged the watermark may forget those outcomes, and refuses a late duplicate as
//! forgotten (rule 10, outcome retention).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::protocol::{GatewayId, TxnId};

#[derive(Debug)]
pub(crate) struct TxnIdAllocator {
    gateway: GatewayId,
    inner: Mutex<Inner>,
    /// The watermark, readable without the lock.
    watermark: AtomicU64,
    /// Set when the coordinator stops. Open transactions then never finish, so the watermark must not advance.
    frozen: AtomicBool,
    /// Notified when the last open transaction finishes.
    idle: Notify,
}

#[derive(Debug)]
struct Inner {
    next: u64,
    open: BTreeSet<u64>,
}

/// Keeps a transaction id open. The transaction and each of its background jobs hold a reference, and the id is
/// finished when the last one is dropped.
#[derive(Debug)]
pub(crate) struct TxnIdGuard {
    ids: Arc<TxnIdAllocator>,
    txn: TxnId,
}

impl TxnIdGuard {
    pub(crate) fn txn(&self) -> TxnId {
        self.txn
    }

    /// A guard for the same id that does not hold the watermark back.
    pub(crate) fn detached(&self) -> Arc<TxnIdGuard> {
        let ids = TxnIdAllocator::new(self.txn.gateway(), 0);
        ids.freeze();
        Arc::new(TxnIdGuard { ids, txn: self.txn })
    }
}

impl Drop for TxnIdGuard {
    fn drop(&mut self) {
        self.ids.finish(self.txn);
    }
}

impl TxnIdAllocator {
    pub(crate) fn new(gateway: GatewayId, first: u64) -> Arc<Self> {
        Arc::new(TxnIdAllocator {
            gateway,
            inner: Mutex::new(Inner { next: first, open: BTreeSet::new() }),
            watermark: AtomicU64::new(TxnId::new(gateway, first).0),
            frozen: AtomicBool::new(false),
            idle: Notify::new(),
        })
    }

    pub(crate) fn gateway(&self) -> GatewayId {
        self.gateway
    }

    /// A new id; it holds the watermark back until it is finished.
    pub(crate) fn begin(self: &Arc<Self>) -> Arc<TxnIdGuard> {
        let mut inner = self.inner.lock();
        let counter = inner.next;
        inner.next += 1;
        inner.open.insert(counter);
        drop(inner);
        Arc::new(TxnIdGuard { ids: Arc::clone(self), txn: TxnId::new(self.gateway, counter) })
    }

    fn finish(&self, txn: TxnId) {
        if self.frozen.load(Ordering::Acquire) {
            return;
        }
        let mut inner = self.inner.lock();
        let known = inner.open.remove(&txn.counter());
        assert!(known, "{txn:?} finished twice");
        let low = inner.open.first().copied().unwrap_or(inner.next);
        self.watermark.store(TxnId::new(self.gateway, low).0, Ordering::Release);
        if inner.open.is_empty() {
            self.idle.notify_waiters();
        }
    }

    pub(crate) fn watermark(&self) -> TxnId {
        TxnId(self.watermark.load(Ordering::Acquire))
    }

    pub(crate) fn open_count(&self) -> usize {
        self.inner.lock().open.len()
    }

    /// Waits until all transactions are finished.
    pub(crate) async fn idle(&self) {
        loop {
            let idle = self.idle.notified();
            tokio::pin!(idle);
            idle.as_mut().enable();
            if self.open_count() == 0 {
                return;
            }
            idle.await;
        }
    }

    /// Stops the watermark permanently.
    pub(crate) fn freeze(&self) {
        self.frozen.store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watermark_stays_below_the_oldest_unfinished_id() {
        let gateway = GatewayId::new(5, 3);
        let ids = TxnIdAllocator::new(gateway, 7);
        assert_eq!(ids.watermark(), TxnId::new(gateway, 7));
        let (a, b, c) = (ids.begin(), ids.begin(), ids.begin());
        let job = Arc::clone(&a);
        drop(b);
        drop(a);
        assert_eq!(ids.watermark(), job.txn(), "a background job still holds it");
        drop(job);
        assert_eq!(ids.watermark(), c.txn());
        drop(c);
        assert_eq!(ids.watermark(), TxnId::new(gateway, 10));
        let d = ids.begin();
        ids.freeze();
        drop(d);
        assert_eq!(ids.watermark(), TxnId::new(gateway, 10));
    }
}
