//! The parts in which a state travels between nodes: subtrees, single trie nodes and code.
//!
//! ```text
//! request  rlp([[kind, name] …])   the name is a position, or a hash for code
//! answer   rlp([[kind, data] …])   for the first requested parts; the data are leaves, a node's RLP, or code
//! leaves   (key ‖ length u8 ‖ value) …   in key order
//! ```
//! A position has one byte per nibble. In a storage trie it starts with the account's 64 nibbles and [`STORAGE`].

use alloy_primitives::B256;
use alloy_rlp::{Decodable, Encodable, Header};

use crate::encode::node_rlp;
use crate::errors::{StateError, StoreError};
use crate::nibbles::{Nibbles, pack};
use crate::node::{Node, NodeId, NodeSource, Root};
use crate::reader::Reader;

/// Maximum number of parts in a request.
pub const MAX_PARTS: usize = 256;
/// Maximum size of the leaves in one part.
const MAX_LEAVES_BYTES: usize = 256 << 10;
/// An answer ends once the server has read this many bytes, including those of subtrees that proved too large.
const ANSWER_BYTES: usize = 512 << 10;

pub(crate) const KEY_NIBBLES: usize = 64;
/// Separates an account's key from a path in its storage trie.
pub(crate) const STORAGE: u8 = 16;

pub(crate) const LEAVES: u8 = 0;
pub(crate) const NODE: u8 = 1;
pub(crate) const CODE: u8 = 2;

pub(crate) fn encode_parts(parts: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let mut body = Vec::new();
    for (kind, data) in parts {
        Header { list: true, payload_length: kind.length() + data.as_slice().length() }.encode(&mut body);
        kind.encode(&mut body);
        data.as_slice().encode(&mut body);
    }
    let mut out = Vec::with_capacity(body.len() + 9);
    Header { list: true, payload_length: body.len() }.encode(&mut out);
    out.extend(body);
    out
}

/// Decodes a request or an answer with 1 to `most` parts.
pub(crate) fn decode_parts(mut rlp: &[u8], most: usize) -> Option<Vec<(u8, &[u8])>> {
    let mut body = Header::decode_bytes(&mut rlp, true).ok()?;
    let mut parts = Vec::new();
    while !body.is_empty() {
        let mut fields = Header::decode_bytes(&mut body, true).ok()?;
        parts.push((u8::decode(&mut fields).ok()?, Header::decode_bytes(&mut fields, false).ok()?));
        if !fields.is_empty() || parts.len() > most {
            return None;
        }
    }
    (rlp.is_empty() && !parts.is_empty()).then_some(parts)
}

/// Decodes at least one leaf. The keys must ascend and start with `path`, which a subtree's hash does not cover.
pub(crate) fn decode_leaves<'a>(mut data: &'a [u8], path: &[u8]) -> Option<Vec<(&'a [u8], &'a [u8])>> {
    if !(1..=MAX_LEAVES_BYTES).contains(&data.len()) {
        return None;
    }
    let mut leaves: Vec<(&[u8], &[u8])> = Vec::new();
    while !data.is_empty() {
        let (key, rest) = data.split_at_checked(32)?;
        let (&length, rest) = rest.split_first()?;
        let (value, rest) = rest.split_at_checked(usize::from(length))?;
        after(path, Nibbles::suffix(key, 0).take(path.len()))?;
        if value.is_empty() || leaves.last().is_some_and(|(last, _)| *last >= key) {
            return None;
        }
        leaves.push((key, value));
        data = rest;
    }
    Some(leaves)
}

/// The path of a position within its own trie.
pub(crate) fn path_of(position: &[u8]) -> &[u8] {
    position.get(KEY_NIBBLES + 1..).unwrap_or(position)
}

/// The rest of `position`, if it starts with `prefix`.
fn after<'a>(position: &'a [u8], prefix: Nibbles<'_>) -> Option<&'a [u8]> {
    let (head, rest) = position.split_at_checked(prefix.len())?;
    head.iter().enumerate().all(|(index, nibble)| prefix.at(index) == *nibble).then_some(rest)
}

impl Reader {
    /// Answers a request for parts of the state at `root`. Returns `None` if the request is malformed or names a part
    /// that does not exist.
    pub fn state_parts(&self, root: Root, request: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(wanted) = decode_parts(request, MAX_PARTS) else { return Ok(None) };
        let (mut parts, mut read) = (Vec::new(), 0);
        for (kind, name) in wanted {
            let part = match (kind, B256::try_from(name)) {
                (CODE, Ok(hash)) => self.code(hash)?.map(|code| (CODE, code.to_vec())),
                (LEAVES | NODE, _) => self.subtree(root, name, kind)?,
                _ => None,
            };
            let Some(part) = part else { return Ok(None) };
            read += if (kind, part.0) == (LEAVES, NODE) { MAX_LEAVES_BYTES } else { part.1.len() };
            parts.push(part);
            if read >= ANSWER_BYTES {
                break;
            }
        }
        Ok(Some(encode_parts(&parts)))
    }

    fn subtree(&self, root: Root, position: &[u8], kind: u8) -> Result<Option<(u8, Vec<u8>)>, StateError> {
        let Some(id) = self.locate(root.id, position)? else { return Ok(None) };
        let (node, mut data) = (Node::decode(id, self.node(id)?)?, Vec::new());
        if (kind == LEAVES || matches!(node, Node::Leaf { .. }))
            && self.push_leaves(id, &mut path_of(position).to_vec(), &mut data)?
        {
            return Ok(Some((LEAVES, data)));
        }
        data.clear();
        node_rlp(&mut data, &node);
        Ok(Some((NODE, data)))
    }

    /// The node that starts exactly at `position`.
    fn locate(&self, mut id: NodeId, mut position: &[u8]) -> Result<Option<NodeId>, StateError> {
        while id != 0 {
            let Some((&first, rest)) = position.split_first() else { return Ok(Some(id)) };
            let next = match Node::decode(id, self.node(id)?)? {
                Node::Branch(branch) => branch.links.get(usize::from(first)).map(|link| (link.id, rest)),
                Node::Extension { path, child } => after(position, path).map(|rest| (child.id, rest)),
                Node::Leaf { path, aux, .. } => {
                    after(position, path).and_then(|rest| rest.strip_prefix(&[STORAGE])).map(|rest| (aux, rest))
                }
            };
            (id, position) = next.unwrap_or_default();
        }
        Ok(None)
    }

    /// Appends the leaves below a node, and returns whether they fit into one part.
    fn push_leaves(&self, id: NodeId, path: &mut Vec<u8>, out: &mut Vec<u8>) -> Result<bool, StateError> {
        let depth = path.len();
        if depth > KEY_NIBBLES {
            return Err(StateError::MalformedNode(id));
        }
        match Node::decode(id, self.node(id)?)? {
            Node::Branch(branch) => {
                for (nibble, link) in (0u8..).zip(&branch.links).filter(|(_, link)| link.exists()) {
                    path.truncate(depth);
                    path.push(nibble);
                    if !self.push_leaves(link.id, path, out)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Node::Extension { path: more, child } => {
                more.unpack_into(path);
                self.push_leaves(child.id, path, out)
            }
            Node::Leaf { path: more, value, .. } => {
                more.unpack_into(path);
                out.extend(pack(path));
                out.push(u8::try_from(value.len()).map_err(|_| StateError::MalformedNode(id))?);
                out.extend_from_slice(value);
                Ok(out.len() <= MAX_LEAVES_BYTES)
            }
        }
    }
}
