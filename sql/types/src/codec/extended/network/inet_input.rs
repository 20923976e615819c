//! The text input of `inet` and `cidr`, with PostgreSQL's abbreviations of IPv4 addresses.

use std::net::Ipv6Addr;

use super::inet::{Family, Inet};

/// Reads an address and its prefix length. The caller checks the host bits of a `cidr`.
pub(super) fn parse(text: &str, is_cidr: bool) -> Option<Inet> {
    let (address, written) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
    let family = if text.contains(':') { Family::V6 } else { Family::V4 };
    let prefix = match written {
        Some(digits) if family == Family::V6 && digits.len() > 1 && digits.starts_with('0') => return None,
        Some(digits) => Some(decimal(digits).filter(|prefix| *prefix <= family.bits())?),
        None => None,
    };
    if family == Family::V6 {
        return Some(Inet::new(family, address.parse::<Ipv6Addr>().ok()?.into(), prefix.unwrap_or(128)));
    }
    let mut octets = match address.strip_prefix("0x").or_else(|| address.strip_prefix("0X")) {
        Some(digits) if is_cidr => hexadecimal_octets(digits)?,
        _ if is_cidr => dotted_octets(address)?,
        _ => dotted_octets(address.strip_suffix('.').unwrap_or(address))?,
    };
    let given = octets.len() as u8;
    let prefix = match prefix {
        None if is_cidr => classful_prefix(octets[0], given),
        Some(prefix) if is_cidr => prefix,
        // An `inet` may omit only octets that its prefix does not cover.
        prefix => Some(prefix.unwrap_or(32)).filter(|prefix| prefix / 8 <= given)?,
    };
    octets.resize(4, 0);
    Some(Inet::new(family, u32::from_be_bytes(octets.try_into().ok()?).into(), prefix))
}

fn decimal(digits: &str) -> Option<u8> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

/// One to four octets.
fn dotted_octets(text: &str) -> Option<Vec<u8>> {
    text.splitn(4, '.').map(decimal).collect()
}

/// One to four octets. An odd last digit is the upper half of its octet.
fn hexadecimal_octets(digits: &str) -> Option<Vec<u8>> {
    if !(1..=8).contains(&digits.len()) {
        return None;
    }
    hex::decode(format!("{digits}{}", "0".repeat(digits.len() % 2))).ok()
}

/// The prefix length of the address class, widened to cover all octets that were written.
fn classful_prefix(first: u8, octets: u8) -> u8 {
    let of_class = match first {
        224 if octets == 1 => return 4,
        ..128 | 224..240 => 8,
        128..192 => 16,
        192..224 => 24,
        240.. => 32,
    };
    (octets * 8).max(of_class)
}
