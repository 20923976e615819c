//! Makes a standby the primary: applies the last increments, claims the next lineage, and lets sessions write.
//!
//! A forced promotion goes on with the rows that it has if the location is unreachable or damaged. Its first backup
//! then makes the claim.

use std::time::Duration;

use quorate_backup::{Error, Follower, Position, Promotion, Source as _};
use quorate_management::commands::standby::Change;
use quorate_txn::failpoint;
use tokio::time::Instant;

use super::{StandbyTask, millis};

/// How long a forced promotion waits for a response of the location, and how long it retries after a failure.
const LOCATION_TIMEOUT: Duration = Duration::from_secs(8);

async fn with_timeout<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    quorate_backup::with_timeout(LOCATION_TIMEOUT, work).await
}

impl StandbyTask {
    pub(super) async fn promote(&self, is_forced: bool) -> Result<Change, Error> {
        let serial = self.standby.serial;
        let promotion = match self.database.last_promotion().await? {
            Some(promotion) => promotion,
            None => match self.prepare_promotion(is_forced).await {
                Ok(promotion) => {
                    failpoint::hit("standby.claimed");
                    self.database.promote(serial, promotion.clone(), is_forced).await?;
                    promotion
                }
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => return Ok(Change::PromotionFailed { serial, why: error.to_string() }),
            },
        };
        failpoint::hit("standby.promoted");
        if is_forced {
            self.database.skip_sequence_values().await?;
        }
        let Promotion { lineage, position, .. } = promotion;
        let registration = async {
            let repository = self.open().await?;
            // The superseded primary needs this backup to rejoin, whatever roles this database has until then.
            if is_forced {
                repository.put_follower(&format!("{}-before-{lineage}", self.id()), Some(position.name)).await?;
            }
            repository.put_follower(&self.id(), None).await
        };
        drop(with_timeout(registration).await);
        tracing::info!(database = self.number, backup = %position.name, is_forced, "the standby is promoted");
        Ok(Change::Promoted { serial, continues: Some((lineage, millis(position.name.time_ms))) })
    }

    /// Undoes a demotion. Its record at the location would let a standby be promoted without force.
    pub(super) async fn resume(&self) -> Result<Change, Error> {
        let serial = self.standby.serial;
        if let Some(position) = self.database.standby_position().await? {
            let withdrawal = async {
                let repository = self.open().await?;
                repository.delete_demotion(&self.origin.identity, position.name).await?;
                repository.put_follower(&self.id(), None).await
            };
            // The next increment outdates the record too.
            drop(with_timeout(withdrawal).await);
        }
        self.database.set_read_only(serial, false).await?;
        Ok(Change::Promoted { serial, continues: None })
    }

    async fn prepare_promotion(&self, is_forced: bool) -> Result<Promotion, Error> {
        let mut position = self.position().await?;
        self.database.check_standby(&position).await?;
        let lineage = match self.claim(&mut position, is_forced).await {
            Err(error) if self.can_ignore(&error, is_forced) && !matches!(error, Error::Discontinued(_)) => {
                tracing::warn!(database = self.number, %error, "promoting without a record at the backup location");
                position.lineage.wrapping_add(1)
            }
            claimed => claimed?,
        };
        // The first increment of the new lineage is compared with this epoch. Changed keys are tracked only during a
        // hold, so one has to begin before it.
        let source = self.source();
        source.hold(&[&source.create_epoch().await?]).await?;
        let epoch = source.create_epoch().await?;
        match source.hold(&[&epoch]).await? {
            true => Ok(Promotion { position, lineage, standby: self.id(), epoch }),
            false => Err(Error::EpochGone),
        }
    }

    fn can_ignore(&self, error: &Error, is_forced: bool) -> bool {
        match error {
            Error::Storage(_) | Error::Configuration(_) => {
                is_forced && self.failing_since.lock().get_or_insert_with(Instant::now).elapsed() >= LOCATION_TIMEOUT
            }
            Error::Unpromotable(_) => false,
            _ => is_forced && !error.is_transient(),
        }
    }

    async fn claim(&self, position: &mut Position, is_forced: bool) -> Result<u16, Error> {
        let repository = with_timeout(self.open()).await?;
        let mut follower = Follower::new(repository.clone(), self.origin.identity.clone());
        let mut caught_up = self.catch_up(&mut follower, position, is_forced).await;
        if caught_up.as_ref().is_err_and(|error| !error.is_transient()) {
            // The increments before the faulty one still count.
            follower.note_failure();
            caught_up = self.catch_up(&mut follower, position, is_forced).await;
        }
        let ignoring_damage = |result: Result<(), Error>| match result {
            Err(error) if is_forced && !error.is_transient() => {
                tracing::warn!(database = self.number, %error, "promoting without the rest of the backup");
                Ok(())
            }
            result => result,
        };
        ignoring_damage(caught_up)?;
        ignoring_damage(with_timeout(self.adopt_description(&repository)).await)?;
        self.database.check_standby(position).await?;
        with_timeout(follower.claim(position, &self.id(), is_forced)).await
    }

    /// Applies the stored increments. A primary that still runs must not keep a forced promotion waiting.
    async fn catch_up(&self, follower: &mut Follower, position: &mut Position, is_forced: bool) -> Result<(), Error> {
        let limit = if is_forced { LOCATION_TIMEOUT } else { Duration::MAX };
        while !(is_forced && millis(position.name.time_ms) >= self.began.1) {
            let Some(mut batch) = quorate_backup::with_timeout(limit, follower.poll(position, true)).await? else {
                break;
            };
            batch.read_timeout = limit;
            self.database.apply_batch(&batch).await?;
            (*position, *self.failing_since.lock()) = (batch.end, None);
            self.report_position(position, position.name.time_ms);
        }
        Ok(())
    }
}
