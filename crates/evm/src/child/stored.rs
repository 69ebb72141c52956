//! The operations of an engine that stores a child chain.

use std::sync::Arc;

use alloy_consensus::{Header, Transaction as _};
use alloy_primitives::{Address, B256, Bytes, hex};
use noria_state::{Reader, StoreError};
use serde_json::json;

use super::build::{Limits, build};
use super::entry::{Entry, FORCED, GAS_PER_ROOM, MAX_FORCED_BYTES, MAX_ROOM, MIN_EXTRA_ROOM};
use super::posted::{self, Posted};
use super::rules::{self, Anchor, ChildBlock, Inputs, MAX_WORK, Record};
use super::{genesis, proof};
use crate::engine::{Engine, Sealed, known_parent, sealed, to_json, with_state};
use crate::errors::{BlockError, RequestError, TransactionError};
use crate::evm::Machine;
use crate::snapshot::Snapshot;
use crate::transaction::SignedTransaction;

/// A stored block that was executed again.
struct Replay {
    previous: Header,
    record: Record,
    block: ChildBlock,
}

impl Engine {
    /// Builds a block on top of a stored one: see [`build`].
    pub fn build_child(
        &self,
        parent: B256,
        inputs: Inputs<'_>,
        candidates: &[Arc<SignedTransaction>],
        limits: Limits,
    ) -> Result<ChildBlock, BlockError> {
        self.require_child(true)?;
        let reader = self.snapshot()?;
        build(self.spec(), &reader, known_parent(&reader, parent)?.parent(), inputs, candidates, limits)
    }

    /// Checks and executes a posted block on top of a stored one.
    pub fn execute_child(
        &self,
        parent: B256,
        anchor: Anchor<'_>,
        entries: &[Entry],
        posted: &[u8],
    ) -> Result<ChildBlock, BlockError> {
        self.require_child(true)?;
        let reader = self.snapshot()?;
        let parent = known_parent(&reader, parent)?;
        rules::execute(self.spec(), &reader, parent.parent(), anchor, entries, Posted::decode(posted)?, MAX_WORK)
    }

    /// Executes a stored block again.
    pub fn replay_child(&self, hash: B256) -> Result<ChildBlock, RequestError> {
        Ok(self.replay(hash)?.block)
    }

    /// The proof of a stored block.
    pub fn child_proof(&self, hash: B256) -> Result<Vec<u8>, RequestError> {
        let Replay { previous, record, block } = self.replay(hash)?;
        Ok(proof::encode(self.spec().chain_id, &previous, &record, &block))
    }

    /// `debug_executionWitness`. Unlike a proof, it includes the codes of the system contracts.
    pub fn execution_witness_json(&self, hash: B256) -> Result<Vec<u8>, RequestError> {
        let Replay { previous, block, .. } = self.replay(hash)?;
        let mut codes = block.reads.codes();
        codes.extend(genesis::system_contracts(self.spec()).map(|(_, code)| code));
        let texts = |items: &[&[u8]]| items.iter().map(hex::encode_prefixed).collect::<Vec<_>>();
        Ok(to_json(&json!({
            "state": texts(&block.reads.nodes()),
            "codes": texts(&codes),
            "keys": [],
            "headers": texts(&[&alloy_rlp::encode(previous)]),
        })))
    }

    /// The least room with which a transaction runs as the first entry after `parent`, at `time` or later.
    pub fn forced_room(&self, parent: B256, raw: &[u8], time: u64) -> Result<u64, RequestError> {
        if raw.len() > MAX_FORCED_BYTES {
            let message = format!("oversized data: {} bytes, at most {MAX_FORCED_BYTES} can be forced", raw.len());
            return Err(TransactionError::new("oversized", message).into());
        }
        let time = time.max(sealed(&self.store.reader()?, parent)?.header.timestamp);
        let entry = Entry { kind: FORCED, room: MAX_ROOM, time, raw: Bytes::copy_from_slice(raw), ..Entry::default() };
        let inputs = Inputs { anchor: Anchor::default(), entries: &[entry], time, fee_recipient: Address::ZERO };
        let limits = Limits { proof_bytes: usize::MAX, posted_bytes: usize::MAX };
        let mut block = self.build_child(parent, inputs, &[], limits)?;
        let result = block.entries.remove(0);
        if let Some(reason) = result.left_out {
            return Err(reason.into());
        }
        let for_gas = block.executed.transactions[0].envelope.gas_limit().div_ceil(GAS_PER_ROOM);
        Ok(for_gas.max(result.meter.needed as u64).max(raw.len() as u64 + MIN_EXTRA_ROOM))
    }

    /// The EVM at the start of a stored block, and for each transaction the deposits and letters that precede it.
    pub(crate) fn open_child_block(
        &self,
        reader: Snapshot,
        parent: &Sealed,
        block: &Sealed,
    ) -> Result<(Machine<Snapshot>, Vec<Vec<Entry>>), RequestError> {
        let Record { entries, forced, .. } = record(&reader, block.hash)?;
        let machine = rules::open_machine(self.spec(), reader, parent.parent(), &block.header, &entries)?;
        let mut start = 0;
        let until = |end: usize| {
            let taken = entries.iter().take(end).skip(std::mem::replace(&mut start, end));
            taken.filter(|entry| entry.kind != FORCED).cloned().collect()
        };
        Ok((machine, forced.iter().copied().chain([entries.len()]).map(until).collect()))
    }

    fn replay(&self, hash: B256) -> Result<Replay, RequestError> {
        self.require_child(true)?;
        let reader = self.snapshot()?;
        let header = sealed(&reader, hash)?.header;
        if header.number == 0 {
            return Err(RequestError::invalid("the genesis block is not executed: choose a later block"));
        }
        let previous = with_state(&reader, header.parent_hash)?.header;
        let record = record(&reader, hash)?;
        let items = reader.transactions(hash)?.ok_or(RequestError::UnknownBlock(hash))?;
        let posted =
            posted::encode(hash, &header, record.entries.len(), items.iter().skip(record.forced.len()), record.work);
        let block =
            self.execute_child(header.parent_hash, Anchor::decode(&record.anchor)?, &record.entries, &posted)?;
        Ok(Replay { previous, record, block })
    }
}

fn record(reader: &Reader, hash: B256) -> Result<Record, StoreError> {
    let record = reader.system_calls(hash)?.and_then(|rlp| alloy_rlp::decode_exact(rlp).ok());
    record.ok_or_else(|| StoreError::Damaged(format!("anchor and entries of block {hash}")))
}
