//! `dbVerify`: appends a mark to each replica set's log, at which every replica hashes its rows, and collects the
//! hashes for comparison. A scrub does the same at a limited pace.

mod resume;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_data::{Elements, Router};
use quorate_levels::Feature;
use quorate_management::model::{Database, ReplicaSet};
use quorate_management::service::{ReportProgress, SetHashes};
use quorate_management::{ElementNumber, InstanceNumber, Model};
use quorate_proto::admin as pb;
use quorate_raft::FIRST_FREE_SERVICE;
use quorate_raft::peers::{CallError, Class, Identity, Service};
use quorate_txn::clock::Timestamp;
use quorate_txn::element::SCRUB_NONCE_BITS;
use quorate_txn::failpoint;
use quorate_txn::protocol::{Failure, Operation, Refusal, Reply, Request, Sender, SetId};
use quorate_txn::traits::{CallError as SetError, SetRouter as _};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use self::resume::Resumption;
use super::services::Services;

/// Requests an element's hash at a mark.
pub(crate) const SERVICE: u8 = FIRST_FREE_SERVICE + 3;

/// A last byte with which a request asks for the number of keys hashed so far.
const ASKS_PROGRESS: u8 = 1;

/// A last byte with which a scrub tells an element that a majority of the copies has another hash.
const OUTVOTED: u8 = 2;

/// A last byte with which a request asks for the fraction of the rows hashed so far.
const ASKS_FRACTION: u8 = 3;

/// A last byte with which a verification that has ended tells an element to stop hashing.
const CANCELS: u8 = 4;

/// A byte after which a request of [`resume`] follows.
const RESUMES: u8 = 5;

/// How often a verification asks the elements how far they are.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long one element may take to apply up to the mark, and then to hash its next key.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How long a set may be without a leader before its copies count as not compared.
const MARK_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A scrub takes hours, so it polls rarely.
const SCRUB_POLL_INTERVAL: Duration = Duration::from_secs(1);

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
    if let Some(damage) = elements.damage(database, set) {
        return Err(damage);
    }
    let element = elements.serving(database, set).ok_or_else(|| "the element is not loaded".to_owned())?;
    // Its snapshot may include the mark, and then it would never compute the hash.
    if message[..] != [CANCELS] && element.group().is_some_and(|group| !group.is_voter()) {
        return Err("the element is still joining its replica set".to_owned());
    }
    let response = if message[..] == [ASKS_PROGRESS] {
        serde_json::to_vec(&element.replica().checkpoint_progress(nonce))
    } else if message[..] == [ASKS_FRACTION] {
        serde_json::to_vec(&element.replica().checkpoint_fraction(nonce))
    } else if message[..] == [CANCELS] {
        element.replica().cancel_checkpoint_hash(nonce);
        serde_json::to_vec(&())
    } else if let [RESUMES, request @ ..] = &message[..] {
        resume::respond(&element.replica(), nonce, request)
    } else if message[..] == [OUTVOTED] {
        // A store that has replaced the hashed one does not know the mark.
        if let Some(rows) = element.replica().checkpoint_rows_hash(nonce) {
            let cause = format!("its rows at log position {} differ from those of the other copies", rows.index);
            quorate_budget::run_blocking(|| element.mark_damaged(&cause));
        }
        serde_json::to_vec(&())
    } else {
        let rows = element.replica().checkpoint_rows_hash(nonce);
        let reported = |hash: u64| if failpoint::should_fail("element.hash") { !hash } else { hash };
        serde_json::to_vec(&rows.map(|rows| (rows.index, format!("{:016x}", reported(rows.hash)))))
    };
    response.map(Bytes::from).map_err(|error| error.to_string())
}

/// The hashes that the copies of a database are computing for one verification.
struct Hashing {
    running: Arc<Services>,
    database: u32,
    /// The unfinished jobs. Each job is recorded before its mark is sent.
    jobs: Mutex<Vec<HashJob>>,
}

#[derive(Clone, Copy)]
struct HashJob {
    instance: InstanceNumber,
    set: SetId,
    nonce: u64,
}

fn is_complete(set: &SetHashes) -> bool {
    set.message.is_empty() && set.hashes.values().all(Result::is_ok)
}

