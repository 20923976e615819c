//! citext.

use quorate_sql_types::types::Extended;
use rand::RngExt as _;
use rand::seq::IndexedRandom;

use crate::{check_encodings, parse};

#[test]
fn citext() {
    let ty = Extended::Citext.ty();
    let letters = ['a', 'A', 'i', 'İ', '_', ' ', 'ä', 'Ä', 'Σ', 'σ', 'ς', 'k', '\u{212a}', '𐐀', '𐐨'];
    check_encodings(&ty, |random| {
        parse(&(0..random.random_range(0..3)).map(|_| letters.choose(random).unwrap()).collect::<String>(), &ty)
    });
    assert_eq!(parse("ÄİK", &ty), parse("äi\u{212a}", &ty));
    assert!(parse("_", &ty) < parse("A", &ty), "values sort as their lower case");
}
