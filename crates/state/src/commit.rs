//! Writing blocks and moving the head.

use std::ops::Range;

use alloy_primitives::{B256, Bytes};
use heed::{PutFlags, RoTxn, RwTxn};

use crate::batch::NodeBatch;
use crate::block::{HeadChange, NewBlock, StoredHeader};
use crate::errors::StoreError;
use crate::items::Items;
use crate::node::{LOCAL, NodeId, Root, push_resolved, resolved};
use crate::schema::{HeaderRecord, MAX_EXTRA_KEY_BYTES, Part, Tables, damaged, encode_location, fork_key, hashes_of};
use crate::store::{Failure, Store};

impl Store {
    /// Writes the genesis block to a new store and makes it the head. For an existing store, returns
    /// [`StoreError::Foreign`] if the stored genesis differs.
    pub fn init_genesis(&self, genesis: &NewBlock) -> Result<(), StoreError> {
        if genesis.number != 0 {
            return Err(genesis.inconsistent("the genesis block must have number 0"));
        }
        self.init_base(genesis)
    }

    /// Like [`Store::init_genesis`], for a first block with any number: the block at which another chain is forked.
    pub fn init_base(&self, genesis: &NewBlock) -> Result<(), StoreError> {
        genesis.check()?;
        let tables = &self.shared.tables;
        self.shared.write(|txn| match tables.meta_hash(txn, "genesis")? {
            Some(found) if found == genesis.hash => Ok(()),
            Some(found) => {
                let reason = format!("holds the chain with genesis {found}, not {}", genesis.hash);
                Err(StoreError::Foreign { path: self.path().to_owned(), reason }.into())
            }
            None => {
                tables.write_block(txn, genesis)?;
                tables.meta.put(txn, "genesis", genesis.hash.as_slice())?;
                tables.move_head(txn, genesis.hash)?;
                Ok(())
            }
        })
    }

    /// Stores a block in one atomic transaction, which also makes it the canonical head if `make_head` is set.
    ///
    /// A known block is not rewritten, but can still become the head. The block's nodes may refer only to nodes of its
    /// parent's state. Once this returns, the block survives a process crash, and with
    /// [`crate::Options::sync`] a power loss. On error, the store is unchanged and remains usable.
    pub fn commit(&self, block: &NewBlock, make_head: bool) -> Result<HeadChange, StoreError> {
        block.check()?;
        let tables = &self.shared.tables;
        self.shared.write(|txn| {
            if tables.meta_hash(txn, "genesis")?.is_none() {
                return Err(StoreError::NoGenesis.into());
            }
            if tables.header(txn, block.hash)?.is_none() {
                let parent = tables.header(txn, block.parent_hash)?;
                if parent.is_none_or(|parent| parent.number.checked_add(1) != Some(block.number)) {
                    let NewBlock { hash, parent_hash, number, .. } = *block;
                    return Err(StoreError::UnknownParent { block: hash, parent: parent_hash, number }.into());
                }
                tables.require_state(txn, block.number - 1)?;
                tables.discard_import(txn)?;
                tables.write_block(txn, block)?;
                if !make_head {
                    tables.forks.put(txn, &fork_key(block.parent_hash, block.hash), &[])?;
                }
            }
            if make_head { tables.move_head(txn, block.hash) } else { Ok(HeadChange::default()) }
        })
    }

    /// Gives a stored block another state, without changing its header or hash. Only development chains do this.
    ///
    /// `root` is a stored state or refers to `nodes`. The old state stays readable. A store that prunes refuses,
    /// because pruning relies on the nodes that each block has created.
    pub fn replace_state(
        &self,
        hash: B256,
        root: Root,
        nodes: &NodeBatch,
        codes: &[(B256, Bytes)],
        extra: &[(Vec<u8>, Option<Vec<u8>>)],
    ) -> Result<(), StoreError> {
        let tables = &self.shared.tables;
        self.shared.write(|txn| {
            if tables.prunable(txn)? {
                let reason = "a store that prunes cannot change a block's state".to_owned();
                return Err(StoreError::Inconsistent { block: hash, reason }.into());
            }
            let (state_root, _) = tables.write_state(txn, hash, root, nodes, codes)?;
            let header = tables.header(txn, hash)?.ok_or(StoreError::UnknownBlock(hash))?;
            let record = HeaderRecord::encode(&StoredHeader { state_root, ..header });
            tables.headers.put(txn, hash.as_slice(), &record)?;
            tables.write_extra(txn, extra)
        })
    }

