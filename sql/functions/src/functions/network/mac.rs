//! Operations on MAC addresses.

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::network::MacAddress;
use crate::types::Type;
use crate::value::Value;

pub(super) fn bitwise<const N: usize>(a: &Value, b: &Value, combine: fn(u8, u8) -> u8) -> Result<Value, Error> {
    let (a, b) = (a.datum::<MacAddress<N>>()?.0, b.datum::<MacAddress<N>>()?.0);
    Ok(Value::of(MacAddress::<N>(std::array::from_fn(|n| combine(a[n], b[n])))))
}

/// `trunc`: keeps the first three bytes.
pub(super) fn manufacturer<const N: usize>(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let mut address = *arguments[0].datum::<MacAddress<N>>()?;
    address.0[3..].fill(0);
    Ok(Value::of(address))
}

/// The modified EUI-64 that an IPv6 address contains.
pub(super) fn set_seventh_bit(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let mut address = *arguments[0].datum::<MacAddress<8>>()?;
    address.0[0] |= 2;
    Ok(Value::of(address))
}

pub(super) fn narrow(_: &dyn EvalContext, value: &Value, _: &Type) -> Result<Value, Error> {
    let [a, b, c, 0xff, 0xfe, d, e, f] = value.datum::<MacAddress<8>>()?.0 else {
        let message = "macaddr8 data out of range to convert to macaddr";
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
            .with_hint("Only an address of the form xx:xx:xx:ff:fe:xx:xx:xx can be converted."));
    };
    Ok(Value::of(MacAddress([a, b, c, d, e, f])))
}
