//! Profile-guided optimisation of an instrumented module (`docs/internals/optimiser.md`).
//!
//! Each hot function gets a fast version in its place, and its exact version moves to the end of the module. A fast
//! version computes the same values and the same counter, but it may trap where the exact one does not, and after a trap
//! the exported counter may be out of date. The host must therefore:
//!
//! 1. Set [`GUARD_EXPORT`] to [`FAST`] before the first call. Otherwise only exact versions run.
//! 2. After a trap with fuel left, discard the run and repeat it in a new instance, without step 1.

mod emit;
mod layout;
mod steps;
mod training;

use wasm_encoder::reencode::{Error, Reencode, RoundtripReencoder};
use wasm_encoder::{
    BranchHints, CodeSection, ConstExpr, ExportKind, ExportSection, FunctionSection, GlobalSection, GlobalType, Module,
    RawSection, ValType,
};
use wasmparser::{Parser, Payload};

use layout::Layout;
pub use training::{Training, counting};

use crate::instrument::BEYOND;

/// Exported mutable `i64` global. A fast version hands its call to the exact one if the counter has any of these bits.
pub const GUARD_EXPORT: &str = "__noria_guard";
/// The guard under which fast versions run: only a call near a limit is handed over.
pub const FAST: i64 = BEYOND;
/// Version of the generated code, for the cache key.
const VERSION: u32 = 1;

/// The profiles of the pinned runtimes. No other program is optimised, so a stranger's code never reaches this module.
const PROFILES: [&str; 2] = [include_str!("python.profile"), include_str!("python-science.profile")];

/// The profile that has the hash of this instrumented module in one of its first lines.
#[must_use]
pub fn profile_of(module: &[u8]) -> Option<&'static str> {
    let hash = blake3::hash(module).to_hex();
    PROFILES.into_iter().find(|profile| profile.lines().any(|line| line == hash.as_str()))
}

/// Identifies everything besides the module that the generated code depends on.
#[must_use]
pub fn fingerprint() -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&VERSION.to_be_bytes()).update(PROFILES[0].as_bytes()).update(PROFILES[1].as_bytes()).finalize()
}

/// Optimises a module that was instrumented with the chain's rules. The result needs tail calls.
///
/// A line of `profile` has a function's index and a word for each of its [sites](Training). It affects only the speed.
pub fn optimise(module: &[u8], profile: &str) -> Result<Vec<u8>, Error> {
    let layout = Layout::read(module)?;
    let hot = steps::of_profile(&layout, profile)?;
    let (mut code, mut hints) = (CodeSection::new(), BranchHints::new());
    let mut exact = layout.types_of.len() as u32;
    for (index, body) in (layout.imports..).zip(&layout.bodies) {
        if hot.contains_key(&index) {
            let (function, cold) = emit::fast_version(&layout, &hot, index, exact)?;
            code.function(&function);
            hints.function_hints(index, cold);
            exact += 1;
        } else {
            code.raw(body.as_bytes());
        }
    }
    for index in hot.keys() {
        code.raw(layout.body(*index).as_bytes());
    }

    let mut out = Module::new();
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::FunctionSection(reader) => {
                let mut section = FunctionSection::new();
                RoundtripReencoder.parse_function_section(&mut section, reader)?;
                for index in hot.keys() {
                    section.function(layout.types_of[*index as usize]);
                }
                out.section(&section)
            }
            Payload::GlobalSection(reader) => {
                let mut section = GlobalSection::new();
                RoundtripReencoder.parse_global_section(&mut section, reader)?;
                let ty = GlobalType { val_type: ValType::I64, mutable: true, shared: false };
                out.section(section.global(ty, &ConstExpr::i64_const(-1)))
            }
            Payload::ExportSection(reader) => {
                let mut section = ExportSection::new();
                RoundtripReencoder.parse_export_section(&mut section, reader)?;
                out.section(section.export(GUARD_EXPORT, ExportKind::Global, layout.guard()))
            }
            Payload::CodeSectionStart { .. } => out.section(&hints).section(&code),
            other => match other.as_section() {
                Some((id, range)) => out.section(&RawSection { id, data: &module[range] }),
                None => continue,
            },
        };
    }
    Ok(out.finish())
}
