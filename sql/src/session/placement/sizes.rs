//! Finds the tables at home that have passed `quorate.placement_moves_size`.
//!
//! A table's size on the local disk costs no read, but is compressed and includes garbage. It only selects the tables
//! that are sampled, and their statistics decide.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{SPACE_FACTOR, may_move_online};
use crate::advisor::size;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::sampling::recent_statistics;
use crate::session::Session;
use crate::statistics::advice::PlacementAdvice;
use crate::table_statistics::Purpose;

const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// Reviews go on for this long after the last commit, which outlasts a flush and the age of cached statistics.
const ACTIVE_FOR: Duration = Duration::from_mins(15);
/// A table whose move has failed is not tried again for this long.
const FAILURE_PAUSE: Duration = Duration::from_mins(10);
/// The same if the table was in use. Each attempt holds up its writers for a moment.
const LOCKED_PAUSE: Duration = Duration::from_secs(30);
/// A table is assumed to shrink at most this much by compression.
const COMPRESSION_MAX: u64 = 32;
/// An instance that takes over an idle database reads its settings only if a table at home has this size on disk.
const STORED_BYTES_MIN: u64 = 1 << 20;

#[derive(Default)]
pub(super) struct SizeReviews {
    /// When the database was last seen to commit, and the limit that it then had.
    activity: Option<(Instant, Option<i64>)>,
    reviewed_at: Option<Instant>,
    paused_until: BTreeMap<u32, Instant>,
}

impl SizeReviews {
    pub(super) fn note_activity(&mut self, now: Instant, limit: Option<i64>) {
        self.activity = Some((now, limit));
    }

    pub(super) fn note_failure(&mut self, table: u32, error: &Error, now: Instant) {
        let pause = if error.code == SqlState::LOCK_NOT_AVAILABLE { LOCKED_PAUSE } else { FAILURE_PAUSE };
        self.paused_until.insert(table, now + pause);
    }
}

fn is_candidate(table: &Table) -> bool {
    table.home.is_some()
        && table.has_storage()
        && table.view.is_none()
        && !table.is_partitioned()
        && may_move_online(table)
}

impl Session {
    /// The move of one table that is too large for its home, if a review is due at `now`.
    pub(super) async fn review_sizes(
        &mut self,
        reviews: &mut SizeReviews,
        now: Instant,
    ) -> Result<Option<PlacementAdvice>, Error> {
        let (database, catalog) = (self.database.clone(), self.database.cached_catalog());
        let candidates = || catalog.tables().filter(|table| is_candidate(table));
        if reviews.activity.is_none() {
            let has_data =
                candidates().any(|it| database.local_size(it).is_some_and(|it| it.stored >= STORED_BYTES_MIN));
            let policy = if has_data { self.move_policy().await } else { None };
            reviews.note_activity(now, policy.and_then(|policy| policy.spread_bytes));
        }
        let Some((active_at, Some(limit))) = reviews.activity else { return Ok(None) };
        if now > active_at + ACTIVE_FOR || reviews.reviewed_at.is_some_and(|at| now < at + REVIEW_INTERVAL) {
            return Ok(None);
        }
        reviews.reviewed_at = Some(now);
        reviews.paused_until.retain(|_, until| now < *until);
        let mut tables = Vec::from_iter(candidates().filter(|table| !reviews.paused_until.contains_key(&table.id)));
        // Parents have shorter keys, and go first so that their children can follow them.
        tables.sort_by_key(|table| table.key_columns().len());
        for table in tables {
            let local = database.local_size(table);
            let cache = &database.gateways().session_registry().table_statistics;
            let may_be_large = match local {
                Some(local) => local.stored.saturating_mul(COMPRESSION_MAX) >= limit.unsigned_abs(),
                None => cache.get(table.storage_id, Purpose::Display).is_some_and(|it| it.table_bytes() >= limit),
            };
            let fits = local.is_none_or(|it| it.stored.saturating_mul(SPACE_FACTOR.unsigned_abs()) <= it.free);
            if may_be_large && fits {
                let estimates = recent_statistics(&*database, table).await?;
                if estimates.table_bytes() >= limit {
                    // The move may outlast `ACTIVE_FOR`, and further tables may be waiting.
                    reviews.activity = None;
                    let sets = database.slot_owners().into_iter().max().unwrap_or(0) + 1;
                    return Ok(Some(size::advice(table, &estimates, &catalog, sets)));
                }
            }
        }
        Ok(None)
    }
}
