//! The two types of matrix elements.

use std::cmp::Ordering;

use super::arch;
use super::tiles::Vector;

/// `f32` or `f64`.
pub trait Element: Copy {
    /// This architecture's vector of such elements.
    type Vector: Vector<Self>;
    /// Positive zero.
    const ZERO: Self;
    /// The only NaN that a product stores.
    const CANONICAL_NAN: Self;

    /// Reinterprets as many bits as the type has.
    fn from_low_bits(bits: u64) -> Self;
    /// Reads the element with this index.
    fn read(bytes: &[u8], index: usize) -> Self;
    /// Overwrites the element with this index.
    fn write(self, bytes: &mut [u8], index: usize);
    /// `self · factor + addend`, rounded once.
    fn fma(self, factor: Self, addend: Self) -> Self;
    /// Replaces any NaN with the canonical one.
    fn canonical(self) -> Self;
}

macro_rules! element {
    ($float:ty, $vector:ty, $nan:literal, $fma:path) => {
        impl Element for $float {
            type Vector = $vector;
            const ZERO: Self = 0.0;
            const CANONICAL_NAN: Self = Self::from_bits($nan);

            fn from_low_bits(bits: u64) -> Self {
                Self::read(&bits.to_le_bytes(), 0)
            }

            #[inline(always)]
            fn read(bytes: &[u8], index: usize) -> Self {
                Self::from_le_bytes(bytes.as_chunks().0[index])
            }

            #[inline(always)]
            fn write(self, bytes: &mut [u8], index: usize) {
                bytes.as_chunks_mut().0[index] = self.to_le_bytes();
            }

            #[inline(always)]
            fn fma(self, factor: Self, addend: Self) -> Self {
                $fma(self, factor, addend)
            }

            #[inline(always)]
            fn canonical(self) -> Self {
                Self::from_bits(if self.is_nan() { $nan } else { self.to_bits() })
            }
        }
    };
}

element!(f64, arch::F64x4, 0x7ff8_0000_0000_0000, f64::mul_add);
element!(f32, arch::F32x8, 0x7fc0_0000, fma_f32);

/// Replaces `f32::mul_add`, which rounds some subnormal results twice on a processor without FMA (Rust 1.95).
#[inline(always)]
fn fma_f32(x: f32, y: f32, z: f32) -> f32 {
    // The product is exact. Rounding the sum again is harmless unless it is now halfway between two `f32`s.
    let (product, z) = (f64::from(x) * f64::from(y), f64::from(z));
    let sum = product + z;
    if sum.to_bits().trailing_zeros() < f64::MANTISSA_DIGITS - f32::MANTISSA_DIGITS - 1 {
        return sum as f32;
    }
    // Knuth's TwoSum gives the exact error, or NaN if the sum is not finite. Its sign breaks the tie.
    let added = sum - product;
    let error = (product - (sum - added)) + (z - added);
    match error.partial_cmp(&0.0) {
        Some(Ordering::Greater) => sum.next_up() as f32,
        Some(Ordering::Less) => sum.next_down() as f32,
        _ => sum as f32,
    }
}
