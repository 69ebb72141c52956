//! The chain engine.

use std::path::PathBuf;
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use alloy_primitives::U256;
use alloy_rpc_types_eth::TransactionRequest;
use noria_evm::call::{self, Overrides};
use noria_evm::child::build::Limits;
use noria_evm::child::rules::Inputs;
use noria_evm::engine::{Engine as Chain, to_json};
use noria_evm::errors::RequestError;
use noria_evm::history::LogFilter;
use noria_evm::transaction::SignedTransaction;
use noria_evm::upstream::Remote;
use noria_state::{Horizon, Options, Reader, Store, StoreError};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBytes, PyInt};

use crate::block::{Account, BlockAttributes, CallResult, Calls, ExecutedBlock, Header, system_calls};
use crate::child::{self, ChildBlock, EntryFields};
use crate::convert::{self, ByteStrings};
use crate::dev::PythonRemote;
use crate::transaction::Transaction;
use crate::{errors, proven};

type Topics = Vec<Option<Vec<PyBackedBytes>>>;

/// Store, state and EVM of one chain in one data directory.
#[pyclass(frozen, module = "noria._core")]
pub struct Engine(RwLock<Option<Arc<Chain>>>);

impl Engine {
    pub(crate) fn chain(&self) -> PyResult<Arc<Chain>> {
        let guard = self.0.read().unwrap_or_else(std::sync::PoisonError::into_inner);
        guard.clone().ok_or_else(|| errors::StoreError::new_err("the engine is closed"))
    }

    /// Replace the chain, and return the old one. Running calls finish on it.
    pub(crate) fn swap(&self, chain: Option<Arc<Chain>>) -> Option<Arc<Chain>> {
        std::mem::replace(&mut self.0.write().unwrap_or_else(std::sync::PoisonError::into_inner), chain)
    }

    /// Run a read with the GIL released.
    pub(crate) fn read<T: Send>(
        &self,
        py: Python<'_>,
        f: impl FnOnce(&Chain) -> Result<T, RequestError> + Send,
    ) -> PyResult<T> {
        let chain = self.chain()?;
        py.detach(|| f(&chain)).map_err(errors::request)
    }

    /// Run a small read of the state. Only a fork releases the GIL, because its upstream node may be slow.
    fn read_state<T: Send>(
        &self,
        py: Python<'_>,
        f: impl FnOnce(&Chain) -> Result<T, RequestError> + Send,
    ) -> PyResult<T> {
        let chain = self.chain()?;
        if chain.spec().base.is_some() { py.detach(|| f(&chain)) } else { f(&chain) }.map_err(errors::request)
    }

    /// Run a slow operation of the store with the GIL released.
    pub(crate) fn store<T: Send>(
        &self,
        py: Python<'_>,
        f: impl FnOnce(&Store) -> Result<T, StoreError> + Send,
    ) -> PyResult<T> {
        self.read(py, |chain| Ok(f(chain.store())?))
    }

    /// Run a quick read on a snapshot of the store.
    fn peek<T>(&self, f: impl FnOnce(&Reader) -> Result<T, StoreError>) -> PyResult<T> {
        self.chain()?.store().reader().and_then(|reader| f(&reader)).map_err(errors::store)
    }

    /// Like `read`, but return `None` for an unknown block.
    fn find<T: Send>(
        &self,
        py: Python<'_>,
        f: impl FnOnce(&Chain) -> Result<T, RequestError> + Send,
    ) -> PyResult<Option<T>> {
        self.read(py, |chain| match f(chain) {
            Ok(found) => Ok(Some(found)),
            Err(RequestError::UnknownBlock(_)) => Ok(None),
            Err(error) => Err(error),
        })
    }
}

fn filter(addresses: &[PyBackedBytes], topics: &Topics) -> PyResult<LogFilter> {
    let topics = topics.iter().map(|any| any.as_deref().map(convert::hashes).transpose()).collect::<PyResult<_>>()?;
    Ok(LogFilter { addresses: convert::addresses(addresses)?, topics })
}

pub(crate) fn parse_call(request: &[u8]) -> Result<TransactionRequest, RequestError> {
    call::parse(request, "call object")
}

