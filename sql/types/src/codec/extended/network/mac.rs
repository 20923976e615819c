//! Values of `macaddr` and `macaddr8`. Their bytes are their binary format and their sort key.

use bytes::{BufMut, BytesMut};

use crate::error::{Error, SqlState};
use crate::extended::Encoding;
use crate::format::FormatSettings;
use crate::format::input::exactly;
use crate::types::{Extended, Type};
use crate::value::Datum;

/// A MAC address of 6 or 8 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MacAddress<const N: usize>(pub [u8; N]);

impl MacAddress<6> {
    /// The EUI-64 form, with `ff:fe` in the middle.
    pub fn widened(&self) -> MacAddress<8> {
        let [a, b, c, d, e, f] = self.0;
        MacAddress([a, b, c, 0xff, 0xfe, d, e, f])
    }
}

impl<const N: usize> MacAddress<N> {
    /// From `N` bytes, or from 6 bytes that are widened.
    fn from_bytes(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        match <[u8; 6]>::try_from(bytes) {
            Ok(short) if N == 8 => exactly(&MacAddress(short).widened().0, ty).map(MacAddress),
            _ => exactly(bytes, ty).map(MacAddress),
        }
    }
}

/// The notations of `macaddr`: `x` is any number of hexadecimal digits, `2` is one or two.
const NOTATIONS: [&str; 7] = ["x:x:x:x:x:x", "x-x-x-x-x-x", "222:222", "222-222", "22.22.22", "22-22-22", "222222"];

/// The numbers in a text of this notation. They may exceed an octet.
fn scan<'a>(mut text: &'a str, notation: &str) -> Option<Vec<&'a str>> {
    let mut numbers = Vec::new();
    for part in notation.chars() {
        if !matches!(part, 'x' | '2') {
            text = text.strip_prefix(part)?;
            continue;
        }
        text = text.trim_ascii_start();
        let most = if part == '2' { 2 } else { usize::MAX };
        let (number, rest) = text.split_at(text.bytes().take(most).take_while(u8::is_ascii_hexdigit).count());
        numbers.push(Some(number).filter(|number| !number.is_empty())?);
        text = rest;
    }
    text.trim_ascii().is_empty().then_some(numbers)
}

fn parse_short(text: &str) -> Result<Vec<u8>, Error> {
    let numbers = NOTATIONS.iter().find_map(|notation| scan(text, notation));
    let octet = |number| {
        u8::from_str_radix(number, 16).map_err(|_| {
            let message = format!("invalid octet value in \"macaddr\" value: \"{text}\"");
            Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
        })
    };
    numbers.ok_or_else(|| Error::invalid_input("macaddr", text))?.into_iter().map(octet).collect()
}

/// Up to eight pairs of digits. Each may be followed by a separator, which must always be the same.
fn parse_long(text: &str) -> Option<Vec<u8>> {
    let (mut rest, mut octets, mut separator) = (text.trim_ascii(), Vec::new(), None);
    while !rest.is_empty() && octets.len() < 8 {
        let (pair, tail) = rest.split_at_checked(2)?;
        octets.extend(hex::decode(pair).ok()?);
        rest = match tail.chars().next() {
            Some(next @ (':' | '-' | '.')) => tail.strip_prefix(*separator.get_or_insert(next))?,
            _ => tail,
        };
    }
    rest.is_empty().then_some(octets)
}

impl<const N: usize> Datum for MacAddress<N> {
    fn ty(&self) -> Type {
        if N == 6 { Extended::MacAddr.ty() } else { Extended::MacAddr8.ty() }
    }
}

impl<const N: usize> Encoding for MacAddress<N> {
    fn parse(text: &str, ty: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let octets = if N == 6 { Some(parse_short(text)?) } else { parse_long(text) };
        octets.and_then(|octets| Self::from_bytes(&octets, ty).ok()).ok_or_else(|| Error::invalid_input(ty, text))
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(self.0.map(|octet| format!("{octet:02x}")).join(":").as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::from_bytes(bytes, ty)
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_slice(&self.0);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::from_bytes(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        self.store(out)
    }
}
