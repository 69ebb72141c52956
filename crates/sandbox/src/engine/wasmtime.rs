//! The wasmtime engines: native code and Pulley.

use std::any::Any;
use std::fs::File;
use std::hash::{Hash, Hasher};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cranelift_codegen::timing::{Pass, Profiler, set_thread_profiler};
use wasmtime::{
    Caller, Config, Engine as Compiler, Error, Extern, GcHeapOutOfMemory, Global, InstancePre, Linker, Memory, Module,
    OptLevel, ResourceLimiter, Store, Strategy, Trap, TypedFunc, UpdateDeadline, Val,
};

use super::image::{Entry, Image};
use super::reserved::Reservations;
use super::stack::with_guest_stack;
use super::state::{End, MEMORY_MAX, Run, define_imports};
use super::system::Recycler;
use super::{CompileError, Compiled, Engine, EngineKind, Listener, MachineError, Started};
use crate::float_mode;
use crate::info::ModuleInfo;
use crate::instrument::{COUNTER_EXPORT, NanRule, Options, START_EXPORT};
use crate::optimise::{self, FAST, GUARD_EXPORT};
use crate::progress::Progress;
use crate::unit::{Outcome, Status, Unit};
use crate::wasi::functions::host_functions;
use crate::wasi::{Files, Folder, Function, HOST_PARAMETERS_MAX};

/// Bytes of stack for guest code. A program must always reach the protocol's stack limit first: 65,535 units of eight
/// values each, at most 16 bytes per value, plus the compiler's frame overhead.
const GUEST_STACK: usize = 256 << 20;
/// Additional bytes of stack for host functions.
const HOST_STACK: usize = 1 << 20;
/// Stack size of a thread that runs guest code.
pub const THREAD_STACK: usize = GUEST_STACK + HOST_STACK;
/// Stack size of a compiler thread: enough for the deepest nesting that the profile allows.
const COMPILER_STACK: usize = 64 << 20;

/// wasmtime with one set of settings.
pub struct Wasmtime {
    kind: EngineKind,
    compiler: Compiler,
}

impl Wasmtime {
    /// Creates an engine of the given kind.
    ///
    /// # Errors
    /// [`MachineError::Engine`] if wasmtime does not support this processor or operating system.
    pub fn new(kind: EngineKind) -> Result<Self, MachineError> {
        let settings = settings(kind).map_err(engine_failed)?;
        Ok(Self { kind, compiler: Compiler::new(&settings).map_err(engine_failed)? })
    }

    /// Like [`Engine::load`], from memory.
    ///
    /// # Safety
    /// `code` must be the unmodified output of [`Engine::compile`].
    pub(crate) unsafe fn load_bytes(&self, code: &[u8]) -> Result<Arc<dyn Compiled>, CompileError> {
        // SAFETY: the caller guarantees the contents; wasmtime checks their version and settings.
        let module = unsafe { Module::deserialize(&self.compiler, code) }.map_err(|error| self.failed(&error))?;
        self.link_command(&module)
    }

    fn link_command(&self, module: &Module) -> Result<Arc<dyn Compiled>, CompileError> {
        let mut linker = Linker::new(&self.compiler);
        link(&mut linker).map_err(|error| self.failed(&error))?;
        let instance =
            linker.instantiate_pre(module).map_err(|error| CompileError::NotACommand(format!("{error:#}")))?;
        let start = module.get_export("_start").and_then(|export| export.func().cloned());
        if start.is_none_or(|start| start.params().len() + start.results().len() > 0) {
            return Err(CompileError::NotACommand("`_start` is missing or has the wrong type".into()));
        }
        // The other engines always use new pages, so that they also cross-check the recycling.
        let recycler = (self.kind == EngineKind::Wasmtime).then(Recycler::new).flatten();
        Ok(Arc::new(Program { kind: self.kind, instance, recycler, image: None, entry: Entry::Command }))
    }

    fn failed(&self, error: &Error) -> CompileError {
        CompileError::Failed { engine: self.kind, reason: format!("{error:#}") }
    }
}

fn engine_failed(error: Error) -> MachineError {
    MachineError::Engine(format!("{error:#}"))
}

