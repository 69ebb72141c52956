//! The sandbox, which validates and runs programs.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};

use noria_crypto::B256;
use noria_enclave::run::OpenUnit;
use noria_enclave::sealing::SealedUnit;
use noria_sandbox::gemm::Kernel;
use noria_sandbox::snapshot::{self, Constant, Data, Hosted, Recipe, Word};
use noria_sandbox::wasi::folder::ChunkReader;
use noria_sandbox::wasi::{AppInputs, Files, Folder};
use noria_sandbox::{EngineKind, FUEL_MAX, INSTRUMENTER_VERSION, MemoryLimits, TableLimits, Unit};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBytes, PyDict};

use crate::model::PromptCache;
use crate::{convert, enclave, errors};

/// The result of a unit.
#[pyclass(frozen, get_all, module = "noria._core")]
struct Outcome {
    status: u8,
    output: Py<PyBytes>,
    log: Py<PyBytes>,
    fuel: u64,
}

#[pymethods]
impl Outcome {
    fn __repr__(&self, py: Python<'_>) -> String {
        let (output, log) = (self.output.as_bytes(py).len(), self.log.as_bytes(py).len());
        format!("Outcome(status={}, output={output} bytes, log={log} bytes, fuel={})", self.status, self.fuel)
    }
}

/// The newest bytes of a running unit's log.
#[pyclass(frozen, module = "noria._core")]
struct LogTail(Arc<noria_sandbox::wasi::LogTail>);

#[pymethods]
impl LogTail {
    #[new]
    fn new(capacity: usize) -> Self {
        Self(Arc::new(noria_sandbox::wasi::LogTail::new(capacity)))
    }

    fn take<'py>(&self, py: Python<'py>) -> (u64, Bound<'py, PyBytes>) {
        let (offset, bytes) = self.0.take();
        (offset, convert::bytes(py, bytes))
    }
}

/// A program that is ready to run.
#[pyclass(frozen, module = "noria._core")]
struct Program(noria_sandbox::Program);

#[pymethods]
impl Program {
    #[getter]
    fn id<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        convert::bytes(py, self.0.id())
    }

    #[getter]
    fn context_bytes(&self) -> usize {
        self.0.context_bytes()
    }

    fn with_prompt_cache(&self, cache: &PromptCache, requester: &[u8]) -> Self {
        Self(self.0.with_prompts(cache.0.of(requester)))
    }

    #[pyo3(signature = (input, fuel_limit, job_key = None, on_output = None, folder = None, read_chunk = None, *, tail = None))]
    #[expect(clippy::too_many_arguments, reason = "keyword arguments of a Python function")]
    fn run(
        &self,
        py: Python<'_>,
        input: PyBackedBytes,
        fuel_limit: u64,
        job_key: Option<&[u8]>,
        on_output: Option<Py<PyAny>>,
        folder: Option<PyBackedBytes>,
        read_chunk: Option<Py<PyAny>>,
        tail: Option<&LogTail>,
    ) -> PyResult<Outcome> {
        if tail.is_some() && job_key.is_some() {
            return Err(PyValueError::new_err("a sealed unit has no live log; omit `tail`"));
        }
        if folder.is_some() && (job_key.is_some() || on_output.is_some()) {
            return Err(PyValueError::new_err(
                "a unit with `folder` is neither sealed nor streamed; omit `job_key` and `on_output`, or seal the folder",
            ));
        }
        let key = job_key.map(enclave::job_key).transpose()?;
        let tailed = tail.map(|tail| Self(self.0.with_tail(tail.0.clone())));
        let unsealed = tailed.as_ref().unwrap_or(self);
        let outcome = py.detach(|| {
            if let Some(manifest) = &folder {
                return unsealed.run_in_folder(Arc::from(&*input), fuel_limit, manifest, read_chunk);
            }
            let Some(key) = &key else { return unsealed.run_unsealed(Arc::from(&*input), fuel_limit, on_output) };
            let sealed = SealedUnit::parse(self.0.id(), input.to_vec(), fuel_limit).map_err(errors::seal)?;
            OpenUnit::new(key, sealed)
                .map_err(errors::seal)?
                .run(|unit, folder| self.0.run_unit(unit, folder))
                .map_err(errors::machine)
        })?;
        Ok(Outcome::new(py, outcome))
    }

    #[getter]
    fn is_optimised(&self) -> bool {
        self.0.is_optimised()
    }

    fn clean_up(&self, py: Python<'_>) {
        py.detach(|| self.0.clean_up());
    }

    #[getter]
    fn image_bytes(&self) -> usize {
        self.0.image_bytes()
    }

    #[pyo3(signature = (input, fuel_limit, *, seed, manifests, times, room, environment, read_chunk, derive, scripts))]
    #[expect(clippy::too_many_arguments, reason = "keyword arguments of a Python function")]
    fn run_app(
        &self,
        py: Python<'_>,
        input: &[u8],
        fuel_limit: u64,
        seed: &[u8],
        manifests: (PyBackedBytes, PyBackedBytes),
        times: (u64, u64),
        room: u64,
        environment: Vec<String>,
        read_chunk: Py<PyAny>,
        derive: Py<PyAny>,
        scripts: Option<(String, String)>,
    ) -> PyResult<(Outcome, Option<Self>)> {
        let (raise, raised) = mpsc::channel();
        let reader = chunk_reader(Some(read_chunk), raise.clone());
        let derive = Arc::new(move |request: &[u8], fuel: u64| {
            let derived = Python::attach(|py| -> PyResult<(u64, Vec<u8>)> {
                derive.bind(py).call1((PyBytes::new(py, request), fuel))?.extract()
            });
            derived.map_err(|error| raise.send(error)).ok()
        });
        let inputs = AppInputs { start_time: times.0, time: times.1, room, environment, derive };
        let folder = Folder::of_app(&manifests.0, &manifests.1, reader, inputs)
            .map_err(|error| PyValueError::new_err(error.to_string()))?;
        let unit = Unit { program_id: self.0.id(), input: input.into(), fuel_limit, seed: Some(convert::hash(seed)?) };
        let ran = py.detach(|| match scripts {
            Some(scripts) => self.0.start_up(&unit, folder, scripts.into()),
            None => Ok((self.0.run_unit(&unit, Some(folder))?, None)),
        });
        let (outcome, image) = ran.map_err(|error| raised.try_recv().unwrap_or_else(|_| errors::machine(error)))?;
        Ok((Outcome::new(py, outcome), image.map(Self)))
    }
}

