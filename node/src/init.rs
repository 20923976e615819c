//! `quorate init`: writes the files that a secured grid needs, and a script for each host that configures and starts
//! it.
//!
//! Both are idempotent. The command keeps existing keys and the password, and a script keeps the existing files of its
//! host. A script contains only validated names and generated PEM and verifier texts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Args;
use quorate_files::{file_context, replace_file};
use quorate_tls::Credentials;
use quorate_tls::Kind;
use quorate_tls::authority::{self, Request, for_days};
use rand::distr::{Alphanumeric, SampleString as _};

use crate::config::bootstrap::ISOLATION_LEVELS;
use crate::config::{Address, Config};
use crate::management::bootstrap_mark::DIRECTORY as MARKS;

const SQL_PORT: u16 = 7500;
const PEER_PORT: u16 = 7510;
const CONFIGURATION: &str = "/etc/quorate";
const CERTIFICATE_FILES: [&str; 3] = ["ca.crt", "tls.crt", "tls.key"];
const CERTIFICATE_DAYS: u32 = 825;
/// About 140 bits.
const PASSWORD_LENGTH: usize = 24;

// No doc comment: clap would use it as the help of the command.
#[allow(missing_docs, reason = "see above")]
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the grid
    grid: String,
    /// Name or IP address of each host, as the other hosts and the clients reach it. The first three manage the grid
    #[arg(value_name = "HOST", required = true, value_parser = host)]
    hosts: Vec<String>,
    /// Name of the first database [default: none is created]
    #[arg(long, value_name = "NAME")]
    database: Option<String>,
    /// Its default isolation level
    #[arg(long, value_name = "LEVEL", default_value = ISOLATION_LEVELS[0], value_parser = ISOLATION_LEVELS)]
    isolation: String,
    /// Copies of every row: 1, 2, 3 or 5 [default: 3, or 1 with fewer than three hosts]
    #[arg(short, value_name = "K")]
    k: Option<u32>,
    /// Name of the operator's certificate, and of its directory
    #[arg(long, value_name = "NAME", default_value = "operator", value_parser = operator)]
    operator: String,
    /// Output directory [default: the name of the grid]
    #[arg(long, value_name = "DIRECTORY")]
    out: Option<PathBuf>,
}

fn host(text: &str) -> Result<String, String> {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphanumeric()) && !text.contains('*');
    crate::certificates::host(if is_plain && text.len() <= 253 { text } else { "" })
}

fn operator(text: &str) -> Result<String, String> {
    let is_name = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let is_free = !["authority", "hosts", "password"].contains(&text);
    let rule = "expected letters, digits, _ and -, but not authority, hosts or password";
    (is_name && is_free).then(|| text.to_owned()).ok_or_else(|| rule.to_owned())
}

impl InitArgs {
    fn k(&self) -> u32 {
        self.k.unwrap_or(if self.hosts.len() >= 3 { 3 } else { 1 })
    }

    fn managers(&self) -> Vec<String> {
        // With two hosts both are managers, because a sole manager creates a grid without asking another instance.
        self.hosts.iter().take(self.k().max(3) as usize).map(|host| Address::new(host, PEER_PORT).to_string()).collect()
    }

    /// The keys that a host adds to the package's file.
    fn host_config(&self, host: &str) -> anyhow::Result<toml::Table> {
        let wildcard = if host.contains(':') { "::" } else { "0.0.0.0" };
        let texts = [
            ("grid", self.grid.clone()),
            ("host", host.to_owned()),
            ("sql_listen", Address::new(wildcard, SQL_PORT).to_string()),
            ("sql_address", Address::new(host, SQL_PORT).to_string()),
            ("peer_listen", Address::new(wildcard, PEER_PORT).to_string()),
            ("peer_address", Address::new(host, PEER_PORT).to_string()),
            ("certificates", format!("{CONFIGURATION}/certificates")),
            ("bootstrap_password_file", format!("{CONFIGURATION}/password-verifier")),
            ("bootstrap_isolation", self.isolation.clone()),
        ];
        let texts = texts.into_iter().chain(self.database.clone().map(|name| ("bootstrap_database", name)));
        let mut keys: toml::Table = texts.map(|(key, text)| (key.to_owned(), text.into())).collect();
        keys.insert("management_peers".to_owned(), self.managers().into());
        keys.insert("bootstrap_k".to_owned(), self.k().into());
        let mut whole = keys.clone();
        whole.insert("data".to_owned(), "/var/lib/quorate/instance1".into());
        Config::from_table(&whole, None)?;
        Ok(keys)
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).map_err(file_context("read", path))
}

/// Issues a certificate unless the directory has a usable one.
fn ensure_certificate(signer: &Path, kind: Kind, name: &str, directory: &Path) -> anyhow::Result<()> {
    if Credentials::open(directory).is_err() {
        let addresses = [name, "localhost", "127.0.0.1", "::1"].map(str::to_owned);
        let addresses = if kind == Kind::Instance { &addresses[..] } else { &[] };
        authority::issue(signer, &Request { kind, name, addresses, validity: for_days(CERTIFICATE_DAYS) }, directory)?;
    }
    Ok(())
}

