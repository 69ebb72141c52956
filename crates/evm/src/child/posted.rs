//! The posted form of a block (rule 3), and the precompile `BLOCKS`.

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, Bytes, keccak256};

use super::fields::{Fields, join, list, word};
use super::genesis::EMPTY_TREES;
use super::rules::MAX_WORK;
use crate::errors::BlockError;

/// Upper bound for the length of a posted block without transactions.
pub(super) const EMPTY_POSTED_BYTES: usize = 80;
const TREE_DEPTH: usize = 12;
const WORD_GAS: u64 = 12;
const BLOCK_GAS: u64 = 150;

/// A posted block. Its transactions are not yet checked in any way.
#[derive(Debug, Clone, Copy)]
pub struct Posted<'a> {
    /// The whole encoding.
    pub bytes: &'a [u8],
    /// The block hash that the operator claims.
    pub hash: B256,
    /// Unix seconds.
    pub time: u64,
    /// Receives the tips.
    pub fee_recipient: Address,
    /// Number of entries that the block takes.
    pub entries: u64,
    pub(super) transactions: Fields<'a>,
    /// The work that the operator claims. The hub limits its rate, so that followers can keep up.
    pub work: u64,
}

impl<'a> Posted<'a> {
    /// Decodes exactly one block.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, BlockError> {
        let mut fields = Fields::of(bytes)?;
        let posted = Self {
            bytes,
            hash: fields.value()?,
            time: fields.value()?,
            fee_recipient: fields.value()?,
            entries: fields.value()?,
            transactions: fields.list()?,
            work: fields.value()?,
        };
        fields.end()?;
        if posted.work > MAX_WORK {
            return Err(BlockError::invalid("work", format!("work {} is above {MAX_WORK}", posted.work)));
        }
        Ok(posted)
    }
}

/// The posted form of a block. `raws` are its transactions without the forced ones.
pub(super) fn encode<'a>(
    hash: B256,
    header: &Header,
    entries: usize,
    raws: impl Iterator<Item = &'a [u8]>,
    work: u64,
) -> Vec<u8> {
    list(&[&hash, &header.timestamp, &header.beneficiary, &entries, &raws.collect::<Vec<_>>(), &work])
}

/// Splits the concatenated blocks of a batch: at least one, and at most 4,096.
pub fn split(bytes: &[u8]) -> Result<Vec<Posted<'_>>, BlockError> {
    let (mut blocks, mut rest) = (Vec::new(), Fields(bytes));
    while blocks.len() < 1 << TREE_DEPTH {
        let start = rest.0;
        rest.list()?;
        blocks.push(Posted::decode(&start[..start.len() - rest.0.len()])?);
        if rest.0.is_empty() {
            return Ok(blocks);
        }
    }
    Err(BlockError::invalid("encoding", format!("a batch has more than {} blocks", blocks.len())))
}

/// The gas for the input of `BLOCKS` or `EXECUTE`.
pub(super) fn input_gas(input: &[u8]) -> u64 {
    WORD_GAS * (input.len() as u64).div_ceil(32)
}

/// The gas that remains after paying `price`.
pub(super) fn charge(gas: u64, price: u64) -> Result<u64, BlockError> {
    gas.checked_sub(price)
        .ok_or_else(|| BlockError::invalid("out-of-gas", format!("the next step needs {price} gas, {gas} is left")))
}

/// `BLOCKS`: returns root, count, first time, last time, entries taken and work, and the gas used.
pub fn summarise(input: &[u8], base_gas: u64, gas_limit: u64) -> Result<(Bytes, u64), BlockError> {
    let gas = charge(gas_limit, base_gas)?;
    let gas = charge(gas, input_gas(input))?;
    let blocks = split(input)?;
    let gas = charge(gas, BLOCK_GAS * blocks.len() as u64)?;
    let parent = |left, right| keccak256(join(&[left, right]));
    let mut level: Vec<_> = blocks.iter().map(|block| parent(block.hash, keccak256(block.bytes))).collect();
    for empty in &EMPTY_TREES[..TREE_DEPTH] {
        level = level.chunks(2).map(|pair| parent(pair[0], *pair.get(1).unwrap_or(empty))).collect();
    }
    let entries: u128 = blocks.iter().map(|block| u128::from(block.entries)).sum();
    let work: u64 = blocks.iter().map(|block| block.work).sum();
    let (first, last) = (blocks[0].time, blocks[blocks.len() - 1].time);
    let output = join(&[level[0], word(blocks.len() as u64), word(first), word(last), word(entries), word(work)]);
    Ok((output.into(), gas_limit - gas))
}