impl Outcome {
    fn new(py: Python<'_>, outcome: noria_sandbox::Outcome) -> Self {
        Self {
            status: outcome.status as u8,
            output: convert::bytes(py, outcome.output).unbind(),
            log: convert::bytes(py, outcome.log).unbind(),
            fuel: outcome.fuel,
        }
    }
}

/// Calls `read_chunk`, and sends its exception to `raise`.
fn chunk_reader(read_chunk: Option<Py<PyAny>>, raise: mpsc::Sender<PyErr>) -> ChunkReader {
    Box::new(move |id: &B256| {
        let read_chunk = read_chunk.as_ref()?;
        let read = Python::attach(|py| -> PyResult<Vec<u8>> {
            Ok(read_chunk.bind(py).call1((convert::bytes(py, id),))?.extract::<PyBackedBytes>()?.to_vec())
        });
        read.map_err(|error| raise.send(error)).ok()
    })
}

impl Program {
    /// Runs a unit with a folder. An exception in `read_chunk` ends it and becomes the error.
    fn run_in_folder(
        &self,
        input: Arc<[u8]>,
        fuel_limit: u64,
        manifest: &[u8],
        read_chunk: Option<Py<PyAny>>,
    ) -> PyResult<noria_sandbox::Outcome> {
        let (raise, raised) = mpsc::channel();
        let folder = Folder::new(manifest, chunk_reader(read_chunk, raise))
            .map_err(|error| PyValueError::new_err(error.to_string()))?;
        let outcome = self.0.run_in_folder(input, fuel_limit, folder);
        outcome.map_err(|error| raised.try_recv().unwrap_or_else(|_| errors::machine(error)))
    }

