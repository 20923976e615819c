//! The SQL functions of `pgcrypto` that encrypt with a key or a passphrase.

use super::cipher::Direction::{self, Decrypt, Encrypt};
use super::cipher::{Cipher, Mode};
use super::pgp::{self, Options};
use super::{Context, Result, armor, failed, invalid, text_or_bytes};
use crate::error::Error;
use crate::format::utf8;
use crate::functions::registry::definition::{Definition, function, of_extension};
use crate::functions::strings::{bytes, text};
use crate::value::{USECS_PER_SEC, Value};

/// The seconds from 1970 to 2000, where timestamps begin.
const UNIX_TIME_OF_EPOCH: i64 = 946_684_800;

pub(in crate::functions) const DEFINITIONS: &[Definition] = &of_extension(
    "pgcrypto",
    [
        function("encrypt(bytea, bytea, text) -> bytea", |_, a| raw(Encrypt, a)),
        function("decrypt(bytea, bytea, text) -> bytea", |_, a| raw(Decrypt, a)),
        function("encrypt_iv(bytea, bytea, bytea, text) -> bytea", |_, a| raw(Encrypt, a)),
        function("decrypt_iv(bytea, bytea, bytea, text) -> bytea", |_, a| raw(Decrypt, a)),
        function("pgp_sym_encrypt(text, text) -> bytea", encrypt_message).volatile(),
        function("pgp_sym_encrypt(text, text, text) -> bytea", encrypt_message).volatile(),
        function("pgp_sym_encrypt_bytea(bytea, text) -> bytea", encrypt_message).volatile(),
        function("pgp_sym_encrypt_bytea(bytea, text, text) -> bytea", encrypt_message).volatile(),
        function("pgp_sym_decrypt(bytea, text) -> text", decrypt_text),
        function("pgp_sym_decrypt(bytea, text, text) -> text", decrypt_text),
        function("pgp_sym_decrypt_bytea(bytea, text) -> bytea", decrypt_bytes),
        function("pgp_sym_decrypt_bytea(bytea, text, text) -> bytea", decrypt_bytes),
        function("armor(bytea) -> text", |_, a| Ok(armor::armor(bytes(&a[0])?).into())),
        function("dearmor(text) -> bytea", |_, a| armor::dearmor(text(&a[0])?).map(Value::bytes)),
    ],
);

/// Reads `algorithm[-mode][/pad:padding]`. The flag says whether the data is padded.
fn cipher_of(written: &str, key: &[u8]) -> Result<(Cipher, Mode, bool)> {
    let (name, unknown) =
        (written.to_ascii_lowercase(), || invalid(format!("Cannot use \"{written}\": No such cipher algorithm")));
    let (name, is_padded) = match name.split_once('/') {
        None => (&name[..], true),
        Some((name, padding @ ("pad:pkcs" | "pad:none"))) => (name, padding == "pad:pkcs"),
        Some(_) => return Err(unknown()),
    };
    let (algorithm, mode) = match name.split_once('-') {
        None => (name, Mode::Cbc),
        Some((algorithm, "cbc")) => (algorithm, Mode::Cbc),
        Some((algorithm, "ecb")) => (algorithm, Mode::Ecb),
        Some((algorithm, "cfb")) => (algorithm, Mode::Cfb),
        Some(_) => return Err(unknown()),
    };
    let cipher = match algorithm {
        "aes" | "rijndael" => Cipher::aes(key),
        "bf" | "blowfish" => Cipher::blowfish(key)?,
        "des" | "3des" | "des3" | "cast5" => return Err(Error::unsupported("this cipher", "Use aes or bf.")),
        _ => return Err(unknown()),
    };
    Ok((cipher, mode, is_padded && mode != Mode::Cfb))
}

/// The arguments are the data, the key, perhaps an initialization vector, and the cipher.
fn raw(direction: Direction, a: &[Value]) -> Result<Value> {
    let (cipher, mode, is_padded) = cipher_of(text(&a[a.len() - 1])?, bytes(&a[1])?)?;
    let iv = if a.len() == 4 { bytes(&a[2])? } else { &[] };
    a[0].admit_copy()?;
    let (mut data, size) = (bytes(&a[0])?.to_vec(), cipher.block_size());
    if is_padded && direction == Encrypt {
        let padding = size - data.len() % size;
        data.resize(data.len() + padding, padding as u8);
    }
    cipher.apply(mode, direction, iv, &mut data)?;
    if is_padded && direction == Decrypt {
        let last = data.last().copied().filter(|last| (1..=size).contains(&usize::from(*last)));
        let last = last.filter(|last| data.ends_with(&vec![*last; usize::from(*last)]));
        data.truncate(data.len() - usize::from(last.ok_or_else(|| failed("decrypt error: Decryption failed"))?));
    }
    Ok(Value::bytes(data))
}

fn options(a: &[Value]) -> Result<Options> {
    Options::parse(a.get(2).map_or(Ok(""), text)?)
}

fn encrypt_message(context: Context<'_>, a: &[Value]) -> Result<Value> {
    a[0].admit_copy()?;
    let options = options(a)?;
    let converted = a[0].as_str().filter(|_| options.converts_newlines).map(|text| text.replace('\n', "\r\n"));
    let data = converted.as_ref().map_or_else(|| text_or_bytes(&a[0]), |text| Ok(text.as_bytes()))?;
    let time = u32::try_from(context.statement_timestamp() / USECS_PER_SEC + UNIX_TIME_OF_EPOCH).unwrap_or(0);
    pgp::encrypt(data, a[0].as_str().is_some(), text(&a[1])?.as_bytes(), &options, time).map(Value::bytes)
}

fn decrypt_bytes(_: Context<'_>, a: &[Value]) -> Result<Value> {
    options(a)?;
    Ok(Value::bytes(pgp::decrypt(bytes(&a[0])?, text(&a[1])?.as_bytes())?.0))
}

fn decrypt_text(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (data, true) = pgp::decrypt(bytes(&a[0])?, text(&a[1])?.as_bytes())? else {
        return Err(failed("Not text data").with_hint("Use pgp_sym_decrypt_bytea."));
    };
    let text = utf8(&data)?;
    Ok(if options(a)?.converts_newlines { text.replace("\r\n", "\n").into() } else { Value::text(text) })
}
