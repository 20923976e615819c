//! Functions, operators and casts for `inet`, `cidr`, `macaddr` and `macaddr8`.

mod inet;
mod mac;

use super::registry::definition::CastContext::{Assignment, Implicit};
use super::registry::definition::{Definition, cast, function, operator, prefix};
use crate::extended::network::{Family, Inet, MacAddress};
use crate::value::Value;

pub(super) const DEFINITIONS: &[Definition] = &[
    cast("cidr -> inet", Implicit, |_, value, _| inet::with_address(value, Inet::address)),
    cast("inet -> cidr", Assignment, |_, value, _| inet::network(value)),
    cast("inet -> text", Assignment, inet::to_string_type),
    cast("inet -> varchar", Assignment, inet::to_string_type),
    cast("inet -> bpchar", Assignment, inet::to_string_type),
    function("abbrev(inet) -> text", |_, a| Ok(a[0].datum::<Inet>()?.to_string().into())),
    function("abbrev(cidr) -> text", |_, a| Ok(inet::abbreviate(a[0].datum()?).into())),
    function("broadcast(inet) -> inet", |_, a| inet::with_address(&a[0], |inet| inet.address() | inet.host_mask())),
    function("family(inet) -> int4", |_, a| {
        Ok(Value::Int32(if a[0].datum::<Inet>()?.family() == Family::V4 { 4 } else { 6 }))
    }),
    function("host(inet) -> text", |_, a| Ok(a[0].datum::<Inet>()?.host().into())),
    function("hostmask(inet) -> inet", |_, a| inet::mask(&a[0], Inet::host_mask)),
    function("netmask(inet) -> inet", |_, a| inet::mask(&a[0], |inet| !inet.host_mask())),
    function("masklen(inet) -> int4", |_, a| Ok(Value::Int32(a[0].datum::<Inet>()?.prefix().into()))),
    function("network(inet) -> cidr", |_, a| inet::network(&a[0])),
    function("set_masklen(inet, int4) -> inet", |_, a| inet::set_prefix(a).map(Value::of)),
    function("set_masklen(cidr, int4) -> cidr", |_, a| Ok(Value::of(inet::set_prefix(a)?.network()))),
    function("inet_merge(inet, inet) -> cidr", inet::merge),
    function("inet_same_family(inet, inet) -> bool", |_, a| {
        Ok(Value::Bool(a[0].datum::<Inet>()?.family() == a[1].datum::<Inet>()?.family()))
    }),
    operator("<<(inet, inet) -> bool", |_, a, b| inet::nested(a, b, |a, b| a > b)),
    operator("<<=(inet, inet) -> bool", |_, a, b| inet::nested(a, b, |a, b| a >= b)),
    operator(">>(inet, inet) -> bool", |_, a, b| inet::nested(a, b, |a, b| a < b)),
    operator(">>=(inet, inet) -> bool", |_, a, b| inet::nested(a, b, |a, b| a <= b)),
    operator("&&(inet, inet) -> bool", |_, a, b| inet::nested(a, b, |_, _| true)),
    prefix("~(inet) -> inet", |_, a| inet::with_address(a, |inet| !inet.address())),
    operator("&(inet, inet) -> inet", |_, a, b| inet::bitwise(a, b, "AND", |a, b| a & b)),
    operator("|(inet, inet) -> inet", |_, a, b| inet::bitwise(a, b, "OR", |a, b| a | b)),
    operator("+(inet, int8) -> inet", |_, a, b| inet::add(a, b, 1)),
    operator("+(int8, inet) -> inet", |_, a, b| inet::add(b, a, 1)),
    operator("-(inet, int8) -> inet", |_, a, b| inet::add(a, b, -1)),
    operator("-(inet, inet) -> int8", inet::distance),
    cast("macaddr -> macaddr8", Implicit, |_, value, _| Ok(Value::of(value.datum::<MacAddress<6>>()?.widened()))),
    cast("macaddr8 -> macaddr", Implicit, mac::narrow),
    function("trunc(macaddr) -> macaddr", mac::manufacturer::<6>),
    function("trunc(macaddr8) -> macaddr8", mac::manufacturer::<8>),
    function("macaddr8_set7bit(macaddr8) -> macaddr8", mac::set_seventh_bit),
    prefix("~(macaddr) -> macaddr", |_, a| mac::bitwise::<6>(a, a, |a, _| !a)),
    prefix("~(macaddr8) -> macaddr8", |_, a| mac::bitwise::<8>(a, a, |a, _| !a)),
    operator("&(macaddr, macaddr) -> macaddr", |_, a, b| mac::bitwise::<6>(a, b, |a, b| a & b)),
    operator("&(macaddr8, macaddr8) -> macaddr8", |_, a, b| mac::bitwise::<8>(a, b, |a, b| a & b)),
    operator("|(macaddr, macaddr) -> macaddr", |_, a, b| mac::bitwise::<6>(a, b, |a, b| a | b)),
    operator("|(macaddr8, macaddr8) -> macaddr8", |_, a, b| mac::bitwise::<8>(a, b, |a, b| a | b)),
];
