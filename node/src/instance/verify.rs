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
use tokio::time::Instant;

use super::services::Services;

/// Requests an element's hash at a mark.
pub(crate) const SERVICE: u8 = FIRST_FREE_SERVICE + 3;

/// How long one element may take to apply up to the mark and hash its rows.
const HASH_TIMEOUT: Duration = Duration::from_secs(120);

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
        let found = self.elements.upgrade().ok_or_else(|| "the instance is stopping".to_owned()).and_then(|elements| {
            let mut message = message;
            if message.remaining() != 16 {
                return Err("the message is truncated".to_owned());
            }
            hash(&elements, message.get_u32(), message.get_u32(), message.get_u64())
        });
        let response = found.and_then(|found| serde_json::to_vec(&found).map(Bytes::from).map_err(|e| e.to_string()));
        Box::pin(futures::future::ready(response))
    }
}

/// The hash of this instance's element; `None` until it has been computed.
fn hash(elements: &Elements, database: u32, set: SetId, nonce: u64) -> Result<Option<ElementHash>, String> {
    let element = elements.serving(database, set).ok_or_else(|| "the element is not loaded".to_owned())?;
    Ok(element.replica().checkpoint_rows_hash(nonce).map(|rows| (rows.index, format!("{:016x}", rows.hash))))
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
    let until = Instant::now() + HASH_TIMEOUT;
    let asked = model.copies(set).map(|element| async move {
        let instance = element.instance;
        let host = &model.instances[&instance];
        let found = match host.up {
            true => request_hash(running, instance, database, set.id, nonce, until).await,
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

async fn request_hash(
    running: &Services,
    instance: InstanceNumber,
    database: u32,
    set: SetId,
    nonce: u64,
    until: Instant,
) -> Result<ElementHash, String> {
    let mut message = BytesMut::with_capacity(16);
    message.put_u32(database);
    message.put_u32(set);
    message.put_u64(nonce);
    let message = message.freeze();
    loop {
        let found = if instance == running.membership.instance {
            hash(&running.elements, database, set, nonce)?
        } else {
            let response = running.peers.call(instance, Class::Bulk, SERVICE, message.clone()).await;
            // The operator's table names the instance next to this message.
            let bytes = response.map_err(|error| match error {
                CallError::NotSent { .. } => "its instance cannot be reached".to_owned(),
                CallError::Lost { .. } => "the connection to its instance broke".to_owned(),
                CallError::Refused { message, .. } => message,
            })?;
            serde_json::from_slice(&bytes).map_err(|error| error.to_string())?
        };
        match found {
            Some(found) => return Ok(found),
            None if Instant::now() >= until => return Err(format!("no hash within {} s", HASH_TIMEOUT.as_secs())),
            None => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}
