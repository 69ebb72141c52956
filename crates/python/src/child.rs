//! Blocks and proofs of child chains.

use alloy_primitives::{Bytes, U256};
use noria_evm::child::entry::Entry;
use noria_evm::child::rules::{self, Anchor};
use noria_evm::child::{genesis, posted, proof};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBytes, PyList};

use crate::block::{ExecutedBlock, Header};
use crate::transaction::Transaction;
use crate::{convert, errors};

/// Any object with the attributes of an inbox entry.
#[derive(FromPyObject)]
pub struct EntryFields {
    kind: u8,
    sender: PyBackedBytes,
    to: PyBackedBytes,
    value: u128,
    room: u64,
    time: u64,
    raw: PyBackedBytes,
}

/// Convert inbox entries from Python.
pub fn entries(list: &[EntryFields]) -> PyResult<Vec<Entry>> {
    let entry = |fields: &EntryFields| {
        Ok(Entry {
            kind: fields.kind,
            sender: convert::address(&fields.sender)?,
            to: convert::address(&fields.to)?,
            value: U256::from(fields.value),
            room: fields.room,
            time: fields.time,
            raw: Bytes::copy_from_slice(&fields.raw),
        })
    };
    list.iter().map(entry).collect()
}

/// Decode an anchor. A bad one is the caller's fault, so it must not look like a false block.
pub fn anchor(rlp: &[u8]) -> PyResult<Anchor<'_>> {
    Anchor::decode(rlp).map_err(|error| errors::InvalidRequest::new_err(format!("the anchor is no header: {error}")))
}

/// The result of an inbox entry.
#[pyclass(frozen, get_all, module = "noria._core")]
pub struct EntryResult {
    left_out: Option<&'static str>,
    reason: String,
    witness_bytes: usize,
}

/// An executed block of a child.
#[pyclass(frozen, get_all, module = "noria._core")]
pub struct ChildBlock {
    executed: Py<ExecutedBlock>,
    header: Py<Header>,
    posted: Py<PyBytes>,
    entries: Py<PyList>,
    work: u64,
    inbox: u64,
    inbox_hash: Py<PyBytes>,
    outbox_root: Py<PyBytes>,
    proof_bytes: usize,
}

impl ChildBlock {
    /// Convert a block for Python.
    pub fn new(py: Python<'_>, block: rules::ChildBlock) -> PyResult<Self> {
        let entries = block.entries.into_iter().map(|result| EntryResult {
            left_out: result.left_out.as_ref().map(|error| error.kind),
            reason: result.left_out.map(|error| error.message).unwrap_or_default(),
            witness_bytes: result.meter.used,
        });
        let executed = ExecutedBlock(block.executed);
        Ok(Self {
            header: Py::new(py, executed.header())?,
            executed: Py::new(py, executed)?,
            posted: convert::bytes(py, block.posted).unbind(),
            entries: PyList::new(py, entries)?.unbind(),
            work: block.work,
            inbox: block.inbox,
            inbox_hash: convert::bytes(py, block.inbox_hash).unbind(),
            outbox_root: convert::bytes(py, block.outbox_root).unbind(),
            proof_bytes: block.proof_bytes,
        })
    }
}

#[pyfunction]
fn child_specification<'py>(py: Python<'py>, chain_id: u64, gateway: &[u8]) -> Bound<'py, PyBytes> {
    convert::bytes(py, genesis::specification(chain_id, gateway))
}

#[pyfunction]
fn check_child_transaction(transaction: &Bound<'_, Transaction>) -> PyResult<()> {
    rules::check_transaction(&transaction.get().0).map_err(errors::transaction)
}

#[pyfunction]
fn split_blocks<'py>(py: Python<'py>, blocks: &[u8]) -> PyResult<Bound<'py, PyList>> {
    let rows = posted::split(blocks).map_err(errors::block)?.into_iter();
    PyList::new(
        py,
        rows.map(|row| (convert::bytes(py, row.bytes), convert::bytes(py, row.hash), row.time, row.entries)),
    )
}

#[pyfunction]
#[pyo3(signature = (input, gateway, gas, now, letters = true))]
fn execute_proof<'py>(
    py: Python<'py>,
    input: &[u8],
    gateway: &[u8],
    gas: u64,
    now: u64,
    letters: bool,
) -> PyResult<(Bound<'py, PyBytes>, u64)> {
    let (output, used) = py.detach(|| proof::execute(input, gateway, letters, gas, now)).map_err(errors::block)?;
    Ok((convert::bytes(py, output), used))
}

/// Add the classes and the functions to the module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<EntryResult>()?;
    module.add_class::<ChildBlock>()?;
    module.add_function(wrap_pyfunction!(child_specification, module)?)?;
    module.add_function(wrap_pyfunction!(check_child_transaction, module)?)?;
    module.add_function(wrap_pyfunction!(split_blocks, module)?)?;
    module.add_function(wrap_pyfunction!(execute_proof, module)?)
}
