//! Executing a child's block on any state source (rules 2 and 4 to 10).

use std::sync::Arc;

use alloy_consensus::{Header, Transaction as _};
use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_rlp::{Encodable, RlpDecodable, RlpEncodable};
use noria_state::{MAX_NODE_BYTES, StoreError};
use revm::context::result::ResultAndState;
use revm::state::EvmState;
use revm::{Database, ExecuteCommitEvm, ExecuteEvm};

use super::entry::{self, Entry, FORCED, LETTER, MAX_ROOM};
use super::fields::{Fields, join, word};
use super::genesis::{
    self, ARRIVED_SLOT, BASE_FEE, GAS_LIMIT, GATEWAY, INBOX_COUNT_SLOT, INBOX_HASH_SLOT, OUTBOX_ROOT_SLOT, PORTAL,
};
use super::posted::{self, EMPTY_POSTED_BYTES, Posted, charge};
use crate::block::{Executed, MIN_TRANSACTION_GAS, Parent, Progress, open_block, seal};
use crate::errors::{BlockError, TransactionError};
use crate::evm::Machine;
use crate::machine::{RunError, run_system_call};
use crate::overlay::{Overlay, StateSource};
use crate::recorder::{Meter, Reads, Recorder};
use crate::spec::{ChainSpec, blank_header};
use crate::transaction::{SignedTransaction, decode_many};

/// Rule 8: the most work in a block.
pub const MAX_WORK: u64 = 8_500_000;
/// Rule 7: the witness size of a touched account or a changed slot.
const CHANGE_BYTES: usize = 600;
/// The path to each changed key has been read. Beyond these paths, computing the root reads at most one node for each
/// deleted key: the sibling that replaces a branch. This is its length as an RLP string.
const SIBLING_BYTES: usize = MAX_NODE_BYTES + 3;
/// Upper bound for the chain id and the length prefixes of a proof's fields.
const PROOF_FRAME_BYTES: usize = 48;
/// No valid transaction uses less gas for each of its bytes.
const MIN_BYTE_GAS: u64 = 4;
const RANDAO_TAG: &[u8] = b"noria/randao/1";

/// The main-chain block that a child's block refers to (rule 4).
#[derive(Debug, Clone, Copy, Default)]
pub struct Anchor<'a> {
    rlp: &'a [u8],
    time: u64,
    prev_randao: B256,
}

impl<'a> Anchor<'a> {
    /// Reads a header's RLP by position, so that the result does not depend on which later fields this version knows.
    pub fn decode(rlp: &'a [u8]) -> Result<Self, BlockError> {
        let fields = Fields::of(rlp)?;
        Ok(Self { rlp, time: fields.at(11)?, prev_randao: fields.at(13)? })
    }
}

/// Everything that determines a block, apart from its parent and the operator's transactions.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    /// The anchor.
    pub anchor: Anchor<'a>,
    /// The entries that the block takes.
    pub entries: &'a [Entry],
    /// Unix seconds.
    pub time: u64,
    /// Receives the tips.
    pub fee_recipient: Address,
}

/// What the store keeps beside a block, for proofs and traces.
#[derive(Debug, RlpEncodable, RlpDecodable)]
pub(super) struct Record {
    pub anchor: Bytes,
    pub entries: Vec<Entry>,
    /// For each forced transaction in the block, the index of its entry.
    pub forced: Vec<usize>,
    pub work: u64,
}

/// The result of an inbox entry.
#[derive(Debug, Clone, Default)]
pub struct EntryResult {
    /// Why a forced transaction was left out.
    pub left_out: Option<TransactionError>,
    /// Its witness size.
    pub meter: Meter,
}

/// An executed block of a child.
#[derive(Debug)]
pub struct ChildBlock {
    /// The block, ready to store. Its transactions begin with the forced ones that ran.
    pub executed: Executed,
    /// Its posted form.
    pub posted: Vec<u8>,
    /// One result for each entry taken.
    pub entries: Vec<EntryResult>,
    /// Its work.
    pub work: u64,
    /// Number of entries that the block and its ancestors have taken.
    pub inbox: u64,
    /// Hash of these entries.
    pub inbox_hash: B256,
    /// Root of all messages so far.
    pub outbox_root: B256,
    /// Upper bound for the length of the proof.
    pub proof_bytes: usize,
    pub(super) reads: Reads,
}

