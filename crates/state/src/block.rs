//! Block records of the store.

use std::ops::Range;

use alloy_primitives::{Address, B256, Bytes};

use crate::batch::NodeBatch;
use crate::node::{NodeId, Root};

/// A block to store, with its receipts and state changes.
#[derive(Clone, Debug, Default)]
pub struct NewBlock {
    /// Hash of the header.
    pub hash: B256,
    /// Hash of the parent header; ignored for genesis.
    pub parent_hash: B256,
    /// Block number.
    pub number: u64,
    /// RLP of the header.
    pub header_rlp: Vec<u8>,
    /// Network encodings of the transactions in order.
    pub transactions: Vec<Bytes>,
    /// Hash of each transaction.
    pub transaction_hashes: Vec<B256>,
    /// Sender of each transaction.
    pub senders: Vec<Address>,
    /// Receipt of each transaction, opaque to the store.
    pub receipts: Vec<Bytes>,
    /// System calls at the start of the block, opaque to the store.
    pub system_calls: Vec<u8>,
    /// State root after the block. Its id may refer to `nodes`.
    pub state_root: Root,
    /// Trie nodes that the block created.
    pub nodes: NodeBatch,
    /// Contract code that the block created, by hash. Existing code is not rewritten.
    pub codes: Vec<(B256, Bytes)>,
    /// Entries for the `extra` table, written in the same transaction; `None` deletes.
    pub extra: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// A stored header and its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredHeader<'a> {
    /// Block number.
    pub number: u64,
    /// Hash of the parent.
    pub parent_hash: B256,
    /// State after the block.
    pub state_root: Root,
    /// Ids of the trie nodes that the block created.
    pub nodes: Range<NodeId>,
    /// RLP of the header.
    pub rlp: &'a [u8],
}

/// The position of a transaction in the canonical chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionLocation {
    /// Hash of the containing block.
    pub block_hash: B256,
    /// The block's number.
    pub block_number: u64,
    /// Its index in the block.
    pub index: u32,
}

/// A change of the canonical chain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeadChange {
    /// Blocks that left it, newest first.
    pub removed: Vec<B256>,
    /// Blocks that joined it, oldest first.
    pub added: Vec<B256>,
}
