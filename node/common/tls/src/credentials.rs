//! A directory with a certificate, its key and the trusted authorities, and the handshakes that are made with them.
//!
//! The files are reloaded on use, at most once a second, so they can be replaced while the process runs. Inconsistent
//! files, as in the middle of a replacement, are ignored, and the last good state is kept. Established connections are
//! not verified again, but a server can wait for the revocation of their keys.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_platform::Socket;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{Resumption, WantsClientCert};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier as _;
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};
use tokio::sync::watch;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::files::{self, AUTHORITIES, CERTIFICATE, KEY};
use crate::subject::end_point;
use crate::verifiers::{ClientVerifier, ServerVerifier, crypto_provider};
use crate::{Error, Kind, Stream, Subject, validity};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The application protocol of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The protocol between instances.
    Peer,
    /// gRPC, with operators.
    Admin,
    /// gRPC, after password authentication as in a SQL session.
    AdminByPassword,
    /// PostgreSQL's wire protocol.
    Sql,
}

impl Protocol {
    const ALL: [Protocol; 4] = [Protocol::Peer, Protocol::Admin, Protocol::AdminByPassword, Protocol::Sql];

    /// Its ALPN name.
    pub(crate) fn name(self) -> Vec<u8> {
        match self {
            Protocol::Peer => b"quorate-peer".to_vec(),
            Protocol::Admin => b"h2".to_vec(),
            Protocol::AdminByPassword => b"quorate-password".to_vec(),
            Protocol::Sql => b"postgresql".to_vec(),
        }
    }
}

/// A connection whose handshake is done.
#[derive(Debug)]
pub struct Accepted {
    /// The connection.
    pub stream: Stream,
    /// The protocol that the caller requested, if any.
    pub protocol: Option<Protocol>,
    /// The caller, if it presented a certificate.
    pub caller: Option<Subject>,
    /// The channel binding `tls-server-end-point`, if the certificate has one.
    pub end_point: Option<Vec<u8>>,
}

#[derive(PartialEq)]
struct Files {
    authorities: Vec<CertificateDer<'static>>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Files {
    fn read(directory: &Path) -> Result<Files, Error> {
        Ok(Files {
            authorities: files::certificates(&directory.join(AUTHORITIES))?,
            chain: files::certificates(&directory.join(CERTIFICATE))?,
            key: files::key(&directory.join(KEY))?,
        })
    }

    fn server(&self, roots: &Arc<RootCertStore>, protocols: &[Protocol]) -> Result<TlsAcceptor, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::new(ClientVerifier::new(roots.clone())?))
            .with_single_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.name()).collect();
        // A resumed session would bypass certificate verification.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Ok(Arc::new(config).into())
    }

    /// Requests no client certificate, because a browser would prompt its user for one.
    fn server_without_client_auth(&self) -> Result<TlsAcceptor, rustls::Error> {
        let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(self.chain.clone(), self.key.clone_key())?;
        Ok(Arc::new(config).into())
    }

    fn client(&self, roots: &Arc<RootCertStore>) -> Result<ClientConfig, rustls::Error> {
        instance_client_builder(roots.clone())?.with_client_auth_cert(self.chain.clone(), self.key.clone_key())
    }
}

fn instance_client_builder(
    roots: Arc<RootCertStore>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let builder =
        ClientConfig::builder_with_provider(Arc::new(crypto_provider())).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(ServerVerifier::Instances(roots))))
}

async fn connect(mut config: ClientConfig, socket: Socket, protocol: Protocol) -> io::Result<TlsStream<Socket>> {
    (config.alpn_protocols, config.resumption) = (vec![protocol.name()], Resumption::disabled());
    let name = ServerName::from(socket.peer_addr()?.ip());
    TlsConnector::from(Arc::new(config)).connect(name, socket).await
}

/// The trusted authorities alone, for a caller without a certificate.
#[derive(Clone, Debug)]
pub struct TrustRoots(Arc<ClientConfig>);

impl TrustRoots {
    /// Reads `ca.crt` of a directory.
    pub fn open(directory: &Path) -> Result<TrustRoots, Error> {
        let path = directory.join(AUTHORITIES);
        let roots = Arc::new(files::roots(&path, files::certificates(&path)?)?);
        Ok(TrustRoots(Arc::new(instance_client_builder(roots).map_err(Error::at_path(path))?.with_no_client_auth())))
    }

    /// The handshake with an instance.
    pub async fn connect(&self, socket: Socket, protocol: Protocol) -> io::Result<Stream> {
        connect((*self.0).clone(), socket, protocol).await.map(Stream::tls)
    }
}

struct LoadedCredentials {
    files: Files,
    subject: Subject,
    /// When the certificate expires, or the last of the authorities if that is earlier.
    expires_at: i64,
    end_point: Option<Vec<u8>>,
    for_members: TlsAcceptor,
    for_sql: TlsAcceptor,
    for_browsers: TlsAcceptor,
    client: ClientConfig,
}