    /// Runs a unit. An exception in `on_output` ends it and becomes the error.
    fn run_unsealed(
        &self,
        input: Arc<[u8]>,
        fuel_limit: u64,
        on_output: Option<Py<PyAny>>,
    ) -> PyResult<noria_sandbox::Outcome> {
        let Some(on_output) = on_output else { return self.0.run(input, fuel_limit).map_err(errors::machine) };
        let (raise, raised) = mpsc::channel();
        let listener = move |offset: usize, data: &[u8], fuel: u64| {
            let called = Python::attach(|py| on_output.call1(py, (offset, PyBytes::new(py, data), fuel)).map(drop));
            called.map_err(|error| raise.send(error)).is_ok()
        };
        let unit = Unit { program_id: self.0.id(), input, fuel_limit, seed: None };
        let outcome = self.0.run_streaming(&unit, Some(Box::new(listener)));
        outcome.map_err(|error| raised.try_recv().unwrap_or_else(|_| errors::machine(error)))
    }
}

/// An engine with its cache of compiled code.
#[pyclass(frozen, module = "noria._core")]
struct Sandbox(noria_sandbox::Sandbox);

#[pymethods]
impl Sandbox {
    #[new]
    #[pyo3(signature = (cache_dir, engine = "wasmtime"))]
    fn new(py: Python<'_>, cache_dir: PathBuf, engine: &str) -> PyResult<Self> {
        let kind: EngineKind = engine.parse().map_err(|error| PyValueError::new_err(format!("{error}")))?;
        py.detach(|| noria_sandbox::Sandbox::new(&cache_dir, kind)).map(Self).map_err(errors::sandbox)
    }

    #[getter]
    fn engine(&self) -> &'static str {
        self.0.engine().name()
    }

    #[pyo3(signature = (module, files = None, blobs = None))]
    fn load(
        &self,
        py: Python<'_>,
        module: PyBackedBytes,
        files: Option<HashMap<String, PyBackedBytes>>,
        blobs: Option<PathBuf>,
    ) -> PyResult<Program> {
        if let Some(folder) = blobs {
            if files.is_some() {
                return Err(PyValueError::new_err("a program's blobs are its only files; pass `files` or `blobs`"));
            }
            return py.detach(|| self.0.load_with_blobs(&module, &folder)).map(Program).map_err(errors::load);
        }
        let files = file_system(files)?;
        py.detach(|| self.0.load(&module, files)).map(Program).map_err(errors::load)
    }

    fn load_file(&self, py: Python<'_>, path: PathBuf) -> PyResult<Program> {
        py.detach(|| self.0.load_cow(std::fs::read(path)?.into(), Arc::default()).map(Program).map_err(errors::load))
    }

    #[pyo3(signature = (program_id, files = None))]
    fn load_cached(
        &self,
        py: Python<'_>,
        program_id: &[u8],
        files: Option<HashMap<String, PyBackedBytes>>,
    ) -> PyResult<Option<Program>> {
        let (id, files) = (convert::hash(program_id)?, file_system(files)?);
        Ok(py.detach(|| self.0.load_cached(&id, files)).map_err(errors::load)?.map(Program))
    }

    fn progress(&self) -> (&'static str, u64, u64) {
        let (stage, done, total) = self.0.progress().get();
        (stage.name(), done, total)
    }
}

fn file_system(files: Option<HashMap<String, PyBackedBytes>>) -> PyResult<Arc<Files>> {
    let files = files.unwrap_or_default().into_iter().map(|(path, contents)| (path, Arc::from(&*contents)));
    Files::new(files).map(Arc::new).map_err(|error| PyValueError::new_err(error.to_string()))
}

#[pyfunction]
fn instrument<'py>(py: Python<'py>, module: PyBackedBytes) -> PyResult<Bound<'py, PyBytes>> {
    let instrumented = py.detach(|| noria_sandbox::instrument(&module)).map_err(errors::profile)?;
    Ok(convert::bytes(py, instrumented.bytes))
}

#[pyfunction]
fn inspect<'py>(py: Python<'py>, module: PyBackedBytes) -> PyResult<Bound<'py, PyDict>> {
    let (id, info) = py.detach(|| (noria_sandbox::program_id(&module), noria_sandbox::validate(&module)));
    let info = info.map_err(errors::profile)?;
    let fields = PyDict::new(py);
    fields.set_item("program_id", convert::bytes(py, id))?;
    fields.set_item("bytes", info.bytes)?;
    fields.set_item("functions", info.functions)?;
    fields.set_item("instructions", info.instructions)?;
    let imports: Vec<_> = info.imports.into_iter().map(|import| (import.module, import.name)).collect();
    fields.set_item("imports", imports)?;
    let exports: Vec<_> =
        info.exports.into_iter().map(|export| (export.name, format!("{:?}", export.kind).to_lowercase())).collect();
    fields.set_item("exports", exports)?;
    let memory = info.memory.map(|MemoryLimits { initial_pages, maximum_pages }| (initial_pages, maximum_pages));
    fields.set_item("memory_pages", memory)?;
    let tables: Vec<_> = info.tables.into_iter().map(|TableLimits { initial, maximum }| (initial, maximum)).collect();
    fields.set_item("tables", tables)?;
    fields.set_item("start", info.start)?;
    fields.set_item("exceptions", info.exceptions)?;
    fields.set_item("simd", info.simd)?;
    fields.set_item("relaxed_simd", info.relaxed_simd)?;
    fields.set_item("initial_beyond_limit", info.initial_beyond_limit)?;
    Ok(fields)
}

