//! The process of a supervised instance: signals it, waits for it, and tells whether it ended by itself.

use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Child;

use super::policy::Exit;
use crate::presence::Process;

/// The polling interval for the exit of an adopted process, and for probing one that is starting.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The kernel's task flags `PF_EXITING` and `PF_SIGNALED`.
const EXITING_FLAGS: u64 = 0x4 | 0x400;

/// A process that has not been seen to exit.
pub(super) struct Running {
    pub pid: u32,
    /// `None` if the process could not be identified.
    pub process: Option<Process>,
    /// `None` if it was adopted.
    child: Option<Child>,
    /// The signals that this supervisor sent before the process began to exit.
    sent: Vec<Signal>,
}

impl Running {
    /// A process that this supervisor has just spawned. `None` if it was already reaped.
    pub(super) fn spawned(child: Child) -> Option<Running> {
        let pid = child.id()?;
        Some(Running { pid, process: Process::find(pid).ok().flatten(), child: Some(child), sent: Vec::new() })
    }

    /// A process that was started by someone else.
    pub(super) fn adopted(process: Process) -> Running {
        Running { pid: process.pid, process: Some(process), child: None, sent: Vec::new() }
    }

    /// Waits for the process to exit.
    pub(super) async fn ended(&mut self) -> Exit {
        let was_left_alone = self.sent.is_empty();
        let Some(child) = &mut self.child else {
            while self.process.as_ref().is_some_and(Process::is_running) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            return Exit { description: "its process has ended".to_owned(), is_spontaneous: was_left_alone };
        };
        match child.wait().await {
            Ok(status) => {
                let was_killed_here = self.sent.iter().any(|sent| status.signal() == Some(*sent as i32));
                let is_spontaneous = was_left_alone || !(status.success() || was_killed_here);
                Exit { description: format!("its process has ended with {status}"), is_spontaneous }
            }
            Err(error) => Exit { description: error.to_string(), is_spontaneous: was_left_alone },
        }
    }

    /// Whether the process has exited or the kernel is terminating it. This is true before its sockets close, which
    /// can be long before it can be reaped.
    pub(super) fn is_exiting(&self) -> bool {
        !self.owns_pid()
            || std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).is_ok_and(|stat| shows_exit(&stat))
    }

    /// Sends a signal, unless the process is gone.
    pub(super) fn signal(&mut self, signal: Signal) {
        if !self.is_exiting() {
            self.sent.push(signal);
        }
        if self.owns_pid() {
            let _gone_already = kill(Pid::from_raw(self.pid.cast_signed()), signal);
        }
    }

    /// A child's id cannot be reused before it is reaped.
    fn owns_pid(&self) -> bool {
        self.child.is_some() || self.process.as_ref().is_some_and(Process::is_running)
    }
}

/// Whether the text of `/proc/PID/stat` shows a zombie, an exit in progress, or a pending SIGKILL.
fn shows_exit(stat: &str) -> bool {
    // After the name, which may contain anything: the state, the flags (7th field) and the pending signals (29th).
    let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
    let has_any = |index: usize, bits: u64| {
        fields.get(index).and_then(|field| field.parse::<u64>().ok()).is_some_and(|field| field & bits != 0)
    };
    matches!(fields[..], ["Z" | "X", ..]) || has_any(6, EXITING_FLAGS) || has_any(28, 1 << (Signal::SIGKILL as u32 - 1))
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use tokio::io::AsyncReadExt as _;
    use tokio::process::{ChildStdin, ChildStdout, Command};

    use super::*;

    /// A shell that has run `setup`, and runs `ending` once its input is closed.
    async fn shell(setup: &str, ending: &str) -> (Running, ChildStdin, ChildStdout) {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{setup}; echo; read line; {ending}")]).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (input, mut output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        output.read_u8().await.unwrap();
        (Running::spawned(child).unwrap(), input, output)
    }

    #[tokio::test]
    async fn a_killed_process_is_known_to_be_exiting_when_its_descriptors_close() {
        let (mut running, _input, mut output) = shell(":", ":").await;
        assert!(!running.is_exiting());
        kill(Pid::from_raw(running.pid.cast_signed()), Signal::SIGKILL).unwrap();
        output.read_to_end(&mut Vec::new()).await.unwrap();
        assert!(running.is_exiting());
        running.signal(Signal::SIGKILL);
        let exit = running.ended().await;
        assert!(exit.is_spontaneous && exit.description.contains("signal: 9"), "{exit:?}");
    }

    #[tokio::test]
    async fn an_exit_after_a_signal_is_spontaneous_unless_it_is_orderly_or_caused_by_the_signal() {
        let ignores = "trap '' USR1";
        for (setup, signal, ending, is_spontaneous) in [
            (ignores, Signal::SIGUSR1, "kill -9 $$", true),
            (ignores, Signal::SIGUSR1, "exit 1", true),
            (ignores, Signal::SIGUSR1, "exit 0", false),
            (":", Signal::SIGUSR1, "exit 0", false),
            (ignores, Signal::SIGKILL, "exit 1", false),
        ] {
            let (mut running, input, _output) = shell(setup, ending).await;
            running.signal(signal);
            drop(input);
            assert_eq!(running.ended().await.is_spontaneous, is_spontaneous, "{setup}; {signal}; {ending}");
        }
    }

    #[test]
    fn an_exit_is_seen_before_the_process_is_a_zombie() {
        let stat = |flags: u64, pending: u64| format!("7 (a) Z b) R 1 7 7 0 -1 {flags} {}{pending} 0", "0 ".repeat(21));
        let seen = [(0x40_0100, 0), (0x40_0100, 1 << 9), (0x40_0104, 0), (0x40_0500, 0), (0x40_0100, 1 << 8)];
        assert_eq!(seen.map(|(flags, pending)| shows_exit(&stat(flags, pending))), [false, false, true, true, true]);
    }
}
