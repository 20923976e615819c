//! hstore.

use quorate_sql_types::extended::hstore::Hstore;
use quorate_sql_types::types::Extended;
use quorate_sql_types::value::Value;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::check_encodings;

#[test]
fn hstore() {
    let parts = ["a", "b", "ä", "\"", "\\", "=>", ",", " ", "NULL"];
    let string = |random: &mut StdRng| -> String {
        (0..random.random_range(0..3)).map(|_| *parts.choose(random).unwrap()).collect()
    };
    check_encodings(&Extended::Hstore.ty(), |random| {
        let pairs = (0..random.random_range(0..4))
            .map(|_| (string(random).into(), random.random_bool(0.8).then(|| string(random).into())));
        Value::of(Hstore::from_iter(pairs))
    });
}
