//! Password authentication for operators. It uses the startup exchange of a session, but creates no session.

use std::net::SocketAddr;

use bytes::BytesMut;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::session::TransactionStatus;
use quorate_tls::{Accepted, Kind, Stream};
use tokio::io::AsyncWriteExt as _;

use crate::login_audit::LoginAttempt;
use crate::login_rules::Method;
use crate::startup::{self, Client, StartupError, StartupRequest};
use crate::{Gateway, message, reply};

/// The role whose members have read-only access to the grid's administration.
const VIEWERS: &str = "quorate_viewer";

/// An authenticated operator.
#[derive(Debug)]
pub struct Operator {
    /// The role.
    pub role: String,
    /// The version of the roles against which it was authenticated.
    pub version: u64,
    /// The access level. A superuser counts as an operator, because it could make itself one anyway.
    pub kind: Kind,
}

impl Gateway {
    /// Authenticates a caller by password. Returns `None` if it was refused, after sending it the error.
    pub async fn identify_operator(
        &self,
        accepted: Accepted,
        address: SocketAddr,
    ) -> std::io::Result<Option<(Operator, Stream)>> {
        let Accepted { stream, end_point, .. } = accepted;
        let mut client =
            Client { stream, address, input: BytesMut::new(), certificate: None, end_point, refuse_at: None };
        match self.operator(&mut client).await {
            Ok(operator) => {
                let mut output = BytesMut::new();
                reply::authentication_ok(&mut output);
                reply::ready(TransactionStatus::Idle, &mut output);
                client.stream.write_all(&output).await?;
                client.stream.flush().await?;
                Ok(Some((operator, client.stream)))
            }
            Err(StartupError::Error(error)) => {
                self.refuse(client, &error).await;
                Ok(None)
            }
            Err(StartupError::Io(error)) => Err(error),
        }
    }

    /// Whether this is the password of a superuser or a member of the viewer role.
    pub async fn is_viewer(&self, user: &str, password: &str, from: std::net::IpAddr) -> bool {
        let Ok(roles) = self.databases.roles() else { return false };
        let has_password = crate::authentication::has_password(&roles, user, password).await;
        // A grid that is not secured has no password to guess.
        let respond_at = roles.seed.as_ref().and_then(|_| self.failures.respond_at(from, user, !has_password));
        let is_viewer = has_password
            && (roles.all.get(user).is_some_and(|role| role.superuser)
                || roles.memberships_of(user, false).contains(VIEWERS));
        // A browser sends its password with every request, so only refusals are recorded.
        if !is_viewer {
            let code =
                if has_password { SqlState::INVALID_AUTHORIZATION_SPECIFICATION } else { SqlState::INVALID_PASSWORD };
            let attempt = LoginAttempt { user, database: None, client: SocketAddr::new(from, 0) };
            self.audit_refusal(&attempt, &Error::new(code, "the console refused the login"));
        }
        // The wait comes last, because a client that disconnects ends it.
        if let Some(at) = respond_at {
            tokio::time::sleep_until(at).await;
        }
        is_viewer
    }

    async fn operator(&self, client: &mut Client) -> Result<Operator, StartupError> {
        let StartupRequest::Session(startup::Parameters { user, .. }) = startup::open(client, false).await? else {
            return Err(message::violation("expected a startup packet").into());
        };
        let attempt = LoginAttempt { user: &user, database: None, client: client.address };
        let operator = self.authenticate_operator(client, user.clone()).await;
        match &operator {
            Ok(_) => self.audit_login(&attempt, None, &format!("scram-sha-256:{user}")),
            Err(StartupError::Error(error)) => self.audit_refusal(&attempt, error),
            Err(StartupError::Io(_)) => {}
        }
        client.delay_refusal().await;
        operator
    }

    async fn authenticate_operator(&self, client: &mut Client, user: String) -> Result<Operator, StartupError> {
        let refused = |message: String, hint: &str| {
            Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(hint)
        };
        let roles = self.databases.roles().ok().filter(|roles| roles.seed.is_some());
        let roles = roles.ok_or_else(|| {
            refused(
                "password authentication is not enabled on this instance yet".to_owned(),
                "Use an operator certificate.",
            )
        })?;
        client.authenticate(&user, Method::Password, &roles, &self.config(), &self.failures).await?;
        if roles.all.get(&user).is_some_and(|role| role.superuser) {
            Ok(Operator { role: user, version: roles.version, kind: Kind::Operator })
        } else if roles.memberships_of(&user, false).contains(VIEWERS) {
            Ok(Operator { role: user, version: roles.version, kind: Kind::Viewer })
        } else {
            let hint = format!("The role must be a superuser or a member of {VIEWERS}.");
            Err(refused(format!("role \"{user}\" is not permitted to administer the grid"), &hint).into())
        }
    }
}