impl Hashing {
    async fn hash_sets(
        &self,
        router: &Arc<Router>,
        model: &Model,
        sets: &[ReplicaSet],
        request: &pb::DbVerifyRequest,
    ) -> Vec<SetHashes> {
        let hash = async |set| {
            let resumption = match model.level >= Feature::ResumedVerification.level() {
                true => Some(Resumption::begin(&self.running, model, (self.database, set), request).await),
                false => None,
            };
            (self.hash_set(router, model, set, resumption.as_ref()).await, resumption)
        };
        let (hashes, resumptions): (Vec<_>, Vec<_>) = join_all(sets.iter().map(hash)).await.into_iter().unzip();
        if hashes.iter().all(is_complete) {
            join_all(resumptions.iter().flatten().map(Resumption::finish)).await;
        }
        hashes
    }

    async fn hash_set(
        &self,
        router: &Arc<Router>,
        model: &Model,
        set: &ReplicaSet,
        resumption: Option<&Resumption<'_>>,
    ) -> SetHashes {
        let begin_attempt = |nonce| async move {
            // The mark of a failed attempt may be in the log.
            self.cancel(|job| job.set == set.id);
            let instances = model.copies(set).map(|copy| copy.instance).filter(|instance| model.instances[instance].up);
            self.jobs.lock().extend(instances.map(|instance| HashJob { instance, set: set.id, nonce }));
            if let Some(resumption) = resumption {
                resumption.announce(nonce).await;
            }
        };
        let hashes = match mark(router, set.id, 0, begin_attempt).await {
            Ok(nonce) => {
                let hashes = collect_hashes(&self.running, model, self.database, set, nonce);
                match resumption {
                    Some(resumption) => resumption.follow(nonce, hashes).await,
                    None => hashes.await,
                }
            }
            Err(message) => SetHashes { set: set.id, index: 0, hashes: BTreeMap::new(), message, resumed_rows: 0 },
        };
        if is_complete(&hashes) {
            self.jobs.lock().retain(|job| job.set != set.id);
        }
        self.cancel(|job| job.set == set.id);
        hashes
    }

    /// Stops jobs whose results are not needed, since each would read its whole store.
    fn cancel(&self, is_obsolete: impl Fn(&HashJob) -> bool) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        for HashJob { instance, set, nonce } in self.jobs.lock().extract_if(.., |job| is_obsolete(job)) {
            let (running, message) = (self.running.clone(), request(self.database, set, nonce, Some(CANCELS)));
            runtime.spawn(async move {
                drop(tokio::time::timeout(MARK_TIMEOUT, ask::<()>(&running, instance, message)).await);
            });
        }
    }

    /// Reports the progress of the slowest copy that tells it.
    async fn report_forever(&self, report: ReportProgress<'_>) -> ! {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let jobs = self.jobs.lock().clone();
            let fractions = jobs.into_iter().map(|HashJob { instance, set, nonce }| {
                let asked =
                    ask::<f64>(&self.running, instance, request(self.database, set, nonce, Some(ASKS_FRACTION)));
                tokio::time::timeout(REPORT_INTERVAL, asked)
            });
            join_all(fractions).await.into_iter().flatten().flatten().reduce(f64::min).into_iter().for_each(report);
        }
    }
}

impl Drop for Hashing {
    fn drop(&mut self) {
        self.cancel(|_| true);
    }
}

pub(crate) async fn verify(
    running: &Arc<Services>,
    router: &Arc<Router>,
    model: &Model,
    database: &Database,
    request: &pb::DbVerifyRequest,
    report: ReportProgress<'_>,
) -> Vec<SetHashes> {
    let hashing = Hashing { running: running.clone(), database: database.number, jobs: Mutex::default() };
    tokio::select! {
        biased;
        hashes = hashing.hash_sets(router, model, &database.sets, request) => hashes,
        never = hashing.report_forever(report) => never,
    }
}