/// Fixes every setting that could affect results. None is configurable.
fn settings(kind: EngineKind) -> Result<Config, Error> {
    let mut config = Config::new();
    match kind {
        EngineKind::Pulley => config.target(if cfg!(target_endian = "big") { "pulley64be" } else { "pulley64" })?,
        // An explicit target disables optional processor features.
        EngineKind::Baseline | EngineKind::Sgx => config.target(&baseline())?,
        EngineKind::Wasmtime | EngineKind::Wasmi => &mut config,
    };
    config
        .strategy(Strategy::Cranelift)
        .cranelift_opt_level(OptLevel::Speed)
        .cranelift_nan_canonicalization(nan_rule(kind) == NanRule::Engine)
        .wasm_relaxed_simd(true)
        .relaxed_simd_deterministic(true)
        .wasm_exceptions(true)
        // Only the optimiser writes these: the profile rejects tail calls, and instrumentation drops custom sections.
        .wasm_tail_call(kind == EngineKind::Wasmtime)
        .wasm_branch_hinting(kind == EngineKind::Wasmtime)
        // Disable the other features that the profile rejects.
        .wasm_function_references(false)
        .wasm_gc(false)
        .wasm_multi_memory(false)
        .wasm_memory64(false)
        .wasm_custom_page_sizes(false)
        .wasm_wide_arithmetic(false)
        .concurrency_support(false)
        .max_wasm_stack(GUEST_STACK)
        .async_stack_size(THREAD_STACK)
        .memory_init_cow(true)
        // Mach ports, the default on macOS, do not survive a fork.
        .macos_use_mach_ports(false)
        // Guest backtraces are never shown, and their tables would enlarge the compiled code.
        .wasm_backtrace_max_frames(None)
        .generate_address_map(false)
        .native_unwind_info(false);
    if kind == EngineKind::Sgx {
        // The host controls an enclave's signals and page tables, so the code must check every access itself. Without
        // signals, wasmtime also omits its Spectre guards, which rely on a fault at address 0.
        config
            .signals_based_traps(false)
            .memory_init_cow(false)
            .memory_guard_size(0)
            .memory_reservation(MEMORY_MAX as u64)
            .memory_may_move(false)
            .gc_heap_guard_size(0)
            .gc_heap_reservation(0)
            .gc_heap_reservation_for_growth(0)
            .gc_heap_may_move(true)
            .with_host_memory(Arc::new(Reservations::default()))
            .epoch_interruption(true);
    }
    Ok(config)
}

/// Settings for a module that runs only once: the same results with faster compilation.
pub(crate) fn snapshot_settings() -> Result<Config, Error> {
    let mut config = settings(EngineKind::Wasmtime)?;
    // The module is not instrumented, so the compiler must canonicalise NaNs.
    config.cranelift_opt_level(OptLevel::None).cranelift_nan_canonicalization(true);
    Ok(config)
}

/// Native code uses the injected NaN rule, which is much cheaper than the compiler's. Pulley uses the compiler's, so
/// that tests compare the two.
fn nan_rule(kind: EngineKind) -> NanRule {
    if kind == EngineKind::Pulley { NanRule::Engine } else { NanRule::Injected }
}

fn baseline() -> String {
    let vendor_and_system = if cfg!(target_os = "macos") { "apple-darwin" } else { "unknown-linux-gnu" };
    format!("{}-{vendor_and_system}", std::env::consts::ARCH)
}

impl Engine for Wasmtime {
    fn options(&self) -> Options {
        Options { nan: nan_rule(self.kind), ..Options::default() }
    }

    fn fingerprint(&self) -> String {
        let mut hasher = Fingerprint(blake3::Hasher::new());
        self.compiler.precompile_compatibility_hash().hash(&mut hasher);
        if self.kind == EngineKind::Wasmtime {
            hasher.write(optimise::fingerprint().as_bytes());
        }
        format!("{} {}", self.kind, hasher.0.finalize().to_hex())
    }

    fn supports(&self, _info: &ModuleInfo) -> Result<(), CompileError> {
        Ok(())
    }

    fn compile(&self, module: &[u8], info: &ModuleInfo, progress: &Arc<Progress>) -> Result<Vec<u8>, CompileError> {
        progress.expect(u64::from(info.functions));
        // Use a dedicated pool, so that its threads can report progress for this compilation.
        let counted = progress.clone();
        rayon::ThreadPoolBuilder::new()
            .stack_size(COMPILER_STACK)
            .start_handler(move |_| {
                set_thread_profiler(Box::new(CountFunctions(counted.clone())));
            })
            .build()
            .map_err(|error| CompileError::Failed { engine: self.kind, reason: error.to_string() })?
            .install(|| self.compiler.precompile_module(module))
            .map_err(|error| self.failed(&error))
    }

