//! Divides a large build among the replica sets. The instance that leads a set [runs the passes](super::worker) over
//! its rows, so no row crosses the network. Entries that belong to other sets are exchanged in [rounds](super::rounds).
//!
//! The session still locks the rows that passes leave out, and stores the position of every part. A position advances
//! only after all rows of its pass are indexed. So a pass whose response is lost is simply retried, anywhere.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};

use super::bulk::{Driver, PassEnd};
use super::pass::{PassStep, Role};
use super::requests::{PassSpec, RemotePass, Response};
use super::{RETRY_DELAY, is_retryable_step};
use crate::error::Error;
use crate::exec::Build;
use crate::exec::maintenance::index_build::{Division, TablePart};
use crate::pushdown_plan::decode_error;
use crate::storage::{Placement, SetLayout};

/// Begins the stored positions of a divided build. A scan takes it for a cursor of another map, and starts over.
const MARKER: [u8; 8] = [u8::MAX; 8];
/// After this many consecutive failures, a part runs at the session's own gateway, which certainly responds.
const REMOTE_FAILURES_MAX: u32 = 3;
/// After this many, the build goes on without parts.
const FAILURES_MAX: u32 = 10;

/// The stored progress of all parts.
#[derive(Serialize, Deserialize)]
pub(super) struct Positions {
    layout: SetLayout,
    /// One for each of [`Division::sources`].
    pub parts: Vec<Position>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// Where the next pass begins.
    pub from: Option<Bytes>,
    is_complete: bool,
    /// The rows of the finished passes.
    rows_done: u64,
}

/// The recent outcomes of a part's passes, which decide where its next pass runs and how long it may be.
#[derive(Clone, Copy)]
pub(super) struct Attempts {
    /// Consecutive failures.
    failures: u32,
    runs_max: usize,
}

impl Attempts {
    pub(super) const FIRST: Attempts = Attempts { failures: 0, runs_max: usize::MAX };

    pub(super) fn after_success(self) -> Attempts {
        Attempts { failures: 0, runs_max: self.runs_max.saturating_mul(2) }
    }

    pub(super) fn after_failure(self) -> Attempts {
        Attempts { failures: self.failures + 1, runs_max: 1 }
    }

    /// The pause before the next pass.
    pub(super) fn delay(self) -> Option<Duration> {
        (self.failures > 0).then(|| RETRY_DELAY * (1 << self.failures))
    }
}

impl Positions {
    fn of(build: &Build) -> Option<Positions> {
        postcard::from_bytes(build.from.as_ref()?.strip_prefix(&MARKER)?).ok()
    }

    pub(super) fn encode(&self) -> Option<Bytes> {
        postcard::serialize_with_flavor(self, MARKER.to_vec()).ok().map(Bytes::from)
    }

    pub(super) fn incomplete(&self) -> Vec<usize> {
        (0..self.parts.len()).filter(|part| !self.parts[*part].is_complete).collect()
    }

    pub(super) fn rows_done(&self) -> u64 {
        self.parts.iter().map(|part| part.rows_done).sum()
    }

    /// Records a finished pass over `rows` rows of a part.
    pub(super) fn advance(&mut self, part: usize, rows: u64, from: Option<Bytes>) {
        self.parts[part] = Position { is_complete: from.is_none(), from, rows_done: self.parts[part].rows_done + rows };
    }
}

