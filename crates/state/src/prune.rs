//! Deleting old states, losing forks and old blocks.
//!
//! Commits keep no list of replaced nodes. Pruning compares a state with the next one instead, which relies on two
//! properties of the tries: within one state every node has one parent, and a block refers only to its own nodes and
//! to nodes of its parent's state. The block's own nodes therefore name the roots of all subtrees that it shares with
//! its parent, and no later state uses any other node of the parent's state.

use std::collections::HashSet;

use alloy_primitives::B256;
use heed::{RoTxn, RwTxn};

use crate::block::StoredHeader;
use crate::errors::{StateError, StoreError};
use crate::node::{Node, NodeId};
use crate::schema::{Part, SCHEMA_VERSION, Tables, damaged, fork_key, hash_of};
use crate::store::{Failure, Store};

/// Number of blocks that stay below the oldest state, because `BLOCKHASH` reads their headers.
pub const BLOCKHASH_DEPTH: u64 = 256;

/// Key in `meta` of the subtrees that the last removed state has left for the next step.
const PENDING: &str = "pending_nodes";

/// The oldest history that a store holds. It also always holds the genesis block and its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Horizon {
    /// Number of the oldest block whose state is readable and that can get children.
    pub first_state: u64,
    /// Number of the oldest block after genesis.
    pub first_block: u64,
}

impl Store {
    /// Permits [`Store::prune`]. This changes the schema, so that versions that cannot prune refuse the store.
    pub fn enable_pruning(&self) -> Result<(), StoreError> {
        let tables = &self.shared.tables;
        self.shared.write(|txn| {
            if !tables.prunable(txn)? {
                tables.index_forks(txn)?;
                tables.meta.put(txn, "schema", &SCHEMA_VERSION.to_le_bytes())?;
            }
            Ok(())
        })
    }

    /// Deletes history below `goal` in one atomic step, and returns whether the goal is reached.
    ///
    /// The canonical block `goal.first_state` must be final: all blocks that conflict with it are deleted. The head's
    /// state and [`BLOCKHASH_DEPTH`] blocks below the oldest state stay, whatever the goal. A step deletes at most
    /// `limit` records plus those that one block wrote.
    pub fn prune(&self, goal: Horizon, limit: usize) -> Result<bool, StoreError> {
        self.prune_except(goal, limit, &[])
    }

    /// Like [`Store::prune`], but the canonical blocks with the numbers in `keep` lose only their states.
    pub fn prune_except(&self, goal: Horizon, limit: usize, keep: &[u64]) -> Result<bool, StoreError> {
        let keep = keep.iter().copied().collect();
        if goal.first_block > 1 && self.is_sync_deferred()? {
            self.sync()?;
        }
        let tables = &self.shared.tables;
        self.shared.write(|txn| {
            if !tables.prunable(txn)? {
                return Err(StoreError::NotPrunable.into());
            }
            let head = tables.meta_hash(txn, "head")?.ok_or(StoreError::NoGenesis)?;
            let first_state = goal.first_state.min(tables.stored(txn, head)?.0);
            let mut step = Step { tables, horizon: tables.horizon(txn)?, txn, left: limit.max(1) };
            Ok(step.remove_states(first_state)? && step.remove_blocks(goal.first_block, &keep)?)
        })
    }

    /// Counts the stored trie nodes, and those that the readable states reach. The counts are equal after a finished
    /// [`Store::prune`] up to the head. Fails if a readable state lacks a node.
    pub fn count_nodes(&self) -> Result<(u64, u64), StoreError> {
        let (tables, txn) = (&self.shared.tables, self.shared.env.read_txn()?);
        let first_state = tables.horizon(&txn)?.first_state;
        let (mut reached, mut stack) = (HashSet::new(), Vec::new());
        for entry in tables.headers.iter(&txn)? {
            let header = tables.known(&txn, hash_of(entry?.0, "header key")?)?;
            if header.number == 0 || header.number >= first_state {
                stack.push(header.state_root.id);
            }
        }
        while let Some(id) = stack.pop() {
            if id != 0 && reached.insert(id) {
                tables.push_children(&txn, id, &mut stack)?;
            }
        }
        Ok((tables.nodes.len(&txn)?, reached.len() as u64))
    }
}

