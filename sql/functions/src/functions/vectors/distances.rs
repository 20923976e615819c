//! Distances between vectors of equal length.
//!
//! Sums run in a fixed number of lanes, which the compiler maps to SIMD registers. The order of summation is thus part
//! of the code, and every host computes the same value.

const LANES: usize = 16;

pub(super) type Metric = fn(&[f32], &[f32]) -> f64;

/// The sum of a term over all pairs of elements.
#[inline(always)]
fn sum(a: &[f32], b: &[f32], term: impl Fn(f32, f32) -> f32) -> f64 {
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<LANES>(), b.as_chunks::<LANES>());
    let mut lanes = [0.0; LANES];
    for (a, b) in a.iter().zip(b) {
        lanes = std::array::from_fn(|lane| lanes[lane] + term(a[lane], b[lane]));
    }
    let rest = a_rest.iter().zip(b_rest).map(|(a, b)| term(*a, *b));
    lanes.into_iter().chain(rest).fold(0.0, |total, part| total + part).into()
}

pub(super) fn inner_product(a: &[f32], b: &[f32]) -> f64 {
    sum(a, b, |a, b| a * b)
}

pub(super) fn l1(a: &[f32], b: &[f32]) -> f64 {
    sum(a, b, |a, b| (a - b).abs())
}

pub(super) fn l2(a: &[f32], b: &[f32]) -> f64 {
    sum(a, b, |a, b| (a - b) * (a - b)).sqrt()
}

/// NaN if either vector is zero.
pub(super) fn cosine(a: &[f32], b: &[f32]) -> f64 {
    1.0 - (inner_product(a, b) / (inner_product(a, a) * inner_product(b, b)).sqrt()).clamp(-1.0, 1.0)
}

pub(super) fn norm(a: &[f32]) -> f64 {
    a.iter().fold(0.0, |total, element| total + f64::from(*element) * f64::from(*element)).sqrt()
}

fn count_bits(a: &[u8], b: &[u8], combine: impl Fn(u8, u8) -> u8) -> f64 {
    a.iter().zip(b).map(|(a, b)| u64::from(combine(*a, *b).count_ones())).sum::<u64>() as f64
}

pub(super) fn hamming(a: &[u8], b: &[u8]) -> f64 {
    count_bits(a, b, |a, b| a ^ b)
}

pub(super) fn jaccard(a: &[u8], b: &[u8]) -> f64 {
    let common = count_bits(a, b, |a, b| a & b);
    if common == 0.0 { 1.0 } else { 1.0 - common / count_bits(a, b, |a, b| a | b) }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn lanes_give_the_plain_sum_at_every_length() {
        let mut random = StdRng::seed_from_u64(1);
        for length in 1..=3 * LANES + 1 {
            let [a, b] = [(); 2].map(|()| Vec::from_iter((0..length).map(|_| random.random_range(-1.0..1.0f32))));
            let plain = |term: fn(f64, f64) -> f64| a.iter().zip(&b).map(|(a, b)| term((*a).into(), (*b).into())).sum();
            let expected: [f64; 3] = [plain(|a, b| a * b), plain(|a, b| (a - b).abs()), plain(|a, b| (a - b).powi(2))];
            for (found, expected) in [inner_product(&a, &b), l1(&a, &b), l2(&a, &b).powi(2)].into_iter().zip(expected) {
                assert!((found - expected).abs() < 1e-4, "length {length}: {found} and {expected}");
            }
        }
    }
}
