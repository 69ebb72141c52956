//! Loads and runs programs. Each module is validated, instrumented and compiled once per machine.

use std::borrow::Cow;
use std::hint::black_box;
use std::io::Read;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use noria_crypto::B256;

use crate::attachments::{self, attachments};
use crate::cache::{BuildError, Cache, CacheError};
use crate::engine::{CompileError, Compiled, Engine, EngineKind, Instance, Listener, MachineError, Wasmtime};
use crate::float_mode;
use crate::info::{Import, ModuleInfo};
use crate::instrument::{INSTRUMENTER_VERSION, NanRule, Options, instrument_with};
use crate::optimise::{self, optimise};
use crate::profile::ProfileError;
use crate::progress::{Progress, Stage};
use crate::prompts::Prompts;
use crate::unit::{Outcome, Status, Unit, folder_program, program_id};
use crate::wasi::folder::Kept;
use crate::wasi::{Files, Folder, Function, LogTail};

/// An engine with its cache of compiled code.
///
/// ```no_run
/// # use std::{path::Path, sync::Arc};
/// # use noria_sandbox::{EngineKind, Sandbox, wasi::Files};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let sandbox = Sandbox::new(Path::new("cache"), EngineKind::Wasmtime)?;
/// let program = sandbox.load(&std::fs::read("program.wasm")?, Arc::new(Files::default()))?;
/// let outcome = program.run(Arc::from(&b"input"[..]), 1_000_000)?;
/// println!("{:?}, {} fuel", outcome.status, outcome.fuel);
/// # Ok(())
/// # }
/// ```
pub struct Sandbox {
    kind: EngineKind,
    engine: Arc<dyn Engine>,
    cache: Cache,
    progress: Arc<Progress>,
}

/// A program that is ready to run. Each unit gets a fresh instance.
pub struct Program {
    id: B256,
    /// `None` if the initial memory or a table exceeds the limit, in which case every unit ends with status 3.
    compiled: Option<Arc<dyn Compiled>>,
    files: Arc<Files>,
    /// In an image: what its start-up left in the host, and its size in bytes.
    image: Option<(Arc<OnceLock<Kept>>, usize)>,
}

