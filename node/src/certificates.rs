//! `quorate cert`: creates a certificate authority and issues certificates.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_tls::authority::{self, Request, for_days};
use quorate_tls::{Credentials, Kind};

/// The subcommands of `quorate cert`.
#[derive(Debug, Subcommand)]
pub enum Certificate {
    /// Create a grid's certificate authority (CA). Keep it off the instances: its key can impersonate anyone
    Authority {
        /// Directory for the CA's key and certificate
        directory: PathBuf,
        /// Generate a new CA key. Certificates signed by the old key stay trusted
        #[arg(long)]
        renew: bool,
        /// Stop trusting all CA keys except the newest
        #[arg(long, conflicts_with = "renew")]
        retire: bool,
    },
    /// Create a certificate for an instance
    Instance {
        #[command(flatten)]
        #[allow(missing_docs, reason = "it would be the command's help")]
        holder: Holder,
        /// Host names and IP addresses that clients use for the instance, besides NAME and loopback
        #[arg(long, value_name = "HOST[,…]", value_delimiter = ',', value_parser = host)]
        address: Vec<String>,
    },
    /// Create a quorate-admin certificate that allows all commands
    Operator(Holder),
    /// Create a quorate-admin certificate that allows only read-only commands
    Viewer(Holder),
    /// Create a certificate that authenticates a SQL client as role NAME, without a password
    Client(Holder),
    /// Check a certificate directory and show its subject, key fingerprint and expiry date
    Show {
        /// Directory with ca.crt, tls.crt and tls.key
        directory: PathBuf,
    },
}

// No doc comment: clap would use it as the help of the commands.
#[allow(missing_docs, reason = "see above")]
#[derive(Debug, Args)]
pub struct Holder {
    /// Name of the certificate's holder
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Directory of the certificate authority
    #[arg(long, value_name = "DIRECTORY")]
    authority: PathBuf,
    /// Output directory for ca.crt, tls.crt and tls.key. Existing files are overwritten
    #[arg(long, value_name = "DIRECTORY")]
    out: PathBuf,
    /// Validity period in days
    #[arg(long, default_value_t = 825, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

pub(crate) fn host(text: &str) -> Result<String, String> {
    let is_name = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte));
    if is_name || text.parse::<std::net::IpAddr>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err("expected a host name or an IP address, without a port".to_owned())
    }
}

/// Runs a subcommand, and returns the text to print.
pub fn run(command: Certificate) -> anyhow::Result<String> {
    let (kind, holder, addresses) = match command {
        Certificate::Authority { directory, renew, retire } => {
            let next = match (renew, retire) {
                (true, _) => authority::renew(&directory).map(
                    |()| "copy its ca.crt to all instances, operators and clients, then create new certificates",
                )?,
                (_, true) => {
                    authority::retire(&directory).map(|()| "copy its ca.crt to all instances, operators and clients")?
                }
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
    let ends = chrono::DateTime::from_timestamp(credentials.expires_at(), 0).unwrap_or_default();
    Ok(format!("{}: {subject}, key {}, valid until {}", directory.display(), subject.key, ends.date_naive()))
}