/// Rejects a transaction that no block of a child can contain, although the main chain's rules allow it.
pub fn check_transaction(tx: &SignedTransaction) -> Result<(), TransactionError> {
    if tx.envelope.chain_id().is_none() {
        let message =
            "only replay-protected (EIP-155) transactions are allowed on a child chain: sign with its chain id";
        return Err(TransactionError::new("chain-id", message));
    }
    if tx.envelope.authorization_list().unwrap_or_default().iter().any(|each| each.chain_id.is_zero()) {
        let message = "an authorization for chain id 0 is not allowed on a child chain: sign it with the chain's id";
        return Err(TransactionError::new("authorization", message));
    }
    let gas = tx.envelope.gas_limit();
    if gas > MAX_WORK {
        let message = format!("transaction gas limit too high (cap: {MAX_WORK}, tx: {gas})");
        return Err(TransactionError::new("gas-limit", message));
    }
    Ok(())
}

/// A recorder for one block, which skips the codes that no proof contains.
pub(super) fn recorder<'a>(spec: &ChainSpec, source: &'a dyn StateSource) -> Recorder<'a> {
    Recorder::new(source, genesis::system_contracts(spec).map(|(_, code)| keccak256(code)).collect())
}

/// The header before execution.
fn open_header(spec: &ChainSpec, parent: Parent<'_>, inputs: Inputs<'_>) -> Result<Header, BlockError> {
    let Inputs { anchor, time, .. } = inputs;
    for (name, earliest) in [("previous block", parent.header.timestamp), ("anchor", anchor.time)] {
        if time < earliest {
            return Err(BlockError::invalid("timestamp", format!("time {time} is before the {name}'s {earliest}")));
        }
    }
    let number = parent.header.number + 1;
    let seed = [RANDAO_TAG, anchor.prev_randao.as_slice(), &number.to_be_bytes()].concat();
    Ok(Header {
        parent_hash: parent.hash,
        number,
        timestamp: time,
        gas_limit: GAS_LIMIT,
        base_fee_per_gas: Some(BASE_FEE),
        beneficiary: inputs.fee_recipient,
        mix_hash: noria_crypto::hash::blake3(&seed),
        parent_beacon_block_root: Some(keccak256(anchor.rlp)),
        ..blank_header(spec.rules_at(time), B256::ZERO)
    })
}

/// Creates the EVM for a block, runs the system calls and makes the reads that no entry pays for.
pub(super) fn open_machine<S: StateSource>(
    spec: &ChainSpec,
    source: S,
    parent: Parent<'_>,
    header: &Header,
    entries: &[Entry],
) -> Result<Machine<S>, BlockError> {
    let mut machine = open_block(spec, source, parent, header, &[])?;
    let state = machine.state();
    state.block_hashes_from_state = true;
    state.basic(header.beneficiary)?;
    state.storage(GATEWAY, OUTBOX_ROOT_SLOT)?;
    let count = u64::try_from(state.storage(GATEWAY, INBOX_COUNT_SLOT)?)
        .ok()
        .and_then(|count| count.checked_add(entries.len() as u64))
        .ok_or_else(|| BlockError::invalid("entries", "the inbox count exceeds 64 bits"))?;
    let hash = B256::from(state.storage(GATEWAY, INBOX_HASH_SLOT)?);
    let hash = entries.iter().fold(hash, |hash, entry| entry.chained(hash));
    let call = [&keccak256("record(uint256,bytes32)")[..4], &join(&[word(count), hash])].concat();
    run_system_call(&mut machine, GATEWAY, call.into())?;
    Ok(machine)
}

/// Applies an entry that runs no code: marks a letter as arrived, or credits a deposit.
pub(crate) fn apply<S: StateSource>(state: &mut Overlay<S>, entry: &Entry) -> Result<(), StoreError> {
    if entry.kind == LETTER {
        let slot = keccak256(join(&[ARRIVED_SLOT, keccak256(&entry.raw)])).into();
        // Without this read, the bound for the proof's size would miss the path to the slot.
        state.storage(PORTAL, slot).map_err(|error| error.0)?;
        return state.set_slots(PORTAL, [(slot, U256::ONE)], false);
    }
    // As in EIP-4895, an amount of zero creates no account.
    if entry.value.is_zero() {
        return Ok(());
    }
    state.edit(entry.to, |account| account.balance = account.balance.saturating_add(entry.value))
}

/// The number of touched accounts, other than the fee recipient, and of changed slots.
fn changes(state: &EvmState, fee_recipient: Address) -> usize {
    let touched = state.iter().filter(|(_, account)| account.is_touched());
    touched.map(|(address, each)| usize::from(*address != fee_recipient) + each.changed_storage_slots().count()).sum()
}

/// The bytes that a transaction's deletions can add to a proof.
fn sibling_bytes(state: &EvmState) -> usize {
    let deletions = state.values().filter(|account| account.is_touched()).map(|account| {
        let is_deleted = !account.is_loaded_as_not_existing() && (account.is_selfdestructed() || account.is_empty());
        let slots = account.changed_storage_slots().filter(|(_, slot)| slot.present_value().is_zero());
        usize::from(is_deleted) + slots.count()
    });
    SIBLING_BYTES * deletions.sum::<usize>()
}

