//! Attention. The cache stores keys and values as blocks of weights, so the matrix kernels compute both products.

use crate::arithmetic::{Factor, INPUT_MAX, Quantiser, WEIGHT_MAX, WIDE_MAX, exponential, round};
use crate::kernel::{BLOCK_BYTES, Block, COLUMNS, ROWS, Sums, offset};
use crate::matrix::{Batch, Runner};
use crate::memory::{copied, grown};
use crate::tables::LOG2_E;
use crate::{Format, StepError};

/// So many queries share one pass over the cache.
const QUERIES: usize = 24;
/// All scales are 1, which leaves 15 bits for the inputs. Unused positions do not reach a result.
const UNUSED: Block = [1; BLOCK_BYTES];
/// Brings the softmax's divisor into the range of a [`Factor`].
const LIFT: u32 = 1 << 31;

/// The keys and values of one key head.
#[derive(Clone, Default)]
pub struct Cache {
    /// A row per position, for the low and the high bytes. The first format has no high bytes.
    keys: [Vec<Block>; 2],
    /// A column per position, and a list of blocks for every 16 rows.
    values: Vec<Vec<Block>>,
    key_peaks: Vec<u32>,
    value_peaks: Vec<u32>,
}

impl Cache {
    /// Copies the first positions.
    pub fn beginning(&self, length: usize) -> Result<Self, StepError> {
        let (tiles, all_tiles) = (length.div_ceil(ROWS), self.key_peaks.len() / ROWS);
        let [low, high] = self.keys.each_ref().map(|blocks| copied(&blocks[..blocks.len() / all_tiles * tiles]));
        let values = self.values.iter().map(|blocks| copied(&blocks[..length.div_ceil(COLUMNS)]));
        Ok(Self {
            keys: [low?, high?],
            values: values.collect::<Result<_, _>>()?,
            key_peaks: copied(&self.key_peaks[..tiles * ROWS])?,
            value_peaks: copied(&self.value_peaks[..tiles * ROWS])?,
        })
    }

    #[inline(always)]
    pub fn store(&mut self, format: Format, position: usize, key: &[i32], value: &[i32]) -> Result<(), StepError> {
        let (tile, blocks) = (position / ROWS, key.len() / COLUMNS);
        let quantiser = Quantiser::new(key, if format == Format::First { WEIGHT_MAX } else { WIDE_MAX });
        grown(&mut self.key_peaks, (tile + 1) * ROWS, 0)?[position] = quantiser.peak;
        for (byte, keys) in self.keys.iter_mut().enumerate().take(format.key_bytes()) {
            let keys = &mut grown(keys, (tile + 1) * blocks, UNUSED)?[tile * blocks..];
            for (block, part) in keys.iter_mut().zip(key.chunks_exact(COLUMNS)) {
                for (column, key) in part.iter().enumerate() {
                    // The low byte is signed, so the high one is rounded.
                    block[offset(position % ROWS, column)] = round(quantiser.apply(*key).into(), 8 * byte as u32) as u8;
                }
            }
        }
        let quantiser = Quantiser::new(value, WEIGHT_MAX);
        grown(&mut self.value_peaks, (tile + 1) * ROWS, 0)?[position] = quantiser.peak;
        let tiles = grown(&mut self.values, value.len() / ROWS, Vec::new())?;
        for (blocks, part) in tiles.iter_mut().zip(value.chunks_exact(ROWS)) {
            let block = &mut grown(blocks, position / COLUMNS + 1, UNUSED)?[position / COLUMNS];
            for (row, value) in part.iter().enumerate() {
                block[offset(row, position % COLUMNS)] = quantiser.apply(*value) as u8;
            }
        }
        Ok(())
    }
}

/// One head of one token.
pub struct Query<'a> {
    /// The query, which the result replaces.
    pub values: &'a mut [i32],
    /// The number of positions that it sees.
    pub length: usize,
}

/// The buffers of attention.
#[derive(Default)]
pub struct Attention {
    batch: Batch,
    scores: Vec<i32>,
    shares: Vec<u64>,
}