/// The script of one host. Its braces make the shell read all of it first, so a truncated transfer changes nothing.
fn script(grid: &str, host: &str, keys: &toml::Table, files: &[(String, String)]) -> String {
    let put = |(name, text): &(String, String)| format!("put {name} <<'END OF FILE'\n{}\nEND OF FILE\n", text.trim());
    let files: String = files.iter().map(put).collect();
    format!(
        r#"#!/bin/sh
# Configures and starts host {host} of grid {grid}. Run it there as root, after installing the package.
# It contains the host's private key. It can be repeated, and overwrites no file.
{{
set -eu
umask 077
[ -e {CONFIGURATION}/quorate.toml ] || {{ echo "Install the package quorate first." >&2; exit 1; }}
cd {CONFIGURATION}
has() {{ grep -qxF "$1" quorate.toml; }}
if grep -q '^ *host *=' quorate.toml && ! {{ has 'host = "{host}"' && has 'grid = "{grid}"'; }}; then
    echo "{CONFIGURATION}/quorate.toml is not for host {host} of grid {grid}. Nothing was changed." >&2
    exit 1
fi
put() {{ [ -e "$1" ] || {{ cat >"$1.new"; chown quorate: "$1.new"; mv "$1.new" "$1"; }}; }}
install -d -o quorate -g quorate -m 0700 certificates
install -d -o quorate -g quorate -m 0755 {MARKS}
{files}has 'host = "{host}"' || cat >>quorate.toml <<'END OF FILE'

{keys}END OF FILE
systemctl enable --now quorate
}}
"#
    )
}

/// Writes the files, and returns what to print.
pub fn run(args: &InitArgs) -> anyhow::Result<String> {
    let hosts = args.hosts.len();
    ensure!(BTreeSet::from_iter(&args.hosts).len() == hosts, "a host is named twice");
    // Two copies need a witness on a third host.
    let needed = if args.k() == 2 { 3 } else { args.k() as usize };
    let all_keys = args.hosts.iter().map(|host| args.host_config(host)).collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(needed <= hosts, "k = {} needs at least {needed} hosts; name more hosts, or lower -k", args.k());

    let out = args.out.clone().unwrap_or_else(|| PathBuf::from(&args.grid));
    let (signer, password_file) = (out.join("authority"), out.join("password"));
    if !quorate_files::may_exist(&signer.join("ca.crt")) {
        authority::create(&signer)?;
    }
    ensure_certificate(&signer, Kind::Operator, &args.operator, &out.join(&args.operator))?;
    if !quorate_files::may_exist(&password_file) {
        let password = Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH);
        replace_file(&password_file, format!("{password}\n").as_bytes())?;
    }
    let verifier = crate::instance::read_verifier(&password_file).context("the superuser's password")?;
    for (host, keys) in args.hosts.iter().zip(all_keys) {
        let directory = out.join("hosts").join(host);
        ensure_certificate(&signer, Kind::Instance, host, &directory)?;
        let mut files = vec![("password-verifier".to_owned(), verifier.clone())];
        for name in CERTIFICATE_FILES {
            files.push((format!("certificates/{name}"), read(&directory.join(name))?));
        }
        replace_file(&out.join(format!("{host}.sh")), script(&args.grid, host, &keys, &files).as_bytes())?;
    }
    let (out, first, operator) = (out.display(), &args.hosts[0], &args.operator);
    Ok(format!(
        "The files of grid {} are in {out}. Keep them private.\n\
         The password of the superuser postgres is in {out}/password.\n\
         Next, for each host:  ssh root@{first} sh <{out}/{first}.sh\n\
         Then:  quorate-admin --at {} --certificates {out}/{operator} dbStatus",
        args.grid,
        args.managers().join(",")
    ))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::{Arguments, Command};

    fn init(out: &Path, words: &[&str]) -> anyhow::Result<String> {
        let line = ["quorate", "init", "--out", out.to_str().unwrap()].into_iter().chain(words.iter().copied());
        let Command::Init(args) = Arguments::try_parse_from(line)?.command else { unreachable!() };
        run(&args)
    }

    #[test]
    fn a_second_run_keeps_every_secret_and_adds_a_host_for_data() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| read(&folder.path().join(name)).unwrap();
        let secrets = || ["password", "authority/ca.key", "operator/tls.key", "hosts/b/tls.key"].map(file);
        init(folder.path(), &["g", "a", "b", "c"]).unwrap();
        let before = secrets();
        init(folder.path(), &["g", "a", "b", "c", "10.0.0.4"]).unwrap();
        assert_eq!(secrets(), before);
        let script = file("10.0.0.4.sh");
        assert!(script.contains(r#"management_peers = ["a:7510", "b:7510", "c:7510"]"#), "{script}");
        assert!(!script.contains(before[0].trim()) && !script.contains(&before[1]));
    }

    #[test]
    fn bad_input_writes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        for (words, why) in [
            (&["g", "a", "a"][..], "twice"),
            (&["g", "a';id;'"], "expected a host name"),
            (&["g", ".."], "expected a host name"),
            (&["g$(id)", "a"], "not a valid name"),
            (&["g", "a", "--database", "x\ny"], "not a valid name"),
            (&["g", "a", "b", "-k", "2"], "at least 3 hosts"),
            (&["g", "a", "-k", "4"], "1, 2, 3 or 5"),
            (&["g", "a", "--operator", "authority"], "but not authority"),
        ] {
            let error = format!("{:#}", init(&folder.path().join("out"), words).unwrap_err());
            assert!(error.contains(why) && !folder.path().join("out").exists(), "{words:?}: {error}");
        }
    }
}
