//! Python bindings of the engines: conversions and errors, nothing else.

mod attestation;
mod block;
mod child;
mod convert;
mod crypto;
mod dev;
mod enclave;
mod engine;
mod errors;
mod fetch;
mod model;
mod model_import;
mod network;
mod proven;
mod sandbox;
mod state_transfer;
mod statetest;
mod tables;
mod tracing;
mod transaction;

use pyo3::prelude::*;

/// A vectorised search, about ten times as fast as Python's `in`.
#[pyfunction]
fn find_bytes(data: &[u8], needle: &[u8]) -> Option<usize> {
    memchr::memmem::find(data, needle)
}

/// The extension module `noria._core`. Its type stubs are in `src/noria/_core.pyi`.
#[pymodule]
fn _core(module: &Bound<'_, PyModule>) -> PyResult<()> {
    // Python spells a development version differently from Cargo.
    module.add("__version__", env!("CARGO_PKG_VERSION").replace("-dev.", ".dev"))?;
    module.add_function(wrap_pyfunction!(find_bytes, module)?)?;
    errors::register(module)?;
    crypto::register(module)?;
    attestation::register(module)?;
    transaction::register(module)?;
    block::register(module)?;
    child::register(module)?;
    statetest::register(module)?;
    engine::register(module)?;
    module.add_class::<dev::DevEngine>()?;
    module.add_class::<tracing::Tracer>()?;
    proven::register(module)?;
    module.add_class::<state_transfer::StateTransfer>()?;
    model::register(module)?;
    sandbox::register(module)?;
    enclave::register(module)?;
    fetch::register(module)?;
    model_import::register(module)?;
    tables::register(module)?;
    network::register(module)
}
