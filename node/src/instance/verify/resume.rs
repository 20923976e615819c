//! Lets `dbVerify` continue where it was interrupted.
//!
//! While the copies of a replica set hash their rows, the verification compares their [prefixes](HashPrefix). It saves
//! the end of the last identical one in the memory of every copy, so that position survives unless all copies restart.
//! A resumed verification appends a new mark, and has the copies hash only the rows from that position on.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_management::model::ReplicaSet;
use quorate_management::service::SetHashes;
use quorate_management::{ElementNumber, InstanceNumber, Model};
use quorate_proto::admin as pb;
use quorate_txn::element::{self, HashPrefix};
use quorate_txn::protocol::SetId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{REPORT_INTERVAL, RESUMES, Services, ask, request};

/// The most prefixes in one response.
const PREFIXES_MAX: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// How far the copies of a set have been found identical.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Position {
    /// See [`pb::DbVerifyRequest::run_id`].
    run_id: u64,
    copies: Vec<ElementNumber>,
    /// The first key that has not been compared, and the number of rows before it.
    start: Bytes,
    rows: u64,
}

#[derive(Serialize, Deserialize)]
enum Request {
    Save(Position),
    /// Returns the saved position, if any.
    Load,
    StartAt(Bytes),
    /// Returns the [`Prefixes`] from this number on.
    Prefixes(usize),
}

/// See [`element::ReplicaSet::checkpoint_prefixes`].
type Prefixes = Option<(Bytes, Vec<HashPrefix>)>;

pub(super) fn respond(replica: &element::ReplicaSet, nonce: u64, request: &[u8]) -> serde_json::Result<Vec<u8>> {
    match serde_json::from_slice(request)? {
        Request::Save(position) => replica.save_verify_position(serde_json::to_vec(&position)?.into()),
        Request::StartAt(start) => replica.start_checkpoint_hash_at(nonce, start),
        Request::Load => {
            return serde_json::to_vec(&serde_json::from_slice::<Position>(&replica.saved_verify_position()).ok());
        }
        Request::Prefixes(first) => {
            return serde_json::to_vec(&replica.checkpoint_prefixes(nonce, first..first.saturating_add(PREFIXES_MAX)));
        }
    }
    serde_json::to_vec(&())
}

/// The verification of one replica set.
pub(super) struct Resumption<'a> {
    running: &'a Services,
    database: u32,
    set: SetId,
    /// The instance of each of the position's copies, unless it is down.
    instances: Vec<Option<InstanceNumber>>,
    first: Position,
}

