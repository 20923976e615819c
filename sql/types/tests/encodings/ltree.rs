//! ltree, lquery and ltxtquery.

use quorate_sql_types::format::{FormatSettings, decode_text};
use quorate_sql_types::types::Extended;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt as _, SeedableRng};

use crate::{check_encodings, parse, show};

#[test]
fn paths() {
    let ty = Extended::Ltree.ty();
    check_encodings(&ty, |random| {
        let labels =
            (0..random.random_range(0..4)).map(|_| *["a", "a-", "a_b", "ab", "B", "ü"].choose(random).unwrap());
        parse(&labels.collect::<Vec<_>>().join("."), &ty)
    });
}

#[test]
fn a_pattern_reads_back_as_it_prints() {
    let mut random = StdRng::seed_from_u64(1);
    let parts = ["a", "b", "a", ".", ".", "*", "|", "&", "!", "@", "%", "(", ")", "{", "}", "{1,2}", "{,}", ",", " "];
    for ty in [Extended::Lquery.ty(), Extended::LtxtQuery.ty()] {
        let mut valid = 0;
        for _ in 0..20_000 {
            let text: String = (0..random.random_range(0..8)).map(|_| *parts.choose(&mut random).unwrap()).collect();
            if let Ok(value) = decode_text(&text, &ty, &FormatSettings::default()) {
                assert_eq!(parse(&show(&value), &ty), value, "{text}");
                valid += 1;
            }
        }
        assert!(valid > 500, "{ty}: {valid}");
    }
}
