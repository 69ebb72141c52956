//! Inbox entries: deposits, forced transactions and letters (rules 6 and 9).

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_rlp::{RlpDecodable, RlpEncodable};

use super::fields::{join, word};
use crate::errors::BlockError;

pub(super) const DEPOSIT: u8 = 0;
pub(super) const FORCED: u8 = 1;
pub(super) const LETTER: u8 = 2;
/// Bytes of witness for all entries of a block.
pub(super) const MAX_ROOM: u64 = 250_000;
/// A forced transaction's room exceeds its length by at least this.
pub(super) const MIN_EXTRA_ROOM: u64 = 1_000;
pub(super) const MAX_FORCED_BYTES: usize = 16_384;
pub(super) const GAS_PER_ROOM: u64 = 24;
/// Larger amounts exceed the supply, and could overflow revm's 128-bit fees.
pub(super) const AMOUNT_BITS: usize = 100;
const DEPOSIT_ROOM: u64 = 8_000;
const DEPOSIT_WORK: u64 = 10_000;
/// A letter's room exceeds its length by this.
const LETTER_ROOM: u64 = 16_000;
const LETTER_WORK: u64 = 40_000;
const LIFETIME_SECONDS: u64 = 30 * 24 * 3_600;

/// An entry as the hub logs it.
#[derive(Debug, Clone, Default, RlpEncodable, RlpDecodable)]
pub struct Entry {
    /// 0 for a deposit, 1 for a forced transaction, 2 for a letter.
    pub kind: u8,
    /// The account that sent the entry.
    pub sender: Address,
    /// Recipient of a deposit.
    pub to: Address,
    /// Amount of a deposit, in wei.
    pub value: U256,
    /// The witness size that a forced transaction or a letter has paid for, in bytes.
    pub room: u64,
    /// When the hub received the entry, in Unix seconds.
    pub time: u64,
    /// The forced transaction or the letter: any bytes.
    pub raw: Bytes,
}

impl Entry {
    /// The inbox hash after this entry.
    pub(super) fn chained(&self, previous: B256) -> B256 {
        keccak256(join(&[
            previous,
            word(self.kind),
            self.sender.into_word(),
            self.to.into_word(),
            self.value.into(),
            word(self.room),
            word(self.time),
            keccak256(&self.raw),
        ]))
    }

    /// The most work that the entry can count as.
    pub(super) fn max_work(&self) -> u64 {
        match self.kind {
            DEPOSIT => DEPOSIT_WORK,
            LETTER => LETTER_WORK,
            _ => GAS_PER_ROOM * self.room,
        }
    }

    pub(super) fn is_expired(&self, now: u64) -> bool {
        now.saturating_sub(self.time) > LIFETIME_SECONDS
    }

    /// Whether the hub could have accepted the entry.
    fn is_valid(&self) -> bool {
        let rooms = self.raw.len() as u64 + MIN_EXTRA_ROOM..=MAX_ROOM;
        self.value.bit_len() <= AMOUNT_BITS
            && match self.kind {
                DEPOSIT => self.room == 0 && self.raw.is_empty(),
                FORCED => self.raw.len() <= MAX_FORCED_BYTES && rooms.contains(&self.room),
                LETTER => self.raw.len() <= MAX_FORCED_BYTES && self.room == LETTER_ROOM + self.raw.len() as u64,
                _ => false,
            }
    }
}

/// The number of leading entries that fit into the room of one block.
pub(super) fn fitting(entries: &[Entry]) -> Result<usize, BlockError> {
    let mut room = 0;
    for (index, entry) in entries.iter().enumerate() {
        if !entry.is_valid() {
            return Err(BlockError::invalid("entry", format!("entry {index} is outside the hub's limits")));
        }
        room += if entry.kind == DEPOSIT { DEPOSIT_ROOM } else { entry.room };
        if room > MAX_ROOM {
            return Ok(index);
        }
    }
    Ok(entries.len())
}
