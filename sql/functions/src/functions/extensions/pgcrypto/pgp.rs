//! OpenPGP messages that are encrypted with a passphrase (RFC 4880), as PostgreSQL and GnuPG write and read them.
//!
//! Every message that is written here has an integrity check, and nothing is returned of one that fails its check.

use md5::Digest as _;
use miniz_oxide::inflate::{self, TINFLStatus};

use super::cipher::{Cipher, Direction, Mode};
use super::{Algorithm, Result, failed, packets, random_bytes};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};

const SESSION_KEY: u8 = 3;
const COMPRESSED: u8 = 8;
const UNPROTECTED_DATA: u8 = 9;
const MARKER: u8 = 10;
const LITERAL: u8 = 11;
const PROTECTED_DATA: u8 = 18;
/// The header of the packet that ends protected data, and holds its SHA-1 hash.
const CHECK_HEADER: [u8; 2] = [0xD3, 0x14];
const SHA1: u8 = 2;
/// The size of the largest value that decompression may give.
const PLAINTEXT_MAX: usize = 1 << 30;

/// The options of pgcrypto, with the numbers that OpenPGP gives to algorithms.
pub(super) struct Options {
    cipher: u8,
    compression: u8,
    compression_level: u8,
    /// 0 for a plain hash of the passphrase, 1 with a salt, 3 with a salt and repetition.
    key_mode: u8,
    key_hash: u8,
    key_bytes: usize,
    pub converts_newlines: bool,
    is_unicode: bool,
}

fn corrupt() -> Error {
    failed("Wrong key or corrupt data")
}

fn illegal(option: &str) -> Error {
    failed("Illegal argument to function").with_detail(format!("The option \"{option}\" is not valid."))
}

fn unsupported_cipher() -> Error {
    Error::unsupported("this cipher", "Use aes128, aes192, aes256 or bf.")
}

impl Options {
    pub fn parse(text: &str) -> Result<Options> {
        let mut options = Options {
            cipher: 7,
            compression: 0,
            compression_level: 6,
            key_mode: 3,
            key_hash: SHA1,
            key_bytes: 65_536,
            converts_newlines: false,
            is_unicode: false,
        };
        for option in text.to_ascii_lowercase().split(',').map(str::trim).filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').ok_or_else(|| illegal(option))?;
            match (name.trim(), value.trim(), value.trim().parse::<u32>().ok()) {
                ("cipher-algo", "bf" | "blowfish", _) => options.cipher = 4,
                ("cipher-algo", "aes" | "aes128", _) => options.cipher = 7,
                ("cipher-algo", "aes192", _) => options.cipher = 8,
                ("cipher-algo", "aes256", _) => options.cipher = 9,
                ("cipher-algo", ..) => return Err(unsupported_cipher()),
                ("compress-algo", _, Some(number @ 0..=2)) => options.compression = number as u8,
                ("compress-level", _, Some(level @ 0..=9)) => options.compression_level = level as u8,
                ("s2k-mode", _, Some(mode @ (0 | 1 | 3))) => options.key_mode = mode as u8,
                ("s2k-count", _, Some(count @ 1024..=65_011_712)) => options.key_bytes = count as usize,
                ("s2k-digest-algo", "md5", _) => options.key_hash = 1,
                ("s2k-digest-algo", "sha1", _) => options.key_hash = SHA1,
                ("s2k-digest-algo", "sha256", _) => options.key_hash = 8,
                ("s2k-digest-algo", "sha512", _) => options.key_hash = 10,
                ("convert-crlf", _, Some(flag)) => options.converts_newlines = flag != 0,
                ("unicode-mode", _, Some(flag)) => options.is_unicode = flag != 0,
                // These choose among forms of the same message, all of which every reader decrypts.
                ("disable-mdc" | "sess-key", _, Some(_)) | ("s2k-cipher-algo", ..) => {}
                _ => return Err(illegal(option)),
            }
        }
        Ok(options)
    }
}

fn key_length(cipher: u8) -> Result<usize> {
    match cipher {
        4 | 7 => Ok(16),
        8 => Ok(24),
        9 => Ok(32),
        _ => Err(unsupported_cipher()),
    }
}

fn keyed(cipher: u8, key: &[u8]) -> Result<Cipher> {
    match cipher {
        _ if key.len() != key_length(cipher)? => Err(corrupt()),
        4 => Cipher::blowfish(key),
        _ => Ok(Cipher::aes(key)),
    }
}

