//! Writes: buffered, and streamed ahead when they grow too large to keep.
//!
//! What is streamed travels while the session makes more. It is in neither buffer nor set meanwhile, so whoever may need it first waits for it
//! ([`Transaction::await_staging`]), and hears then if it has failed.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_budget::Charge;
use tokio::task::JoinSet;

use super::validate::Validation;
use super::{Transaction, TxnPart};
use crate::coordinator::RetryCause;
use crate::coordinator::error::TxnError;
use crate::coordinator::link::{LockRegistration, SetLink};
use crate::coordinator::shared::{CoordinatorState, DeliveryResult};
use crate::failpoint;
use crate::protocol::stamped::is_unstamped;
use crate::protocol::{Operation, SetId, Span, TxnId, WRITE_BYTES_MAX, Write};

/// For each set, of writes that no savepoint takes back.
const BATCHES_BUFFERED: usize = 4;

impl Transaction {
    /// Buffers a write to one set; `None` deletes. `insert` asks that the key be absent, which is found out at once if this
    /// transaction wrote it, else when it commits ([`TxnError::Duplicate`]; all that was read then held too). What is buffered is staged when it is much; if that
    /// fails, a later call of any kind says so.
    pub async fn put(&mut self, set: SetId, key: Bytes, value: Option<Bytes>, insert: bool) -> Result<(), TxnError> {
        self.check_writable()?;
        let size = key.len() + value.as_ref().map_or(0, Bytes::len);
        if size > WRITE_BYTES_MAX {
            return Err(TxnError::Limit(format!("row is too big: size {size}, maximum size {WRITE_BYTES_MAX}")));
        }
        let (at, savepoint) = (self.part(set), self.active_savepoint());
        if !(self.marks.is_empty() || insert && matches!(self.parts[at].writes.get(&key), Some(Some(_)))) {
            self.save_images(set, &key);
        }
        if self.parts[at].writes.put(key.clone(), value, insert, savepoint).is_err() {
            return Err(Box::pin(self.validate_before_error(TxnError::Duplicate { key })).await);
        }
        self.stage_if_needed().await
    }

    /// "Exists" is an answer, and it is newer than the snapshot: what was read must hold up to now (rule 11).
    async fn validate_before_error(&mut self, error: TxnError) -> TxnError {
        if !matches!(error, TxnError::Duplicate { .. }) {
            return error;
        }
        self.has_unconfirmed_reads = true;
        self.validated = false;
        self.validate().await.err().unwrap_or(error)
    }

    /// Streams what is buffered to its sets when it has become too much: first what no savepoint takes back. If that does not
    /// help, the rest too, and there is no way back to the savepoints that there are.
    async fn stage_if_needed(&mut self) -> Result<(), TxnError> {
        let limit = self.shared.config.transaction_memory;
        if self.image_bytes() > 0 {
            if self.buffered_bytes() + self.image_bytes() <= limit {
                return Ok(());
            }
            Box::pin(self.stage(0)).await?;
            // Without some headroom, every further write would be staged on its own.
            if self.buffered_bytes() + self.image_bytes() <= limit / 4 * 3 {
                return Ok(());
            }
            self.lose_marks();
        }
        // So much would be staged at the commit anyway, and travels better while more is made.
        let stageable_limit = limit.min(BATCHES_BUFFERED * self.shared.config.staged_batch * self.parts.len());
        let stageable: usize = self.parts.iter().map(|part| part.writes.stageable_bytes()).sum();
        if stageable > stageable_limit || (stageable > 0 && self.buffered_bytes() > limit) {
            Box::pin(self.stage(0)).await?;
        }
        if self.buffered_bytes() > limit {
            self.make_savepoints_irreversible();
            Box::pin(self.stage(0)).await?;
        }
        Ok(())
    }

    fn buffered_bytes(&self) -> usize {
        self.parts.iter().map(|part| part.writes.bytes()).sum()
    }