impl<'a> Resumption<'a> {
    /// Chooses where to start, and replaces the position of the previous verification.
    pub(super) async fn begin(
        running: &'a Services,
        model: &Model,
        (database, set): (u32, &ReplicaSet),
        request: &pb::DbVerifyRequest,
    ) -> Resumption<'a> {
        let instance = |number: InstanceNumber| model.instances[&number].up.then_some(number);
        let (copies, instances) = model.copies(set).map(|copy| (copy.number, instance(copy.instance))).unzip();
        let first = Position { run_id: request.run_id, copies, ..Position::default() };
        let mut this = Resumption { running, database, set: set.id, instances, first };
        let saved = this.ask_all::<Option<Position>>(0, &Request::Load).await.into_iter().flatten().flatten();
        let may_resume = |saved: &Position| {
            let is_repeated = request.run_id != 0 && saved.run_id == request.run_id;
            saved.copies == this.first.copies && (request.resume || is_repeated)
        };
        // A copy that was unreachable may have the position of a still earlier verification, so take the lowest.
        if let Some(saved) = saved.filter(may_resume).min_by(|a, b| a.start.cmp(&b.start)) {
            this.first = Position { run_id: request.run_id, ..saved };
        }
        this.ask_all::<()>(0, &Request::Save(this.first.clone())).await;
        this
    }

    /// Tells the copies where to start at the mark with this nonce, which has not been appended yet.
    pub(super) async fn announce(&self, nonce: u64) {
        if !self.first.start.is_empty() {
            self.ask_all::<()>(nonce, &Request::StartAt(self.first.start.clone())).await;
        }
    }

    /// Saves the position until the hashes are known. Rejects the hash of a copy that has started elsewhere.
    pub(super) async fn follow(&self, nonce: u64, hashes: impl Future<Output = SetHashes>) -> SetHashes {
        let mut compared = 0;
        let mut hashes = tokio::select! {
            biased;
            hashes = hashes => hashes,
            never = self.save_forever(nonce, &mut compared) => never,
        };
        while self.advance(nonce, &mut compared).await {}
        if !self.first.start.is_empty() {
            let starts = self.ask_all::<Prefixes>(nonce, &Request::Prefixes(usize::MAX)).await;
            for (copy, start) in self.first.copies.iter().zip(starts) {
                if start.flatten().is_none_or(|(start, _)| start != self.first.start)
                    && let Some(hash @ Ok(_)) = hashes.hashes.get_mut(copy)
                {
                    *hash = Err("it did not start at the position to resume from".to_owned());
                }
            }
        }
        SetHashes { resumed_rows: self.first.rows, ..hashes }
    }

    /// Forgets the position once all sets are compared. A later `-resume` would otherwise skip nearly all rows.
    pub(super) async fn finish(&self) {
        self.ask_all::<()>(0, &Request::Save(Position { start: Bytes::new(), rows: 0, ..self.first.clone() })).await;
    }

    async fn save_forever(&self, nonce: u64, compared: &mut usize) -> ! {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let is_first = *compared == 0;
            if self.advance(nonce, compared).await && is_first {
                tracing::info!(
                    database = self.database,
                    set = self.set,
                    "dbVerify has saved a position to resume from"
                );
            }
        }
    }

    /// Compares the prefixes after the first `compared`, and saves the position. Returns whether it has advanced.
    async fn advance(&self, nonce: u64, compared: &mut usize) -> bool {
        let responses = self.ask_all::<Prefixes>(nonce, &Request::Prefixes(*compared)).await;
        let prefixes = |response: Option<Prefixes>| response?.filter(|(start, _)| *start == self.first.start);
        let Some(all) = responses.into_iter().map(|it| Some(prefixes(it)?.1)).collect::<Option<Vec<_>>>() else {
            return false;
        };
        let identical = identical_start(&all);
        let Some(last) = identical.last() else { return false };
        let position = Position { start: last.end.clone(), rows: self.first.rows + last.rows, ..self.first.clone() };
        self.ask_all::<()>(nonce, &Request::Save(position)).await;
        *compared += identical.len();
        true
    }

    /// The response of each copy, unless it has failed.
    async fn ask_all<T: DeserializeOwned>(&self, nonce: u64, body: &Request) -> Vec<Option<T>> {
        let body = serde_json::to_vec(body).expect("a request has no maps");
        let message = Bytes::from([&request(self.database, self.set, nonce, Some(RESUMES))[..], &body].concat());
        let mut asked = Vec::new();
        for instance in self.instances.iter().copied() {
            let message = message.clone();
            asked.push(async move {
                tokio::time::timeout(REQUEST_TIMEOUT, ask(self.running, instance?, message)).await.ok()?.ok()
            });
        }
        join_all(asked).await
    }
}

/// The first items that all lists have alike.
fn identical_start<T: PartialEq>(lists: &[Vec<T>]) -> &[T] {
    let Some(first) = lists.first() else { return &[] };
    let common = |other: &Vec<T>| first.iter().zip(other).take_while(|(a, b)| a == b).count();
    &first[..lists.iter().map(common).min().unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_passes_neither_the_slowest_copy_nor_a_difference() {
        assert_eq!(identical_start(&[vec![1, 2, 3], vec![1, 2], vec![1, 2, 3, 4]]), [1, 2]);
        assert_eq!(identical_start(&[vec![1, 2, 3], vec![1, 2, 3], vec![1, 9, 3]]), [1]);
        assert_eq!(identical_start(&[vec![1], vec![]]), [0; 0]);
    }
}