    unsafe fn load(&self, code: File, _length: u64) -> Result<Arc<dyn Compiled>, CompileError> {
        // SAFETY: the caller guarantees the file's contents; wasmtime checks its version and settings.
        let module =
            unsafe { Module::deserialize_open_file(&self.compiler, code) }.map_err(|error| self.failed(&error))?;
        self.link_command(&module)
    }
}

/// Feeds wasmtime's compatibility hash into BLAKE3, so that every process gets the same value.
struct Fingerprint(blake3::Hasher);

impl Hasher for Fingerprint {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        0
    }
}

/// Counts compiled functions through Cranelift's profiler, which reports one `compile` pass per function.
struct CountFunctions(Arc<Progress>);

impl Profiler for CountFunctions {
    fn start_pass(&self, pass: Pass) -> Box<dyn Any> {
        if pass == Pass::compile {
            self.0.compiled_one();
        }
        Box::new(())
    }
}

/// Host data of a wasmtime store.
struct State {
    run: Run,
    counter: Option<Global>,
    memory: Option<Memory>,
    /// Whether the latest request for memory was within the limits, so that the machine must satisfy it.
    memory_is_due: bool,
}

impl ResourceLimiter for State {
    fn memory_growing(&mut self, _current: usize, desired: usize, maximum: Option<usize>) -> Result<bool, Error> {
        let allowed = Run::memory_fits(desired);
        self.memory_is_due = allowed && maximum.is_none_or(|maximum| desired <= maximum);
        Ok(allowed)
    }

    fn memory_grow_failed(&mut self, error: Error) -> Result<(), Error> {
        // wasmtime also calls this for requests beyond the limit, which are not machine failures.
        if self.memory_is_due {
            self.run.fail(MachineError::NoMemory(format!("{error:#}")));
            return Err(error);
        }
        Ok(())
    }

    fn table_growing(&mut self, _current: usize, desired: usize, _maximum: Option<usize>) -> Result<bool, Error> {
        Ok(Run::table_fits(desired))
    }
}

/// Unwinds guest code when the host stops the program.
#[derive(Debug, thiserror::Error)]
#[error("the host stopped the program")]
pub(super) struct Stopped;

/// The engine-specific part of a host call.
fn call(
    mut caller: Caller<'_, State>,
    function: Function,
    arguments: &[u64; HOST_PARAMETERS_MAX],
) -> Result<i32, Error> {
    let counter = caller.data().counter.ok_or(Stopped)?;
    let before = counter.get(&mut caller).i64().unwrap_or(-1);
    let (after, errno) = match caller.data().memory {
        Some(memory) => {
            let (bytes, state) = memory.data_and_store_mut(&mut caller);
            state.run.call(function, arguments, bytes, before)
        }
        None => caller.data_mut().run.call(function, arguments, &mut [], before),
    };
    counter.set(&mut caller, Val::I64(after))?;
    Ok(errno.ok_or(Stopped)?)
}

/// Defines every host function.
fn link(linker: &mut Linker<State>) -> Result<(), Error> {
    host_functions!(define_imports linker);
    Ok(())
}

/// A loaded module with resolved imports. Instantiating it takes one memory mapping.
struct Program {
    kind: EngineKind,
    instance: InstancePre<State>,
    recycler: Option<Recycler>,
    image: Option<Image>,
    entry: Entry,
}

impl Compiled for Program {
    fn run(
        &self,
        unit: &Unit,
        files: &Arc<Files>,
        listener: Option<Listener>,
        folder: Option<Folder>,
    ) -> Result<Outcome, MachineError> {
        // A listener could not take back what a discarded run has told it.
        let is_fast = listener.is_none() && self.is_optimised();
        let copy = folder.as_ref().filter(|_| is_fast).map(Folder::duplicate);
        with_guest_stack(|| {
            let mut is_inexact = false;
            let run = |instance: &mut Instance| {
                (instance.files, instance.is_fast) = (files.clone(), is_fast);
                let outcome = instance.run_with(unit, listener, folder);
                is_inexact = instance.is_inexact;
                outcome
            };
            let outcome = match &self.recycler {
                Some(recycler) => recycler.run(|| self.prepare(files), run),
                None => self.prepare(files).and_then(|mut instance| run(&mut instance)),
            };
            // Inlining enlarges frames, so a native stack overflow also needs the exact versions.
            if !is_inexact || !matches!(outcome, Ok(_) | Err(MachineError::Stack)) {
                return outcome;
            }
            self.recycler.iter().for_each(Recycler::discard);
            self.prepare(files)?.run_with(unit, None, copy)
        })
    }