impl Driver<'_> {
    /// Builds all parts at once. [`PassEnd::Unavailable`] if the build is not to be divided.
    pub(super) async fn run_parts(&mut self) -> Result<PassEnd, Error> {
        let stored = Positions::of(self.build);
        if stored.is_none() && self.build.from.is_some() {
            return Ok(PassEnd::Unavailable);
        }
        let Some(division) = self.current_division().await? else { return Ok(self.give_up_parts()) };
        let positions = stored.filter(|stored| stored.layout == division.layout).unwrap_or_else(|| {
            self.reset_count();
            Positions { parts: vec![Position::default(); division.sources.len()], layout: division.layout.clone() }
        });
        let (passes, context, timer) = (self.passes.clone(), self.context, self.timer);
        let work = async {
            match division.crosses_sets {
                true => self.run_rounds(&division, positions).await,
                false => self.run_independent_parts(&division, positions).await,
            }
        };
        match select(pin!(work), pin!(passes.keep_alive(context.database.gateways(), timer))).await {
            Either::Left((end, _)) => end,
            Either::Right((never, _)) => never,
        }
    }

    async fn run_independent_parts(&mut self, division: &Division, mut positions: Positions) -> Result<PassEnd, Error> {
        let (context, timer) = (self.context, self.timer);
        let send = async |part: usize, mut pass: RemotePass, attempts: Attempts, delay: Option<Duration>| {
            if let Some(delay) = delay {
                timer.sleep(delay).await;
            }
            let response = pass.step(context.database.gateways()).await;
            (part, pass, attempts, response)
        };
        let (mut running, mut rows_in_passes) = (FuturesUnordered::new(), vec![0; positions.parts.len()]);
        let mut due = Vec::from_iter(positions.incomplete().into_iter().map(|part| (part, Attempts::FIRST)));
        loop {
            for (part, attempts) in due.drain(..) {
                let (slot, from) = (division.sources[part], positions.parts[part].from.clone());
                let pass = self.new_pass(division, (slot, from), Role::Whole, attempts);
                running.push(send(part, pass, attempts, attempts.delay()));
            }
            let Some((part, pass, attempts, response)) = running.next().await else { return Ok(PassEnd::Complete) };
            let Some(step) = self.step_of(&pass, response)? else {
                if let Some(end) = self.end_after_failure(division, attempts).await? {
                    return Ok(end);
                }
                due.push((part, attempts.after_failure()));
                continue;
            };
            rows_in_passes[part] = step.rows_done;
            if !self.record_step(&step, positions.rows_done() + rows_in_passes.iter().sum::<u64>()).await? {
                return Ok(PassEnd::TakenOver);
            }
            let Some(from) = step.end else {
                running.push(send(part, pass, attempts, None));
                continue;
            };
            due.extend(from.is_some().then(|| (part, attempts.after_success())));
            positions.advance(part, std::mem::take(&mut rows_in_passes[part]), from);
            self.move_to(positions.encode());
        }
    }

    /// A pass for the set of `slot`, which begins at the position `from`.
    pub(super) fn new_pass(
        &self,
        division: &Division,
        (slot, from): (u16, Option<Bytes>),
        role: Role,
        Attempts { failures, runs_max }: Attempts,
    ) -> RemotePass {
        let gateways = self.context.database.gateways();
        let leader = gateways.leader_of(slot).filter(|_| failures < REMOTE_FAILURES_MAX);
        let (build, part) =
            (Build { from, ..self.build.clone() }, TablePart { routing: division.layout.routing, slot });
        self.passes.add(leader.unwrap_or(gateways.own_number()), PassSpec { build, part, role, runs_max })
    }

    /// The step that a response reports. `None` if the pass has failed in a way that another may not.
    pub(super) fn step_of(&self, pass: &RemotePass, response: Option<Response>) -> Result<Option<PassStep>, Error> {
        match response {
            Some(Response::Worked { rows_to_lock, rows_done, end }) => {
                let rows_to_lock = rows_to_lock.into_iter().map(|(slot, key)| (Placement::Slot(slot), key)).collect();
                Ok(Some(PassStep { rows_to_lock, rows_done, end }))
            }
            Some(Response::Failed(error)) => {
                let error = decode_error(&error);
                // Another instance may be stopping, or cut off.
                let is_elsewhere = pass.address.gateway != self.context.database.gateways().own_number()
                    && matches!(error.code.class(), "08" | "57" | "58");
                if is_retryable_step(&error) || is_elsewhere { Ok(None) } else { Err(error) }
            }
            _ => Ok(None),
        }
    }

    /// As [`Driver::advance`], with the progress of all parts.
    pub(super) async fn record_step(&mut self, step: &PassStep, rows_done: u64) -> Result<bool, Error> {
        // After a failed pass, the total stays below the reported one for a while. That must not look like a stall.
        self.advance(&step.rows_to_lock, rows_done.max(self.build.rows_done + 1)).await
    }

    /// How the division ends after a failed pass. `None` if the pass is to be retried.
    pub(super) async fn end_after_failure(
        &mut self,
        division: &Division,
        attempts: Attempts,
    ) -> Result<Option<PassEnd>, Error> {
        if self.current_division().await?.as_ref() != Some(division) {
            return Ok(Some(PassEnd::Advanced));
        }
        Ok((attempts.failures + 1 == FAILURES_MAX).then(|| self.give_up_parts()))
    }

    async fn current_division(&self) -> Result<Option<Division>, Error> {
        super::retry_step(self.timer, || self.build.division(&*self.context.database)).await
    }

    fn give_up_parts(&mut self) -> PassEnd {
        if self.build.from.is_some() {
            self.reset_count();
            self.move_to(None);
        }
        PassEnd::Unavailable
    }

    /// A count of zero would have the disk space checked again, although some entries are already written.
    fn reset_count(&mut self) {
        self.build.rows_done = self.build.rows_done.min(1);
    }
}
