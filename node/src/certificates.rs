//! `quorate cert`: a small authority, and certificates from it.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_tls::authority::{self, Request, for_days};
use quorate_tls::{Credentials, Kind};

/// What is made.
#[derive(Debug, Subcommand)]
pub enum Certificate {
    /// Make the authority of a grid. Keep it away from the instances: whoever has its key can become anybody
    Authority {
        /// Where its key and its certificate go
        directory: PathBuf,
        /// Give it a new key; certificates of the old one stay trusted
        #[arg(long)]
        renew: bool,
        /// Trust only those of its newest key
        #[arg(long, conflicts_with = "renew")]
        retire: bool,
    },
    /// Make the certificate of an instance
    Instance {
        #[command(flatten)]
        #[allow(missing_docs, reason = "it would be the command's help")]
        holder: Holder,
        /// Host names and IP addresses by which clients reach it, besides NAME and loopback
        #[arg(long, value_name = "HOST[,…]", value_delimiter = ',', value_parser = host)]
        address: Vec<String>,
    },
    /// Make one for quorate-admin that allows all commands
    Operator(Holder),
    /// Make one for quorate-admin that allows those that change nothing
    Viewer(Holder),
    /// Make one by which a client of SQL is the role NAME, without a password
    Client(Holder),
    /// Check a directory of certificates, and say whom they stand for
    Show {
        /// With ca.crt, tls.crt and tls.key
        directory: PathBuf,
    },
}

// No text here: it would be the help of the commands.
#[allow(missing_docs, reason = "see above")]
#[derive(Debug, Args)]
pub struct Holder {
    /// Whom it is for
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// The directory of the authority
    #[arg(long, value_name = "DIRECTORY")]
    authority: PathBuf,
    /// Where ca.crt, tls.crt and tls.key go, in place of any that are there
    #[arg(long, value_name = "DIRECTORY")]
    out: PathBuf,
    /// How long it is valid
    #[arg(long, default_value_t = 825, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

fn host(text: &str) -> Result<String, String> {
    let is_name = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte));
    if is_name || text.parse::<std::net::IpAddr>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err("a host name or an IP address is needed, without a port".to_owned())
    }
}

/// Does it, and gives what is to be said.
pub fn run(command: Certificate) -> anyhow::Result<String> {
    let (kind, holder, addresses) = match command {
        Certificate::Authority { directory, renew, retire } => {
            let next = match (renew, retire) {
                (true, _) => authority::renew(&directory)
                    .map(|()| "copy its ca.crt to all who have one, then make new certificates")?,
                (_, true) => authority::retire(&directory).map(|()| "copy its ca.crt to all who have one")?,
                _ => authority::create(&directory).map(|()| "quorate cert instance HOST --authority … --out …")?,
            };
            return Ok(format!("The authority is in {}. Next: {next}", directory.display()));
        }
        Certificate::Show { directory } => return show(&directory),
        Certificate::Instance { holder, address } => {
            let own =
                [&holder.name, "localhost", "127.0.0.1", "::1"].into_iter().flat_map(host).chain(address).collect();
            (Kind::Instance, holder, own)
        }
        Certificate::Operator(holder) => (Kind::Operator, holder, Vec::new()),
        Certificate::Viewer(holder) => (Kind::Viewer, holder, Vec::new()),
        Certificate::Client(holder) => (Kind::Client, holder, Vec::new()),
    };
    let request = Request { kind, name: &holder.name, addresses: &addresses, validity: for_days(holder.days) };
    authority::issue(&holder.authority, &request, &holder.out)?;
    show(&holder.out)
}

fn show(directory: &std::path::Path) -> anyhow::Result<String> {
    let credentials = Credentials::open(directory)?;
    let subject = credentials.subject();
    let ends = chrono::DateTime::from_timestamp(credentials.ends(), 0).unwrap_or_default();
    Ok(format!("{}: {subject}, key {}, valid until {}", directory.display(), subject.key, ends.date_naive()))
}
