//! Seeded property tests of each type's parsers and encodings: round trips, and key order equal to value order.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod arrays;
mod citext;
mod enums;
mod hstore;
mod json;
mod ltree;
mod multiranges;
mod numeric;
mod records;
mod scalars;
mod text_search;
mod vectors;

use std::hash::{BuildHasher, RandomState};

use bytes::BytesMut;
use quorate_sql_types::format::{FormatSettings, decode_binary, decode_text, encode_binary, to_text};
use quorate_sql_types::key;
use quorate_sql_types::row::RowCodec;
use quorate_sql_types::types::Type;
use quorate_sql_types::value::Value;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

const CASES: usize = 300;

fn parse(text: &str, ty: &Type) -> Value {
    decode_text(text, ty, &FormatSettings::default()).unwrap_or_else(|error| panic!("{text:?} as {ty}: {error}"))
}

fn show(value: &Value) -> String {
    to_text(value, &FormatSettings::default())
}

/// Checks every encoding of a type on generated values, and that the readers survive corrupt input.
fn check_encodings(ty: &Type, mut generate: impl FnMut(&mut StdRng) -> Value) {
    let mut random = StdRng::seed_from_u64(ty.oid().into());
    let values: Vec<Value> = (0..CASES).map(|_| generate(&mut random)).collect();
    let (codec, hasher) = (RowCodec::new([ty.clone()]), RandomState::new());
    let mut keyed = Vec::new();
    for value in &values {
        let text = show(value);
        let check = |form: &str, read: Value| assert_eq!((&read, show(&read)), (value, text.clone()), "{form} of {ty}");
        check("text", parse(&text, ty));
        let mut binary = BytesMut::new();
        encode_binary(value, ty, &mut binary).unwrap();
        check("binary", decode_binary(&binary, ty).unwrap());
        check("row", codec.decode_column(&codec.encode(std::slice::from_ref(value)).unwrap(), 0).unwrap());
        check("message", postcard::from_bytes(&postcard::to_vec(value).unwrap()).unwrap());
        let key = key::encode_key(1, [value]).unwrap();
        let decoded = key::decode_key(&key, std::slice::from_ref(ty)).unwrap().remove(0);
        assert_eq!((&decoded, hasher.hash_one(&decoded)), (value, hasher.hash_one(value)), "key of {text}");
        keyed.push((key, value));

        // Corrupt input from a client may be accepted or refused, but must not panic.
        for mut bytes in [binary.to_vec(), text.into_bytes()].into_iter().filter(|bytes| !bytes.is_empty()) {
            let at = random.random_range(0..bytes.len());
            bytes[at] = random.random();
            bytes.truncate(random.random_range(at..=bytes.len()));
            let _ = decode_binary(&bytes, ty);
            let _ = decode_text(&String::from_utf8_lossy(&bytes), ty, &FormatSettings::default());
        }
    }
    keyed.sort_by(|a, b| a.0.cmp(&b.0));
    for pair in keyed.windows(2) {
        let [(left_key, left), (right_key, right)] = pair else { unreachable!() };
        assert_eq!(left_key.cmp(right_key), left.cmp(right), "{} and {}", show(left), show(right));
    }
}
