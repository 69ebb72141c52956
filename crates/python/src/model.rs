//! Model files outside the sandbox: their plans, and contexts for tests and benchmarks.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use noria_inference::{Context, Kernel, Model, Prices, best};
use noria_sandbox::prompts::Prompts;
use noria_sandbox::weights::{Mapping, open_regular};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::convert;

fn invalid(error: impl Display) -> PyErr {
    PyValueError::new_err(error.to_string())
}

pub fn load(path: &Path) -> PyResult<Model> {
    Model::load(Mapping::new(open_regular(path)?)?).map_err(invalid)
}

/// A model's sizes and prices.
#[pyclass(frozen, module = "noria._core")]
struct ModelPlan {
    #[pyo3(get)]
    vocabulary: usize,
    #[pyo3(get)]
    context_max: usize,
    #[pyo3(get)]
    context_bytes: usize,
    #[pyo3(get)]
    weights: u64,
    prices: Prices,
}

#[pymethods]
impl ModelPlan {
    #[new]
    fn new(path: PathBuf) -> PyResult<Self> {
        let model = load(&path)?;
        let plan = model.plan();
        Ok(Self {
            vocabulary: plan.vocabulary,
            context_max: plan.context_max,
            context_bytes: plan.context_max * plan.cache_bytes_per_token(),
            weights: plan.weights(),
            prices: plan.prices(),
        })
    }

    #[getter]
    fn prices(&self) -> (u64, u64, u64, u64, u64) {
        let Prices { step, token, output, scored, attended } = self.prices;
        (step, token, output, scored, attended)
    }

    fn fuel(&self, length: usize, tokens: usize, last: usize) -> u64 {
        self.prices.fuel(length, tokens, last)
    }
}

/// The tokens that a model has read.
#[pyclass(module = "noria._core")]
struct ModelContext(Context);

#[pymethods]
impl ModelContext {
    #[new]
    #[pyo3(signature = (path, kernel = None))]
    fn new(path: PathBuf, kernel: Option<&str>) -> PyResult<Self> {
        let name = kernel.unwrap_or(Kernel::best().name());
        let unknown = || invalid(format!("this processor has no kernel {name:?}; choose from {:?}", model_kernels()));
        let kernel = Kernel::available().into_iter().find(|kernel| kernel.name() == name).ok_or_else(unknown)?;
        Ok(Self(Context::with_kernel(&load(&path)?, kernel)))
    }

    fn step<'py>(&mut self, py: Python<'py>, tokens: Vec<u32>, last: usize) -> PyResult<Bound<'py, PyBytes>> {
        let mut pairs = Vec::new();
        let mut append = |scores: &[i32]| {
            for candidate in best(scores) {
                pairs.extend(candidate.token.to_le_bytes());
                pairs.extend(candidate.score.to_le_bytes());
            }
        };
        py.detach(|| self.0.step(&tokens, last, &|| false, &mut append)).map_err(invalid)?;
        Ok(convert::bytes(py, pairs))
    }
}

/// The beginnings of the texts that a process's models have read.
#[pyclass(frozen, module = "noria._core")]
pub struct PromptCache(pub Prompts);

#[pymethods]
impl PromptCache {
    #[new]
    fn new(bytes_max: usize) -> Self {
        Self(Prompts::new(bytes_max))
    }

    #[getter]
    fn size_bytes(&self) -> usize {
        self.0.bytes()
    }

    #[getter]
    fn reused_tokens(&self) -> usize {
        self.0.reused_tokens()
    }
}

#[pyfunction]
fn model_kernels() -> Vec<&'static str> {
    Kernel::available().into_iter().map(Kernel::name).collect()
}

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<ModelPlan>()?;
    module.add_class::<ModelContext>()?;
    module.add_class::<PromptCache>()?;
    module.add_function(wrap_pyfunction!(model_kernels, module)?)
}
