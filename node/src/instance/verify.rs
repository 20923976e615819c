//! `dbVerify`: appends a mark to each replica set's log, at which every replica hashes its rows, and collects the
//! hashes for comparison.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::{BoxFuture, join_all};
use quorate_data::{Elements, Router};
use quorate_management::model::{Database, ReplicaSet};
use quorate_management::service::SetHashes;
use quorate_management::{ElementNumber, InstanceNumber, Model};
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{CallError, Class, Identity, Service};
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{Failure, Operation, Refusal, Reply, Request, Sender, SetId};
use quorate_txn::traits::{CallError as SetError, SetRouter as _};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::services::Services;

/// Requests an element's hash at a mark.
pub(crate) const SERVICE: u8 = FIRST_FREE_SERVICE + 3;

/// A last byte with which a request asks for the number of keys hashed so far.
const ASKS_PROGRESS: u8 = 1;

/// How long one element may take to apply up to the mark, and then to hash its next key.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long a set may be without a leader before its copies count as not compared.
const MARK_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The log index of the mark, and the hash.
type ElementHash = (u64, String);

/// Serves the requests of other instances.
pub(crate) struct Receiver {
    pub elements: Weak<Elements>,
}

impl Service for Receiver {
    fn call(&self, _from: Identity, message: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let elements = self.elements.upgrade().ok_or_else(|| "the instance is stopping".to_owned());
        Box::pin(futures::future::ready(elements.and_then(|elements| respond(&elements, message))))
    }
}

/// The hash of this instance's element as JSON, which is null until it has been computed, or else its progress.
fn respond(elements: &Elements, mut message: Bytes) -> Result<Bytes, String> {
    if message.remaining() < 16 {
        return Err("the message is truncated".to_owned());
    }
    let (database, set, nonce) = (message.get_u32(), message.get_u32(), message.get_u64());
    let element = elements.serving(database, set).ok_or_else(|| "the element is not loaded".to_owned())?;
    let response = if message[..] == [ASKS_PROGRESS] {
        serde_json::to_vec(&element.replica().checkpoint_progress(nonce))
    } else {
        let rows = element.replica().checkpoint_rows_hash(nonce);
        serde_json::to_vec(&rows.map(|rows| (rows.index, format!("{:016x}", rows.hash))))
    };
    response.map(Bytes::from).map_err(|error| error.to_string())
}

pub(crate) async fn verify(
    running: &Services,
    router: &Arc<Router>,
    model: &Model,
    database: &Database,
) -> Vec<SetHashes> {
    join_all(database.sets.iter().map(|set| verify_set(running, router, model, database.number, set))).await
}

async fn verify_set(
    running: &Services,
    router: &Arc<Router>,
    model: &Model,
    database: u32,
    set: &ReplicaSet,
) -> SetHashes {
    let failed = |message: String| SetHashes { set: set.id, index: 0, hashes: BTreeMap::new(), message };
    let nonce = match mark(router, set.id).await {
        Ok(nonce) => nonce,
        Err(message) => return failed(message),
    };
    let asked = model.copies(set).map(|element| async move {
        let instance = element.instance;
        let host = &model.instances[&instance];
        let found = match host.up {
            true => request_hash(running, instance, database, set.id, nonce).await,
            false => Err("its instance is down".to_owned()),
        };
        (element.number, found)
    });
    let responses: BTreeMap<ElementNumber, Result<ElementHash, String>> = join_all(asked).await.into_iter().collect();
    let index = responses.values().flatten().map(|(index, _)| *index).max().unwrap_or(0);
    let hashes = responses.into_iter().map(|(element, response)| {
        let hash = response.and_then(|(at, hash)| {
            if at == index {
                Ok(hash)
            } else {
                Err(format!("it hashed its rows at log position {at} instead of {index}"))
            }
        });
        (element, hash)
    });
    SetHashes { set: set.id, index, hashes: hashes.collect(), message: String::new() }
}

