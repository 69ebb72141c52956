//! A state source that holds only the nodes and codes of a proof.

use alloy_primitives::map::B256Map;
use alloy_primitives::{B256, Bytes, U256, keccak256};
use alloy_trie::TrieAccount;
use noria_state::{NodeId, NodeSource, Root, StateError, StoreError, WitnessNodes};
use revm::state::Bytecode;

use crate::overlay::{StateSource, bytecode};

/// The part of a state that one execution reads. It uses neither the store nor the shared code cache.
#[derive(Debug)]
pub struct Witness<'a> {
    nodes: WitnessNodes,
    codes: B256Map<&'a [u8]>,
    /// The root of the state.
    pub root: Root,
    /// The highest balance of any account in the witness.
    pub highest_balance: U256,
}

impl<'a> Witness<'a> {
    /// Returns `None` if a node below `root` is malformed.
    pub fn new(root: B256, nodes: &[&[u8]], codes: &[&'a [u8]]) -> Option<Self> {
        let mut highest_balance = U256::ZERO;
        let (nodes, root) = WitnessNodes::link(root, nodes, &mut |value| {
            let account: TrieAccount = alloy_rlp::decode_exact(value).ok()?;
            highest_balance = highest_balance.max(account.balance);
            Some(account.storage_root)
        })?;
        Some(Self { nodes, codes: codes.iter().map(|code| (keccak256(code), *code)).collect(), root, highest_balance })
    }
}

impl NodeSource for Witness<'_> {
    fn node(&self, id: NodeId) -> Result<&[u8], StateError> {
        self.nodes.node(id)
    }
}

impl StateSource for Witness<'_> {
    fn code(&self, hash: &B256) -> Result<Option<Bytecode>, StoreError> {
        Ok(self.codes.get(hash).map(|code| bytecode(Bytes::copy_from_slice(code))))
    }

    fn parent_hash(&self, block: &B256) -> Result<Option<B256>, StoreError> {
        Err(StoreError::Damaged(format!("a witness does not hold the header {block}")))
    }
}
