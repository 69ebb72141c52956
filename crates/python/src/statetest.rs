//! The runner for official state tests.

use noria_evm::statetest;
use pyo3::prelude::*;
use pyo3::pybacked::{PyBackedBytes, PyBackedStr};
use pyo3::types::{PyDict, PyList};

use crate::errors;

#[pyfunction]
#[pyo3(signature = (document, forks = None, witness = false))]
fn run_state_test<'py>(
    py: Python<'py>,
    document: PyBackedBytes,
    forks: Option<Vec<PyBackedStr>>,
    witness: bool,
) -> PyResult<Bound<'py, PyList>> {
    let forks: Option<Vec<String>> = forks.map(|forks| forks.iter().map(|fork| fork.to_string()).collect());
    let results =
        py.detach(|| statetest::run(&document, forks.as_deref(), witness)).map_err(errors::InvalidRequest::new_err)?;
    let list = PyList::empty(py);
    for case in results {
        let row = PyDict::new(py);
        row.set_item("name", case.name)?;
        row.set_item("fork", case.fork)?;
        row.set_item("index", case.index)?;
        row.set_item("pass", case.pass)?;
        row.set_item("stateRoot", case.state_root.to_string())?;
        row.set_item("error", case.error)?;
        if let Some(nodes) = case.witness_nodes {
            row.set_item("witness_nodes", nodes)?;
        }
        list.append(row)?;
    }
    Ok(list)
}

/// Add the function to the module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(run_state_test, module)?)
}
