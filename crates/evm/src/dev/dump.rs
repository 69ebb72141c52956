//! Listing a whole state.
//!
//! The tries hold only the hashes of addresses and slots. Storing their preimages would slow every block down, so a
//! dump finds them again: in the genesis, in the keys of edits, and by executing the chain's blocks once more.

use std::collections::BTreeMap;

use alloy_primitives::map::B256Map;
use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_rlp::Decodable;
use alloy_trie::TrieAccount;
use noria_state::{LeafEntry, Root, StoreError, leaves};
use serde::Serialize;

use super::EDITED;
use crate::engine::{Engine, sealed, to_json};
use crate::errors::RequestError;
use crate::machine::run_transaction;
use crate::overlay::{HIDES_UPSTREAM, StateSource};

/// An account in anvil's format.
#[derive(Serialize)]
struct DumpedAccount {
    nonce: u64,
    balance: U256,
    code: Bytes,
    storage: BTreeMap<B256, B256>,
}

/// Addresses and slots by their hashes.
#[derive(Default)]
struct Preimages {
    addresses: B256Map<Address>,
    slots: B256Map<B256>,
}

impl Preimages {
    fn add(&mut self, address: Address, slots: impl Iterator<Item = B256>) {
        self.addresses.insert(keccak256(address), address);
        self.slots.extend(slots.map(|slot| (keccak256(slot), slot)));
    }
}

/// The preimage of a leaf's key, and its decoded value.
fn entry<K: Copy, V: Decodable>(preimages: &B256Map<K>, leaf: &LeafEntry) -> Result<(K, V), RequestError> {
    let hash = B256::from_slice(&leaf.key);
    let unknown =
        || RequestError::invalid(format!("the state cannot be dumped: no block or edit wrote the key {hash}"));
    let value =
        V::decode(&mut &leaf.value[..]).map_err(|error| StoreError::Damaged(format!("leaf {hash}: {error}")))?;
    Ok((*preimages.get(&hash).ok_or_else(unknown)?, value))
}

impl Engine {
    /// The accounts after a stored block by address, as JSON. A fork lists only its own changes.
    pub fn dump_state(&self, hash: B256) -> Result<Vec<u8>, RequestError> {
        let preimages = self.preimages(hash)?;
        let (source, block) = self.state(hash)?;
        let mut accounts = BTreeMap::new();
        for leaf in leaves(&source, block.state) {
            let leaf = leaf.map_err(StoreError::from)?;
            let (address, account): (_, TrieAccount) = entry(&preimages.addresses, &leaf)?;
            let mut storage = BTreeMap::new();
            for slot in leaves(&source, Root { hash: account.storage_root, id: leaf.aux }) {
                let slot = slot.map_err(StoreError::from)?;
                if slot.key != HIDES_UPSTREAM.as_slice() {
                    let (slot, value): (_, U256) = entry(&preimages.slots, &slot)?;
                    storage.insert(slot, value.into());
                }
            }
            let code = source.code(&account.code_hash)?.map(|code| code.original_bytes()).unwrap_or_default();
            accounts.insert(address, DumpedAccount { nonce: account.nonce, balance: account.balance, code, storage });
        }
        Ok(to_json(&accounts))
    }

    fn preimages(&self, mut hash: B256) -> Result<Preimages, RequestError> {
        let mut found = Preimages::default();
        for (address, account) in &self.spec.alloc {
            found.add(*address, account.storage.keys().copied());
        }
        for address in self.spec.forks.iter().flat_map(|fork| fork.contracts.keys()) {
            found.add(*address, std::iter::empty());
        }
        let reader = self.store.reader()?;
        for (address, slot) in reader.extra_keys(EDITED)?.into_iter().filter_map(<[u8]>::split_first_chunk) {
            found.add(Address::new(*address), B256::try_from(slot).into_iter());
        }
        while hash != self.genesis_hash() {
            let mut machine = self.replay_block(hash, usize::MAX, (), |machine, _, tx| {
                run_transaction(machine, tx.env())?;
                Ok(())
            })?;
            for (address, slots) in machine.state().accessed() {
                found.add(address, slots.map(B256::from));
            }
            hash = sealed(&reader, hash)?.header.parent_hash;
        }
        Ok(found)
    }
}
