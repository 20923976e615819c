//! The servers and parameters of a connection, from a URL and libpq's environment variables.
//!
//! Invariant: no error and no debug output shows a password.

use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::OsStringExt as _;
use std::str::FromStr;
use std::time::Duration;

use quorate_tls::postgres::SslMode;
use tokio_postgres::config::Host;

use super::Failure;
use crate::libpq;

/// How long one server may take to accept a connection, unless the URL has `connect_timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// One server to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// Name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The connection parameters from a URL.
#[derive(Clone, Debug)]
pub struct Target {
    /// The servers in the order of the URL; never empty.
    pub servers: Vec<Server>,
    /// The user.
    pub user: String,
    /// The database.
    pub database: String,
    /// The URL has a database name; otherwise `database` is a default.
    pub names_database: bool,
    /// `options` for the server (`-c name=value`).
    pub options: Option<String>,
    /// The `application_name` that is sent to the server.
    pub application_name: String,
    /// Limit for one attempt.
    pub connect_timeout: Duration,
    /// `sslmode` and `sslrootcert`.
    pub ssl_mode: SslMode,
    /// `channel_binding=require`.
    pub requires_binding: bool,
    /// From the URL, else from the variable `PGPASSWORD`.
    password: Option<Password>,
    /// Also answer requests for an MD5 or cleartext password, which only PostgreSQL servers make.
    pub allows_legacy_passwords: bool,
    /// Asks for a session that can also stream logical replication.
    pub is_replication: bool,
    /// The TLS parameters, as libpq's environment variables.
    tls_variables: Vec<(&'static str, String)>,
}

impl Target {
    pub(super) fn password(&self) -> Result<&[u8], Failure> {
        let missing = || Failure::Refused("the server asks for a password: set the variable PGPASSWORD".to_owned());
        Ok(&self.password.as_ref().ok_or_else(missing)?.0)
    }

    /// Replaces the password.
    pub fn set_password(&mut self, password: Vec<u8>) {
        self.password = Some(Password(password));
    }

    /// Drops the URL's password, which was meant for another user or server.
    pub(crate) fn forget_password(&mut self) {
        self.password = Password::from_environment();
    }

