//! The instrumentation plan that the first pass produces and the second pass emits.

use wasm_encoder::{BlockType, ValType};
use wasmparser::Operator;

use crate::operators::Shape;

/// Code to inject before an instruction, or in place of it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Action {
    /// Offset in the function's body, locals included.
    pub at: u32,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// Function entry: charges the stack units and the first block, and checks both limits.
    Entry { fuel: u64 },
    /// Start of a metered block: charges its fuel and optionally checks the limit.
    Charge { fuel: u64, check: bool },
    /// Copies the local counter to the global.
    Publish,
    /// Copies the global counter to the local. If `caught`, the local keeps its stack level.
    Reload { caught: bool },
    /// Checks the fuel limit before a host call.
    HostCheck,
    /// Function exit: releases the function's stack units.
    Leave,
    /// The function's final `end`. Also closes the wrapping block, if any.
    Finish { caught: bool },
    /// Replaces the instruction that ends at offset `end`.
    Replacement { end: u32, of: Replacement },
    /// Charges for the length on top of the stack and checks the limit.
    Bulk { per: u32, every: u32 },
    /// Canonicalises the value on top of the stack, if `needed`.
    Canonical { shape: Option<Shape>, needed: bool },
}

/// A replacement instruction, used when functions pass the counter.
#[derive(Clone, Copy, Debug)]
pub(super) enum Replacement {
    /// A call that passes the counter and receives it back.
    Call {
        function: u32,
    },
    /// An indirect call that passes the counter and receives it back.
    CallIndirect {
        ty: u32,
        table: u32,
    },
    /// A reference to an imported function's wrapper.
    RefFunc {
        import: u32,
    },
    /// Accesses to the first declared local, which moved because the counter took its index.
    LocalGet,
    LocalSet,
    LocalTee,
}

/// Whether an instruction's price depends on a length, which is always its last operand.
pub(super) fn has_length(operator: &Operator<'_>) -> bool {
    matches!(
        operator,
        Operator::MemoryCopy { .. }
            | Operator::MemoryFill { .. }
            | Operator::MemoryInit { .. }
            | Operator::MemoryGrow { .. }
            | Operator::TableCopy { .. }
            | Operator::TableFill { .. }
            | Operator::TableInit { .. }
            | Operator::TableGrow { .. }
    )
}

/// The input of the second pass for one function.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub actions: Vec<Action>,
    /// Offset of the first instruction, after the declared locals.
    pub code_at: u32,
    pub parameters: u32,
    /// Groups of locals as declared.
    pub local_groups: Vec<(u32, ValType)>,
    /// Number of parameters and declared locals.
    pub locals: u32,
    /// Stack units per call.
    pub stack: u64,
    /// If set, the body is wrapped in a block of this type, followed by the exit code.
    pub wrapped: Option<BlockType>,
    /// The counter stays in the global.
    pub global_counter: bool,
    pub instructions: u64,
    pub simd: bool,
    pub relaxed_simd: bool,
    pub exceptions: bool,
    /// Functions referenced by `ref.func`.
    pub references: Vec<u32>,
}

impl Plan {
    /// Whether the NaN rule needs code in the function.
    pub fn canonicalises(&self) -> bool {
        self.actions.iter().any(|action| matches!(action.kind, Kind::Canonical { shape: Some(_), needed: true }))
    }
}
