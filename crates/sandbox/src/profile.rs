//! The determinism profile: accepted features, limits and validation errors (protocol 2).

use wasmparser::{BinaryReaderError, WasmFeatures};

use crate::info::ModuleInfo;

/// Maximum size of a linear memory in pages of 64 KiB (1 GiB).
pub const MEMORY_MAX_PAGES: u64 = 16_384;
/// Maximum entries per table.
pub const TABLE_MAX: u64 = 1_000_000;
/// Maximum tables per module.
pub const TABLES_MAX: u64 = 8;
/// Maximum stack units of all nested calls together.
pub const STACK_MAX: u64 = 65_535;
/// Maximum fuel per unit, regardless of its fuel limit: about an hour of computation.
pub const FUEL_MAX: u64 = 1 << 45;
/// Maximum module size in bytes, including runtimes. A network sets a lower limit for published programs.
pub const MODULE_MAX: u64 = 256 << 20;
/// Maximum function types. Each gets a counter-passing variant, and engines compile code for every type.
pub const TYPES_MAX: u64 = 50_000;
/// Maximum globals: the engines' common limit, minus the injected one.
pub const GLOBALS_MAX: u64 = 999_999;
/// Maximum element segments: the engines' common limit, minus the injected one.
pub const ELEMENTS_MAX: u64 = 99_999;
/// Maximum functions with a body.
pub const FUNCTIONS_MAX: u64 = 500_000;
/// Maximum imported functions.
pub const IMPORTS_MAX: u64 = 1_000;
/// Maximum exports.
pub const EXPORTS_MAX: u64 = 10_000;
/// Maximum parameters of a function or block.
pub const PARAMETERS_MAX: u64 = 256;
/// Maximum results of a function or block.
pub const RESULTS_MAX: u64 = 64;
/// Maximum depth of nested blocks in a function.
pub const NESTING_MAX: u64 = 4_096;
/// Maximum operand stack height in a function.
pub const OPERANDS_MAX: u64 = 16_384;
/// Maximum function size in bytes, before and after instrumentation: the engines' common limit.
pub const FUNCTION_MAX: u64 = 7_654_321;
/// Maximum total size of all instrumented functions, in bytes.
pub const CODE_MAX: u64 = 1 << 30;
/// Maximum locals per function, including parameters: the engines' common limit, minus a reserve for injected ones.
pub const LOCALS_MAX: u64 = 49_984;

/// The reason a module is rejected. Offsets are bytes from the start of the module; function indices count imports.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProfileError {
    /// The bytes are not a WebAssembly core module.
    #[error("not a WebAssembly module: {reason}; use the binary format (.wasm), not text, an archive or a component")]
    NotWebAssembly {
        /// A description of the mismatch.
        reason: String,
    },
    /// The module is truncated or breaks a rule of WebAssembly itself.
    #[error("invalid module: {reason} at offset {offset:#x}{}; rebuild it, or copy it again if it was cut short", in_function(.function))]
    Invalid {
        /// The violated rule.
        reason: String,
        /// Byte offset of the error.
        offset: u64,
        /// Index of the enclosing function, if any.
        function: Option<u32>,
    },
    /// The module uses a feature that the determinism profile disables.
    #[error("{feature} are not part of the determinism profile (offset {offset:#x}{}); rebuild without them", in_function(.function))]
    Feature {
        /// Name of the feature, plural.
        feature: &'static str,
        /// Byte offset of the use.
        offset: u64,
        /// Index of the enclosing function, if any.
        function: Option<u32>,
    },
    /// The module exceeds a limit of the profile.
    #[error("too many {what}: {found}, limit {limit} (offset {offset:#x}{})", in_function(.function))]
    Limit {
        /// Name of the counted items, plural.
        what: &'static str,
        /// A lower bound on their number.
        found: u64,
        /// The maximum allowed.
        limit: u64,
        /// Byte offset at which the limit was exceeded.
        offset: u64,
        /// Index of the enclosing function, if any.
        function: Option<u32>,
    },
    /// The host does not provide an import.
    #[error(
        "import {module}.{name}: {reason} (offset {offset:#x}); programs can import functions from wasi_snapshot_preview1 and noria"
    )]
    Import {
        /// Module named by the import.
        module: String,
        /// Name of the import.
        name: String,
        /// The reason for rejecting it.
        reason: &'static str,
        /// Byte offset of the import or its section.
        offset: u64,
    },
    /// An export uses a name reserved for the instrumenter.
    #[error("export {name:?} (offset {offset:#x}) uses the reserved prefix {}; rename it", crate::RESERVED_PREFIX)]
    ReservedExport {
        /// Name of the export.
        name: String,
        /// Byte offset of the export.
        offset: u64,
    },
}

fn in_function(function: &Option<u32>) -> String {
    function.map_or_else(String::new, |index| format!(", function {index}"))
}

/// The enabled features. Validation rejects all others, by name if possible.
pub(crate) fn features() -> WasmFeatures {
    WasmFeatures::MUTABLE_GLOBAL
        | WasmFeatures::SATURATING_FLOAT_TO_INT
        | WasmFeatures::SIGN_EXTENSION
        | WasmFeatures::REFERENCE_TYPES
        | WasmFeatures::GC_TYPES // only so that `externref` is known: GC itself is off
        | WasmFeatures::MULTI_VALUE
        | WasmFeatures::BULK_MEMORY
        | WasmFeatures::SIMD
        | WasmFeatures::RELAXED_SIMD
        | WasmFeatures::FLOATS
        | WasmFeatures::EXCEPTIONS
}

/// Maps fragments of the parser's error messages to disabled features. Disabled instructions need no entry, because
/// they are rejected before the validator sees them.
const MESSAGES: &[(&str, &str)] = &[
    ("memory64", "64-bit memories"),
    ("64-bit", "64-bit memories"),
    ("multi-memory", "several memories"),
    ("multiple memories", "several memories"),
    ("threads must be enabled", "shared memories"),
    ("shared-everything-threads", "shared-everything threads"),
    ("custom page sizes", "custom page sizes"),
    ("custom-page-sizes", "custom page sizes"),
    ("function references", "typed function references"),
    ("gc proposal", "garbage-collected types"),
    ("GC proposal", "garbage-collected types"),
    ("gc feature", "garbage-collected types"),
    ("gc types", "garbage-collected types"),
    ("stack switching", "stack switching types"),
    ("custom descriptors", "custom descriptors"),
    ("non-constant operator: i32.", "extended constant expressions"),
    ("non-constant operator: i64.", "extended constant expressions"),
    ("legacy_exceptions", "legacy exceptions"),
];

impl ProfileError {
    pub(crate) fn of_parser(error: &BinaryReaderError, function: Option<u32>) -> Self {
        let (reason, offset) = (error.message(), error.offset() as u64);
        let feature = MESSAGES.iter().find(|(part, _)| reason.contains(part));
        match feature {
            Some(&(_, feature)) => Self::Feature { feature, offset, function },
            None => Self::Invalid { reason: reason.to_owned(), offset, function },
        }
    }
}

/// Returns an error if `found` exceeds `limit`.
pub(crate) fn limit(what: &'static str, found: u64, limit: u64, at: usize) -> Result<(), ProfileError> {
    if found <= limit {
        return Ok(());
    }
    Err(ProfileError::Limit { what, found, limit, offset: at as u64, function: None })
}

/// Validates an uninstrumented module against the determinism profile.
pub fn validate(module: &[u8]) -> Result<ModuleInfo, ProfileError> {
    crate::instrument::instrument(module).map(|done| done.info)
}
