//! The functions, operators, casts and aggregates of the extension `vector`.

mod distances;

use self::distances::{Metric, cosine, hamming, inner_product, jaccard, l1, l2, norm};
use super::aggregate::Accumulator;
use super::registry::definition::CastContext::{Assignment, Implicit};
use super::registry::definition::{Definition, aggregate, cast, function, of_extension, operator};
use super::scalar_casts::cast_scalar;
use super::strings::int;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::bits::BitString;
use crate::extended::vector::{DenseVector, SparseVector};
use crate::types::{Extended, Type};
use crate::value::{Array, Row, Value, mismatch};

/// The declarations that all three types have.
macro_rules! common {
    ($ty:literal) => {
        of_extension(
            "vector",
            [
                operator(concat!("=(", $ty, ", ", $ty, ") -> bool"), |_, a, b| Ok(Value::Bool(a == b))),
                operator(concat!("<->(", $ty, ", ", $ty, ") -> float8"), |_, a, b| distance(l2, a, b)),
                operator(concat!("<=>(", $ty, ", ", $ty, ") -> float8"), |_, a, b| distance(cosine, a, b)),
                operator(concat!("<+>(", $ty, ", ", $ty, ") -> float8"), |_, a, b| distance(l1, a, b)),
                operator(concat!("<#>(", $ty, ", ", $ty, ") -> float8"), |_, a, b| {
                    distance(|a, b| -inner_product(a, b), a, b)
                }),
                function(concat!("l2_distance(", $ty, ", ", $ty, ") -> float8"), |_, a| distance(l2, &a[0], &a[1])),
                function(concat!("cosine_distance(", $ty, ", ", $ty, ") -> float8"), |_, a| {
                    distance(cosine, &a[0], &a[1])
                }),
                function(concat!("l1_distance(", $ty, ", ", $ty, ") -> float8"), |_, a| distance(l1, &a[0], &a[1])),
                function(concat!("inner_product(", $ty, ", ", $ty, ") -> float8"), |_, a| {
                    distance(inner_product, &a[0], &a[1])
                }),
                function(concat!("l2_normalize(", $ty, ") -> ", $ty), normalize),
                cast(concat!("int4[] -> ", $ty), Assignment, from_array),
                cast(concat!("float4[] -> ", $ty), Assignment, from_array),
                cast(concat!("float8[] -> ", $ty), Assignment, from_array),
                cast(concat!("numeric[] -> ", $ty), Assignment, from_array),
            ],
        )
    };
}

/// The declarations of `vector` and `halfvec`.
macro_rules! dense {
    ($ty:literal) => {
        of_extension(
            "vector",
            [
                operator(concat!("+(", $ty, ", ", $ty, ") -> ", $ty), |_, a, b| combine(a, b, |a, b| a + b)),
                operator(concat!("-(", $ty, ", ", $ty, ") -> ", $ty), |_, a, b| combine(a, b, |a, b| a - b)),
                operator(concat!("*(", $ty, ", ", $ty, ") -> ", $ty), multiply),
                operator(concat!("||(", $ty, ", ", $ty, ") -> ", $ty), concatenate),
                function(concat!("vector_dims(", $ty, ") -> int4"), |_, a| {
                    Ok(Value::Int32(elements(&a[0])?.len() as i32))
                }),
                function(concat!("subvector(", $ty, ", int4, int4) -> ", $ty), subvector),
                function(concat!("binary_quantize(", $ty, ") -> bit"), quantize),
                aggregate(concat!("sum(", $ty, ") -> ", $ty), |types| ElementSums::start(types, false)),
                aggregate(concat!("avg(", $ty, ") -> ", $ty), |types| ElementSums::start(types, true)),
                cast(concat!("", $ty, " -> sparsevec"), Implicit, |_, value, to| typed(elements(value)?.to_vec(), to)),
                cast(concat!("sparsevec -> ", $ty), Assignment, from_sparse),
            ],
        )
    };
}

pub(super) const VECTOR: &[Definition] = &common!("vector");
pub(super) const HALFVEC: &[Definition] = &common!("halfvec");
pub(super) const SPARSEVEC: &[Definition] = &common!("sparsevec");
pub(super) const DENSE_VECTOR: &[Definition] = &dense!("vector");
pub(super) const DENSE_HALFVEC: &[Definition] = &dense!("halfvec");

