//! The hashes, random bytes and bcrypt password hashes of `pgcrypto`.

mod armor;
mod cipher;
pub(in crate::functions) mod encryption;
mod packets;
mod pgp;

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::strings::{bytes, int, text};
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

const EXTERNAL_ROUTINE_INVOCATION_EXCEPTION: SqlState = SqlState::new("39000");
const RANDOM_BYTES_MAX: usize = 1024;

const BCRYPT_PREFIX: &str = "$2a$";
const BCRYPT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
const VALID_COSTS: RangeInclusive<u32> = 4..=31;
const DEFAULT_COST: u32 = 6;
/// One hash cannot be interrupted. At this cost it takes about a second, and each further step doubles that.
const COST_MAX: u32 = 14;

/// The beginnings of the names of the other hashes that OpenSSL gives to pgcrypto.
const OTHER_HASHES: [&str; 8] = ["blake2", "md4", "ripemd", "rmd160", "sha3", "sha512", "shake", "sm3"];

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message.into())
}

/// The error of pgcrypto for keys and data that do not fit.
fn failed(message: impl Into<String>) -> Error {
    Error::new(EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, message.into())
}

#[derive(Clone, Copy)]
pub(super) enum Algorithm {
    Md5,
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
}

impl Algorithm {
    fn named(name: &str) -> Result<Algorithm> {
        match &name.to_ascii_lowercase()[..] {
            "md5" => Ok(Algorithm::Md5),
            "sha1" | "sha-1" => Ok(Algorithm::Sha1),
            "sha224" | "sha-224" => Ok(Algorithm::Sha224),
            "sha256" | "sha-256" => Ok(Algorithm::Sha256),
            "sha384" | "sha-384" => Ok(Algorithm::Sha384),
            "sha512" | "sha-512" => Ok(Algorithm::Sha512),
            other if OTHER_HASHES.iter().any(|family| other.starts_with(family)) => Err(Error::unsupported(
                format_args!("the hash algorithm \"{name}\""),
                "Use md5, sha1, sha224, sha256, sha384 or sha512.",
            )),
            _ => Err(invalid(format!("Cannot use \"{name}\": No such hash algorithm"))),
        }
    }

    /// The hash of two byte strings, one after the other.
    pub fn hash(self, first: &[u8], second: &[u8]) -> Vec<u8> {
        fn by<D: md5::Digest>(first: &[u8], second: &[u8]) -> Vec<u8> {
            D::new().chain_update(first).chain_update(second).finalize().to_vec()
        }
        match self {
            Algorithm::Md5 => by::<md5::Md5>(first, second),
            Algorithm::Sha1 => {
                let mut state = ring::digest::Context::new(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY);
                state.update(first);
                state.update(second);
                state.finish().as_ref().to_vec()
            }
            Algorithm::Sha224 => by::<sha2::Sha224>(first, second),
            Algorithm::Sha256 => by::<sha2::Sha256>(first, second),
            Algorithm::Sha384 => by::<sha2::Sha384>(first, second),
            Algorithm::Sha512 => by::<sha2::Sha512>(first, second),
        }
    }

    /// RFC 2104. `ring` lacks it for MD5 and SHA-224.
    fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        let block_size = if matches!(self, Algorithm::Sha384 | Algorithm::Sha512) { 128 } else { 64 };
        let mut block = if key.len() > block_size { self.hash(key, &[]) } else { key.to_vec() };
        block.resize(block_size, 0);
        let padded = |pad: u8| block.iter().map(|byte| byte ^ pad).collect::<Vec<u8>>();
        self.hash(&padded(0x5c), &self.hash(&padded(0x36), data))
    }
}

fn text_or_bytes(value: &Value) -> Result<&[u8]> {
    value.as_str().map_or_else(|| bytes(value), |text| Ok(text.as_bytes()))
}

pub(super) fn digest(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::bytes(Algorithm::named(text(&a[1])?)?.hash(text_or_bytes(&a[0])?, &[])))
}

pub(super) fn hmac(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::bytes(Algorithm::named(text(&a[2])?)?.hmac(text_or_bytes(&a[1])?, text_or_bytes(&a[0])?)))
}

fn random_bytes(length: usize) -> Result<Vec<u8>> {
    let mut random = vec![0; length];
    SystemRandom::new().fill(&mut random).map_err(|_| Error::internal("could not generate a random number"))?;
    Ok(random)
}

pub(super) fn gen_random_bytes(_: Context<'_>, a: &[Value]) -> Result<Value> {
    match usize::try_from(int(&a[0])?) {
        Ok(length @ 1..=RANDOM_BYTES_MAX) => random_bytes(length).map(Value::bytes),
        _ => Err(Error::new(EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, "Length not in range")
            .with_hint(format!("The length must be between 1 and {RANDOM_BYTES_MAX}."))),
    }
}

fn require_affordable(cost: u32) -> Result<()> {
    if cost > COST_MAX {
        let message = format!("bcrypt cost {cost} exceeds the maximum of {COST_MAX}");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .with_hint("Use a lower cost, or compute the hash in the application."));
    }
    Ok(())
}

#[cold]
fn only_bcrypt() -> Error {
    Error::unsupported("a password hash other than bcrypt ($2a$)", "Make the salt with gen_salt('bf').")
}

pub(super) fn gen_salt(_: Context<'_>, a: &[Value]) -> Result<Value> {
    match &text(&a[0])?.to_ascii_lowercase()[..] {
        "bf" => {}
        "des" | "xdes" | "md5" => return Err(only_bcrypt()),
        _ => return Err(invalid("gen_salt: Unknown salt algorithm")),
    }
    let cost = match u32::try_from(a.get(1).map_or(Ok(0), int)?) {
        Ok(0) => DEFAULT_COST,
        Ok(cost) if VALID_COSTS.contains(&cost) => cost,
        _ => return Err(invalid("gen_salt: Incorrect number of rounds")),
    };
    require_affordable(cost)?;
    Ok(Value::text(format!("{BCRYPT_PREFIX}{cost:02}${}", BCRYPT_BASE64.encode(random_bytes(16)?))))
}

/// The cost and salt that follow the prefix of a salt or a whole hash.
fn parse_salt(setting: &str) -> Option<(u32, [u8; 16])> {
    let (cost, rest) = setting.split_once('$')?;
    let cost = Some(cost).filter(|cost| cost.len() == 2 && !cost.starts_with('+'))?.parse().ok()?;
    let salt = BCRYPT_BASE64.decode(rest.get(..22)?).ok()?.try_into().ok()?;
    VALID_COSTS.contains(&cost).then_some((cost, salt))
}

pub(super) fn crypt(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (password, setting) = (text(&a[0])?, text(&a[1])?);
    let bad_salt = || invalid("invalid salt");
    let setting = setting.strip_prefix(BCRYPT_PREFIX).ok_or_else(|| match setting.len() {
        0 | 1 => bad_salt(),
        _ => only_bcrypt(),
    })?;
    let (cost, salt) = parse_salt(setting).ok_or_else(bad_salt)?;
    require_affordable(cost)?;
    check_interrupt()?;
    let hash = quorate_budget::run_blocking(|| bcrypt::hash_with_salt(password, cost, salt))
        .map_err(|error| Error::internal(format!("bcrypt failed: {error}")))?;
    Ok(Value::text(hash.format_for_version(bcrypt::Version::TwoA)))
}
