//! The state source for execution: a store snapshot and a cache of analysed contract code.

use std::ops::Deref;
use std::sync::{Arc, PoisonError, RwLock};

use alloy_primitives::map::B256Map;
use alloy_primitives::{B256, Bytes};
use noria_state::{NodeId, NodeSource, Reader, StateError, StoreError};
use revm::state::Bytecode;

use crate::overlay::{StateSource, bytecode};

/// Maximum bytes of cached code. The cache is cleared when it is full.
const CACHE_MAX_BYTES: usize = 32 * 1024 * 1024;

/// Analysed contract code by hash. Jump destination analysis takes about a microsecond per kilobyte, longer than most
/// calls run. Entries never become stale.
#[derive(Debug, Default)]
pub struct CodeCache(RwLock<CachedCode>);

#[derive(Debug, Default)]
struct CachedCode {
    codes: B256Map<Bytecode>,
    bytes: usize,
}

impl CodeCache {
    fn get(&self, hash: &B256) -> Option<Bytecode> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).codes.get(hash).cloned()
    }

    fn keep(&self, hash: B256, code: &Bytecode) {
        let mut cache = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if cache.bytes + code.len() > CACHE_MAX_BYTES {
            *cache = CachedCode::default();
        }
        if cache.codes.insert(hash, code.clone()).is_none() {
            cache.bytes += code.len();
        }
    }
}

/// An immutable view of the store for one execution.
pub struct Snapshot {
    reader: Reader,
    codes: Arc<CodeCache>,
}

impl Snapshot {
    /// Combines a reader with the shared code cache.
    pub fn new(reader: Reader, codes: Arc<CodeCache>) -> Self {
        Self { reader, codes }
    }
}

impl Deref for Snapshot {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.reader
    }
}

impl NodeSource for Snapshot {
    fn node(&self, id: NodeId) -> Result<&[u8], StateError> {
        self.reader.node(id)
    }
}

impl StateSource for Snapshot {
    fn code(&self, hash: &B256) -> Result<Option<Bytecode>, StoreError> {
        if let Some(code) = self.codes.get(hash) {
            return Ok(Some(code));
        }
        let Some(code) = self.reader.code(*hash)?.map(|code| bytecode(Bytes::copy_from_slice(code))) else {
            return Ok(None);
        };
        self.codes.keep(*hash, &code);
        Ok(Some(code))
    }

    fn parent_hash(&self, block: &B256) -> Result<Option<B256>, StoreError> {
        Ok(self.reader.header(*block)?.filter(|header| header.number > 0).map(|header| header.parent_hash))
    }
}
