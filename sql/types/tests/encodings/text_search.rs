//! tsvector, tsquery and regconfig.

use quorate_sql_types::extended::text_search::Config;
use quorate_sql_types::types::Extended;
use quorate_sql_types::value::Value;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

use crate::{check_encodings, parse, show};

fn word(random: &mut StdRng) -> &'static str {
    ["a", "b", "ab", "é", "'a b'", "'it''s'", r"\\", "'&:'"].choose(random).unwrap()
}

fn query(random: &mut StdRng, depth: u32) -> String {
    match random.random_range(0..=depth.min(3)) {
        0 => format!("{}{}", word(random), ["", "", ":*", ":A", ":*bd"].choose(random).unwrap()),
        1 => format!("!{}", query(random, depth - 1)),
        _ => {
            let operator = ["&", "|", "<->", "<0>", "<300>"].choose(random).unwrap();
            format!("({} {operator} {})", query(random, depth - 1), query(random, depth - 1))
        }
    }
}

#[test]
fn tsvector() {
    let ty = Extended::TsVector.ty();
    check_encodings(&ty, |random| {
        let positions = ["", ":1", ":1A", ":2,1b", ":300C,99999"];
        let entries = (0..random.random_range(0..4)).map(|_| [word(random), positions.choose(random).unwrap(), " "]);
        parse(&entries.flatten().collect::<String>(), &ty)
    });
}

#[test]
fn tsquery() {
    let ty = Extended::TsQuery.ty();
    check_encodings(&ty, |random| {
        let text = if random.random_ratio(1, 50) { String::new() } else { query(random, 4) };
        // As in PostgreSQL, `a & (b & c)` prints without parentheses, and so reads back as another tree.
        parse(&show(&parse(&text, &ty)), &ty)
    });
}

#[test]
fn a_deep_query_needs_no_stack() {
    let text = format!("{}'a' <-> 'b'{}", "'a' <-> !( ".repeat(50_000), " )".repeat(50_000));
    assert!(show(&parse(&text, &Extended::TsQuery.ty())) == text);
}

#[test]
fn regconfig() {
    check_encodings(&Extended::Regconfig.ty(), |random| Value::of(Config::all().choose(random).unwrap()));
}
