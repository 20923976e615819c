//! Values of `inet` and `cidr`: an IP address with a prefix length.
//!
//! Both types compare alike and have the same sort key: the family, the network, the prefix length, then the address.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::{Ipv4Addr, Ipv6Addr};

use bytes::{BufMut, BytesMut};

use super::inet_input;
use crate::error::{Error, SqlState};
use crate::extended::Encoding;
use crate::format::FormatSettings;
use crate::format::input::invalid;
use crate::types::{Extended, Type};
use crate::value::Datum;

/// An address family, with its code in PostgreSQL's binary format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// IPv4
    V4 = 2,
    /// IPv6
    V6 = 3,
}

impl Family {
    /// The length of an address in bits.
    pub fn bits(self) -> u8 {
        if self == Family::V4 { 32 } else { 128 }
    }

    fn bytes(self) -> usize {
        usize::from(self.bits() / 8)
    }

    fn from_code(code: u8) -> Option<Family> {
        [Family::V4, Family::V6].into_iter().find(|family| *family as u8 == code)
    }
}

/// An `inet`, or a `cidr`, whose host bits are all zero.
#[derive(Clone, Copy, Debug)]
pub struct Inet {
    family: Family,
    address: u128,
    prefix: u8,
    is_cidr: bool,
}

impl Inet {
    /// An `inet`. Bits of the address and the prefix length that exceed the family's size are dropped.
    pub fn new(family: Family, address: u128, prefix: u8) -> Inet {
        let address = address & (u128::MAX >> (128 - family.bits()));
        Inet { family, address, prefix: prefix.min(family.bits()), is_cidr: false }
    }

    /// The address family.
    pub fn family(&self) -> Family {
        self.family
    }

    /// The address as a number.
    pub fn address(&self) -> u128 {
        self.address
    }

    /// The prefix length.
    pub fn prefix(&self) -> u8 {
        self.prefix
    }

    /// The bits of an address that follow the prefix.
    pub fn host_mask(&self) -> u128 {
        u128::MAX.unbounded_shr(u32::from(128 - self.family.bits() + self.prefix))
    }

    /// The `cidr` of its network.
    pub fn network(&self) -> Inet {
        Inet { address: self.address & !self.host_mask(), is_cidr: true, ..*self }
    }

    /// The address without the prefix length.
    pub fn host(&self) -> String {
        let ipv4 = Ipv4Addr::from(self.address as u32);
        match self.family {
            Family::V4 => ipv4.to_string(),
            // PostgreSQL still prints the deprecated IPv4-compatible addresses in dotted form.
            Family::V6 if (1 << 16..1 << 32).contains(&self.address) => format!("::{ipv4}"),
            Family::V6 => Ipv6Addr::from(self.address).to_string(),
        }
    }

    /// The same value as `ty`; `None` if that is `cidr` and a host bit is set.
    fn typed(self, ty: &Type) -> Option<Inet> {
        if *ty == Extended::Cidr.ty() { Some(self.network()).filter(|network| *network == self) } else { Some(self) }
    }

    fn order(&self) -> (Family, u128, u8, u128) {
        (self.family, self.network().address, self.prefix, self.address)
    }

    fn put_address(&self, out: &mut impl BufMut) {
        out.put_slice(&self.address.to_be_bytes()[16 - self.family.bytes()..]);
    }
}

fn address_of(bytes: &[u8]) -> u128 {
    bytes.iter().fold(0, |address, byte| address << 8 | u128::from(*byte))
}

impl fmt::Display for Inet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host())?;
        if self.is_cidr || self.prefix < self.family.bits() { write!(f, "/{}", self.prefix) } else { Ok(()) }
    }
}

impl PartialEq for Inet {
    fn eq(&self, other: &Self) -> bool {
        self.order() == other.order()
    }
}

impl Eq for Inet {}

impl PartialOrd for Inet {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Inet {
    fn cmp(&self, other: &Self) -> Ordering {
        self.order().cmp(&other.order())
    }
}

impl Hash for Inet {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.order().hash(state);
    }
}

impl Datum for Inet {
    fn ty(&self) -> Type {
        if self.is_cidr { Extended::Cidr.ty() } else { Extended::Inet.ty() }
    }
}

const HOST_BITS_SET: &str = "Value has bits set to right of mask.";

impl Encoding for Inet {
    fn parse(text: &str, ty: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let read = inet_input::parse(text, *ty == Extended::Cidr.ty()).ok_or_else(|| Error::invalid_input(ty, text))?;
        read.typed(ty).ok_or_else(|| {
            Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid cidr value: \"{text}\""))
                .with_detail(HOST_BITS_SET)
        })
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(self.to_string().as_bytes());
    }

    fn receive(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let bad = |part: &str| invalid(format!("invalid {part} in external \"{ty}\" value"));
        let [family, prefix, _is_cidr, length, address @ ..] = bytes else { return Err(bad("length")) };
        let family = Family::from_code(*family).ok_or_else(|| bad("address family"))?;
        if *prefix > family.bits() {
            return Err(bad("bits"));
        }
        if usize::from(*length) != family.bytes() || address.len() != family.bytes() {
            return Err(bad("length"));
        }
        let read = Inet::new(family, address_of(address), *prefix).typed(ty);
        read.ok_or_else(|| invalid("invalid external \"cidr\" value").with_detail(HOST_BITS_SET))
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_slice(&[self.family as u8, self.prefix, self.is_cidr.into(), self.family.bits() / 8]);
        self.put_address(out);
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        let read = || {
            let family = Family::from_code(*bytes.first()?)?;
            let (prefix, address) = bytes.get(1 + family.bytes()..)?.split_first()?;
            Inet::new(family, address_of(address), *prefix).typed(ty).filter(|_| address.len() == family.bytes())
        };
        read().ok_or_else(|| Error::corrupted(format!("a key of type {ty} is corrupt")))
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.push(self.family as u8);
        self.network().put_address(out);
        out.push(self.prefix);
        self.put_address(out);
        Ok(())
    }
}
