//! Records the nodes and codes that an execution reads, and measures them for a forced transaction (child rule 7).
//!
//! The measurement must be the same on a store and on a witness. The recorder therefore sits above every cache that
//! outlives a block, and identifies nodes by content: a store can hold equal nodes under different ids.

use std::cell::RefCell;

use alloy_primitives::map::{B256Map, HashSet};
use alloy_primitives::{B256, Bytes};
use alloy_rlp::Encodable;
use noria_state::{MAX_NODE_BYTES, NodeId, NodeSource, StateError, StoreError, witness_node};
use revm::state::Bytecode;

use crate::overlay::StateSource;

/// EIP-170: length of the largest contract code.
pub const MAX_CODE_BYTES: usize = 24_576;

/// The witness size of one transaction, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Meter {
    room: usize,
    /// The size so far.
    pub used: usize,
    /// The least room that permits everything so far.
    pub needed: usize,
}

impl Meter {
    /// A meter that permits `room` bytes.
    pub fn new(room: usize) -> Self {
        Self { room, ..Self::default() }
    }

    /// Counts bytes.
    pub fn add(&mut self, bytes: usize) {
        self.reserve(bytes);
        self.used += bytes;
    }

    /// Whether the room was too small at any time.
    pub fn is_exceeded(&self) -> bool {
        self.needed > self.room
    }

    fn reserve(&mut self, bytes: usize) {
        self.needed = self.needed.max(self.used + bytes);
    }
}

/// The nodes and codes that an execution has read.
#[derive(Debug, Default)]
pub struct Reads {
    ids: HashSet<NodeId>,
    nodes: HashSet<Vec<u8>>,
    codes: B256Map<Bytes>,
    encoded_bytes: usize,
    meter: Option<Meter>,
    has_failed: bool,
}

impl Reads {
    /// RLP of the nodes, sorted.
    pub fn nodes(&self) -> Vec<&[u8]> {
        sorted(self.nodes.iter().map(Vec::as_slice).collect())
    }

    /// The codes, sorted.
    pub fn codes(&self) -> Vec<&[u8]> {
        sorted(self.codes.values().map(|code| &code[..]).collect())
    }

    /// Requires room for an item of the largest size, because a proof omits the item for which there was no room.
    fn permit(&mut self, largest: usize) -> Result<(), StateError> {
        let Some(meter) = &mut self.meter else { return Ok(()) };
        meter.reserve(largest);
        if meter.is_exceeded() { Err(StateError::NoRoom) } else { Ok(()) }
    }

    fn count(&mut self, item: &[u8]) {
        self.encoded_bytes += item.length();
        if let Some(meter) = &mut self.meter {
            meter.add(item.len());
        }
    }
}

fn sorted(mut items: Vec<&[u8]>) -> Vec<&[u8]> {
    items.sort_unstable();
    items
}

/// A state source that records what is read from another.
pub struct Recorder<'a> {
    source: &'a dyn StateSource,
    known_codes: Vec<B256>,
    reads: RefCell<Reads>,
}

impl<'a> Recorder<'a> {
    /// The codes with the hashes `known_codes` are neither recorded nor measured.
    pub fn new(source: &'a dyn StateSource, known_codes: Vec<B256>) -> Self {
        Self { source, known_codes, reads: RefCell::default() }
    }

    /// Runs `work`, whose first reads count on `meter` and fail once that is exceeded.
    pub fn measure<T>(&self, meter: &mut Meter, work: impl FnOnce() -> T) -> T {
        self.reads.borrow_mut().meter = Some(*meter);
        let result = work();
        *meter = self.reads.borrow_mut().meter.take().expect("measurements do not nest");
        result
    }

    /// Length of all nodes and codes so far as RLP strings.
    pub fn encoded_bytes(&self) -> usize {
        self.reads.borrow().encoded_bytes
    }

    /// Takes the record. Fails if the source has failed a read, even if the reader has ignored that error.
    pub fn finish(&self) -> Result<Reads, StoreError> {
        let reads = self.reads.take();
        if reads.has_failed { Err(StoreError::Damaged("a node or a code is missing".into())) } else { Ok(reads) }
    }
}

impl NodeSource for Recorder<'_> {
    fn node(&self, id: NodeId) -> Result<&[u8], StateError> {
        let mut reads = self.reads.borrow_mut();
        let record = match self.source.node(id) {
            Ok(record) => record,
            Err(error) => {
                if matches!(error, StateError::MissingNode(_)) {
                    reads.permit(MAX_NODE_BYTES)?;
                }
                reads.has_failed = true;
                return Err(error);
            }
        };
        if !reads.ids.contains(&id) {
            if let Some(rlp) = witness_node(id, record)?
                && !reads.nodes.contains(&rlp)
            {
                reads.permit(MAX_NODE_BYTES)?;
                reads.count(&rlp);
                reads.nodes.insert(rlp);
            }
            reads.ids.insert(id);
        }
        Ok(record)
    }
}

impl StateSource for Recorder<'_> {
    fn code(&self, hash: &B256) -> Result<Option<Bytecode>, StoreError> {
        let mut reads = self.reads.borrow_mut();
        if self.known_codes.contains(hash) || reads.codes.contains_key(hash) {
            return self.source.code(hash);
        }
        reads.permit(MAX_CODE_BYTES)?;
        let found = self.source.code(hash);
        if let Ok(Some(code)) = &found {
            let code = code.original_bytes();
            reads.count(&code);
            reads.codes.insert(*hash, code);
        } else {
            reads.has_failed = true;
        }
        found
    }

    fn parent_hash(&self, block: &B256) -> Result<Option<B256>, StoreError> {
        self.source.parent_hash(block)
    }
}
