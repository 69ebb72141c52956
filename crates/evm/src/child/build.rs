//! Building a block that can be posted and proven. These are the operator's choices, not consensus rules.

use std::sync::Arc;

use alloy_consensus::Transaction as _;
use alloy_primitives::B256;
use alloy_primitives::map::AddressSet;
use alloy_rlp::Encodable;

use super::entry;
use super::posted::EMPTY_POSTED_BYTES;
use super::rules::{self, ChildBlock, Inputs, MAX_WORK, OpenBlock, check_transaction};
use crate::block::{MIN_TRANSACTION_GAS, Parent};
use crate::errors::{BlockError, TransactionError};
use crate::machine::RunError;
use crate::overlay::StateSource;
use crate::spec::ChainSpec;
use crate::transaction::SignedTransaction;

/// How often a block starts again without a candidate that has read too much.
const MAX_RESTARTS: usize = 4;

/// What the operator demands of a block.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The largest size of its proof.
    pub proof_bytes: usize,
    /// The largest size of its posted form.
    pub posted_bytes: usize,
}

/// Builds a block from the first entries that fit, and at least one. If it takes them all, the candidates follow.
pub fn build(
    spec: &ChainSpec,
    source: &dyn StateSource,
    parent: Parent<'_>,
    inputs: Inputs<'_>,
    candidates: &[Arc<SignedTransaction>],
    limits: Limits,
) -> Result<ChildBlock, BlockError> {
    let mut taken = entry::fitting(inputs.entries)?;
    let mut selection = Selection { limits, excluded: Vec::new(), too_large: Vec::new() };
    // Reads cannot be undone, so leaving out something large means starting again. An ordinary block needs one pass.
    'pass: loop {
        let recorder = rules::recorder(spec, source);
        let entries = &inputs.entries[..taken];
        let mut block = OpenBlock::new(spec, &recorder, parent, Inputs { entries, ..inputs })?;
        let empty_bytes = block.proof_bytes;
        for (index, entry) in entries.iter().enumerate() {
            block.take(entry)?;
            // Deposits and letters are not measured, and can exceed their room in a trie that an attacker has made deep.
            if index > 0 && block.proof_bytes > limits.proof_bytes {
                taken = index;
                continue 'pass;
            }
        }
        let candidates = if taken == inputs.entries.len() { candidates } else { &[] };
        if let Some(mut rejected) = selection.fill(&mut block, candidates, empty_bytes)? {
            rejected.append(&mut selection.too_large);
            return block.seal(rejected);
        }
    }
}

type Rejected = Vec<(B256, TransactionError)>;

/// What earlier passes have learnt about the candidates.
struct Selection {
    limits: Limits,
    /// Candidates that read too much for this block.
    excluded: Vec<B256>,
    /// Candidates that read too much for any block.
    too_large: Rejected,
}

impl Selection {
    /// Adds candidates and returns the invalid ones, or `None` if the block must start again.
    fn fill(
        &mut self,
        block: &mut OpenBlock<'_>,
        candidates: &[Arc<SignedTransaction>],
        empty_bytes: usize,
    ) -> Result<Option<Rejected>, BlockError> {
        let (mut rejected, mut waiting) = (Vec::new(), AddressSet::default());
        let mut posted_bytes = EMPTY_POSTED_BYTES;
        for tx in candidates {
            let work_left = MAX_WORK - block.work;
            if work_left < MIN_TRANSACTION_GAS {
                break;
            }
            if waiting.contains(&tx.sender) {
                continue;
            }
            if let Err(error) = self.check(tx) {
                rejected.push((tx.hash, error));
                continue;
            }
            if tx.envelope.gas_limit() > work_left
                || posted_bytes + tx.raw.length() > self.limits.posted_bytes
                || self.excluded.contains(&tx.hash)
            {
                waiting.insert(tx.sender);
                continue;
            }
            let bytes_before = block.bytes_so_far();
            let outcome = match block.attempt(tx) {
                Ok(outcome) => outcome,
                Err(RunError::Transaction(error)) => {
                    rejected.push((tx.hash, error));
                    continue;
                }
                Err(RunError::Read(error)) => return Err(error.into()),
            };
            let proof_bytes = block.proof_bytes_with(tx, &outcome);
            if proof_bytes <= self.limits.proof_bytes {
                posted_bytes += tx.raw.length();
                block.add(tx, outcome);
                continue;
            }
            self.exclude(tx, empty_bytes + proof_bytes - bytes_before);
            // A large candidate must not end an almost empty block, because it would hold up all those behind it.
            if block.proof_bytes < self.limits.proof_bytes / 2 && self.excluded.len() <= MAX_RESTARTS {
                return Ok(None);
            }
            break;
        }
        Ok(Some(rejected))
    }

    fn check(&self, tx: &SignedTransaction) -> Result<(), TransactionError> {
        let (bytes, limit) = (EMPTY_POSTED_BYTES + tx.raw.length(), self.limits.posted_bytes);
        if bytes > limit {
            let message = format!("oversized data: its block would have {bytes} bytes, at most {limit} can be posted");
            return Err(TransactionError::new("oversized", message));
        }
        check_transaction(tx)
    }

    /// `alone` is the size of a proof for only this candidate, without the reads that it shares with earlier ones.
    fn exclude(&mut self, tx: &SignedTransaction, alone: usize) {
        self.excluded.push(tx.hash);
        let limit = self.limits.proof_bytes;
        if alone > limit {
            let message = format!(
                "the transaction uses too much state: its proof needs {alone} bytes, the limit is {limit}; split it up"
            );
            self.too_large.push((tx.hash, TransactionError::new("too-much-state", message)));
        }
    }
}
