//! Multiranges, and user-defined ranges.

use std::collections::BTreeSet;

use quorate_sql_types::extended::multirange::Multirange;
use quorate_sql_types::extended::range::{Bound, Range};
use quorate_sql_types::types::{Extended, Type, UserKind, UserType};
use quorate_sql_types::value::Value;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

use super::{CASES, check_encodings, parse, show};

/// Half-open ranges that may be empty, overlap or touch.
fn ranges(random: &mut StdRng) -> Vec<(i32, i32)> {
    let count = random.random_range(0..5);
    (0..count).map(|_| random.random_range(-9..9_i32)).map(|low| (low, low + low.rem_euclid(4))).collect()
}

fn literal(ranges: impl IntoIterator<Item = (i32, i32)>) -> String {
    format!("{{{}}}", Vec::from_iter(ranges.into_iter().map(|(low, high)| format!("[{low},{high})"))).join(","))
}

#[test]
fn multiranges_survive_every_encoding() {
    for ty in [Extended::Int4Multirange, Extended::Int8Multirange, Extended::NumMultirange].map(Extended::ty) {
        check_encodings(&ty, |random| parse(&literal(ranges(random)).replace("[-9,", "(,"), &ty));
    }
}

#[test]
fn a_multirange_is_the_union_of_its_ranges() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..CASES {
        let written = ranges(&mut random);
        let mut merged: Vec<(i32, i32)> = Vec::new();
        for member in BTreeSet::from_iter(written.iter().flat_map(|(low, high)| *low..*high)) {
            match merged.last_mut() {
                Some((_, high)) if *high == member => *high += 1,
                _ => merged.push((member, member + 1)),
            }
        }
        assert_eq!(show(&parse(&literal(written), &Extended::Int4Multirange.ty())), literal(merged));
    }
}

/// A range whose bounds may be absent or empty, or have characters that need quotes.
fn text_range(ty: &Type, random: &mut StdRng) -> Range {
    const CHARACTERS: [char; 10] = ['a', 'ä', ' ', ',', '"', '\\', '(', ']', '}', '\n'];
    let mut texts = [(); 2].map(|()| {
        String::from_iter((0..random.random_range(0..4)).map(|_| CHARACTERS[random.random_range(0..CHARACTERS.len())]))
    });
    texts.sort();
    let [lower, upper] = texts.map(|text| if random.random_bool(0.9) { Value::text(text) } else { Value::Null });
    Range::new(ty, Bound::lower(lower, random.random()), Bound::upper(upper, random.random())).unwrap()
}

#[test]
fn user_defined_ranges_and_multiranges_survive_every_encoding() {
    let kind = UserKind::Range { subtype: Type::Text, multirange: (20_002, 20_003) };
    let (schema, name) = ("public".to_owned(), "textrange".to_owned());
    let range = Type::User(UserType { oid: 20_000, array_oid: 20_001, schema, name, kind }.into());
    check_encodings(&range, |random| Value::of(text_range(&range, random)));
    let multirange = range.multirange().unwrap();
    check_encodings(&multirange, |random| {
        let ranges = (0..random.random_range(0..4)).map(|_| text_range(&range, random));
        Value::of(Multirange::new(&multirange, ranges.collect()).unwrap())
    });
}
