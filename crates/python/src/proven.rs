//! Verification of accounts, slots and calls without a store.

use alloy_consensus::Header as PayloadHeader;
use noria_evm::call::{self, Overrides};
use noria_evm::errors::RequestError;
use noria_evm::proven::{self, Call};
use noria_evm::spec::ChainSpec;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

use crate::block::{Account, CallResult, Header};
use crate::{convert, errors};

/// Parse the arguments of a proven call.
pub fn parse_call(request: &[u8], gas_cap: u64, block_overrides: Option<&[u8]>) -> Result<Call, RequestError> {
    let overrides = Overrides::parse(None, block_overrides)?;
    Ok(Call { request: call::parse(request, "call object")?, overrides, gas_cap })
}

fn parse_header(rlp: &[u8]) -> PyResult<PayloadHeader> {
    alloy_rlp::decode_exact(rlp).map_err(|error| errors::InvalidEncoding::new_err(format!("payload header: {error}")))
}

/// Runs calls on witnesses, under the rules of one chain.
#[pyclass(frozen, module = "noria._core")]
struct CallVerifier(ChainSpec);

#[pymethods]
impl CallVerifier {
    #[new]
    fn new(py: Python<'_>, genesis: &[u8]) -> PyResult<Self> {
        py.detach(|| ChainSpec::parse(genesis)).map(Self).map_err(errors::request)
    }

    #[pyo3(signature = (header_rlp, request, nodes, codes, *, gas_cap, block_overrides = None))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments of a Python method")]
    fn call(
        &self,
        py: Python<'_>,
        header_rlp: &[u8],
        request: &[u8],
        nodes: Vec<PyBackedBytes>,
        codes: Vec<PyBackedBytes>,
        gas_cap: u64,
        block_overrides: Option<&[u8]>,
    ) -> PyResult<CallResult> {
        let (header, nodes, codes) = (parse_header(header_rlp)?, convert::slices(&nodes), convert::slices(&codes));
        let call = parse_call(request, gas_cap, block_overrides).map_err(errors::request)?;
        let result = py.detach(|| proven::verify_call(&self.0, &header, call, &nodes, &codes));
        result.map(CallResult).map_err(errors::request)
    }
}

#[pyfunction]
fn decode_header(rlp: &[u8]) -> PyResult<Header> {
    parse_header(rlp).map(Header::from)
}

#[pyfunction]
fn verify_state_proof(
    py: Python<'_>,
    state_root: &[u8],
    address: &[u8],
    slots: Vec<PyBackedBytes>,
    nodes: Vec<PyBackedBytes>,
) -> PyResult<(Account, Vec<Vec<u8>>)> {
    let (root, address) = (convert::hash(state_root)?, convert::address(address)?);
    let (slots, nodes) = (convert::hashes(&slots)?, convert::slices(&nodes));
    let (found, values) = py.detach(|| proven::verify_state(root, address, &slots, &nodes)).map_err(errors::store)?;
    let account = Account {
        nonce: found.nonce,
        balance: found.balance,
        code_hash: found.code_hash,
        storage_root: found.storage_root,
    };
    Ok((account, values.iter().map(|value| value.to_vec()).collect()))
}

/// Add the class and the functions to the module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<CallVerifier>()?;
    module.add_function(wrap_pyfunction!(decode_header, module)?)?;
    module.add_function(wrap_pyfunction!(verify_state_proof, module)?)
}
