//! Engines compile an instrumented module and run its units.
//!
//! All engines produce the same status, output and fuel. They differ in speed and in the features they support:
//!
//! | engine | implementation | use |
//! |---|---|---|
//! | [`EngineKind::Wasmtime`] | machine code for this processor | production |
//! | [`EngineKind::Baseline`] | machine code for any processor of this architecture | checking that processor features do not affect results |
//! | [`EngineKind::Sgx`] | baseline code that needs no signals, guard pages or copy-on-write | enclaves |
//! | [`EngineKind::Pulley`] | wasmtime's portable interpreter, with the same compiler front end | cross-checking any module |
//! | [`EngineKind::Wasmi`] | an independent interpreter | cross-checking modules without exceptions; tests only, because it has crashed on random modules |
//!
//! Only fuel bounds a unit. There is no timeout, because deadline checks would slow down every loop. To limit
//! wall-clock time, run units in a worker process and kill it. An enclave cannot do that, so its engine alone has
//! such checks: see [`Interrupt`].

mod image;
mod model_step;
mod reserved;
mod stack;
pub(crate) mod state;
mod streaming;
#[cfg_attr(all(target_os = "linux", not(feature = "portable")), path = "linux/mod.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), path = "portable.rs")]
pub(crate) mod system;
mod wasmi;
mod wasmtime;

use std::fmt;
use std::fs::File;
use std::str::FromStr;
use std::sync::Arc;

use noria_crypto::B256;

use crate::gemm::Kernel;
use crate::info::ModuleInfo;
use crate::instrument::Options;
use crate::progress::Progress;
use crate::unit::{Outcome, Unit};
use crate::wasi::{Files, Folder};

pub(crate) use self::state::define_imports;
pub use self::streaming::Listener;
pub use self::wasmi::Wasmi;
pub(crate) use self::wasmtime::snapshot_settings;
pub use self::wasmtime::{Instance, Interrupt, THREAD_STACK, Wasmtime};

/// The available engines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EngineKind {
    /// wasmtime with Cranelift, for this processor.
    Wasmtime,
    /// wasmtime with Cranelift, without optional processor features.
    Baseline,
    /// Like `Baseline`, with explicit bounds checks, reserved memory and interruption.
    Sgx,
    /// wasmtime's Pulley interpreter.
    Pulley,
    /// The wasmi interpreter.
    Wasmi,
}

impl EngineKind {
    /// All engines, fastest first.
    pub const ALL: [Self; 5] = [Self::Wasmtime, Self::Baseline, Self::Sgx, Self::Pulley, Self::Wasmi];

    /// The engine's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Wasmtime => "wasmtime",
            Self::Baseline => "baseline",
            Self::Sgx => "sgx",
            Self::Pulley => "pulley",
            Self::Wasmi => "wasmi",
        }
    }

    /// Whether the engine runs native code rather than an interpreter.
    #[must_use]
    pub fn runs_machine_code(self) -> bool {
        matches!(self, Self::Wasmtime | Self::Baseline | Self::Sgx)
    }

    /// The engines for cross-checking use the plain loop, so that they also check the vector code.
    fn kernel(self) -> Kernel {
        if matches!(self, Self::Wasmtime | Self::Sgx) { Kernel::Vector } else { Kernel::Plain }
    }

    /// Creates the engine.
    ///
    /// # Errors
    /// [`MachineError`] if the operating system cannot provide the resources it needs.
    pub fn start(self) -> Result<Arc<dyn Engine>, MachineError> {
        Ok(match self {
            Self::Wasmtime | Self::Baseline | Self::Sgx | Self::Pulley => Arc::new(Wasmtime::new(self)?),
            Self::Wasmi => Arc::new(Wasmi::new()?),
        })
    }
}

impl fmt::Display for EngineKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// An unrecognised engine name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown engine {0:?}; choose wasmtime, baseline, sgx, pulley or wasmi")]
pub struct UnknownEngine(pub String);

impl FromStr for EngineKind {
    type Err = UnknownEngine;

    fn from_str(name: &str) -> Result<Self, UnknownEngine> {
        Self::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| UnknownEngine(name.to_owned()))
    }
}

/// A WebAssembly engine. Compiling and loading are separate steps so that compiled code can be cached on disk.
pub trait Engine: Send + Sync {
    /// The instrumentation that this engine needs.
    fn options(&self) -> Options;

    /// Identifies the compiler's inputs other than the module: version, settings and processor features.
    fn fingerprint(&self) -> String;

