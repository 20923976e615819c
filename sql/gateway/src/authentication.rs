//! Client authentication. A secured grid requires a client certificate or SCRAM. Until the grid is secured, the user
//! name is trusted if the client is local or the configuration allows it.
//!
//! A role that does not exist or has no password goes through the normal exchange, with a mock salt that is the same on
//! every instance.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_sql::catalog::Roles;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::parse::Verifier;
use quorate_sql::value::timestamp_from_system;
use quorate_tls::Kind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;

use crate::message::{self, violation};
use crate::scram::{self, Exchange};
use crate::startup::{Client, StartupError};
use crate::{Config, reply};

/// The delay that a wrong password adds to later attempts for the same role from the same address, and its upper limit.
const PENALTY: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Expired entries are removed when there are more than this many.
const TRACKED_FAILURES_MAX: usize = 1000;
/// The same parameters as in real verifiers.
const ITERATIONS: u32 = 4096;
const SALT_BYTES: usize = 16;

/// The result of a successful authentication.
pub(crate) struct Authenticated {
    /// The OID of the role.
    pub role: u32,
    /// The method and the identity, as `SYSTEM_USER` shows them.
    pub system_user: String,
}

/// The earliest time of the next response, by address and role. A correct password is delayed too, because a fast
/// response would reveal it.
#[derive(Default)]
pub(crate) struct Failures(Mutex<HashMap<(IpAddr, String), Instant>>);

impl Failures {
    fn respond_at(&self, address: IpAddr, user: &str, has_failed: bool) -> Option<Instant> {
        let (mut all, now, key) = (self.0.lock(), Instant::now(), (address, user.to_owned()));
        let free = all.get(&key).copied().filter(|free| *free > now);
        if !has_failed {
            return free;
        }
        if all.len() > TRACKED_FAILURES_MAX {
            all.retain(|_, free| *free > now);
        }
        let at = (free.unwrap_or(now) + PENALTY).min(now + WAIT_MAX);
        all.insert(key, at);
        Some(at)
    }
}

/// A verifier for a role without a password. It matches no password, and takes as long to check as a real one.
fn mock_verifier(seed: &[u8], user: &str) -> Verifier {
    let salt = scram::sign(seed, user.as_bytes())[..SALT_BYTES].to_vec();
    Verifier { iterations: ITERATIONS, salt, stored_key: rand::random(), server_key: rand::random() }
}

/// Whether a role may log in with this cleartext password.
pub(crate) async fn has_password(roles: &Roles, user: &str, password: &str, from: IpAddr, failures: &Failures) -> bool {
    let Some(seed) = &roles.seed else { return false };
    let (role, now) = (roles.all.get(user), timestamp_from_system(SystemTime::now()));
    let (verifier, password) = (role.and_then(|role| role.verifier.clone()), password.to_owned());
    let verifier = verifier.unwrap_or_else(|| mock_verifier(seed, user));
    let fits =
        quorate_platform::spawn_blocking(move || scram::matches_password(&verifier, &password)).await.unwrap_or(false);
    let is_in = fits && role.is_some_and(|role| role.login && role.valid_until.is_none_or(|end| now < end));
    if let Some(at) = failures.respond_at(from, user, !is_in) {
        tokio::time::sleep_until(at).await;
    }
    is_in
}

fn authentication_failed(message: impl Into<String>, hint: &str) -> Error {
    Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(hint)
}

impl Client {
    /// Fails with 28000 if the connection requires TLS and does not use it.
    pub(crate) fn require_tls(&self, config: &Config) -> Result<(), Error> {
        if self.is_encrypted() || self.is_local() || config.without_tls {
            return Ok(());
        }
        Err(authentication_failed("connections from other machines require TLS", "Connect with sslmode=verify-full."))
    }

