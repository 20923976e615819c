//! The time-based and name-based UUIDs of `uuid-ossp` (RFC 4122).

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use uuid::{Builder, Uuid};

use super::pgcrypto::Algorithm;
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::strings::text;
use crate::value::{Value, mismatch};

/// Microseconds from 1582-10-15, where UUID time begins, to 2000-01-01, where ours does.
const EPOCH_OFFSET: i64 = 13_165_977_600_000_000;

/// A clock sequence and a node address. The address is random, and its multicast bit tells it from a real one.
fn random_source() -> (u16, [u8; 6]) {
    let [a, b, c, d, e, f, .., high, low] = Uuid::new_v4().into_bytes();
    (u16::from_be_bytes([high, low]), [a | 0x03, b, c, d, e, f])
}

fn time_based(context: &dyn EvalContext, (sequence, node): (u16, [u8; 6])) -> Value {
    // Ticks are 100 ns. They increase with every call, also if the clock stands still or is set back.
    static LAST_TICK: AtomicU64 = AtomicU64::new(0);
    let now = u64::try_from(context.clock_timestamp().saturating_add(EPOCH_OFFSET).saturating_mul(10)).unwrap_or(0);
    LAST_TICK.fetch_max(now, Ordering::Relaxed);
    let tick = LAST_TICK.fetch_add(1, Ordering::Relaxed);
    Value::Uuid(Builder::from_gregorian_timestamp(tick, sequence, &node).into_uuid())
}

pub(super) fn v1(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    static PROCESS: LazyLock<(u16, [u8; 6])> = LazyLock::new(random_source);
    Ok(time_based(context, *PROCESS))
}

pub(super) fn v1mc(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    Ok(time_based(context, random_source()))
}

fn name_hash(algorithm: Algorithm, a: &[Value]) -> Result<[u8; 16], Error> {
    let Value::Uuid(namespace) = &a[0] else { return Err(mismatch("uuid", &a[0])) };
    let hash = algorithm.hash(namespace.as_bytes(), text(&a[1])?.as_bytes());
    Ok(std::array::from_fn(|n| hash[n]))
}

pub(super) fn v3(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    Ok(Value::Uuid(Builder::from_md5_bytes(name_hash(Algorithm::Md5, a)?).into_uuid()))
}

pub(super) fn v5(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    Ok(Value::Uuid(Builder::from_sha1_bytes(name_hash(Algorithm::Sha1, a)?).into_uuid()))
}
