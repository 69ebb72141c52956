//! Quotes of Intel SGX and TDX.

use noria_attestation as attestation;
use pyo3::create_exception;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};

use crate::convert;
use crate::errors::NoriaError;

create_exception!(_core, QuoteError, NoriaError, "A quote or collateral that is not valid: (kind, message).");

fn quote_error(error: attestation::InvalidQuote) -> PyErr {
    QuoteError::new_err((error.kind, error.message))
}

#[pyfunction]
fn quote_verify<'py>(
    py: Python<'py>,
    quote: &[u8],
    collateral: &[u8],
    root: &[u8],
    time: u64,
) -> PyResult<Bound<'py, PyDict>> {
    let claims = py.detach(|| attestation::verify(quote, collateral, root, time)).map_err(quote_error)?;
    let fields = PyDict::new(py);
    fields.set_item("kind", claims.kind as u8)?;
    fields.set_item("status", claims.status as u8)?;
    fields.set_item("code", convert::bytes(py, claims.code))?;
    fields.set_item("report_data", convert::bytes(py, claims.report_data))?;
    fields.set_item("platform", convert::bytes(py, claims.platform))?;
    fields.set_item("evaluation", claims.evaluation)?;
    fields.set_item("issued", claims.issued)?;
    fields.set_item("expires", claims.expires)?;
    fields.set_item("measurement", convert::bytes(py, claims.measurement))?;
    fields.set_item("advisories", claims.advisories)?;
    Ok(fields)
}

#[pyfunction]
fn quote_origin(quote: &[u8]) -> PyResult<(u8, Vec<u8>, &'static str, Vec<u8>)> {
    let origin = attestation::origin(quote).map_err(quote_error)?;
    Ok((origin.kind as u8, origin.fmspc.to_vec(), origin.authority, origin.root))
}

#[pyfunction]
fn quote_trim<'py>(py: Python<'py>, quote: &[u8]) -> Bound<'py, PyBytes> {
    convert::bytes(py, attestation::trim(quote))
}

#[pyfunction]
fn quote_outdated(quote: &[u8], collateral: &[u8]) -> PyResult<Vec<String>> {
    attestation::outdated_components(quote, collateral).map_err(quote_error)
}

/// Add the verifier, its limits and the root certificates to the module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    let py = module.py();
    module.add("QuoteError", py.get_type::<QuoteError>())?;
    module.add("INTEL_ROOT", convert::bytes(py, attestation::INTEL_ROOT))?;
    module.add("TEST_ROOT", convert::bytes(py, attestation::TEST_ROOT))?;
    module.add("MAX_QUOTE_BYTES", attestation::MAX_QUOTE_BYTES)?;
    module.add("MAX_COLLATERAL_BYTES", attestation::MAX_COLLATERAL_BYTES)?;
    module.add_function(wrap_pyfunction!(quote_verify, module)?)?;
    module.add_function(wrap_pyfunction!(quote_origin, module)?)?;
    module.add_function(wrap_pyfunction!(quote_trim, module)?)?;
    module.add_function(wrap_pyfunction!(quote_outdated, module)?)
}
