//! The loops that all vector kernels share.
//!
//! Only one block's sum fits a 32-bit lane, and widening it is slow. The loops keep two 32-bit totals instead: of the
//! sums, which wraps, and of their upper halves. Together these determine the exact total.

use super::plain::{BLOCK_BYTES, Block, COLUMNS, Input, ROWS, Sums};

const PAIRS: usize = COLUMNS / 2;
/// A single token waits for memory, and processors do not prefetch across pages by themselves.
const PREFETCH_BYTES: usize = 4 * BLOCK_BYTES;

/// Sixteen `i32` in registers, one for each row.
///
/// # Safety
///
/// The type must have the layout of `[i32; 16]` and an alignment of at most 64. Callers of the methods must have
/// detected their instructions.
pub unsafe trait Lanes: Copy {
    /// Two columns of `i16`.
    type Pair: Copy;

    unsafe fn widen(weights: &[u8; 2 * ROWS]) -> Self::Pair;
    /// Returns the scales in both columns.
    unsafe fn spread(scales: &[u8; ROWS]) -> Self::Pair;
    unsafe fn scale(weights: Self::Pair, scales: Self::Pair) -> Self::Pair;
    /// Adds each column times its input.
    unsafe fn add_products(self, weights: Self::Pair, inputs: &[i16; 2]) -> Self;
    /// Adds with wrapping.
    unsafe fn add(self, other: Self) -> Self;
    /// Shifts right by 16 bits, with the sign.
    unsafe fn upper(self) -> Self;
    /// Accepts any address.
    unsafe fn prefetch(address: *const u8);
}

/// Computes [`super::plain::multiply`] for `GROUP` vectors at a time.
///
/// # Safety
///
/// The processor must have the instructions of `L`. The same holds for the other functions here.
#[inline(always)]
pub unsafe fn multiply<L: Lanes, const GROUP: usize>(blocks: &[Block], inputs: &[Input], sums: &mut [Sums]) {
    sums.fill(Sums::ZERO);
    for (block, inputs) in blocks.iter().zip(inputs.chunks_exact(sums.len())) {
        let (scales, weights) = (&block.as_chunks().0[0], block[ROWS..].as_chunks().0);
        // SAFETY: the caller has detected the instructions.
        unsafe {
            for line in 0..BLOCK_BYTES.div_ceil(64) {
                L::prefetch(block.as_ptr().wrapping_add(PREFETCH_BYTES + 64 * line));
            }
            let scales = L::spread(scales);
            let (groups, other_inputs) = inputs.as_chunks::<GROUP>();
            let (group_sums, other_sums) = sums.as_chunks_mut::<GROUP>();
            if !groups.is_empty() {
                let mut scaled = [scales; PAIRS];
                for (scaled, weights) in scaled.iter_mut().zip(weights) {
                    *scaled = L::scale(L::widen(weights), scales);
                }
                for (inputs, sums) in groups.iter().zip(group_sums) {
                    add_block::<L, GROUP>(
                        #[inline(always)]
                        |pair| scaled[pair],
                        inputs,
                        sums,
                    );
                }
            }
            for (inputs, sums) in other_inputs.chunks(3).zip(other_sums.chunks_mut(3)) {
                match inputs.len() {
                    1 => add_unscaled::<L, 1>(weights, scales, inputs, sums),
                    2 => add_unscaled::<L, 2>(weights, scales, inputs, sums),
                    _ => add_unscaled::<L, 3>(weights, scales, inputs, sums),
                }
            }
        }
    }
    for sums in sums {
        // SAFETY: both types are plain integers.
        let [wrapped, upper] = unsafe { core::mem::transmute::<Sums, [[i32; ROWS]; 2]>(*sums) };
        for (row, sum) in sums.0.iter_mut().enumerate() {
            *sum = (i64::from(upper[row]) << 16) + i64::from(wrapped[row].wrapping_sub(upper[row] << 16) as u32);
        }
    }
}

#[inline(always)]
unsafe fn add_unscaled<L: Lanes, const N: usize>(
    weights: &[[u8; 2 * ROWS]],
    scales: L::Pair,
    inputs: &[Input],
    sums: &mut [Sums],
) {
    // SAFETY: the caller has detected the instructions.
    unsafe {
        add_block::<L, N>(
            #[inline(always)]
            |pair| L::scale(L::widen(&weights[pair]), scales),
            inputs,
            sums,
        )
    }
}

/// Adds one block to the two totals of `N` vectors, which occupy the memory of `sums`.
#[inline(always)]
unsafe fn add_block<L: Lanes, const N: usize>(weights: impl Fn(usize) -> L::Pair, inputs: &[Input], sums: &mut [Sums]) {
    let (inputs, sums) = (&inputs[..N], &mut sums[..N]);
    // SAFETY: the caller has detected the instructions. `L` is plain integers, and two of it fit `Sums`.
    unsafe {
        let mut lanes = [core::mem::zeroed::<L>(); N];
        // The compiler does not unroll so long a loop, although that is faster.
        macro_rules! add_pairs {
            ($($pair:literal)*) => {$(
                let pair = weights($pair);
                for index in 0..N {
                    lanes[index] = lanes[index].add_products(pair, &inputs[index].as_chunks().0[$pair]);
                }
            )*};
        }
        add_pairs!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
        for index in 0..N {
            let [wrapped, upper] = &mut *(&raw mut sums[index]).cast::<[L; 2]>();
            *wrapped = wrapped.add(lanes[index]);
            *upper = upper.add(lanes[index].upper());
        }
    }
}
