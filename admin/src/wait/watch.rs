//! What all waiting for the grid has in common: the time limit, the pace of looks, lines of progress, and patience with a grid that does not answer.

use std::time::Duration;

use tokio::time::Instant;

use crate::client::Failure;
use crate::plain;

/// Between two looks.
const INTERVAL: Duration = Duration::from_millis(150);
/// How long nobody may answer before a wait gives up.
const PATIENCE: Duration = Duration::from_secs(30);
/// Between two lines of progress at least, where that is a number which changes all the time.
const PACE: Duration = Duration::from_secs(1);

/// One wait.
pub(crate) struct Watch {
    /// The limit; 0: none.
    seconds: u64,
    start: Instant,
    answered: Instant,
    /// The last line of progress, and when the next may come.
    said: (String, Instant),
    pace: Duration,
}

impl Watch {
    /// One that tells of every change of the state.
    pub(crate) fn new(seconds: u64) -> Watch {
        let start = Instant::now();
        Watch { seconds, start, answered: start, said: (String::new(), start), pace: Duration::ZERO }
    }

    /// One that tells of a change once a second at most, and of none in its first second.
    pub(crate) fn paced(seconds: u64) -> Watch {
        Watch { said: (String::new(), Instant::now() + PACE), pace: PACE, ..Watch::new(seconds) }
    }

    /// A look was answered.
    pub(crate) fn hear(&mut self) {
        self.answered = Instant::now();
    }

    /// Whether none has been for too long.
    pub(crate) fn is_out_of_patience(&self) -> bool {
        self.answered.elapsed() > PATIENCE
    }

    /// To be called after a look that has found the goal not reached. Hands the `state` to `progress` if that is due, and waits for the next look.
    ///
    /// # Errors
    /// [`Failure::TimedOut`], with the state and the `hint`.
    pub(crate) async fn pause(&mut self, state: &str, hint: &str, progress: impl FnOnce(&str)) -> Result<(), Failure> {
        let (state, seconds) = (plain::text(state).into_owned(), self.seconds);
        if seconds != 0 && self.start.elapsed().as_secs() >= seconds {
            return Err(Failure::TimedOut { seconds, state, hint: hint.to_owned() });
        }
        if state != self.said.0 && Instant::now() >= self.said.1 {
            progress(&state);
            self.said = (state, Instant::now() + self.pace);
        }
        tokio::time::sleep(INTERVAL).await;
        Ok(())
    }
}
