//! The kernel for AVX2.

use core::arch::x86_64::*;

use super::lanes::{self, Lanes};
use super::plain::{Block, Input, ROWS, Sums};

#[target_feature(enable = "avx2")]
pub fn multiply(blocks: &[Block], inputs: &[Input], sums: &mut [Sums]) {
    // SAFETY: this function requires the same instructions.
    unsafe { lanes::multiply::<[__m256i; 2], 4>(blocks, inputs, sums) }
}

#[target_feature(enable = "avx2,bmi2")]
pub fn run<T>(code: impl FnOnce() -> T) -> T {
    code()
}

/// Keeps the compiler from reordering the additions, which would spill the products to the stack.
#[inline]
#[target_feature(enable = "avx2")]
fn pinned(mut sum: __m256i) -> __m256i {
    // SAFETY: the assembly is only a comment, so it executes nothing.
    unsafe { core::arch::asm!("/* {} */", inout(ymm_reg) sum, options(nomem, nostack, preserves_flags)) };
    sum
}

// SAFETY: the type holds 16 `i32` in order, and each load stays within the array that it is given.
unsafe impl Lanes for [__m256i; 2] {
    type Pair = Self;

    #[inline(always)]
    unsafe fn widen(weights: &[u8; 2 * ROWS]) -> Self::Pair {
        unsafe {
            let halves = weights.as_ptr().cast::<__m128i>();
            [_mm256_cvtepi8_epi16(halves.read_unaligned()), _mm256_cvtepi8_epi16(halves.add(1).read_unaligned())]
        }
    }

    #[inline(always)]
    unsafe fn spread(scales: &[u8; ROWS]) -> Self::Pair {
        unsafe {
            let all = _mm_loadu_si128(scales.as_ptr().cast());
            [_mm256_cvtepu8_epi16(_mm_unpacklo_epi8(all, all)), _mm256_cvtepu8_epi16(_mm_unpackhi_epi8(all, all))]
        }
    }

    #[inline(always)]
    unsafe fn scale(weights: Self::Pair, scales: Self::Pair) -> Self::Pair {
        unsafe { [_mm256_mullo_epi16(weights[0], scales[0]), _mm256_mullo_epi16(weights[1], scales[1])] }
    }

    #[inline(always)]
    unsafe fn add_products(self, weights: Self::Pair, inputs: &[i16; 2]) -> Self {
        unsafe {
            let inputs = _mm256_set1_epi32(inputs.as_ptr().cast::<i32>().read_unaligned());
            [
                pinned(_mm256_add_epi32(self[0], _mm256_madd_epi16(weights[0], inputs))),
                pinned(_mm256_add_epi32(self[1], _mm256_madd_epi16(weights[1], inputs))),
            ]
        }
    }

    #[inline(always)]
    unsafe fn add(self, other: Self) -> Self {
        unsafe { [_mm256_add_epi32(self[0], other[0]), _mm256_add_epi32(self[1], other[1])] }
    }

    #[inline(always)]
    unsafe fn upper(self) -> Self {
        unsafe { [_mm256_srai_epi32::<16>(self[0]), _mm256_srai_epi32::<16>(self[1])] }
    }

    #[inline(always)]
    unsafe fn prefetch(address: *const u8) {
        unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
    }
}
