//! The format of every object: compressed, encrypted if there is a key, and with a checksum that distinguishes damage
//! from a wrong key.
//!
//! | bytes | what |
//! |---|---|
//! | 8 | `QUORBACK` |
//! | 1 | version |
//! | 1 | 0 plain, 1 encrypted |
//! | 32, if encrypted | salt; HKDF-SHA256 derives this object's own key from it and the key |
//! | any | the content in zstd; if encrypted in AES-256-GCM, which also covers all before it and the object's name |
//! | 16 | XXH3 of all before |

use std::io::Read as _;
use std::path::Path;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};
use xxhash_rust::xxh3::xxh3_128;

use crate::Error;

const MAGIC: &[u8] = b"QUORBACK";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 16;
/// zstd's fastest level, because a backup shares the CPU with clients.
const LEVEL: i32 = 1;
/// Far more than any content that is written.
const CONTENT_MAX: u64 = 1 << 30;
/// The allowed sizes of a key. It is not stretched, so it must be random: a pass phrase could be guessed.
const KEY_BYTES: std::ops::RangeInclusive<usize> = 32..=4096;

/// The encryption key of backups.
pub(crate) struct Key(Vec<u8>);

impl Key {
    /// Reads a key file, ignoring surrounding white space.
    pub(crate) fn read(path: &Path) -> Result<Key, Error> {
        let invalid = |why: String| Error::Configuration(format!("the key file {} {why}", path.display()));
        let mut bytes = Vec::new();
        if !path.is_file() {
            return Err(invalid("does not exist".to_owned()));
        }
        let read = std::fs::File::open(path).and_then(|file| file.take(1 << 16).read_to_end(&mut bytes));
        read.map_err(|error| invalid(format!("cannot be read: {error}")))?;
        if !KEY_BYTES.contains(&bytes.trim_ascii().len()) {
            let (least, most) = KEY_BYTES.into_inner();
            return Err(invalid(format!(
                "must contain {least} to {most} random bytes; create one with: openssl rand -base64 32"
            )));
        }
        Ok(Key(bytes.trim_ascii().to_vec()))
    }

    /// Every object has a key of its own, so that one nonce serves all.
    fn of_object(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let key = secret.expand(&[MAGIC], &AES_256_GCM).expect("a key is shorter than what HKDF can give");
        (LessSafeKey::new(key.into()), Nonce::assume_unique_for_key([0; 12]))
    }
}

/// Encodes the object `name` with this content.
pub(crate) fn seal(name: &str, content: &[u8], key: Option<&Key>) -> Result<Vec<u8>, Error> {
    let failed = |what: &str| Error::Storage(format!("{name} cannot be {what}"));
    let mut body = zstd::bulk::compress(content, LEVEL).map_err(|_| failed("compressed"))?;
    let mut object = [MAGIC, &[VERSION, u8::from(key.is_some())]].concat();
    if let Some(key) = key {
        let mut salt = [0; SALT_BYTES];
        SystemRandom::new().fill(&mut salt).map_err(|_| failed("given a salt"))?;
        object.extend(salt);
        let ((key, nonce), covered) = (key.of_object(&salt), Aad::from([&object, name.as_bytes()].concat()));
        key.seal_in_place_append_tag(nonce, covered, &mut body).map_err(|_| failed("encrypted"))?;
    }
    object.reserve(body.len() + CHECKSUM_BYTES);
    object.extend(body);
    object.extend(xxh3_128(&object).to_be_bytes());
    Ok(object)
}

/// The content of the object `name`.
pub(crate) fn open(name: &str, object: &[u8], key: Option<&Key>) -> Result<Vec<u8>, Error> {
    let damaged = || Error::Damaged(name.to_owned());
    let (sealed, checksum) = object.split_last_chunk::<CHECKSUM_BYTES>().ok_or_else(damaged)?;
    let rest = sealed.strip_prefix(MAGIC).filter(|_| xxh3_128(sealed).to_be_bytes() == *checksum);
    let unfit = |why| Err(Error::Key(name.to_owned(), why));
    let mut decrypted;
    let body = match (rest.ok_or_else(damaged)?, key) {
        ([VERSION, 0, body @ ..], None) => body,
        ([VERSION, 0, ..], Some(_)) => return unfit("is not encrypted: leave out -keyFile"),
        ([VERSION, 1, ..], None) => return unfit("is encrypted: name its key with -keyFile"),
        ([VERSION, 1, rest @ ..], Some(key)) => {
            let (salt, body) = rest.split_at_checked(SALT_BYTES).ok_or_else(damaged)?;
            let (key, nonce) = key.of_object(salt);
            let covered = Aad::from([&sealed[..sealed.len() - body.len()], name.as_bytes()].concat());
            decrypted = body.to_vec();
            match key.open_in_place(nonce, covered, &mut decrypted) {
                Ok(body) => &*body,
                Err(_) => return unfit("was encrypted with another key, or has been tampered with"),
            }
        }
        _ => return Err(Error::Newer(name.to_owned())),
    };
    let mut content = Vec::new();
    let decoder = zstd::stream::read::Decoder::with_buffer(body);
    decoder.and_then(|decoder| decoder.take(CONTENT_MAX).read_to_end(&mut content)).map_err(|_| damaged())?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_sealed_object_round_trips_and_any_change_is_detected() {
        let (mut rng, key) = (rand::rngs::StdRng::seed_from_u64(21), Key(vec![7; 32]));
        for round in 0..200 {
            let key = (round % 2 == 0).then_some(&key);
            let content: Vec<u8> = (0..rng.random_range(0..300)).map(|_| rng.random_range(0..4)).collect();
            let mut object = seal("a", &content, key).unwrap();
            assert_eq!(open("a", &object, key), Ok(content));
            let at = rng.random_range(0..object.len());
            assert_eq!(open("a", &object[..at], key), Err(Error::Damaged("a".into())));
            object[at] ^= 1 << rng.random_range(0..8);
            assert_eq!(open("a", &object, key), Err(Error::Damaged("a".into())));
        }
    }

    #[test]
    fn only_its_key_opens_an_object_and_only_under_its_name() {
        let (key, other) = (Key(vec![7; 32]), Key(vec![8; 32]));
        let object = seal("a", b"secret", Some(&key)).unwrap();
        assert!(!object.windows(6).any(|bytes| bytes == b"secret"));
        let plain = seal("a", b"forged", None).unwrap();
        for (name, object, key) in
            [("a", &object, None), ("a", &object, Some(&other)), ("b", &object, Some(&key)), ("a", &plain, Some(&key))]
        {
            assert!(matches!(open(name, object, key), Err(Error::Key(..))));
        }
    }
}
