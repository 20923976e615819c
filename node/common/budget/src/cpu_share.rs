//! Shares the CPU equally between groups of long statements, such as those of each database.
//!
//! The runtimes and the kernel give every task the same time, which favors the group with the most tasks. So each group
//! records the time that it has computed. A task pauses between two steps if the tasks of groups with less time, and
//! those that are running already, can keep all cores busy.
//!
//! Invariants:
//! - A task that waits for I/O reserves no core.
//! - The tasks of a group take turns: one that has paused [`TURN_WAIT`] longer than another gets a core first.
//! - The group with the least time never pauses, and neither does a group that is alone.
//! - A pause ends after [`PAUSE_MAX`], so a task sees its cancellation, and a blocked step cannot stop other groups.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use tokio::time::Sleep;

use crate::uncharged;

/// How often a task that pauses checks whether it may continue.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How much longer a task may pause than another task of its group before it goes first.
const TURN_WAIT: Duration = Duration::from_millis(30);
/// The most time that a group can save up while it needs less than its share.
const CREDIT_MAX: Duration = Duration::from_millis(200);

/// The cores of a process, and the groups that compete for them.
#[derive(Debug)]
pub struct CpuShares {
    cores: usize,
    groups: Mutex<BTreeMap<Arc<str>, Group>>,
}

/// Exists while it has tasks.
#[derive(Debug, Default)]
struct Group {
    used: Duration,
    /// The number of its tasks in each [`Phase`].
    tasks: [usize; 3],
    /// When the current pauses of its tasks began, the oldest first.
    pauses: Vec<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The task waits for an event, or pauses.
    Waiting,
    Ready,
    Running,
}

impl CpuShares {
    /// Shares for this number of cores.
    pub fn new(cores: usize) -> Arc<CpuShares> {
        Arc::new(CpuShares { cores, groups: Mutex::default() })
    }

