//! The execution engine of one chain: store, rules and EVM.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_rlp::Decodable;
use alloy_rpc_types_eth::{EIP1186AccountProofResponse, EIP1186StorageProof};
use alloy_serde::JsonStorageKey;
use alloy_trie::TrieAccount;
use noria_state::{HeadChange, NewBlock, Options, Reader, Root, Store, StoreError};
use revm::Database;
use revm::primitives::hardfork::SpecId;

use crate::block::{self, Attributes, Executed, MAX_BLOCK_BYTES, Parent, SystemCall};
use crate::block_codec::{decode_block, encode_system_calls};
use crate::call::CallContext;
use crate::dev::held::HeldBlocks;
use crate::errors::{BlockError, RequestError};
use crate::json::BlockRef;
use crate::overlay::{Overlay, StateSource, read_account, read_slot};
use crate::precompiles::Precompiles;
use crate::snapshot::{CodeCache, Snapshot};
use crate::spec::{ChainSpec, RulesRecord};
use crate::transaction::SignedTransaction;
use crate::upstream::{Remote, Upstream};

/// A header with its hash and state.
#[derive(Debug, Clone)]
pub struct Sealed {
    /// Header.
    pub header: Header,
    /// Its hash.
    pub hash: B256,
    /// The state after it.
    pub state: Root,
}

impl Sealed {
    pub(crate) fn parent(&self) -> Parent<'_> {
        Parent { header: &self.header, hash: self.hash, state: self.state }
    }

    pub(crate) fn block_ref(&self) -> BlockRef<'_> {
        BlockRef { header: &self.header, hash: self.hash }
    }
}

/// Store, state and EVM of one chain. Thread-safe; each call reads one consistent snapshot.
#[derive(Debug, Clone)]
pub struct Engine {
    pub(crate) spec: ChainSpec,
    pub(crate) store: Store,
    codes: Arc<CodeCache>,
    genesis_hash: B256,
    upstream: Option<Arc<Upstream>>,
    pub(crate) held: Arc<HeldBlocks>,
}

impl Engine {
    /// Open or create the chain that this specification describes.
    ///
    /// A specification with a `base` needs the `remote` that supplies that block's state.
    pub fn open(
        path: &Path,
        genesis: &[u8],
        options: Options,
        remote: Option<Box<dyn Remote>>,
    ) -> Result<Self, RequestError> {
        let spec = ChainSpec::parse(genesis)?;
        let upstream = match (&spec.base, remote) {
            (Some(base), Some(remote)) => Some(Arc::new(Upstream::new(remote, base.number))),
            (None, None) => None,
            _ => return Err(RequestError::invalid("chain specification: a base and an upstream belong together")),
        };
        let store = Store::open(path, options)?;
        let mut genesis = genesis_block(&spec)?;
        let genesis_hash = genesis.hash;
        genesis.extra = vec![(RULES_KEY.to_vec(), Some(to_json(&spec.rules_record())))];
        if upstream.is_some() {
            store.init_base(&genesis)?
        } else {
            store.init_genesis(&genesis)?
        }
        check_rules(&spec, &store)?;
        Ok(Self { spec, store, codes: Arc::default(), genesis_hash, upstream, held: Arc::default() })
    }

    /// The chain's rules.
    pub fn spec(&self) -> &ChainSpec {
        &self.spec
    }

    /// Hash of block 0.
    pub fn genesis_hash(&self) -> B256 {
        self.genesis_hash
    }

    /// Fails if an operation for a child is used on a main chain, or the reverse.
    pub(crate) fn require_child(&self, child: bool) -> Result<(), BlockError> {
        if self.spec.child == child {
            return Ok(());
        }
        let kind = if child { "child" } else { "main" };
        Err(BlockError::invalid("chain", format!("this operation exists only on a {kind} chain")))
    }

    pub(crate) fn snapshot(&self) -> Result<Snapshot, StoreError> {
        Ok(Snapshot::new(self.store.reader()?, Arc::clone(&self.codes), self.upstream.clone()))
    }

    /// The underlying store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Canonical head.
    pub fn head(&self) -> Result<Sealed, RequestError> {
        let reader = self.store.reader()?;
        let hash = reader.head()?.ok_or(StoreError::NoGenesis)?;
        sealed(&reader, hash)
    }

