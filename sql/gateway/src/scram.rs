//! The server side of SCRAM-SHA-256, with and without channel binding (RFC 5802, RFC 7677). It does no I/O.
//!
//! The user name comes from the startup message, as in PostgreSQL. A wrong password is not an error here: the client
//! learns of it only at the end of the exchange.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_sql::error::Error;
use quorate_sql::parse::Verifier;
use ring::{digest, hmac};
use subtle::ConstantTimeEq as _;

use crate::message::violation;

pub(crate) const PLAIN: &str = "SCRAM-SHA-256";
pub(crate) const BOUND: &str = "SCRAM-SHA-256-PLUS";

pub(crate) fn sign(key: &[u8], message: &[u8]) -> [u8; 32] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message);
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Whether a cleartext password matches a verifier.
pub(crate) fn matches_password(verifier: &Verifier, password: &str) -> bool {
    let Some(iterations) = std::num::NonZeroU32::new(verifier.iterations) else { return false };
    let [_, server_key] = quorate_password::keys(password, &verifier.salt, iterations);
    server_key.ct_eq(&verifier.server_key).into()
}

fn malformed() -> Error {
    violation("malformed SCRAM message")
}

/// An exchange after the client's first message.
pub(crate) struct Exchange<'a> {
    verifier: &'a Verifier,
    /// The required prefix of the client's final message.
    expected: String,
    client_first: &'a str,
    /// The server's response to `client_first`.
    pub server_first: String,
}

impl<'a> Exchange<'a> {
    /// `end_point` is the connection's channel binding, if that was offered.
    pub(crate) fn begin(
        verifier: &'a Verifier,
        (mechanism, message): (&str, &'a str),
        end_point: Option<&[u8]>,
        own_nonce: &str,
    ) -> Result<Exchange<'a>, Error> {
        let (flag, client_first) = message.split_once(",,").ok_or_else(malformed)?;
        let binding = match (mechanism, flag, end_point) {
            (BOUND, "p=tls-server-end-point", Some(end_point)) => end_point,
            // "y" means that the client supports channel binding but was not offered it. If the server did offer it, a
            // man in the middle has removed the offer.
            (PLAIN, "n", _) | (PLAIN, "y", None) => &[],
            _ => return Err(violation("SCRAM channel binding negotiation error")),
        };
        let mut attributes = client_first.split(',');
        let nonce =
            attributes.next().filter(|name| name.starts_with("n=")).and_then(|_| attributes.next()?.strip_prefix("r="));
        let nonce = nonce.filter(|nonce| nonce.bytes().all(|byte| byte.is_ascii_graphic())).ok_or_else(malformed)?;
        let header = BASE64_STANDARD.encode([flag.as_bytes(), b",,", binding].concat());
        let salt = BASE64_STANDARD.encode(&verifier.salt);
        Ok(Exchange {
            verifier,
            expected: format!("c={header},r={nonce}{own_nonce},"),
            client_first,
            server_first: format!("r={nonce}{own_nonce},s={salt},i={}", verifier.iterations),
        })
    }

    /// Returns the server's final message if the client has proved that it knows the password.
    pub(crate) fn finish(&self, message: &str) -> Result<Option<String>, Error> {
        let (client_final, proof) = message.rsplit_once(",p=").ok_or_else(malformed)?;
        let proof: [u8; 32] =
            BASE64_STANDARD.decode(proof).ok().and_then(|proof| proof.try_into().ok()).ok_or_else(malformed)?;
        if !message.starts_with(&self.expected) {
            return Err(violation("SCRAM channel binding or nonce does not match"));
        }
        let said = format!("{},{},{client_final}", self.client_first, self.server_first);
        let signature = sign(&self.verifier.stored_key, said.as_bytes());
        let client_key: [u8; 32] = std::array::from_fn(|at| proof[at] ^ signature[at]);
        let is_right = digest::digest(&digest::SHA256, &client_key).as_ref().ct_eq(&self.verifier.stored_key);
        let server_final = format!("v={}", BASE64_STANDARD.encode(sign(&self.verifier.server_key, said.as_bytes())));
        Ok(bool::from(is_right).then_some(server_final))
    }
}

#[cfg(test)]
mod tests {
    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Whether a driver authenticates and accepts the server's signature. `corrupt` may alter the driver's two
    /// messages.
    fn authenticates(
        verifier: &Verifier,
        password: &str,
        binding: ChannelBinding,
        mut corrupt: impl FnMut(&mut Vec<u8>),
    ) -> Result<bool, Error> {
        let mut client = ScramSha256::new(&quorate_password::for_scram_client(password.as_bytes()), binding);
        let mut next = |client: &ScramSha256| {
            let mut message = client.message().to_vec();
            corrupt(&mut message);
            String::from_utf8_lossy(&message).into_owned()
        };
        let first = next(&client);
        let mechanism = if first.starts_with('p') { BOUND } else { PLAIN };
        let exchange = Exchange::begin(verifier, (mechanism, &first), Some(b"server"), "own")?;
        client.update(exchange.server_first.as_bytes()).map_err(|_| malformed())?;
        Ok(exchange.finish(&next(&client))?.inspect(|last| client.finish(last.as_bytes()).unwrap()).is_some())
    }

    #[test]
    fn scram_needs_the_right_password_and_channel() {
        let (verifier, bound) =
            (Verifier::of("sé\u{ad}cret"), |to: &[u8]| ChannelBinding::tls_server_end_point(to.to_vec()));
        let tried = |password, binding| authenticates(&verifier, password, binding, |_| {}).ok();
        assert_eq!(tried("sécret", bound(b"server")), Some(true));
        assert_eq!(tried("sécret", ChannelBinding::unsupported()), Some(true));
        assert_eq!(tried("secret", bound(b"server")), Some(false));
        assert_eq!(tried("sécret", bound(b"somebody between")), None);
        assert_eq!(tried("sécret", ChannelBinding::unrequested()), None, "the offer was taken out on the way");
    }

    #[test]
    fn a_password_works_alike_in_cleartext_and_by_scram() {
        for password in ["m²", "a\u{308}", "น้ำ", "xᵃ", "\u{ad}", &"xᵃ".repeat(20)] {
            let verifier = Verifier::of(password);
            assert!(matches_password(&verifier, password) && !matches_password(&verifier, "xa"), "{password}");
            assert!(authenticates(&verifier, password, ChannelBinding::unsupported(), |_| {}).unwrap(), "{password}");
        }
    }

    #[test]
    fn damaged_scram_messages_are_refused() {
        let (verifier, mut rng) = (Verifier::of("secret"), rand::rngs::StdRng::seed_from_u64(1));
        for _ in 0..100 {
            let mut whole = rng.random_range(0..2);
            let corrupt = |message: &mut Vec<u8>| {
                let at = rng.random_range(0..message.len());
                match (std::mem::replace(&mut whole, 0), rng.random()) {
                    (0, true) => message.truncate(at),
                    (0, false) => message[at] ^= 1 << rng.random_range(0..8),
                    _ => {}
                }
            };
            assert!(!authenticates(&verifier, "secret", ChannelBinding::unsupported(), corrupt).unwrap_or(false));
        }
    }
}
