//! The vector kernel's loops, shared by all architectures.
//!
//! A tile of `c` is two vectors high and up to six columns wide, so that its sums stay in registers. Everything here is
//! inlined into the architecture's `multiply`, which enables the instructions.

use std::slice;

use super::{DEPTH_MAX, Element, Product};

/// From this many columns, copying the rows of `a` into vectors once is faster than gathering them for every tile.
const COLUMNS_TO_REPACK: usize = 24;
/// Maximum pairs of vectors that are repacked at once: 256 KiB, which fit a second-level cache.
const REPACKED_MAX: usize = DEPTH_MAX as usize;

/// 32 bytes of elements. Every method needs the architecture's instructions, and pointers need no alignment.
pub trait Vector<T>: Copy {
    const LANES: usize = size_of::<Self>() / size_of::<T>();

    unsafe fn splat(value: T) -> Self;
    /// Reads `LANES / 2` pairs that start `stride` elements apart.
    unsafe fn gather(first: *const T, stride: usize) -> Self;
    unsafe fn fma(self, factor: Self, addend: Self) -> Self;
    unsafe fn canonical(self) -> Self;
}

/// One column of a tile.
type Column<T> = [<T as Element>::Vector; 2];

impl<T: Element> Product<'_, T> {
    const HEIGHT: usize = 2 * T::Vector::LANES;

    /// Computes a product with `k > 0`.
    ///
    /// # Safety
    /// The processor must have the architecture's vector instructions.
    #[inline(always)]
    pub(super) unsafe fn tiled(&mut self) {
        let block = REPACKED_MAX / self.k * Self::HEIGHT;
        let mut repacked = Vec::new();
        for top in (0..self.m).step_by(block) {
            let bottom = self.m.min(top + block);
            // An incomplete tile is always repacked, because gathering it would read beyond `a`.
            let first_repacked = if self.n >= COLUMNS_TO_REPACK { top } else { bottom - bottom % Self::HEIGHT };
            repacked.clear();
            repacked.reserve_exact((bottom - first_repacked).div_ceil(Self::HEIGHT) * self.k);
            for i in (first_repacked..bottom).step_by(Self::HEIGHT) {
                // SAFETY: the caller guarantees the instructions.
                unsafe { self.repack(i, &mut repacked) };
            }
            let mut j = 0;
            while j < self.n {
                let width = [6, 4, 2].into_iter().find(|width| j + width <= self.n).unwrap_or(1);
                for i in (top..bottom).step_by(Self::HEIGHT) {
                    let rows = i.checked_sub(first_repacked).map(|i| &repacked[i / Self::HEIGHT * self.k..][..self.k]);
                    // SAFETY: the columns exist, `j` is even, and the tiles above `first_repacked` are complete.
                    unsafe {
                        match width {
                            6 => self.tile::<6>(i, j, rows),
                            4 => self.tile::<4>(i, j, rows),
                            2 => self.tile::<2>(i, j, rows),
                            _ => self.tile::<1>(i, j, rows),
                        }
                    }
                }
                j += width;
            }
        }
    }

    /// Appends the `k` columns of the rows of `a` from the even row `i`. Missing rows are zero.
    #[inline(always)]
    unsafe fn repack(&self, i: usize, repacked: &mut Vec<Column<T>>) {
        if i + Self::HEIGHT <= self.m {
            for l in 0..self.k {
                // SAFETY: the tile is complete.
                repacked.push(unsafe { self.gather(i, l) });
            }
            return;
        }
        let start = repacked.len();
        // SAFETY: the caller guarantees the instructions.
        repacked.resize(start + self.k, [unsafe { T::Vector::splat(T::ZERO) }; 2]);
        for row in i..self.m {
            for (l, column) in repacked[start..].iter_mut().enumerate() {
                Self::lanes(column)[row - i] = self.element(self.a, self.m, row, l);
            }
        }
    }

    /// Reads column `l < k` of `HEIGHT` existing rows of `a`, from the even row `i`.
    #[inline(always)]
    unsafe fn gather(&self, i: usize, l: usize) -> Column<T> {
        // SAFETY: these rows occupy the elements from `i · k` to `(i + HEIGHT) · k`.
        unsafe {
            let upper = self.a.as_ptr().cast::<T>().add(i * self.k + 2 * l);
            let lower = upper.add(T::Vector::LANES * self.k);
            [T::Vector::gather(upper, 2 * self.k), T::Vector::gather(lower, 2 * self.k)]
        }
    }

    /// Computes `WIDTH` existing columns from the even column `j`. The tile must be complete unless it is repacked.
    #[inline(always)]
    unsafe fn tile<const WIDTH: usize>(&mut self, i: usize, j: usize, repacked: Option<&[Column<T>]>) {
        // SAFETY: the caller guarantees the rows and columns, and `l < k`.
        unsafe {
            let mut sums = [[T::Vector::splat(T::ZERO); 2]; WIDTH];
            if let Some(repacked) = repacked {
                for (l, rows) in repacked.iter().enumerate() {
                    self.step(&mut sums, *rows, j, l);
                }
            } else {
                for l in 0..self.k {
                    self.step(&mut sums, self.gather(i, l), j, l);
                }
            }
            for (column, sum) in sums.into_iter().enumerate() {
                self.add_column(i, j + column, sum);
            }
        }
    }

    /// Adds term `l` to every sum of a tile.
    #[inline(always)]
    unsafe fn step<const WIDTH: usize>(&self, sums: &mut [Column<T>; WIDTH], rows: Column<T>, j: usize, l: usize) {
        for (column, sum) in sums.iter_mut().enumerate() {
            let index = (j + column / 2 * 2) * self.k + l * WIDTH.min(2);
            // SAFETY: the tile's columns occupy the elements from `j · k` to `(j + WIDTH) · k`.
            unsafe {
                let factor = T::Vector::splat(self.b.as_ptr().cast::<T>().add(index).add(column % 2).read_unaligned());
                *sum = [rows[0].fma(factor, sum[0]), rows[1].fma(factor, sum[1])];
            }
        }
    }

    #[inline(always)]
    unsafe fn add_column(&mut self, i: usize, j: usize, sums: Column<T>) {
        if i + Self::HEIGHT > self.m {
            for (row, sum) in (i..self.m).zip(Self::lanes(&mut { sums })) {
                self.add(row, j, *sum);
            }
            return;
        }
        let bytes = &mut self.c[(i + j * self.ldc) * size_of::<T>()..][..size_of::<Column<T>>()];
        let column = bytes.as_mut_ptr().cast::<Column<T>>();
        // SAFETY: `bytes` has the size of a column, and any bits are a valid vector.
        unsafe {
            let (alpha, old) = (T::Vector::splat(self.alpha), column.read_unaligned());
            column.write_unaligned([alpha.fma(sums[0], old[0]).canonical(), alpha.fma(sums[1], old[1]).canonical()]);
        }
    }

    #[inline(always)]
    fn lanes(column: &mut Column<T>) -> &mut [T] {
        // SAFETY: a vector has the layout of an array of its elements.
        unsafe { slice::from_raw_parts_mut(column.as_mut_ptr().cast(), Self::HEIGHT) }
    }
}