    /// Makes a stored block the canonical head and updates the indices, in one transaction.
    pub fn set_head(&self, hash: B256) -> Result<HeadChange, StoreError> {
        self.shared.write(|txn| self.shared.tables.move_head(txn, hash))
    }
}

impl NewBlock {
    pub(crate) fn inconsistent(&self, reason: &str) -> StoreError {
        StoreError::Inconsistent { block: self.hash, reason: reason.to_owned() }
    }

    pub(crate) fn check(&self) -> Result<(), StoreError> {
        let count = self.transactions.len();
        if self.transaction_hashes.len() != count || self.senders.len() != count || self.receipts.len() != count {
            return Err(self.inconsistent("transactions, their hashes, senders and receipts differ in number"));
        }
        let parts =
            [&self.transactions, &self.receipts].map(|items| items.iter().map(|item| item.len()).sum::<usize>());
        if parts.iter().any(|&bytes| u32::try_from(bytes).is_err()) {
            return Err(self.inconsistent("transactions or receipts exceed 4 GiB"));
        }
        if self.state_root.id & LOCAL != 0 && (self.state_root.id & !LOCAL) >= self.nodes.len() as u64 {
            return Err(self.inconsistent("the state root is not among its nodes"));
        }
        Ok(())
    }
}

impl Tables {
    /// Appends the nodes and code of a block's state. Returns its root with the final id, and the ids of the nodes.
    fn write_state(
        &self,
        txn: &mut RwTxn<'_>,
        block: B256,
        root: Root,
        nodes: &NodeBatch,
        codes: &[(B256, Bytes)],
    ) -> Result<(Root, Range<NodeId>), Failure> {
        let first = self.next_node(txn)?;
        if root.id & LOCAL == 0 && root.id >= first {
            return Err(StoreError::Inconsistent { block, reason: "the state root is not stored".to_owned() }.into());
        }
        let (mut next, mut record) = (first, Vec::with_capacity(1024));
        for node in nodes.iter() {
            record.clear();
            push_resolved(&mut record, node, first);
            self.nodes.put_with_flags(txn, PutFlags::APPEND, &next, &record)?;
            next += 1;
        }
        self.meta.put(txn, "next_node", &next.to_le_bytes())?;
        for (hash, code) in codes {
            if self.code.get(txn, hash.as_slice())?.is_none() {
                self.code.put(txn, hash.as_slice(), code)?;
            }
        }
        Ok((Root { hash: root.hash, id: resolved(root.id, first) }, first..next))
    }

    /// Writes a block without updating the canonical indices.
    pub(crate) fn write_block(&self, txn: &mut RwTxn<'_>, block: &NewBlock) -> Result<(), Failure> {
        let (state_root, nodes) = self.write_state(txn, block.hash, block.state_root, &block.nodes, &block.codes)?;
        let header = StoredHeader {
            number: block.number,
            parent_hash: block.parent_hash,
            state_root,
            nodes,
            rlp: &block.header_rlp,
        };
        self.headers.put(txn, block.hash.as_slice(), &HeaderRecord::encode(&header))?;
        let hashes: Vec<u8> = block.transaction_hashes.iter().flat_map(|hash| hash.0).collect();
        let senders: Vec<u8> = block.senders.iter().flat_map(|sender| sender.0.0).collect();
        self.bodies.put(txn, &Part::Transactions.key(block.hash), &Items::encode(&block.transactions))?;
        self.bodies.put(txn, &Part::Hashes.key(block.hash), &hashes)?;
        self.bodies.put(txn, &Part::Senders.key(block.hash), &senders)?;
        self.bodies.put(txn, &Part::SystemCalls.key(block.hash), &block.system_calls)?;
        self.receipts.put(txn, block.hash.as_slice(), &Items::encode(&block.receipts))?;
        self.write_extra(txn, &block.extra)
    }

