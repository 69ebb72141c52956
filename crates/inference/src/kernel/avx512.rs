//! The kernel for AVX-512 VNNI.

use core::arch::x86_64::*;

use super::lanes::{self, Lanes};
use super::plain::{Block, Input, ROWS, Sums};

#[target_feature(enable = "avx512bw,avx512vnni")]
pub fn multiply(blocks: &[Block], inputs: &[Input], sums: &mut [Sums]) {
    // SAFETY: this function requires the same instructions.
    unsafe { lanes::multiply::<__m512i, 8>(blocks, inputs, sums) }
}

// SAFETY: the type holds 16 `i32` in order, and each load stays within the array that it is given.
unsafe impl Lanes for __m512i {
    type Pair = Self;

    #[inline(always)]
    unsafe fn widen(weights: &[u8; 2 * ROWS]) -> Self::Pair {
        unsafe { _mm512_cvtepi8_epi16(_mm256_loadu_si256(weights.as_ptr().cast())) }
    }

    #[inline(always)]
    unsafe fn spread(scales: &[u8; ROWS]) -> Self::Pair {
        unsafe {
            let wide = _mm512_cvtepu8_epi32(_mm_loadu_si128(scales.as_ptr().cast()));
            _mm512_or_si512(wide, _mm512_slli_epi32::<16>(wide))
        }
    }

    #[inline(always)]
    unsafe fn scale(weights: Self::Pair, scales: Self::Pair) -> Self::Pair {
        unsafe { _mm512_mullo_epi16(weights, scales) }
    }

    #[inline(always)]
    unsafe fn add_products(self, weights: Self::Pair, inputs: &[i16; 2]) -> Self {
        unsafe { _mm512_dpwssd_epi32(self, weights, _mm512_set1_epi32(inputs.as_ptr().cast::<i32>().read_unaligned())) }
    }

    #[inline(always)]
    unsafe fn add(self, other: Self) -> Self {
        unsafe { _mm512_add_epi32(self, other) }
    }

    #[inline(always)]
    unsafe fn upper(self) -> Self {
        unsafe { _mm512_srai_epi32::<16>(self) }
    }

    #[inline(always)]
    unsafe fn prefetch(address: *const u8) {
        unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
    }
}