fn explain(error: &rustls::Error) -> String {
    use CertificateError::{BadSignature, Other, UnknownIssuer, UnsupportedSignatureAlgorithmContext};

    match error {
        rustls::Error::InconsistentKeys(_) => format!("it does not match {KEY}"),
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            format!("it is not signed by any authority in {AUTHORITIES}")
        }
        rustls::Error::InvalidCertificate(UnsupportedSignatureAlgorithmContext { .. }) => {
            "it must be signed with RSA, Ed25519, or P-256 or P-384 with SHA-256 or SHA-384".to_owned()
        }
        rustls::Error::InvalidCertificate(Other(why)) => {
            format!("it must be an X.509 v3 certificate, and not a CA certificate: {why}")
        }
        other => other.to_string(),
    }
}

impl LoadedCredentials {
    fn new(directory: &Path, files: Files) -> Result<LoadedCredentials, Error> {
        let path = directory.join(CERTIFICATE);
        let roots = Arc::new(files::roots(&directory.join(AUTHORITIES), files.authorities.clone())?);
        let subject = Subject::of(&files.chain[0]).filter(|subject| subject.kind.is_some() && !subject.name.is_empty());
        let nameless = "its subject needs a CN and exactly one of these as OU: instance, operator, viewer, client";
        let subject = subject.ok_or(nameless).map_err(Error::at_path(&path))?;
        let holder = format!("{subject}, key {},", subject.key);
        let invalid = |error| {
            Error::at_path(&path)(match validity::describe(&error) {
                Some(problem) => format!(
                    "the certificate of {holder} {problem}. Check this machine's clock, or create a new one with \
                     quorate cert"
                ),
                None => explain(&error),
            })
        };
        let callers = ClientVerifier::new(roots.clone()).map_err(invalid)?;
        callers.verify_client_cert(&files.chain[0], &files.chain[1..], UnixTime::now()).map_err(invalid)?;
        if subject.kind == Some(Kind::Instance) {
            let (servers, any_name) = (ServerVerifier::Instances(roots.clone()), ServerName::from(Ipv4Addr::LOCALHOST));
            servers
                .verify_server_cert(&files.chain[0], &files.chain[1..], &any_name, &[], UnixTime::now())
                .map_err(invalid)?;
        }
        let authorities = files.authorities.iter().filter_map(|authority| Some(Subject::of(authority)?.not_after));
        Ok(LoadedCredentials {
            expires_at: authorities.max().map_or(subject.not_after, |last| last.min(subject.not_after)),
            subject,
            end_point: end_point(&files.chain[0]),
            for_members: files
                .server(&roots, &[Protocol::Peer, Protocol::Admin, Protocol::AdminByPassword])
                .map_err(invalid)?,
            for_sql: files.server(&roots, &[Protocol::Sql]).map_err(invalid)?,
            for_browsers: files.server_without_client_auth().map_err(invalid)?,
            client: files.client(&roots).map_err(invalid)?,
            files,
        })
    }
}

struct State {
    loaded: Arc<LoadedCredentials>,
    checked_at: Instant,
    /// The error of the last reload.
    reload_error: Option<String>,
}

/// A certificate directory that is reloaded when it changes. See the module comment.
pub struct Credentials {
    directory: PathBuf,
    /// Fixed when the directory is first loaded.
    kind: Option<Kind>,
    state: Mutex<State>,
    /// The fingerprints of revoked keys.
    revoked: watch::Sender<BTreeSet<String>>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Reads `ca.crt`, `tls.crt` and `tls.key` of a directory.
    ///
    /// # Errors
    /// If one is missing, or they do not belong together.
    pub fn open(directory: &Path) -> Result<Arc<Credentials>, Error> {
        let loaded = Arc::new(LoadedCredentials::new(directory, Files::read(directory)?)?);
        let (kind, state) = (loaded.subject.kind, State { loaded, checked_at: Instant::now(), reload_error: None });
        Ok(Arc::new(Credentials {
            directory: directory.to_owned(),
            kind,
            state: Mutex::new(state),
            revoked: watch::Sender::default(),
        }))
    }

    /// Whether a directory has a certificate of its own.
    pub fn exist_in(directory: &Path) -> bool {
        !matches!(directory.join(CERTIFICATE).try_exists(), Ok(false))
    }

    /// Sets the fingerprints of the revoked keys.
    pub fn set_revoked(&self, keys: BTreeSet<String>) {
        self.revoked.send_if_modified(|known| std::mem::replace(known, keys) != *known);
    }

    /// Whether a key is revoked. Every server must check this when it accepts a caller.
    pub fn is_revoked(&self, key: &str) -> bool {
        self.revoked.borrow().contains(key)
    }

