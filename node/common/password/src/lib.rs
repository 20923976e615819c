//! Password preparation and SCRAM-SHA-256 verifiers, shared by SQL, the console and the command-line tools.
//!
//! PostgreSQL's SASLprep differs from RFC 4013, and so from the libraries: it looks for prohibited characters before
//! it normalizes, and uses the password as it is if it finds any. libpq does the same, so we must too.

use std::borrow::Cow;
use std::num::NonZeroU32;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::{digest, hmac, pbkdf2};
use stringprep::tables;
use unicode_normalization::UnicodeNormalization as _;

const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("it is not zero");
/// HMAC-SHA-256 pads a key with zeros to this length, and hashes a longer one first.
const HMAC_BLOCK_BYTES: usize = 64;

const PROHIBITED: [fn(char) -> bool; 9] = [
    tables::ascii_control_character,
    tables::non_ascii_control_character,
    tables::private_use,
    tables::non_character_code_point,
    tables::inappropriate_for_plain_text,
    tables::inappropriate_for_canonical_representation,
    tables::change_display_properties_or_deprecated,
    tables::tagging_character,
    tables::unassigned_code_point,
];

/// SASLprep as PostgreSQL does it.
fn prepare(password: &str) -> Cow<'_, str> {
    let spaced = password.chars().map(|c| if tables::non_ascii_space_character(c) { ' ' } else { c });
    let mapped: String = spaced.filter(|c| !tables::commonly_mapped_to_nothing(*c)).collect();
    let is_right_to_left = mapped.starts_with(tables::bidi_r_or_al)
        && mapped.ends_with(tables::bidi_r_or_al)
        && !mapped.contains(tables::bidi_l);
    let mixes_directions = mapped.contains(tables::bidi_r_or_al) && !is_right_to_left;
    if mapped.is_empty() || mixes_directions || PROHIBITED.iter().any(|is_prohibited| mapped.contains(is_prohibited)) {
        return Cow::Borrowed(password);
    }
    Cow::Owned(mapped.nfkc().collect())
}

/// The StoredKey and the ServerKey of a password (RFC 5802).
#[must_use]
pub fn keys(password: &str, salt: &[u8], iterations: NonZeroU32) -> [[u8; 32]; 2] {
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, prepare(password).as_bytes(), &mut salted);
    let key = hmac::Key::new(hmac::HMAC_SHA256, &salted);
    let stored = digest::digest(&digest::SHA256, hmac::sign(&key, b"Client Key").as_ref());
    [stored.as_ref(), hmac::sign(&key, b"Server Key").as_ref()].map(|key| std::array::from_fn(|at| key[at]))
}

/// A verifier with a random salt, in PostgreSQL's text form.
#[must_use]
pub fn verifier(password: &str) -> String {
    let salt: [u8; 16] = rand::random();
    let [stored, server] = keys(password, &salt, ITERATIONS).map(|key| BASE64_STANDARD.encode(key));
    format!("SCRAM-SHA-256${ITERATIONS}:{}${stored}:{server}", BASE64_STANDARD.encode(salt))
}

/// The bytes to give a SCRAM client that applies RFC 4013 itself, so that it derives the same keys as [`keys`].
///
/// SCRAM uses the password only as an HMAC key, which a trailing zero does not change. That zero is a prohibited
/// character, so the client skips its own preparation.
#[must_use]
pub fn for_scram_client(password: &[u8]) -> Vec<u8> {
    let mut key = str::from_utf8(password).map_or_else(|_| password.to_vec(), |text| prepare(text).as_bytes().to_vec());
    if key.len() > HMAC_BLOCK_BYTES {
        key = digest::digest(&digest::SHA256, &key).as_ref().to_vec();
    }
    if key.len() < HMAC_BLOCK_BYTES {
        key.push(0);
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_prepared_as_by_postgresql() {
        for (given, prepared) in [("m²", "m2"), ("a\u{308}", "ä"), ("Ａ\u{a0}\u{ad}b", "A b"), ("xℵ", "x\u{5d0}")]
        {
            assert_eq!(prepare(given), prepared);
        }
        // Unassigned in Unicode 3.2, empty after mapping, a control character, and mixed directions.
        for unchanged in ["xᵃ", "x\u{1f21a}", "\u{ad}", "²\t", "²x\u{5d0}"] {
            assert_eq!(prepare(unchanged), unchanged);
        }
    }
}
