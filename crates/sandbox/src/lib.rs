//! A metered WebAssembly sandbox that gives the same result on every machine (protocol 2).
//!
//! [`instrument`](instrument::instrument) validates a module against the determinism profile. It injects fuel metering,
//! the stack rule and, unless the engine provides it, NaN canonicalisation.
//!
//! [`Sandbox`] compiles the result once per machine and runs its units. [`engine`] contains the engines, [`wasi`] is
//! the program's only interface to the host, and [`cache`] shares compiled code between processes. [`optimise`] speeds
//! up the pinned runtimes.

pub mod attachments;
pub mod cache;
pub mod engine;
mod float_mode;
pub mod gemm;
pub mod info;
pub mod instrument;
mod operators;
pub mod optimise;
pub mod prices;
pub mod profile;
pub mod program;
pub mod progress;
pub mod prompts;
mod scan;
pub mod snapshot;
pub mod unit;
pub mod wasi;
pub mod weights;

pub use engine::{CompileError, EngineKind, MachineError};
pub use info::{Export, ExternKind, Import, MemoryLimits, ModuleInfo, TableLimits};
pub use instrument::{
    COUNTER_EXPORT, Counter, INSTRUMENTER_VERSION, Instrumented, NanRule, Options, RESERVED_PREFIX, START_EXPORT,
    fuel_of, instrument, instrument_with, set_fuel, stack_of, with_fuel,
};
pub use profile::{
    CODE_MAX, EXPORTS_MAX, FUEL_MAX, FUNCTION_MAX, FUNCTIONS_MAX, IMPORTS_MAX, MEMORY_MAX_PAGES, MODULE_MAX,
    NESTING_MAX, OPERANDS_MAX, ProfileError, STACK_MAX, TABLE_MAX, TABLES_MAX, validate,
};
pub use program::{LoadError, Program, Sandbox, SandboxError};
pub use progress::{Progress, Stage};
pub use unit::{Outcome, Status, Unit, blob_id, program_id, unit_id};
