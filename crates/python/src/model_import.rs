//! The conversion of models to integers, and their losses before and after it.

use std::cell::Cell;
use std::path::PathBuf;

use noria_inference::import::{Encoding, Import, Llama, integer_losses};
use noria_inference::{InvalidModel, Model, StepError};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyBytes;

use crate::model;

/// An exception from the caller's reader, or the engine's error as a `ValueError`.
struct Failure(PyErr);

impl From<InvalidModel> for Failure {
    fn from(error: InvalidModel) -> Self {
        Self(PyValueError::new_err(error.to_string()))
    }
}

impl From<StepError> for Failure {
    fn from(error: StepError) -> Self {
        Self(PyValueError::new_err(error.to_string()))
    }
}

impl From<Failure> for PyErr {
    fn from(failure: Failure) -> Self {
        failure.0
    }
}

#[pyclass(frozen, module = "noria._core")]
struct ModelImport(Import);

#[pymethods]
impl ModelImport {
    #[new]
    fn new(settings: &Bound<'_, PyAny>) -> PyResult<Self> {
        let settings = Llama {
            vocabulary: settings.getattr("vocabulary")?.extract()?,
            width: settings.getattr("width")?.extract()?,
            hidden: settings.getattr("hidden")?.extract()?,
            layers: settings.getattr("layers")?.extract()?,
            heads: settings.getattr("heads")?.extract()?,
            key_heads: settings.getattr("key_heads")?.extract()?,
            head_size: settings.getattr("head_size")?.extract()?,
            context: settings.getattr("context")?.extract()?,
            epsilon: settings.getattr("epsilon")?.extract()?,
            rotary_base: settings.getattr("rotary_base")?.extract()?,
            tied: settings.getattr("tied")?.extract()?,
            split_pairs: settings.getattr("split_pairs")?.extract()?,
            biases: settings.getattr("biases")?.extract()?,
            head_norms: settings.getattr("head_norms")?.extract()?,
            rotary_divisors: settings.getattr("rotary_divisors")?.extract()?,
        };
        Ok(Self(Import::new(settings).map_err(Failure::from)?))
    }

    #[getter]
    fn blob_bytes(&self) -> usize {
        self.0.plan().blob_bytes()
    }

    #[getter]
    fn context_max(&self) -> usize {
        self.0.plan().context_max
    }

    fn tensors(&self) -> Vec<(String, usize, usize)> {
        self.0.tensors()
    }

    fn write(&self, py: Python<'_>, read: Py<PyAny>, write: Py<PyAny>) -> Result<(), Failure> {
        let write =
            |part: &[u8]| Python::attach(|py| write.call1(py, (PyBytes::new(py, part),)).map(drop).map_err(Failure));
        py.detach(|| self.0.convert(&mut |name| values(&read, name).map_err(Failure), write))
    }

    fn float_losses(&self, py: Python<'_>, read: Py<PyAny>, tokens: Vec<u32>) -> Result<Vec<f64>, Failure> {
        py.detach(|| self.0.float_losses(&tokens, &mut |name| values(&read, name).map_err(Failure)))
    }
}

fn values(read: &Py<PyAny>, name: &str) -> PyResult<Vec<f32>> {
    let (encoding, data) = Python::attach(|py| read.bind(py).call1((name,))?.extract::<(String, PyBackedBytes)>())?;
    let unknown = || PyValueError::new_err(format!("unknown encoding {encoding}"));
    Ok(Encoding::named(&encoding).ok_or_else(unknown)?.decode(&data))
}

#[derive(FromPyObject)]
enum Blob {
    Bytes(PyBackedBytes),
    File(PathBuf),
}

#[pyfunction]
fn model_losses(py: Python<'_>, blob: Blob, tokens: Vec<u32>) -> Result<Vec<f64>, Failure> {
    let model = match blob {
        Blob::Bytes(bytes) => Model::load(bytes)?,
        Blob::File(path) => model::load(&path).map_err(Failure)?,
    };
    py.detach(|| {
        let signal = Cell::new(None);
        let interrupted = || Python::attach(|py| py.check_signals()).map_err(|error| signal.set(Some(error))).is_err();
        integer_losses(&model, &tokens, &interrupted).map_err(|error| signal.take().map_or(error.into(), Failure))
    })
}

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<ModelImport>()?;
    module.add_function(wrap_pyfunction!(model_losses, module)?)
}
