//! Runs the placement advisor, and follows its advice in a database with `PLACEMENT auto`.
//!
//! Time is divided into periods. A table moves only if the database was busy in two successive periods, and the advisor
//! proposed the same changes at the end of each for the table's group (the tables that move together). This state is
//! only in memory, so an instance that takes over the task starts afresh. Large tables spread whatever the load: see
//! [`sizes`].

mod sizes;

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;

use self::sizes::SizeReviews;
use super::Session;
use crate::advisor::{Constraints, advise, advise_slots};
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::exec::statement::latest_catalog;
use crate::settings::Settings;
use crate::statistics::advice::{PlacementAdvice, SlotAdvice};
use crate::table_statistics::TableStatistics;

/// A table is not moved again for this long, so that a changing workload cannot keep it moving.
const MOVE_COOLDOWN: Duration = Duration::from_hours(24);
/// An automatic move stops waiting for locks after this long. The move thus blocks writers for at most half of this
/// timeout at a time. It blocks a user's DDL, which needs the same DDL lock, for less than a second.
pub(super) const MOVE_LOCK_TIMEOUT: Duration = Duration::from_millis(900);
/// A move needs this multiple of its table's size as free disk space.
const SPACE_FACTOR: i64 = 2;

/// The database's settings for automatic moves.
struct Policy {
    may_duplicate: bool,
    period: Duration,
    /// The transactions per second at which a period counts as busy.
    rate: f64,
    /// The size from which a table at home is spread, unless that is off.
    spread_bytes: Option<i64>,
}

/// An instance's state for deciding on the automatic table moves of one database.
#[derive(Default)]
pub struct PlacementReviews {
    /// The database's commit count at the last review.
    commits: Option<u64>,
    /// The start of the current period, and the commit count at that time.
    period: Option<(Instant, u64)>,
    /// The changes that were proposed after the previous period.
    proposed: Vec<String>,
    /// When each table was moved.
    moved: BTreeMap<u32, Instant>,
    sizes: SizeReviews,
}

impl PlacementReviews {
    /// Forgets the load that was seen so far.
    pub fn reset(&mut self) {
        (self.period, self.proposed) = (None, Vec::new());
    }

    /// Forgets the load and the sizes, because another instance reviews the database or none has to.
    pub fn step_down(&mut self) {
        self.reset();
        self.sizes = SizeReviews::default();
    }

    /// Whether a busy period has ended at `now`. If any period has ended, starts the next one.
    fn ends_busy_period(&mut self, now: Instant, commits: u64, policy: &Policy) -> bool {
        let (began, before) = *self.period.get_or_insert((now, commits));
        if now - began < policy.period {
            return false;
        }
        let is_busy = commits.saturating_sub(before) as f64 >= policy.rate * (now - began).as_secs_f64();
        if !is_busy {
            self.reset();
        }
        self.period = Some((now, commits));
        is_busy
    }

    /// Returns the advice for each group whose changes were all proposed after the previous period too.
    fn confirmed(&mut self, advice: &[PlacementAdvice]) -> Vec<PlacementAdvice> {
        // Compare the statements without their HOME slot, because sampling noise decides which of several idle replica
        // sets is proposed.
        let change =
            |it: &PlacementAdvice| it.statement.rsplit_once(" HOME (").map_or(&*it.statement, |it| it.0).to_owned();
        let previous = std::mem::replace(&mut self.proposed, advice.iter().map(change).collect());
        let groups = advice.chunk_by(|a, b| a.group == b.group);
        groups.filter(|group| group.iter().all(|it| previous.contains(&change(it)))).flatten().cloned().collect()
    }
}

/// Whether a table is not pinned, and can move without blocking its writers.
fn may_move_online(table: &Table) -> bool {
    !table.is_pinned
        && table.shadow_table.is_none()
        && table.indexes.iter().all(|index| !index.building && !index.is_checked_by_scan())
}

/// Whether a table may move online, and fits on the disk.
fn may_move(table: &Table, estimates: &TableStatistics, free_disk: u64) -> bool {
    let bytes = estimates.table_bytes() + table.indexes.iter().map(|index| estimates.index_bytes(index)).sum::<i64>();
    may_move_online(table) && bytes.saturating_mul(SPACE_FACTOR).unsigned_abs() <= free_disk
}

