//! Vectors for aarch64. NEON has twice as many registers as AVX2, of half the width, so each vector takes two.

use std::arch::aarch64::*;

use super::tiles::Vector;
use super::{Element, Product};

pub const NAME: &str = "neon";

pub type F64x4 = [float64x2_t; 2];
pub type F32x8 = [float32x4_t; 2];

pub fn is_supported() -> bool {
    cfg!(target_endian = "little")
}

#[target_feature(enable = "neon")]
pub fn multiply<T: Element>(product: &mut Product<'_, T>) {
    // SAFETY: this function enables the instructions.
    unsafe { product.tiled() }
}

impl Vector<f64> for F64x4 {
    #[inline(always)]
    unsafe fn splat(value: f64) -> Self {
        unsafe { [vdupq_n_f64(value); 2] }
    }

    #[inline(always)]
    unsafe fn gather(first: *const f64, stride: usize) -> Self {
        unsafe {
            let pair = |index: usize| first.add(index * stride).cast::<float64x2_t>().read_unaligned();
            [pair(0), pair(1)]
        }
    }

    #[inline(always)]
    unsafe fn fma(self, factor: Self, addend: Self) -> Self {
        unsafe { [vfmaq_f64(addend[0], self[0], factor[0]), vfmaq_f64(addend[1], self[1], factor[1])] }
    }

    #[inline(always)]
    unsafe fn canonical(self) -> Self {
        unsafe { self.map(|half| vbslq_f64(vceqq_f64(half, half), half, vdupq_n_f64(f64::CANONICAL_NAN))) }
    }
}

impl Vector<f32> for F32x8 {
    #[inline(always)]
    unsafe fn splat(value: f32) -> Self {
        unsafe { [vdupq_n_f32(value); 2] }
    }

    #[inline(always)]
    unsafe fn gather(first: *const f32, stride: usize) -> Self {
        unsafe {
            let pair = |index: usize| first.add(index * stride).cast::<float32x2_t>().read_unaligned();
            [vcombine_f32(pair(0), pair(1)), vcombine_f32(pair(2), pair(3))]
        }
    }

    #[inline(always)]
    unsafe fn fma(self, factor: Self, addend: Self) -> Self {
        unsafe { [vfmaq_f32(addend[0], self[0], factor[0]), vfmaq_f32(addend[1], self[1], factor[1])] }
    }

    #[inline(always)]
    unsafe fn canonical(self) -> Self {
        unsafe { self.map(|half| vbslq_f32(vceqq_f32(half, half), half, vdupq_n_f32(f32::CANONICAL_NAN))) }
    }
}