pub(super) const OTHERS: &[Definition] = &of_extension(
    "vector",
    [
        function("vector_norm(vector) -> float8", |_, a| Ok(Value::Float8(norm(elements(&a[0])?)))),
        function("l2_norm(halfvec) -> float8", |_, a| Ok(Value::Float8(norm(elements(&a[0])?)))),
        function("l2_norm(sparsevec) -> float8", |_, a| Ok(Value::Float8(norm(elements(&a[0])?)))),
        operator("<~>(bit, bit) -> float8", |_, a, b| bit_distance(hamming, a, b)),
        operator("<%>(bit, bit) -> float8", |_, a, b| bit_distance(jaccard, a, b)),
        function("hamming_distance(bit, bit) -> float8", |_, a| bit_distance(hamming, &a[0], &a[1])),
        function("jaccard_distance(bit, bit) -> float8", |_, a| bit_distance(jaccard, &a[0], &a[1])),
        cast("vector -> halfvec", Implicit, |_, value, to| typed(elements(value)?.to_vec(), to)),
        cast("halfvec -> vector", Assignment, |_, value, to| typed(elements(value)?.to_vec(), to)),
        cast("vector -> float4[]", Implicit, to_array),
        cast("halfvec -> float4[]", Assignment, to_array),
    ],
);

/// The elements of a dense vector, or those of a sparse one that are not zero.
fn elements(value: &Value) -> Result<&[f32], Error> {
    match sparse(value) {
        Some(vector) => Ok(vector.elements()),
        None => value.datum().map(DenseVector::elements),
    }
}

fn sparse(value: &Value) -> Option<&SparseVector> {
    if let Value::Datum(datum) = value { (&**datum as &dyn std::any::Any).downcast_ref() } else { None }
}

/// A vector of any of the three types.
fn typed(elements: Vec<f32>, ty: &Type) -> Result<Value, Error> {
    match ty.extended().unwrap_or(Extended::Vector) {
        Extended::SparseVec => SparseVector::new(elements.len(), (0..).zip(elements).collect()).map(Value::of),
        kind => DenseVector::new(kind, elements).map(Value::of),
    }
}

fn check_lengths(kind: Extended, a: usize, b: usize) -> Result<(), Error> {
    if a == b {
        return Ok(());
    }
    let unit = if kind == Extended::Bit { "lengths" } else { "dimensions" };
    Err(Error::new(SqlState::DATA_EXCEPTION, format!("different {} {unit} {a} and {b}", kind.name())))
}

fn dense_pair<'a>(a: &'a Value, b: &'a Value) -> Result<(Extended, &'a [f32], &'a [f32]), Error> {
    let (a, b) = (a.datum::<DenseVector>()?, b.datum::<DenseVector>()?);
    check_lengths(a.kind(), a.elements().len(), b.elements().len()).map(|()| (a.kind(), a.elements(), b.elements()))
}

fn distance(metric: Metric, a: &Value, b: &Value) -> Result<Value, Error> {
    let Some((a, b)) = sparse(a).zip(sparse(b)) else {
        return dense_pair(a, b).map(|(_, a, b)| Value::Float8(metric(a, b)));
    };
    check_lengths(Extended::SparseVec, a.dimensions(), b.dimensions())?;
    // No metric depends on the dimensions in which both are zero.
    let (mut a, mut b, mut left, mut right) = (a.pairs().peekable(), b.pairs().peekable(), Vec::new(), Vec::new());
    while let Some(index) = a.peek().into_iter().chain(b.peek()).map(|(index, _)| *index).min() {
        left.push(a.next_if(|(own, _)| *own == index).map_or(0.0, |(_, element)| element));
        right.push(b.next_if(|(own, _)| *own == index).map_or(0.0, |(_, element)| element));
    }
    Ok(Value::Float8(metric(&left, &right)))
}

fn bit_distance(metric: fn(&[u8], &[u8]) -> f64, a: &Value, b: &Value) -> Result<Value, Error> {
    let (a, b) = (a.datum::<BitString>()?, b.datum::<BitString>()?);
    check_lengths(Extended::Bit, a.length(), b.length()).map(|()| Value::Float8(metric(a.bytes(), b.bytes())))
}

fn out_of_range(direction: &str) -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("value out of range: {direction}"))
}

/// A result of arithmetic, in which an element that is not finite means an overflow.
fn computed(kind: Extended, elements: Vec<f32>) -> Result<Value, Error> {
    DenseVector::new(kind, elements).map(Value::of).map_err(|_| out_of_range("overflow"))
}

fn combine(a: &Value, b: &Value, operation: fn(f32, f32) -> f32) -> Result<Value, Error> {
    let (kind, a, b) = dense_pair(a, b)?;
    computed(kind, a.iter().zip(b).map(|(a, b)| operation(*a, *b)).collect())
}