pub(crate) fn candidates(transactions: &[Bound<'_, Transaction>]) -> Vec<Arc<SignedTransaction>> {
    transactions.iter().map(|tx| Arc::clone(&tx.get().0)).collect()
}

pub(crate) fn deadline(seconds: Option<f64>) -> Option<Instant> {
    seconds.map(|seconds| Instant::now() + Duration::from_secs_f64(seconds.clamp(0.0, 3600.0)))
}

type Bytes<'py> = Bound<'py, PyBytes>;

#[pymethods]
impl Engine {
    #[new]
    #[pyo3(signature = (path, genesis, *, sync = true, max_bytes = 1 << 40, upstream = None))]
    fn new(
        py: Python<'_>,
        path: PathBuf,
        genesis: PyBackedBytes,
        sync: bool,
        max_bytes: u64,
        upstream: Option<Py<PyAny>>,
    ) -> PyResult<Self> {
        let remote = upstream.map(|upstream| Box::new(PythonRemote(upstream)) as Box<dyn Remote>);
        let chain = py.detach(|| Chain::open(&path, &genesis, Options { sync, max_bytes }, remote));
        Ok(Self(RwLock::new(Some(Arc::new(chain.map_err(errors::request)?)))))
    }

    #[getter]
    fn is_fork(&self) -> PyResult<bool> {
        Ok(self.chain()?.spec().base.is_some())
    }

    fn rule_changes_json<'py>(&self, py: Python<'py>) -> PyResult<Bytes<'py>> {
        Ok(convert::bytes(py, to_json(&self.chain()?.rule_changes())))
    }

    #[getter]
    fn genesis_hash<'py>(&self, py: Python<'py>) -> PyResult<Bytes<'py>> {
        Ok(convert::bytes(py, self.chain()?.genesis_hash()))
    }

    #[getter]
    fn chain_id(&self) -> PyResult<u64> {
        Ok(self.chain()?.spec().chain_id)
    }

    #[getter]
    fn head(&self) -> PyResult<Header> {
        Ok(self.chain()?.head().map_err(errors::request)?.into())
    }

    /// Close the engine. Running calls finish, and later calls fail.
    fn close(&self, py: Python<'_>) {
        let chain = self.swap(None);
        py.detach(|| drop(chain));
    }

    // ---------------------------------------------------------------- blocks

    fn header(&self, block_hash: &[u8]) -> PyResult<Option<Header>> {
        let hash = convert::hash(block_hash)?;
        Ok(self.chain()?.header(hash).map_err(errors::request)?.map(Into::into))
    }

    fn canonical_hash<'py>(&self, py: Python<'py>, number: u64) -> PyResult<Option<Bytes<'py>>> {
        let reader = self.chain()?.store().reader().map_err(errors::store)?;
        Ok(reader.canonical(number).map_err(errors::store)?.map(|hash| convert::bytes(py, hash)))
    }

    fn is_canonical(&self, block_hash: &[u8]) -> PyResult<bool> {
        let hash = convert::hash(block_hash)?;
        self.chain()?.store().reader().and_then(|reader| reader.is_canonical(hash)).map_err(errors::store)
    }

    fn transaction_hashes<'py>(&self, py: Python<'py>, block_hash: &[u8]) -> PyResult<Option<Vec<Bytes<'py>>>> {
        let hash = convert::hash(block_hash)?;
        let reader = self.chain()?.store().reader().map_err(errors::store)?;
        let hashes = reader.transaction_hashes(hash).map_err(errors::store)?;
        Ok(hashes.map(|hashes| hashes.into_iter().map(|hash| convert::bytes(py, hash)).collect()))
    }

    fn transactions(&self, py: Python<'_>, block_hash: &[u8]) -> PyResult<Option<Vec<Transaction>>> {
        let hash = convert::hash(block_hash)?;
        let found = self.find(py, |chain| chain.transactions(hash))?;
        Ok(found.map(|txs| txs.into_iter().map(|tx| Transaction(Arc::new(tx))).collect()))
    }

    fn transaction_location<'py>(&self, py: Python<'py>, tx_hash: &[u8]) -> PyResult<Option<(Bytes<'py>, u64, u32)>> {
        let hash = convert::hash(tx_hash)?;
        let found = self.chain()?.transaction_location(hash).map_err(errors::request)?;
        Ok(found.map(|at| (convert::bytes(py, at.block_hash), at.block_number, at.index)))
    }

    fn block_rlp<'py>(&self, py: Python<'py>, block_hash: &[u8]) -> PyResult<Option<Bytes<'py>>> {
        let hash = convert::hash(block_hash)?;
        Ok(self.find(py, |chain| chain.block_rlp(hash))?.map(|rlp| convert::bytes(py, rlp)))
    }

    fn block_json<'py>(&self, py: Python<'py>, block_hash: &[u8], full: bool) -> PyResult<Option<Bytes<'py>>> {
        let hash = convert::hash(block_hash)?;
        Ok(self.find(py, |chain| chain.block_json(hash, full))?.map(|json| convert::bytes(py, json)))
    }

    fn transaction_json<'py>(&self, py: Python<'py>, block_hash: &[u8], index: usize) -> PyResult<Option<Bytes<'py>>> {
        let hash = convert::hash(block_hash)?;
        let found = self.find(py, |chain| chain.transaction_json(hash, index))?.flatten();
        Ok(found.map(|json| convert::bytes(py, json)))
    }

    fn receipt_json<'py>(&self, py: Python<'py>, block_hash: &[u8], index: usize) -> PyResult<Option<Bytes<'py>>> {
        let hash = convert::hash(block_hash)?;
        let found = self.find(py, |chain| chain.receipts_json(hash, Some(index)))?.flatten();
        Ok(found.map(|json| convert::bytes(py, json)))
    }

    fn block_receipts_json<'py>(&self, py: Python<'py>, block_hash: &[u8]) -> PyResult<Option<Bytes<'py>>> {
        let hash = convert::hash(block_hash)?;
        let found = self.find(py, |chain| chain.receipts_json(hash, None))?.flatten();
        Ok(found.map(|json| convert::bytes(py, json)))
    }

    fn raw_transaction<'py>(&self, py: Python<'py>, block_hash: &[u8], index: usize) -> PyResult<Option<Bytes<'py>>> {
        let hash = convert::hash(block_hash)?;
        let found = self.find(py, |chain| chain.raw_transaction(hash, index))?.flatten();
        Ok(found.map(|raw| convert::bytes(py, raw)))
    }

    fn raw_receipts(&self, py: Python<'_>, block_hash: &[u8]) -> PyResult<Option<ByteStrings>> {
        let hash = convert::hash(block_hash)?;
        self.find(py, |chain| chain.raw_receipts(hash))
    }

    fn logs_json<'py>(
        &self,
        py: Python<'py>,
        block_hashes: Vec<PyBackedBytes>,
        addresses: Vec<PyBackedBytes>,
        topics: Topics,
        limit: usize,
    ) -> PyResult<Bytes<'py>> {
        let (blocks, filter) = (convert::hashes(&block_hashes)?, filter(&addresses, &topics)?);
        Ok(convert::bytes(py, self.read(py, |chain| chain.logs(blocks, &filter, limit))?))
    }

    fn logs_range_json<'py>(
        &self,
        py: Python<'py>,
        first: u64,
        last: u64,
        addresses: Vec<PyBackedBytes>,
        topics: Topics,
        limit: usize,
    ) -> PyResult<Bytes<'py>> {
        let filter = filter(&addresses, &topics)?;
        Ok(convert::bytes(py, self.read(py, |chain| chain.logs_range(first, last, &filter, limit))?))
    }

    fn fee_history<'py>(
        &self,
        py: Python<'py>,
        newest: &[u8],
        count: usize,
        percentiles: Vec<f64>,
    ) -> PyResult<Vec<(Header, Vec<Bound<'py, PyInt>>)>> {
        let newest = convert::hash(newest)?;
        self.read(py, |chain| chain.fee_history(newest, count, &percentiles))?
            .into_iter()
            .map(|(block, tips)| {
                let tips = tips.into_iter().map(|tip| convert::int(py, U256::from(tip))).collect::<PyResult<_>>()?;
                Ok((block.into(), tips))
            })
            .collect()
    }

    // ---------------------------------------------------------------- state

    fn account(&self, py: Python<'_>, block_hash: &[u8], address: &[u8]) -> PyResult<Account> {
        let (hash, address) = (convert::hash(block_hash)?, convert::address(address)?);
        let account = self.read_state(py, |chain| chain.account(hash, address))?;
        Ok(Account {
            nonce: account.nonce,
            balance: account.balance,
            code_hash: account.code_hash,
            storage_root: account.storage_root,
        })
    }

    fn nonces<'py>(
        &self,
        py: Python<'py>,
        block_hash: &[u8],
        addresses: Vec<PyBackedBytes>,
    ) -> PyResult<Vec<(u64, Bound<'py, PyInt>)>> {
        let (hash, addresses) = (convert::hash(block_hash)?, convert::addresses(&addresses)?);
        self.read(py, |chain| chain.accounts(hash, &addresses))?
            .into_iter()
            .map(|account| Ok((account.nonce, convert::int(py, account.balance)?)))
            .collect()
    }

    fn code<'py>(&self, py: Python<'py>, block_hash: &[u8], address: &[u8]) -> PyResult<Bytes<'py>> {
        let (hash, address) = (convert::hash(block_hash)?, convert::address(address)?);
        Ok(convert::bytes(py, self.read_state(py, |chain| chain.code(hash, address))?))
    }

    fn storage<'py>(&self, py: Python<'py>, block_hash: &[u8], address: &[u8], slot: &[u8]) -> PyResult<Bytes<'py>> {
        let (hash, address) = (convert::hash(block_hash)?, convert::address(address)?);
        let slot = U256::from_be_bytes(convert::hash(slot)?.0);
        let value = self.read_state(py, |chain| chain.storage(hash, address, slot))?;
        Ok(convert::bytes(py, value.to_be_bytes::<32>()))
    }

    fn proof_json<'py>(
        &self,
        py: Python<'py>,
        block_hash: &[u8],
        address: &[u8],
        slots: Vec<PyBackedBytes>,
    ) -> PyResult<Bytes<'py>> {
        let (hash, address, slots) = (convert::hash(block_hash)?, convert::address(address)?, convert::hashes(&slots)?);
        Ok(convert::bytes(py, self.read(py, |chain| chain.proof_json(hash, address, &slots))?))
    }

    fn state_proof(
        &self,
        py: Python<'_>,
        block_hash: &[u8],
        address: &[u8],
        slots: Vec<PyBackedBytes>,
    ) -> PyResult<ByteStrings> {
        let (hash, address, slots) = (convert::hash(block_hash)?, convert::address(address)?, convert::hashes(&slots)?);
        self.read(py, |chain| chain.state_proof(hash, address, &slots))
    }

    // ---------------------------------------------------------------- read-only execution

    #[pyo3(signature = (block_hash, request, *, gas_cap, max_bytes, known_codes = Vec::new(), block_overrides = None))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn call_witness(
        &self,
        py: Python<'_>,
        block_hash: &[u8],
        request: &[u8],
        gas_cap: u64,
        max_bytes: usize,
        known_codes: Vec<PyBackedBytes>,
        block_overrides: Option<&[u8]>,
    ) -> PyResult<(ByteStrings, ByteStrings)> {
        let (hash, known) = (convert::hash(block_hash)?, convert::hashes(&known_codes)?);
        let call = proven::parse_call(request, gas_cap, block_overrides).map_err(errors::request)?;
        let witness = self.read(py, |chain| chain.call_witness(hash, call, known, max_bytes))?;
        Ok((witness.nodes, witness.codes))
    }

    #[pyo3(signature = (block_hash, request, *, gas_cap, state_overrides = None, block_overrides = None))]
    fn call(
        &self,
        py: Python<'_>,
        block_hash: &[u8],
        request: PyBackedBytes,
        gas_cap: u64,
        state_overrides: Option<PyBackedBytes>,
        block_overrides: Option<PyBackedBytes>,
    ) -> PyResult<CallResult> {
        let hash = convert::hash(block_hash)?;
        let result = self.read(py, |chain| {
            let request = parse_call(&request)?;
            let overrides = Overrides::parse(state_overrides.as_deref(), block_overrides.as_deref())?;
            chain.call(hash, &request, overrides, gas_cap)
        })?;
        Ok(CallResult(result))
    }

    #[pyo3(signature = (block_hash, request, *, gas_cap, state_overrides = None, block_overrides = None))]
    fn estimate_gas(
        &self,
        py: Python<'_>,
        block_hash: &[u8],
        request: PyBackedBytes,
        gas_cap: u64,
        state_overrides: Option<PyBackedBytes>,
        block_overrides: Option<PyBackedBytes>,
    ) -> PyResult<(u64, CallResult)> {
        let hash = convert::hash(block_hash)?;
        let (gas, result) = self.read(py, |chain| {
            let request = parse_call(&request)?;
            let overrides = Overrides::parse(state_overrides.as_deref(), block_overrides.as_deref())?;
            chain.at(hash, |at| call::estimate_gas(at, &request, overrides, gas_cap))
        })?;
        Ok((gas, CallResult(result)))
    }

    #[pyo3(signature = (block_hash, request, *, gas_cap, state_overrides = None, block_overrides = None))]
    fn access_list_json<'py>(
        &self,
        py: Python<'py>,
        block_hash: &[u8],
        request: PyBackedBytes,
        gas_cap: u64,
        state_overrides: Option<PyBackedBytes>,
        block_overrides: Option<PyBackedBytes>,
    ) -> PyResult<Bytes<'py>> {
        let hash = convert::hash(block_hash)?;
        let list = self.read(py, |chain| {
            let request = parse_call(&request)?;
            let overrides = Overrides::parse(state_overrides.as_deref(), block_overrides.as_deref())?;
            chain.at(hash, |at| call::access_list(at, &request, overrides, gas_cap))
        })?;
        Ok(convert::bytes(py, to_json(&list)))
    }

    #[pyo3(signature = (block_hash, payload, *, gas_cap))]
    fn simulate_json<'py>(
        &self,
        py: Python<'py>,
        block_hash: &[u8],
        payload: PyBackedBytes,
        gas_cap: u64,
    ) -> PyResult<Bytes<'py>> {
        let hash = convert::hash(block_hash)?;
        let blocks = self.read(py, |chain| chain.simulate(hash, call::parse(&payload, "simulation")?, gas_cap))?;
        Ok(convert::bytes(py, blocks))
    }

    // ---------------------------------------------------------------- building and importing

    #[pyo3(signature = (parent_hash, attributes, transactions, *, deadline_seconds = None))]
    fn build(
        &self,
        py: Python<'_>,
        parent_hash: &[u8],
        attributes: &Bound<'_, BlockAttributes>,
        transactions: Vec<Bound<'_, Transaction>>,
        deadline_seconds: Option<f64>,
    ) -> PyResult<ExecutedBlock> {
        let hash = convert::hash(parent_hash)?;
        let chain = self.chain()?;
        let attributes = attributes.get().0.clone();
        let (candidates, deadline) = (candidates(&transactions), deadline(deadline_seconds));
        py.detach(|| chain.build(hash, attributes, &candidates, deadline)).map(ExecutedBlock).map_err(errors::block)
    }

    fn execute(&self, py: Python<'_>, block_rlp: PyBackedBytes, system_calls: Calls) -> PyResult<ExecutedBlock> {
        let chain = self.chain()?;
        let calls = self::system_calls(&system_calls)?;
        py.detach(|| chain.execute(&block_rlp, calls)).map(ExecutedBlock).map_err(errors::block)
    }

    #[pyo3(signature = (block, *, make_head))]
    fn commit(&self, py: Python<'_>, block: &Bound<'_, ExecutedBlock>, make_head: bool) -> PyResult<()> {
        let chain = self.chain()?;
        let executed = &block.get().0;
        py.detach(|| chain.commit(executed, make_head)).map(|_| ()).map_err(errors::store)
    }

    fn defer_sync(&self, py: Python<'_>) -> PyResult<()> {
        let chain = self.chain()?;
        py.detach(|| chain.store().defer_sync()).map_err(errors::store)
    }

    fn sync(&self, py: Python<'_>) -> PyResult<()> {
        let chain = self.chain()?;
        py.detach(|| chain.store().sync()).map_err(errors::store)
    }

    fn set_head<'py>(&self, py: Python<'py>, block_hash: &[u8]) -> PyResult<(Vec<Bytes<'py>>, Vec<Bytes<'py>>)> {
        let chain = self.chain()?;
        let hash = convert::hash(block_hash)?;
        let change = py.detach(|| chain.set_head(hash)).map_err(errors::store)?;
        let list = |hashes: Vec<_>| hashes.into_iter().map(|hash| convert::bytes(py, hash)).collect();
        Ok((list(change.removed), list(change.added)))
    }

    // ---------------------------------------------------------------- child chains

    #[pyo3(signature = (parent_hash, anchor, entries, transactions, *, timestamp, fee_recipient,
                        max_proof_bytes = 388_000, max_posted_bytes = 119_000))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn build_child(
        &self,
        py: Python<'_>,
        parent_hash: &[u8],
        anchor: &[u8],
        entries: Vec<EntryFields>,
        transactions: Vec<Bound<'_, Transaction>>,
        timestamp: u64,
        fee_recipient: &[u8],
        max_proof_bytes: usize,
        max_posted_bytes: usize,
    ) -> PyResult<ChildBlock> {
        let (chain, hash, entries) = (self.chain()?, convert::hash(parent_hash)?, child::entries(&entries)?);
        let (anchor, fee_recipient) = (child::anchor(anchor)?, convert::address(fee_recipient)?);
        let inputs = Inputs { anchor, entries: &entries, time: timestamp, fee_recipient };
        let limits = Limits { proof_bytes: max_proof_bytes, posted_bytes: max_posted_bytes };
        let candidates = candidates(&transactions);
        ChildBlock::new(py, py.detach(|| chain.build_child(hash, inputs, &candidates, limits)).map_err(errors::block)?)
    }

    fn execute_child(
        &self,
        py: Python<'_>,
        parent_hash: &[u8],
        anchor: &[u8],
        entries: Vec<EntryFields>,
        posted: &[u8],
    ) -> PyResult<ChildBlock> {
        let (chain, hash) = (self.chain()?, convert::hash(parent_hash)?);
        let (anchor, entries) = (child::anchor(anchor)?, child::entries(&entries)?);
        ChildBlock::new(py, py.detach(|| chain.execute_child(hash, anchor, &entries, posted)).map_err(errors::block)?)
    }

    fn replay_child(&self, py: Python<'_>, block_hash: &[u8]) -> PyResult<ChildBlock> {
        let hash = convert::hash(block_hash)?;
        ChildBlock::new(py, self.read(py, |chain| chain.replay_child(hash))?)
    }

    fn child_proof<'py>(&self, py: Python<'py>, block_hash: &[u8]) -> PyResult<Bytes<'py>> {
        let hash = convert::hash(block_hash)?;
        Ok(convert::bytes(py, self.read(py, |chain| chain.child_proof(hash))?))
    }

    fn execution_witness_json<'py>(&self, py: Python<'py>, block_hash: &[u8]) -> PyResult<Bytes<'py>> {
        let hash = convert::hash(block_hash)?;
        Ok(convert::bytes(py, self.read(py, |chain| chain.execution_witness_json(hash))?))
    }

    #[pyo3(signature = (parent_hash, raw, *, timestamp))]
    fn forced_room(&self, py: Python<'_>, parent_hash: &[u8], raw: &[u8], timestamp: u64) -> PyResult<u64> {
        let hash = convert::hash(parent_hash)?;
        self.read(py, |chain| chain.forced_room(hash, raw, timestamp))
    }

    // ---------------------------------------------------------------- pruning

    #[getter]
    fn prunable(&self) -> PyResult<bool> {
        self.peek(Reader::prunable)
    }

    #[getter]
    fn first_state(&self) -> PyResult<u64> {
        Ok(self.peek(Reader::horizon)?.first_state)
    }

    #[getter]
    fn first_block(&self) -> PyResult<u64> {
        Ok(self.peek(Reader::horizon)?.first_block)
    }

    #[getter]
    fn start_block(&self) -> PyResult<u64> {
        self.peek(Reader::start_block)
    }

    #[getter]
    fn history_start(&self) -> PyResult<u64> {
        self.peek(Reader::history_start)
    }

    fn require_block(&self, number: u64) -> PyResult<()> {
        self.peek(|reader| reader.require_block(number))
    }

    fn enable_pruning(&self, py: Python<'_>) -> PyResult<()> {
        self.store(py, Store::enable_pruning)
    }

    #[pyo3(signature = (first_state, first_block, limit, keep = Vec::new()))]
    fn prune(
        &self,
        py: Python<'_>,
        first_state: u64,
        first_block: u64,
        limit: usize,
        keep: Vec<u64>,
    ) -> PyResult<bool> {
        self.store(py, |store| store.prune_except(Horizon { first_state, first_block }, limit, &keep))
    }

    #[getter]
    fn max_bytes(&self) -> PyResult<u64> {
        Ok(self.chain()?.store().max_bytes())
    }

    fn used_bytes(&self, py: Python<'_>) -> PyResult<u64> {
        self.store(py, Store::used_bytes)
    }

    fn count_nodes(&self, py: Python<'_>) -> PyResult<(u64, u64)> {
        self.store(py, Store::count_nodes)
    }
}

#[pyfunction]
fn compact_store(py: Python<'_>, path: PathBuf, progress: Py<PyAny>) -> PyResult<()> {
    let mut reported = Ok(());
    let mut report = |copied: u64, total: u64| {
        if reported.is_ok() {
            reported = Python::attach(|py| progress.call1(py, (copied, total)).map(drop));
        }
    };
    py.detach(|| noria_state::compact(&path, &mut report)).map_err(errors::store)?;
    reported
}

/// Add the class and the functions to the module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Engine>()?;
    module.add_function(wrap_pyfunction!(compact_store, module)?)
}
