//! What is to be done about one instance, by what was seen of it. It knows no clock, no file and no process.
//!
//! The order of the questions matters: was it stopped on purpose; does it answer; is it still starting or stopping; could it run at all. Only what is left
//! is a failure, and only a restart after a failure uses up the budget.

use std::time::Duration;

use quorate_config::Supervision;
use tokio::time::Instant;

use crate::presence::{Phase, Probed};

/// So many partial failures within `restart_window` are a whole one.
const PARTIAL_FAILURES: usize = 4;

/// What an instance has lacked for so long needs a person. A disk may be mounted a little late.
const BLOCKED_MAX: Duration = Duration::from_secs(30);

/// What came of a probe.
#[derive(Clone, Debug)]
pub(super) enum Probe {
    /// With how long that took.
    Answered(Probed, Duration),
    /// Nobody listens, or says anything in time.
    Silent(String),
    /// With something that is no answer.
    Garbled(String),
    /// The fault is the supervisor's own.
    Impossible(String),
}

/// What was seen.
#[derive(Clone, Debug, Default)]
pub(super) struct Sight {
    /// `None` without a process.
    pub probe: Option<Probe>,
    /// How the process has ended since the last look.
    pub ended: Option<String>,
    /// Who has stopped it on purpose, and when.
    pub stopped: Option<String>,
    /// What it lacks to be started.
    pub lacking: Option<String>,
}

/// As operators are told it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Running(Phase),
    Stopped,
    Down,
    Blocked,
    Error,
    Unknown,
    Failed,
}

impl State {
    pub(super) fn word(self) -> &'static str {
        match self {
            State::Running(Phase::Starting) => "starting",
            State::Running(Phase::Waiting) => "waiting",
            State::Running(Phase::Loading) => "loading",
            State::Running(Phase::Loaded) => "loaded",
            State::Running(Phase::Opened) => "opened",
            State::Running(Phase::Stopping) => "stopping",
            State::Stopped => "stopped",
            State::Down => "down",
            State::Blocked => "blocked",
            State::Error => "error",
            State::Unknown => "unknown",
            State::Failed => "failed",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Nothing,
    Start,
    /// Softly, then hard.
    End,
    Alarm,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub state: State,
    pub reason: String,
    pub action: Action,
}

fn verdict(state: State, reason: impl Into<String>, action: Action) -> Verdict {
    Verdict { state, reason: reason.into(), action }
}

/// Of the process that runs.
#[derive(Default)]
struct Life {
    /// Since when it has been starting, or stopping.
    passing_since: Option<Instant>,
    has_served: bool,
    was_garbled: bool,
    partial_failures: Vec<Instant>,
    /// Why it is being ended.
    failure: Option<String>,
}

/// What is remembered of one instance.
#[derive(Default)]
pub(super) struct Judge {
    life: Life,
    restarts: Vec<Instant>,
    /// The failure that no start has followed yet.
    failure: Option<String>,
    has_given_up: bool,
    /// Since when it lacks something, and whether that was an alarm.
    blocked: Option<(Instant, bool)>,
}

impl Judge {
    /// Restarts within the window, as of the last look.
    pub(super) fn restarts(&self) -> usize {
        self.restarts.len()
    }

    pub(super) fn look(&mut self, sight: Sight, rules: &Supervision, now: Instant) -> Verdict {
        let mut verdict = self.decide(sight, rules, now);
        if verdict.state != State::Blocked {
            self.blocked = None;
            return verdict;
        }
        let (since, was_told) = self.blocked.get_or_insert((now, false));
        if now - *since >= BLOCKED_MAX && !std::mem::replace(was_told, true) {
            verdict.action = Action::Alarm;
        }
        verdict
    }

    fn decide(&mut self, sight: Sight, rules: &Supervision, now: Instant) -> Verdict {
        // Else starts that each hang for longer than the window would go on for ever.
        if self.life.has_served {
            self.restarts.retain(|at| now - *at < rules.restart_window);
        }
        if let Some(ended) = sight.ended.clone() {
            self.failure = Some(std::mem::take(&mut self.life).failure.unwrap_or(ended));
        }
        let Some(probe) = sight.probe.clone() else { return self.without_process(sight, rules, now) };
        (self.failure, self.has_given_up) = (None, false);
        let failure = match self.with_process(probe, &sight, rules, now) {
            Ok(verdict) => return verdict,
            Err(failure) => failure,
        };
        if let Some(lacking) = sight.lacking.filter(|_| sight.stopped.is_none()) {
            return verdict(State::Blocked, lacking, Action::Nothing);
        }
        self.life.failure = Some(failure.clone());
        verdict(State::Running(Phase::Stopping), failure, Action::End)
    }

