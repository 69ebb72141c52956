//! Instruments a module for deterministic, metered execution (protocol 2, "Determinism profile" and "Fuel").
//!
//! The module exports [`COUNTER_EXPORT`], a mutable `i64` that holds the remaining fuel ([`fuel_of`]) and the stack
//! units in use ([`stack_of`]). Its fuel starts at minus the cost of the initial memory. The host must:
//!
//! 1. Add the unit's fuel limit to the counter, and run nothing if the sum is negative.
//! 2. Call [`START_EXPORT`] first, if it exists. It is the original start function, metered like any other.
//! 3. On each host call, deduct the price with [`set_fuel`] before acting. The fuel is exact and non-negative on entry.
//!    If it becomes negative, write the counter back and trap.
//! 4. Read the counter at the end. Negative fuel means status 2, however the program ended. After a trap, more than
//!    [`STACK_MAX`](crate::STACK_MAX) stack units mean status 4.

mod counter;
mod definitions;
mod emit;
mod flow;
mod function;
mod module;
mod nan;
mod plan;
mod webs;
mod wrappers;

pub(crate) use counter::BEYOND;
pub use counter::{fuel_of, set_fuel, stack_of, with_fuel};

use crate::info::ModuleInfo;
use crate::profile::ProfileError;

/// Version of the injected code and the fuel table. It is part of the chain's rules and of every cache key.
pub const INSTRUMENTER_VERSION: u32 = 6;
/// Export names with this prefix are reserved for the instrumenter.
pub const RESERVED_PREFIX: &str = "__noria_";
/// Exported mutable `i64` global: fuel left and stack units in use.
pub const COUNTER_EXPORT: &str = "__noria_counter";
/// Export name of the original module's start function, which has no parameters or results.
pub const START_EXPORT: &str = "__noria_start";

/// The mechanism that makes NaN bit patterns independent of the processor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NanRule {
    /// The engine canonicalises the result of every float instruction; nothing is injected.
    #[default]
    Engine,
    /// Injected code canonicalises NaNs, producing the same bits as [`NanRule::Engine`].
    Injected,
}

/// Where the counter is kept while a function runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Counter {
    /// In a local that is passed to and returned from callees, and copied to the global wherever it can be observed.
    #[default]
    Local,
    /// Always in the exported global. Slower but counts the same fuel; a reference for tests and benchmarks.
    Global,
    /// No counter. Only for measuring the cost of metering.
    Off,
}

/// Instrumentation options. The default follows the chain's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// How fuel is counted.
    pub fuel: Counter,
    /// Whether to enforce the stack rule, which needs the counter. Disable it only to measure its cost.
    pub stack: bool,
    /// How NaNs are canonicalised.
    pub nan: NanRule,
}

impl Default for Options {
    fn default() -> Self {
        Self { fuel: Counter::Local, stack: true, nan: NanRule::Engine }
    }
}

/// A module ready for an engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instrumented {
    /// The rewritten module.
    pub bytes: Vec<u8>,
    /// Metadata of the original module.
    pub info: ModuleInfo,
}

/// Validates a module and instruments it according to the chain's rules.
pub fn instrument(module: &[u8]) -> Result<Instrumented, ProfileError> {
    instrument_with(module, Options::default())
}

/// Like [`instrument`], with explicit options: for benchmarks, and for engines that use the injected NaN rule.
pub fn instrument_with(module: &[u8], options: Options) -> Result<Instrumented, ProfileError> {
    module::rewrite(module, options)
}