fn multiply(_: &dyn EvalContext, a: &Value, b: &Value) -> Result<Value, Error> {
    let product = combine(a, b, |a, b| a * b)?;
    let mut triples = elements(&product)?.iter().zip(elements(a)?.iter().zip(elements(b)?));
    if triples.any(|(product, (a, b))| *product == 0.0 && *a != 0.0 && *b != 0.0) {
        return Err(out_of_range("underflow"));
    }
    Ok(product)
}

fn concatenate(_: &dyn EvalContext, a: &Value, b: &Value) -> Result<Value, Error> {
    DenseVector::new(a.datum::<DenseVector>()?.kind(), [elements(a)?, elements(b)?].concat()).map(Value::of)
}

fn subvector(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let (vector, start, count) = (a[0].datum::<DenseVector>()?, int(&a[1])?, int(&a[2])?);
    let [start, end] = [start, start + count].map(|at| (at - 1).clamp(0, vector.elements().len() as i64) as usize);
    DenseVector::new(vector.kind(), vector.elements().get(start..end).unwrap_or_default().to_vec()).map(Value::of)
}

fn normalize(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let length = norm(elements(&a[0])?);
    let scaled = |element: f32| (f64::from(element) / length) as f32;
    match sparse(&a[0]) {
        _ if length == 0.0 => Ok(a[0].clone()),
        Some(vector) => {
            let pairs = vector.pairs().map(|(index, element)| (index, scaled(element)));
            SparseVector::new(vector.dimensions(), pairs.collect()).map(Value::of)
        }
        None => computed(a[0].datum::<DenseVector>()?.kind(), elements(&a[0])?.iter().copied().map(scaled).collect()),
    }
}

fn quantize(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let elements = elements(&a[0])?;
    BitString::new(elements.len(), elements.iter().map(|element| *element > 0.0)).map(Value::of)
}

fn from_array(context: &dyn EvalContext, value: &Value, to: &Type) -> Result<Value, Error> {
    let array = value.as_array()?;
    if array.dimensions().len() > 1 {
        return Err(Error::new(SqlState::DATA_EXCEPTION, "array must be 1-D"));
    }
    let element = |value: &Value| match cast_scalar(context, value.clone(), array.element_type(), &Type::Float8)? {
        Value::Float8(number) => Ok(number as f32),
        Value::Null => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls")),
        other => Err(mismatch("double precision", &other)),
    };
    typed(array.values().iter().map(element).collect::<Result<_, _>>()?, to)
}

fn from_sparse(_: &dyn EvalContext, value: &Value, to: &Type) -> Result<Value, Error> {
    typed(value.datum::<SparseVector>()?.to_dense(to.extended().unwrap_or(Extended::Vector))?, to)
}

fn to_array(_: &dyn EvalContext, value: &Value, _: &Type) -> Result<Value, Error> {
    Ok(Array::new(Type::Float4, elements(value)?.iter().copied().map(Value::Float4).collect()).into())
}

/// The state of `sum` and `avg`.
struct ElementSums {
    kind: Extended,
    is_average: bool,
    sums: Vec<f64>,
    count: i64,
}

impl ElementSums {
    fn start(types: &[Type], is_average: bool) -> Box<dyn Accumulator> {
        let kind = types.first().and_then(Type::extended).unwrap_or(Extended::Vector);
        Box::new(ElementSums { kind, is_average, sums: Vec::new(), count: 0 })
    }

    fn add(&mut self, more: impl ExactSizeIterator<Item = f64>, count: i64) -> Result<(), Error> {
        if self.count == 0 {
            self.sums = vec![0.0; more.len()];
        }
        check_lengths(self.kind, self.sums.len(), more.len())?;
        self.sums.iter_mut().zip(more).for_each(|(sum, element)| *sum += element);
        self.count += count;
        Ok(())
    }
}

impl Accumulator for ElementSums {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        if arguments[0].is_null() {
            Ok(())
        } else {
            self.add(elements(&arguments[0])?.iter().copied().map(f64::from), 1)
        }
    }

    fn finish(&self) -> Result<Value, Error> {
        let divisor = if self.is_average { self.count as f64 } else { 1.0 };
        match self.count {
            0 => Ok(Value::Null),
            _ => computed(self.kind, self.sums.iter().map(|sum| (sum / divisor) as f32).collect()),
        }
    }

    fn save(&self) -> Result<Row, Error> {
        let sums = Array::new(Type::Float8, self.sums.iter().copied().map(Value::Float8).collect());
        Ok(vec![sums.into(), Value::Int64(self.count)])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        let sum = |value: &Value| if let Value::Float8(sum) = value { *sum } else { 0.0 };
        match int(&saved[1])? {
            0 => Ok(()),
            count => self.add(saved[0].as_array()?.values().iter().map(sum), count),
        }
    }

    fn memory(&self) -> usize {
        size_of_val(&self.sums[..])
    }
}