    /// A stored block's header.
    pub fn header(&self, hash: B256) -> Result<Option<Sealed>, RequestError> {
        let reader = self.store.reader()?;
        match sealed(&reader, hash) {
            Ok(sealed) => Ok(Some(sealed)),
            Err(RequestError::UnknownBlock(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    // ------------------------------------------------------------------ state

    /// The account after this block, or an empty account if it does not exist.
    pub fn account(&self, hash: B256, address: Address) -> Result<TrieAccount, RequestError> {
        Ok(self.accounts(hash, &[address])?[0])
    }

    /// Reads several accounts from one snapshot.
    pub fn accounts(&self, hash: B256, addresses: &[Address]) -> Result<Vec<TrieAccount>, RequestError> {
        let (source, block) = self.state(hash)?;
        let read = |address: &Address| match (read_account(&source, block.state, address)?, source.upstream()) {
            (None, Some(upstream)) => Ok(upstream.account(*address)?.unwrap_or_default()),
            (stored, _) => Ok(stored.map(|stored| stored.account).unwrap_or_default()),
        };
        addresses.iter().map(read).collect()
    }

    /// Contract code after this block.
    pub fn code(&self, hash: B256, address: Address) -> Result<Bytes, RequestError> {
        let mut state = self.overlay(hash)?;
        let code_hash = state.basic(address)?.unwrap_or_default().code_hash;
        Ok(state.code_by_hash(code_hash)?.original_bytes())
    }

    /// A storage slot after this block.
    pub fn storage(&self, hash: B256, address: Address, slot: U256) -> Result<U256, RequestError> {
        Ok(self.overlay(hash)?.storage(address, slot)?)
    }

    /// A snapshot that can read the state of a stored or held block, and that block.
    pub(crate) fn state(&self, hash: B256) -> Result<(Snapshot, Sealed), RequestError> {
        let mut source = self.snapshot()?;
        let block = match with_state(&source, hash) {
            Err(unknown @ RequestError::UnknownBlock(_)) => {
                let (block, draft) = self.held.get(hash).ok_or(unknown)?;
                source.draft = Some(draft);
                block
            }
            found => found?,
        };
        Ok((source, block))
    }

    pub(crate) fn overlay(&self, hash: B256) -> Result<Overlay<Snapshot>, RequestError> {
        let (source, block) = self.state(hash)?;
        Ok(Overlay::new(source, block.state, block.header.parent_hash, block.header.number, true))
    }

    /// `eth_getProof`.
    pub fn proof_json(&self, hash: B256, address: Address, slots: &[B256]) -> Result<Vec<u8>, RequestError> {
        if self.upstream.is_some() {
            return Err(RequestError::invalid("a fork has no proofs of its own blocks: ask for an earlier block"));
        }
        let (reader, Sealed { state, .. }) = self.state(hash)?;
        let stored = read_account(&reader, state, &address)?;
        let account = stored.map_or_else(TrieAccount::default, |stored| stored.account);
        let storage = stored.map_or(Root::EMPTY, |stored| stored.storage);
        let storage_proof = slots
            .iter()
            .map(|slot| {
                let key = alloy_primitives::keccak256(slot);
                Ok(EIP1186StorageProof {
                    key: JsonStorageKey::Hash(*slot),
                    value: read_slot(&reader, storage, &U256::from_be_bytes(slot.0))?,
                    proof: noria_state::prove(&reader, storage, key.as_slice()).map_err(StoreError::from)?,
                })
            })
            .collect::<Result<_, RequestError>>()?;
        let key = alloy_primitives::keccak256(address);
        Ok(to_json(&EIP1186AccountProofResponse {
            address,
            balance: account.balance,
            code_hash: account.code_hash,
            nonce: account.nonce,
            storage_hash: account.storage_root,
            account_proof: noria_state::prove(&reader, state, key.as_slice()).map_err(StoreError::from)?,
            storage_proof,
        }))
    }

    /// Run `f` on the state after this block, as calls, estimates and traces do.
    pub fn at<T>(
        &self,
        hash: B256,
        f: impl FnOnce(CallContext<'_, Snapshot>) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let (source, block) = self.state(hash)?;
        f(CallContext { spec: &self.spec, source, header: &block.header, state: block.state })
    }

    /// The rules from each hard fork on, oldest first: its time, whether Prague applies, and the precompiles.
    pub fn rule_changes(&self) -> Vec<(u64, bool, BTreeMap<String, Address>)> {
        let spec = &self.spec;
        let times = spec.hardforks.iter().map(|(_, time)| *time).chain(spec.forks.iter().map(|fork| fork.time));
        let times: BTreeSet<u64> = times.map(|time| if time <= spec.timestamp { 0 } else { time }).collect();
        let describe = |time: u64| {
            let at = time.max(spec.timestamp);
            let precompiles = Precompiles::new(spec.rules_at(at), spec.precompiles_at(at));
            let names = precompiles.names().into_iter().map(|(name, address)| (name.to_owned(), address)).collect();
            (time, spec.rules_at(at).is_enabled_in(SpecId::PRAGUE), names)
        };
        times.into_iter().map(describe).collect()
    }

    // ------------------------------------------------------------------ building and importing

    /// Build a block on top of a stored one.
    pub fn build(
        &self,
        parent: B256,
        attributes: Attributes,
        candidates: &[Arc<SignedTransaction>],
        deadline: Option<Instant>,
    ) -> Result<Executed, BlockError> {
        self.require_child(false)?;
        let reader = self.snapshot()?;
        let parent = known_parent(&reader, parent)?;
        block::build(&self.spec, reader, parent.parent(), attributes, candidates, deadline)
    }

    /// Check and execute a block received as RLP.
    pub fn execute(&self, rlp: &[u8], system_calls: Vec<SystemCall>) -> Result<Executed, BlockError> {
        self.require_child(false)?;
        if rlp.len() > MAX_BLOCK_BYTES {
            return Err(BlockError::invalid(
                "size",
                format!("block of {} bytes, at most {MAX_BLOCK_BYTES} are allowed", rlp.len()),
            ));
        }
        let (header, raws) = decode_block(rlp)?;
        let reader = self.snapshot()?;
        let parent = known_parent(&reader, header.parent_hash)?;
        let transactions = decode_transactions(&raws)?;
        block::execute(&self.spec, reader, parent.parent(), &header, transactions, system_calls)
    }

    /// Store a block, atomically and durably.
    pub fn commit(&self, executed: &Executed, make_head: bool) -> Result<HeadChange, StoreError> {
        let new = NewBlock {
            hash: executed.hash,
            parent_hash: executed.header.parent_hash,
            number: executed.header.number,
            header_rlp: alloy_rlp::encode(&executed.header),
            transactions: executed.transactions.iter().map(|tx| tx.raw.clone()).collect(),
            transaction_hashes: executed.transactions.iter().map(|tx| tx.hash).collect(),
            senders: executed.transactions.iter().map(|tx| tx.sender).collect(),
            receipts: executed.outcomes.iter().map(|outcome| alloy_rlp::encode(outcome).into()).collect(),
            system_calls: executed.replay_inputs.clone(),
            state_root: executed.change.root,
            nodes: executed.change.nodes.clone(),
            codes: executed.change.codes.clone(),
            extra: Vec::new(),
        };
        self.store.commit(&new, make_head)
    }

    /// Make a stored block the canonical head.
    pub fn set_head(&self, hash: B256) -> Result<HeadChange, StoreError> {
        self.store.set_head(hash)
    }
}

/// Serialises an RPC object to JSON.
pub fn to_json<T: serde::Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("RPC objects have string keys and always serialise")
}

/// Key in the `extra` table for the rules under which the stored blocks were executed.
const RULES_KEY: &[u8] = b"rules";

/// Rejects a store whose blocks were executed with a different chain id, precompiles or hardforks, which the genesis
/// hash does not cover. Forks scheduled after all stored blocks may still change.
fn check_rules(spec: &ChainSpec, store: &Store) -> Result<(), RequestError> {
    let reader = store.reader()?;
    let found: RulesRecord = match reader.extra(RULES_KEY)? {
        Some(json) => serde_json::from_slice(json).map_err(|error| StoreError::Damaged(format!("rules: {error}")))?,
        None => return Err(StoreError::Damaged("the rules are missing".into()).into()),
    };
    let wanted = spec.rules_record();
    if found == wanted {
        return Ok(());
    }
    // A side branch can be later than the head, and can become canonical without being executed again.
    let mut latest = 0;
    for hash in reader.block_hashes()? {
        latest = latest.max(sealed(&reader, hash?)?.header.timestamp);
    }
    if let Some(reason) = found.conflict(&wanted, latest) {
        return Err(StoreError::Foreign { path: store.path().to_owned(), reason }.into());
    }
    store.put_extra(&[(RULES_KEY.to_vec(), Some(to_json(&wanted)))])?;
    Ok(())
}

pub(crate) fn genesis_block(spec: &ChainSpec) -> Result<NewBlock, StoreError> {
    let mut overlay = Overlay::new(noria_state::MemoryNodes::new(), Root::EMPTY, B256::ZERO, 0, true);
    for (address, account) in &spec.alloc {
        overlay.edit(*address, |info| {
            info.balance = account.balance;
            info.nonce = account.nonce.to();
        })?;
        overlay.set_code(*address, account.code.clone())?;
        let slots =
            account.storage.iter().map(|(slot, value)| (U256::from_be_bytes(slot.0), U256::from_be_bytes(value.0)));
        overlay.set_slots(*address, slots, false)?;
    }
    for fork in spec.forks_at(spec.timestamp) {
        fork.install(&mut overlay)?;
    }
    let change = overlay.finish()?;
    let header = spec.genesis_header(change.root.hash);
    Ok(NewBlock {
        hash: spec.base.as_ref().map_or_else(|| header.hash_slow(), |base| base.hash),
        number: header.number,
        header_rlp: alloy_rlp::encode(&header),
        system_calls: encode_system_calls(&[]),
        state_root: change.root,
        nodes: change.nodes,
        codes: change.codes,
        ..NewBlock::default()
    })
}

pub(crate) fn sealed(reader: &Reader, hash: B256) -> Result<Sealed, RequestError> {
    let stored = reader.header(hash)?.ok_or(RequestError::UnknownBlock(hash))?;
    let header =
        Header::decode(&mut &*stored.rlp).map_err(|error| StoreError::Damaged(format!("header {hash}: {error}")))?;
    Ok(Sealed { header, hash, state: stored.state_root })
}

/// Like [`sealed`], for callers that read the block's state.
pub(crate) fn with_state(reader: &Reader, hash: B256) -> Result<Sealed, RequestError> {
    let block = sealed(reader, hash)?;
    reader.require_state(block.header.number)?;
    Ok(block)
}

pub(crate) fn known_parent(reader: &Reader, hash: B256) -> Result<Sealed, BlockError> {
    with_state(reader, hash).map_err(|error| match error {
        RequestError::Store(store) => BlockError::Store(store),
        _ => BlockError::UnknownParent(hash),
    })
}

/// Decodes the transactions of a received block and recovers their senders.
pub(crate) fn decode_transactions(raws: &[Bytes]) -> Result<Vec<Arc<SignedTransaction>>, BlockError> {
    crate::transaction::decode_many(&raws.iter().map(AsRef::as_ref).collect::<Vec<_>>())
        .into_iter()
        .enumerate()
        .map(|(index, tx)| {
            tx.map_err(|error| BlockError::invalid("transaction", format!("transaction {index}: {}", error.message)))
        })
        .collect()
}

fn restore(raw: &[u8], sender: Address) -> Result<SignedTransaction, StoreError> {
    SignedTransaction::restore(raw, sender)
        .ok_or_else(|| StoreError::Damaged("a stored transaction does not decode".into()))
}

pub(crate) fn transactions(reader: &Reader, hash: B256, most: usize) -> Result<Vec<SignedTransaction>, RequestError> {
    let items = reader.transactions(hash)?.ok_or(RequestError::UnknownBlock(hash))?;
    let senders = reader.senders(hash)?.unwrap_or_default();
    Ok(items.iter().zip(senders).take(most).map(|(raw, sender)| restore(raw, sender)).collect::<Result<_, _>>()?)
}

pub(crate) fn transaction(
    reader: &Reader,
    hash: B256,
    index: usize,
) -> Result<Option<SignedTransaction>, RequestError> {
    let items = reader.transactions(hash)?.ok_or(RequestError::UnknownBlock(hash))?;
    let senders = reader.senders(hash)?.unwrap_or_default();
    match (items.get(index), senders.get(index)) {
        (Some(raw), Some(sender)) => Ok(Some(restore(raw, *sender)?)),
        _ => Ok(None),
    }
}