/// A block in progress. The caller takes each entry of the inputs in order, and then adds transactions.
pub(super) struct OpenBlock<'a> {
    recorder: &'a Recorder<'a>,
    machine: Machine<&'a dyn StateSource>,
    inputs: Inputs<'a>,
    header: Header,
    progress: Progress,
    results: Vec<EntryResult>,
    forced: Vec<usize>,
    /// The part of the proof that the recorder does not see.
    other_bytes: usize,
    /// Upper bound for the proof of the block as it stands.
    pub proof_bytes: usize,
    pub work: u64,
}

impl<'a> OpenBlock<'a> {
    pub fn new(
        spec: &ChainSpec,
        recorder: &'a Recorder<'a>,
        parent: Parent<'_>,
        inputs: Inputs<'a>,
    ) -> Result<Self, BlockError> {
        if entry::fitting(inputs.entries)? < inputs.entries.len() {
            return Err(BlockError::invalid("room", format!("the entries have more than {MAX_ROOM} bytes of room")));
        }
        let header = open_header(spec, parent, inputs)?;
        let machine = open_machine(spec, recorder as &dyn StateSource, parent, &header, inputs.entries)?;
        let other_bytes = PROOF_FRAME_BYTES + inputs.anchor.rlp.len() + parent.header.length() + EMPTY_POSTED_BYTES;
        Ok(Self {
            recorder,
            machine,
            inputs,
            header,
            progress: Progress::new(),
            results: Vec::new(),
            forced: Vec::new(),
            other_bytes,
            proof_bytes: other_bytes + recorder.encoded_bytes(),
            work: 0,
        })
    }

    /// Processes the next entry (rule 6).
    pub fn take(&mut self, entry: &Entry) -> Result<(), BlockError> {
        let mut result = EntryResult { left_out: None, meter: Meter::new(entry.room as usize) };
        if entry.kind != FORCED {
            let state = self.machine.state();
            if entry.kind == LETTER && state.basic(PORTAL)?.is_none_or(|portal| portal.is_empty_code_hash()) {
                return Err(BlockError::invalid("entry", "a child without Portal cannot take a letter"));
            }
            apply(state, entry)?;
            self.work += entry.max_work();
        } else {
            match self.force(entry, &mut result.meter) {
                Ok(()) => self.forced.push(self.results.len()),
                Err(RunError::Transaction(reason)) => {
                    result.left_out = Some(reason);
                    self.work += entry.max_work();
                }
                Err(RunError::Read(error)) => return Err(error.into()),
            }
        }
        self.results.push(result);
        self.grow_proof(entry.length());
        Ok(())
    }

    fn force(&mut self, entry: &Entry, meter: &mut Meter) -> Result<(), RunError> {
        let leave_out = |kind, message: String| Err(RunError::Transaction(TransactionError::new(kind, message)));
        if entry.is_expired(self.header.timestamp) {
            return leave_out("expired", "the transaction has waited for more than 30 days: force it again".into());
        }
        let tx = Arc::new(SignedTransaction::decode(&entry.raw).map_err(RunError::Transaction)?);
        let (gas, room, paid) = (tx.envelope.gas_limit(), entry.room, entry.max_work());
        if gas > paid {
            return leave_out(
                "gas-limit",
                format!("gas limit {gas} is above the {paid} that a room of {room} permits"),
            );
        }
        meter.add(entry.raw.len());
        let recorder = self.recorder;
        let outcome = recorder.measure(meter, || self.attempt(&tx));
        if let Ok(outcome) = &outcome {
            meter.add(CHANGE_BYTES * changes(&outcome.state, self.header.beneficiary));
        }
        if meter.is_exceeded() {
            let needed = meter.needed;
            return leave_out("room", format!("the transaction needs a room of at least {needed} bytes, not {room}"));
        }
        self.commit(&tx, outcome?);
        Ok(())
    }

    /// Runs a transaction without changing the state. The recorder keeps its reads.
    pub fn attempt(&mut self, tx: &SignedTransaction) -> Result<ResultAndState, RunError> {
        check_transaction(tx).map_err(RunError::Transaction)?;
        let outcome = self.machine.transact(tx.env());
        // After an error revm empties its journal, but not this field, which would fail the next transaction.
        self.machine.0.ctx.error = Ok(());
        Ok(outcome?)
    }

    /// Like `proof_bytes`, with the reads of later attempts.
    pub fn bytes_so_far(&self) -> usize {
        self.other_bytes + self.recorder.encoded_bytes()
    }

    /// The value of `proof_bytes` after adding the last attempt.
    pub fn proof_bytes_with(&self, tx: &SignedTransaction, outcome: &ResultAndState) -> usize {
        self.bytes_so_far() + tx.raw.length() + sibling_bytes(&outcome.state)
    }

