//! Vectors for x86-64 with AVX2 and FMA.

use std::arch::x86_64::*;

use super::tiles::Vector;
use super::{Element, Product};

pub const NAME: &str = "avx2";

pub type F64x4 = __m256d;
pub type F32x8 = __m256;

pub fn is_supported() -> bool {
    is_x86_feature_detected!("avx2") && is_x86_feature_detected!("fma")
}

#[target_feature(enable = "avx2,fma")]
pub fn multiply<T: Element>(product: &mut Product<'_, T>) {
    // SAFETY: this function enables the instructions.
    unsafe { product.tiled() }
}

impl Vector<f64> for F64x4 {
    #[inline(always)]
    unsafe fn splat(value: f64) -> Self {
        unsafe { _mm256_set1_pd(value) }
    }

    #[inline(always)]
    unsafe fn gather(first: *const f64, stride: usize) -> Self {
        unsafe { _mm256_loadu2_m128d(first.add(stride), first) }
    }

    #[inline(always)]
    unsafe fn fma(self, factor: Self, addend: Self) -> Self {
        unsafe { _mm256_fmadd_pd(self, factor, addend) }
    }

    #[inline(always)]
    unsafe fn canonical(self) -> Self {
        unsafe { _mm256_blendv_pd(self, Self::splat(f64::CANONICAL_NAN), _mm256_cmp_pd::<_CMP_UNORD_Q>(self, self)) }
    }
}

impl Vector<f32> for F32x8 {
    #[inline(always)]
    unsafe fn splat(value: f32) -> Self {
        unsafe { _mm256_set1_ps(value) }
    }

    #[inline(always)]
    unsafe fn gather(first: *const f32, stride: usize) -> Self {
        unsafe {
            let pair = |index: usize| first.add(index * stride).cast::<f64>().read_unaligned();
            _mm256_castpd_ps(_mm256_setr_pd(pair(0), pair(1), pair(2), pair(3)))
        }
    }

    #[inline(always)]
    unsafe fn fma(self, factor: Self, addend: Self) -> Self {
        unsafe { _mm256_fmadd_ps(self, factor, addend) }
    }

    #[inline(always)]
    unsafe fn canonical(self) -> Self {
        unsafe { _mm256_blendv_ps(self, Self::splat(f32::CANONICAL_NAN), _mm256_cmp_ps::<_CMP_UNORD_Q>(self, self)) }
    }
}
