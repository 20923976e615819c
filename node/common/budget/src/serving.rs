//! Keeps work that other sessions wait for on the serving runtime, while its own session runs at low priority.
//! Also ties a session's long work to its [`CpuShare`].

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::cpu_share::{CpuShare, Task, Turns};
use crate::offload::{start_yielding, stop_yielding};

tokio::task_local! {
    static SERVING: Arc<Serving>;
}

/// The runtime on which a session runs unless it is demoted.
#[derive(Debug)]
pub struct Serving {
    runtime: Handle,
    is_demoted: AtomicBool,
    guards: AtomicUsize,
    share: OnceLock<CpuShare>,
    /// The session's place in its share during a step that counts as long work.
    step: Mutex<Option<LongStep>>,
    /// Whether `step` is set, so that a short step takes no lock.
    has_step: AtomicBool,
}

#[derive(Debug)]
enum LongStep {
    Demoted(Arc<Task>),
    /// A step of a session that has not yielded, and so could not be demoted.
    Offloaded(Turns),
}

/// Ends a step, also by a panic.
struct StepGuard<'a>(&'a Serving);

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        if self.0.has_step.load(Relaxed) {
            self.0.has_step.store(false, Relaxed);
            *self.0.step() = None;
            stop_yielding();
        }
    }
}

impl Serving {
    /// For a session that `runtime` serves.
    pub fn new(runtime: Handle) -> Arc<Serving> {
        Arc::new(Serving {
            runtime,
            is_demoted: AtomicBool::new(false),
            guards: AtomicUsize::new(0),
            share: OnceLock::new(),
            step: Mutex::default(),
            has_step: AtomicBool::new(false),
        })
    }

    /// Limits the long work of the current session to `share`. Only the first call in a session has an effect.
    pub fn set_share(share: CpuShare) {
        // Outside a session there is nothing to limit.
        let _in_session = SERVING.try_with(|serving| drop(serving.share.set(share)));
    }

    /// Runs one step of the session. With `turns`, which the caller keeps between steps, it waits for its turn.
    pub fn poll_step<T>(
        &self,
        turns: Option<&mut Turns>,
        context: &mut Context<'_>,
        step: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let _guard = StepGuard(self);
        match turns {
            Some(turns) => {
                *self.step() = Some(LongStep::Demoted(turns.task.clone()));
                self.has_step.store(true, Relaxed);
                turns.poll(context, step)
            }
            None => step(context),
        }
    }

    /// A place in the session's share, if it has one.
    pub fn turns(&self) -> Option<Turns> {
        self.share.get().map(CpuShare::turns)
    }

    fn step(&self) -> MutexGuard<'_, Option<LongStep>> {
        self.step.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a session, which may move between runtimes.
    pub fn scope<F: Future>(self: Arc<Self>, session: F) -> impl Future<Output = F::Output> {
        SERVING.scope(self, session)
    }

    /// Records whether the session runs at low priority.
    pub fn set_demoted(&self, is_demoted: bool) {
        self.is_demoted.store(is_demoted, Relaxed);
    }

    /// Whether the session holds a [`NormalPriority`]. If it is demoted, it must be moved back when it next yields.
    pub fn needs_normal_priority(&self) -> bool {
        self.guards.load(Relaxed) > 0
    }
}

/// Keeps the current session on the serving runtime until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct NormalPriority {
    serving: Option<Arc<Serving>>,
    was_demoted: bool,
}

impl NormalPriority {
    /// Moves the current session back if it is demoted. Has no effect outside a session.
    pub async fn acquire() -> NormalPriority {
        let serving = SERVING.try_with(Arc::clone).ok();
        let was_demoted = serving.as_ref().is_some_and(|serving| {
            serving.guards.fetch_add(1, Relaxed);
            stop_yielding();
            serving.is_demoted.load(Relaxed)
        });
        let guard = NormalPriority { serving, was_demoted };
        if was_demoted {
            tokio::task::yield_now().await;
        }
        guard
    }

    /// Demotes the session again at once. After a drop, that waits until the session yields.
    pub async fn release(self) {
        let was_demoted = self.was_demoted;
        drop(self);
        if was_demoted {
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for NormalPriority {
    fn drop(&mut self) {
        if let Some(serving) = &self.serving {
            serving.guards.fetch_sub(1, Relaxed);
        }
    }
}

/// The runtime that serves the current session. Outside a session, the current runtime if there is one.
pub fn serving_runtime() -> Option<Handle> {
    SERVING.try_with(|serving| serving.runtime.clone()).ok().or_else(|| Handle::try_current().ok())
}

/// Like [`tokio::spawn`], but the task does not inherit the low priority of a demoted session.
pub fn spawn_serving<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    serving_runtime().unwrap_or_else(Handle::current).spawn(task)
}

/// Limits a task that works for the current session to that session's share. Has no effect outside a session.
pub fn within_session_share<F: Future>(task: F) -> impl Future<Output = F::Output> {
    let share = SERVING.try_with(|serving| serving.share.get().cloned()).ok().flatten();
    // Boxed, because the branches would each store the task.
    let task = Box::pin(task);
    async move {
        match share {
            Some(share) => share.limit(task).await,
            None => task.await,
        }
    }
}

/// Makes the current session, which is in a long step, yield the CPU. Blocks while it exceeds its share.
pub(crate) fn throttle_long_step() {
    let Some(serving) = SERVING.try_with(Arc::clone).ok().filter(|it| !it.needs_normal_priority()) else { return };
    let (mut step, time_away) = (serving.step(), start_yielding());
    if step.is_none() {
        *step = serving.turns().map(LongStep::Offloaded);
        serving.has_step.store(true, Relaxed);
    }
    if let Some(LongStep::Demoted(task) | LongStep::Offloaded(Turns { task, .. })) = &*step {
        task.pause_in_step(time_away);
    }
}
