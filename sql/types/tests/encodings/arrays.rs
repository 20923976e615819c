//! Arrays with dimensions and bounds.

use quorate_sql_types::types::Type;
use quorate_sql_types::value::{Array, Dimension, SliceBounds, Value};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt as _, SeedableRng};

use crate::{check_encodings, parse};

fn shape(random: &mut StdRng, longest: u32) -> Vec<Dimension> {
    let count = *[0, 1, 1, 1, 2, 2, 3, 6].choose(random).unwrap();
    let dimension = |_| Dimension {
        lower: *[1, 1, 1, 1, 0, -3, i32::MIN, i32::MAX - 3].choose(random).unwrap(),
        length: random.random_range(1..=longest),
    };
    (0..count).map(dimension).collect()
}

#[test]
fn arrays_of_any_shape() {
    for (element, texts) in [
        (Type::Int32, &["0", "-1"][..]),
        (Type::Numeric(None), &["1.0", "1.00", "NaN"]),
        (Type::Text, &["", "a", "NULL", " a b ", "{\"\\,}", "\u{3000}"]),
        (Type::Bytea, &["\\x", "\\x00"]),
    ] {
        let choices: Vec<Value> = texts.iter().map(|text| parse(text, &element)).chain([Value::Null]).collect();
        check_encodings(&element.clone().array(), |random| {
            let shape = shape(random, 2);
            let values = (0..Dimension::element_count(&shape)).map(|_| choices.choose(random).unwrap().clone());
            Array::with_dimensions(element.clone(), values.collect(), shape).unwrap().into()
        });
    }
}

#[test]
fn an_assigned_slice_reads_back_and_changes_nothing_else() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..300 {
        let shape = shape(&mut random, 3);
        let zeros = vec![Value::Int32(0); Dimension::element_count(&shape)];
        let array = Array::with_dimensions(Type::Int32, zeros, shape.clone()).unwrap();
        let within = |dimension: &Dimension| {
            let lower = random.random_range(dimension.lower..=dimension.upper());
            SliceBounds { lower: Some(lower), upper: Some(random.random_range(lower..=dimension.upper())) }
        };
        let bounds: Vec<SliceBounds> = shape.iter().map(within).collect();
        let source: Vec<Value> = (1..).map(Value::Int32).take(array.slice(&bounds).unwrap().values().len()).collect();

        let changed = array.with_slice(&bounds, &source).unwrap();
        assert_eq!(changed.slice(&bounds).unwrap().values(), source);
        assert_eq!(changed.values().iter().filter(|value| **value != Value::Int32(0)).count(), source.len());
        let last: Vec<i32> = bounds.iter().filter_map(|bounds| bounds.upper).collect();
        assert_eq!(changed.element(&last), source.last());
    }
}
