//! Blocks, transactions, receipts and logs in geth's RPC shape.

use alloy_consensus::transaction::{Recovered, TransactionInfo};
use alloy_consensus::{Header, ReceiptEnvelope, ReceiptWithBloom, Transaction as _};
use alloy_primitives::{B256, U256};
use alloy_rpc_types_eth::{Block, BlockTransactions, Header as RpcHeader, Log, Transaction, TransactionReceipt};

use crate::block::{Executed, Outcome};
use crate::block_codec::encode_block;
use crate::transaction::{Envelope, SignedTransaction};

/// The block that contains an RPC object.
#[derive(Debug, Clone, Copy)]
pub struct BlockRef<'a> {
    /// The block's header.
    pub header: &'a Header,
    /// Its hash.
    pub hash: B256,
}

/// The RPC object for an included transaction.
pub fn transaction(tx: &SignedTransaction, block_ref: BlockRef<'_>, index: u64) -> Transaction<Envelope> {
    let recovered = Recovered::new_unchecked(tx.envelope.clone(), tx.sender);
    Transaction::from_transaction(
        recovered,
        TransactionInfo {
            hash: Some(tx.hash),
            index: Some(index),
            block_hash: Some(block_ref.hash),
            block_number: Some(block_ref.header.number),
            base_fee: block_ref.header.base_fee_per_gas,
            block_timestamp: Some(block_ref.header.timestamp),
        },
    )
}

/// The RPC object for a pending transaction.
pub fn pending_transaction(tx: &SignedTransaction) -> Transaction<Envelope> {
    let recovered = Recovered::new_unchecked(tx.envelope.clone(), tx.sender);
    Transaction::from_transaction(recovered, TransactionInfo { hash: Some(tx.hash), ..TransactionInfo::default() })
}

/// A header in the format of `newHeads`.
pub fn header(block_ref: BlockRef<'_>, size: Option<usize>) -> RpcHeader {
    RpcHeader {
        hash: block_ref.hash,
        inner: block_ref.header.clone(),
        total_difficulty: None,
        size: size.map(U256::from),
    }
}

/// A block with hashes or whole transactions.
pub fn block(
    block_ref: BlockRef<'_>,
    size: usize,
    transactions: BlockTransactions<Transaction<Envelope>>,
) -> Block<Transaction<Envelope>> {
    Block {
        header: header(block_ref, Some(size)),
        uncles: Vec::new(),
        transactions,
        withdrawals: Some(Vec::new().into()),
    }
}

/// A transaction's position in its block, for logs.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    /// Transaction hash.
    pub hash: B256,
    /// Transaction index in the block.
    pub index: u64,
    /// Block-wide index of the transaction's first log.
    pub first_log: u64,
}

/// The logs of one transaction.
pub fn logs<'a>(outcome: &'a Outcome, block_ref: BlockRef<'a>, position: Position) -> impl Iterator<Item = Log> + 'a {
    outcome.logs.iter().zip(position.first_log..).map(move |(inner, log_index)| Log {
        inner: inner.clone(),
        block_hash: Some(block_ref.hash),
        block_number: Some(block_ref.header.number),
        block_timestamp: Some(block_ref.header.timestamp),
        transaction_hash: Some(position.hash),
        transaction_index: Some(position.index),
        log_index: Some(log_index),
        removed: false,
    })
}

/// A receipt; `gas_before` is the block's gas used before this transaction.
pub fn receipt(
    tx: &SignedTransaction,
    outcome: &Outcome,
    block_ref: BlockRef<'_>,
    position: Position,
    gas_before: u64,
) -> TransactionReceipt<ReceiptEnvelope<Log>> {
    let rpc_logs = logs(outcome, block_ref, position).collect();
    let consensus = outcome.receipt();
    let inner = ReceiptEnvelope::from_typed(
        consensus.tx_type(),
        ReceiptWithBloom {
            logs_bloom: *consensus.logs_bloom(),
            receipt: alloy_consensus::Receipt {
                status: outcome.success.into(),
                cumulative_gas_used: outcome.cumulative_gas_used,
                logs: rpc_logs,
            },
        },
    );
    let created = tx.envelope.is_create().then(|| tx.sender.create(tx.envelope.nonce()));
    TransactionReceipt {
        inner,
        transaction_hash: tx.hash,
        transaction_index: Some(position.index),
        block_hash: Some(block_ref.hash),
        block_number: Some(block_ref.header.number),
        gas_used: outcome.cumulative_gas_used - gas_before,
        effective_gas_price: tx.envelope.effective_gas_price(block_ref.header.base_fee_per_gas),
        blob_gas_used: None,
        blob_gas_price: None,
        from: tx.sender,
        to: tx.envelope.to(),
        contract_address: created,
    }
}

/// A block that is not stored.
pub fn executed_block(executed: &Executed, full: bool) -> Block<Transaction<Envelope>> {
    let block_ref = BlockRef { header: &executed.header, hash: executed.hash };
    let all = executed.transactions.iter();
    let size = encode_block(&alloy_rlp::encode(&executed.header), all.clone().map(|tx| tx.raw.as_ref())).len();
    let body = if full {
        BlockTransactions::Full(all.zip(0..).map(|(tx, index)| transaction(tx, block_ref, index)).collect())
    } else {
        BlockTransactions::Hashes(all.map(|tx| tx.hash).collect())
    };
    block(block_ref, size, body)
}
