//! Pending blocks, whose states are readable although they are not stored.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use alloy_primitives::{B256, keccak256};

use crate::block::Executed;
use crate::engine::{Engine, Sealed};
use crate::snapshot::Draft;

/// Older blocks stay for requests that wait for a thread while the pending block changes.
const HELD_MAX: usize = 64;

/// The newest held blocks by handle.
#[derive(Debug, Default)]
pub(crate) struct HeldBlocks(Mutex<VecDeque<(B256, Sealed, Arc<Draft>)>>);

impl HeldBlocks {
    pub(crate) fn get(&self, handle: B256) -> Option<(Sealed, Arc<Draft>)> {
        let blocks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        blocks.iter().find(|(known, ..)| *known == handle).map(|(_, block, draft)| (block.clone(), Arc::clone(draft)))
    }
}

impl Engine {
    /// Makes a block's state readable without storing it. Returns the handle that reads take instead of a block hash.
    pub fn hold(&self, executed: &Executed) -> B256 {
        // The same block may be mined and edited later, so the handle differs from its hash.
        let handle = keccak256(executed.hash);
        let block = Sealed { header: executed.header.clone(), hash: executed.hash, state: executed.change.root };
        let draft = Arc::new(Draft::default().with(executed, executed.change.nodes.clone()));
        let mut blocks = self.held.0.lock().unwrap_or_else(PoisonError::into_inner);
        blocks.truncate(HELD_MAX - 1);
        blocks.push_front((handle, block, draft));
        handle
    }
}