    /// Begins to stage what is buffered, and no savepoint takes back, in every set that has more than `above` bytes of it, once all before it is staged.
    pub(super) async fn stage(&mut self, above: usize) -> Result<(), TxnError> {
        self.await_staging().await?;
        let (txn, shared, snapshot) = (self.id_guard().txn(), Arc::clone(&self.shared), self.snapshot);
        let due = self.parts.iter_mut().enumerate().filter(|(_, part)| part.writes.stageable_bytes() > above);
        let is_marked = |at, key: &[u8]| self.marks.iter().any(|mark| mark.has_image(at, key));
        let tasks: Vec<StagingTask> = due
            .map(|(at, part)| {
                part.take_for_staging(shared.config.staged_batch, |key| is_unstamped(key) || is_marked(at, key))
            })
            .collect();
        let delivery = async move {
            let shared = &*shared;
            let validation = snapshot.map(|snapshot| Validation { shared, txn: Some(txn), snapshot, advance_to: None });
            try_join_all(tasks.into_iter().map(|task| task.deliver(shared, txn, validation))).await.map(drop)
        };
        // Memory is given back to the account that frees it.
        self.staging.insert(JoinSet::new()).spawn(Charge::current().drive(delivery));
        Ok(())
    }

    /// Waits until the sets have all that has left the buffer. After an error the transaction can only be rolled back.
    pub async fn await_staging(&mut self) -> Result<(), TxnError> {
        let Some(staging) = &mut self.staging else { return Ok(()) };
        let staged = staging.join_next().await;
        self.staging = None;
        let error = match staged {
            None | Some(Ok(Ok(()))) => return Ok(()),
            Some(Ok(Err(error))) => error,
            Some(Err(ended)) => TxnError::Fatal(format!("staging has ended: {ended}")),
        };
        self.doomed = true;
        Err(Box::pin(self.validate_before_error(error)).await)
    }
}

/// What is on its way to one set.
struct StagingTask {
    link: Arc<SetLink>,
    /// The number of the first batch.
    first: u32,
    batches: Vec<Vec<Write>>,
    /// Those of their keys that were read. They are validated once they are staged, and for good: nobody else writes them any more (rule 26).
    reads: Vec<Span>,
}

impl TxnPart {
    /// Takes the settled writes out of the buffer. From now on they count as staged, for reads and for the end.
    fn take_for_staging(&mut self, batch_bytes: usize, stays: impl Fn(&[u8]) -> bool) -> StagingTask {
        if self.lock_registration.is_none() {
            self.lock_registration = Some(LockRegistration::new(&self.link));
        }
        let (first, batches) = (self.staged, self.writes.take(batch_bytes, stays));
        let keys = || batches.iter().flatten().map(|write| &write.key);
        self.staged += batches.len() as u32;
        batches.iter().for_each(|batch| self.staged_keys.get_or_insert_default().add(batch));
        let reads = self.read_set.take_points(keys());
        self.staged_reads.add_keys(&reads);
        StagingTask { link: Arc::clone(&self.link), first, batches, reads }
    }
}

impl StagingTask {
    /// One batch after the other.
    async fn deliver(
        self,
        shared: &CoordinatorState,
        txn: TxnId,
        validation: Option<Validation<'_>>,
    ) -> Result<(), TxnError> {
        for (batch, writes) in (self.first..).zip(self.batches) {
            let writes = Arc::new(writes);
            let stage = |term| Operation::Stage { term, txn, batch, writes: Arc::clone(&writes) };
            match shared.deliver_once(&self.link, shared.clock.now(), stage).await? {
                DeliveryResult::Done => failpoint::hit("gateway.after_stage"),
                DeliveryResult::Refused(refusal) => return Err(TxnError::refused(refusal, Some(txn))),
                DeliveryResult::NotExecuted => return Err(TxnError::Unavailable { set: self.link.set }),
                // Nothing is committed before its prepare, so this is a plain failure.
                DeliveryResult::Unknown => return Err(TxnError::retry(RetryCause::LeaderChanged)),
                DeliveryResult::At(at) => return Err(TxnError::Fatal(format!("a batch was committed at {at}"))),
            }
        }
        match validation.filter(|_| !shared.config.faults.skip_staged_validation) {
            Some(validation) => validation.validate_spans(&self.link, &self.reads).await.map(drop),
            None => Ok(()),
        }
    }
}