    /// Write or delete entries of the `extra` table.
    pub(crate) fn write_extra(
        &self,
        txn: &mut RwTxn<'_>,
        entries: &[(Vec<u8>, Option<Vec<u8>>)],
    ) -> Result<(), Failure> {
        for (key, value) in entries {
            if key.is_empty() || key.len() > MAX_EXTRA_KEY_BYTES {
                return Err(StoreError::ExtraKey(key.len()).into());
            }
            match value {
                Some(value) => self.extra.put(txn, key, value)?,
                None => drop(self.extra.delete(txn, key)?),
            }
        }
        Ok(())
    }

    /// Sets the head and switches the number and transaction indices to its branch.
    fn move_head(&self, txn: &mut RwTxn<'_>, hash: B256) -> Result<HeadChange, Failure> {
        self.require_state(txn, self.stored(txn, hash)?.0)?;
        let change = self.head_change(txn, hash)?;
        for &removed in &change.removed {
            let (number, parent) = self.stored(txn, removed)?;
            self.forks.put(txn, &fork_key(parent, removed), &[])?;
            self.canonical.delete(txn, &number)?;
            for transaction in self.hashes_in(txn, removed)? {
                self.transactions.delete(txn, transaction.as_slice())?;
            }
        }
        for &added in &change.added {
            let (number, parent) = self.stored(txn, added)?;
            self.forks.delete(txn, &fork_key(parent, added))?;
            self.index_block(txn, added, number)?;
        }
        self.meta.put(txn, "head", hash.as_slice())?;
        Ok(change)
    }

    /// Enters a stored block into the number and transaction indices.
    pub(crate) fn index_block(&self, txn: &mut RwTxn<'_>, hash: B256, number: u64) -> Result<(), Failure> {
        self.canonical.put(txn, &number, hash.as_slice())?;
        for (index, transaction) in (0u32..).zip(self.hashes_in(txn, hash)?) {
            self.transactions.put(txn, transaction.as_slice(), &encode_location(number, index))?;
        }
        Ok(())
    }

    /// The blocks to remove and add to move from the current head to `hash`.
    fn head_change(&self, txn: &RoTxn<'_>, hash: B256) -> Result<HeadChange, StoreError> {
        let mut change = HeadChange::default();
        let genesis = self.meta_hash(txn, "genesis")?;
        let parent = |block: B256, (_, parent): (u64, B256)| match genesis {
            Some(first) if first == block => Ok(None),
            _ => self.stored(txn, parent).map(|found| Some((parent, found))),
        };
        let mut new = Some((hash, self.stored(txn, hash)?));
        let head = self.meta_hash(txn, "head")?;
        let mut old = head.map(|head| self.stored(txn, head).map(|found| (head, found))).transpose()?;
        while old.map(|(hash, _)| hash) != new.map(|(hash, _)| hash) {
            // Step back on the higher branch. At equal height, both step back over two iterations.
            let height = |block: Option<(B256, (u64, B256))>| block.map(|(_, (number, _))| number);
            if height(old) >= height(new) {
                let Some((removed, at)) = old else { break };
                change.removed.push(removed);
                old = parent(removed, at)?;
            } else {
                let Some((added, at)) = new else { break };
                change.added.push(added);
                new = parent(added, at)?;
            }
        }
        change.added.reverse();
        Ok(change)
    }

    /// Number and parent of a stored block.
    pub(crate) fn stored(&self, txn: &RoTxn<'_>, hash: B256) -> Result<(u64, B256), StoreError> {
        let header = self.header(txn, hash)?.ok_or(StoreError::UnknownBlock(hash))?;
        Ok((header.number, header.parent_hash))
    }

    /// Hashes of a stored block's transactions.
    pub(crate) fn hashes_in(&self, txn: &RoTxn<'_>, hash: B256) -> Result<Vec<B256>, StoreError> {
        hashes_of(self.body(txn, hash, Part::Hashes)?.ok_or_else(|| damaged("body"))?)
    }
}
