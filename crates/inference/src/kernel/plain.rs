//! The definition of blocks and of their product.

pub const ROWS: usize = 16;
pub const COLUMNS: usize = 32;
pub const BLOCK_BYTES: usize = ROWS + ROWS * COLUMNS;

/// An unsigned scale for each row, then the signed weights in the order of [`offset`].
pub type Block = [u8; BLOCK_BYTES];
/// The part of a vector that one block multiplies.
pub type Input = [i16; COLUMNS];

/// One vector's product with each row.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(C, align(64))]
pub struct Sums(pub [i64; ROWS]);

impl Sums {
    pub const ZERO: Self = Self([0; ROWS]);
}

/// Two columns of all rows lie together, so each lane of a register sums one row.
#[inline(always)]
pub fn offset(row: usize, column: usize) -> usize {
    ROWS + column / 2 * 2 * ROWS + 2 * row + column % 2
}

/// A weight times its scale.
#[inline(always)]
pub fn weight(block: &Block, row: usize, column: usize) -> i16 {
    i16::from(block[row]) * i16::from(block[offset(row, column)] as i8)
}

/// Multiplies a row of at most 2¹⁶ blocks by `sums.len()` vectors. `inputs` has the first part of each vector, then
/// the second, and so on.
///
/// No input times a scale may exceed 2047 · 255 in magnitude. A block's sum then fits 32 bits.
pub fn multiply(blocks: &[Block], inputs: &[Input], sums: &mut [Sums]) {
    sums.fill(Sums::ZERO);
    for (block, inputs) in blocks.iter().zip(inputs.chunks_exact(sums.len())) {
        for row in 0..ROWS {
            let weights: [i16; COLUMNS] = core::array::from_fn(|column| weight(block, row, column));
            for (sums, input) in sums.iter_mut().zip(inputs) {
                let sum: i32 = weights.iter().zip(input).map(|(a, b)| i32::from(*a) * i32::from(*b)).sum();
                sums.0[row] += i64::from(sum);
            }
        }
    }
}
