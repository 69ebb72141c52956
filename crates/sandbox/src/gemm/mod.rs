//! Matrix products with the same bits on every machine: `c += alpha · a · b`.
//!
//! Each element is one chain of fused multiply-adds in a fixed order, which `plain` defines. The vector kernels compute
//! several elements at once but never split a chain, so their width and tiling cannot affect a result.
//!
//! The layout is that of OpenBLAS's packed operands. `a` has `m` rows and `b` has `n` columns, each of `k` elements and
//! interleaved in pairs. `c` is column-major. Elements are little-endian and need no alignment.
//!
//! This module uses only `std`, so that `rustc` alone can compile it for another architecture.

#[cfg(target_arch = "x86_64")]
#[path = "avx2.rs"]
mod arch;
#[cfg(target_arch = "aarch64")]
#[path = "neon.rs"]
mod arch;
mod element;
mod tiles;

use std::ops::Range;

pub use element::Element;

/// Maximum `k`.
pub const DEPTH_MAX: u32 = 4096;
/// Maximum `m · n · k`, which bounds the duration of one call.
pub const VOLUME_MAX: u64 = 1 << 32;

/// An implementation of the product. Both give the same bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kernel {
    /// One element at a time.
    Plain,
    /// AVX2 with FMA, or NEON. On a processor without them, it is the same as `Plain`.
    Vector,
}

impl Kernel {
    /// The code that runs on this processor: `avx2`, `neon` or `plain`.
    #[must_use]
    pub fn name(self) -> &'static str {
        if self.uses_vectors() { arch::NAME } else { "plain" }
    }

    fn uses_vectors(self) -> bool {
        self == Self::Vector && arch::is_supported()
    }
}

/// A product whose operands are within the limits and have the lengths that their sizes require.
pub struct Product<'a, T> {
    m: usize,
    n: usize,
    k: usize,
    alpha: T,
    a: &'a [u8],
    b: &'a [u8],
    c: &'a mut [u8],
    /// Elements from one column of `c` to the next; at least `m`.
    ldc: usize,
}

impl<'a, T: Element> Product<'a, T> {
    /// Checks a program's arguments. `alpha` holds a float's bits, and the others are `i32`s in the low half.
    ///
    /// Returns `None` if a size is negative or beyond its limit, `ldc < m`, an operand leaves the memory, or `c`
    /// overlaps `a` or `b`. The gaps between the columns of `c` count as part of it.
    pub fn new(memory: &'a mut [u8], [m, n, k, alpha, a, b, c, ldc]: [u64; 8]) -> Option<Self> {
        let size = |argument: u64| usize::try_from(argument as i32).ok();
        let (m, n, k, ldc) = (size(m)?, size(n)?, size(k)?, size(ldc)?);
        if ldc < m || k > DEPTH_MAX as usize || (m * n).checked_mul(k)? > VOLUME_MAX as usize {
            return None;
        }
        let range = |address: u64, elements: usize| {
            let start = address as u32 as usize;
            let end = elements.checked_mul(size_of::<T>())?.checked_add(start)?;
            (end <= memory.len()).then_some(if elements == 0 { 0..0 } else { start..end })
        };
        let span = if m * n == 0 { 0 } else { (n - 1) * ldc + m };
        let (a, b, Range { start, end }) = (range(a, m * k)?, range(b, n * k)?, range(c, span)?);
        let (rest, after) = memory.split_at_mut(end);
        let (before, c) = rest.split_at_mut(start);
        let (before, after) = (&*before, &*after);
        let outside_c = |range: Range<usize>| match range.start.checked_sub(end) {
            Some(start) => after.get(start..range.end - end),
            None => before.get(range),
        };
        Some(Self { m, n, k, alpha: T::from_low_bits(alpha), a: outside_c(a)?, b: outside_c(b)?, c, ldc })
    }

    /// `m`, `n` and `k`.
    #[must_use]
    pub fn sizes(&self) -> [u64; 3] {
        [self.m, self.n, self.k].map(|size| size as u64)
    }

    /// Adds the product to `c`.
    pub fn compute(mut self, kernel: Kernel) {
        // An empty product can be free although its other size is huge, so no loop may run over that size.
        if self.c.is_empty() {
            return;
        }
        if kernel.uses_vectors() && self.k > 0 {
            // SAFETY: the processor has the instructions.
            unsafe { arch::multiply(&mut self) }
        } else {
            self.plain();
        }
    }

    fn plain(&mut self) {
        for j in 0..self.n {
            for i in 0..self.m {
                let mut sum = T::ZERO;
                for l in 0..self.k {
                    sum = self.element(self.a, self.m, i, l).fma(self.element(self.b, self.n, j, l), sum);
                }
                self.add(i, j, sum);
            }
        }
    }

    /// Element `l` of one of the `lines` rows of `a` or columns of `b`. An odd last line has no partner.
    #[inline(always)]
    fn element(&self, operand: &[u8], lines: usize, line: usize, l: usize) -> T {
        let first = line - line % 2;
        T::read(operand, first * self.k + l * (lines - first).min(2) + line % 2)
    }

    #[inline(always)]
    fn add(&mut self, i: usize, j: usize, sum: T) {
        let index = i + j * self.ldc;
        self.alpha.fma(sum, T::read(self.c, index)).canonical().write(self.c, index);
    }
}
