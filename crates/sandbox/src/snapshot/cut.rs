//! Strips selected functions, names, debug sections and unused non-host imports from a module, and applies the
//! recipe's changes to its code.

use std::collections::{BTreeMap, BTreeSet};

use wasm_encoder::reencode::{self, Reencode, utils};
use wasm_encoder::{
    BlockType, CodeSection, EntityType, ExportKind, ExportSection, Function, FunctionSection, Instruction, MemArg,
    MemorySection, MemoryType, Module, TypeSection,
};
use wasmparser::{FunctionBody, Operator, Parser, Payload, TypeRef, ValType};

use super::patch::{self, Patch};
use super::{CALLED_EXPORT, PAGE, Recipe, SnapshotError, global_export};
use crate::profile::features;
use crate::wasi::Function as HostFunction;
use crate::wasi::functions::NORIA;

type Encoded<T> = Result<T, reencode::Error<SnapshotError>>;

/// Index of the global that compilers use as the stack pointer.
const STACK_POINTER: u32 = 0;

/// What the module is for. All variants have the same globals and table positions, so their states are equal.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// It becomes the snapshot.
    Snapshot,
    /// It only runs the turns, so it keeps only the marked functions. A call to another one traps.
    Run(&'a [u8]),
    /// Each function marks its byte in a second memory when it is called.
    Record,
}

/// The module without the functions that the recipe cuts, with its mutable globals exported.
pub(super) fn cut(module: &[u8], recipe: &Recipe<'_>, purpose: Purpose<'_>) -> Result<Vec<u8>, SnapshotError> {
    let survey = survey(module, recipe, purpose)?;
    if !recipe.padded.is_empty() && !survey.globals.contains(&STACK_POINTER) {
        return Err(SnapshotError::Unfit("its first global is not a stack pointer".into()));
    }
    let patches = patch::resolve(module, recipe)?;
    let mut cutter = Cutter { next_body: survey.imports.len() as u32, survey, recipe, purpose, patches, types: 0 };
    let mut out = Module::new();
    cutter.parse_core_module(&mut out, Parser::new(0), module)?;
    Ok(out.finish())
}

/// Information collected before the first section is written.
struct Survey {
    /// For each import, whether it is kept.
    imports: Vec<bool>,
    /// The new index of each function; `None` if it is removed.
    new_indices: Vec<Option<u32>>,
    /// Index of the trapping stub that replaces removed functions in tables.
    trap: u32,
    /// Mutable globals.
    globals: Vec<u32>,
}

fn survey(module: &[u8], recipe: &Recipe<'_>, purpose: Purpose<'_>) -> Result<Survey, SnapshotError> {
    let is_unused = |index: u32| matches!(purpose, Purpose::Run(called) if called.get(index as usize) != Some(&1));
    let is_cut = |index: u32| recipe.cuts(index) || is_unused(index);
    let mut known = Vec::new();
    let mut globals = Vec::new();
    let mut used = BTreeSet::new();
    let mut next = 0;
    let mut parser = Parser::new(0);
    parser.set_features(features());
    for payload in parser.parse_all(module) {
        match payload? {
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    let import = import?;
                    if !matches!(import.ty, TypeRef::Func(_)) {
                        return Err(SnapshotError::Unfit(format!("its import {} is not a function", import.name)));
                    }
                    known.push(HostFunction::find(import.module, import.name).is_some());
                }
                next = known.len() as u32;
            }
            Payload::GlobalSection(section) => {
                for (index, global) in section.into_iter().enumerate() {
                    let ty = global?.ty;
                    if ty.mutable {
                        let number =
                            matches!(ty.content_type, ValType::I32 | ValType::I64 | ValType::F32 | ValType::F64);
                        if !number {
                            return Err(SnapshotError::Unfit(format!("global {index} is not numeric")));
                        }
                        globals.push(index as u32);
                    }
                }
            }
            Payload::CodeSectionEntry(body) => {
                let index = next;
                next += 1;
                if is_cut(index) {
                    continue;
                }
                for needed in needs(&body)? {
                    if !recipe.cuts(needed) {
                        used.insert(needed);
                    } else if recipe.constructors != Some(index) {
                        return Err(SnapshotError::Needed { user: index, needed });
                    }
                }
            }
            _ => {}
        }
    }
    let mut count = 0;
    let mut new_indices = Vec::with_capacity(next as usize);
    let mut imports = Vec::with_capacity(known.len());
    for index in 0..next {
        // The imports for hosted functions follow the original ones.
        if index as usize == known.len() {
            count += recipe.hosted.len() as u32;
        }
        let import = known.get(index as usize).copied();
        if import == Some(false) && used.contains(&index) {
            return Err(SnapshotError::Unfit(format!("it calls import {index}, which the host does not provide")));
        }
        let stays = import.unwrap_or_else(|| !is_cut(index));
        if import.is_some() {
            imports.push(stays);
        }
        new_indices.push(stays.then_some(count));
        count += u32::from(stays);
    }
    Ok(Survey { imports, new_indices, trap: count, globals })
}