/// The number of bytes to hash that one byte of a key specifier stands for.
fn hashed_bytes(code: u8) -> usize {
    (16 + usize::from(code & 15)) << ((code >> 4) + 6)
}

/// The hash of `zeros` zeros and then `length` bytes of a repeated `text`.
fn hash_repeated(hash: u8, zeros: usize, text: &[u8], length: usize) -> Result<Vec<u8>> {
    let feed = |update: &mut dyn FnMut(&[u8])| {
        update(&vec![0; zeros]);
        let (piece, mut left) = (text.repeat(4096_usize.div_ceil(text.len().max(1))), length);
        while left > 0 {
            check_interrupt()?;
            update(&piece[..left.min(piece.len())]);
            left = left.saturating_sub(piece.len());
        }
        Ok::<(), Error>(())
    };
    let algorithm = match hash {
        1 => {
            let mut state = md5::Md5::new();
            return feed(&mut |bytes| state.update(bytes)).map(|()| state.finalize().to_vec());
        }
        SHA1 => &ring::digest::SHA1_FOR_LEGACY_USE_ONLY,
        8 => &ring::digest::SHA256,
        9 => &ring::digest::SHA384,
        10 => &ring::digest::SHA512,
        _ => return Err(failed("Unsupported digest algorithm")),
    };
    let mut state = ring::digest::Context::new(algorithm);
    feed(&mut |bytes| state.update(bytes)).map(|()| state.finish().as_ref().to_vec())
}

/// Takes a key specifier, and derives a key from the passphrase as it says.
fn derive_key(specifier: &mut &[u8], passphrase: &[u8], length: usize) -> Result<Vec<u8>> {
    let (hash, salt, repeated, rest) = match **specifier {
        [0, hash, ..] => (hash, &[][..], 0, 2),
        [1, hash, ..] if specifier.len() >= 10 => (hash, &specifier[2..10], 0, 10),
        [3, hash, ..] if specifier.len() >= 11 => (hash, &specifier[2..10], hashed_bytes(specifier[10]), 11),
        _ => return Err(corrupt()),
    };
    let (text, mut key) = ([salt, passphrase].concat(), Vec::new());
    *specifier = &specifier[rest..];
    for zeros in 0.. {
        if key.len() >= length {
            break;
        }
        key.extend(hash_repeated(hash, zeros, &text, repeated.max(text.len()))?);
    }
    key.truncate(length);
    Ok(key)
}

/// A message with `data`. `time` is in seconds since 1970.
pub(super) fn encrypt(data: &[u8], is_text: bool, passphrase: &[u8], options: &Options, time: u32) -> Result<Vec<u8>> {
    let mut specifier = vec![options.key_mode, options.key_hash];
    if options.key_mode > 0 {
        specifier.extend(random_bytes(8)?);
    }
    if options.key_mode == 3 {
        specifier.extend((0..=u8::MAX).find(|code| hashed_bytes(*code) >= options.key_bytes));
    }
    let cipher = keyed(options.cipher, &derive_key(&mut &specifier[..], passphrase, key_length(options.cipher)?)?)?;
    let format = match (is_text, options.is_unicode) {
        (true, true) => b'u',
        (true, false) => b't',
        (false, _) => b'b',
    };
    let mut content = Vec::new();
    packets::write(LITERAL, &[&[format, 0][..], &time.to_be_bytes(), data].concat(), &mut content);
    if options.compression > 0 && options.compression_level > 0 {
        use miniz_oxide::deflate::{compress_to_vec, compress_to_vec_zlib};
        let compress = if options.compression == 1 { compress_to_vec } else { compress_to_vec_zlib };
        let compressed = compress(&std::mem::take(&mut content), options.compression_level);
        packets::write(COMPRESSED, &[&[options.compression][..], &compressed].concat(), &mut content);
    }
    // The last two bytes of the random prefix are repeated, which shows a wrong key early.
    let prefix = random_bytes(cipher.block_size())?;
    let mut body = [&[1][..], &prefix, &prefix[prefix.len() - 2..], &content, &CHECK_HEADER].concat();
    body.extend(Algorithm::Sha1.hash(&body[1..], &[]));
    cipher.apply(Mode::Cfb, Direction::Encrypt, &[], &mut body[1..])?;
    let mut message = Vec::new();
    packets::write(SESSION_KEY, &[&[4, options.cipher][..], &specifier].concat(), &mut message);
    packets::write(PROTECTED_DATA, &body, &mut message);
    Ok(message)
}

