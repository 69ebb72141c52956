//! Sealing, and the enclave worker for simulation.

use std::ffi::OsString;

use noria_enclave::sealing::{self, JobKey, Stream};
use noria_enclave::wrapping::{self, Recipient, SealKey};
use noria_enclave::{command, run};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyBytes;

use crate::{convert, errors};

type Bytes<'py> = PyResult<Bound<'py, PyBytes>>;

/// Convert exactly 32 bytes to a job key.
pub fn job_key(bytes: &[u8]) -> PyResult<JobKey> {
    bytes.try_into().map(JobKey::new).map_err(|_| errors::length("job key", 32, bytes.len()))
}

#[pyfunction]
fn wrap_job_key<'py>(
    py: Python<'py>,
    key: &[u8],
    seal_key: &[u8],
    genesis_root: &[u8],
    job: u64,
    signer: &[u8],
    program: &[u8],
) -> Bytes<'py> {
    let recipient = Recipient {
        genesis_root: convert::hash(genesis_root)?,
        job,
        signer: convert::address(signer)?,
        program: convert::hash(program)?,
    };
    let key = job_key(key)?;
    Ok(convert::bytes(py, py.detach(|| wrapping::wrap(&key, seal_key, &recipient)).map_err(errors::seal)?))
}

fn private_key(bytes: &[u8]) -> PyResult<SealKey> {
    bytes.try_into().map(SealKey::new).map_err(|_| errors::length("private key", 32, bytes.len()))
}

#[pyfunction]
fn hpke_public<'py>(py: Python<'py>, secret: &[u8]) -> Bytes<'py> {
    Ok(convert::bytes(py, private_key(secret)?.public()))
}

#[pyfunction]
fn hpke_seal<'py>(py: Python<'py>, public: &[u8], info: &[u8], text: &[u8]) -> Bytes<'py> {
    let sealed = wrapping::seal(public, info, text);
    Ok(convert::bytes(py, sealed.map_err(|_| PyValueError::new_err("the public key is not a usable X25519 key"))?))
}

#[pyfunction]
fn hpke_open<'py>(py: Python<'py>, secret: &[u8], info: &[u8], sealed: &[u8]) -> Bytes<'py> {
    let text = private_key(secret)?.unseal(info, sealed);
    Ok(convert::bytes(py, text.ok_or_else(|| PyValueError::new_err("the private key does not open these bytes"))?))
}

/// Run `work`, and release the GIL only if it has enough `bytes` to be worth a thread switch.
fn detach_if_long<T: Send>(py: Python<'_>, bytes: usize, work: impl FnOnce() -> T + Send) -> T {
    if bytes > 64 << 10 { py.detach(work) } else { work() }
}

fn total(parts: &[PyBackedBytes]) -> usize {
    parts.iter().map(|part| part.len()).sum()
}

#[pyfunction]
#[pyo3(signature = (key, data, preceding, is_folder = false))]
fn seal_part<'py>(
    py: Python<'py>,
    key: &[u8],
    data: PyBackedBytes,
    preceding: Vec<PyBackedBytes>,
    is_folder: bool,
) -> Bytes<'py> {
    let key = job_key(key)?;
    PyBytes::new_with(py, sealed_part_bytes(data.len())?, |part| {
        detach_if_long(py, data.len() + total(&preceding), || key.seal_part(&data, &preceding, is_folder, part));
        Ok(())
    })
}

#[pyfunction]
fn closing_part<'py>(py: Python<'py>, key: &[u8], preceding: Vec<PyBackedBytes>, fuel_limit: u64) -> Bytes<'py> {
    let key = job_key(key)?;
    Ok(convert::bytes(py, detach_if_long(py, total(&preceding), || key.closing_part(&preceding, fuel_limit))))
}

#[pyfunction]
fn unseal<'py>(py: Python<'py>, key: &[u8], unit_id: &[u8], sealed: PyBackedBytes, is_log: bool) -> Bytes<'py> {
    let (key, unit_id) = (job_key(key)?, convert::hash(unit_id)?);
    let stream = if is_log { Stream::Log } else { Stream::Output };
    let data = detach_if_long(py, sealed.len(), || key.unseal(stream, &unit_id, sealed.to_vec()));
    Ok(convert::bytes(py, data.map_err(errors::seal)?))
}

#[pyfunction]
fn sealed_part_bytes(size: usize) -> PyResult<usize> {
    sealing::part_bytes(size).map_err(errors::seal)
}

#[pyfunction]
fn rounded_fuel(fuel: u64, fuel_limit: u64) -> u64 {
    run::rounded_fuel(fuel, fuel_limit)
}

#[pyfunction]
fn run_digest<'py>(
    py: Python<'py>,
    genesis_root: &[u8],
    unit_id: &[u8],
    output_id: &[u8],
    status: u8,
    fuel: u64,
) -> Bytes<'py> {
    let (chain, unit, output) = (convert::hash(genesis_root)?, convert::hash(unit_id)?, convert::hash(output_id)?);
    Ok(convert::bytes(py, run::digest(&chain, &unit, &output, status, fuel)))
}

#[pyfunction]
fn enclave_main(py: Python<'_>, arguments: Vec<OsString>) -> u8 {
    py.detach(|| command::main(arguments))
}

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(wrap_job_key, module)?)?;
    module.add_function(wrap_pyfunction!(hpke_public, module)?)?;
    module.add_function(wrap_pyfunction!(hpke_seal, module)?)?;
    module.add_function(wrap_pyfunction!(hpke_open, module)?)?;
    module.add_function(wrap_pyfunction!(seal_part, module)?)?;
    module.add_function(wrap_pyfunction!(closing_part, module)?)?;
    module.add_function(wrap_pyfunction!(unseal, module)?)?;
    module.add_function(wrap_pyfunction!(sealed_part_bytes, module)?)?;
    module.add_function(wrap_pyfunction!(rounded_fuel, module)?)?;
    module.add_function(wrap_pyfunction!(run_digest, module)?)?;
    module.add_function(wrap_pyfunction!(enclave_main, module)?)
}
