//! Hosts with addresses of their own: network namespaces, joined by two bridges in one more.
//!
//! Host n is 10.0.0.n on the first and 10.0.1.n on the second. Nothing leads out of them, and the machine's own network
//! is not touched.

use std::process::Stdio;

use anyhow::{Context as _, ensure};
use tokio::process::Command;

use crate::instance::program;

/// The namespace of the bridges.
const SWITCH: &str = "switch";

/// The hosts; they are removed with this.
#[derive(Debug)]
pub struct Hosts {
    made: Vec<String>,
}

fn ip(line: &str) -> anyhow::Result<()> {
    let output = std::process::Command::new("ip").args(line.split(' ')).output().context("run ip, of iproute2")?;
    ensure!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn namespace(host: &str) -> String {
    format!("quorate-{}-{host}", std::process::id())
}

impl Hosts {
    /// Makes hosts of these names, numbered from 1.
    ///
    /// # Errors
    /// Where this user may not, or the system cannot.
    pub fn make(names: &[&str]) -> anyhow::Result<Hosts> {
        let (mut hosts, switch) = (Hosts { made: Vec::new() }, namespace(SWITCH));
        for name in names.iter().copied().chain([SWITCH]).map(namespace) {
            ip(&format!("netns add {name}"))?;
            hosts.made.push(name.clone());
            ip(&format!("-n {name} link set lo up"))?;
        }
        for net in 0..2 {
            ip(&format!("-n {switch} link add net{net} up type bridge"))?;
            for (number, host) in (1..=names.len()).zip(&hosts.made) {
                ip(&format!("-n {switch} link add port{net}{number} type veth peer name eth{net} netns {host}"))?;
                ip(&format!("-n {switch} link set port{net}{number} master net{net} up"))?;
                ip(&format!("-n {host} address add 10.0.{net}.{number}/24 dev eth{net}"))?;
                ip(&format!("-n {host} link set eth{net} up"))?;
            }
        }
        Ok(hosts)
    }

    /// Switches the first (0) or the second (1) network off.
    ///
    /// # Errors
    /// When there is no such network.
    pub fn cut(&self, net: usize) -> anyhow::Result<()> {
        ip(&format!("-n {} link set net{net} down", namespace(SWITCH)))
    }

    /// A command that runs its arguments on a host.
    pub fn enter(&self, host: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespace(host)]).stdin(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// A command line that begins with one of our binaries, to be run on a host.
    pub fn command(&self, host: &str, line: &str) -> Command {
        let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
        let mut command = self.enter(host);
        command.args(["sh", "-c", &format!("exec \"$0\" {arguments}")]).arg(program(name));
        command
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for name in &self.made {
            if let Err(error) = ip(&format!("netns delete {name}")) {
                eprintln!("{error:#}");
            }
        }
    }
}
