//! A history that starts at an imported state and grows backwards.

use crate::block::{NewBlock, StoredHeader};
use crate::errors::StoreError;
use crate::schema::{HeaderRecord, SCHEMA_VERSION, damaged};
use crate::store::Store;

/// Key in `meta` of the number of the block whose state was imported.
pub(crate) const START_BLOCK: &str = "start_block";
/// Key in `meta` of the number of the oldest block after genesis that the store has ever held.
pub(crate) const HISTORY_START: &str = "history_start";

impl Store {
    /// Makes `block` the head, with the completely imported state, in one transaction. This also enables pruning.
    ///
    /// The store keeps only the headers of the `ancestors`, for `BLOCKHASH`.
    pub fn finish_import(&self, mut block: NewBlock, ancestors: &[NewBlock]) -> Result<(), StoreError> {
        block.check()?;
        if block.number == 0 {
            return Err(block.inconsistent("a checkpoint must come after genesis"));
        }
        let tables = &self.shared.tables;
        self.shared.write(|txn| {
            block.state_root = tables.take_import(txn, block.state_root.hash)?;
            for ancestor in ancestors {
                let NewBlock { number, parent_hash, state_root, .. } = *ancestor;
                let header = StoredHeader { number, parent_hash, state_root, nodes: 0..0, rlp: &ancestor.header_rlp };
                tables.headers.put(txn, ancestor.hash.as_slice(), &HeaderRecord::encode(&header))?;
            }
            tables.write_block(txn, &block)?;
            tables.index_block(txn, block.hash, block.number)?;
            for name in ["first_state", "first_block", START_BLOCK, HISTORY_START] {
                tables.meta.put(txn, name, &block.number.to_le_bytes())?;
            }
            tables.meta.put(txn, "schema", &SCHEMA_VERSION.to_le_bytes())?;
            Ok(tables.meta.put(txn, "head", block.hash.as_slice())?)
        })
    }

    /// Stores the ancestors of the oldest block, newest first and without states, in one transaction.
    ///
    /// Returns `false` and stores nothing if the blocks are not those ancestors.
    pub fn prepend(&self, blocks: &[NewBlock]) -> Result<bool, StoreError> {
        blocks.iter().try_for_each(NewBlock::check)?;
        let tables = &self.shared.tables;
        self.shared.write(|txn| {
            let mut first = tables.horizon(txn)?.first_block;
            if first == 1 {
                return Ok(blocks.is_empty());
            }
            let oldest = tables.canonical(txn, first)?.ok_or_else(|| damaged("canonical record"))?;
            let mut parent = tables.stored(txn, oldest)?.1;
            for block in blocks {
                if first == 1 || (block.hash, block.number) != (parent, first - 1) {
                    return Ok(false);
                }
                (parent, first) = (block.parent_hash, block.number);
            }
            for block in blocks {
                tables.write_block(txn, block)?;
                tables.index_block(txn, block.hash, block.number)?;
            }
            let start = tables.meta_number(txn, HISTORY_START, 1)?.min(first);
            tables.meta.put(txn, HISTORY_START, &start.to_le_bytes())?;
            tables.meta.put(txn, "first_block", &first.to_le_bytes())?;
            Ok(true)
        })
    }
}
