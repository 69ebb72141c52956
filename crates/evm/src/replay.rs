//! Executing a stored block again, one transaction at a time.

use alloy_consensus::Transaction as _;
use alloy_primitives::B256;
use noria_state::StoreError;

use crate::block::open_block;
use crate::block_codec::decode_system_calls;
use crate::child::entry::Entry;
use crate::child::rules::apply;
use crate::engine::{Engine, sealed, transactions};
use crate::errors::RequestError;
use crate::evm::Machine;
use crate::snapshot::Snapshot;
use crate::transaction::SignedTransaction;

impl Engine {
    /// Opens a stored block and passes its first `count` transactions to `run`, which must execute and commit each.
    ///
    /// Returns the machine after the last of them.
    pub(crate) fn replay_block<I>(
        &self,
        hash: B256,
        count: usize,
        inspector: I,
        mut run: impl FnMut(&mut Machine<Snapshot, I>, usize, &SignedTransaction) -> Result<(), RequestError>,
    ) -> Result<Machine<Snapshot, I>, RequestError> {
        if hash == self.genesis_hash() {
            return Err(RequestError::invalid("genesis is not traceable"));
        }
        let reader = self.snapshot()?;
        let block = sealed(&reader, hash)?;
        reader.require_state(block.header.number - 1)?;
        let parent = sealed(&reader, block.header.parent_hash)?;
        let transactions = transactions(&reader, hash, count)?;
        let (machine, entries): (_, Vec<Vec<Entry>>) = if self.spec.child {
            self.open_child_block(reader, &parent, &block)?
        } else {
            let calls = reader.system_calls(hash)?.and_then(decode_system_calls);
            let calls = calls.ok_or_else(|| StoreError::Damaged(format!("system calls of block {hash}")))?;
            (open_block(&self.spec, reader, parent.parent(), &block.header, &calls)?, Vec::new())
        };
        let mut machine = machine.with_inspector(inspector);
        for (index, tx) in transactions.iter().enumerate() {
            for entry in entries.get(index).into_iter().flatten() {
                apply(machine.state(), entry)?;
            }
            // A development chain may have impersonated a contract, or changed its id since.
            machine.0.ctx.cfg.disable_eip3607 = true;
            machine.0.ctx.cfg.chain_id = tx.envelope.chain_id().unwrap_or(self.spec.chain_id);
            run(&mut machine, index, tx)?;
        }
        Ok(machine)
    }
}
