//! Runs named background tasks, and records when each last succeeded and failed.
//!
//! The runner has no timer of its own and draws no random numbers. Periodic tasks bring their tick, which is normally
//! the instance's shared one, so that an idle process wakes once for all of them.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::SystemTime;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The consequence of a panic in a task. The panic hook has logged it by then.
#[derive(Clone, Copy, Debug)]
pub enum OnPanic {
    /// Only the task ends, with a failure.
    EndTask,
    /// This function ends the process with the given reason. For work that the process must not outlive.
    EndProcess(fn(&str) -> !),
}

/// The result of a task, or of one round of its work.
pub trait TaskResult {
    /// Whether it counts as a success.
    fn is_success(&self) -> bool;
}

impl TaskResult for () {
    fn is_success(&self) -> bool {
        true
    }
}

impl<T, E> TaskResult for Result<T, E> {
    fn is_success(&self) -> bool {
        self.is_ok()
    }
}

/// When a task last succeeded and failed.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskStatus {
    /// Includes rounds that had nothing to do.
    pub last_success: Option<SystemTime>,
    /// An error or a panic.
    pub last_failure: Option<SystemTime>,
}

/// A group of tasks that stop together. Clones share the group, and dropping it stops no task.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    stop: CancellationToken,
    tracker: TaskTracker,
    statuses: Arc<Mutex<BTreeMap<&'static str, TaskStatus>>>,
}

impl Tasks {
    /// A group that stops when `stop` is cancelled.
    pub fn until(stop: CancellationToken) -> Self {
        Self { stop, ..Self::default() }
    }

    /// Runs `work` on the current runtime. It is dropped when the group stops, or when the handle aborts it.
    pub fn spawn(
        &self,
        name: &'static str,
        on_panic: OnPanic,
        work: impl Future<Output: TaskResult> + Send + 'static,
    ) -> JoinHandle<()> {
        self.start(name, on_panic, self.stop.clone(), Box::pin(work.map(|result| result.is_success())))
    }

    /// As [`Tasks::spawn`], for work that must not be dropped halfway. It has to watch for the stop and return.
    pub fn spawn_graceful(
        &self,
        name: &'static str,
        on_panic: OnPanic,
        work: impl Future<Output: TaskResult> + Send + 'static,
    ) -> JoinHandle<()> {
        self.start(name, on_panic, CancellationToken::new(), Box::pin(work.map(|result| result.is_success())))
    }

    /// Spawns a task that waits for `tick`, runs a `round`, records its result, and repeats. Rounds never overlap, and
    /// one that fails is followed by the next. The `state` is dropped when the task ends.
    pub fn every<S: Send + 'static, T: Future<Output = ()> + Send, R: TaskResult + 'static>(
        &self,
        name: &'static str,
        on_panic: OnPanic,
        mut state: S,
        tick: impl Fn(&S) -> T + Send + 'static,
        round: impl Fn(&mut S) -> BoxFuture<'_, R> + Send + 'static,
    ) -> JoinHandle<()> {
        let tasks = self.clone();
        let rounds = async move {
            loop {
                tick(&state).await;
                let is_success = round(&mut state).await.is_success();
                tasks.record(name, is_success);
            }
        };
        self.start(name, on_panic, self.stop.clone(), Box::pin(rounds))
    }

    fn start(
        &self,
        name: &'static str,
        on_panic: OnPanic,
        stop: CancellationToken,
        work: BoxFuture<'static, bool>,
    ) -> JoinHandle<()> {
        let (tasks, work) = (self.clone(), AssertUnwindSafe(stop.run_until_cancelled_owned(work)).catch_unwind());
        self.tracker.spawn(work.map(move |ended| match (ended, on_panic) {
            (Ok(None), _) => {}
            (Ok(Some(is_success)), _) => tasks.record(name, is_success),
            (Err(_), OnPanic::EndTask) => tasks.record(name, false),
            (Err(_), OnPanic::EndProcess(fatal)) => fatal(&format!("the task {name} panicked")),
        }))
    }

    /// Records the result of a round, for a task that has a loop of its own.
    pub fn record(&self, name: &'static str, is_success: bool) {
        let mut statuses = self.statuses.lock();
        let status = statuses.entry(name).or_default();
        let last = if is_success { &mut status.last_success } else { &mut status.last_failure };
        *last = Some(SystemTime::now());
    }

    /// The status of each task that has recorded a result.
    pub fn statuses(&self) -> BTreeMap<&'static str, TaskStatus> {
        self.statuses.lock().clone()
    }

    /// Waits until all tasks have ended and dropped what they hold. A store that they use may be closed only then.
    pub async fn wait(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Whether the task has succeeded, and whether it has failed.
    fn results(tasks: &Tasks, name: &str) -> (bool, bool) {
        let status = tasks.statuses().get(name).copied().unwrap_or_default();
        (status.last_success.is_some(), status.last_failure.is_some())
    }

    async fn panics() {
        panic!("on purpose");
    }

    #[tokio::test(start_paused = true)]
    async fn a_periodic_task_records_each_round_and_continues_after_a_failure() {
        let tasks = Tasks::default();
        let round = async |rounds: &mut u32| {
            *rounds += 1;
            if *rounds == 1 { Err(()) } else { Ok(()) }
        };
        tasks.every("task", OnPanic::EndTask, 0, |_| sleep(2 * SECOND), move |rounds| Box::pin(round(rounds)));
        sleep(SECOND).await;
        for expected in [(false, false), (false, true), (true, true)] {
            assert_eq!(results(&tasks, "task"), expected);
            sleep(2 * SECOND).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_drops_ordinary_tasks_and_waits_for_graceful_ones() {
        let (stop, store, began) = (CancellationToken::new(), Arc::new(()), Instant::now());
        let tasks = Tasks::until(stop.clone());
        tasks.every("periodic", OnPanic::EndTask, store.clone(), |_| sleep(SECOND), |_| Box::pin(sleep(99 * SECOND)));
        tasks.spawn("ordinary", OnPanic::EndTask, sleep(99 * SECOND));
        tasks.spawn_graceful("graceful", OnPanic::EndTask, stop.clone().cancelled_owned().then(|()| sleep(SECOND)));
        sleep(2 * SECOND).await;
        stop.cancel();
        tasks.wait().await;
        assert_eq!((began.elapsed(), Arc::strong_count(&store)), (3 * SECOND, 1));
        assert_eq!(Vec::from_iter(tasks.statuses().into_keys()), ["graceful"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_ends_the_task_or_the_process() {
        let tasks = Tasks::default();
        tasks.spawn("optional", OnPanic::EndTask, panics()).await.unwrap();
        assert_eq!(results(&tasks, "optional"), (false, true));
        let fatal = OnPanic::EndProcess(|reason| panic!("{reason}"));
        let reason = tasks.spawn("vital", fatal, panics()).await.unwrap_err().into_panic();
        assert_eq!(reason.downcast_ref::<String>().unwrap(), "the task vital panicked");
    }
}
