//! Time-ordered UUIDs, and the fields of a UUID (RFC 9562).

use uuid::{Uuid, Variant};

use super::registry::definition::{Definition, function};
use super::system::gen_random_uuid;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::value::{Value, mismatch};

/// Microseconds from 1970-01-01 to 2000-01-01, where timestamps begin.
const UNIX_OFFSET: i64 = 946_684_800_000_000;
/// The same from 1582-10-15, where the time of version 1 begins.
const GREGORIAN_OFFSET: i64 = 13_165_977_600_000_000;
const MILLISECOND_BITS: u32 = 48;

pub(super) const DEFINITIONS: &[Definition] = &[
    function("uuidv4() -> uuid", gen_random_uuid).volatile(),
    // The library orders the values of one process, also within a millisecond.
    function("uuidv7() -> uuid", |_, _| Ok(Value::Uuid(Uuid::now_v7()))).volatile(),
    function("uuidv7(shift interval) -> uuid", shifted).volatile(),
    function("uuid_extract_version(uuid) -> int2", |_, a| Ok(version(uuid(&a[0])?).into())),
    function("uuid_extract_timestamp(uuid) -> timestamptz", timestamp),
];

fn uuid(value: &Value) -> Result<Uuid, Error> {
    if let Value::Uuid(uuid) = value { Ok(*uuid) } else { Err(mismatch("uuid", value)) }
}

fn version(uuid: Uuid) -> Option<i16> {
    (uuid.get_variant() == Variant::RFC4122).then(|| uuid.get_version_num() as i16)
}

fn time_of_version_7(uuid: Uuid) -> i64 {
    (uuid.as_u128() >> (128 - MILLISECOND_BITS)) as i64 * 1000 - UNIX_OFFSET
}

fn shifted(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let Value::Interval(shift) = &a[0] else { return Err(mismatch("interval", &a[0])) };
    let now = Uuid::now_v7();
    let time = shift.add_to_timestamptz(time_of_version_7(now), &context.format().time_zone)?;
    let milliseconds = u128::try_from(time.saturating_add(UNIX_OFFSET) / 1000).ok();
    let milliseconds = milliseconds
        .filter(|it| it >> MILLISECOND_BITS == 0)
        .ok_or_else(|| Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "timestamp out of range for UUID version 7"))?;
    let rest = now.as_u128() & (u128::MAX >> MILLISECOND_BITS);
    Ok(Value::Uuid(Uuid::from_u128(milliseconds << (128 - MILLISECOND_BITS) | rest)))
}

fn timestamp(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let uuid = uuid(&a[0])?;
    Ok(match version(uuid) {
        Some(1) => {
            let (low, middle, high, _) = uuid.as_fields();
            let ticks = i64::from(high & 0xfff) << 48 | i64::from(middle) << 32 | i64::from(low);
            Value::TimestampTz(ticks / 10 - GREGORIAN_OFFSET)
        }
        Some(7) => Value::TimestampTz(time_of_version_7(uuid)),
        _ => Value::Null,
    })
}
