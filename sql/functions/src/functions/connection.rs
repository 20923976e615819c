//! The addresses and ports of the client's connection. All are NULL in a session without one.

use std::net::{IpAddr, SocketAddr};

use super::{Body, FunctionSig, Volatility};
use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::network::{Family, Inet};
use crate::types::Type;
use crate::value::Value;

pub(super) const CLIENT: bool = true;
pub(super) const SERVER: bool = false;

fn endpoint(context: &dyn EvalContext, is_client: bool) -> Option<SocketAddr> {
    context.endpoints().map(|ends| if is_client { ends.client } else { ends.server })
}

/// A listener on `[::]` sees IPv4 clients with mapped addresses, which no IPv4 network would contain.
fn inet(endpoint: SocketAddr) -> Inet {
    match endpoint.ip().to_canonical() {
        IpAddr::V4(address) => Inet::new(Family::V4, address.to_bits().into(), 32),
        IpAddr::V6(address) => Inet::new(Family::V6, address.to_bits(), 128),
    }
}

pub(super) fn address<const END: bool>(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    Ok(endpoint(context, END).map(inet).map_or(Value::Null, Value::of))
}

pub(super) fn port<const END: bool>(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    Ok(endpoint(context, END).map(|end| i32::from(end.port())).into())
}

/// `inet_client_addr` or `inet_server_addr` with the result type that it has below feature level 4.
pub fn address_as_text(name: &str) -> FunctionSig {
    let body = Body::Typed(|context, function, _| {
        Ok(endpoint(context, function.name == "inet_client_addr").map(|end| inet(end).host()).into())
    });
    let function = FunctionSig::new(name, Vec::new(), Type::Text, body);
    FunctionSig { volatility: Volatility::Stable, feature_level: 2, ..function }
}
