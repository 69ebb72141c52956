//! The state of another chain at one block, which a development chain forks and reads on demand.

use std::fmt;
use std::hash::Hash;
use std::sync::{PoisonError, RwLock};

use alloy_primitives::map::HashMap;
use alloy_primitives::{Address, B256, Bytes, KECCAK256_EMPTY, U256, keccak256};
use alloy_trie::TrieAccount;
use noria_state::StoreError;
use revm::state::Bytecode;

use crate::overlay::bytecode;

/// Fetches parts of the forked state. Calls block, and may come from any thread. An error is a message for the user.
pub trait Remote: Send + Sync {
    /// Nonce, balance and code.
    fn account(&self, address: Address) -> Result<(u64, U256, Bytes), String>;
    /// A storage slot.
    fn slot(&self, address: Address, slot: U256) -> Result<U256, String>;
    /// The hash of a block before the forked one.
    fn block_hash(&self, number: u64) -> Result<B256, String>;
}

/// Values that never change once they are known.
struct Memo<K, V>(RwLock<HashMap<K, V>>);

impl<K: Hash + Eq, V: Clone> Memo<K, V> {
    fn new() -> Self {
        Self(RwLock::default())
    }

    fn get(&self, key: &K) -> Option<V> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(key).cloned()
    }

    fn insert(&self, key: K, value: V) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(key, value);
    }

    /// No lock is held during `fetch`, so a slow answer delays no other reader.
    fn get_or_fetch(&self, key: K, fetch: impl FnOnce() -> Result<V, String>) -> Result<V, StoreError> {
        if let Some(value) = self.get(&key) {
            return Ok(value);
        }
        let value = fetch().map_err(StoreError::Upstream)?;
        self.insert(key, value.clone());
        Ok(value)
    }
}

/// A [`Remote`] with a cache in memory.
pub struct Upstream {
    remote: Box<dyn Remote>,
    number: u64,
    accounts: Memo<Address, Option<TrieAccount>>,
    slots: Memo<(Address, U256), U256>,
    codes: Memo<B256, Bytecode>,
    block_hashes: Memo<u64, B256>,
}

impl fmt::Debug for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upstream").field("number", &self.number).finish_non_exhaustive()
    }
}

impl Upstream {
    /// `remote` supplies the state after the block with this number.
    pub fn new(remote: Box<dyn Remote>, number: u64) -> Self {
        Self {
            remote,
            number,
            accounts: Memo::new(),
            slots: Memo::new(),
            codes: Memo::new(),
            block_hashes: Memo::new(),
        }
    }

    /// Number of the forked block.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// An account without its storage root; `None` if it is empty.
    pub fn account(&self, address: Address) -> Result<Option<TrieAccount>, StoreError> {
        self.accounts.get_or_fetch(address, || {
            let (nonce, balance, code) = self.remote.account(address)?;
            let account = TrieAccount { nonce, balance, code_hash: keccak256(&code), ..TrieAccount::default() };
            if !code.is_empty() {
                self.codes.insert(account.code_hash, bytecode(code));
            }
            Ok((account != TrieAccount::default()).then_some(account))
        })
    }

    /// Only code writes storage, and an account that has lost its delegated code has a nonce.
    pub fn may_have_storage(account: &TrieAccount) -> bool {
        account.nonce > 0 || account.code_hash != KECCAK256_EMPTY
    }

    /// A storage slot. The slots of a contract that was created on the fork cost no request.
    pub fn slot(&self, address: Address, slot: U256) -> Result<U256, StoreError> {
        if !self.account(address)?.as_ref().is_some_and(Self::may_have_storage) {
            return Ok(U256::ZERO);
        }
        self.slots.get_or_fetch((address, slot), || self.remote.slot(address, slot))
    }

    /// The code of an account that was read before.
    pub fn code(&self, hash: &B256) -> Option<Bytecode> {
        self.codes.get(hash)
    }

    /// The hash of a block before the forked one.
    pub fn block_hash(&self, number: u64) -> Result<B256, StoreError> {
        self.block_hashes.get_or_fetch(number, || self.remote.block_hash(number))
    }
}
