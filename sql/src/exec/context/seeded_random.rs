//! The random numbers of a session that has called `setseed`.
//!
//! The generator is xoroshiro128**, seeded with SplitMix64. PostgreSQL has the same, so a seed gives the same numbers.

/// The bits of a `float8`'s fraction.
const FRACTION_BITS: u32 = 52;

pub(super) struct SeededRandom([u64; 2]);

impl SeededRandom {
    /// `seed` is between -1 and 1.
    pub(super) fn new(seed: f64) -> SeededRandom {
        let mut counter = ((((1_u64 << FRACTION_BITS) - 1) as f64 * seed) as i64).cast_unsigned();
        SeededRandom([(); 2].map(|()| {
            counter = counter.wrapping_add(0x9E37_79B9_7F4A_7C15);
            let mixed = (counter ^ (counter >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            mixed ^ (mixed >> 31)
        }))
    }

    /// The next number in [0, 1).
    pub(super) fn draw(&mut self) -> f64 {
        let [first, second] = self.0;
        let both = first ^ second;
        self.0 = [first.rotate_left(24) ^ both ^ (both << 16), both.rotate_left(37)];
        let bits = first.wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        (bits >> (u64::BITS - FRACTION_BITS)) as f64 / (1_u64 << FRACTION_BITS) as f64
    }
}