/// The functions that a body calls or references.
fn needs(body: &FunctionBody<'_>) -> Result<BTreeSet<u32>, SnapshotError> {
    let mut needed = BTreeSet::new();
    for operator in body.get_operators_reader()? {
        match operator? {
            Operator::Call { function_index } | Operator::RefFunc { function_index } => {
                needed.insert(function_index);
            }
            // These instructions involve state outside linear memory, which a snapshot does not capture.
            Operator::TableSet { .. }
            | Operator::TableGrow { .. }
            | Operator::TableFill { .. }
            | Operator::TableCopy { .. }
            | Operator::TableInit { .. }
            | Operator::ElemDrop { .. }
            | Operator::MemoryInit { .. }
            | Operator::DataDrop { .. } => {
                return Err(SnapshotError::Unfit("it changes tables or drops segments while it runs".into()));
            }
            _ => {}
        }
    }
    Ok(needed)
}

struct Cutter<'a> {
    survey: Survey,
    recipe: &'a Recipe<'a>,
    purpose: Purpose<'a>,
    patches: BTreeMap<u32, Patch<'a>>,
    next_body: u32,
    types: u32,
}

impl Cutter<'_> {
    /// Rewrites a body to lower the stack pointer by `bytes` on entry and restore it on exit.
    fn padded_body(&mut self, body: &FunctionBody<'_>, bytes: u32) -> Encoded<Function> {
        let move_by = |bytes: i32| {
            let get = Instruction::GlobalGet(STACK_POINTER);
            [get, Instruction::I32Const(bytes), Instruction::I32Add, Instruction::GlobalSet(STACK_POINTER)]
        };
        let bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        let mut function = self.new_function_with_parsed_locals(body)?;
        for instruction in move_by(-bytes) {
            function.instruction(&instruction);
        }
        // Wrap the body in a block, so that returns reach the code that restores the pointer.
        function.instruction(&Instruction::Block(BlockType::Empty));
        let mut depth = 0;
        for operator in body.get_operators_reader()? {
            let operator = operator?;
            match operator {
                Operator::Block { .. } | Operator::Loop { .. } | Operator::If { .. } | Operator::TryTable { .. } => {
                    depth += 1;
                }
                // The body's final `end` closes the wrapping block.
                Operator::End => depth -= 1,
                _ => {}
            }
            let instruction = match operator {
                Operator::Return => Instruction::Br(depth as u32),
                operator => self.instruction(operator)?,
            };
            function.instruction(&instruction);
        }
        for instruction in move_by(bytes) {
            function.instruction(&instruction);
        }
        function.instruction(&Instruction::End);
        Ok(function)
    }
}