    /// Checks that the engine supports every feature that the module uses.
    ///
    /// # Errors
    /// [`CompileError::Unsupported`] names the missing feature.
    fn supports(&self, info: &ModuleInfo) -> Result<(), CompileError>;

    /// Compiles an instrumented module.
    ///
    /// # Errors
    /// [`CompileError`] if compilation fails.
    fn compile(&self, module: &[u8], info: &ModuleInfo, progress: &Arc<Progress>) -> Result<Vec<u8>, CompileError>;

    /// Loads the output of [`compile`](Engine::compile).
    ///
    /// # Errors
    /// [`CompileError`] if the module's imports or exports are not those of a WASI command.
    ///
    /// # Safety
    /// The first `length` bytes of `code` must be the unmodified output of `compile` on an engine with the same
    /// [`fingerprint`](Engine::fingerprint). The file must not change while the program is in use.
    unsafe fn load(&self, code: File, length: u64) -> Result<Arc<dyn Compiled>, CompileError>;
}

/// The outcome of a start-up, and its image with the size in bytes.
pub type Started = (Outcome, Option<(Arc<dyn Compiled>, usize)>);

/// A program that is ready to run.
pub trait Compiled: Send + Sync {
    /// Runs a unit of this program in a fresh instance.
    ///
    /// # Errors
    /// [`MachineError`] if this machine fails. A retry or another machine may succeed.
    fn run(
        &self,
        unit: &Unit,
        files: &Arc<Files>,
        listener: Option<Listener>,
        folder: Option<Folder>,
    ) -> Result<Outcome, MachineError>;

    /// See [`Program::clean_up`](crate::Program::clean_up).
    fn clean_up(&self, _files: &Arc<Files>) {}

    /// Whether it has the [optimiser's](crate::optimise) fast versions.
    fn is_optimised(&self) -> bool {
        false
    }

    /// Creates an instance before its unit is known.
    ///
    /// # Errors
    /// [`MachineError`] if this machine fails or the engine is not one of wasmtime's.
    fn prepare(&self, _files: &Arc<Files>) -> Result<Instance, MachineError> {
        Err(MachineError::Engine("only wasmtime can prepare an instance".into()))
    }

    /// Runs the first script. If it returns, the result includes a program whose units run the second from there.
    ///
    /// # Errors
    /// [`MachineError`] if this machine fails or the engine cannot map memory.
    fn start_up(&self, _unit: &Unit, _folder: Folder, _scripts: [String; 2]) -> Result<Started, MachineError> {
        Err(MachineError::Engine("only wasmtime can keep an image".into()))
    }
}

/// The reason an engine cannot run a program.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// The module uses a feature that this engine does not support.
    #[error("the engine {engine} does not support {what}; run it with wasmtime or pulley")]
    Unsupported {
        /// The engine.
        engine: EngineKind,
        /// The unsupported feature.
        what: String,
    },
    /// The module is not a WASI command.
    #[error(
        "not a command: {0}; export `_start` without parameters or results, and `memory` if the program calls the host"
    )]
    NotACommand(String),
    /// Compilation failed.
    #[error("the engine {engine} cannot compile the module: {reason}")]
    Failed {
        /// The engine.
        engine: EngineKind,
        /// The compiler's message.
        reason: String,
    },
}

/// A failure of this machine. It is never the result of a unit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    /// The operating system refused memory or a thread.
    #[error("no memory for the unit: {0}; free memory or run fewer units at once, then retry")]
    NoMemory(String),
    /// The native stack overflowed before the program reached the protocol's stack limit.
    #[error("the native stack overflowed before the protocol's stack limit; this is a bug in the engine")]
    Stack,
    /// A blob of the program is missing or damaged on this machine.
    #[error("{0}")]
    Blob(String),
    /// A chunk of the unit's folder is missing or damaged on this machine.
    #[error("the chunk {0:x} of the unit's folder is missing or damaged; send the folder again")]
    Chunk(B256),
    /// An [`Interrupt`] or a [`Listener`] stopped the unit.
    #[error("the unit was interrupted")]
    Interrupted,
    /// These bits of the floating-point control register are not the default.
    #[error(
        "a library changed the floating-point mode (bits {0:#x}), so results would be wrong; \
         remove libraries built with -ffast-math from this process and from LD_PRELOAD"
    )]
    FloatMode(u64),
    /// The engine failed in a way that no unit can cause.
    #[error("the engine failed: {0}")]
    Engine(String),
}
