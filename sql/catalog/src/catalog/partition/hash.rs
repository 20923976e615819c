//! The hash of a partition key, equal to PostgreSQL's on little-endian machines.
//!
//! A dump loads rows straight into their partitions, so any other function would reject them. The values decide where
//! rows are stored, and must never change. The algorithm is Bob Jenkins's lookup3 with a 64-bit seed and result.

use crate::error::Error;
use crate::types::Type;
use crate::value::Value;

const SEED: u64 = 0x7A5B_2236_7996_DCFD;

pub(super) fn supports(ty: &Type) -> bool {
    ty.is_integer()
        || matches!(
            ty,
            Type::Bool
                | Type::Text
                | Type::Varchar(_)
                | Type::Char(_)
                | Type::Bytea
                | Type::Uuid
                | Type::Date
                | Type::Timestamp(_)
                | Type::TimestampTz(_)
        )
}

/// NULLs do not contribute.
pub(super) fn of_key(values: &[Value]) -> Result<u64, Error> {
    values.iter().filter(|value| !value.is_null()).try_fold(0u64, |sum, value| {
        let mixed = of_value(value)?.wrapping_add(0x49A0_F4DD_15E5_A8E3).wrapping_add(sum << 54).wrapping_add(sum >> 7);
        Ok(sum ^ mixed)
    })
}

fn of_value(value: &Value) -> Result<u64, Error> {
    Ok(match value {
        Value::Bool(truth) => of_integer(i64::from(*truth)),
        Value::Int16(number) => of_integer(i64::from(*number)),
        Value::Int32(number) | Value::Date(number) => of_integer(i64::from(*number)),
        Value::Int64(number) | Value::Timestamp(number) | Value::TimestampTz(number) => of_integer(*number),
        Value::Text(text) => of_bytes(text.as_bytes()),
        Value::Char(text) => of_bytes(text.trim_end_matches(' ').as_bytes()),
        Value::Bytes(bytes) => of_bytes(bytes),
        Value::Uuid(uuid) => of_bytes(uuid.as_bytes()),
        _ => return Err(Error::internal("a hash partition key has a value of an unsupported type")),
    })
}

/// Equal numbers have equal hashes in all integer types.
fn of_integer(number: i64) -> u64 {
    let high = (number >> 32) as u32;
    of_bytes(&(number as u32 ^ if number < 0 { !high } else { high }).to_le_bytes())
}

fn of_bytes(bytes: &[u8]) -> u64 {
    let mut state = [0x9E37_79B9u32.wrapping_add(bytes.len() as u32).wrapping_add(3_923_095); 3];
    add(&mut state, [(SEED >> 32) as u32, SEED as u32, 0]);
    mix(&mut state);
    let (blocks, rest) = bytes.as_chunks::<12>();
    for block in blocks {
        add(&mut state, words(block));
        mix(&mut state);
    }
    let mut last = [0; 12];
    last[..rest.len()].copy_from_slice(rest);
    let [a, b, c] = words(&last);
    add(&mut state, [a, b, c << 8]);
    for (round, bits) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
        let (target, source) = ((round + 2) % 3, state[(round + 1) % 3]);
        state[target] = (state[target] ^ source).wrapping_sub(source.rotate_left(bits));
    }
    u64::from(state[1]) << 32 | u64::from(state[2])
}

fn words(block: &[u8; 12]) -> [u32; 3] {
    [0, 4, 8].map(|at| u32::from_le_bytes([block[at], block[at + 1], block[at + 2], block[at + 3]]))
}

fn add(state: &mut [u32; 3], words: [u32; 3]) {
    state.iter_mut().zip(words).for_each(|(sum, word)| *sum = sum.wrapping_add(word));
}

fn mix(state: &mut [u32; 3]) {
    for (round, bits) in [4, 6, 8, 16, 19, 4].into_iter().enumerate() {
        let [first, second, third] = [0, 1, 2].map(|offset| (round + offset) % 3);
        state[first] = state[first].wrapping_sub(state[third]) ^ state[third].rotate_left(bits);
        state[third] = state[third].wrapping_add(state[second]);
    }
}