/// An error while loading a program.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The module is outside the determinism profile.
    #[error(transparent)]
    Profile(#[from] ProfileError),
    /// The engine cannot run it.
    #[error(transparent)]
    Compile(#[from] CompileError),
    /// The section `noria.blobs`, or the model that it names, is invalid.
    #[error("{0}")]
    Blobs(String),
    /// This machine failed.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// The cache failed.
    #[error(transparent)]
    Cache(#[from] CacheError),
}

impl From<BuildError<LoadError>> for LoadError {
    fn from(error: BuildError<LoadError>) -> Self {
        match error {
            BuildError::Cache(error) => Self::Cache(error),
            BuildError::Build(error) => error,
        }
    }
}

/// An error while creating a sandbox.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// The engine failed to start.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// The cache is unusable.
    #[error(transparent)]
    Cache(#[from] CacheError),
}

impl Sandbox {
    /// Creates a sandbox that caches compiled code in the directory `cache`.
    ///
    /// # Errors
    /// [`SandboxError`] if the cache cannot be trusted or the engine fails to start.
    pub fn new(cache: &Path, kind: EngineKind) -> Result<Self, SandboxError> {
        let cache = Cache::open(cache)?;
        if kind.runs_machine_code() {
            cache.check_executable()?;
        }
        Ok(Self { kind, engine: kind.start()?, cache, progress: Arc::new(Progress::default()) })
    }

    /// The engine in use.
    #[must_use]
    pub fn engine(&self) -> EngineKind {
        self.kind
    }

    /// Progress of the current load. Concurrent loads overwrite each other's progress.
    #[must_use]
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Loads a module with `files` as its file system, compiling it unless it is cached.
    ///
    /// # Errors
    /// [`LoadError`] if the module is outside the profile, names blobs or cannot run on this engine, or the cache fails.
    pub fn load(&self, module: &[u8], files: Arc<Files>) -> Result<Program, LoadError> {
        self.load_cow(module.into(), files)
    }

    /// Like [`load`](Self::load), but frees an owned module before the compiler starts.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn load_cow(&self, module: Cow<'_, [u8]>, files: Arc<Files>) -> Result<Program, LoadError> {
        if !attachments(&module)?.is_empty() {
            let reason = "the program needs a model, which cannot be uploaded with it; use `noria serve-model`";
            return Err(MachineError::Blob(reason.into()).into());
        }
        let id = program_id(&module);
        self.load_as(id, &self.key(&id), module, files)
    }

    /// Loads a module with the blobs that it names. Each is a file in `folder` whose name is its id in hexadecimal.
    ///
    /// # Errors
    /// As [`load`](Self::load), and [`MachineError::Blob`] if a blob is missing or does not match its id.
    pub fn load_with_blobs(&self, module: &[u8], folder: &Path) -> Result<Program, LoadError> {
        let (id, blobs) = (program_id(module), attachments(module)?);
        if blobs.is_empty() {
            return self.load(module, Arc::default());
        }
        let files = attachments::open(&id, &blobs, folder)?;
        // `load_cached` must not find this code: without its blobs, it would give other results.
        let key = B256::new(blake3::derive_key("noria/compiled-with-blobs/1", &self.key(&id).0));
        self.load_as(id, &key, module.into(), Arc::new(files))
    }

    fn load_as(&self, id: B256, key: &B256, module: Cow<'_, [u8]>, files: Arc<Files>) -> Result<Program, LoadError> {
        let loaded = self.load_unfinished(id, key, module, files);
        self.progress.enter(Stage::Idle);
        loaded
    }

    fn load_unfinished(
        &self,
        id: B256,
        key: &B256,
        module: Cow<'_, [u8]>,
        files: Arc<Files>,
    ) -> Result<Program, LoadError> {
        self.progress.expect(0);
        self.progress.enter(Stage::Loading);
        let waiting = || self.progress.enter(Stage::Waiting);
        let entry = self.cache.get_or_build(key, waiting, || self.build(module))?;
        self.progress.enter(Stage::Loading);
        self.ready(id, entry, files)
    }

    /// Loads a program by id, or returns `None` if it is not cached or has blobs.
    ///
    /// # Errors
    /// [`LoadError`] if the cache fails.
    pub fn load_cached(&self, id: &B256, files: Arc<Files>) -> Result<Option<Program>, LoadError> {
        let entry = self.cache.get(&self.key(id))?;
        entry.map(|entry| self.ready(*id, entry, files)).transpose()
    }

    /// Returns a module's compiled code for [`Program::from_code`], compiling it unless it is cached.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn export(&self, module: &[u8]) -> Result<Vec<u8>, LoadError> {
        if !attachments(module)?.is_empty() {
            let what = "programs with a model in an enclave".into();
            return Err(CompileError::Unsupported { engine: self.kind, what }.into());
        }
        let entry = self.cache.get_or_build(&self.key(&program_id(module)), || (), || self.build(module.into()));
        self.progress.enter(Stage::Idle);
        let (entry, mut code) = (entry?, Vec::new());
        let read = entry.file.take(entry.length).read_to_end(&mut code);
        read.map_err(|error| CacheError::Io { path: self.cache.directory().to_owned(), error })?;
        Ok(code)
    }

    fn ready(&self, id: B256, entry: crate::cache::Entry, files: Arc<Files>) -> Result<Program, LoadError> {
        let compiled = match entry.length {
            0 => None,
            // SAFETY: the entry's hash is verified, only this user can write to its directory, and its key covers the
            // module and the engine's fingerprint. Entries are never modified.
            length => Some(unsafe { self.engine.load(entry.file, length) }?),
        };
        Ok(Program { id, compiled, files, image: None })
    }

    /// Compiles a module. Returns an empty vector if the module is too large to instantiate.
    fn build(&self, module: Cow<'_, [u8]>) -> Result<Vec<u8>, LoadError> {
        // The compiler folds constants with this processor, and the cache would keep wrong ones.
        float_mode::check().map_err(MachineError::FloatMode)?;
        self.progress.enter(Stage::Instrumenting);
        let options = self.engine.options();
        let mut instrumented = instrument_with(&module, options)?;
        // On processors without fused multiply-add, wasmtime implements the relaxed instruction with a library call and
        // does not canonicalise its result. The injected rule does.
        if instrumented.info.relaxed_simd && options.nan == NanRule::Engine {
            instrumented = instrument_with(&module, Options { nan: NanRule::Injected, ..options })?;
        }
        check_imports(&instrumented.info, !attachments(&module)?.is_empty())?;
        if instrumented.info.relaxed_simd {
            check_multiply_add()?;
        }
        if instrumented.info.initial_beyond_limit {
            return Ok(Vec::new());
        }
        self.engine.supports(&instrumented.info)?;
        drop(module);
        // The other engines run the code as instrumented, so that they also cross-check the optimiser.
        if self.kind == EngineKind::Wasmtime
            && let Some(profile) = optimise::profile_of(&instrumented.bytes)
        {
            let failed = |reason| CompileError::Failed { engine: self.kind, reason };
            instrumented.bytes = optimise(&instrumented.bytes, profile).map_err(|error| failed(error.to_string()))?;
        }
        release_free_memory();
        self.progress.enter(Stage::Compiling);
        let code = self.engine.compile(&instrumented.bytes, &instrumented.info, &self.progress)?;
        self.progress.enter(Stage::Loading);
        Ok(code)
    }

    /// The cache key, which covers every input of the compilation.
    fn key(&self, id: &B256) -> B256 {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"noria/compiled/1").update(&id.0).update(&INSTRUMENTER_VERSION.to_be_bytes());
        hasher.update(env!("CARGO_PKG_VERSION").as_bytes()).update(&[0]).update(self.engine.fingerprint().as_bytes());
        B256::new(*hasher.finalize().as_bytes())
    }
}

