//! Verifies downloaded parts and attaches them to an [unfinished state](crate::import).
//!
//! A gap reserves the id of its node, so filling it leaves the parent unchanged. Equal subtrees get separate nodes, and
//! replaced nodes are deleted at once, because pruning requires that every node has exactly one parent.

use std::collections::BTreeMap;

use alloy_primitives::{B256, KECCAK256_EMPTY, keccak256};
use alloy_rlp::{EMPTY_STRING_CODE, Header, PayloadView};
use heed::{PutFlags, RwTxn};

use crate::encode::{branch_record, extension_record};
use crate::errors::StoreError;
use crate::import::{ACCOUNT_CODE, decode_root, encode_root, gap_key};
use crate::nibbles::Nibbles;
use crate::node::{Branch, Link, Node, NodeId, Root, push_resolved};
use crate::schema::{Tables, damaged};
use crate::store::Failure;
use crate::subtree::{CODE, KEY_NIBBLES, LEAVES, NODE, STORAGE, decode_leaves, path_of};
use crate::update::build_subtree;

const MALFORMED: StoreError = StoreError::Unproven("a part of the state is malformed");
const WRONG_HASH: StoreError = StoreError::Unproven("a part of the state has the wrong hash");

/// Storage tries by position.
type Storages = BTreeMap<Vec<u8>, Root>;

/// The changes of one transaction. An error must abort it.
pub(crate) struct Graft<'a, 'e> {
    tables: &'a Tables,
    txn: &'a mut RwTxn<'e>,
    next: NodeId,
}

