//! Divides a large index build among the replica sets. The instance that leads a set [runs the passes](super::worker)
//! over its rows, so neither rows nor entries cross the network before they are replicated.
//!
//! The session still locks the rows that passes leave out, and stores the position of every part. A position advances
//! only after all rows of its pass are indexed. So a pass whose response is lost is simply repeated, anywhere.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};

use super::bulk::{Driver, PassEnd};
use super::worker::{PassSpec, StepRequest, StepResponse};
use super::{RETRY_DELAY, is_retryable_step};
use crate::error::Error;
use crate::exec::Build;
use crate::exec::maintenance::index_build::TablePart;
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
struct Positions {
    layout: SetLayout,
    /// One for each slot of the layout.
    parts: Vec<Position>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Position {
    /// Where the next pass begins.
    from: Option<Bytes>,
    is_complete: bool,
    /// The rows of the finished passes.
    rows_done: u64,
}

/// The current pass of a part.
struct Attempt {
    part: usize,
    gateway: u32,
    request: StepRequest,
    /// The part's consecutive failures before it.
    failures: u32,
    runs_max: usize,
    /// The pause before the next request.
    delay: Duration,
}

impl Positions {
    fn of(build: &Build) -> Option<Positions> {
        postcard::from_bytes(build.from.as_ref()?.strip_prefix(&MARKER)?).ok()
    }

    fn encode(&self) -> Option<Bytes> {
        postcard::to_extend(self, MARKER.to_vec()).ok().map(Bytes::from)
    }
}

impl Driver<'_> {
    /// Builds all parts at once. [`PassEnd::Unavailable`] if the build is not to be divided.
    pub(super) async fn run_parts(&mut self) -> Result<PassEnd, Error> {
        let (stored, database, timer) = (Positions::of(self.build), &*self.context.database, self.timer);
        if stored.is_none() && self.build.from.is_some() {
            return Ok(PassEnd::Unavailable);
        }
        let Some(layout) = self.current_layout().await? else { return Ok(self.give_up_parts()) };
        let mut positions = stored.filter(|stored| stored.layout == layout).unwrap_or_else(|| {
            self.reset_count();
            Positions { parts: vec![Position::default(); layout.slots.len()], layout }
        });
        let send = async |attempt: Attempt| {
            if !attempt.delay.is_zero() {
                timer.sleep(attempt.delay).await;
            }
            let response = attempt.request.send(database.gateways(), attempt.gateway).await;
            (attempt, response)
        };
        let (mut running, mut rows_in_passes) = (FuturesUnordered::new(), vec![0; positions.parts.len()]);
        for part in (0..positions.parts.len()).filter(|part| !positions.parts[*part].is_complete) {
            running.push(send(self.attempt(&positions, part, 0, usize::MAX)));
        }
        while let Some((attempt, response)) = running.next().await {
            let part = attempt.part;
            let (rows_to_lock, rows_done, end) = match response {
                Some(StepResponse::Worked { rows_to_lock, rows_done, end }) => (rows_to_lock, rows_done, end),
                failure => {
                    if let Some(StepResponse::Failed(error)) = failure {
                        let error = decode_error(&error);
                        // Another instance may be stopping, or cut off.
                        let is_elsewhere = attempt.gateway != database.gateways().own_number()
                            && matches!(error.code.class(), "08" | "57" | "58");
                        if !is_retryable_step(&error) && !is_elsewhere {
                            return Err(error);
                        }
                    }
                    if self.current_layout().await?.is_none_or(|layout| layout != positions.layout) {
                        return Ok(PassEnd::Advanced);
                    }
                    if attempt.failures + 1 == FAILURES_MAX {
                        return Ok(self.give_up_parts());
                    }
                    running.push(send(self.attempt(&positions, part, attempt.failures + 1, 1)));
                    continue;
                }
            };
            rows_in_passes[part] = rows_done;
            let rows_to_lock = Vec::from_iter(rows_to_lock.into_iter().map(|(slot, key)| (Placement::Slot(slot), key)));
            let total =
                positions.parts.iter().map(|it| it.rows_done).chain(rows_in_passes.iter().copied()).sum::<u64>();
            // After a failed pass, the total stays below the reported one for a while. That must not look like a stall.
            if !self.advance(&rows_to_lock, total.max(self.build.rows_done + 1)).await? {
                return Ok(PassEnd::TakenOver);
            }
            let Some(from) = end else {
                running.push(send(Attempt { request: attempt.request.next(), delay: Duration::ZERO, ..attempt }));
                continue;
            };
            let rows_done = positions.parts[part].rows_done + std::mem::take(&mut rows_in_passes[part]);
            positions.parts[part] = Position { is_complete: from.is_none(), from, rows_done };
            self.move_to(positions.encode());
            if !positions.parts[part].is_complete {
                running.push(send(self.attempt(&positions, part, 0, attempt.runs_max.saturating_mul(2))));
            }
        }
        Ok(PassEnd::Complete)
    }

    async fn current_layout(&self) -> Result<Option<SetLayout>, Error> {
        super::retry_step(self.timer, || self.build.parts(&*self.context.database)).await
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

    /// The next pass of a part.
    fn attempt(&self, positions: &Positions, part: usize, failures: u32, runs_max: usize) -> Attempt {
        let (gateways, slot) = (self.context.database.gateways(), positions.layout.slots[part]);
        let leader = gateways.leader_of(slot).filter(|_| failures < REMOTE_FAILURES_MAX);
        let build = Build { from: positions.parts[part].from.clone(), ..self.build.clone() };
        let spec = PassSpec { build, part: TablePart { routing: positions.layout.routing, slot }, runs_max };
        let delay = if failures == 0 { Duration::ZERO } else { RETRY_DELAY * (1 << failures) };
        let (gateway, request) = (leader.unwrap_or(gateways.own_number()), StepRequest::first(spec));
        Attempt { part, gateway, request, failures, runs_max, delay }
    }
}
