//! `hashtext` and `hashtextextended`, which applications use to derive advisory lock keys from names.
//!
//! Applications store the results, so they equal those of PostgreSQL on a little-endian machine. The algorithm is Bob
//! Jenkins' lookup3 with PostgreSQL's initial state.

use crate::context::EvalContext;
use crate::error::Error;
use crate::value::Value;

type State = [u32; 3];

fn mix(state: &mut State) {
    for (step, bits) in [4, 6, 8, 16, 19, 4].into_iter().enumerate() {
        let (this, next, last) = (step % 3, (step + 1) % 3, (step + 2) % 3);
        state[this] = state[this].wrapping_sub(state[last]) ^ state[last].rotate_left(bits);
        state[last] = state[last].wrapping_add(state[next]);
    }
}

fn finish(state: &mut State) {
    for (step, bits) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
        let (this, last) = ((step + 2) % 3, (step + 1) % 3);
        state[this] = (state[this] ^ state[last]).wrapping_sub(state[last].rotate_left(bits));
    }
}

fn add(state: &mut State, block: &[u8; 12]) {
    for (word, bytes) in state.iter_mut().zip(block.as_chunks().0) {
        *word = word.wrapping_add(u32::from_le_bytes(*bytes));
    }
}

fn hash(bytes: &[u8], seed: u64) -> u64 {
    let mut state = [0x9e37_79b9_u32.wrapping_add(bytes.len() as u32).wrapping_add(3_923_095); 3];
    if seed != 0 {
        state[0] = state[0].wrapping_add((seed >> 32) as u32);
        state[1] = state[1].wrapping_add(seed as u32);
        mix(&mut state);
    }
    let (blocks, rest) = bytes.as_chunks();
    for block in blocks {
        add(&mut state, block);
        mix(&mut state);
    }
    let mut last = [0; 12];
    last[..rest.len()].copy_from_slice(rest);
    // The lowest byte of the third word stays free.
    last[8..].rotate_right(1);
    add(&mut state, &last);
    finish(&mut state);
    u64::from(state[1]) << 32 | u64::from(state[2])
}

pub(super) fn text(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    Ok(Value::Int32(hash(a[0].as_str().unwrap_or_default().as_bytes(), 0) as i32))
}

pub(super) fn text_extended(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let seed = a[1].as_i64().unwrap_or_default().cast_unsigned();
    Ok(Value::Int64(hash(a[0].as_str().unwrap_or_default().as_bytes(), seed).cast_signed()))
}