    fn is_optimised(&self) -> bool {
        self.instance.module().get_export(GUARD_EXPORT).is_some()
    }

    fn clean_up(&self, files: &Arc<Files>) {
        if let Some(recycler) = &self.recycler {
            // After a failure, the next unit cleans up.
            with_guest_stack(|| {
                recycler.clean_up(|| self.prepare(files));
                Ok(())
            })
            .ok();
        }
    }

    fn start_up(&self, unit: &Unit, folder: Folder, scripts: [String; 2]) -> Result<Started, MachineError> {
        if self.kind == EngineKind::Sgx {
            return Err(MachineError::Engine("an enclave cannot keep an image".into()));
        }
        with_guest_stack(|| {
            let mut used = Instance { entry: Entry::StartUp(scripts), ..self.prepare(&Arc::default())? };
            let outcome = used.run_with(unit, None, Some(folder))?;
            if outcome.status != Status::Ok || !matches!(used.entry, Entry::Turn(_)) {
                return Ok((outcome, None));
            }
            let (image, bytes) = (Some(Image::new(used.memory())?), used.memory().len());
            let recycler = self.recycler.as_ref().and_then(|_| Recycler::new());
            let program = Self { kind: self.kind, instance: self.instance.clone(), recycler, image, entry: used.entry };
            Ok((outcome, Some((Arc::new(program) as Arc<dyn Compiled>, bytes))))
        })
    }

    fn prepare(&self, files: &Arc<Files>) -> Result<Instance, MachineError> {
        let engine = self.instance.module().engine();
        let state = State { run: Run::idle(files), counter: None, memory: None, memory_is_due: false };
        let mut store = Store::new(engine, state);
        store.limiter(|state| state);
        let interrupt = Interrupt { engine: engine.clone(), is_raised: Arc::default() };
        let is_raised = interrupt.is_raised.clone();
        // All instances of an engine share its epoch, so each checks whether the interrupt is its own.
        store.epoch_deadline_callback(move |mut store| {
            if is_raised.load(Ordering::SeqCst) {
                store.data_mut().run.fail(MachineError::Interrupted);
                return Err(Stopped.into());
            }
            Ok(UpdateDeadline::Continue(1))
        });
        let instance = self.instance.instantiate(&mut store).map_err(|error| end(Err(error), store.data_mut()));
        store.data_mut().memory = instance.as_ref().ok().and_then(|instance| instance.get_memory(&mut store, "memory"));
        if let (Some(image), Some(memory)) = (&self.image, store.data().memory) {
            image.map(memory, &mut store)?;
        }
        let (kind, entry) = (self.kind, self.entry.clone());
        match store.data_mut().run.take_failure() {
            Some(failure) => Err(failure),
            None => Ok(Instance {
                kind,
                entry,
                store,
                unused: Some(instance),
                files: files.clone(),
                interrupt,
                is_fast: false,
                is_inexact: false,
            }),
        }
    }
}

/// Stops the unit of one [`Instance`] from another thread. Only [`EngineKind::Sgx`] reacts to it.
#[derive(Clone)]
pub struct Interrupt {
    engine: Compiler,
    is_raised: Arc<AtomicBool>,
}

impl Interrupt {
    /// Makes the unit fail with [`MachineError::Interrupted`]. Repeat the call until the unit has ended: the unit can
    /// miss it while it checks the interrupt of another instance.
    pub fn raise(&self) {
        self.is_raised.store(true, Ordering::SeqCst);
        self.engine.increment_epoch();
    }
}

/// A fresh instance for one unit. Without copy-on-write, creating and dropping it take milliseconds, which the caller
/// can spend while nobody waits.
pub struct Instance {
    kind: EngineKind,
    entry: Entry,
    store: Store<State>,
    /// An out-of-bounds active segment ends the program before its first instruction.
    unused: Option<Result<wasmtime::Instance, End>>,
    files: Arc<Files>,
    interrupt: Interrupt,
    /// Whether the unit runs the optimiser's fast versions.
    is_fast: bool,
    /// Whether that run has trapped, so that its outcome must be discarded.
    is_inexact: bool,
}

impl Instance {
    /// The handle that stops this instance.
    #[must_use]
    pub fn interrupt(&self) -> Interrupt {
        self.interrupt.clone()
    }