impl Attention {
    /// Answers queries, which must be in the order of their positions.
    pub fn attend(&mut self, runner: Runner, cache: &Cache, queries: &mut [Query]) -> Result<(), StepError> {
        for queries in queries.chunks_mut(QUERIES) {
            runner.poll()?;
            let length = queries[queries.len() - 1].length;
            runner.kernel.run(
                #[inline(always)]
                || {
                    self.score(runner, cache, queries, length)?;
                    self.mix(runner, cache, queries, length)
                },
            )?;
        }
        Ok(())
    }

    /// Computes query · key · log₂ e / √(head size) with 8 fraction bits.
    #[inline(always)]
    fn score(&mut self, runner: Runner, cache: &Cache, queries: &[Query], length: usize) -> Result<(), StepError> {
        let (size, tiles) = (queries[0].values.len(), length.div_ceil(ROWS));
        let [low, high] = &cache.keys;
        let (query_max, key_max) = if high.is_empty() { (INPUT_MAX, WEIGHT_MAX) } else { (WIDE_MAX, WIDE_MAX) };
        self.batch.quantise(queries.iter().map(|query| &*query.values), size, query_max)?;
        let divisor = (u128::from(((size as u64) << 48).isqrt()) * u128::from(query_max * key_max)) << 16;
        let mut factors = [Factor::default(); QUERIES];
        for (factor, peak) in factors.iter_mut().zip(&self.batch.peaks) {
            *factor = Factor::ratio(u128::from(*peak) * LOG2_E, divisor);
        }
        let (scores, _) = grown(&mut self.scores, queries.len() * tiles * ROWS, 0)?.as_chunks_mut::<ROWS>();
        let (mut high, mut high_sums) = (high.chunks_exact(size / COLUMNS), [Sums::ZERO; QUERIES]);
        let keys = low.chunks_exact(size / COLUMNS).zip(cache.key_peaks.as_chunks::<ROWS>().0);
        for (tile, (blocks, peaks)) in keys.take(tiles).enumerate() {
            if let Some(blocks) = high.next() {
                high_sums[..queries.len()].copy_from_slice(self.batch.multiply(runner.kernel, blocks).0);
            }
            let (sums, _) = self.batch.multiply(runner.kernel, blocks);
            for (index, (sums, factor)) in sums.iter().zip(&factors).enumerate() {
                for (row, score) in scores[index * tiles + tile].iter_mut().enumerate() {
                    *score = factor.apply(sums.0[row] + 256 * high_sums[index].0[row], peaks[row]);
                }
            }
        }
        Ok(())
    }

    /// Averages the values by the softmax of the scores.
    #[inline(always)]
    fn mix(&mut self, runner: Runner, cache: &Cache, queries: &mut [Query], length: usize) -> Result<(), StepError> {
        let shares = grown(&mut self.shares, length.next_multiple_of(COLUMNS), 0)?;
        self.batch.reshape(queries.len(), shares.len())?;
        let mut factors = [Factor::default(); QUERIES];
        for (index, query) in queries.iter().enumerate() {
            let scores = &self.scores[index * length.next_multiple_of(ROWS)..][..query.length];
            let highest = scores.iter().fold(i32::MIN, |highest, score| highest.max(*score));
            let (mut total, mut used_bits) = (0, 0);
            for ((share, score), peak) in shares.iter_mut().zip(scores).zip(&cache.value_peaks) {
                let power = u64::from(exponential(highest.wrapping_sub(*score) as u32));
                *share = power * u64::from(*peak);
                total += power;
                used_bits |= *share;
            }
            shares[query.length..].fill(0);
            // The share of the highest score has at least 16 bits.
            let bits = used_bits.ilog2() - 14;
            self.batch.set(index, shares, |share| (((share + (1 << (bits - 1))) >> bits) as u32).min(32767) as i16);
            factors[index] = Factor::ratio(1 << bits, u128::from(total * u64::from(WEIGHT_MAX)) * u128::from(LIFT));
        }
        for (tile, blocks) in cache.values.iter().enumerate() {
            let (sums, _) = self.batch.multiply(runner.kernel, &blocks[..length.div_ceil(COLUMNS)]);
            for ((query, sums), factor) in queries.iter_mut().zip(sums).zip(&factors) {
                for (value, sum) in query.values[tile * ROWS..][..ROWS].iter_mut().zip(&sums.0) {
                    *value = factor.apply(*sum, LIFT);
                }
            }
        }
        Ok(())
    }
}
