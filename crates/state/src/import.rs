//! A resumable download of one state, from its root downwards.
//!
//! The unfinished state lives in `nodes`. The table `gaps` lists, by [position](crate::subtree), each node that is
//! absent or belongs to an earlier root. Every other node matches the hash in its parent, so the state is complete and
//! verified once no gap remains. A gap hides the gaps below it, which the current root may no longer have.

use std::collections::HashSet;

use alloy_primitives::B256;
use heed::{RoTxn, RwTxn};

use crate::errors::StoreError;
use crate::graft::Graft;
use crate::node::{BRANCH, KIND, NodeId, Root};
use crate::schema::{Tables, damaged};
use crate::store::{Failure, Store};
use crate::subtree::{CODE, KEY_NIBBLES, LEAVES, MAX_PARTS, NODE, decode_parts, encode_parts};

/// Key in `meta` of the root that the store imports.
const TARGET: &str = "import_root";
/// Follows an account's key in the position of its code.
pub(crate) const ACCOUNT_CODE: u8 = 17;
/// Number of gaps that one request or one estimate examines.
const SCAN_GAPS: usize = 8_192;

/// A request for parts that an import lacks.
#[derive(Debug)]
pub struct Wanted {
    /// Identifies the parts for [`Store::import_parts`].
    pub positions: Vec<Vec<u8>>,
    /// The request for [`crate::Reader::state_parts`].
    pub request: Vec<u8>,
}

impl Store {
    /// Starts or resumes the import of the state with this root. The parts of an earlier import stay if they fit.
    pub fn begin_import(&self, hash: B256) -> Result<(), StoreError> {
        let tables = &self.shared.tables;
        self.shared.write(|txn| {
            if tables.headers.len(txn)? != 1 {
                return Err(StoreError::Import("it already has blocks; use a new data directory").into());
            }
            let old = tables.import_target(txn)?.unwrap_or_default();
            let id = Graft::run(tables, txn, |graft| graft.relink(&[], old, hash))?;
            Ok(tables.meta.put(txn, TARGET, &encode_root(Root { hash, id }))?)
        })
    }

    /// Requests up to `most` missing parts whose positions are not `busy`. Returns `None` if there are none.
    pub fn wanted_parts(&self, most: usize, busy: &HashSet<Vec<u8>>) -> Result<Option<Wanted>, StoreError> {
        let tables = &self.shared.tables;
        self.shared.write(|txn| {
            let (mut positions, mut parts, mut codes) = (Vec::new(), Vec::new(), HashSet::new());
            let (mut cursor, mut seen) = (gap_key(&[]), 0);
            while parts.len() < most.min(MAX_PARTS) && seen < SCAN_GAPS {
                let Some((position, gap)) = tables.next_gap(txn, &mut cursor)? else { break };
                let is_code = position.last() == Some(&ACCOUNT_CODE);
                if is_code && tables.code.get(txn, gap.hash.as_slice())?.is_some() {
                    tables.gaps.delete(txn, &gap_key(&position))?;
                    continue;
                }
                seen += 1;
                if (is_code && !codes.insert(gap.hash)) || busy.contains(&position) {
                    continue;
                }
                parts.push(match tables.nodes.get(txn, &gap.id)? {
                    _ if is_code => (CODE, gap.hash.to_vec()),
                    // Most children of an outdated branch still fit.
                    Some([tag, ..]) if tag & KIND == BRANCH => (NODE, position.clone()),
                    _ => (LEAVES, position.clone()),
                });
                positions.push(position);
            }
            Ok((!parts.is_empty()).then(|| Wanted { positions, request: encode_parts(&parts) }))
        })
    }

    /// Verifies an answer and stores all of its parts, or none. Returns their number.
    pub fn import_parts(&self, positions: &[Vec<u8>], answer: &[u8]) -> Result<usize, StoreError> {
        let parts = decode_parts(answer, positions.len()).ok_or(StoreError::Unproven("the answer is malformed"))?;
        self.shared.write(|txn| {
            Graft::run(&self.shared.tables, txn, |graft| {
                positions.iter().zip(&parts).try_for_each(|(position, (kind, data))| graft.fill(position, *kind, data))
            })
        })?;
        Ok(parts.len())
    }

    /// Estimates the imported share of the state from the key ranges of the gaps, in millionths.
    pub fn import_progress(&self) -> Result<u32, StoreError> {
        let (tables, txn) = (&self.shared.tables, self.shared.env.read_txn()?);
        let share = |path: &[u8]| 16f64.powi(-(path.len() as i32));
        let (mut cursor, mut accounts, mut storage) = (gap_key(&[]), 0.0, 0f64);
        for seen in 1..=SCAN_GAPS {
            let Some((position, _)) = tables.next_gap(&txn, &mut cursor)? else { break };
            match position.get(KEY_NIBBLES + 1..) {
                Some(path) => storage += share(path),
                None => accounts += share(&position),
            }
            if seen == SCAN_GAPS {
                accounts += 1.0 - position.iter().rev().fold(0.0, |rest, nibble| (f64::from(*nibble) + rest) / 16.0);
            }
        }
        // The size of a storage trie is unknown until it has arrived, so open ones count as a tenth at most.
        Ok(((1.0 - accounts) * (1.0 - storage.min(1.0) / 10.0) * 1e6) as u32)
    }
}

impl Tables {
    fn import_target(&self, txn: &RoTxn<'_>) -> Result<Option<Root>, StoreError> {
        self.meta.get(txn, TARGET)?.map(decode_root).transpose()
    }

    /// Ends a complete import of the state with this hash, and returns its root.
    pub(crate) fn take_import(&self, txn: &mut RwTxn<'_>, hash: B256) -> Result<Root, Failure> {
        let complete = self.gaps.is_empty(txn)?;
        let root = self.import_target(txn)?.filter(|root| complete && root.hash == hash);
        self.meta.delete(txn, TARGET)?;
        Ok(root.ok_or(StoreError::Import("the block's state is incomplete; download it first"))?)
    }

    /// Deletes an unfinished import, if there is one.
    pub(crate) fn discard_import(&self, txn: &mut RwTxn<'_>) -> Result<(), Failure> {
        if let Some(old) = self.import_target(txn)? {
            Graft::run(self, txn, |graft| graft.relink(&[], old, Root::EMPTY.hash))?;
            self.meta.delete(txn, TARGET)?;
        }
        Ok(())
    }

    /// Returns the next gap, and moves `cursor` past the gaps below it.
    fn next_gap(&self, txn: &RoTxn<'_>, cursor: &mut Vec<u8>) -> Result<Option<(Vec<u8>, Root)>, StoreError> {
        let Some((key, gap)) = self.gaps.get_greater_than_or_equal_to(txn, cursor.as_slice())? else { return Ok(None) };
        *cursor = [key, &[u8::MAX]].concat();
        Ok(Some((key[1..].to_vec(), decode_root(gap)?)))
    }
}

/// The key of a position in `gaps`. LMDB permits no empty key.
pub(crate) fn gap_key(position: &[u8]) -> Vec<u8> {
    [&[0], position].concat()
}

pub(crate) fn encode_root(root: Root) -> Vec<u8> {
    [root.hash.as_slice(), &root.id.to_le_bytes()].concat()
}

pub(crate) fn decode_root(raw: &[u8]) -> Result<Root, StoreError> {
    match raw.split_last_chunk::<8>() {
        Some((hash, id)) if hash.len() == 32 => {
            Ok(Root { hash: B256::from_slice(hash), id: NodeId::from_le_bytes(*id) })
        }
        _ => Err(damaged("record of the state download")),
    }
}
