//! Operations on values, which are `i32` with 12 fraction bits. All accept every input. Halves round up.
//!
//! The functions are inlined so that [`Kernel::run`](crate::Kernel::run) can vectorise them.

use crate::tables::{EXPONENTIAL, LOGISTIC, MIDDLE};

pub const FRACTION_BITS: u32 = 12;
pub const GAIN_BITS: u32 = 16;
pub const ROTARY_BITS: u32 = 14;
/// The largest magnitude of a quantised input or query.
pub const INPUT_MAX: u32 = 2047;
/// The largest magnitude of a quantised weight, key or value.
pub const WEIGHT_MAX: u32 = 127;
/// The largest magnitude of a query or key in the second format. Two signed bytes hold it.
pub const WIDE_MAX: u32 = 257 * WEIGHT_MAX;

#[inline(always)]
pub fn round(value: i64, bits: u32) -> i64 {
    (value + ((1 << bits) >> 1)) >> bits
}

#[inline(always)]
fn saturate(value: i64) -> i32 {
    value.clamp(i32::MIN.into(), i32::MAX.into()) as i32
}

/// The number `mantissa / 2^(30 + exponent % 64)`.
#[derive(Clone, Copy, Default)]
pub struct Factor {
    pub mantissa: u16,
    pub exponent: u16,
}

impl Factor {
    pub const SHIFT_MIN: u32 = 30;
    pub const EXPONENTS: u16 = 64;

    /// Approximates the ratio of two positive numbers below 2⁹⁶ from below.
    pub fn ratio(numerator: u128, denominator: u128) -> Self {
        let exponent = (15 + denominator.ilog2()).saturating_sub(numerator.ilog2() + Self::SHIFT_MIN);
        let exponent = exponent.min(u32::from(Self::EXPONENTS) - 1);
        let mantissa = (numerator << (Self::SHIFT_MIN + exponent)) / denominator;
        Self { mantissa: mantissa.try_into().unwrap_or(u16::MAX), exponent: exponent as u16 }
    }

    /// `sum · peak · self`, rounded once, for a sum of magnitude below 2⁴² and a peak of at most 2³¹.
    #[inline(always)]
    pub fn apply(self, sum: i64, peak: u32) -> i32 {
        // Vector instructions multiply unsigned 32-bit numbers, so the product is made positive and split.
        let positive = (sum * i64::from(self.mantissa) + (1 << 58)) as u64;
        let (high, low) = (u64::from((positive >> 29) as u32), positive % (1 << 29));
        let peak = u64::from(peak);
        let upper = (high * peak + ((low * peak) >> 29)) as i64 - (peak << 29) as i64;
        saturate(round(upper >> (self.exponent % Self::EXPONENTS), 1))
    }
}

/// Maps a vector's values to small integers, so that its largest magnitude becomes a given limit.
#[derive(Clone, Copy)]
pub struct Quantiser {
    /// The largest magnitude, at least 1.
    pub peak: u32,
    multiplier: i32,
    bits: u32,
}

impl Quantiser {
    #[inline(always)]
    pub fn new(values: &[i32], limit: u32) -> Self {
        let mut peak = 1;
        for value in values {
            peak = value.unsigned_abs().max(peak);
        }
        let bits = (30 - limit.ilog2()).min(20) + peak.ilog2();
        Self { peak, multiplier: ((u64::from(limit) << bits) / u64::from(peak)) as i32, bits }
    }

    #[inline(always)]
    pub fn apply(self, value: i32) -> i16 {
        round(i64::from(value) * i64::from(self.multiplier), self.bits) as i16
    }
}

/// RMSNorm of at most 2¹⁶ values.
#[inline(always)]
pub fn normalise(values: &[i32], gains: &[u8], epsilon: u32, output: &mut [i32]) {
    let squares: u128 = values.iter().map(|value| u128::from(u64::from(value.unsigned_abs()).pow(2))).sum();
    // The root has 28 fraction bits. It is below 256 only if all values are zero.
    let root = ((squares << 32) / values.len() as u128 + (u128::from(epsilon) << 24)).isqrt().max(256);
    let inverse = ((1 << (30 + root.ilog2())) / root) as i32;
    let bits = root.ilog2() - 6;
    for ((output, value), gain) in output.iter_mut().zip(values).zip(gains.as_chunks().0) {
        // 20 fraction bits. No value is much more than 256 times the root.
        let normal = round(i64::from(*value) * i64::from(inverse), bits) as i32;
        let product = i64::from(normal) * i64::from(i32::from_le_bytes(*gain));
        *output = saturate(round(product, 20 + GAIN_BITS - FRACTION_BITS));
    }
}

/// Turns each pair of a head by its angle in a row of the rotary table.
#[inline(always)]
pub fn rotate(head: &mut [i32], angles: &[u8]) {
    for (pair, &[a, b, c, d]) in head.as_chunks_mut::<2>().0.iter_mut().zip(angles.as_chunks().0) {
        let (cosine, sine) = (i64::from(i16::from_le_bytes([a, b])), i64::from(i16::from_le_bytes([c, d])));
        let (x, y) = (i64::from(pair[0]), i64::from(pair[1]));
        pair[0] = saturate(round(x * cosine - y * sine, ROTARY_BITS));
        pair[1] = saturate(round(x * sine + y * cosine, ROTARY_BITS));
    }
}

/// SiLU(gate) · up.
#[inline(always)]
pub fn gated(gate: i32, up: i32) -> i32 {
    let index = (round(gate.into(), FRACTION_BITS - 8) + MIDDLE as i64).clamp(0, 2 * MIDDLE as i64);
    let product = i128::from(i64::from(gate) * i64::from(up)) * i128::from(LOGISTIC[index as usize]);
    saturate(round((product >> (14 + FRACTION_BITS)) as i64, 1))
}

/// About 65535 · 2^(−distance / 256).
#[inline(always)]
pub fn exponential(distance: u32) -> u32 {
    u32::from(EXPONENTIAL[distance as usize % 256]) >> (distance / 256).min(16)
}