/// Appends a mark to a set's log, retrying through an election, and returns its nonce.
async fn mark(router: &Arc<Router>, set: SetId) -> Result<u64, String> {
    let until = Instant::now() + MARK_TIMEOUT;
    loop {
        // Each attempt has a new nonce, because the previous one may be in the log too.
        let nonce = rand::random::<u64>();
        let operation = Operation::Checkpoint { nonce };
        let request = Request::new(Sender::Set(set), Timestamp::ZERO, operation);
        let failure = match router.call(set, request).await.map(|response| response.result) {
            Ok(Ok(Reply::Checkpoint)) => return Ok(nonce),
            Err(error @ SetError::Unavailable(_)) => return Err(error.to_string()),
            Ok(Err(Failure::Refused(Refusal::Limit(why)))) => return Err(why),
            Err(error) => error.to_string(),
            Ok(other) => format!("the verification request was not accepted: {other:?}"),
        };
        if Instant::now() >= until {
            return Err(failure);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Polls for an element's hash for as long as the count of keys that it has read keeps growing.
async fn await_hash<H, K>(hash: impl Fn() -> H, keys_read: impl Fn() -> K) -> Result<ElementHash, String>
where
    H: Future<Output = Result<Option<ElementHash>, String>>,
    K: Future<Output = Result<u64, String>>,
{
    let (mut advanced_at, mut asked_at, mut known_keys) = (Instant::now(), Instant::now(), 0);
    loop {
        if let Some(found) = hash().await? {
            return Ok(found);
        }
        if asked_at.elapsed() >= PROGRESS_INTERVAL {
            asked_at = Instant::now();
            // Release 0.4 refuses the question.
            if let Some(keys) = keys_read().await.ok().filter(|keys| *keys > known_keys) {
                (advanced_at, known_keys) = (asked_at, keys);
            }
        }
        if advanced_at.elapsed() >= STALL_TIMEOUT {
            return Err(format!("no hash, and no progress for {} s", STALL_TIMEOUT.as_secs()));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn request_hash(
    running: &Services,
    instance: InstanceNumber,
    database: u32,
    set: SetId,
    nonce: u64,
) -> Result<ElementHash, String> {
    let mut message = BytesMut::with_capacity(17);
    message.put_u32(database);
    message.put_u32(set);
    message.put_u64(nonce);
    let of_hash = message.clone().freeze();
    message.put_u8(ASKS_PROGRESS);
    let of_progress = message.freeze();
    await_hash(|| ask(running, instance, of_hash.clone()), || ask(running, instance, of_progress.clone())).await
}

async fn ask<T: DeserializeOwned>(running: &Services, instance: InstanceNumber, message: Bytes) -> Result<T, String> {
    let response = if instance == running.membership.instance {
        respond(&running.elements, message)?
    } else {
        // The operator's table names the instance next to this message.
        running.peers.call(instance, Class::Bulk, SERVICE, message).await.map_err(|error| match error {
            CallError::NotSent { .. } => "its instance cannot be reached".to_owned(),
            CallError::Lost { .. } => "the connection to its instance broke".to_owned(),
            CallError::Refused { message, .. } => message,
        })?
    };
    serde_json::from_slice(&response).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// An element that reads a key each second until `stalls_after`, and needs 1,000. Also returns the seconds taken.
    async fn hash_slowly(stalls_after: u64) -> (Result<ElementHash, String>, u64) {
        let began = Instant::now();
        let keys = || began.elapsed().as_secs().min(stalls_after);
        let hash = || ready(Ok((keys() >= 1000).then(|| (7, "hash".to_owned()))));
        (await_hash(hash, || ready(Ok(keys()))).await, began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_hash_may_take_any_time_while_it_advances() {
        assert_eq!(hash_slowly(u64::MAX).await, (Ok((7, "hash".to_owned())), 1000));
        assert_eq!(hash_slowly(300).await, (Err("no hash, and no progress for 120 s".to_owned()), 420));
    }
}
