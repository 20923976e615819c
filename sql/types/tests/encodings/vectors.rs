//! vector, halfvec and sparsevec.

use quorate_sql_types::extended::vector::{DenseVector, SparseVector};
use quorate_sql_types::types::Extended;
use quorate_sql_types::value::Value;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::check_encodings;

fn elements(random: &mut StdRng) -> Vec<f32> {
    let element = |random: &mut StdRng| match random.random_bool(0.7) {
        true => *[0.0, -0.0, 1.0, -1.0].choose(random).unwrap(),
        false => random.random_range(-1.0..1.0f32) * 10f32.powi(random.random_range(-9..4)),
    };
    (0..random.random_range(1..5)).map(|_| element(random)).collect()
}

#[test]
fn dense_vectors() {
    for kind in [Extended::Vector, Extended::HalfVec] {
        check_encodings(&kind.ty(), |random| Value::of(DenseVector::new(kind, elements(random)).unwrap()));
    }
}

#[test]
fn sparse_vectors() {
    check_encodings(&Extended::SparseVec.ty(), |random| {
        let elements = elements(random);
        Value::of(SparseVector::new(elements.len(), (0..).zip(elements).collect()).unwrap())
    });
}