impl Tables {
    /// Rebuilds `forks`, which versions without pruning do not maintain.
    fn index_forks(&self, txn: &mut RwTxn<'_>) -> Result<(), Failure> {
        let mut keys = Vec::new();
        for entry in self.headers.iter(txn)? {
            let hash = hash_of(entry?.0, "header key")?;
            let (number, parent) = self.stored(txn, hash)?;
            if self.canonical(txn, number)? != Some(hash) {
                keys.push(fork_key(parent, hash));
            }
        }
        self.forks.clear(txn)?;
        for key in keys {
            self.forks.put(txn, &key, &[])?;
        }
        Ok(())
    }

    fn known<'t>(&self, txn: &'t RoTxn<'_>, hash: B256) -> Result<StoredHeader<'t>, StoreError> {
        self.header(txn, hash)?.ok_or(StoreError::UnknownBlock(hash))
    }

    /// Appends the ids that a node refers to, including an account's storage trie. An absent child is 0.
    fn push_children(&self, txn: &RoTxn<'_>, id: NodeId, out: &mut Vec<NodeId>) -> Result<(), StoreError> {
        match Node::decode(id, self.nodes.get(txn, &id)?.ok_or(StateError::MissingNode(id))?)? {
            Node::Branch(branch) => {
                out.extend(branch.links.iter().map(|link| link.id));
                out.extend(branch.value.map(|(_, aux)| aux));
            }
            Node::Extension { child, .. } => out.push(child.id),
            Node::Leaf { aux, .. } => out.push(aux),
        }
        Ok(())
    }
}

/// One pruning transaction. Methods that return a `bool` return `false` if they stopped at the limit.
struct Step<'a, 'e> {
    tables: &'a Tables,
    txn: &'a mut RwTxn<'e>,
    horizon: Horizon,
    /// Number of records that the step may still delete.
    left: usize,
}