    /// The environment in which a libpq program makes the same connection to `server`. It includes the password.
    pub fn libpq_environment(&self, server: &Server) -> Vec<(&'static str, OsString)> {
        let mut variables = vec![
            ("PGHOST", server.host.clone()),
            ("PGPORT", server.port.to_string()),
            ("PGUSER", self.user.clone()),
            ("PGDATABASE", self.database.clone()),
            ("PGOPTIONS", self.options.clone().unwrap_or_default()),
            ("PGCHANNELBINDING", if self.requires_binding { "require" } else { "prefer" }.to_owned()),
        ];
        variables.extend(self.tls_variables.iter().cloned());
        let password = self.password.clone().map(|password| ("PGPASSWORD", OsString::from_vec(password.0)));
        variables.into_iter().map(|(name, value)| (name, value.into())).chain(password).collect()
    }
}

#[derive(Clone)]
struct Password(Vec<u8>);

impl Password {
    fn from_environment() -> Option<Password> {
        Some(Password(std::env::var("PGPASSWORD").ok()?.into_bytes()))
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// Removes a parameter that the library does not fully support from a URL. Falls back to libpq's environment variable.
fn take_parameter(url: &mut String, name: &str) -> Option<String> {
    take_written_parameter(url, name).or_else(|| {
        let query = url.split_once('?').filter(|(base, _)| base.starts_with("postgres")).map_or(&**url, |url| url.1);
        // A parameter that is written in another way is left to the library.
        std::env::var(format!("PG{}", name.replace('_', "").to_uppercase())).ok().filter(|_| !query.contains(name))
    })
}

/// Removes `name=value` from a URL, and returns the value.
pub(crate) fn take_written_parameter(url: &mut String, name: &str) -> Option<String> {
    let (base, query, between) = match url.split_once('?') {
        Some((base, query)) if base.starts_with("postgres") => (format!("{base}?"), query, "&"),
        _ => (String::new(), url.as_str(), " "),
    };
    let (own, others): (Vec<&str>, _) = query
        .split(between)
        .partition(|pair| pair.split_once('=').is_some_and(|(own, value)| own == name && !value.is_empty()));
    let (_, value) = own.last()?.split_once('=')?;
    let value = percent_encoding::percent_decode_str(value.trim_matches('\'')).decode_utf8_lossy().into_owned();
    *url = base + &others.join(between);
    Some(value)
}

impl FromStr for Target {
    type Err = Failure;

    fn from_str(url: &str) -> Result<Target, Failure> {
        let mut rest = url.to_owned();
        libpq::take_options(&mut rest)?;
        let [mode, authorities, certificate, key] =
            ["sslmode", "sslrootcert", "sslcert", "sslkey"].map(|name| take_parameter(&mut rest, name));
        if certificate.is_some() != key.is_some() {
            return Err(Failure::Usage("sslcert and sslkey must be given together".to_owned()));
        }
        let negotiation = take_parameter(&mut rest, "sslnegotiation");
        let binding = take_parameter(&mut rest, "channel_binding");
        // libpq's `allow` accepts a connection with or without TLS, as `prefer` does.
        let mode = mode.map(|mode| if mode == "allow" { "prefer".to_owned() } else { mode });
        let own = certificate.as_ref().map(AsRef::as_ref).zip(key.as_ref().map(AsRef::as_ref));
        // No error shows a password.
        let url = if url.contains('@') || url.contains("password") { "…" } else { url };
        let config: tokio_postgres::Config = rest.parse().map_err(|error| {
            let error = libpq::explain(&error);
            Failure::Usage(format!("\"{url}\" is not a database URL, postgres://HOST:PORT/DATABASE: {error}"))
        })?;
        let ports = config.get_ports();
        let mut servers = Vec::new();
        for (at, host) in config.get_hosts().iter().enumerate() {
            let port = match ports {
                [] => 5432,
                [one] => *one,
                many => many.get(at).copied().unwrap_or(5432),
            };
            match host {
                Host::Tcp(host) => servers.push(Server { host: host.clone(), port }),
                #[cfg(unix)]
                Host::Unix(path) => {
                    return Err(Failure::Usage(format!("Unix sockets are not supported: {}", path.display())));
                }
            }
        }
        if servers.is_empty() {
            return Err(Failure::Usage(format!("\"{url}\" names no host")));
        }
        let otherwise = match config.get_ssl_mode() {
            _ if authorities.as_deref() == Some(quorate_tls::postgres::SYSTEM_ROOTS) => "verify-full",
            tokio_postgres::config::SslMode::Disable => "disable",
            tokio_postgres::config::SslMode::Prefer => "prefer",
            _ => "require",
        };
        let tls_variables = [
            ("PGSSLMODE", Some(mode.as_deref().unwrap_or(otherwise))),
            ("PGSSLROOTCERT", authorities.as_deref()),
            ("PGSSLCERT", certificate.as_deref()),
            ("PGSSLKEY", key.as_deref()),
            ("PGSSLNEGOTIATION", negotiation.as_deref()),
        ];
        Ok(Target {
            tls_variables: tls_variables.iter().filter_map(|(name, value)| Some((*name, (*value)?.into()))).collect(),
            allows_legacy_passwords: false,
            is_replication: false,
            names_database: config.get_dbname().is_some(),
            servers,
            user: config.get_user().map(str::to_string).unwrap_or_else(default_user),
            database: config.get_dbname().unwrap_or("demo").to_string(),
            options: config.get_options().map(str::to_string),
            application_name: config.get_application_name().unwrap_or("quorate sql").to_string(),
            connect_timeout: config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT),
            ssl_mode: SslMode::new(mode.as_deref().unwrap_or(otherwise), authorities.as_ref().map(AsRef::as_ref), own)
                .and_then(|mode| mode.with_negotiation(negotiation.as_deref().unwrap_or("postgres")))
                .map_err(Failure::Usage)?,
            requires_binding: binding.as_deref() == Some("require")
                || config.get_channel_binding() == tokio_postgres::config::ChannelBinding::Require,
            password: config
                .get_password()
                .map(|password| Password(password.into()))
                .or_else(Password::from_environment),
        })
    }
}

fn default_user() -> String {
    ["PGUSER", "USER"]
        .into_iter()
        .flat_map(std::env::var)
        .find(|user| !user.is_empty())
        .unwrap_or_else(|| "quorate".to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_with_several_hosts_gives_servers_in_order() {
        let target: Target = "postgres://ann@h1:5001,h2:5002/bank".parse().expect("a URL");
        assert_eq!(target.servers.iter().map(Server::to_string).collect::<Vec<_>>(), ["h1:5001", "h2:5002"]);
        assert_eq!((target.user.as_str(), target.database.as_str()), ("ann", "bank"));
        assert!("postgres://h1/bank?sslmode=allow".parse::<Target>().is_ok());
        assert!(matches!("postgres://".parse::<Target>(), Err(Failure::Usage(_))));
        assert!(matches!("nonsense".parse::<Target>(), Err(Failure::Usage(_))));
    }
}