    fn without_process(&mut self, sight: Sight, rules: &Supervision, now: Instant) -> Verdict {
        let excuse = sight
            .stopped
            .map(|who| (State::Stopped, format!("deliberately, {who}")))
            .or(sight.lacking.map(|what| (State::Blocked, what)));
        if let Some((state, reason)) = excuse.filter(|(state, _)| *state == State::Stopped || !self.has_given_up) {
            (self.failure, self.has_given_up) = (None, false);
            return verdict(state, reason, Action::Nothing);
        }
        let Some(failure) = self.failure.clone() else {
            return verdict(State::Running(Phase::Starting), "", Action::Start);
        };
        if self.has_given_up || self.restarts.len() >= rules.restart_count as usize {
            let (count, window) = (rules.restart_count, rules.restart_window.as_secs());
            let reason = format!(
                "{failure}, after {count} restarts within {window} s; see its log for the cause, and retry with \
                 instanceExec start"
            );
            let is_news = !std::mem::replace(&mut self.has_given_up, true);
            return verdict(State::Failed, reason, if is_news { Action::Alarm } else { Action::Nothing });
        }
        // So that what lasts for a few seconds does not use up the budget.
        let pause = rules.probe_interval * u32::try_from(self.restarts.len()).unwrap_or(0);
        if self.restarts.last().is_some_and(|last| now - *last < pause) {
            return verdict(State::Down, failure, Action::Nothing);
        }
        self.restarts.push(now);
        self.failure = None;
        verdict(State::Running(Phase::Starting), format!("again: {failure}"), Action::Start)
    }