#[pyfunction]
fn attachments<'py>(py: Python<'py>, module: PyBackedBytes) -> PyResult<Vec<(String, Bound<'py, PyBytes>, u64)>> {
    let blobs = py.detach(|| noria_sandbox::attachments::attachments(&module)).map_err(errors::load)?;
    Ok(blobs.into_iter().map(|blob| (blob.name, convert::bytes(py, blob.id), blob.size)).collect())
}

#[pyfunction]
fn gemm_kernel() -> &'static str {
    Kernel::Vector.name()
}

/// Functions to leave out, as ranges of indices.
type Ranges = Vec<(u32, u32)>;

#[pyfunction]
#[pyo3(signature = (
    module, files, turns, entry, cut = Vec::new(), constructors = None, words = Vec::new(), padded = Vec::new(),
    constants = Vec::new(), data = Vec::new(), hosted = Vec::new(), *, called = None, record = false,
))]
#[expect(clippy::too_many_arguments, reason = "keyword arguments of a Python function")]
fn take_snapshot<'py>(
    py: Python<'py>,
    module: PyBackedBytes,
    files: HashMap<String, PyBackedBytes>,
    turns: Vec<String>,
    entry: &str,
    cut: Ranges,
    constructors: Option<u32>,
    words: Vec<(u32, u32, u32)>,
    padded: Vec<(u32, u32)>,
    constants: Vec<(String, i32, i32, Vec<usize>)>,
    data: Vec<(u32, Vec<u8>, Vec<u8>)>,
    hosted: Vec<(String, String, u32)>,
    called: Option<PyBackedBytes>,
    record: bool,
) -> PyResult<Bound<'py, PyBytes>> {
    let files = file_system(Some(files))?;
    let turns: Vec<&str> = turns.iter().map(String::as_str).collect();
    let cut: Vec<_> = cut.into_iter().map(|(first, end)| first..end).collect();
    let words: Vec<_> = words.into_iter().map(|(address, from, to)| Word { address, from, to }).collect();
    let constants: Vec<_> = constants
        .into_iter()
        .map(|(function, from, to, occurrences)| Constant { function, from, to, occurrences })
        .collect();
    let data: Vec<_> = data.into_iter().map(|(address, from, to)| Data { address, from, to }).collect();
    let hosted: Vec<_> =
        hosted.into_iter().map(|(function, host, threshold)| Hosted { function, host, threshold }).collect();
    let recipe = Recipe {
        cut: &cut,
        constructors,
        padded: &padded,
        constants: &constants,
        hosted: &hosted,
        data: &data,
        words: &words,
        files,
        turns: &turns,
        entry,
        called: called.as_deref(),
    };
    let run = if record { snapshot::record } else { snapshot::take };
    let taken = py.detach(|| run(&module, &recipe)).map_err(errors::snapshot)?;
    Ok(convert::bytes(py, taken))
}

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("INSTRUMENTER_VERSION", INSTRUMENTER_VERSION)?;
    module.add("FUEL_MAX", FUEL_MAX)?;
    module.add_class::<LogTail>()?;
    module.add_class::<Outcome>()?;
    module.add_class::<Program>()?;
    module.add_class::<Sandbox>()?;
    module.add_function(wrap_pyfunction!(instrument, module)?)?;
    module.add_function(wrap_pyfunction!(inspect, module)?)?;
    module.add_function(wrap_pyfunction!(attachments, module)?)?;
    module.add_function(wrap_pyfunction!(gemm_kernel, module)?)?;
    module.add_function(wrap_pyfunction!(take_snapshot, module)?)
}
