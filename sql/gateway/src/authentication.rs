//! Client authentication. A secured grid requires a client certificate or SCRAM. Until the grid is secured, the user
//! name is trusted if the client is local or the configuration allows it. Login rules may select one method.
//!
//! A role that does not exist or has no password goes through the normal exchange, with a mock salt that is the same on
//! every instance.

use std::time::SystemTime;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::{Bytes, BytesMut};
use quorate_sql::catalog::Roles;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::parse::Verifier;
use quorate_sql::value::timestamp_from_system;
use quorate_tls::Kind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::login_delay::Failures;
use crate::login_rules::{Login, Method};
use crate::message::{self, violation};
use crate::scram::{self, Exchange};
use crate::startup::{Client, Parameters, StartupError};
use crate::{Config, reply};

/// The same parameters as in real verifiers.
const ITERATIONS: u32 = 4096;
const SALT_BYTES: usize = 16;

/// The result of a successful authentication.
pub(crate) struct Authenticated {
    /// The OID of the role.
    pub role: u32,
    /// The method and the identity, as `SYSTEM_USER` shows them. `None` if the client gave no proof.
    pub system_user: Option<String>,
    /// The role is a superuser.
    pub is_superuser: bool,
}

/// A verifier for a role without a password. It matches no password, and takes as long to check as a real one.
fn mock_verifier(seed: &[u8], user: &str) -> Verifier {
    let salt = scram::sign(seed, user.as_bytes())[..SALT_BYTES].to_vec();
    Verifier { iterations: ITERATIONS, salt, stored_key: rand::random(), server_key: rand::random() }
}

/// Whether a role may log in with this cleartext password. The caller must apply the delay.
pub(crate) async fn has_password(roles: &Roles, user: &str, password: &str) -> bool {
    let Some(seed) = &roles.seed else { return false };
    let (role, now) = (roles.all.get(user), timestamp_from_system(SystemTime::now()));
    let (verifier, password) = (role.and_then(|role| role.verifier.clone()), password.to_owned());
    let verifier = verifier.unwrap_or_else(|| mock_verifier(seed, user));
    let fits =
        quorate_platform::spawn_blocking(move || scram::matches_password(&verifier, &password)).await.unwrap_or(false);
    fits && role.is_some_and(|role| role.login && role.valid_until.is_none_or(|end| now < end))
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

    /// The method that the login rules select for a session. Fails with 28000 if they refuse it.
    pub(crate) fn method_for(&self, session: &Parameters, roles: &Roles, config: &Config) -> Result<Method, Error> {
        let Parameters { user, database, .. } = session;
        let login = Login { address: self.address.ip(), is_encrypted: self.is_encrypted(), database, user };
        config.login_rules.as_ref().map_or(Ok(Method::PasswordOrCertificate), |rules| rules.method_for(login, roles))
    }

    /// Waits out the delay of a wrong password. A timeout may end the wait, so the refusal must be recorded before.
    pub(crate) async fn delay_refusal(&mut self) {
        if let Some(at) = self.refuse_at.take() {
            tokio::time::sleep_until(at).await;
        }
    }

    /// Authenticates the client as `user`. Returns `None` if the client is trusted without authentication. After an
    /// error, [`Client::delay_refusal`] must precede the response.
    pub(crate) async fn authenticate(
        &mut self,
        user: &str,
        method: Method,
        roles: &Roles,
        config: &Config,
        failures: &Failures,
    ) -> Result<Option<Authenticated>, StartupError> {
        let Some(seed) = &roles.seed else {
            if !matches!(method, Method::Trust | Method::PasswordOrCertificate) {
                let message = "the login rules require authentication, which is not enabled in this grid yet";
                return Err(authentication_failed(message, "quorate-admin gridSecure").into());
            }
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
        let (needs_password, needs_certificate) = match method {
            Method::Trust => (false, false),
            Method::Password => (true, false),
            Method::Certificate => (false, true),
            Method::PasswordAndCertificate => (true, true),
            Method::PasswordOrCertificate => (!has_certificate, has_certificate),
        };
        if needs_certificate && !has_certificate {
            let message = format!("certificate authentication failed for user \"{user}\"");
            return Err(authentication_failed(message, "Present a certificate from quorate cert client ROLE.").into());
        }
        if needs_password {
            let made_up = mock_verifier(seed, user);
            let server_final = self.exchange(role.and_then(|role| role.verifier.as_ref()).unwrap_or(&made_up)).await?;
            let now = timestamp_from_system(SystemTime::now());
            let server_final =
                server_final.filter(|_| role.is_some_and(|role| role.valid_until.is_none_or(|end| now < end)));
            let respond_at = failures.respond_at(self.address.ip(), user, server_final.is_none());
            let Some(server_final) = server_final else {
                self.refuse_at = respond_at;
                // Do not log an unknown user name: it may be a password typed into the wrong field.
                tracing::info!(client = %self.address, role = ?role.map(|_| user), "wrong password");
                let message = format!("password authentication failed for user \"{user}\"");
                return Err(Error::new(SqlState::INVALID_PASSWORD, message).into());
            };
            if let Some(at) = respond_at {
                tokio::time::sleep_until(at).await;
            }
            self.send_challenge(reply::SASL_FINAL, server_final.as_bytes()).await?;
        }
        let role = role.filter(|role| role.login).ok_or_else(|| {
            authentication_failed(
                format!("role \"{user}\" is not permitted to log in"),
                "The role needs the LOGIN attribute.",
            )
        })?;
        let system_user = match needs_password {
            true => Some(format!("scram-sha-256:{user}")),
            false => needs_certificate.then(|| format!("cert:CN={user}")),
        };
        Ok(Some(Authenticated { role: role.oid, system_user, is_superuser: role.superuser }))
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
