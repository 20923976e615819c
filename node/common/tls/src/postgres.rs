//! TLS negotiation for SQL clients, with libpq's meaning of `sslmode`, `sslrootcert` and `sslnegotiation`.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_platform::Socket;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::verifiers::{ServerVerifier, crypto_provider};
use crate::{Protocol, Stream, files, subject, validity};

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// The value of `sslrootcert` that selects the operating system's CAs.
pub const SYSTEM_ROOTS: &str = "system";

/// The operating system's CAs, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
fn system_roots() -> Result<RootCertStore, String> {
    let (found, mut roots) = (rustls_native_certs::load_native_certs(), RootCertStore::empty());
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(format!("sslrootcert=system found no CA{cause}: install ca-certificates, or set SSL_CERT_FILE"));
    }
    Ok(roots)
}

fn explain_handshake(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| validity::describe(inner.downcast_ref()?)) {
        Some(problem) => io::Error::new(error.kind(), format!("the server's certificate {problem}")),
        None => error,
    }
}

/// Sends an `SSLRequest`, and returns whether the server accepted it.
pub async fn ask_for_tls(socket: &mut TcpStream) -> io::Result<bool> {
    socket.write_all(&SSL_REQUEST).await?;
    match socket.read_u8().await? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the server does not answer the request for TLS")),
    }
}

/// A client's TLS settings.
#[derive(Clone, Debug)]
pub struct SslMode {
    /// `None` for `disable`.
    config: Option<Arc<ClientConfig>>,
    is_required: bool,
    /// The handshake begins without an `SSLRequest`.
    is_direct: bool,
}

impl SslMode {
    /// Creates the settings from `sslmode`, `sslrootcert`, and `sslcert` with `sslkey`.
    ///
    /// # Errors
    /// If they are invalid.
    pub fn new(mode: &str, authorities: Option<&Path>, own: Option<(&Path, &Path)>) -> Result<SslMode, String> {
        let uses_system = authorities == Some(Path::new(SYSTEM_ROOTS));
        if uses_system && mode != "verify-full" {
            // A public CA issues certificates for other names to anyone, so the name must be verified.
            return Err(format!("sslrootcert=system needs sslmode=verify-full, not {mode:?}"));
        }
        let roots = || {
            if uses_system {
                return system_roots().map(Arc::new);
            }
            let path = authorities.ok_or_else(|| format!("sslmode={mode} needs sslrootcert=FILE"))?;
            let roots = files::certificates(path).and_then(|all| files::roots(path, all));
            roots.map(Arc::new).map_err(|error| error.to_string())
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        let taking = |servers| builder.clone().dangerous().with_custom_certificate_verifier(Arc::new(servers));
        let builder = match (mode, authorities) {
            ("disable", _) => return Ok(SslMode { config: None, is_required: false, is_direct: false }),
            ("verify-full", _) => builder.clone().with_root_certificates(roots()?),
            ("verify-ca", _) | ("require", Some(_)) => taking(ServerVerifier::Signed(roots()?)),
            ("prefer" | "require", _) => taking(ServerVerifier::Any),
            _ => {
                return Err(format!(
                    "sslmode must be disable, prefer, require, verify-ca or verify-full, not {mode:?}"
                ));
            }
        };
        let own = own.map(|(certificate, key)| Ok((files::certificates(certificate)?, files::key(key)?))).transpose();
        let mut config = match own.map_err(|error: crate::Error| error.to_string())? {
            Some((chain, key)) => {
                builder.with_client_auth_cert(chain, key).map_err(|error| format!("sslcert and sslkey: {error}"))?
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![Protocol::Sql.name()];
        Ok(SslMode { config: Some(Arc::new(config)), is_required: mode != "prefer", is_direct: false })
    }

    /// Applies `sslnegotiation`.
    ///
    /// # Errors
    /// If the value is unknown, or is `direct` while the mode allows a connection without TLS.
    pub fn with_negotiation(self, negotiation: &str) -> Result<SslMode, String> {
        match negotiation {
            "postgres" => Ok(SslMode { is_direct: false, ..self }),
            "direct" if self.is_required => Ok(SslMode { is_direct: true, ..self }),
            "direct" => Err("sslnegotiation=direct needs sslmode=require, verify-ca or verify-full".to_owned()),
            _ => Err(format!("sslnegotiation must be postgres or direct, not {negotiation:?}")),
        }
    }

    /// A connection on which the startup message is next, and its channel binding `tls-server-end-point` if it has one.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<(Stream, Option<Vec<u8>>)> {
        let mut socket = TcpStream::connect((host, port)).await?;
        socket.set_nodelay(true)?;
        let Some(config) = &self.config else { return Ok((socket.into(), None)) };
        if !self.is_direct && !ask_for_tls(&mut socket).await? {
            return if self.is_required {
                Err(io::Error::other("the server does not support TLS"))
            } else {
                Ok((socket.into(), None))
            };
        }
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream =
            TlsConnector::from(config.clone()).connect(name, Socket::from(socket)).await.map_err(explain_handshake)?;
        if self.is_direct && stream.get_ref().1.alpn_protocol().is_none() {
            return Err(io::Error::other("the server accepted TLS, but did not select the protocol \"postgresql\""));
        }
        let end_point = stream.get_ref().1.peer_certificates().and_then(|chain| subject::end_point(chain.first()?));
        Ok((Stream::tls(stream), end_point))
    }
}
