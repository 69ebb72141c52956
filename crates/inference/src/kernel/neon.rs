//! The kernel for Arm NEON. A pair has two registers for its first column, then two for its second.

use core::arch::aarch64::*;

use super::lanes::{self, Lanes};
use super::plain::{Block, Input, ROWS, Sums};

#[target_feature(enable = "neon")]
pub fn multiply(blocks: &[Block], inputs: &[Input], sums: &mut [Sums]) {
    // SAFETY: this function requires the same instructions.
    unsafe { lanes::multiply::<[int32x4_t; 4], 4>(blocks, inputs, sums) }
}

// SAFETY: the type holds 16 `i32` in order, and each load stays within the array that it is given.
unsafe impl Lanes for [int32x4_t; 4] {
    type Pair = [int16x8_t; 4];

    #[inline(always)]
    unsafe fn widen(weights: &[u8; 2 * ROWS]) -> Self::Pair {
        unsafe {
            let int8x16x2_t(first, second) = vld2q_s8(weights.as_ptr().cast());
            [vmovl_s8(vget_low_s8(first)), vmovl_high_s8(first), vmovl_s8(vget_low_s8(second)), vmovl_high_s8(second)]
        }
    }

    #[inline(always)]
    unsafe fn spread(scales: &[u8; ROWS]) -> Self::Pair {
        unsafe {
            let all = vld1q_u8(scales.as_ptr());
            let low = vreinterpretq_s16_u16(vmovl_u8(vget_low_u8(all)));
            let high = vreinterpretq_s16_u16(vmovl_high_u8(all));
            [low, high, low, high]
        }
    }

    #[inline(always)]
    unsafe fn scale(weights: Self::Pair, scales: Self::Pair) -> Self::Pair {
        unsafe { core::array::from_fn(|part| vmulq_s16(weights[part], scales[part])) }
    }

    #[inline(always)]
    unsafe fn add_products(self, weights: Self::Pair, inputs: &[i16; 2]) -> Self {
        unsafe {
            let ([a, b, c, d], [x, y]) = (weights, *inputs);
            [
                vmlal_n_s16(vmlal_n_s16(self[0], vget_low_s16(a), x), vget_low_s16(c), y),
                vmlal_high_n_s16(vmlal_high_n_s16(self[1], a, x), c, y),
                vmlal_n_s16(vmlal_n_s16(self[2], vget_low_s16(b), x), vget_low_s16(d), y),
                vmlal_high_n_s16(vmlal_high_n_s16(self[3], b, x), d, y),
            ]
        }
    }

    #[inline(always)]
    unsafe fn add(self, other: Self) -> Self {
        unsafe { core::array::from_fn(|part| vaddq_s32(self[part], other[part])) }
    }

    #[inline(always)]
    unsafe fn upper(self) -> Self {
        unsafe { self.map(|part| vshrq_n_s32::<16>(part)) }
    }

    #[inline(always)]
    unsafe fn prefetch(address: *const u8) {
        unsafe {
            core::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(readonly, nostack, preserves_flags))
        }
    }
}