impl Session {
    /// The placement changes that the sampled transactions suggest for `sets` replica sets, or for the current ones.
    ///
    /// # Errors
    /// The errors of the transactions that it runs.
    pub fn placement_advice(&mut self, sets: Option<NonZeroU16>) -> BoxFuture<'_, Result<Vec<PlacementAdvice>, Error>> {
        Box::pin(async move { self.advise(&Constraints { sets, ..Constraints::NONE }).await })
    }

    /// The slot moves that the sampled transactions suggest.
    ///
    /// # Errors
    /// The errors of the transactions that it runs.
    pub fn slot_advice(&mut self) -> BoxFuture<'_, Result<Option<SlotAdvice>, Error>> {
        Box::pin(async move {
            let catalog = latest_catalog(&*self.database).await?;
            advise_slots(&*self.database, &catalog, &self.state.coordination).await
        })
    }

    async fn advise(&mut self, constraints: &Constraints<'_>) -> Result<Vec<PlacementAdvice>, Error> {
        let catalog = latest_catalog(&*self.database).await?;
        advise(&*self.database, &catalog, &self.state.coordination, constraints).await
    }

    /// `None` while automatic moves are off.
    async fn move_policy(&mut self) -> Option<Policy> {
        let mut defaults = self.state.coordination.defaults("").await;
        // Make no moves if the settings could not be read, because they might turn the moves off.
        self.database.gateways().session_registry().defaults().read_at?;
        defaults.retain(|(name, _)| name.starts_with("quorate.placement_moves"));
        let settings = Settings::of_user(&self.identity.user, true, &defaults).ok()?;
        let number = |name| settings.get(name)?.parse::<u32>().ok();
        let mode =
            settings.get("quorate.placement_moves").filter(|it| it != "off" && self.database.has_auto_placement())?;
        Some(Policy {
            may_duplicate: mode == "duplicate",
            period: Duration::from_secs(number("quorate.placement_moves_period")?.into()),
            rate: number("quorate.placement_moves_rate")?.into(),
            spread_bytes: Some(i64::from(number("quorate.placement_moves_size")?) << 20).filter(|bytes| *bytes > 0),
        })
    }

    /// The automatic moves that are due at `now`, for [`Session::apply_advice`]. To be called every few seconds. It
    /// reads nothing from storage once the database has been idle for some minutes.
    ///
    /// # Errors
    /// The errors of the transactions that it runs.
    pub fn review_placement<'a>(
        &'a mut self,
        reviews: &'a mut PlacementReviews,
        now: Instant,
    ) -> BoxFuture<'a, Result<Vec<PlacementAdvice>, Error>> {
        Box::pin(async move {
            let commits = self.state.coordination.database_counters().await.commits;
            let is_idle = reviews.commits.replace(commits).is_none_or(|before| before == commits);
            let policy = if is_idle { None } else { self.move_policy().await };
            if !is_idle {
                reviews.sizes.note_activity(now, policy.as_ref().and_then(|policy| policy.spread_bytes));
            }
            if let Some(advice) = self.review_sizes(&mut reviews.sizes, now).await? {
                return Ok(vec![advice]);
            }
            let Some(policy) = policy else {
                reviews.reset();
                return Ok(Vec::new());
            };
            if !reviews.ends_busy_period(now, commits, &policy) {
                return Ok(Vec::new());
            }
            reviews.moved.retain(|_, at| now.saturating_duration_since(*at) < MOVE_COOLDOWN);
            let (moved, free_disk) = (&reviews.moved, self.environment.scratch.free_disk());
            let may_move = |table: &Table, estimates: &TableStatistics| {
                !moved.contains_key(&table.id) && may_move(table, estimates, free_disk)
            };
            // Do not place indexes automatically. An index with its own placement makes writes depend on one more
            // replica set, and dumps would record the placement as a `[quorate: …]` line in the index's COMMENT.
            let constraints = Constraints {
                sets: None,
                may_duplicate: policy.may_duplicate,
                may_place_indexes: false,
                home_bytes_max: Constraints::NONE.home_bytes_max.min(policy.spread_bytes.unwrap_or(i64::MAX)),
                may_move: &may_move,
            };
            let advice = self.advise(&constraints).await?;
            Ok(reviews.confirmed(&advice))
        })
    }

    /// Makes one move. The session must be an internal one, which has no process id. Returns `false` if automatic moves
    /// were paused meanwhile.
    ///
    /// # Errors
    /// The errors of ALTER TABLE; 55000 if a user's DDL has cancelled the move; 40003 if open writers have kept the
    /// move from finishing. [`Session::resume_build`] then tries again to finish it.
    pub fn apply_advice<'a>(
        &'a mut self,
        advice: &'a PlacementAdvice,
        reviews: &'a mut PlacementReviews,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            reviews.reset();
            if self.move_policy().await.is_none() {
                return Ok(false);
            }
            let moved = async {
                for statement in [&format!("SET lock_timeout = {}", MOVE_LOCK_TIMEOUT.as_millis()), &advice.statement] {
                    let mut script = self.script(statement)?;
                    while script.next(self).await?.is_some() {}
                }
                Ok(true)
            };
            let moved: Result<bool, Error> = moved.await;
            if let Err(error) = &moved {
                reviews.sizes.note_failure(advice.table, error, Instant::now());
            }
            if moved.as_ref().err().is_none_or(|error| error.code == SqlState::STATEMENT_COMPLETION_UNKNOWN) {
                reviews.moved.insert(advice.table, Instant::now());
            }
            moved
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_moves_after_two_busy_periods_with_the_same_advice() {
        let (mut reviews, start) = (PlacementReviews::default(), Instant::now());
        let policy = Policy { may_duplicate: false, period: Duration::from_secs(10), rate: 5.0, spread_bytes: None };
        let mut review = |seconds, commits, statements: &[(u32, &str)]| {
            let advice = statements.iter().map(|(group, statement)| PlacementAdvice {
                group: *group,
                statement: (*statement).to_owned(),
                ..PlacementAdvice::default()
            });
            let is_due = reviews.ends_busy_period(start + Duration::from_secs(seconds), commits, &policy);
            if is_due { reviews.confirmed(&Vec::from_iter(advice)).len() } else { 0 }
        };
        let advice = [(1, "a HOME (1)"), (2, "b HASH (x)"), (2, "c HASH (x)")];
        assert_eq!([review(0, 0, &advice), review(10, 50, &advice), review(15, 99, &advice)], [0; 3]);
        assert_eq!([review(20, 99, &advice), review(30, 150, &advice)], [0; 2], "a quiet period starts afresh");
        assert_eq!(review(40, 200, &[(1, "a HOME (2)"), (2, "b HASH (x)"), (2, "c HASH (y)")]), 1);
    }
}
