//! Changes to the code of functions that a recipe selects by name.

use std::collections::BTreeMap;

use wasm_encoder::{BlockType, Function};
use wasmparser::{FuncType, KnownCustom, Name, Operator, Parser, Payload, TypeRef, ValType};

use super::{Recipe, SnapshotError};
use crate::gemm::{DEPTH_MAX, VOLUME_MAX};
use crate::wasi::Function as HostFunction;
use crate::wasi::functions::NORIA;

/// Replaces some `i32.const` instructions of a function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constant {
    /// The function's name in the name section.
    pub function: String,
    /// The value to replace.
    pub from: i32,
    /// The new value.
    pub to: i32,
    /// The occurrences of `from` in the original function to replace, counted from 1.
    pub occurrences: Vec<usize>,
}

/// Makes one of OpenBLAS's matrix kernels pass large products to the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hosted {
    /// The kernel's name in the name section.
    pub function: String,
    /// `gemm_f64` or `gemm_f32`.
    pub host: String,
    /// The smallest `m · n · k` that the host computes.
    pub threshold: u32,
}

/// The changes to one function.
#[derive(Default)]
pub(super) struct Patch<'a> {
    constants: Vec<&'a Constant>,
    detour: Option<Detour>,
}

struct Detour {
    /// Position among the recipe's hosted functions, each of which adds one import.
    position: u32,
    element: ValType,
    threshold: u32,
}

/// The recipe's patches, by function index in the original module.
pub(super) fn resolve<'a>(module: &[u8], recipe: &Recipe<'a>) -> Result<BTreeMap<u32, Patch<'a>>, SnapshotError> {
    let functions = named_functions(module)?;
    let find = |name: &str| {
        let found: Vec<_> = functions.iter().filter(|function| function.name == name).collect();
        let [function] = found[..] else {
            return Err(SnapshotError::Unfit(format!("it has {} functions named {name}, not one", found.len())));
        };
        let index = function.index;
        if recipe.cuts(index) || recipe.padded.iter().any(|(padded, _)| *padded == index) {
            return Err(SnapshotError::Unfit(format!("the recipe patches {name}, but also cuts or pads it")));
        }
        Ok(function)
    };
    let mut patches = BTreeMap::<u32, Patch<'a>>::new();
    for constant in recipe.constants {
        patches.entry(find(&constant.function)?.index).or_default().constants.push(constant);
    }
    for (Hosted { function: name, host, threshold }, position) in recipe.hosted.iter().zip(0..) {
        use ValType::{F32, F64, I32};
        let element = match HostFunction::find(NORIA, host) {
            Some(HostFunction::GemmF64) => F64,
            Some(HostFunction::GemmF32) => F32,
            _ => return Err(SnapshotError::Unfit(format!("the host has no matrix product named {host}"))),
        };
        let function = find(name)?;
        if function.ty != FuncType::new([I32, I32, I32, element, I32, I32, I32, I32], [I32]) {
            return Err(SnapshotError::Unfit(format!("{name} does not have the parameters and result of {host}")));
        }
        let detour = Detour { position, element, threshold: *threshold };
        if patches.entry(function.index).or_default().detour.replace(detour).is_some() {
            return Err(SnapshotError::Unfit(format!("the recipe hosts {name} twice")));
        }
    }
    Ok(patches)
}

struct Named<'a> {
    name: &'a str,
    index: u32,
    ty: FuncType,
}

/// The functions that have a name and a body.
fn named_functions(module: &[u8]) -> Result<Vec<Named<'_>>, SnapshotError> {
    let (mut imports, mut types, mut type_of, mut names) = (0, Vec::new(), Vec::<u32>::new(), Vec::new());
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::TypeSection(section) => types = section.into_iter_err_on_gc_types().collect::<Result<_, _>>()?,
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    imports += u32::from(matches!(import?.ty, TypeRef::Func(_)));
                }
            }
            Payload::FunctionSection(section) => type_of = section.into_iter().collect::<Result<_, _>>()?,
            Payload::CustomSection(section) => {
                let KnownCustom::Name(subsections) = section.as_known() else { continue };
                for subsection in subsections {
                    if let Name::Function(map) = subsection? {
                        names = map.into_iter().collect::<Result<_, _>>()?;
                    }
                }
            }
            _ => {}
        }
    }
    let named = names.into_iter().filter_map(|wasmparser::Naming { index, name }| {
        let ty = *type_of.get(index.checked_sub(imports)? as usize)?;
        Some(Named { name, index, ty: types.get(ty as usize).cloned()? })
    });
    Ok(named.collect())
}

impl Patch<'_> {
    pub(super) fn replace_constants(&self, body: &mut [Operator<'_>]) -> Result<(), SnapshotError> {
        // Find every position first, so that one replacement cannot change the count of another.
        let mut replacements = BTreeMap::new();
        for Constant { function, from, to, occurrences } in &self.constants {
            let found: Vec<_> = (0..body.len()).filter(|at| body[*at] == Operator::I32Const { value: *from }).collect();
            for occurrence in occurrences {
                let subject = format!("occurrence {occurrence} of the constant {from} in {function}");
                let Some(at) = occurrence.checked_sub(1).and_then(|index| found.get(index)) else {
                    return Err(SnapshotError::Unfit(format!("there is no {subject}, which has {}", found.len())));
                };
                if replacements.insert(*at, *to).is_some() {
                    return Err(SnapshotError::Unfit(format!("the recipe replaces {subject} twice")));
                }
            }
        }
        for (at, value) in replacements {
            body[at] = Operator::I32Const { value };
        }
        Ok(())
    }

    /// Writes the code that precedes the original body. `first_import` is the index of the first added import.
    pub(super) fn write_prologue(&self, function: &mut Function, first_import: u32) {
        let Some(detour) = &self.detour else { return };
        let [m, n, k, alpha, a, b, c, ldc] = [0, 1, 2, 3, 4, 5, 6, 7];
        let threshold = i64::from(detour.threshold);
        let mut code = function.instructions();
        // Sizes that the host rejects stay with the original code. One unsigned comparison tests both ends of a range.
        code.block(BlockType::Empty);
        code.local_get(m).i64_extend_i32_u().local_get(n).i64_extend_i32_u().i64_mul();
        code.local_get(k).i64_extend_i32_u().i64_mul().i64_const(threshold).i64_sub();
        code.i64_const(VOLUME_MAX.cast_signed() - threshold).i64_gt_u().br_if(0);
        code.local_get(m).local_get(n).i32_or().i32_const(0).i32_lt_s();
        code.local_get(k).i32_const(DEPTH_MAX.cast_signed()).i32_gt_u().i32_or();
        code.local_get(ldc).local_get(m).i32_lt_s().i32_or().br_if(0);
        code.local_get(m).local_get(n).local_get(k).local_get(alpha);
        match detour.element {
            ValType::F64 => code.i64_reinterpret_f64(),
            _ => code.i32_reinterpret_f32().i64_extend_i32_u(),
        };
        code.local_get(a).local_get(b).local_get(c).local_get(ldc);
        code.call(first_import + detour.position).return_().end();
    }
}
