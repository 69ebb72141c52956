//! Weight matrices. A matrix is a list of tiles of 16 rows, and a tile has its rows' factors and then its blocks.

use crate::arithmetic::{FRACTION_BITS, Factor, INPUT_MAX, Quantiser};
use crate::kernel::{BLOCK_BYTES, Block, COLUMNS, Input, ROWS, Sums, weight};
use crate::memory::grown;
use crate::{Kernel, StepError};

pub const FACTOR_BYTES: usize = 4 * ROWS;
const TILES_PER_POLL: usize = 64;

pub fn tile_bytes(columns: usize) -> usize {
    FACTOR_BYTES + columns / COLUMNS * BLOCK_BYTES
}

/// How a step runs.
#[derive(Clone, Copy)]
pub struct Runner<'a> {
    pub kernel: Kernel,
    pub interrupted: &'a dyn Fn() -> bool,
}

impl Runner<'_> {
    pub fn poll(self) -> Result<(), StepError> {
        if (self.interrupted)() { Err(StepError::Interrupted) } else { Ok(()) }
    }
}

/// Quantised vectors in the kernels' order.
#[derive(Default)]
pub struct Batch {
    inputs: Vec<Input>,
    pub peaks: Vec<u32>,
    sums: Vec<Sums>,
}

impl Batch {
    /// Replaces the content with `vectors`, which have `columns` values each.
    #[inline(always)]
    pub fn quantise<'a>(
        &mut self,
        vectors: impl ExactSizeIterator<Item = &'a [i32]>,
        columns: usize,
        limit: u32,
    ) -> Result<(), StepError> {
        self.reshape(vectors.len(), columns)?;
        for (index, vector) in vectors.enumerate() {
            let quantiser = Quantiser::new(vector, limit);
            self.peaks.push(quantiser.peak);
            self.set(index, vector, |value| quantiser.apply(value));
        }
        Ok(())
    }

    /// Makes room for vectors, which the caller must all [`set`](Self::set).
    pub fn reshape(&mut self, vectors: usize, columns: usize) -> Result<(), StepError> {
        grown(&mut self.inputs, vectors * columns / COLUMNS, [0; COLUMNS])?;
        self.sums.resize(vectors, Sums::ZERO);
        self.peaks.clear();
        Ok(())
    }

    #[inline(always)]
    pub fn set<T: Copy>(&mut self, index: usize, vector: &[T], convert: impl Fn(T) -> i16) {
        for (block, values) in vector.as_chunks::<COLUMNS>().0.iter().enumerate() {
            let mut input = [0; COLUMNS];
            for (input, value) in input.iter_mut().zip(values) {
                *input = convert(*value);
            }
            self.inputs[block * self.sums.len() + index] = input;
        }
    }

    /// Returns each vector's products with the rows of `blocks`, and the peaks.
    #[inline(always)]
    pub fn multiply(&mut self, kernel: Kernel, blocks: &[Block]) -> (&[Sums], &[u32]) {
        kernel.multiply(blocks, &self.inputs[..blocks.len() * self.sums.len()], &mut self.sums);
        (&self.sums, &self.peaks)
    }
}

#[derive(Clone, Copy)]
pub struct Matrix<'a> {
    pub bytes: &'a [u8],
    pub columns: usize,
}

impl<'a> Matrix<'a> {
    #[inline(always)]
    fn tile(self, index: usize) -> ([Factor; ROWS], &'a [Block]) {
        let size = tile_bytes(self.columns);
        let (head, blocks) = self.bytes[index * size..][..size].split_at(FACTOR_BYTES);
        let mut factors = [Factor::default(); ROWS];
        for (factor, &[a, b, c, d]) in factors.iter_mut().zip(head.as_chunks().0) {
            *factor = Factor { mantissa: u16::from_le_bytes([a, b]), exponent: u16::from_le_bytes([c, d]) };
        }
        (factors, blocks.as_chunks().0)
    }

    /// Converts one row to values.
    pub fn read_row(self, row: usize, output: &mut [i32]) {
        let (factors, blocks) = self.tile(row / ROWS);
        for (column, output) in output.iter_mut().enumerate() {
            let weight = weight(&blocks[column / COLUMNS], row % ROWS, column % COLUMNS);
            *output = factors[row % ROWS].apply(weight.into(), INPUT_MAX << FRACTION_BITS);
        }
    }

    /// Returns one product after the other, each including the rows that fill the last tile.
    pub fn multiply<'o>(
        self,
        runner: Runner,
        batch: &mut Batch,
        output: &'o mut Vec<i32>,
    ) -> Result<&'o mut [i32], StepError> {
        let tiles = self.bytes.len() / tile_bytes(self.columns);
        let output = grown(output, batch.peaks.len() * tiles * ROWS, 0)?;
        let (parts, _) = output.as_chunks_mut::<ROWS>();
        for tile in 0..tiles {
            if tile % TILES_PER_POLL == 0 {
                runner.poll()?;
            }
            let (factors, blocks) = self.tile(tile);
            let (sums, peaks) = batch.multiply(runner.kernel, blocks);
            runner.kernel.run(
                #[inline(always)]
                || {
                    for (vector, (sums, peak)) in sums.iter().zip(peaks).enumerate() {
                        for (row, output) in parts[vector * tiles + tile].iter_mut().enumerate() {
                            *output = factors[row].apply(sums.0[row], *peak);
                        }
                    }
                },
            );
        }
        Ok(output)
    }
}
