//! Certificate verification.
//!
//! An instance's certificate is accepted regardless of its dates and addresses, because no clock may stop a grid, and
//! instances move. All others are verified as usual.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use crate::{Kind, Subject};

/// The cryptography of all TLS connections.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but AWS-LC would be a second library to build")]
pub(crate) fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    crypto_provider().signature_verification_algorithms
}

/// A time at which an instance's certificate and its whole chain were valid. `None` for other kinds of certificate.
fn time_of_instance(own: &CertificateDer<'_>, above: &[CertificateDer<'_>]) -> Option<UnixTime> {
    let instance = Subject::of(own).filter(|subject| subject.kind == Some(Kind::Instance))?;
    let begins = above.iter().filter_map(|certificate| Subject::of(certificate)).map(|subject| subject.not_before);
    Some(UnixTime::since_unix_epoch(Duration::from_secs(begins.fold(instance.not_before, i64::max).try_into().ok()?)))
}

/// All verifiers check possession of the key in the same way.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &algorithms())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

/// The servers that a client accepts when it does not verify the host name.
#[derive(Debug)]
pub(crate) enum ServerVerifier {
    /// An instance under one of these authorities.
    Instances(Arc<RootCertStore>),
    /// Any server under one of these authorities.
    Signed(Arc<RootCertStore>),
    /// Any server, as with `sslmode=require`.
    Any,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (roots, time) = match self {
            ServerVerifier::Instances(roots) => {
                (roots, time_of_instance(own, above).ok_or(CertificateError::InvalidPurpose)?)
            }
            ServerVerifier::Signed(roots) => (roots, now),
            ServerVerifier::Any => return Ok(ServerCertVerified::assertion()),
        };
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(own)?,
            roots,
            above,
            time,
            algorithms().all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

/// Verifies a caller's certificate, if it presents one.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
}

impl ClientVerifier {
    pub(crate) fn new(roots: Arc<RootCertStore>) -> Result<ClientVerifier, Error> {
        let webpki = WebPkiClientVerifier::builder_with_provider(roots, Arc::new(crypto_provider())).build();
        Ok(ClientVerifier { webpki: webpki.map_err(|error| Error::General(error.to_string()))? })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.webpki.verify_client_cert(own, above, time_of_instance(own, above).unwrap_or(now))
    }

    signatures!();
}
