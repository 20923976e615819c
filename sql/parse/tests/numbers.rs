//! Integer literals in other bases.

use quorate_sql_parse::parse::{Statement, parse};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

#[test]
fn every_spelling_of_an_integer_parses_to_its_value() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..500 {
        let value = random.random::<u128>() >> random.random_range(0..128);
        for mut literal in [format!("{value:#x}"), format!("0X{value:X}"), format!("{value:#o}"), format!("{value:#b}")]
        {
            if random.random() {
                literal.insert(random.random_range(2..literal.len()), '_');
            }
            let parsed = parse(&format!("SELECT a{literal}, $${literal}$$, e-{literal}+1")).expect(&literal);
            let Statement::Query(query) = &*parsed[0].statement else { panic!("no query") };
            assert_eq!(query.to_string(), format!("SELECT a{literal}, $${literal}$$, e - {value} + 1"));
            assert!(parse(&format!("SELECT {literal}z")).is_err(), "{literal}");
        }
    }
}