/// Compares the running copies of a set at the pace of scrubs, and has those repaired that differ from a majority.
pub(super) async fn scrub_set(
    running: &Services,
    router: &Arc<Router>,
    model: &Model,
    database: u32,
    set: &ReplicaSet,
) -> Result<(), String> {
    let nonce = mark(router, set.id, SCRUB_NONCE_BITS, |_| async {}).await?;
    let SetHashes { index, hashes, .. } = collect_hashes(running, model, database, set, nonce).await;
    let Some(outvoted) = outvoted(&hashes) else {
        let database = &model.databases[&database].name;
        tracing::error!(database, set = set.id, index, ?hashes, "the copies differ, and no majority of them agrees");
        return Err("the copies differ".to_owned());
    };
    for element in outvoted {
        let message = request(database, set.id, nonce, Some(OUTVOTED));
        ask::<()>(running, model.elements[&element].instance, message).await?;
    }
    Ok(())
}

/// The copies whose hash differs from that of a majority of all copies. `None` if hashes differ without a majority.
fn outvoted(hashes: &BTreeMap<ElementNumber, Result<String, String>>) -> Option<Vec<ElementNumber>> {
    let known = || hashes.iter().filter_map(|(element, hash)| Some((*element, hash.as_ref().ok()?)));
    let differing = |hash| Vec::from_iter(known().filter(|(_, other)| *other != hash).map(|(element, _)| element));
    let fewest = known().map(|(_, hash)| differing(hash)).min_by_key(Vec::len).unwrap_or_default();
    (fewest.is_empty() || (known().count() - fewest.len()) * 2 > hashes.len()).then_some(fewest)
}

async fn collect_hashes(running: &Services, model: &Model, database: u32, set: &ReplicaSet, nonce: u64) -> SetHashes {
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
    SetHashes { set: set.id, index, hashes: hashes.collect(), message: String::new(), resumed_rows: 0 }
}

/// Appends a mark to a set's log, retrying through an election, and returns its nonce, which has `bits` set.
/// `announce` gets the nonce of each attempt before it is sent.
async fn mark<F: Future<Output = ()>>(
    router: &Arc<Router>,
    set: SetId,
    bits: u64,
    announce: impl Fn(u64) -> F,
) -> Result<u64, String> {
    let until = Instant::now() + MARK_TIMEOUT;
    loop {
        // Each attempt has a new nonce, because the previous one may be in the log too.
        let nonce = rand::random::<u64>() | bits;
        announce(nonce).await;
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
async fn await_hash<H, K>(
    hash: impl Fn() -> H,
    keys_read: impl Fn() -> K,
    interval: Duration,
) -> Result<ElementHash, String>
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
        tokio::time::sleep(interval).await;
    }
}

async fn request_hash(
    running: &Services,
    instance: InstanceNumber,
    database: u32,
    set: SetId,
    nonce: u64,
) -> Result<ElementHash, String> {
    let poll = |last_byte| request(database, set, nonce, last_byte);
    let interval = if nonce & SCRUB_NONCE_BITS == SCRUB_NONCE_BITS { SCRUB_POLL_INTERVAL } else { RETRY_INTERVAL };
    await_hash(|| ask(running, instance, poll(None)), || ask(running, instance, poll(Some(ASKS_PROGRESS))), interval)
        .await
}

fn request(database: u32, set: SetId, nonce: u64, last_byte: Option<u8>) -> Bytes {
    let mut message = BytesMut::with_capacity(17);
    message.put_u32(database);
    message.put_u32(set);
    message.put_u64(nonce);
    message.extend(last_byte);
    message.freeze()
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
        (await_hash(hash, || ready(Ok(keys())), RETRY_INTERVAL).await, began.elapsed().as_secs())
    }

    #[test]
    fn only_a_majority_of_all_copies_outvotes_a_copy() {
        let of = |hashes: &str| {
            let hash = |letter: char| if letter == '-' { Err("down".to_owned()) } else { Ok(letter.to_string()) };
            outvoted(&(1..).zip(hashes.chars().map(hash)).collect())
        };
        assert_eq!(["aaa", "a--", "---", "aa"].map(of), [(); 4].map(|()| Some(Vec::new())));
        assert_eq!(["aba", "baaca"].map(of), [Some(vec![2]), Some(vec![1, 4])]);
        assert_eq!(["ab", "ab-", "abc", "aab--"].map(of), [None, None, None, None]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hash_may_take_any_time_while_it_advances() {
        assert_eq!(hash_slowly(u64::MAX).await, (Ok((7, "hash".to_owned())), 1000));
        assert_eq!(hash_slowly(300).await, (Err("no hash, and no progress for 120 s".to_owned()), 420));
    }
}