    /// Runs a unit on the calling thread, which needs a stack of [`THREAD_STACK`] bytes.
    ///
    /// # Errors
    /// [`MachineError`] if this machine fails or the instance has already run a unit.
    pub fn run(&mut self, unit: &Unit, folder: Option<Folder>) -> Result<Outcome, MachineError> {
        self.run_with(unit, None, folder)
    }

    fn run_with(
        &mut self,
        unit: &Unit,
        listener: Option<Listener>,
        folder: Option<Folder>,
    ) -> Result<Outcome, MachineError> {
        let instance = self.unused.take().ok_or_else(|| MachineError::Engine("an instance was used twice".into()))?;
        float_mode::check().map_err(MachineError::FloatMode)?;
        let run = Run::new(unit, &self.files, self.kind, listener, folder);
        let granted = run.granted();
        let idle = mem::replace(&mut self.store.data_mut().run, run);
        let (end, left) = match instance {
            Ok(instance) => self.start(instance, granted)?,
            Err(end) => (end, granted),
        };
        mem::replace(&mut self.store.data_mut().run, idle).finish(&end, left)
    }

    /// The exported memory, which is empty if there is none.
    pub(super) fn memory(&self) -> &[u8] {
        self.store.data().memory.map(|memory| memory.data(&self.store)).unwrap_or_default()
    }

    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    pub(super) fn memory_mut(&mut self) -> &mut [u8] {
        self.store.data().memory.map(|memory| memory.data_mut(&mut self.store)).unwrap_or_default()
    }

    /// Calls the program. Returns how it ended, and the final counter.
    fn start(&mut self, instance: wasmtime::Instance, granted: i64) -> Result<(End, i64), MachineError> {
        let mut store = &mut self.store;
        let missing = || MachineError::Engine(format!("the instrumented module has no {COUNTER_EXPORT}"));
        let counter = instance.get_global(&mut store, COUNTER_EXPORT).ok_or_else(missing)?;
        let at_start = granted + counter.get(&mut store).i64().unwrap_or(0);
        if at_start < 0 {
            return Ok((End::Trapped, at_start));
        }
        counter.set(&mut store, Val::I64(at_start)).map_err(engine_failed)?;
        store.data_mut().counter = Some(counter);
        if let Some(guard) = instance.get_global(&mut store, GUARD_EXPORT).filter(|_| self.is_fast) {
            guard.set(&mut store, Val::I64(FAST)).map_err(engine_failed)?;
        }

        let (mut result, exports) = match self.entry {
            Entry::Command => (Ok(()), &[START_EXPORT, "_start"][..]),
            _ => (self.entry.turn(instance, store), &[][..]),
        };
        for name in exports {
            let Some(Extern::Func(function)) = instance.get_export(&mut store, name) else { continue };
            let function: TypedFunc<(), ()> = function.typed(&store).map_err(engine_failed)?;
            result = function.call(&mut store, ());
            if result.is_err() {
                break;
            }
        }
        let left = counter.get(&mut store).i64().unwrap_or(-1);
        // The counter is exact wherever the host stops the program, and negative fuel decides the outcome by itself.
        self.is_inexact = self.is_fast && left >= 0 && result.as_ref().is_err_and(|error| !error.is::<Stopped>());
        Ok((end(result, store.data_mut()), left))
    }
}

/// Classifies the end of a run. Errors that a program cannot cause are recorded as machine failures.
fn end(result: Result<(), Error>, state: &mut State) -> End {
    let Err(error) = result else { return End::Returned };
    match error.downcast_ref::<Trap>() {
        Some(Trap::StackOverflow) => state.run.fail(MachineError::Stack),
        Some(Trap::AllocationTooLarge | Trap::Interrupt | Trap::OutOfFuel | Trap::DisabledOpcode) => {
            state.run.fail(MachineError::Engine(error.to_string()));
        }
        Some(_) => {}
        None if error.is::<Stopped>() || error.is::<wasmtime::ThrownException>() => {}
        // Exceptions have their own heap, with the same limit as linear memory. If the operating system ran out of
        // memory instead, the limiter has already recorded the failure.
        None if error.is::<GcHeapOutOfMemory<()>>() => {}
        None if error.is::<std::io::Error>() => state.run.fail(MachineError::NoMemory(format!("{error:#}"))),
        None => state.run.fail(engine_failed(error)),
    }
    End::Trapped
}
