//! The restart policy: decides what to do with one instance from observations. Uses no clock, file or process.
//!
//! The order of the checks matters: deliberately stopped, responding, still starting or stopping, able to run at all.
//! Only the remaining cases are failures, and only a restart after a failure counts against the limit.

use std::time::Duration;

use quorate_config::Supervision;
use tokio::time::Instant;

use crate::presence::{Phase, ProbeResponse};

/// This many partial failures within `restart_window` count as a failure.
const PARTIAL_FAILURES: usize = 4;

/// An instance that is blocked for this long raises an alarm. A disk may be mounted slightly late.
const BLOCKED_MAX: Duration = Duration::from_secs(30);

/// The result of a probe.
#[derive(Clone, Debug)]
pub(super) enum Probe {
    /// The response and its latency.
    Responded(ProbeResponse, Duration),
    /// The connection was refused, or the probe timed out.
    NoResponse(String),
    /// The response is malformed, or comes from another process.
    Malformed(String),
    /// The probe failed for a reason that says nothing about the instance.
    Inconclusive(String),
}

/// How a process ended.
#[derive(Clone, Debug)]
pub(super) struct Exit {
    /// The exit status, for operators.
    pub description: String,
    /// The process ended by itself, and not because the supervisor stopped or killed it.
    pub is_spontaneous: bool,
}

/// One observation of an instance.
#[derive(Clone, Debug, Default)]
pub(super) struct Observation {
    /// `None` without a process.
    pub probe: Option<Probe>,
    /// How the process ended, if it did since the last observation.
    pub ended: Option<Exit>,
    /// The cause and time of a deliberate stop.
    pub stopped: Option<String>,
    /// The unmet precondition for a start.
    pub unmet_precondition: Option<String>,
}

/// The state that is shown to operators.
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
    pub(super) fn as_str(self) -> &'static str {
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
    /// Stops the process gracefully, and kills it after a timeout.
    Stop,
    Alarm,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub state: State,
    pub reason: String,
    pub action: Action,
}

fn decision(state: State, reason: impl Into<String>, action: Action) -> Decision {
    Decision { state, reason: reason.into(), action }
}

/// The history of the current process.
#[derive(Default)]
struct ProcessHistory {
    /// Since when it has been starting, or stopping.
    transition_since: Option<Instant>,
    has_served: bool,
    was_malformed: bool,
    partial_failures: Vec<Instant>,
    /// The failure for which the process is being stopped.
    failure: Option<String>,
}

/// The restart policy's state for one instance.
#[derive(Default)]
pub(super) struct RestartPolicy {
    process: ProcessHistory,
    restarts: Vec<Instant>,
    /// The last failure, until the next start.
    failure: Option<String>,
    has_given_up: bool,
    /// Since when the instance is blocked, and whether that has raised an alarm.
    blocked: Option<(Instant, bool)>,
}

impl RestartPolicy {
    /// The number of restarts within the window, as of the last observation.
    pub(super) fn restarts(&self) -> usize {
        self.restarts.len()
    }

    pub(super) fn evaluate(&mut self, observation: Observation, rules: &Supervision, now: Instant) -> Decision {
        let mut decision = self.decide(observation, rules, now);
        if decision.state != State::Blocked {
            self.blocked = None;
            return decision;
        }
        let (since, has_alarmed) = self.blocked.get_or_insert((now, false));
        if now - *since >= BLOCKED_MAX && !std::mem::replace(has_alarmed, true) {
            decision.action = Action::Alarm;
        }
        decision
    }

