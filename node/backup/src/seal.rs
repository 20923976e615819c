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

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};
use xxhash_rust::xxh3::xxh3_128;

use crate::Error;
use crate::keys::Key;

const MAGIC: &[u8] = b"QUORBACK";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 16;
/// zstd's fastest level, because a backup shares the CPU with clients.
pub(crate) const LEVEL: i32 = 1;
/// Far more than any content that is written.
const CONTENT_MAX: u64 = 1 << 30;
/// The most memory that is reserved on the word of an object's header.
const RESERVED_BYTES_MAX: u64 = 16 << 20;

/// Every object has a key of its own, so that one nonce serves all.
fn key_of_object(key: &Key, salt: &[u8]) -> (LessSafeKey, Nonce) {
    let secret = Salt::new(HKDF_SHA256, salt).extract(&key.0);
    let key = secret.expand(&[MAGIC], &AES_256_GCM).expect("a key is shorter than what HKDF can give");
    (LessSafeKey::new(key.into()), Nonce::assume_unique_for_key([0; 12]))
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
        let ((key, nonce), covered) = (key_of_object(key, &salt), Aad::from([&object, name.as_bytes()].concat()));
        key.seal_in_place_append_tag(nonce, covered, &mut body).map_err(|_| failed("encrypted"))?;
    }
    object.reserve(body.len() + CHECKSUM_BYTES);
    object.extend(body);
    object.extend(xxh3_128(&object).to_be_bytes());
    Ok(object)
}

/// The content of the object `name`, which is encrypted with one of `keys`, or plain if there are none.
pub(crate) fn open(name: &str, object: &[u8], keys: &[Key]) -> Result<Vec<u8>, Error> {
    let damaged = || Error::Damaged(name.to_owned());
    let (sealed, checksum) = object.split_last_chunk::<CHECKSUM_BYTES>().ok_or_else(damaged)?;
    let rest = sealed.strip_prefix(MAGIC).filter(|_| xxh3_128(sealed).to_be_bytes() == *checksum);
    let unfit = |why| Err(Error::Key(name.to_owned(), why));
    let decrypted;
    let body = match (rest.ok_or_else(damaged)?, keys) {
        ([VERSION, 0, body @ ..], []) => body,
        ([VERSION, 0, ..], _) => return unfit("is not encrypted: leave out -keyFile"),
        ([VERSION, 1, ..], []) => return unfit("is encrypted: name its key with -keyFile"),
        ([VERSION, 1, rest @ ..], keys) => {
            let (salt, body) = rest.split_at_checked(SALT_BYTES).ok_or_else(damaged)?;
            let covered = [&sealed[..sealed.len() - body.len()], name.as_bytes()].concat();
            decrypted = keys.iter().find_map(|key| {
                let ((key, nonce), mut body) = (key_of_object(key, salt), body.to_vec());
                let length = key.open_in_place(nonce, Aad::from(&covered), &mut body).ok()?.len();
                body.truncate(length);
                Some(body)
            });
            match &decrypted {
                Some(body) => body.as_slice(),
                None => return unfit("was encrypted with another key, or has been tampered with"),
            }
        }
        _ => return Err(Error::Newer(name.to_owned())),
    };
    let claimed_bytes = zstd::zstd_safe::get_frame_content_size(body).ok().flatten().unwrap_or(0);
    let mut content = Vec::with_capacity(claimed_bytes.min(RESERVED_BYTES_MAX) as usize);
    let decoder = zstd::stream::read::Decoder::with_buffer(body);
    decoder.and_then(|decoder| decoder.take(CONTENT_MAX).read_to_end(&mut content)).map_err(|_| damaged())?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_sealed_object_round_trips_and_any_change_is_detected() {
        let (mut rng, key) = (rand::rngs::StdRng::seed_from_u64(21), [Key(vec![7; 32])]);
        for round in 0..200 {
            let key = &key[..round % 2];
            let content: Vec<u8> = (0..rng.random_range(0..300)).map(|_| rng.random_range(0..4)).collect();
            let mut object = seal("a", &content, key.first()).unwrap();
            assert_eq!(open("a", &object, key), Ok(content));
            let at = rng.random_range(0..object.len());
            assert_eq!(open("a", &object[..at], key), Err(Error::Damaged("a".into())));
            object[at] ^= 1 << rng.random_range(0..8);
            assert_eq!(open("a", &object, key), Err(Error::Damaged("a".into())));
        }
    }

    #[test]
    fn only_its_key_opens_an_object_and_only_under_its_name() {
        let keys = [Key(vec![8; 32]), Key(vec![7; 32])];
        let (other, key) = keys.split_at(1);
        let object = seal("a", b"secret", key.first()).unwrap();
        assert!(!object.windows(6).any(|bytes| bytes == b"secret"));
        assert_eq!(open("a", &object, &keys).unwrap(), b"secret");
        let plain = seal("a", b"forged", None).unwrap();
        for (name, object, keys) in
            [("a", &object, &[][..]), ("a", &object, other), ("b", &object, key), ("a", &plain, key)]
        {
            assert!(matches!(open(name, object, keys), Err(Error::Key(..))));
        }
    }
}
