//! A small certificate authority: a directory with its key, `ca.key`, and the certificates that are trusted, `ca.crt`.
//!
//! An authority's name is derived from its key, so issuing needs only the key. A renewal adds the new certificate to
//! `ca.crt` before it replaces the key, so an interruption only leaves an unused certificate.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use crate::files::{self, AUTHORITIES, CERTIFICATE, KEY};
use crate::{Error, Kind};

const AUTHORITY_KEY: &str = "ca.key";
const END_OF_CERTIFICATE: &str = "-----END CERTIFICATE-----";
const DAY: Duration = Duration::from_secs(86_400);
/// How long an authority is valid.
const AUTHORITY_DAYS: u32 = 7300;

/// A request for a certificate.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The holder's kind.
    pub kind: Kind,
    /// The holder's name.
    pub name: &'a str,
    /// The host names and IP addresses by which clients reach an instance.
    pub addresses: &'a [String],
    /// The start and end of its validity.
    pub validity: (SystemTime, SystemTime),
}

/// A validity period that ends in `days` days. It starts yesterday, to tolerate clocks that are behind.
pub fn for_days(days: u32) -> (SystemTime, SystemTime) {
    let now = SystemTime::now();
    (now - DAY, now + DAY * days)
}

fn parameters(
    name: &str,
    (begins, ends): (SystemTime, SystemTime),
    addresses: &[String],
) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(addresses)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    (parameters.not_before, parameters.not_after) = (begins.into(), ends.into());
    Ok(parameters)
}

fn parameters_of_authority(key: &KeyPair) -> Result<CertificateParams, rcgen::Error> {
    let hash = ring::digest::digest(&ring::digest::SHA256, key.public_key_raw());
    let name = format!("Quorate authority {}", hex::encode(&hash.as_ref()[..8]));
    let mut parameters = parameters(&name, for_days(AUTHORITY_DAYS), &[])?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(parameters)
}

fn make_directory(directory: &Path) -> Result<(), Error> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(Error::at_path(directory))
}

fn trusted(directory: &Path) -> Result<String, Error> {
    let path = directory.join(AUTHORITIES);
    std::fs::read_to_string(&path).map_err(Error::at_path(&path))
}

fn key_of(directory: &Path) -> Result<KeyPair, Error> {
    let path = directory.join(AUTHORITY_KEY);
    KeyPair::try_from(&files::key(&path)?).map_err(Error::at_path(&path))
}

fn add_authority(directory: &Path, earlier: &str) -> Result<(), Error> {
    let made = KeyPair::generate().and_then(|key| Ok((parameters_of_authority(&key)?.self_signed(&key)?, key)));
    let (certificate, key) = made.map_err(Error::at_path(directory))?;
    files::write(&directory.join(AUTHORITIES), &(certificate.pem() + earlier), 0o644)?;
    files::write(&directory.join(AUTHORITY_KEY), &key.serialize_pem(), 0o600)
}

/// Creates an authority.
///
/// # Errors
/// If the directory already has an authority's key or certificate.
pub fn create(directory: &Path) -> Result<(), Error> {
    make_directory(directory)?;
    if [AUTHORITY_KEY, AUTHORITIES].iter().any(|name| !matches!(directory.join(name).try_exists(), Ok(false))) {
        return Err(Error::at_path(directory)(
            "a certificate authority already exists here; use --renew to give it a new key",
        ));
    }
    add_authority(directory, "")
}

/// Gives an authority a new key. Certificates signed with the old one stay trusted until [`retire`].
pub fn renew(directory: &Path) -> Result<(), Error> {
    key_of(directory)?;
    add_authority(directory, &trusted(directory)?)
}

/// Leaves only the newest certificate in an authority's `ca.crt`.
pub fn retire(directory: &Path) -> Result<(), Error> {
    let (key, path) = (key_of(directory)?, directory.join(AUTHORITIES));
    let has_key =
        |certificate: &[u8]| certificate.windows(key.public_key_raw().len()).any(|part| part == key.public_key_raw());
    let place = files::certificates(&path)?.iter().position(|certificate| has_key(certificate));
    let all = trusted(directory)?;
    let own = place.and_then(|place| all.split_inclusive(END_OF_CERTIFICATE).nth(place));
    let own = own.ok_or("it has no certificate for ca.key").map_err(Error::at_path(&path))?;
    files::write(&path, &format!("{}\n", own.trim()), 0o644)
}

/// Writes a new key, its certificate, and the trusted authorities into `directory`, in place of any that are there.
pub fn issue(authority: &Path, request: &Request<'_>, directory: &Path) -> Result<(), Error> {
    let (signer, trusted) = (key_of(authority)?, trusted(authority)?);
    let make = || {
        let mut parameters = parameters(request.name, request.validity, request.addresses)?;
        parameters.distinguished_name.push(DnType::OrganizationalUnitName, request.kind.as_str());
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        parameters
            .extended_key_usages
            .extend((request.kind == Kind::Instance).then_some(ExtendedKeyUsagePurpose::ServerAuth));
        let key = KeyPair::generate()?;
        Ok::<_, rcgen::Error>((
            parameters.signed_by(&key, &Issuer::new(parameters_of_authority(&signer)?, &signer))?,
            key,
        ))
    };
    let (certificate, key) = make().map_err(Error::at_path(directory))?;
    make_directory(directory)?;
    files::write(&directory.join(AUTHORITIES), &trusted, 0o644)?;
    files::write(&directory.join(KEY), &key.serialize_pem(), 0o600)?;
    files::write(&directory.join(CERTIFICATE), &certificate.pem(), 0o644)
}
