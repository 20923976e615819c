//! Authentication to a grid with TLS: by a certificate, or by the password of a role.
//!
//! A password is verified by SCRAM, as in a SQL session, before gRPC begins on the same connection. The password itself
//! is never sent.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_platform::Socket;
use quorate_tls::{Credentials, Protocol, Stream, TrustRoots};
use tokio::io::AsyncWriteExt as _;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Config, NoTls};

/// The credentials of this tool.
#[derive(Clone, Debug)]
pub enum ClientAuth {
    /// The certificate of an operator or a viewer.
    Certificate(Arc<Credentials>),
    /// The trusted authorities and the role's name.
    Password(TrustRoots, String),
}

/// The startup parameters for a connection whose TLS is already established. The password comes from `PGPASSWORD`.
pub(crate) fn session_config(user: &str) -> Config {
    let mut config = Config::new();
    config.user(user).application_name("quorate-admin").ssl_mode(SslMode::Disable);
    if let Ok(password) = std::env::var("PGPASSWORD") {
        config.password(password);
    }
    config
}

impl ClientAuth {
    /// The certificate of a directory; if it has only the authority's, the password of `user`.
    ///
    /// # Errors
    /// For files that cannot be used.
    pub fn open(directory: &Path, user: &str) -> Result<ClientAuth, quorate_tls::Error> {
        if Credentials::exist_in(directory) {
            Credentials::open(directory).map(ClientAuth::Certificate)
        } else {
            TrustRoots::open(directory).map(|trust| ClientAuth::Password(trust, user.to_owned()))
        }
    }

    /// A warning if the certificate expires within 30 days.
    pub(crate) fn expiry_warning(&self) -> Option<String> {
        let ClientAuth::Certificate(credentials) = self else { return None };
        let expiry = chrono::DateTime::from_timestamp(credentials.expires_at(), 0)?;
        (std::time::SystemTime::from(expiry - chrono::Days::new(30)) < std::time::SystemTime::now()).then(|| {
            format!("Warning: Your certificate expires on {}. Create a new one with quorate cert", expiry.date_naive())
        })
    }

    /// The handshake with an instance.
    pub(crate) async fn encrypt(&self, socket: Socket, protocol: Protocol) -> io::Result<Stream> {
        match self {
            ClientAuth::Certificate(credentials) => credentials.connect(socket, protocol).await,
            ClientAuth::Password(trust, _) => trust.connect(socket, protocol).await,
        }
    }

    /// A connection to `HOST:PORT` on which gRPC is next.
    pub(crate) async fn dial(self, address: String) -> io::Result<Stream> {
        let socket = Socket::connect(address).await?;
        let ClientAuth::Password(_, user) = &self else { return self.encrypt(socket, Protocol::Admin).await };
        let mut stream = self.encrypt(socket, Protocol::AdminByPassword).await?;
        let proved = session_config(user).connect_raw(&mut stream, NoTls).await.map(drop);
        let denied = |text: String| io::Error::new(io::ErrorKind::PermissionDenied, text);
        proved.map_err(|error| match error.as_db_error() {
            Some(refusal) => denied(format!("{}. {}", refusal.message(), refusal.hint().unwrap_or_default())),
            None if std::env::var_os("PGPASSWORD").is_none() => {
                denied("no credentials: the certificate directory has no tls.crt, and PGPASSWORD is not set".to_owned())
            }
            None => io::Error::other(error),
        })?;
        // The instance waits for this byte, because the driver would have consumed any data that followed the exchange.
        stream.write_u8(0).await?;
        Ok(stream)
    }
}
