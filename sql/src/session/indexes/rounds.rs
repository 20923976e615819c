//! Drives a divided build whose entries cross replica sets: a global index, or a table move.
//!
//! The files that a set ingests must not overlap, so one *loader* beside each set's leader sorts all entries of that
//! set. A *reader* beside each set with rows derives the entries, and sends them straight to the loaders.
//!
//! ```text
//! one round:   begin the loaders → run the readers to the end, or until a loader is full → run the loaders
//! ```
//!
//! The readers' positions advance only when all loaders have finished. If any pass fails, the round is retried.

use std::ops::ControlFlow;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::{Either, join_all, select};
use futures::stream::FuturesUnordered;

use super::REPORT_EVERY;
use super::bulk::{Driver, PassEnd};
use super::parts::{Attempts, Positions};
use super::pass::Role;
use super::requests::RemotePass;
use crate::error::Error;
use crate::exec::maintenance::index_build::Division;

/// Why a round has ended early.
enum Interruption {
    PassFailed,
    TakenOver,
}

/// The rows of each pass, and where the next pass of its part begins.
type PassEnds = Vec<(u64, Option<Bytes>)>;

impl Driver<'_> {
    pub(super) async fn run_rounds(&mut self, division: &Division, mut positions: Positions) -> Result<PassEnd, Error> {
        let mut attempts = Attempts::FIRST;
        while !positions.incomplete().is_empty() {
            if let Some(delay) = attempts.delay() {
                self.timer.sleep(delay).await;
            }
            attempts = match self.run_round(division, &positions, attempts).await? {
                ControlFlow::Continue(ends) => {
                    for (part, (rows, from)) in positions.incomplete().into_iter().zip(ends) {
                        positions.advance(part, rows, from);
                    }
                    self.move_to(positions.encode());
                    attempts.after_success()
                }
                ControlFlow::Break(Interruption::TakenOver) => return Ok(PassEnd::TakenOver),
                ControlFlow::Break(Interruption::PassFailed) => match self.end_after_failure(division, attempts).await?
                {
                    Some(end) => return Ok(end),
                    None => attempts.after_failure(),
                },
            };
        }
        Ok(PassEnd::Complete)
    }

    /// Returns the ends of the readers, one for each incomplete part.
    async fn run_round(
        &mut self,
        division: &Division,
        positions: &Positions,
        attempts: Attempts,
    ) -> Result<ControlFlow<Interruption, PassEnds>, Error> {
        let gateways = self.context.database.gateways();
        let new_loader = |slot: &u16| self.new_pass(division, (*slot, None), Role::Loader, attempts);
        let mut loaders = Vec::from_iter(division.layout.slots.iter().map(new_loader));
        let responses = join_all(Vec::from_iter(loaders.iter_mut().map(|loader| loader.step(gateways)))).await;
        for (loader, response) in loaders.iter().zip(responses) {
            if self.step_of(loader, response)?.is_none() {
                return Ok(ControlFlow::Break(Interruption::PassFailed));
            }
        }
        let role = Role::Reader(loaders.iter().map(|loader| *loader.address).collect());
        let new_reader = |part: usize| {
            self.new_pass(
                division,
                (division.sources[part], positions.parts[part].from.clone()),
                role.clone(),
                attempts,
            )
        };
        let (readers, before) =
            (Vec::from_iter(positions.incomplete().into_iter().map(new_reader)), positions.rows_done());
        // A row counts half when it is read, and fully when it is loaded.
        let ends = match self.run_to_end(readers, (before, 2)).await? {
            ControlFlow::Continue(ends) => ends,
            interrupted => return Ok(interrupted),
        };
        Ok(self.run_to_end(loaders, (before, 1)).await?.map_continue(|_| ends))
    }

    /// Runs passes concurrently. The build's progress is `rows_before`, and their rows divided by `divisor`.
    async fn run_to_end(
        &mut self,
        passes: Vec<RemotePass>,
        (rows_before, divisor): (u64, u64),
    ) -> Result<ControlFlow<Interruption, PassEnds>, Error> {
        let context = self.context;
        let send = async |position: usize, mut pass: RemotePass| {
            let response = pass.step(context.database.gateways()).await;
            (position, pass, response)
        };
        let (mut ends, mut running) = (vec![(0, None); passes.len()], FuturesUnordered::new());
        for (position, pass) in passes.into_iter().enumerate() {
            running.push(send(position, pass));
        }
        while !running.is_empty() {
            let next = match select(running.next(), self.timer.sleep(REPORT_EVERY)).await {
                Either::Left((next, _)) => next,
                Either::Right(_) => None,
            };
            let Some((position, pass, response)) = next else {
                // All readers wait while a loader spills. Without progress, another instance would take over.
                if self.advance(&[], self.build.rows_done + 1).await? {
                    continue;
                }
                return Ok(ControlFlow::Break(Interruption::TakenOver));
            };
            let Some(step) = self.step_of(&pass, response)? else {
                return Ok(ControlFlow::Break(Interruption::PassFailed));
            };
            ends[position].0 = step.rows_done;
            if !self.record_step(&step, rows_before + ends.iter().map(|(rows, _)| rows).sum::<u64>() / divisor).await? {
                return Ok(ControlFlow::Break(Interruption::TakenOver));
            }
            match step.end {
                Some(from) => ends[position].1 = from,
                None => running.push(send(position, pass)),
            }
        }
        Ok(ControlFlow::Continue(ends))
    }
}
