//! Reads that a client without a store can verify against a header: accounts, storage slots and calls.

use std::cell::RefCell;

use alloy_consensus::Header;
use alloy_primitives::map::B256Map;
use alloy_primitives::{Address, B256, keccak256};
use alloy_rpc_types_eth::TransactionRequest;
use alloy_trie::TrieAccount;
use noria_state::{NodeId, NodeSource, Root, StateError, StoreError};
use revm::state::Bytecode;

use crate::call::{CallContext, CallResult, Overrides, call};
use crate::engine::{Engine, with_state};
use crate::errors::RequestError;
use crate::overlay::{StateSource, read_account, read_slot};
use crate::recorder::{MAX_CODE_BYTES, Meter, Recorder};
use crate::spec::ChainSpec;
use crate::witness::Witness;

const MALFORMED: StoreError = StoreError::Unproven("a trie node is malformed");
const INCOMPLETE: StoreError = StoreError::Unproven("a trie node, a code or a header is missing or altered");

/// The arguments of a call. The prover and the verifier must use the same ones.
#[derive(Debug)]
pub struct Call {
    /// The RPC's call object.
    pub request: TransactionRequest,
    /// Changes to the state and the block.
    pub overrides: Overrides,
    /// Maximum gas.
    pub gas_cap: u64,
}

/// Everything that a call has read.
#[derive(Debug)]
pub struct CallWitness {
    /// RLP of the trie nodes, and of the headers that `BLOCKHASH` passed.
    pub nodes: Vec<Vec<u8>>,
    /// Contract codes.
    pub codes: Vec<Vec<u8>>,
}

impl Engine {
    /// The trie nodes that prove an account and some of its slots.
    pub fn state_proof(&self, hash: B256, address: Address, slots: &[B256]) -> Result<Vec<Vec<u8>>, RequestError> {
        let snapshot = self.snapshot()?;
        let recorder = Recorder::new(&snapshot, Vec::new());
        read(&recorder, with_state(&snapshot, hash)?.state, address, slots)?;
        Ok(owned(recorder.finish()?.nodes()))
    }

    /// Runs a call and records its reads, except for the `known_codes`. A call that fails has a witness too.
    pub fn call_witness(
        &self,
        hash: B256,
        Call { request, overrides, gas_cap }: Call,
        known_codes: Vec<B256>,
        max_bytes: usize,
    ) -> Result<CallWitness, RequestError> {
        let snapshot = self.snapshot()?;
        let block = with_state(&snapshot, hash)?;
        let headers = RefCell::new(Vec::new());
        let parent_of = |hash: &B256| -> Result<Option<B256>, StoreError> {
            headers.borrow_mut().extend(snapshot.header(*hash)?.map(|header| header.rlp.to_vec()));
            snapshot.parent_hash(hash)
        };
        let source = WithAncestors { state: &snapshot, parent_of: &parent_of };
        let recorder = Recorder::new(&source, known_codes);
        let at = CallContext {
            spec: self.spec(),
            source: &recorder as &dyn StateSource,
            header: &block.header,
            state: block.state,
        };
        // The meter demands room for the largest code before each read.
        let mut meter = Meter::new(max_bytes.saturating_add(MAX_CODE_BYTES));
        let outcome = recorder.measure(&mut meter, || call(at, &request, overrides, gas_cap));
        let mut nodes = headers.take();
        if meter.used + nodes.iter().map(Vec::len).sum::<usize>() > max_bytes {
            return Err(RequestError::invalid(format!("the call reads more than {max_bytes} bytes of the state")));
        }
        match outcome {
            Ok(_) | Err(RequestError::Transaction(_)) => {}
            Err(error) => return Err(error),
        }
        let reads = recorder.finish()?;
        nodes.extend(owned(reads.nodes()));
        Ok(CallWitness { nodes, codes: owned(reads.codes()) })
    }
}

/// Reads an account and some of its slots from untrusted trie nodes. An absent account is empty.
pub fn verify_state(
    root: B256,
    address: Address,
    slots: &[B256],
    nodes: &[&[u8]],
) -> Result<(TrieAccount, Vec<B256>), StoreError> {
    let witness = Witness::new(root, nodes, &[]).ok_or(MALFORMED)?;
    read(&witness, witness.root, address, slots).map_err(|_| INCOMPLETE)
}

/// Runs a call after a trusted header, on an untrusted [`CallWitness`].
pub fn verify_call(
    spec: &ChainSpec,
    header: &Header,
    Call { request, overrides, gas_cap }: Call,
    nodes: &[&[u8]],
    codes: &[&[u8]],
) -> Result<CallResult, RequestError> {
    let witness = Witness::new(header.state_root, nodes, codes).ok_or(MALFORMED)?;
    let parents: B256Map<B256> = nodes
        .iter()
        .filter_map(|rlp| alloy_rlp::decode_exact::<Header>(rlp).ok().map(|old| (keccak256(rlp), old.parent_hash)))
        .collect();
    let parent_of = |hash: &B256| parents.get(hash).copied().map(Some).ok_or(INCOMPLETE);
    let source = WithAncestors { state: &witness, parent_of: &parent_of };
    // The recorder notices a failed read even if the EVM turns it into a halt.
    let recorder = Recorder::new(&source, Vec::new());
    let at = CallContext { spec, source: &recorder as &dyn StateSource, header, state: witness.root };
    match (call(at, &request, overrides, gas_cap), recorder.finish()) {
        (Err(RequestError::Store(_)), _) | (_, Err(_)) => Err(INCOMPLETE.into()),
        (outcome, Ok(_)) => outcome,
    }
}

fn read(
    source: &dyn NodeSource,
    root: Root,
    address: Address,
    slots: &[B256],
) -> Result<(TrieAccount, Vec<B256>), StoreError> {
    let stored = read_account(source, root, &address)?;
    let (account, storage) = stored.map(|stored| (stored.account, stored.storage)).unwrap_or_default();
    let values = slots.iter().map(|slot| read_slot(source, storage, &(*slot).into()).map(B256::from));
    Ok((account, values.collect::<Result<_, _>>()?))
}

fn owned(items: Vec<&[u8]>) -> Vec<Vec<u8>> {
    items.into_iter().map(<[u8]>::to_vec).collect()
}

/// A state with a separate source of block hashes.
struct WithAncestors<'a> {
    state: &'a dyn StateSource,
    parent_of: &'a dyn Fn(&B256) -> Result<Option<B256>, StoreError>,
}

impl NodeSource for WithAncestors<'_> {
    fn node(&self, id: NodeId) -> Result<&[u8], StateError> {
        self.state.node(id)
    }
}

impl StateSource for WithAncestors<'_> {
    fn code(&self, hash: &B256) -> Result<Option<Bytecode>, StoreError> {
        self.state.code(hash)
    }

    fn parent_hash(&self, block: &B256) -> Result<Option<B256>, StoreError> {
        (self.parent_of)(block)
    }
}
