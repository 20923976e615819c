//! Three hosts are installed from the package and secured by the commands of the manual, and used from a fourth.
//!
//! Each has its own network, host name, and copies of `/etc`, `/usr` and `/var`. Mocks replace `ssh` and `systemctl`;
//! the latter follows the unit file.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::ensure;
use quorate_tests::grid::SETTLE;
use quorate_tests::instance::program;
use quorate_tests::namespaces::Hosts;
use quorate_tests::wait::eventually;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixDatagram;
use tokio::process::{Child, Command};

const NAMES: [&str; 4] = ["alpha", "beta", "gamma", "laptop"];

/// Creates a virtual host in its folder, reports that, and keeps it until its input ends.
const BOOT: &str = r#"set -e
    mount -t tmpfs tmpfs .; cd "$PWD"; hostname "$0"
    for tree in etc usr var; do
        mkdir $tree $tree.work
        mount -t overlay overlay -o "lowerdir=/$tree,upperdir=$PWD/$tree,workdir=$PWD/$tree.work" /$tree
    done
    rm -f /etc/hosts; printf '127.0.0.1 localhost\n10.0.0.1 alpha\n10.0.0.2 beta\n10.0.0.3 gamma\n' >/etc/hosts
    rm -f /usr/bin/systemctl; printf '#!/bin/sh\necho "$*" >>/var/systemctl.log\n' >/usr/bin/systemctl
    chmod +x /usr/bin/systemctl
    cp ../*.deb .; echo; exec cat"#;

/// `apt-get install FILE` and `ssh root@HOST COMMAND`, without a network.
const STAND_INS: &str = r#"set -e
    apt-get() { dpkg --install --no-triggers "$2"; }
    ssh() { local pid=PID_${1#root@}; nsenter --mount --uts --net --target "${!pid}" "$2"; }
"#;

struct Machines {
    folder: PathBuf,
    holders: BTreeMap<&'static str, Child>,
    /// The variables that the manual's commands have exported so far.
    exports: String,
}

impl Machines {
    async fn boot(hosts: &Hosts, folder: &Path) -> Option<Machines> {
        let mut holders = BTreeMap::new();
        for name in NAMES {
            std::fs::create_dir(folder.join(name)).unwrap();
            let mut command = hosts.enter(name);
            command.args(["unshare", "--mount", "--uts", "bash", "-c", BOOT, name]).current_dir(folder.join(name));
            let mut holder = command.stdout(Stdio::piped()).spawn().unwrap();
            holder.stdout.as_mut().unwrap().read_u8().await.ok()?;
            holders.insert(name, holder);
        }
        Some(Machines { folder: folder.to_owned(), holders, exports: String::new() })
    }

    fn command(&self, host: &str, line: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args([
            "--mount",
            "--uts",
            "--net",
            "--target",
            &self.holders[host].id().unwrap().to_string(),
            "bash",
            "-c",
        ]);
        command.arg(format!("{STAND_INS}cd '{}'\n{}{line}", self.folder.join(host).display(), self.exports));
        command
            .envs(self.holders.iter().map(|(name, holder)| (format!("PID_{name}"), holder.id().unwrap().to_string())));
        // The package's programs come first.
        command.env("PATH", format!("/usr/bin:/usr/sbin:/sbin:{}", std::env::var("PATH").unwrap()));
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn run(&self, host: &str, line: &str) -> anyhow::Result<String> {
        output(self.command(host, line)).await
    }

    /// Returns once the instance has said that it is ready.
    async fn start_service(&self, host: &str) -> Child {
        let unit = self.run(host, "cat /usr/lib/systemd/system/quorate.service").await.unwrap();
        let [user, start] =
            ["User=", "ExecStart="].map(|key| unit.lines().find_map(|line| line.strip_prefix(key)).unwrap());
        let path = self.folder.join(format!("{host}.notify"));
        let (socket, mut printed) = (UnixDatagram::bind(&path).unwrap(), [0; 7]);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666)).unwrap();
        let line = format!("cd /; exec setpriv --reuid {user} --regid {user} --init-groups {start} --exit-with-parent");
        let service = self.command(host, &line).env("NOTIFY_SOCKET", path).stdin(Stdio::piped()).spawn().unwrap();
        tokio::time::timeout(SETTLE, socket.recv(&mut printed)).await.unwrap().unwrap();
        assert_eq!(&printed, b"READY=1");
        service
    }
}

async fn output(mut command: Command) -> anyhow::Result<String> {
    let output = tokio::time::timeout(2 * SETTLE, command.output()).await??;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// The commands of the manual, each with its prompt.
fn manual() -> Vec<(String, String)> {
    let text = std::fs::read_to_string("../docs/operating/deploy.md").unwrap();
    let mut commands: Vec<(String, String)> = Vec::new();
    for line in text.split("```console\n").skip(1).flat_map(|block| block.lines().take_while(|line| *line != "```")) {
        if let Some((prompt @ ("each#" | "laptop$"), command)) = line.split_once(' ') {
            commands.push((prompt.to_owned(), command.to_owned()));
        } else {
            commands.last_mut().unwrap().1 += &format!("\n{line}");
        }
    }
    commands
}

#[test]
fn the_arguments_for_kubernetes_and_the_examples_of_the_package_are_configurations() {
    let manifest = include_str!("../../../packaging/kubernetes.yaml").replace("$(POD)", "quorate-1");
    let flags = manifest.lines().filter_map(|line| line.trim().strip_prefix("- --")?.split_once('='));
    let of_pod: toml::Table = flags.map(|(flag, value)| (flag.replace('-', "_"), value.into())).collect();
    let lines = include_str!("../../../packaging/quorate.toml").lines().filter(|line| line.contains(" = "));
    let of_package: String = lines.map(|line| format!("{}\n", line.trim_start_matches('#'))).collect();
    for keys in [of_pod, of_package.parse().unwrap()] {
        let config = quorate_config::Config::from_table(&keys, None).unwrap();
        assert!(config.certificates.is_some() && !config.without_tls && config.management_peers.len() == 3);
    }
}

#[test]
fn a_purge_disables_the_template_units_and_keeps_the_data() {
    let root = tempfile::tempdir().unwrap();
    let files = [
        "etc/systemd/system/multi-user.target.wants/quorate@second.service",
        "etc/systemd/system/multi-user.target.wants/other.service",
        "var/lib/quorate/identity",
        "etc/quorate/bootstrapped/quorate.grid1",
    ]
    .map(|path| root.path().join(path));
    for file in &files {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "").unwrap();
    }
    for (action, expected) in [("upgrade", [true; 4]), ("remove", [true; 4]), ("purge", [false, true, true, false])] {
        let mut script = std::process::Command::new("sh");
        script.args(["../packaging/debian/postrm", action]).env("DPKG_ROOT", root.path());
        assert!(script.status().unwrap().success(), "{action}");
        assert_eq!(files.each_ref().map(|file| file.exists()), expected, "{action}");
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn three_hosts_are_installed_and_secured_by_following_the_manual() {
        let hosts = Hosts::make(&NAMES).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o755)).unwrap();
        let mut package = Command::new("../scripts/package");
        package.arg(program("quorate").parent().unwrap()).arg(folder.path()).env("PACKAGE_LEVEL", "0");
        output(package).await.unwrap();
        let mut machines = Machines::boot(&hosts, folder.path()).await.expect("overlays can be mounted");
        machines.run("laptop", "tar -xf ../*.tar.gz; cp quorate-*/bin/* /usr/bin").await.unwrap();

        let mut services = Vec::new();
        let commands = manual();
        let count =
            |(prompt, line): &(String, String)| if prompt == "each#" || line.starts_with("for ") { 3 } else { 1 };
        assert!(commands[1..].iter().map(count).sum::<usize>() <= 8);
        for (prompt, line) in commands {
            if prompt == "each#" {
                for host in &NAMES[..3] {
                    machines.run(host, &line).await.unwrap();
                }
            } else if line.starts_with("export") {
                machines.exports += &format!("{line}\n");
            } else if line.contains("dbStatus") {
                let is_healthy = format!("{line} | grep '^Database app: healthy' | grep -v 'not open'");
                eventually("the grid forms", SETTLE, async || machines.run("laptop", &is_healthy).await).await;
            } else {
                machines.run("laptop", &line).await.unwrap();
            }
            if line.contains("ssh") {
                machines.run("laptop", &line).await.unwrap();
                let refused = machines.run("laptop", "ssh root@beta sh <alpha.sh").await.unwrap_err();
                assert!(refused.to_string().contains("Nothing was changed"), "{refused}");
                for host in &NAMES[..3] {
                    machines.run(host, "grep -x 'enable --now quorate' /var/systemctl.log").await.unwrap();
                    services.push(machines.start_service(host).await);
                }
            }
        }

        machines.exports += "export PGUSER=shop PGPASSWORD='choose one' PGSSLROOTCERT=$PWD/ann/ca.crt\n";
        machines
            .run("laptop", "psql -c 'CREATE TABLE visit (id serial PRIMARY KEY); INSERT INTO visit DEFAULT VALUES'")
            .await
            .unwrap();
        for (program, host) in ["verify_full.py", "verify_full.js", "VerifyFull.java"].into_iter().zip(NAMES) {
            let driver = crate::drivers::command(&[program]);
            let (driver, directory) = (driver.as_std(), std::fs::canonicalize("drivers").unwrap());
            let words = [driver.get_program()].into_iter().chain(driver.get_args());
            let mut command =
                machines.command("laptop", &format!("cd '{}'; PGHOST={host} \"$0\" \"$@\"", directory.display()));
            command.args(words).envs(driver.get_envs().filter_map(|(name, value)| Some((name, value?))));
            assert_eq!(output(command).await.unwrap(), "shop 1\n", "{program}");
        }
        for (settings, why) in [
            ("PGSSLMODE=disable", "require TLS"),
            ("PGHOST=10.0.0.1", "does not match"),
            ("PGPASSWORD=x", "authentication failed"),
        ] {
            let refused = machines.run("laptop", &format!("{settings} psql -c 'SELECT 1'")).await.unwrap_err();
            assert!(refused.to_string().contains(why), "{refused}");
        }
        let probe = |host| {
            format!("exec 3<>/dev/tcp/{host}/7520; printf 'GET /ready HTTP/1.0\\r\\n\\r\\n' >&3; grep -x ready <&3")
        };
        eventually("it is ready", SETTLE, async || machines.run("beta", &probe("127.0.0.1")).await).await;
        assert!(machines.run("laptop", &probe("beta")).await.is_err());
        let modes = machines
            .run("alpha", "stat -c '%a %U' /etc/quorate /etc/quorate/certificates/tls.key /var/lib/quorate")
            .await;
        assert_eq!(modes.unwrap(), "750 root\n600 quorate\n700 quorate\n");
        machines.run("alpha", "test -e /etc/quorate/bootstrapped/quorate.grid1").await.unwrap();
        machines
            .run("alpha", "dpkg -L quorate | grep -c 'quorate-start.1.gz\\|completions/quorate-admin$' | grep -x 2")
            .await
            .unwrap();

        let control = "dpkg -s quorate | grep -x 'Maintainer: .* <.*@.*>'; test -x /var/lib/dpkg/info/quorate.postrm";
        machines.run("alpha", control).await.unwrap();

        services.remove(0).kill().await.unwrap();
        machines
            .run("alpha", "dpkg --purge --no-triggers quorate; test -e /var/lib/quorate/instance1/identity")
            .await
            .unwrap();
        let counts = async || machines.run("laptop", "psql -Atc 'SELECT count(*) FROM visit'").await;
        assert_eq!(eventually("the others serve", SETTLE, counts).await, "1\n");
    }
}
