//! Noria's hard forks. The chain specification gives their content, so the engine knows none of them by name.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, Bytes, keccak256};
use noria_state::StoreError;
use serde::Deserialize;

use crate::overlay::{Overlay, StateSource};
use crate::precompiles::Precompile;

/// A change of the rules that applies to all blocks at or after its time (protocol 1).
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fork {
    /// Name, for messages.
    pub name: String,
    /// Activation time, Unix seconds.
    pub time: u64,
    /// Precompiles to enable. Each replaces an earlier one at the same address.
    pub precompiles: Vec<Precompile>,
    /// Runtime code to install.
    pub contracts: BTreeMap<Address, Bytes>,
}

impl Fork {
    /// Installs the fork's contracts. Their accounts keep balance and storage.
    pub fn install<S: StateSource>(&self, state: &mut Overlay<S>) -> Result<(), StoreError> {
        for (address, code) in &self.contracts {
            state.edit(*address, |account| account.nonce = account.nonce.max(1))?;
            state.set_code(*address, code.clone())?;
        }
        Ok(())
    }

    /// A hash of the precompiles and contracts. Stores record it, so their JSON form must not change.
    pub fn content_hash(&self) -> B256 {
        keccak256(crate::engine::to_json(&(&self.precompiles, &self.contracts)))
    }
}
