//! Aligns periodic work, so that an idle instance sleeps longer. Waking a thread costs more than most periodic work.
//!
//! All tasks that wait with [`aligned_tick`] wake together, and their messages to one peer share a write. Raft
//! heartbeats use this function too, because openraft's own timer would fire at a different moment for each group.

use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use tokio::time::{Instant, Sleep};

/// The period of an idle instance's background checks. It is two default heartbeat intervals, so the checks run when
/// the instance wakes for a heartbeat anyway.
pub const IDLE_TICK: Duration = Duration::from_millis(300);

/// Sleeps until the next multiple of `period` since the Unix epoch. Instances whose clocks agree therefore receive each
/// other's messages while they are awake anyway. The wall clock is read only once, so a wrong or adjusted clock changes
/// no interval.
pub fn aligned_tick(period: Duration) -> Sleep {
    static ORIGIN: LazyLock<(Instant, Duration)> =
        LazyLock::new(|| (Instant::now(), UNIX_EPOCH.elapsed().unwrap_or_default()));
    tokio::time::sleep_until(next_multiple(period, *ORIGIN, Instant::now()))
}

fn next_multiple(period: Duration, (origin, since_epoch): (Instant, Duration), now: Instant) -> Instant {
    now + period - Duration::from_nanos_u128((since_epoch + now.duration_since(origin)).as_nanos() % period.as_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_that_were_started_at_different_times_wake_together() {
        let (start, since_epoch, ms) = (Instant::now(), IDLE_TICK * 1_000_000, Duration::from_millis);
        for later in [ms(0), ms(77), ms(512)] {
            assert_eq!(
                next_multiple(IDLE_TICK, (start + later, since_epoch + later), start + IDLE_TICK * 5 / 2),
                start + IDLE_TICK * 3
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn ticks_started_at_different_times_fire_together() {
        let (short, long) = (Duration::from_millis(50), Duration::from_millis(250));
        aligned_tick(long).await;
        let together = aligned_tick(long).deadline();
        tokio::time::advance(Duration::from_millis(220)).await;
        assert_eq!([aligned_tick(short).deadline(), aligned_tick(long).deadline()], [together; 2]);
        aligned_tick(short).await;
        assert_eq!(aligned_tick(long).deadline(), together + long, "no tick fires twice");
    }
}