    /// Waits until a key is revoked.
    pub async fn await_revocation(&self, key: &str) {
        // Cannot fail, because `self` holds the sender.
        drop(self.revoked.subscribe().wait_for(|keys| keys.contains(key)).await);
    }

    fn current(&self) -> Arc<LoadedCredentials> {
        let mut state = self.state.lock();
        if state.checked_at.elapsed() >= RELOAD_INTERVAL {
            let reload_error = self.reload(&mut state).err().map(|error| error.to_string());
            if let Some(why) = reload_error.as_ref().filter(|_| reload_error != state.reload_error) {
                tracing::warn!(why, "the previous certificates stay in use");
            }
            (state.checked_at, state.reload_error) = (Instant::now(), reload_error);
        }
        state.loaded.clone()
    }

    fn reload(&self, state: &mut State) -> Result<(), Error> {
        let files = Files::read(&self.directory)?;
        if files != state.loaded.files {
            let loaded = LoadedCredentials::new(&self.directory, files)?;
            if self.is_revoked(&loaded.subject.key) {
                return Err(Error::at_path(self.directory.join(CERTIFICATE))("its key is revoked"));
            }
            if loaded.subject.kind != self.kind {
                return Err(Error::at_path(self.directory.join(CERTIFICATE))(format!(
                    "it is the wrong kind of certificate: it belongs to {}",
                    loaded.subject
                )));
            }
            tracing::info!(subject = %loaded.subject, authorities = loaded.files.authorities.len(), "new certificates are in use");
            state.loaded = Arc::new(loaded);
        }
        Ok(())
    }

    /// The subject of the own certificate.
    pub fn subject(&self) -> Subject {
        self.current().subject.clone()
    }

    /// Warnings for the operator: files that could not be loaded, and the progress of an authority's renewal.
    pub fn warnings(&self) -> Vec<String> {
        let loaded = self.current();
        let refused = self
            .state
            .lock()
            .reload_error
            .as_ref()
            .map(|why| format!("is still using its previous certificates, and would fail after a restart: {why}"));
        let (count, issuer) = (loaded.files.authorities.len(), &loaded.subject.issuer);
        let is_newest = Subject::of(&loaded.files.authorities[0]).is_some_and(|first| first.name == *issuer);
        let state = if is_newest { "is signed by the newest one" } else { "is not signed by the newest one yet" };
        refused
            .into_iter()
            .chain((count > 1).then(|| format!("trusts {count} authorities; its certificate {state}")))
            .collect()
    }

    /// When clients that check dates will reject these credentials, in seconds since 1970.
    pub fn expires_at(&self) -> i64 {
        self.current().expires_at
    }

    /// The handshake at the port for instances and operators. A caller need not present a certificate.
    pub async fn accept_member(&self, socket: Socket) -> io::Result<Accepted> {
        let loaded = self.current();
        accept(&loaded.for_members, &loaded, socket).await
    }

    /// The handshake with a SQL client, which may present a certificate.
    pub async fn accept_client(&self, socket: Socket) -> io::Result<Accepted> {
        let loaded = self.current();
        accept(&loaded.for_sql, &loaded, socket).await
    }

    /// The handshake at the port for HTTP.
    pub async fn accept_browser(&self, socket: Socket) -> io::Result<Stream> {
        let loaded = self.current();
        Ok(accept(&loaded.for_browsers, &loaded, socket).await?.stream)
    }

    /// The handshake with an instance. A rejection of this certificate may surface only at the first read.
    pub async fn connect(&self, socket: Socket, protocol: Protocol) -> io::Result<Stream> {
        let config = self.current().client.clone();
        let stream = connect(config, socket, protocol).await?;
        match stream.get_ref().1.peer_certificates().and_then(|chain| Subject::of(chain.first()?)) {
            Some(called) if !self.is_revoked(&called.key) => Ok(Stream::tls(stream)),
            _ => Err(io::Error::new(io::ErrorKind::PermissionDenied, "that instance's key is revoked")),
        }
    }

    /// Connects to an instance, `HOST:PORT`, for gRPC.
    pub async fn dial(self: Arc<Self>, address: String) -> io::Result<Stream> {
        self.connect(Socket::connect(address).await?, Protocol::Admin).await
    }
}

async fn accept(acceptor: &TlsAcceptor, loaded: &LoadedCredentials, socket: Socket) -> io::Result<Accepted> {
    let stream = acceptor.accept(socket).await?;
    let (_, handshake) = stream.get_ref();
    let named = |protocol: &Protocol| handshake.alpn_protocol() == Some(&protocol.name()[..]);
    Ok(Accepted {
        protocol: Protocol::ALL.into_iter().find(named),
        caller: handshake.peer_certificates().and_then(|chain| Subject::of(chain.first()?)),
        end_point: loaded.end_point.clone(),
        stream: Stream::tls(stream),
    })
}