/// The cipher of the data, from the packet that precedes it.
fn session_cipher(packet: &[u8], passphrase: &[u8]) -> Result<Cipher> {
    let [4, algorithm, ref rest @ ..] = *packet else { return Err(corrupt()) };
    let mut rest = rest;
    let cipher = keyed(algorithm, &derive_key(&mut rest, passphrase, key_length(algorithm)?)?)?;
    let mut session_key = rest.to_vec();
    cipher.apply(Mode::Cfb, Direction::Decrypt, &[], &mut session_key)?;
    session_key.split_first().map_or(Ok(cipher), |(algorithm, key)| keyed(*algorithm, key).map_err(|_| corrupt()))
}

/// The packets inside an encrypted one.
fn decrypt_data(cipher: &Cipher, tag: u8, mut body: Vec<u8>) -> Result<Vec<u8>> {
    let size = cipher.block_size();
    let has_prefix = |text: &[u8]| text[size - 2..size] == text[size..size + 2];
    if tag == UNPROTECTED_DATA {
        let (prefix, content) = body.split_at_mut_checked(size + 2).ok_or_else(corrupt)?;
        cipher.apply(Mode::Cfb, Direction::Decrypt, &prefix[2..], content)?;
        cipher.apply(Mode::Cfb, Direction::Decrypt, &[], prefix)?;
        return if has_prefix(prefix) { Ok(content.to_vec()) } else { Err(corrupt()) };
    }
    let [1, text @ ..] = &mut body[..] else { return Err(corrupt()) };
    cipher.apply(Mode::Cfb, Direction::Decrypt, &[], text)?;
    let (checked, hash) = text.split_last_chunk::<20>().ok_or_else(corrupt)?;
    let content = checked.strip_suffix(&CHECK_HEADER).and_then(|text| text.get(size + 2..));
    content.filter(|_| Algorithm::Sha1.hash(checked, &[]) == hash).map(<[u8]>::to_vec).ok_or_else(corrupt)
}

/// The limit grows in steps, so that the session's memory limit ends a small input that expands hugely.
fn decompress(packet: &[u8]) -> Result<Vec<u8>> {
    let (inflate, data): (fn(&[u8], usize) -> _, _) = match packet {
        [0, data @ ..] => return Ok(data.to_vec()),
        [1, data @ ..] => (inflate::decompress_to_vec_with_limit, data),
        [2, data @ ..] => (inflate::decompress_to_vec_zlib_with_limit, data),
        _ => return Err(failed("Unsupported compression algorithm")),
    };
    let mut limit = data.len().saturating_mul(4).max(1 << 16);
    loop {
        match inflate(data, limit) {
            Err(error) if error.status == TINFLStatus::HasMoreOutput && limit < PLAINTEXT_MAX => {
                quorate_budget::check()?;
                check_interrupt()?;
                limit *= 2;
            }
            Err(error) if error.status == TINFLStatus::HasMoreOutput => {
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the decrypted data exceeds 1 GiB"));
            }
            other => return other.map_err(|_| corrupt()),
        }
    }
}

/// The data of a message, and whether it is marked as text.
pub(super) fn decrypt(mut message: &[u8], passphrase: &[u8]) -> Result<(Vec<u8>, bool)> {
    let mut cipher = None;
    let content = loop {
        match (packets::take(&mut message).ok_or_else(corrupt)?, &cipher) {
            ((MARKER, _), _) => {}
            ((SESSION_KEY, packet), None) => cipher = Some(session_cipher(&packet, passphrase)?),
            ((tag @ (PROTECTED_DATA | UNPROTECTED_DATA), body), Some(cipher)) if message.is_empty() => {
                break decrypt_data(cipher, tag, body)?;
            }
            _ => return Err(corrupt()),
        }
    };
    let only_packet =
        |mut content: &[u8]| packets::take(&mut content).filter(|_| content.is_empty()).ok_or_else(corrupt);
    let (tag, body) = match only_packet(&content)? {
        (COMPRESSED, body) => only_packet(&decompress(&body)?)?,
        other => other,
    };
    // A file name and a time come before the data.
    let (LITERAL, [format, name_length, rest @ ..]) = (tag, &body[..]) else { return Err(corrupt()) };
    Ok((rest.get(usize::from(*name_length) + 4..).ok_or_else(corrupt)?.to_vec(), matches!(format, b't' | b'u')))
}