    /// Adds the last attempt as one of the operator's transactions.
    pub fn add(&mut self, tx: &Arc<SignedTransaction>, outcome: ResultAndState) {
        self.commit(tx, outcome);
        self.grow_proof(tx.raw.length());
    }

    fn commit(&mut self, tx: &Arc<SignedTransaction>, outcome: ResultAndState) {
        self.work += outcome.result.gas().total_gas_spent().max(outcome.result.tx_gas_used());
        self.other_bytes += sibling_bytes(&outcome.state);
        self.machine.commit(outcome.state);
        self.progress.push(tx, outcome.result);
    }

    fn grow_proof(&mut self, bytes: usize) {
        self.other_bytes += bytes;
        self.proof_bytes = self.bytes_so_far();
    }

    /// Fails unless this much more work fits into the block and into `gas`.
    fn require_work(&self, work: u64, gas: u64) -> Result<(), BlockError> {
        let left = MAX_WORK - self.work;
        if work > left {
            return Err(BlockError::invalid(
                "work",
                format!("{work} gas does not fit into the remaining work, {left}"),
            ));
        }
        charge(gas - self.work, work).map(drop)
    }

    pub fn seal(mut self, rejected: Vec<(B256, TransactionError)>) -> Result<ChildBlock, BlockError> {
        let state = self.machine.state();
        let inbox = state.storage(GATEWAY, INBOX_COUNT_SLOT)?.saturating_to();
        let inbox_hash = state.storage(GATEWAY, INBOX_HASH_SLOT)?.into();
        let outbox_root = state.storage(GATEWAY, OUTBOX_ROOT_SLOT)?.into();
        let anchor = Bytes::copy_from_slice(self.inputs.anchor.rlp);
        let record = Record { anchor, entries: self.inputs.entries.to_vec(), forced: self.forced, work: self.work };
        let executed = seal(self.header, self.machine, self.progress, alloy_rlp::encode(&record), rejected)?;
        let raws = executed.transactions[record.forced.len()..].iter().map(|tx| &tx.raw[..]);
        Ok(ChildBlock {
            posted: posted::encode(executed.hash, &executed.header, record.entries.len(), raws, self.work),
            executed,
            entries: self.results,
            work: self.work,
            inbox,
            inbox_hash,
            outbox_root,
            proof_bytes: self.proof_bytes,
            reads: self.recorder.finish()?,
        })
    }
}

/// Executes a posted block and checks its hash and work. It starts nothing that could take the work above `gas`.
pub fn execute(
    spec: &ChainSpec,
    source: &dyn StateSource,
    parent: Parent<'_>,
    anchor: Anchor<'_>,
    entries: &[Entry],
    posted: Posted<'_>,
    gas: u64,
) -> Result<ChildBlock, BlockError> {
    if posted.entries != entries.len() as u64 {
        let message = format!("the block takes {} entries, but there are {}", posted.entries, entries.len());
        return Err(BlockError::invalid("entries", message));
    }
    let recorder = recorder(spec, source);
    let inputs = Inputs { anchor, entries, time: posted.time, fee_recipient: posted.fee_recipient };
    let mut block = OpenBlock::new(spec, &recorder, parent, inputs)?;
    for entry in entries {
        block.require_work(entry.max_work(), gas)?;
        block.take(entry)?;
    }
    // A failure consumes all gas, so the least work of the transactions pays for decoding them all in parallel.
    let raws = posted.transactions.strings(MAX_WORK / MIN_TRANSACTION_GAS + 1)?;
    let least_work = raws.iter().map(|raw| MIN_TRANSACTION_GAS.max(MIN_BYTE_GAS * raw.len() as u64)).sum();
    block.require_work(least_work, gas)?;
    for (index, tx) in decode_many(&raws).into_iter().enumerate() {
        let invalid = |error| BlockError::invalid("transaction", format!("transaction {index}: {error}"));
        let tx = tx.map_err(invalid)?;
        block.require_work(tx.envelope.gas_limit(), gas)?;
        match block.attempt(&tx) {
            Ok(outcome) => block.add(&tx, outcome),
            Err(RunError::Transaction(error)) => return Err(invalid(error)),
            Err(RunError::Read(error)) => return Err(error.into()),
        }
    }
    let block = block.seal(Vec::new())?;
    if block.executed.hash != posted.hash {
        let message = format!("the posted hash is {}, but execution gives {}", posted.hash, block.executed.hash);
        return Err(BlockError::invalid("hash", message));
    }
    if block.work != posted.work {
        let message = format!("the posted work is {}, but execution gives {}", posted.work, block.work);
        return Err(BlockError::invalid("work", message));
    }
    Ok(block)
}
