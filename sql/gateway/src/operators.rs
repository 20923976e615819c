//! Operators who come with a password: they begin as a session does, and get none.

use std::net::SocketAddr;

use bytes::BytesMut;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::session::TransactionStatus;
use quorate_tls::{Accepted, Kind, Stream};
use tokio::io::AsyncWriteExt as _;

use crate::startup::{self, Client, StartupError, StartupRequest};
use crate::{Gateway, message, reply};

/// The role whose members may look at the grid.
const VIEWERS: &str = "quorate_viewer";

/// Who has proved a role.
#[derive(Debug)]
pub struct Operator {
    /// The role.
    pub role: String,
    /// The version of the roles by which it was judged.
    pub version: u64,
    /// What it counts as: a superuser as an operator, who could make itself one anyway.
    pub kind: Kind,
}

impl Gateway {
    /// Has a caller prove a role. `None` if it was refused, and told so.
    pub async fn identify_operator(
        &self,
        accepted: Accepted,
        address: SocketAddr,
    ) -> std::io::Result<Option<(Operator, Stream)>> {
        let Accepted { stream, end_point, .. } = accepted;
        let mut client = Client { stream, address, input: BytesMut::new(), certificate: None, end_point };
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

    /// Whether this is the password of a role that may look at the grid.
    pub async fn is_viewer(&self, user: &str, password: &str, from: std::net::IpAddr) -> bool {
        let Ok(roles) = self.databases.roles() else { return false };
        crate::authentication::has_password(&roles, user, password, from, &self.failures).await
            && (roles.all.get(user).is_some_and(|role| role.superuser)
                || roles.memberships_of(user, false).contains(VIEWERS))
    }

    async fn operator(&self, client: &mut Client) -> Result<Operator, StartupError> {
        let refused = |message: String, hint: &str| {
            Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(hint)
        };
        let StartupRequest::Session(startup::Parameters { user, .. }) = startup::open(client, false).await? else {
            return Err(message::violation("expected a startup packet").into());
        };
        let roles = self.databases.roles().ok().filter(|roles| roles.seed.is_some());
        let roles = roles.ok_or_else(|| {
            refused(
                "password authentication is not enabled on this instance yet".to_owned(),
                "Use an operator certificate.",
            )
        })?;
        client.authenticate(&user, &roles, &self.config, &self.failures).await?;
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
