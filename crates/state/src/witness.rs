//! A part of a state, rebuilt from the RLP of untrusted trie nodes.

use alloy_primitives::map::{B256Map, HashMap};
use alloy_primitives::{B256, keccak256};
use alloy_rlp::{Header, PayloadView};

use crate::batch::NodeBatch;
use crate::encode::{branch_record, extension_record, leaf_record, node_rlp};
use crate::errors::StateError;
use crate::nibbles::Nibbles;
use crate::node::{Branch, LOCAL, Link, Node, NodeId, NodeSource, Root};

/// Length of a full branch, the largest node of a state.
pub const MAX_NODE_BYTES: usize = 532;
/// Limit for the nodes on one path of a trie, which each write hashes again. An invented trie can have 64 full branches
/// on every path, while finding real keys for 30 of them takes more than 2^100 hashes.
const MAX_PATH_BYTES: usize = 16_000;
const KEY_NIBBLES: usize = 64;
/// The id of every node that the witness lacks. It is not 0, which would prove that the subtrie is empty.
const ABSENT: NodeId = LOCAL - 1;

/// The RLP of a node that a [`NodeSource`] has returned, or `None` if its parent embeds it.
pub fn witness_node(id: NodeId, record: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
    let mut rlp = Vec::with_capacity(record.len() + 16);
    node_rlp(&mut rlp, &Node::decode(id, record)?);
    Ok((rlp.len() >= 32).then_some(rlp))
}

/// Some nodes of an account trie and its storage tries. Reading any other node fails.
#[derive(Debug)]
pub struct WitnessNodes(NodeBatch);

impl WitnessNodes {
    /// Links the nodes that are reachable from `root`, and ignores the others. `storage_root` decodes an account.
    ///
    /// Returns `None` if a reachable node cannot be part of a trie with 32-byte keys. Takes linear time, even if nodes
    /// have many parents.
    pub fn link(
        root: B256,
        nodes: &[&[u8]],
        storage_root: &mut dyn FnMut(&[u8]) -> Option<B256>,
    ) -> Option<(Self, Root)> {
        let nodes = nodes.iter().map(|rlp| (keccak256(rlp), *rlp)).collect();
        let mut linker = Linker { nodes, linked: HashMap::default(), records: NodeBatch::new(), storage_root };
        let id = linker.trie(root, true)?;
        Some((Self(linker.records), Root { hash: root, id }))
    }
}

impl NodeSource for WitnessNodes {
    fn node(&self, id: NodeId) -> Result<&[u8], StateError> {
        let index = id.checked_sub(1).and_then(|index| usize::try_from(index).ok());
        index.and_then(|index| self.0.at(index)).ok_or(StateError::MissingNode(id))
    }
}

/// Where a node occurs. Each step down consumes a nibble, which bounds the recursion.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Position {
    nibbles_left: usize,
    holds_accounts: bool,
}

impl Position {
    fn below(self, nibbles: usize) -> Option<Self> {
        Some(Self { nibbles_left: self.nibbles_left.checked_sub(nibbles)?, ..self })
    }
}

#[derive(Clone, Copy)]
struct Subtrie {
    id: NodeId,
    /// Size of the nodes on its longest path.
    path_bytes: usize,
}

struct Linker<'a, 'f> {
    nodes: B256Map<&'a [u8]>,
    linked: B256Map<(Position, Subtrie)>,
    records: NodeBatch,
    storage_root: &'f mut dyn FnMut(&[u8]) -> Option<B256>,
}

impl Linker<'_, '_> {
    fn trie(&mut self, root: B256, holds_accounts: bool) -> Option<NodeId> {
        if root == Root::EMPTY.hash {
            return Some(0);
        }
        let trie = self.hashed(root, Position { nibbles_left: KEY_NIBBLES, holds_accounts })?;
        (trie.path_bytes <= MAX_PATH_BYTES).then_some(trie.id)
    }

