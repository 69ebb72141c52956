//! The state source for execution: a store snapshot and a cache of analysed contract code.

use std::ops::Deref;
use std::sync::{Arc, PoisonError, RwLock};

use alloy_primitives::map::B256Map;
use alloy_primitives::{B256, Bytes};
use noria_state::{NodeBatch, NodeId, NodeSource, Reader, StateError, StoreError};
use revm::state::Bytecode;

use crate::block::Executed;
use crate::overlay::{StateSource, bytecode};
use crate::upstream::Upstream;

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

/// The state of blocks that were executed but not stored: a pending block, or simulated ones.
#[derive(Debug, Clone, Default)]
pub struct Draft {
    nodes: NodeBatch,
    codes: B256Map<Bytecode>,
    parents: B256Map<B256>,
}

impl Draft {
    /// This draft with one more block. `nodes` are the nodes of that block and of all earlier ones.
    pub fn with(&self, block: &Executed, nodes: NodeBatch) -> Self {
        let (mut codes, mut parents) = (self.codes.clone(), self.parents.clone());
        codes.extend(block.change.codes.iter().map(|(hash, code)| (*hash, bytecode(code.clone()))));
        parents.insert(block.hash, block.header.parent_hash);
        Self { nodes, codes, parents }
    }

    /// This draft without its nodes.
    pub fn without_nodes(&self) -> Self {
        Self { nodes: NodeBatch::new(), codes: self.codes.clone(), parents: self.parents.clone() }
    }
}

/// An immutable view of the store for one execution.
pub struct Snapshot {
    reader: Option<Reader>,
    codes: Arc<CodeCache>,
    upstream: Option<Arc<Upstream>>,
    /// Unstored blocks on top of the store.
    pub draft: Option<Arc<Draft>>,
}

impl Snapshot {
    /// Combines a reader with the shared code cache.
    pub fn new(reader: Reader, codes: Arc<CodeCache>, upstream: Option<Arc<Upstream>>) -> Self {
        Self { reader: Some(reader), codes, upstream, draft: None }
    }

    /// Ends the read transaction, which keeps the store open and its old pages in use. No read may follow.
    pub(crate) fn release(&mut self) {
        self.reader = None;
    }

    /// Whether both come from one opening of a store, which has its own code cache.
    pub(crate) fn same_store(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.codes, &other.codes)
    }
}

impl Deref for Snapshot {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        self.reader.as_ref().expect("a released snapshot is never read")
    }
}

impl NodeSource for Snapshot {
    fn node(&self, id: NodeId) -> Result<&[u8], StateError> {
        match &self.draft {
            Some(draft) => draft.nodes.node(id).or_else(|_| self.deref().node(id)),
            None => self.deref().node(id),
        }
    }
}

impl StateSource for Snapshot {
    fn code(&self, hash: &B256) -> Result<Option<Bytecode>, StoreError> {
        if let Some(code) = self.codes.get(hash) {
            return Ok(Some(code));
        }
        let Some(code) = self.deref().code(*hash)?.map(|code| bytecode(Bytes::copy_from_slice(code))) else {
            let drafted = self.draft.as_ref().and_then(|draft| draft.codes.get(hash).cloned());
            return Ok(drafted.or_else(|| self.upstream.as_ref()?.code(hash)));
        };
        self.codes.keep(*hash, &code);
        Ok(Some(code))
    }

    fn parent_hash(&self, block: &B256) -> Result<Option<B256>, StoreError> {
        if let Some(parent) = self.draft.as_ref().and_then(|draft| draft.parents.get(block)) {
            return Ok(Some(*parent));
        }
        Ok(self.header(*block)?.filter(|header| header.number > 0).map(|header| header.parent_hash))
    }

    fn upstream(&self) -> Option<&Upstream> {
        self.upstream.as_deref()
    }

    fn take_nodes(&mut self) -> NodeBatch {
        self.draft.take().map(|draft| Arc::unwrap_or_clone(draft).nodes).unwrap_or_default()
    }
}