/// Returns freed memory to the system. glibc would keep it in arenas that the compiler's threads do not use.
fn release_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the function has no preconditions.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Checks that the host provides every import, before the slow compilation. Import types are checked at load.
fn check_imports(info: &ModuleInfo, has_blobs: bool) -> Result<(), CompileError> {
    // Reporters sign the refusal of an uploaded module, so `model_scores` must not make one valid.
    let is_given = |function| has_blobs || function != Function::ModelScores;
    let unknown =
        info.imports.iter().find(|import| !Function::find(&import.module, &import.name).is_some_and(is_given));
    unknown.map_or(Ok(()), |Import { module, name }| {
        Err(CompileError::NotACommand(format!("the host does not provide the import {module}.{name}")))
    })
}

/// Without FMA, the engines compute `f32x4.relaxed_madd` with `f32::mul_add`, which Rust 1.95 then rounds twice.
fn check_multiply_add() -> Result<(), MachineError> {
    // The product is slightly less than half of the subnormal addend's last bit.
    let [x, y, addend] = black_box([0x1a00_0001, 0x19ff_fffe, 0x0040_0001]).map(f32::from_bits);
    if x.mul_add(y, addend) == addend {
        return Ok(());
    }
    Err(MachineError::Engine("relaxed SIMD needs a processor with FMA; rebuild the program without it".into()))
}

impl Program {
    /// Loads a program without a cache and without files.
    ///
    /// # Errors
    /// [`CompileError`] if the code is for another engine or is not a WASI command.
    ///
    /// # Safety
    /// `code` must be the unmodified output of [`Sandbox::export`].
    pub unsafe fn from_code(engine: &Wasmtime, id: B256, code: &[u8]) -> Result<Self, CompileError> {
        // SAFETY: the caller guarantees the contents.
        Ok(Self { id, compiled: Some(unsafe { engine.load_bytes(code) }?), files: Arc::default(), image: None })
    }

    /// Creates an instance before its unit is known. The calling thread needs the stack that [`Instance::run`] needs.
    ///
    /// # Errors
    /// [`MachineError`] if this machine fails or the program is too large to run.
    pub fn prepare(&self) -> Result<Instance, MachineError> {
        let too_large = || MachineError::Engine("the program's initial memory or table exceeds the limit".into());
        self.compiled.as_ref().ok_or_else(too_large)?.prepare(&self.files)
    }

    /// The program id.
    #[must_use]
    pub fn id(&self) -> B256 {
        self.id
    }

    /// The size of the model's largest context, which a unit needs in addition to the guest's memory.
    #[must_use]
    pub fn context_bytes(&self) -> usize {
        let plan = self.files.weights.as_ref().map(|weights| weights.model.plan());
        plan.map_or(0, |plan| plan.context_max * plan.cache_bytes_per_token())
    }

    /// The same program, whose model reuses the beginnings of earlier texts.
    #[must_use]
    pub fn with_prompts(&self, prompts: Prompts) -> Self {
        let mut files = Files::clone(&self.files);
        if let Some(weights) = &mut files.weights {
            weights.prompts = Some(prompts);
        }
        self.with_files(files)
    }