    /// The share of the group with this name.
    pub fn of(self: &Arc<Self>, group: &str) -> CpuShare {
        CpuShare { shares: self.clone(), group: group.into() }
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Group>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One group's share. It costs nothing until a task uses it.
#[derive(Clone, Debug)]
pub struct CpuShare {
    shares: Arc<CpuShares>,
    group: Arc<str>,
}

impl CpuShare {
    /// Runs `work` within this share.
    pub async fn limit<F: Future>(&self, work: F) -> F::Output {
        let (mut turns, mut work) = (self.turns(), pin!(work));
        std::future::poll_fn(|context| turns.poll(context, |context| work.as_mut().poll(context))).await
    }

    /// Adds a task to the group, for as long as the result exists.
    pub fn turns(&self) -> Turns {
        let mut groups = self.shares.groups();
        let used = groups.values().map(|group| group.used).min().unwrap_or_default();
        let group = uncharged(|| groups.entry(self.group.clone()).or_insert(Group { used, ..Group::default() }));
        group.tasks[Phase::Waiting as usize] += 1;
        let (phase, since) = (Some(Phase::Waiting), Instant::now());
        let state = TaskState { phase, since, paused_at: None, is_woken: false, waker: None };
        Turns { task: Arc::new(Task { share: self.clone(), state: Mutex::new(state) }), timer: None }
    }
}

#[derive(Debug)]
pub(crate) struct Task {
    share: CpuShare,
    /// Locked before the groups.
    state: Mutex<TaskState>,
}

#[derive(Debug)]
struct TaskState {
    /// `None` once the task has left its group. Its waker may outlive that.
    phase: Option<Phase>,
    /// When its step began.
    since: Instant,
    /// When its current pause began.
    paused_at: Option<Instant>,
    /// It was woken during its step.
    is_woken: bool,
    waker: Option<Waker>,
}

impl Task {
    fn state(&self) -> MutexGuard<'_, TaskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the phase, and charges the group for a step that ends.
    fn enter(&self, state: &mut TaskState, next: Option<Phase>) {
        let mut groups = self.share.shares.groups();
        let Some((phase, own)) = state.phase.zip(groups.get_mut(&self.share.group)) else { return };
        own.tasks[phase as usize] -= 1;
        next.into_iter().for_each(|next| own.tasks[next as usize] += 1);
        let (now, is_empty) = (Instant::now(), own.tasks == [0; 3]);
        if phase == Phase::Running {
            own.used += now.saturating_duration_since(state.since);
            let least = own.used.saturating_sub(CREDIT_MAX);
            groups.values_mut().for_each(|group| group.used = group.used.max(least));
        }
        if is_empty {
            uncharged(|| groups.remove(&self.share.group));
        }
        (state.phase, state.since) = (next, now);
    }

    /// Records the beginning of a pause in the task and in its group, or with `None` its end.
    fn set_pause(&self, state: &mut TaskState, paused_at: Option<Instant>) {
        let before = std::mem::replace(&mut state.paused_at, paused_at);
        if before != paused_at
            && let Some(Group { pauses, .. }) = self.share.shares.groups().get_mut(&self.share.group)
        {
            if let Some(position) = pauses.iter().position(|at| Some(*at) == before) {
                pauses.remove(position);
            }
            uncharged(|| pauses.extend(paused_at));
        }
    }

    /// Whether a task that has not run since `paused_at` must leave the cores to others.
    fn must_pause(&self, paused_at: Instant) -> bool {
        let groups = self.share.shares.groups();
        let Some(own) = groups.get(&self.share.group) else { return false };
        // Otherwise a task that never waits would keep the one core that is left for its group.
        let reserved = usize::from(own.pauses.first().is_some_and(|oldest| *oldest + TURN_WAIT < paused_at));
        let (mut behind, mut running) = (0, 0);
        for Group { used, tasks, .. } in groups.values() {
            match *used < own.used {
                true => behind += tasks[Phase::Ready as usize] + tasks[Phase::Running as usize],
                false => running += tasks[Phase::Running as usize],
            }
        }
        behind > 0 && behind + running + reserved >= self.share.shares.cores
    }

    /// Begins a step, unless the task must pause and has not done so for too long. Returns whether it has.
    fn try_begin_step(&self) -> bool {
        let state = &mut *self.state();
        let paused_at = state.paused_at.unwrap_or_else(Instant::now);
        let may_run = !self.must_pause(paused_at) || state.paused_at.is_some_and(|at| at.elapsed() >= PAUSE_MAX);
        self.set_pause(state, (!may_run).then_some(paused_at));
        self.enter(state, Some(if may_run { Phase::Running } else { Phase::Waiting }));
        may_run
    }

    /// Divides a step that cannot yield. Blocks the thread while the task must pause. The group is not charged for
    /// `time_away`, in which the step had yielded its CPU to other threads.
    #[allow(clippy::disallowed_methods, reason = "the step cannot await a timer, and its thread serves no other task")]
    pub(crate) fn pause_in_step(&self, time_away: Duration) {
        let mut state = self.state();
        state.since += time_away;
        self.enter(&mut state, Some(Phase::Ready));
        drop(state);
        while !self.try_begin_step() {
            std::thread::sleep(RECHECK_INTERVAL);
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.state();
        state.is_woken = true;
        if state.phase == Some(Phase::Waiting) {
            self.enter(&mut state, Some(Phase::Ready));
        }
        let waker = state.waker.clone();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }
}

/// A task's membership in its group.
#[derive(Debug)]
pub struct Turns {
    pub(crate) task: Arc<Task>,
    /// Wakes the task for its next check during a pause.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Turns {
    /// Runs one `step` of the task, unless it must pause. Needs a runtime with timers.
    pub fn poll<T>(&mut self, context: &Context<'_>, step: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        {
            let mut state = self.task.state();
            (state.waker, state.is_woken) = (Some(context.waker().clone()), false);
        }
        let waker = Waker::from(self.task.clone());
        let context = &mut Context::from_waker(&waker);
        self.timer = None;
        if !self.task.try_begin_step() {
            let timer = self.timer.insert(Box::pin(tokio::time::sleep(RECHECK_INTERVAL)));
            if timer.as_mut().poll(context).is_ready() {
                waker.wake_by_ref();
            }
            return Poll::Pending;
        }
        let result = step(context);
        let state = &mut *self.task.state();
        self.task.enter(state, Some(if state.is_woken { Phase::Ready } else { Phase::Waiting }));
        result
    }
}

impl Drop for Turns {
    fn drop(&mut self) {
        let state = &mut *self.task.state();
        self.task.set_pause(state, None);
        self.task.enter(state, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a step in which the task computes for `time`, and then yields or waits. Returns whether it had its turn.
    fn step(turns: &mut Turns, time: Duration, yields: bool, meanwhile: impl FnOnce()) -> bool {
        let (task, mut has_run) = (turns.task.clone(), false);
        let _pending = turns.poll(&Context::from_waker(Waker::noop()), |context| {
            has_run = true;
            meanwhile();
            task.state().since = Instant::now() - time;
            yields.then(|| context.waker().wake_by_ref());
            Poll::<()>::Pending
        });
        has_run
    }

    fn lengthen_pause(turns: &Turns, time: Duration) {
        let state = &mut *turns.task.state();
        let paused_at = state.paused_at.unwrap() - time;
        turns.task.set_pause(state, Some(paused_at));
    }

    const STEP: Duration = Duration::from_millis(100);

    #[tokio::test]
    async fn groups_get_equal_time_whatever_the_numbers_of_their_tasks() {
        let shares = CpuShares::new(1);
        let mut tasks = Vec::from_iter(["many"; 9].into_iter().chain(["one"]).map(|name| shares.of(name).turns()));
        let mut steps = [0_u32; 2];
        for _ in 0..100 {
            for (number, turns) in tasks.iter_mut().enumerate() {
                steps[number / 9] += u32::from(step(turns, STEP, true, || ()));
            }
        }
        assert!(steps[1] >= 50 && steps[0].abs_diff(steps[1]) <= 10 + steps[1] / 10, "{steps:?}");
        drop(tasks);
        assert!(shares.groups().is_empty());
    }

    #[tokio::test]
    async fn a_group_that_is_ahead_gets_the_cores_that_others_leave() {
        let shares = CpuShares::new(2);
        let [mut first, mut second, mut other] = ["a", "a", "b"].map(|name| shares.of(name).turns());
        assert!(step(&mut other, Duration::ZERO, false, || ()));
        assert!(step(&mut first, 100 * STEP, true, || ()));
        let mut both_run = || {
            let mut has_run = false;
            assert!(step(&mut first, STEP, true, || has_run = step(&mut second, STEP, true, || ())));
            has_run
        };
        assert!(both_run(), "the other group waits for I/O");
        other.task.wake_by_ref();
        assert!(!both_run(), "the other group needs one core");
    }

    #[tokio::test]
    async fn a_task_that_never_waits_leaves_its_core_to_a_paused_task_of_its_group() {
        let shares = CpuShares::new(2);
        let [mut busy, mut paused, other] = ["a", "a", "b"].map(|name| shares.of(name).turns());
        assert!(step(&mut busy, 100 * STEP, true, || ()));
        other.task.wake_by_ref();
        assert!(step(&mut busy, STEP, true, || assert!(!step(&mut paused, STEP, true, || ()))));
        lengthen_pause(&paused, 2 * TURN_WAIT);
        assert!(!step(&mut busy, STEP, true, || ()));
        assert!(step(&mut paused, STEP, true, || ()));
        lengthen_pause(&busy, 2 * TURN_WAIT);
        assert!(!step(&mut paused, STEP, true, || ()));
        drop(busy);
        assert!(step(&mut paused, STEP, true, || ()), "a task that has ended reserves no core");
    }

    #[tokio::test]
    async fn a_step_that_never_ends_only_slows_other_groups() {
        let shares = CpuShares::new(1);
        let [mut ahead, mut blocked] = ["a", "b"].map(|name| shares.of(name).turns());
        step(&mut ahead, STEP, true, || ());
        step(&mut blocked, STEP, true, || {
            assert!(!step(&mut ahead, STEP, true, || ()));
            lengthen_pause(&ahead, PAUSE_MAX);
            assert!(step(&mut ahead, STEP, true, || ()));
        });
    }
}