    fn decide(&mut self, observation: Observation, rules: &Supervision, now: Instant) -> Decision {
        // Otherwise starts that each hang for longer than the window would be retried forever.
        if self.process.has_served {
            self.restarts.retain(|at| now - *at < rules.restart_window);
        }
        if let Some(Exit { description, is_spontaneous }) = observation.ended.clone() {
            self.failure = Some(match std::mem::take(&mut self.process).failure {
                Some(symptom) if is_spontaneous => format!("{description}; before that, {symptom}"),
                failure => failure.unwrap_or(description),
            });
        }
        let Some(probe) = observation.probe.clone() else { return self.without_process(observation, rules, now) };
        (self.failure, self.has_given_up) = (None, false);
        let failure = match self.with_process(probe, &observation, rules, now) {
            Ok(decision) => return decision,
            Err(failure) => failure,
        };
        if let Some(unmet_precondition) = observation.unmet_precondition.filter(|_| observation.stopped.is_none()) {
            return decision(State::Blocked, unmet_precondition, Action::Nothing);
        }
        self.process.failure = Some(failure.clone());
        decision(State::Running(Phase::Stopping), failure, Action::Stop)
    }

    fn without_process(&mut self, observation: Observation, rules: &Supervision, now: Instant) -> Decision {
        let excuse = observation
            .stopped
            .map(|who| (State::Stopped, format!("deliberately, {who}")))
            .or(observation.unmet_precondition.map(|what| (State::Blocked, what)));
        if let Some((state, reason)) = excuse.filter(|(state, _)| *state == State::Stopped || !self.has_given_up) {
            (self.failure, self.has_given_up) = (None, false);
            return decision(state, reason, Action::Nothing);
        }
        let Some(failure) = self.failure.clone() else {
            return decision(State::Running(Phase::Starting), "", Action::Start);
        };
        if self.has_given_up || self.restarts.len() >= rules.restart_count as usize {
            let (count, window) = (rules.restart_count, rules.restart_window.as_secs());
            let reason = format!(
                "{failure}, after {count} restarts within {window} s; see its log for the cause, and retry with \
                 instanceExec start"
            );
            let is_first_failure = !std::mem::replace(&mut self.has_given_up, true);
            return decision(State::Failed, reason, if is_first_failure { Action::Alarm } else { Action::Nothing });
        }
        // Backs off, so that a fault of a few seconds does not exhaust the restart limit.
        let pause = rules.probe_interval * u32::try_from(self.restarts.len()).unwrap_or(0);
        if self.restarts.last().is_some_and(|last| now - *last < pause) {
            return decision(State::Down, failure, Action::Nothing);
        }
        self.restarts.push(now);
        self.failure = None;
        decision(State::Running(Phase::Starting), format!("again: {failure}"), Action::Start)
    }