impl<'a, 'e> Graft<'a, 'e> {
    pub(crate) fn run<T>(
        tables: &'a Tables,
        txn: &'a mut RwTxn<'e>,
        change: impl FnOnce(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut graft = Self { tables, next: tables.next_node(txn)?, txn };
        let done = change(&mut graft)?;
        tables.meta.put(graft.txn, "next_node", &graft.next.to_le_bytes())?;
        Ok(done)
    }

    /// Declares that the subtree `old` at `position` must have `hash`, and returns its id. Either may be empty.
    pub(crate) fn relink(&mut self, position: &[u8], old: Root, hash: B256) -> Result<NodeId, Failure> {
        if hash == old.hash {
            return Ok(old.id);
        }
        if hash == Root::EMPTY.hash {
            self.remove(position, old.id, None)?;
            return Ok(0);
        }
        let id = if old.id == 0 { self.reserve() } else { old.id };
        self.tables.gaps.put(self.txn, &gap_key(position), &encode_root(Root { hash, id }))?;
        Ok(id)
    }

    /// Fills the gap at `position`, unless another answer has filled it.
    pub(crate) fn fill(&mut self, position: &[u8], kind: u8, data: &[u8]) -> Result<(), Failure> {
        let key = gap_key(position);
        let Some(gap) = self.tables.gaps.get(self.txn, &key)?.map(decode_root).transpose()? else { return Ok(()) };
        self.tables.gaps.delete(self.txn, &key)?;
        match (kind, position.last() == Some(&ACCOUNT_CODE)) {
            (LEAVES, false) => self.leaves(position, gap, data),
            _ if keccak256(data) != gap.hash => Err(WRONG_HASH.into()),
            (NODE, false) => self.node(position, gap.id, data),
            (CODE, true) => Ok(self.tables.code.put(self.txn, gap.hash.as_slice(), data)?),
            _ => Err(MALFORMED.into()),
        }
    }

    fn leaves(&mut self, position: &[u8], gap: Root, data: &[u8]) -> Result<(), Failure> {
        let path = path_of(position);
        let leaves = decode_leaves(data, path).ok_or(MALFORMED)?;
        let mut entries: Vec<_> = leaves.into_iter().map(|(key, value)| (key, value, 0)).collect();
        let mut storages = Storages::new();
        if self.tables.nodes.get(self.txn, &gap.id)?.is_some() {
            // The old subtree can be large, so an invalid answer must not start its removal.
            if build_subtree(&entries, path.len()).0 != gap.hash {
                return Err(WRONG_HASH.into());
            }
            self.remove(position, gap.id, Some(&mut storages))?;
        }
        if position.len() <= KEY_NIBBLES {
            for (key, value, storage) in &mut entries {
                *storage = self.account(key, value, &mut storages)?;
            }
        }
        for (position, storage) in storages {
            self.remove(&position, storage.id, None)?;
        }
        let (hash, nodes) = build_subtree(&entries, path.len());
        if hash != gap.hash {
            return Err(WRONG_HASH.into());
        }
        let (first, mut record) = (self.next, Vec::new());
        for (index, node) in nodes.iter().enumerate() {
            record.clear();
            push_resolved(&mut record, node, first);
            let is_top = index + 1 == nodes.len();
            let (id, flags) = if is_top { (gap.id, PutFlags::empty()) } else { (self.reserve(), PutFlags::APPEND) };
            self.tables.nodes.put_with_flags(self.txn, flags, &id, &record)?;
        }
        Ok(())
    }

    /// Opens the gaps for an account's code and storage, and returns the id of its storage trie.
    fn account(&mut self, key: &[u8], value: &[u8], storages: &mut Storages) -> Result<NodeId, Failure> {
        let (storage, code) = account_hashes(value).ok_or(MALFORMED)?;
        let position = |last: u8| below(&[], Nibbles::suffix(key, 0), &[last]);
        if code != KECCAK256_EMPTY && self.tables.code.get(self.txn, code.as_slice())?.is_none() {
            let gap = encode_root(Root { hash: code, id: 0 });
            self.tables.gaps.put(self.txn, &gap_key(&position(ACCOUNT_CODE)), &gap)?;
        }
        if storage == Root::EMPTY.hash {
            return Ok(0);
        }
        let position = position(STORAGE);
        self.relink(&position, storages.remove(&position).unwrap_or_default(), storage)
    }

    /// Stores a branch or an extension, and opens gaps for the children that differ from those of the old node.
    fn node(&mut self, position: &[u8], id: NodeId, mut rlp: &[u8]) -> Result<(), Failure> {
        let Ok(PayloadView::List(items)) = Header::decode_raw(&mut rlp) else { return Err(MALFORMED.into()) };
        let (nibbles_left, mut record) = (KEY_NIBBLES - path_of(position).len(), Vec::new());
        let old = self.tables.nodes.get(self.txn, &id)?.map(|old| Node::decode(id, old));
        let mut branch = Branch::EMPTY;
        match old.transpose().map_err(StoreError::from)? {
            Some(Node::Branch(old)) if items.len() == 17 => branch.links = old.links,
            _ => self.remove(position, id, None)?,
        }
        match items.as_slice() {
            &[mut path, item] => {
                let path = Header::decode_bytes(&mut path, false).ok().and_then(Nibbles::from_hex_prefix);
                let path = path.filter(|(path, is_leaf)| !is_leaf && (1..nibbles_left).contains(&path.len()));
                let (path, _) = path.ok_or(MALFORMED)?;
                let child = self.child(&below(position, path, &[]), Link::NONE, item)?;
                extension_record(&mut record, path, Nibbles::EMPTY, &child);
            }
            [children @ .., [EMPTY_STRING_CODE]] if children.len() == 16 && nibbles_left > 0 => {
                for (nibble, (link, item)) in (0u8..).zip(branch.links.iter_mut().zip(children)) {
                    *link = self.child(&[position, &[nibble]].concat(), *link, item)?;
                }
                branch_record(&mut record, &branch);
            }
            _ => return Err(MALFORMED.into()),
        }
        Ok(self.tables.nodes.put(self.txn, &id, &record)?)
    }

    /// An embedded child becomes a gap like any other. The item of an absent child hashes to the empty root.
    fn child(&mut self, position: &[u8], old: Link, item: &[u8]) -> Result<Link, Failure> {
        let mut link = match item.len() {
            ..32 => Link::to(0, item),
            _ => Link::to_hash(0, alloy_rlp::decode_exact::<[u8; 32]>(item).map_err(|_| MALFORMED)?.into()),
        };
        let old = if old.exists() { Root { hash: old.hash(), id: old.id } } else { Root::EMPTY };
        link.id = self.relink(position, old, link.hash())?;
        Ok(link)
    }

    /// Deletes a subtree with its gaps. If `spared` is given, it receives the storage tries, which then stay.
    fn remove(&mut self, position: &[u8], id: NodeId, mut spared: Option<&mut Storages>) -> Result<(), Failure> {
        let mut stack = vec![(position.to_vec(), id)];
        while let Some((position, id)) = stack.pop() {
            self.tables.gaps.delete(self.txn, &gap_key(&position))?;
            let Some(record) = self.tables.nodes.get(self.txn, &id)?.map(<[u8]>::to_vec) else { continue };
            self.tables.nodes.delete(self.txn, &id)?;
            match Node::decode(id, &record).map_err(StoreError::from)? {
                Node::Branch(branch) => {
                    let children = (0u8..).zip(&branch.links).filter(|(_, link)| link.exists());
                    stack.extend(children.map(|(nibble, link)| ([&position[..], &[nibble]].concat(), link.id)));
                }
                Node::Extension { path, child } => stack.push((below(&position, path, &[]), child.id)),
                Node::Leaf { path, value, aux } if position.len() <= KEY_NIBBLES => {
                    self.tables.gaps.delete(self.txn, &gap_key(&below(&position, path, &[ACCOUNT_CODE])))?;
                    let storage = below(&position, path, &[STORAGE]);
                    match &mut spared {
                        _ if aux == 0 => {}
                        Some(spared) => {
                            let (hash, _) = account_hashes(value).ok_or_else(|| damaged("downloaded account"))?;
                            spared.insert(storage, Root { hash, id: aux });
                        }
                        None => stack.push((storage, aux)),
                    }
                }
                Node::Leaf { .. } => {}
            }
        }
        Ok(())
    }

    fn reserve(&mut self) -> NodeId {
        self.next += 1;
        self.next - 1
    }
}

fn below(position: &[u8], path: Nibbles<'_>, end: &[u8]) -> Vec<u8> {
    let mut below = position.to_vec();
    path.unpack_into(&mut below);
    below.extend_from_slice(end);
    below
}

/// The storage root and the code hash, which follow an account's nonce and balance.
fn account_hashes(mut account: &[u8]) -> Option<(B256, B256)> {
    let mut fields = Header::decode_bytes(&mut account, true).ok()?;
    let mut next = || Header::decode_bytes(&mut fields, false).ok();
    let [_, _, storage, code] = [next()?, next()?, next()?, next()?];
    Some((B256::try_from(storage).ok()?, B256::try_from(code).ok()?))
}