    /// The error says what has failed.
    fn with_process(
        &mut self,
        probe: Probe,
        sight: &Sight,
        rules: &Supervision,
        now: Instant,
    ) -> Result<Verdict, String> {
        let life = &mut self.life;
        let was_garbled = std::mem::replace(&mut life.was_garbled, matches!(probe, Probe::Garbled(_)));
        let (phase, limit) = match probe {
            _ if sight.stopped.is_some() => (Phase::Stopping, rules.soft_stop()),
            Probe::Impossible(why) => return Ok(verdict(State::Unknown, why, Action::Nothing)),
            Probe::Garbled(why) if was_garbled => return Err(why),
            Probe::Garbled(why) => return Ok(verdict(State::Error, why, Action::Nothing)),
            Probe::Silent(why) if life.has_served => return Err(why),
            Probe::Silent(_) | Probe::Answered(Probed { state: Phase::Starting, .. }, _) => {
                (Phase::Starting, rules.start_timeout)
            }
            Probe::Answered(Probed { state: Phase::Stopping, .. }, _) => (Phase::Stopping, rules.soft_stop()),
            Probe::Answered(Probed { state, reason, fault, .. }, took) => {
                (life.has_served, life.passing_since) = (true, None);
                life.partial_failures.retain(|at| now - *at < rules.restart_window);
                let slow =
                    (took > rules.probe_timeout / 2).then(|| "a probe took more than half of probe_timeout".to_owned());
                let Some(fault) = fault.or(slow) else {
                    return Ok(verdict(State::Running(state), reason.unwrap_or_default(), Action::Nothing));
                };
                life.partial_failures.push(now);
                let reason = format!("partial failure {} of {PARTIAL_FAILURES}: {fault}", life.partial_failures.len());
                if life.partial_failures.len() >= PARTIAL_FAILURES {
                    return Err(reason);
                }
                return Ok(verdict(State::Running(state), reason, Action::Nothing));
            }
        };
        let state = State::Running(phase);
        match now - *life.passing_since.get_or_insert(now) <= limit {
            true => Ok(verdict(state, "", Action::Nothing)),
            false => Err(format!("it is still {} after {} s", state.word(), limit.as_secs())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A judge with the default rules, and its time.
    struct Bench(Judge, Instant);

    impl Bench {
        fn new() -> Bench {
            Bench(Judge::default(), Instant::now())
        }

        fn serving() -> Bench {
            let mut bench = Bench::new();
            bench.after(0, says(Phase::Opened));
            bench
        }

        fn after(&mut self, seconds: u64, sight: Sight) -> (&'static str, Action) {
            let (config, _) = quorate_config::Config::read(&toml::Table::new());
            self.1 += Duration::from_secs(seconds);
            let verdict = self.0.look(sight, &config.supervision, self.1);
            (verdict.state.word(), verdict.action)
        }
    }

    fn probed(probe: Probe) -> Sight {
        Sight { probe: Some(probe), ..Sight::default() }
    }

    fn answered(state: Phase, fault: Option<&str>, seconds: u64) -> Sight {
        probed(Probe::Answered(
            Probed { pid: 1, state, reason: None, fault: fault.map(str::to_owned) },
            Duration::from_secs(seconds),
        ))
    }

    fn says(state: Phase) -> Sight {
        answered(state, None, 0)
    }

    fn silent() -> Sight {
        probed(Probe::Silent("no answer".to_owned()))
    }

    fn crashed() -> Sight {
        Sight { ended: Some("it was killed".to_owned()), ..Sight::default() }
    }

    #[test]
    fn s10_s18_s31_every_sight_has_its_verdict() {
        use Action::{End, Nothing, Start};

        let stopping = ("stopping", Nothing);
        // As it is; when it lacks something; when it was stopped on purpose, whatever it lacks.
        let table = [
            (says(Phase::Opened), ("opened", Nothing), ("opened", Nothing), stopping),
            (says(Phase::Loaded), ("loaded", Nothing), ("loaded", Nothing), stopping),
            (says(Phase::Loading), ("loading", Nothing), ("loading", Nothing), stopping),
            (says(Phase::Waiting), ("waiting", Nothing), ("waiting", Nothing), stopping),
            (says(Phase::Starting), ("starting", Nothing), ("starting", Nothing), stopping),
            (says(Phase::Stopping), stopping, stopping, stopping),
            (silent(), ("stopping", End), ("blocked", Nothing), stopping),
            (probed(Probe::Garbled(String::new())), ("error", Nothing), ("error", Nothing), stopping),
            (probed(Probe::Impossible(String::new())), ("unknown", Nothing), ("unknown", Nothing), stopping),
            (crashed(), ("starting", Start), ("blocked", Nothing), ("stopped", Nothing)),
        ];
        for (sight, plain, lacking, stopped) in table {
            let judged = |lacks: bool, is_stopped: bool| {
                let [lacking, stopped] = [lacks, is_stopped].map(|is| is.then(String::new));
                Bench::serving().after(1, Sight { lacking, stopped, ..sight.clone() })
            };
            let all = [judged(false, false), judged(true, false), judged(false, true), judged(true, true)];
            assert_eq!(all, [plain, lacking, stopped, stopped], "{sight:?}");
        }
    }

    #[test]
    fn s19_a_slow_start_is_a_failure_only_after_its_own_timeout() {
        let mut bench = Bench::new();
        for (seconds, sight) in [(0, silent()), (2, silent()), (598, says(Phase::Starting))] {
            assert_eq!(bench.after(seconds, sight), ("starting", Action::Nothing));
        }
        assert_eq!(bench.after(1, says(Phase::Starting)), ("stopping", Action::End));
    }

    #[test]
    fn s29_restarts_have_a_limit_within_their_window() {
        let mut bench = Bench::serving();
        for _ in 0..20 {
            assert_eq!(bench.after(60, crashed()), ("starting", Action::Start));
            bench.after(1, says(Phase::Opened));
        }
        let mut bench = Bench::new();
        assert_eq!((0..6).map(|_| bench.after(601, crashed())).last(), Some(("failed", Action::Alarm)));
        let mut bench = Bench::serving();
        assert_eq!(bench.after(0, crashed()), ("starting", Action::Start));
        for pause in 1..5 {
            assert_eq!(bench.after(0, crashed()), ("down", Action::Nothing));
            assert_eq!(bench.after(pause, Sight::default()), ("starting", Action::Start));
        }
        assert_eq!(bench.after(0, crashed()), ("failed", Action::Alarm));
        assert_eq!(bench.after(1000, Sight::default()), ("failed", Action::Nothing));
    }

    #[test]
    fn s30_four_partial_failures_within_the_window_are_one_and_so_are_two_errors_in_a_row() {
        let (mut bench, faulty) = (Bench::serving(), answered(Phase::Opened, Some("read"), 0));
        for (seconds, sight) in
            [(1, faulty.clone()), (300, faulty.clone()), (1, answered(Phase::Opened, None, 3)), (1, faulty.clone())]
        {
            assert_eq!(bench.after(seconds, sight), ("opened", Action::Nothing));
        }
        assert_eq!(bench.after(1, faulty), ("stopping", Action::End));
        let (mut bench, garbled) = (Bench::serving(), probed(Probe::Garbled(String::new())));
        let actions =
            [garbled.clone(), says(Phase::Opened), garbled.clone(), garbled].map(|sight| bench.after(1, sight).1);
        assert_eq!(actions, [Action::Nothing, Action::Nothing, Action::Nothing, Action::End]);
    }

    #[test]
    fn s32_what_is_missing_uses_up_no_restart() {
        let mut bench = Bench::serving();
        for _ in 0..10 {
            assert_eq!(
                bench.after(1, Sight { lacking: Some(String::new()), ..crashed() }),
                ("blocked", Action::Nothing)
            );
            assert_eq!(bench.after(1, Sight::default()), ("starting", Action::Start));
        }
        assert_eq!(bench.0.restarts(), 0);
        let actions = [1, 29, 1, 100]
            .map(|seconds| bench.after(seconds, Sight { lacking: Some(String::new()), ..Sight::default() }).1);
        assert_eq!(actions, [Action::Nothing, Action::Nothing, Action::Alarm, Action::Nothing]);
    }
}