    /// An error describes the failure.
    fn with_process(
        &mut self,
        probe: Probe,
        observation: &Observation,
        rules: &Supervision,
        now: Instant,
    ) -> Result<Decision, String> {
        let process = &mut self.process;
        let was_malformed = std::mem::replace(&mut process.was_malformed, matches!(probe, Probe::Malformed(_)));
        let (phase, limit) = match probe {
            _ if observation.stopped.is_some() => (Phase::Stopping, rules.soft_stop_timeout()),
            Probe::Inconclusive(why) => return Ok(decision(State::Unknown, why, Action::Nothing)),
            Probe::Malformed(why) if was_malformed => return Err(why),
            Probe::Malformed(why) => return Ok(decision(State::Error, why, Action::Nothing)),
            Probe::NoResponse(why) if process.has_served => return Err(why),
            Probe::NoResponse(_) | Probe::Responded(ProbeResponse { state: Phase::Starting, .. }, _) => {
                (Phase::Starting, rules.start_timeout)
            }
            Probe::Responded(ProbeResponse { state: Phase::Stopping, .. }, _) => {
                (Phase::Stopping, rules.soft_stop_timeout())
            }
            Probe::Responded(ProbeResponse { state, reason, fault, .. }, took) => {
                (process.has_served, process.transition_since) = (true, None);
                process.partial_failures.retain(|at| now - *at < rules.restart_window);
                let slow =
                    (took > rules.probe_timeout / 2).then(|| "a probe took more than half of probe_timeout".to_owned());
                let Some(fault) = fault.or(slow) else {
                    return Ok(decision(State::Running(state), reason.unwrap_or_default(), Action::Nothing));
                };
                process.partial_failures.push(now);
                let reason =
                    format!("partial failure {} of {PARTIAL_FAILURES}: {fault}", process.partial_failures.len());
                if process.partial_failures.len() >= PARTIAL_FAILURES {
                    return Err(reason);
                }
                return Ok(decision(State::Running(state), reason, Action::Nothing));
            }
        };
        let state = State::Running(phase);
        match now - *process.transition_since.get_or_insert(now) <= limit {
            true => Ok(decision(state, "", Action::Nothing)),
            false => Err(format!("it is still {} after {} s", state.as_str(), limit.as_secs())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A policy with the default settings, and a simulated clock.
    struct Fixture(RestartPolicy, Instant);

    impl Fixture {
        fn new() -> Fixture {
            Fixture(RestartPolicy::default(), Instant::now())
        }

        fn serving() -> Fixture {
            let mut fixture = Fixture::new();
            fixture.after(0, in_phase(Phase::Opened));
            fixture
        }

        fn after(&mut self, seconds: u64, observation: Observation) -> (&'static str, Action) {
            let (config, _) = quorate_config::Config::read(&toml::Table::new());
            self.1 += Duration::from_secs(seconds);
            let decision = self.0.evaluate(observation, &config.supervision, self.1);
            (decision.state.as_str(), decision.action)
        }
    }

    fn probed(probe: Probe) -> Observation {
        Observation { probe: Some(probe), ..Observation::default() }
    }

    fn answered(state: Phase, fault: Option<&str>, seconds: u64) -> Observation {
        probed(Probe::Responded(
            ProbeResponse { pid: 1, state, reason: None, fault: fault.map(str::to_owned) },
            Duration::from_secs(seconds),
        ))
    }

    fn in_phase(state: Phase) -> Observation {
        answered(state, None, 0)
    }

    fn silent() -> Observation {
        probed(Probe::NoResponse("no answer".to_owned()))
    }

    fn crashed() -> Observation {
        Observation {
            ended: Some(Exit { description: "it was killed".to_owned(), is_spontaneous: true }),
            ..Observation::default()
        }
    }

    #[test]
    fn s10_s18_s31_every_observation_maps_to_a_state_and_an_action() {
        use Action::{Nothing, Start, Stop};

        let stopping = ("stopping", Nothing);
        // Expected decisions: as observed; with an unmet precondition; after a deliberate stop, blocked or not.
        let table = [
            (in_phase(Phase::Opened), ("opened", Nothing), ("opened", Nothing), stopping),
            (in_phase(Phase::Loaded), ("loaded", Nothing), ("loaded", Nothing), stopping),
            (in_phase(Phase::Loading), ("loading", Nothing), ("loading", Nothing), stopping),
            (in_phase(Phase::Waiting), ("waiting", Nothing), ("waiting", Nothing), stopping),
            (in_phase(Phase::Starting), ("starting", Nothing), ("starting", Nothing), stopping),
            (in_phase(Phase::Stopping), stopping, stopping, stopping),
            (silent(), ("stopping", Stop), ("blocked", Nothing), stopping),
            (probed(Probe::Malformed(String::new())), ("error", Nothing), ("error", Nothing), stopping),
            (probed(Probe::Inconclusive(String::new())), ("unknown", Nothing), ("unknown", Nothing), stopping),
            (crashed(), ("starting", Start), ("blocked", Nothing), ("stopped", Nothing)),
        ];
        for (observation, plain, unmet_precondition, stopped) in table {
            let judged = |lacks: bool, is_stopped: bool| {
                let [unmet_precondition, stopped] = [lacks, is_stopped].map(|is| is.then(String::new));
                Fixture::serving().after(1, Observation { unmet_precondition, stopped, ..observation.clone() })
            };
            let all = [judged(false, false), judged(true, false), judged(false, true), judged(true, true)];
            assert_eq!(all, [plain, unmet_precondition, stopped, stopped], "{observation:?}");
        }
    }

    #[test]
    fn a_process_that_ends_by_itself_after_a_failed_probe_is_reported_by_its_exit() {
        let rules = quorate_config::Config::read(&toml::Table::new()).0.supervision;
        let reason = |is_spontaneous, stopped: Option<&str>| {
            let mut fixture = Fixture::serving();
            assert_eq!(fixture.after(1, silent()), ("stopping", Action::Stop));
            let ended = Some(Exit { description: "signal 9".to_owned(), is_spontaneous });
            let observation = Observation { ended, stopped: stopped.map(str::to_owned), ..Observation::default() };
            fixture.0.evaluate(observation, &rules, fixture.1 + Duration::from_secs(1)).reason
        };
        assert_eq!(reason(true, None), "again: signal 9; before that, no answer");
        assert_eq!(reason(false, None), "again: no answer");
        assert_eq!(reason(true, Some("by SIGINT")), "deliberately, by SIGINT");
    }

    #[test]
    fn s19_a_slow_start_is_a_failure_only_after_its_own_timeout() {
        let mut fixture = Fixture::new();
        for (seconds, observation) in [(0, silent()), (2, silent()), (598, in_phase(Phase::Starting))] {
            assert_eq!(fixture.after(seconds, observation), ("starting", Action::Nothing));
        }
        assert_eq!(fixture.after(1, in_phase(Phase::Starting)), ("stopping", Action::Stop));
    }

    #[test]
    fn s29_restarts_have_a_limit_within_their_window() {
        let mut fixture = Fixture::serving();
        for _ in 0..20 {
            assert_eq!(fixture.after(60, crashed()), ("starting", Action::Start));
            fixture.after(1, in_phase(Phase::Opened));
        }
        let mut fixture = Fixture::new();
        assert_eq!((0..6).map(|_| fixture.after(601, crashed())).last(), Some(("failed", Action::Alarm)));
        let mut fixture = Fixture::serving();
        assert_eq!(fixture.after(0, crashed()), ("starting", Action::Start));
        for pause in 1..5 {
            assert_eq!(fixture.after(0, crashed()), ("down", Action::Nothing));
            assert_eq!(fixture.after(pause, Observation::default()), ("starting", Action::Start));
        }
        assert_eq!(fixture.after(0, crashed()), ("failed", Action::Alarm));
        assert_eq!(fixture.after(1000, Observation::default()), ("failed", Action::Nothing));
    }

    #[test]
    fn s30_four_partial_failures_within_the_window_are_one_and_so_are_two_errors_in_a_row() {
        let (mut fixture, faulty) = (Fixture::serving(), answered(Phase::Opened, Some("read"), 0));
        for (seconds, observation) in
            [(1, faulty.clone()), (300, faulty.clone()), (1, answered(Phase::Opened, None, 3)), (1, faulty.clone())]
        {
            assert_eq!(fixture.after(seconds, observation), ("opened", Action::Nothing));
        }
        assert_eq!(fixture.after(1, faulty), ("stopping", Action::Stop));
        let (mut fixture, malformed) = (Fixture::serving(), probed(Probe::Malformed(String::new())));
        let actions = [malformed.clone(), in_phase(Phase::Opened), malformed.clone(), malformed]
            .map(|observation| fixture.after(1, observation).1);
        assert_eq!(actions, [Action::Nothing, Action::Nothing, Action::Nothing, Action::Stop]);
    }

    #[test]
    fn s32_an_unmet_precondition_does_not_count_as_a_restart() {
        let mut fixture = Fixture::serving();
        for _ in 0..10 {
            assert_eq!(
                fixture.after(1, Observation { unmet_precondition: Some(String::new()), ..crashed() }),
                ("blocked", Action::Nothing)
            );
            assert_eq!(fixture.after(1, Observation::default()), ("starting", Action::Start));
        }
        assert_eq!(fixture.0.restarts(), 0);
        let actions = [1, 29, 1, 100].map(|seconds| {
            fixture.after(seconds, Observation { unmet_precondition: Some(String::new()), ..Observation::default() }).1
        });
        assert_eq!(actions, [Action::Nothing, Action::Nothing, Action::Alarm, Action::Nothing]);
    }
}
