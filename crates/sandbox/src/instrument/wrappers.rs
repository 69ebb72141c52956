//! Wrappers for exported functions and for imports that the program calls indirectly.
//!
//! Instrumented functions take the counter as their last parameter and return it as their last result, but the host
//! does not use this convention. An export's wrapper reads the counter from the global and writes it back. An import's
//! wrapper replaces the import in every function reference.

use std::collections::BTreeSet;
use std::convert::Infallible;

use wasm_encoder::reencode::{Error, Reencode};
use wasm_encoder::{BlockType, Elements, Encode, Function, TypeSection, ValType};

use crate::scan::Scan;

/// The wrappers of a module. Import wrappers follow the original functions, and export wrappers come last.
#[derive(Default)]
pub(super) struct Wrappers {
    /// Whether the program's functions pass the counter.
    pub passes: bool,
    /// Number of imports. Either all of them have a wrapper or none does.
    imports: u32,
    imports_wrapped: bool,
    /// Index of the first import's wrapper.
    pub first_import: u32,
    /// Index of the first function type with the counter.
    passing_types: u32,
    /// Functions of the program that the host may call, in ascending order.
    exported: Vec<u32>,
    /// Exported functions that code references. `ref.func` is valid only for functions also declared outside code.
    references: Vec<u32>,
}

impl Wrappers {
    pub fn new(scan: &Scan<'_>, passes: bool) -> Self {
        let imports = scan.info.imports.len() as u32;
        let mut exported: Vec<u32> = scan.exported.iter().chain(&scan.start).copied().collect();
        exported.retain(|function| *function >= imports);
        exported.sort_unstable();
        exported.dedup();
        Self {
            // Without functions of its own a program calls nothing.
            passes: passes && !scan.bodies.is_empty(),
            imports,
            imports_wrapped: scan.imports_escape,
            first_import: imports + scan.bodies.len() as u32,
            passing_types: scan.types + scan.more_types.len() as u32,
            exported,
            references: Vec::new(),
        }
    }

    pub fn passing_types(&self) -> u32 {
        self.passing_types
    }

    /// Records the functions referenced by `ref.func`.
    pub fn note_references<'a>(&mut self, scan: &Scan<'_>, found: impl Iterator<Item = &'a u32>) {
        let found: BTreeSet<u32> = found.copied().collect();
        self.references = scan.exported.iter().copied().filter(|function| found.contains(function)).collect();
    }

    /// Number of wrappers.
    pub fn len(&self) -> u32 {
        if !self.passes {
            return 0;
        }
        self.first_exported() - self.first_import + self.exported.len() as u32
    }

    fn first_exported(&self) -> u32 {
        self.first_import + if self.imports_wrapped { self.imports } else { 0 }
    }

    /// The index under which the host calls `function`.
    pub fn outside(&self, function: u32) -> u32 {
        match self.exported.binary_search(&function) {
            Ok(place) if self.passes => self.first_exported() + place as u32,
            _ => function,
        }
    }

    /// The index under which the program references `function`.
    fn inside(&self, function: u32) -> u32 {
        if self.passes && self.imports_wrapped && function < self.imports {
            self.first_import + function
        } else {
            function
        }
    }

    /// Appends a counter-passing type for each original type.
    pub fn types(&self, scan: &Scan<'_>, section: &mut TypeSection) {
        if !self.passes {
            return;
        }
        for (parameters, results) in &scan.function_types {
            let with_counter = |types: &[ValType]| [types, &[ValType::I64]].concat();
            section.ty().function(with_counter(parameters), with_counter(results));
        }
    }

    /// Types of all functions with a body, in their order.
    pub fn function_types(&self, scan: &Scan<'_>) -> Vec<u32> {
        let imports = self.imports as usize;
        let passing = |types: &[u32]| types.iter().map(|ty| self.passing_types + ty).collect::<Vec<u32>>();
        let mut types = passing(&scan.type_of[imports..]);
        if self.imports_wrapped {
            types.extend(passing(&scan.type_of[..imports]));
        }
        types.extend(self.exported.iter().map(|function| scan.type_of[*function as usize]));
        types
    }

    /// The length-prefixed bodies of the wrappers.
    pub fn code(&self, scan: &Scan<'_>) -> Vec<u8> {
        let mut code = Vec::new();
        if !self.passes {
            return code;
        }
        let parameters = |function: u32| scan.function_types[scan.type_of[function as usize] as usize].0.len() as u32;
        for import in 0..if self.imports_wrapped { self.imports } else { 0 } {
            import_wrapper(import, parameters(import), scan.globals).encode(&mut code);
        }
        for &function in &self.exported {
            export_wrapper(function, parameters(function), scan.globals).encode(&mut code);
        }
        code
    }

    /// Referenced functions that need a declarative segment, because their exports now point to wrappers.
    pub fn declared(&self) -> Option<Elements<'static>> {
        let functions: Vec<u32> = self.references.iter().map(|function| self.inside(*function)).collect();
        (self.passes && !functions.is_empty()).then(|| Elements::Functions(functions.into()))
    }
}

/// Adapts an import to the counter-passing convention. Traps before the call if the fuel is exhausted.
fn import_wrapper(import: u32, parameters: u32, counter: u32) -> Function {
    let mut function = Function::new([]);
    let mut code = function.instructions();
    code.local_get(parameters).global_set(counter);
    code.local_get(parameters).i64_const(0).i64_lt_s().if_(BlockType::Empty).unreachable().end();
    for parameter in 0..parameters {
        code.local_get(parameter);
    }
    code.call(import).global_get(counter).end();
    function
}

fn export_wrapper(exported: u32, parameters: u32, counter: u32) -> Function {
    let mut function = Function::new([]);
    let mut code = function.instructions();
    for parameter in 0..parameters {
        code.local_get(parameter);
    }
    code.global_get(counter).call(exported).global_set(counter).end();
    function
}

/// Remaps function indices in globals and element segments.
pub(super) struct Inside<'a>(pub &'a Wrappers);

impl Reencode for Inside<'_> {
    type Error = Infallible;

    fn function_index(&mut self, function: u32) -> Result<u32, Error<Infallible>> {
        Ok(self.0.inside(function))
    }
}

/// Remaps function indices in exports.
pub(super) struct Outside<'a>(pub &'a Wrappers);

impl Reencode for Outside<'_> {
    type Error = Infallible;

    fn function_index(&mut self, function: u32) -> Result<u32, Error<Infallible>> {
        Ok(self.0.outside(function))
    }
}
