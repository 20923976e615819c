//! Operations on IP addresses and networks.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::network::{Family, Inet};
use crate::types::Type;
use crate::value::{Value, mismatch};

type Result<T> = std::result::Result<T, Error>;

/// The `inet` with the same prefix length and another address.
pub(super) fn with_address(value: &Value, address: impl Fn(&Inet) -> u128) -> Result<Value> {
    let inet: &Inet = value.datum()?;
    Ok(Value::of(Inet::new(inet.family(), address(inet), inet.prefix())))
}

/// A mask as the address of a single host.
pub(super) fn mask(value: &Value, mask: fn(&Inet) -> u128) -> Result<Value> {
    let inet: &Inet = value.datum()?;
    Ok(Value::of(Inet::new(inet.family(), mask(inet), inet.family().bits())))
}

pub(super) fn network(value: &Value) -> Result<Value> {
    Ok(Value::of(value.datum::<Inet>()?.network()))
}

/// Unlike the output format, a cast always shows the prefix length.
pub(super) fn to_string_type(_: &dyn EvalContext, value: &Value, to: &Type) -> Result<Value> {
    let inet: &Inet = value.datum()?;
    let text = format!("{}/{}", inet.host(), inet.prefix()).into();
    Ok(if matches!(to, Type::Char(_)) { Value::Char(text) } else { Value::Text(text) })
}

pub(super) fn set_prefix(arguments: &[Value]) -> Result<Inet> {
    let inet: &Inet = arguments[0].datum()?;
    let most = inet.family().bits();
    let length = arguments[1].as_i64().ok_or_else(|| mismatch("integer", &arguments[1]))?;
    let prefix = if length == -1 { Some(most) } else { u8::try_from(length).ok().filter(|prefix| *prefix <= most) };
    let invalid = || Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid mask length: {length}"));
    Ok(Inet::new(inet.family(), inet.address(), prefix.ok_or_else(invalid)?))
}

/// The length of the longest prefix that two networks of one family share.
fn common_prefix(a: &Inet, b: &Inet) -> u8 {
    let equal = (a.address() ^ b.address()).leading_zeros() as u8 - (128 - a.family().bits());
    equal.min(a.prefix()).min(b.prefix())
}

/// Whether one network contains the other, and `holds` is true of their prefix lengths.
pub(super) fn nested(a: &Value, b: &Value, holds: fn(u8, u8) -> bool) -> Result<Value> {
    let (a, b): (&Inet, &Inet) = (a.datum()?, b.datum()?);
    let overlap = a.family() == b.family() && common_prefix(a, b) == a.prefix().min(b.prefix());
    Ok(Value::Bool(overlap && holds(a.prefix(), b.prefix())))
}

fn of_one_family<'a>(a: &'a Value, b: &'a Value, message: impl Fn() -> String) -> Result<(&'a Inet, &'a Inet)> {
    let (a, b): (&Inet, &Inet) = (a.datum()?, b.datum()?);
    if a.family() == b.family() { Ok((a, b)) } else { Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message())) }
}

pub(super) fn merge(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value> {
    let message = || "cannot merge addresses from different families".to_owned();
    let (a, b) = of_one_family(&arguments[0], &arguments[1], message)?;
    Ok(Value::of(Inet::new(a.family(), a.address(), common_prefix(a, b)).network()))
}

pub(super) fn bitwise(a: &Value, b: &Value, name: &str, combine: fn(u128, u128) -> u128) -> Result<Value> {
    let (a, b) = of_one_family(a, b, || format!("cannot {name} inet values of different sizes"))?;
    Ok(Value::of(Inet::new(a.family(), combine(a.address(), b.address()), a.prefix().max(b.prefix()))))
}

fn out_of_range() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "result is out of range")
}

pub(super) fn add(value: &Value, amount: &Value, sign: i128) -> Result<Value> {
    let inet: &Inet = value.datum()?;
    let amount = i128::from(amount.as_i64().ok_or_else(|| mismatch("bigint", amount))?) * sign;
    let fits = |sum: &u128| inet.family() == Family::V6 || u32::try_from(*sum).is_ok();
    let sum = inet.address().checked_add_signed(amount).filter(fits).ok_or_else(out_of_range)?;
    with_address(value, |_| sum)
}

/// The difference of two addresses. As in PostgreSQL, IPv6 addresses are subtracted modulo 2¹²⁸.
pub(super) fn distance(_: &dyn EvalContext, a: &Value, b: &Value) -> Result<Value> {
    let (a, b) = of_one_family(a, b, || "cannot subtract inet values of different sizes".to_owned())?;
    i64::try_from(a.address().wrapping_sub(b.address()) as i128).map(Value::Int64).map_err(|_| out_of_range())
}

/// A `cidr` without the parts that its prefix does not reach: `10.1/16`.
pub(super) fn abbreviate(network: &Inet) -> String {
    let prefix = usize::from(network.prefix());
    let address = match network.family() {
        Family::V4 => dotted(&Ipv4Addr::from(network.address() as u32).octets()[..prefix.div_ceil(8).max(1)]),
        Family::V6 => abbreviate_v6(network.address().into(), prefix),
    };
    format!("{address}/{prefix}")
}

fn dotted(octets: &[u8]) -> String {
    octets.iter().map(u8::to_string).collect::<Vec<_>>().join(".")
}

fn abbreviate_v6(address: Ipv6Addr, prefix: usize) -> String {
    let (groups, octets) = (address.segments(), address.octets());
    let groups = &groups[..prefix.div_ceil(16).max(2)];
    let joined = |groups: &[u16]| groups.iter().map(|group| format!("{group:x}")).collect::<Vec<_>>().join(":");
    let zeros_at = |start: usize| groups[start..].iter().take_while(|group| **group == 0).count();
    // Of equally long runs of zeros, the first is compressed.
    let start = (0..groups.len()).rev().max_by_key(|start| zeros_at(*start)).unwrap_or(0);
    let ipv4 = || dotted(&octets[12..prefix.div_ceil(8).max(14)]);
    match groups {
        [0, 0, 0, 0, 0, 0xffff, _, ..] => format!("::ffff:{}", ipv4()),
        [0, 0, 0, 0, 0, 0, 1..=0xffff, ..] => format!("::{}", ipv4()),
        _ if zeros_at(start) == 0 => joined(groups),
        _ => format!("{}::{}", joined(&groups[..start]), joined(&groups[start + zeros_at(start)..])),
    }
}
