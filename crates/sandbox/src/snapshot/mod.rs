//! Pre-initialisation: runs a module and saves its state as a new module that resumes from there.
//!
//! A Python interpreter takes a second to start, but a unit should start in milliseconds, so the chain pins a snapshot
//! of the started interpreter. [`take`] builds a WASI command from a *reactor*, a module with these exports:
//!
//! | export | type | meaning |
//! |---|---|---|
//! | `memory` | | the reactor's state |
//! | `_initialize` | `() -> ()` | called once, first |
//! | `host_alloc` | `(length) -> pointer` | allocates memory for a script; never freed |
//! | `turn` | `(pointer, length) -> status` | runs a script; status 0 is success |
//!
//! The snapshot has the memory and globals from after the last turn. Its `_start` export runs one more script and exits
//! with that script's status. The reactor sees the same host as a unit, so every machine produces the same bytes.
//!
//! A recipe can first [cut](Recipe::cut) unneeded functions, which speeds up the compilation of a large module. With a
//! [`record`] of the functions that the turns call, [`take`] compiles only those.

mod cut;
mod patch;
mod run;
mod write;

use std::ops::Range;
use std::sync::Arc;

use wasm_encoder::reencode;

use crate::engine::MachineError;
use crate::float_mode;
use crate::wasi::Files;

use cut::Purpose;
pub use patch::{Constant, Hosted};

/// Instructions for taking a snapshot.
pub struct Recipe<'a> {
    /// Functions to remove, by index in the original module. Remaining code must not call or reference them. A trapping
    /// stub replaces them in tables.
    pub cut: &'a [Range<u32>],
    /// The function that calls all constructors. Its calls to removed functions are dropped.
    pub constructors: Option<u32>,
    /// Pairs of a function index and the extra bytes of in-memory stack that it reserves. Without them, C code that
    /// measures recursion depth on that stack misses functions that use only locals.
    pub padded: &'a [(u32, u32)],
    /// Replacements of constants in the code.
    pub constants: &'a [Constant],
    /// Matrix kernels that call the host.
    pub hosted: &'a [Hosted],
    /// Memory patches applied before the reactor starts.
    pub data: &'a [Data],
    /// Memory patches applied after the last turn, for settings that the reactor does not expose.
    pub words: &'a [Word],
    /// Files that the reactor can read. It must close them all before the snapshot is taken.
    pub files: Arc<Files>,
    /// The scripts to run, in order.
    pub turns: &'a [&'a str],
    /// The script that `_start` runs.
    pub entry: &'a str,
    /// The result of [`record`] for this recipe. It does not affect the snapshot, but a turn traps if it calls a
    /// function that the record lacks.
    pub called: Option<&'a [u8]>,
}

impl Recipe<'_> {
    fn cuts(&self, function: u32) -> bool {
        self.cut.iter().any(|range| range.contains(&function))
    }
}

/// A patch to one 32-bit word of a reactor's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Word {
    /// Byte address of the word.
    pub address: u32,
    /// The expected value. A mismatch means that the recipe is for another module.
    pub from: u32,
    /// The new value.
    pub to: u32,
}

/// A patch to a reactor's initial memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Data {
    /// Address of the first byte.
    pub address: u32,
    /// The expected bytes. A mismatch means that the recipe is for another module.
    pub from: Vec<u8>,
    /// As many new bytes.
    pub to: Vec<u8>,
}

/// An error while taking a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The module cannot be read.
    #[error("invalid module: {0}")]
    Invalid(String),
    /// The module is not a suitable reactor, or has state that a snapshot cannot capture.
    #[error("cannot snapshot this module: {0}")]
    Unfit(String),
    /// A remaining function needs a removed one.
    #[error("function {user} needs function {needed}, which the recipe cuts; cut both or neither")]
    Needed {
        /// Index of the remaining function in the original module.
        user: u32,
        /// Index of the removed function.
        needed: u32,
    },
    /// A turn failed.
    #[error("turn {turn} failed: {reason}\n{log}")]
    Turn {
        /// Zero-based index of the turn. Equals the number of turns if a step after the last one failed.
        turn: usize,
        /// The cause of the failure.
        reason: String,
        /// The reactor's stdout and stderr.
        log: String,
    },
    /// This machine failed.
    #[error(transparent)]
    Machine(#[from] MachineError),
}

impl From<wasmparser::BinaryReaderError> for SnapshotError {
    fn from(error: wasmparser::BinaryReaderError) -> Self {
        Self::Invalid(error.to_string())
    }
}

impl From<reencode::Error<SnapshotError>> for SnapshotError {
    fn from(error: reencode::Error<SnapshotError>) -> Self {
        match error {
            reencode::Error::UserError(error) => error,
            other => Self::Invalid(other.to_string()),
        }
    }
}

/// Runs the reactor according to the recipe and returns the snapshot module.
///
/// # Errors
/// [`SnapshotError`] if the module is not a suitable reactor, the recipe does not match it, or a turn fails.
pub fn take(module: &[u8], recipe: &Recipe<'_>) -> Result<Vec<u8>, SnapshotError> {
    float_mode::check().map_err(MachineError::FloatMode)?;
    let reactor = cut::cut(module, recipe, Purpose::Snapshot)?;
    let part = recipe.called.map(|called| cut::cut(module, recipe, Purpose::Run(called))).transpose()?;
    let state = run::run(part.as_ref().unwrap_or(&reactor), recipe)?;
    write::write(&reactor, &state)
}

/// Runs the reactor according to the recipe. Returns a byte for each function up to the last one called, by index in
/// the original module: 1 if the function has a body and was called, and otherwise 0.
///
/// # Errors
/// As [`take`].
pub fn record(module: &[u8], recipe: &Recipe<'_>) -> Result<Vec<u8>, SnapshotError> {
    float_mode::check().map_err(MachineError::FloatMode)?;
    let mut called = run::run(&cut::cut(module, recipe, Purpose::Record)?, recipe)?.called;
    called.truncate(called.iter().rposition(|mark| *mark != 0).map_or(0, |last| last + 1));
    Ok(called)
}

/// The export name of the second memory, in which functions record their calls.
const CALLED_EXPORT: &str = "noria-called";
const PAGE: usize = 65_536;

/// The export name of a mutable global.
fn global_export(index: u32) -> String {
    format!("noria-snapshot:{index}")
}
