//! Module metadata: imports, exports, limits and features used.

/// The kind of an import or export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExternKind {
    /// A function.
    Function,
    /// A table of references.
    Table,
    /// A linear memory.
    Memory,
    /// A global variable.
    Global,
    /// An exception tag.
    Tag,
}

/// A function imported from the host. Only functions can be imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// Name of the host module: `wasi_snapshot_preview1` or `noria`.
    pub module: String,
    /// Name of the function.
    pub name: String,
}

/// An export of the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    /// The name, for example `_start` or `memory`.
    pub name: String,
    /// The kind of the exported item.
    pub kind: ExternKind,
}

/// The declared limits of a linear memory, in pages of 64 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// Initial size.
    pub initial_pages: u64,
    /// Maximum size, if the module declares one.
    pub maximum_pages: Option<u64>,
}

/// The declared limits of a table, in entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableLimits {
    /// Initial size.
    pub initial: u64,
    /// Maximum size, if the module declares one.
    pub maximum: Option<u64>,
}

/// Metadata collected during validation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModuleInfo {
    /// Size of the original module in bytes.
    pub bytes: u64,
    /// Number of functions with a body.
    pub functions: u32,
    /// Number of instructions in all bodies.
    pub instructions: u64,
    /// Imported functions, in index order.
    pub imports: Vec<Import>,
    /// Exports, in declaration order.
    pub exports: Vec<Export>,
    /// The linear memory, if there is one.
    pub memory: Option<MemoryLimits>,
    /// The tables.
    pub tables: Vec<TableLimits>,
    /// The module has a start function; the instrumented one exports it as [`START_EXPORT`](crate::START_EXPORT).
    pub start: bool,
    /// The module uses exception tags, instructions or types, which not every engine supports.
    pub exceptions: bool,
    /// The module uses 128-bit SIMD.
    pub simd: bool,
    /// The module uses relaxed SIMD, which the engine must lower deterministically.
    pub relaxed_simd: bool,
    /// The initial memory or a table's initial size is above the limit: a unit of this program ends with status 3
    /// and is never instantiated.
    pub initial_beyond_limit: bool,
}