    fn hashed(&mut self, hash: B256, position: Position) -> Option<Subtrie> {
        let Some(&rlp) = self.nodes.get(&hash) else {
            return Some(Subtrie { id: ABSENT, path_bytes: 0 });
        };
        if let Some(&(first, subtrie)) = self.linked.get(&hash) {
            // The leaves below a real node determine its position.
            return (first == position).then_some(subtrie);
        }
        if !(32..=MAX_NODE_BYTES).contains(&rlp.len()) {
            return None;
        }
        let mut subtrie = self.node(rlp, position)?;
        subtrie.path_bytes += rlp.len();
        self.linked.insert(hash, (position, subtrie));
        Some(subtrie)
    }

    /// Links the child that `item` names or embeds, and raises `longest` to the size of its longest path.
    fn child(&mut self, item: &[u8], position: Position, longest: &mut usize) -> Option<Link> {
        if item.len() < 32 {
            return Some(Link::to(self.embedded(item, position)?, item));
        }
        let hash = B256::try_from(string(item)?).ok()?;
        let subtrie = self.hashed(hash, position)?;
        *longest = subtrie.path_bytes.max(*longest);
        Some(Link::to_hash(subtrie.id, hash))
    }

    /// Only leaves may be embedded. Nested nodes would be slow for their size, and need keys that share 224 bits.
    fn embedded(&mut self, mut item: &[u8], position: Position) -> Option<NodeId> {
        let mut rest = Header::decode_bytes(&mut item, true).ok()?;
        let (path, is_leaf) = Nibbles::from_hex_prefix(Header::decode_bytes(&mut rest, false).ok()?)?;
        let value = Header::decode_bytes(&mut rest, false).ok()?;
        if !is_leaf || !rest.is_empty() {
            return None;
        }
        self.leaf(path, value, position.below(path.len())?)?;
        Some(self.records.len() as NodeId)
    }

    fn node(&mut self, mut rlp: &[u8], position: Position) -> Option<Subtrie> {
        let PayloadView::List(items) = Header::decode_raw(&mut rlp).ok()? else { return None };
        if !rlp.is_empty() {
            return None;
        }
        let mut path_bytes = 0;
        match items.as_slice() {
            [path, item] => {
                let (path, is_leaf) = Nibbles::from_hex_prefix(string(path)?)?;
                let below = position.below(path.len())?;
                if is_leaf {
                    self.leaf(path, string(item)?, below)?;
                } else if path.is_empty() || below.nibbles_left == 0 {
                    return None;
                } else {
                    let child = self.child(item, below, &mut path_bytes)?;
                    self.records.push(|out| extension_record(out, path, Nibbles::EMPTY, &child));
                }
            }
            [children @ .., value] if children.len() == 16 && is_empty(value) => {
                let mut branch = Branch::EMPTY;
                for (link, item) in branch.links.iter_mut().zip(children).filter(|(_, item)| !is_empty(item)) {
                    *link = self.child(item, position.below(1)?, &mut path_bytes)?;
                }
                if branch.links.iter().filter(|link| link.exists()).count() < 2 {
                    return None;
                }
                self.records.push(|out| branch_record(out, &branch));
            }
            _ => return None,
        }
        Some(Subtrie { id: self.records.len() as NodeId, path_bytes })
    }

    fn leaf(&mut self, path: Nibbles<'_>, value: &[u8], end: Position) -> Option<()> {
        if end.nibbles_left != 0 || value.is_empty() {
            return None;
        }
        let storage = if end.holds_accounts { (self.storage_root)(value)? } else { Root::EMPTY.hash };
        let aux = self.trie(storage, false)?;
        self.records.push(|out| leaf_record(out, path, Nibbles::EMPTY, value, aux));
        Some(())
    }
}

fn string(mut item: &[u8]) -> Option<&[u8]> {
    Header::decode_bytes(&mut item, false).ok()
}

fn is_empty(item: &[u8]) -> bool {
    item == [alloy_rlp::EMPTY_STRING_CODE]
}
