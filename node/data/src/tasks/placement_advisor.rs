//! Runs the placement advisor without a client: for `quorate-admin` and the console, and to move tables by itself.
//!
//! Only the instance that leads the home slot's replica set starts moves, and resumes one that has stalled. If two do
//! during a change of leader, the catalog admits one move of a table at a time.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_platform::OnPanic;
use quorate_proto::admin as pb;
use quorate_sql::audit::AuditOutcome;
use quorate_sql::catalog::HOME_SLOT;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::session::PlacementReviews;
use quorate_sql::statistics::advice::{PlacementAdvice, PredictedCost, SlotAdvice};
use tokio::task::JoinHandle;

use crate::database::state::{Access, DatabaseState};
use crate::sql::database::{Database, internal_session};

const REVIEW_INTERVAL: Duration = Duration::from_secs(3);
/// No move starts unless all gateways that are running respond within this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

fn cost_message(PredictedCost { requests, two_phase, busiest_set }: PredictedCost) -> pb::PredictedCost {
    pb::PredictedCost { requests, two_phase, busiest_set }
}

/// The advice of one group, which is not empty.
fn group_message(advice: &[PlacementAdvice]) -> pb::PlacementGroup {
    let change =
        |it: &PlacementAdvice| pb::PlacementChange { statement: it.statement.clone(), reason: it.reason.clone() };
    pb::PlacementGroup {
        samples: advice[0].samples,
        now: Some(cost_message(advice[0].now)),
        after: Some(cost_message(advice[0].after)),
        changes: advice.iter().map(change).collect(),
    }
}

/// `None` if the replica sets have changed since the advice was computed.
fn slots_message(advice: &SlotAdvice, database: &DatabaseState) -> Option<pb::SlotAdvice> {
    let catalog_snapshot = database.catalog_snapshot();
    let moves = advice.moves.iter().map(|(slot, ordinal)| {
        let replica_set = database.router.number_of(catalog_snapshot.sets.get(*ordinal)?.0)?;
        Some(pb::SlotMove { slot: (*slot).into(), replica_set })
    });
    let SlotAdvice { busiest_set_now, busiest_set_after, .. } = *advice;
    Some(pb::SlotAdvice { moves: moves.collect::<Option<_>>()?, busiest_set_now, busiest_set_after })
}

impl Database {
    /// Whether this instance leads the replica set of the home slot.
    pub fn leads_home(&self) -> bool {
        leads_home(&self.inner)
    }

    /// Whether another instance is a better gateway for the home. While its replica set has no leader, that is false
    /// for all its members, so that one of them accepts a client.
    pub fn is_led_elsewhere(&self) -> bool {
        let (router, home) = (&self.inner.router, self.inner.catalog_snapshot().map.owner(HOME_SLOT));
        !router.leads(home) && (!router.has_element(home) || router.has_recent_contact(home))
    }

    /// The proposed changes of placement, for the database's replica sets or for this number of them. Slot moves are
    /// proposed only for the former. The reply lacks its name and time.
    pub fn placement_advice(&self, sets: Option<NonZeroU16>) -> BoxFuture<'_, Result<pb::DbAdviseReply, Error>> {
        Box::pin(async move {
            let mut session = internal_session(&self.inner, Access::Open)?;
            let advice = session.placement_advice(sets).await?;
            let slots = if sets.is_none() { session.slot_advice().await? } else { None };
            Ok(pb::DbAdviseReply {
                groups: advice.chunk_by(|a, b| a.group == b.group).map(group_message).collect(),
                slots: slots.and_then(|slots| slots_message(&slots, &self.inner)),
                ..pb::DbAdviseReply::default()
            })
        })
    }
}

/// Whether this instance leads the replica set of the home slot.
pub(super) fn leads_home(database: &DatabaseState) -> bool {
    database.router.leads(database.catalog_snapshot().map.owner(HOME_SLOT))
}

/// Starts the task that moves the tables of a database with automatic placement.
pub(super) fn spawn(database: &Arc<DatabaseState>) -> JoinHandle<()> {
    let tick = |_: &_| quorate_raft::aligned_tick(REVIEW_INTERVAL);
    database.tasks.every(
        "placement",
        OnPanic::EndTask,
        (database.clone(), PlacementReviews::default()),
        tick,
        |(database, reviews)| Box::pin(review_if_in_charge(database, reviews)),
    )
}

async fn review_if_in_charge(database: &Arc<DatabaseState>, reviews: &mut PlacementReviews) -> Result<(), Error> {
    let is_in_charge = database.has_auto_placement.load(Ordering::Relaxed)
        && database.catalog_snapshot().sets.len() > 1
        && !database.is_standby()
        && leads_home(database);
    if !is_in_charge {
        reviews.step_down();
        return Ok(());
    }
    review(database, reviews).await.inspect_err(|error| {
        tracing::info!(
            database = database.name,
            error = ?error.message,
            detail = ?error.detail,
            "automatic table moves were interrupted"
        );
    })
}

async fn review(database: &Arc<DatabaseState>, reviews: &mut PlacementReviews) -> Result<(), Error> {
    let mut session = internal_session(database, Access::Open)?;
    let (due, mut result) = (session.review_placement(reviews, Instant::now()).await?, Ok(()));
    for group in due.chunk_by(|a, b| a.group == b.group) {
        for advice in group {
            // The table's writers would wait with the move for a gateway that hangs.
            if tokio::time::timeout(RESPONSE_TIMEOUT, database.all_table_locks()).await.is_err() {
                return result;
            }
            let PlacementAdvice { statement, reason, .. } = advice;
            database.audit(AuditOutcome::Asked, Some(statement), reason);
            let applied = session.apply_advice(advice, reviews).await;
            let outcome = if matches!(applied, Ok(true)) { AuditOutcome::Accepted } else { AuditOutcome::Failed };
            database.audit(outcome, Some(statement), reason);
            match applied {
                Ok(true) => {}
                Ok(false) => return result,
                // A table that is never free must not hold up the other groups.
                Err(error) if error.code == SqlState::LOCK_NOT_AVAILABLE => {
                    result = Err(error);
                    break;
                }
                Err(error) => return Err(error),
            }
            tracing::info!(database = database.name, statement, reason, "the placement advisor has moved a table");
        }
    }
    result
}