    /// The same program, for one unit whose log also goes to `tail`. This does not change the outcome.
    #[must_use]
    pub fn with_tail(&self, tail: Arc<LogTail>) -> Self {
        let mut files = Files::clone(&self.files);
        files.tail = Some(tail);
        self.with_files(files)
    }

    fn with_files(&self, files: Files) -> Self {
        Self { id: self.id, compiled: self.compiled.clone(), files: Arc::new(files), image: self.image.clone() }
    }

    /// Runs the program on `input` with at most `fuel_limit` fuel.
    ///
    /// # Errors
    /// [`MachineError`] if this machine fails, which implies nothing about the unit.
    pub fn run(&self, input: Arc<[u8]>, fuel_limit: u64) -> Result<Outcome, MachineError> {
        self.run_unit(&Unit { program_id: self.id, input, fuel_limit, seed: None }, None)
    }

    /// Runs a unit of this program. If it has a folder, its id or its seed must depend on that folder.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    pub fn run_unit(&self, unit: &Unit, folder: Option<Folder>) -> Result<Outcome, MachineError> {
        self.start(unit, None, folder)
    }

    /// Runs a unit and passes its output to `listener` as it is written. Listening does not change the outcome.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    pub fn run_streaming(&self, unit: &Unit, listener: Option<Listener>) -> Result<Outcome, MachineError> {
        self.start(unit, listener, None)
    }

    /// Runs the program with a folder. The output of a success holds stdout and the changed files.
    ///
    /// # Errors
    /// As [`run`](Self::run), and [`MachineError::Chunk`] if the unit needs a chunk that is missing or damaged.
    pub fn run_in_folder(&self, input: Arc<[u8]>, fuel_limit: u64, folder: Folder) -> Result<Outcome, MachineError> {
        let unit = Unit { program_id: folder_program(&self.id, &folder.id()), input, fuel_limit, seed: None };
        self.start(&unit, None, Some(folder))
    }

    /// Runs an application's start-up, the first script, in a [folder](Folder::of_app). If the script returns, the
    /// result includes its image: a program whose units run the second script from there.
    ///
    /// # Errors
    /// As [`run_in_folder`](Self::run_in_folder), also if the module does not export `turn` and `host_alloc`.
    pub fn start_up(
        &self,
        unit: &Unit,
        folder: Folder,
        scripts: [String; 2],
    ) -> Result<(Outcome, Option<Self>), MachineError> {
        let compiled = self.compiled.as_ref().ok_or_else(|| MachineError::Engine("the runtime is too large".into()))?;
        let kept = Arc::<OnceLock<Kept>>::default();
        let (outcome, image) = compiled.start_up(unit, folder.keeping(Some(kept.clone())), scripts)?;
        let image = image.map(|(compiled, bytes)| {
            let bytes = bytes + kept.get().map_or(0, Kept::bytes);
            Self { id: self.id, compiled: Some(compiled), files: Arc::default(), image: Some((kept, bytes)) }
        });
        Ok((outcome, image))
    }

    /// Whether the [optimiser](crate::optimise) had a profile for it.
    #[must_use]
    pub fn is_optimised(&self) -> bool {
        self.compiled.as_ref().is_some_and(|compiled| compiled.is_optimised())
    }

    /// Restores the pages of the last unit and prepares the next instance. Call it after sending the answer.
    ///
    /// From the first call on, a unit returns before that work. If the caller omits a call, the next unit does it.
    pub fn clean_up(&self) {
        if let Some(compiled) = &self.compiled {
            compiled.clean_up(&self.files);
        }
    }

    /// The memory that an image occupies, or 0 for another program.
    #[must_use]
    pub fn image_bytes(&self) -> usize {
        self.image.as_ref().map_or(0, |(_, bytes)| *bytes)
    }

    fn start(&self, unit: &Unit, listener: Option<Listener>, folder: Option<Folder>) -> Result<Outcome, MachineError> {
        // A thread that starts for this unit inherits the caller's mode.
        float_mode::check().map_err(MachineError::FloatMode)?;
        let folder = folder.map(|folder| folder.keeping(self.image.as_ref().map(|(kept, _)| kept.clone())));
        match &self.compiled {
            Some(compiled) => compiled.run(unit, &self.files, listener, folder),
            None => Ok(Outcome { status: Status::TooLarge, output: Vec::new(), log: Vec::new(), fuel: 0 }),
        }
    }
}
