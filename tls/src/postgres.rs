//! TLS as a client of SQL begins it, with the meaning that libpq gives to `sslmode` and `sslrootcert`.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::verifiers::Servers;
use crate::{Protocol, Stream, files, subject};

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// Asks a server for TLS; whether the handshake may follow.
pub async fn ask_for_tls(socket: &mut TcpStream) -> io::Result<bool> {
    socket.write_all(&SSL_REQUEST).await?;
    match socket.read_u8().await? {
        b'S' => Ok(true),
        b'N' => Ok(false),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the server does not answer the request for TLS")),
    }
}

/// What a client wants of its connections.
#[derive(Clone, Debug)]
pub struct SslMode {
    /// `None` for `disable`.
    config: Option<Arc<ClientConfig>>,
    is_required: bool,
}

impl SslMode {
    /// By `sslmode`, `sslrootcert`, and `sslcert` with `sslkey`.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn new(mode: &str, authorities: Option<&Path>, own: Option<(&Path, &Path)>) -> Result<SslMode, String> {
        let roots = || {
            let path = authorities.ok_or_else(|| format!("sslmode={mode} needs sslrootcert=FILE"))?;
            let roots = files::certificates(path).and_then(|all| files::roots(path, all));
            roots.map(Arc::new).map_err(|error| error.to_string())
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        let taking = |servers| builder.clone().dangerous().with_custom_certificate_verifier(Arc::new(servers));
        let builder = match (mode, authorities) {
            ("disable", _) => return Ok(SslMode { config: None, is_required: false }),
            ("verify-full", _) => builder.clone().with_root_certificates(roots()?),
            ("verify-ca", _) | ("require", Some(_)) => taking(Servers::Signed(roots()?)),
            ("prefer" | "require", _) => taking(Servers::Any),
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
        Ok(SslMode { config: Some(Arc::new(config)), is_required: mode != "prefer" })
    }

    /// A connection on which the startup message is next, and its channel binding `tls-server-end-point` if it has one.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<(Stream, Option<Vec<u8>>)> {
        let mut socket = TcpStream::connect((host, port)).await?;
        socket.set_nodelay(true)?;
        let Some(config) = &self.config else { return Ok((socket.into(), None)) };
        if !ask_for_tls(&mut socket).await? {
            return if self.is_required {
                Err(io::Error::other("the server does not support TLS"))
            } else {
                Ok((socket.into(), None))
            };
        }
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(config.clone()).connect(name, socket).await?;
        let end_point = stream.get_ref().1.peer_certificates().and_then(|chain| subject::end_point(chain.first()?));
        Ok((Stream::tls(stream), end_point))
    }
}