impl Step<'_, '_> {
    fn remove_states(&mut self, first_state: u64) -> Result<bool, Failure> {
        if let Some(raw) = self.tables.meta.get(self.txn, PENDING)? {
            let (ids, []) = raw.as_chunks::<8>() else { return Err(damaged("list of pending nodes").into()) };
            let pending = ids.iter().copied().map(u64::from_le_bytes).collect();
            self.tables.meta.delete(self.txn, PENDING)?;
            let used = self.used_by(self.canonical(self.horizon.first_state)?)?;
            if !self.remove_subtrees(pending, &used)? {
                return Ok(false);
            }
        }
        while self.horizon.first_state < first_state {
            let old = self.canonical(self.horizon.first_state)?;
            // Forks share nodes with the state that they branch from, so they go first.
            if !self.remove_forks(old)? || self.left == 0 {
                return Ok(false);
            }
            self.horizon.first_state += 1;
            self.tables.meta.put(self.txn, "first_state", &self.horizon.first_state.to_le_bytes())?;
            self.spend(1);
            let next = self.canonical(self.horizon.first_state)?;
            let used = self.used_by(next)?;
            let created = self.tables.known(self.txn, next)?.nodes;
            for id in created.filter(|id| !used.contains(id)) {
                self.remove_node(id)?;
            }
            let root = self.tables.known(self.txn, old)?.state_root.id;
            if !self.remove_subtrees(vec![root], &used)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The nodes of a block's state that the block created, and the roots of the subtrees that it inherited.
    fn used_by(&self, hash: B256) -> Result<HashSet<NodeId>, StoreError> {
        let header = self.tables.known(self.txn, hash)?;
        let (mut used, mut stack) = (HashSet::new(), vec![header.state_root.id]);
        while let Some(id) = stack.pop() {
            if id == 0 {
                continue;
            }
            if !used.insert(id) {
                return Err(StoreError::Damaged(format!("trie node {id:#x} has two parents in block {hash}")));
            }
            if header.nodes.contains(&id) {
                self.tables.push_children(self.txn, id, &mut stack)?;
            }
        }
        Ok(used)
    }

    /// Deletes the subtrees in `stack`, except for the subtrees in `used` and the genesis state.
    fn remove_subtrees(&mut self, mut stack: Vec<NodeId>, used: &HashSet<NodeId>) -> Result<bool, Failure> {
        let genesis_end = self.tables.known(self.txn, self.canonical(0)?)?.nodes.end;
        while let Some(id) = stack.pop() {
            if id < genesis_end || used.contains(&id) {
                continue;
            }
            if self.left == 0 {
                stack.push(id);
                let raw: Vec<u8> = stack.iter().flat_map(|id| id.to_le_bytes()).collect();
                self.tables.meta.put(self.txn, PENDING, &raw)?;
                return Ok(false);
            }
            self.tables.push_children(self.txn, id, &mut stack)?;
            self.remove_node(id)?;
        }
        Ok(true)
    }

    /// Deletes the forks that branch from a canonical block. Children go first, so the remaining blocks stay whole.
    fn remove_forks(&mut self, base: B256) -> Result<bool, Failure> {
        let mut at = base;
        loop {
            if let Some(child) = self.fork_child(at)? {
                at = child;
            } else if at == base {
                return Ok(true);
            } else if self.left == 0 {
                return Ok(false);
            } else {
                let StoredHeader { number, parent_hash, nodes, .. } = self.tables.known(self.txn, at)?;
                if self.tables.canonical(self.txn, number)? == Some(at) {
                    return Err(damaged("fork record").into());
                }
                for id in nodes {
                    self.remove_node(id)?;
                }
                self.tables.forks.delete(self.txn, &fork_key(parent_hash, at))?;
                self.remove_block(at)?;
                at = parent_hash;
            }
        }
    }

    fn fork_child(&self, parent: B256) -> Result<Option<B256>, StoreError> {
        let next = self.tables.forks.get_greater_than(self.txn, parent.as_slice())?;
        let child = next.and_then(|(key, _)| key.strip_prefix(parent.as_slice()));
        child.map(|raw| hash_of(raw, "fork record")).transpose()
    }

    fn remove_blocks(&mut self, first_block: u64, keep: &HashSet<u64>) -> Result<bool, Failure> {
        while self.horizon.first_block < first_block.min(self.horizon.first_state.saturating_sub(BLOCKHASH_DEPTH)) {
            if self.left == 0 {
                return Ok(false);
            }
            if keep.contains(&self.horizon.first_block) {
                self.spend(1);
            } else {
                let hash = self.canonical(self.horizon.first_block)?;
                for transaction in self.tables.hashes_in(self.txn, hash)? {
                    self.tables.transactions.delete(self.txn, transaction.as_slice())?;
                    self.spend(1);
                }
                self.remove_block(hash)?;
                self.tables.canonical.delete(self.txn, &self.horizon.first_block)?;
            }
            self.horizon.first_block += 1;
            self.tables.meta.put(self.txn, "first_block", &self.horizon.first_block.to_le_bytes())?;
        }
        Ok(true)
    }

    fn remove_block(&mut self, hash: B256) -> Result<(), Failure> {
        for part in Part::ALL {
            self.tables.bodies.delete(self.txn, &part.key(hash))?;
        }
        self.tables.receipts.delete(self.txn, hash.as_slice())?;
        self.tables.headers.delete(self.txn, hash.as_slice())?;
        self.spend(Part::ALL.len() + 2);
        Ok(())
    }

    fn remove_node(&mut self, id: NodeId) -> Result<(), Failure> {
        self.tables.nodes.delete(self.txn, &id)?;
        self.spend(1);
        Ok(())
    }

    fn canonical(&self, number: u64) -> Result<B256, StoreError> {
        self.tables.canonical(self.txn, number)?.ok_or_else(|| damaged("canonical record"))
    }

    fn spend(&mut self, records: usize) {
        self.left = self.left.saturating_sub(records);
    }
}