    /// Authenticates the client as `user`. Returns `None` if the client is trusted without authentication.
    pub(crate) async fn authenticate(
        &mut self,
        user: &str,
        roles: &Roles,
        config: &Config,
        failures: &Failures,
    ) -> Result<Option<Authenticated>, StartupError> {
        let Some(seed) = &roles.seed else {
            if self.is_local() || config.without_passwords {
                return Ok(None);
            }
            let message =
                "password authentication is not enabled in this grid yet, so only local connections are accepted";
            return Err(authentication_failed(message, "quorate-admin gridSecure").into());
        };
        let role = roles.all.get(user);
        // Revocation is checked only now, because the revoked keys become known together with the roles.
        let certificate =
            self.certificate.as_ref().filter(|shown| config.credentials.iter().all(|own| !own.is_revoked(&shown.key)));
        let has_certificate = certificate.is_some_and(|shown| shown.kind == Some(Kind::Client) && shown.name == user);
        if !has_certificate {
            let made_up = mock_verifier(seed, user);
            let server_final = self.exchange(role.and_then(|role| role.verifier.as_ref()).unwrap_or(&made_up)).await?;
            let now = timestamp_from_system(SystemTime::now());
            let server_final =
                server_final.filter(|_| role.is_some_and(|role| role.valid_until.is_none_or(|end| now < end)));
            if let Some(at) = failures.respond_at(self.address.ip(), user, server_final.is_none()) {
                tokio::time::sleep_until(at).await;
            }
            let Some(server_final) = server_final else {
                // Do not log an unknown user name: it may be a password typed into the wrong field.
                tracing::info!(client = %self.address, role = ?role.map(|_| user), "wrong password");
                let message = format!("password authentication failed for user \"{user}\"");
                return Err(Error::new(SqlState::INVALID_PASSWORD, message).into());
            };
            self.send_challenge(reply::SASL_FINAL, server_final.as_bytes()).await?;
        }
        let role = role.filter(|role| role.login).ok_or_else(|| {
            authentication_failed(
                format!("role \"{user}\" is not permitted to log in"),
                "The role needs the LOGIN attribute.",
            )
        })?;
        let system_user = if has_certificate { format!("cert:CN={user}") } else { format!("scram-sha-256:{user}") };
        Ok(Some(Authenticated { role: role.oid, system_user }))
    }

    async fn exchange(&mut self, verifier: &Verifier) -> Result<Option<String>, StartupError> {
        let offer = self.end_point.iter().map(|_| scram::BOUND).chain([scram::PLAIN, ""]);
        self.send_challenge(reply::SASL, offer.flat_map(|mechanism| [mechanism, "\0"]).collect::<String>().as_bytes())
            .await?;
        // The mechanism name, a zero byte, the length of the data, and the data.
        let first = self.read_response().await?;
        let end = first.iter().position(|byte| *byte == 0).unwrap_or(first.len());
        let first = (text(&first[..end])?, text(first.get(end + 5..).unwrap_or_default())?);
        let nonce = BASE64_STANDARD.encode(rand::random::<[u8; 18]>());
        let exchange = Exchange::begin(verifier, first, self.end_point.as_deref(), &nonce)?;
        self.send_challenge(reply::SASL_CONTINUE, exchange.server_first.as_bytes()).await?;
        Ok(exchange.finish(text(&self.read_response().await?)?)?)
    }

    async fn send_challenge(&mut self, step: i32, data: &[u8]) -> std::io::Result<()> {
        let mut output = BytesMut::new();
        reply::authentication(step, data, &mut output);
        self.stream.write_all(&output).await?;
        self.stream.flush().await
    }

    async fn read_response(&mut self) -> Result<Bytes, StartupError> {
        loop {
            // Check the type before buffer space is reserved for the message.
            if self.input.first().is_some_and(|kind| *kind != b'p') {
                return Err(violation("expected SASL response").into());
            }
            if let Some(frame) = message::next_frame(&mut self.input, 0)? {
                return Ok(frame.body);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                // psql disconnects here before it prompts for the password.
                return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}

fn text(bytes: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(bytes).map_err(|_| violation("malformed SCRAM message"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failed_logins_delay_only_the_same_role_and_address() {
        let (failures, here, there) = (Failures::default(), IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let waits =
            |address, user, has_failed| failures.respond_at(address, user, has_failed).map(|at| at - Instant::now());
        assert_eq!([waits(here, "ann", true), waits(here, "ann", true)], [Some(PENALTY), Some(2 * PENALTY)]);
        assert_eq!(
            [waits(here, "ann", false), waits(here, "bob", false), waits(there, "ann", false)],
            [Some(2 * PENALTY), None, None]
        );
        assert_eq!((0..100).filter_map(|_| waits(here, "ann", true)).max(), Some(WAIT_MAX));
    }
}