impl Reencode for Cutter<'_> {
    type Error = SnapshotError;

    fn function_index(&mut self, index: u32) -> Encoded<u32> {
        let new_index = self.survey.new_indices.get(index as usize).copied();
        let new_index = new_index.ok_or_else(|| SnapshotError::Invalid(format!("there is no function {index}")));
        Ok(new_index.map_err(reencode::Error::UserError)?.unwrap_or(self.survey.trap))
    }

    fn instruction<'a>(&mut self, operator: Operator<'a>) -> Encoded<Instruction<'a>> {
        match operator {
            // The stub has another type than the removed function.
            Operator::Call { function_index } if self.function_index(function_index)? == self.survey.trap => {
                Ok(Instruction::Unreachable)
            }
            operator => utils::instruction(self, operator),
        }
    }

    fn new_function_with_parsed_locals(&mut self, body: &FunctionBody<'_>) -> Encoded<Function> {
        let mut function = utils::new_function_with_parsed_locals(self, body)?;
        if matches!(self.purpose, Purpose::Record) {
            let mark = MemArg { offset: u64::from(self.next_body - 1), align: 0, memory_index: 1 };
            function.instructions().i32_const(0).i32_const(1).i32_store8(mark);
        }
        Ok(function)
    }

    fn parse_memory_section(
        &mut self,
        memories: &mut MemorySection,
        section: wasmparser::MemorySectionReader<'_>,
    ) -> Encoded<()> {
        if section.count() != 1 {
            return Err(reencode::Error::UserError(SnapshotError::Unfit("it must have one memory".into())));
        }
        utils::parse_memory_section(self, memories, section)?;
        if matches!(self.purpose, Purpose::Record) {
            let minimum = self.survey.new_indices.len().div_ceil(PAGE) as u64;
            memories.memory(MemoryType {
                minimum,
                maximum: None,
                memory64: false,
                shared: false,
                page_size_log2: None,
            });
        }
        Ok(())
    }

    fn parse_type_section(
        &mut self,
        types: &mut TypeSection,
        section: wasmparser::TypeSectionReader<'_>,
    ) -> Encoded<()> {
        utils::parse_type_section(self, types, section)?;
        self.types = types.len();
        types.ty().function([], []);
        if !self.recipe.hosted.is_empty() {
            use wasm_encoder::ValType::{I32, I64};
            types.ty().function([I32, I32, I32, I64, I32, I32, I32, I32], [I32]);
        }
        Ok(())
    }

    fn parse_import_section(
        &mut self,
        imports: &mut wasm_encoder::ImportSection,
        section: wasmparser::ImportSectionReader<'_>,
    ) -> Encoded<()> {
        let stay = self.survey.imports.clone();
        for (import, stays) in section.into_imports().zip(stay) {
            if stays {
                self.parse_import(imports, import?)?;
            }
        }
        for hosted in self.recipe.hosted {
            imports.import(NORIA, &hosted.host, EntityType::Function(self.types + 1));
        }
        Ok(())
    }

    fn parse_function_section(
        &mut self,
        functions: &mut FunctionSection,
        section: wasmparser::FunctionSectionReader<'_>,
    ) -> Encoded<()> {
        let first = self.survey.imports.len();
        for (ty, index) in section.into_iter().zip(first..) {
            if self.survey.new_indices[index].is_some() {
                functions.function(ty?);
            }
        }
        functions.function(self.types);
        Ok(())
    }

    fn parse_export_section(
        &mut self,
        exports: &mut ExportSection,
        section: wasmparser::ExportSectionReader<'_>,
    ) -> Encoded<()> {
        for export in section {
            let export = export?;
            if matches!(export.name, "memory" | "_initialize" | "host_alloc" | "turn") {
                self.parse_export(exports, export)?;
            }
        }
        for global in &self.survey.globals {
            exports.export(&global_export(*global), ExportKind::Global, *global);
        }
        if matches!(self.purpose, Purpose::Record) {
            exports.export(CALLED_EXPORT, ExportKind::Memory, 1);
        }
        Ok(())
    }

    fn parse_code_section(
        &mut self,
        code: &mut CodeSection,
        section: wasmparser::CodeSectionReader<'_>,
    ) -> Encoded<()> {
        utils::parse_code_section(self, code, section)?;
        let mut trap = Function::new([]);
        trap.instruction(&Instruction::Unreachable).instruction(&Instruction::End);
        code.function(&trap);
        Ok(())
    }

    fn parse_function_body(&mut self, code: &mut CodeSection, body: FunctionBody<'_>) -> Encoded<()> {
        let index = self.next_body;
        self.next_body += 1;
        if self.survey.new_indices[index as usize].is_none() {
            return Ok(());
        }
        if let Some((_, bytes)) = self.recipe.padded.iter().find(|(function, _)| *function == index) {
            let padded = self.padded_body(&body, *bytes)?;
            code.function(&padded);
            return Ok(());
        }
        let patch = self.patches.remove(&index);
        if patch.is_none() && self.recipe.constructors != Some(index) {
            return utils::parse_function_body(self, code, body);
        }
        let mut function = self.new_function_with_parsed_locals(&body)?;
        let mut operators = body.get_operators_reader()?.into_iter().collect::<Result<Vec<_>, _>>()?;
        if let Some(patch) = patch {
            patch.replace_constants(&mut operators).map_err(reencode::Error::UserError)?;
            patch.write_prologue(&mut function, self.survey.imports.iter().filter(|stays| **stays).count() as u32);
        }
        for operator in operators {
            // Constructors have no parameters or results. If one does, the module fails validation later.
            let gone = matches!(operator, Operator::Call { function_index } if self.recipe.cuts(function_index));
            if !gone {
                function.instruction(&self.instruction(operator)?);
            }
        }
        code.function(&function);
        Ok(())
    }

    fn parse_custom_section(&mut self, _: &mut Module, _: wasmparser::CustomSectionReader<'_>) -> Encoded<()> {
        Ok(())
    }
}
