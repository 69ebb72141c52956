//! The parts of an instrumented module that the optimiser looks up.

use std::collections::BTreeMap;

use wasmparser::{
    ElementItems, ElementKind, ExternalKind, FuncType, FunctionBody, Operator, Parser, Payload, Result, TypeRef,
};

#[derive(Default)]
pub(super) struct Layout<'a> {
    pub types: Vec<FuncType>,
    /// The type of each function, imports included.
    pub types_of: Vec<u32>,
    pub imports: u32,
    pub bodies: Vec<FunctionBody<'a>>,
    /// Index of the counter, which is the last global.
    pub counter: u32,
    /// The functions in the first table. Empty unless that table provably never changes.
    pub slots: BTreeMap<u32, u32>,
}

impl<'a> Layout<'a> {
    pub fn read(module: &'a [u8]) -> Result<Self> {
        let (mut layout, mut is_constant) = (Self::default(), true);
        for payload in Parser::new(0).parse_all(module) {
            match payload? {
                Payload::TypeSection(types) => {
                    layout.types = types.into_iter_err_on_gc_types().collect::<Result<_>>()?
                }
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        if let TypeRef::Func(ty) = import?.ty {
                            layout.types_of.push(ty);
                            layout.imports += 1;
                        }
                    }
                }
                Payload::FunctionSection(types) => layout.types_of.extend(types.into_iter().flatten()),
                Payload::GlobalSection(globals) => layout.counter = globals.count() - 1,
                Payload::ExportSection(exports) => {
                    is_constant &= exports.into_iter().flatten().all(|export| export.kind != ExternalKind::Table);
                }
                Payload::ElementSection(segments) => {
                    for segment in segments {
                        let segment = segment?;
                        let ElementKind::Active { table_index: None | Some(0), offset_expr } = segment.kind else {
                            continue;
                        };
                        let mut offset = offset_expr.get_operators_reader();
                        match (offset.read()?, offset.read()?, segment.items) {
                            (Operator::I32Const { value }, Operator::End, ElementItems::Functions(functions)) => {
                                let slots = value.cast_unsigned()..=u32::MAX;
                                layout.slots.extend(slots.zip(functions.into_iter().flatten()));
                            }
                            _ => is_constant = false,
                        }
                    }
                }
                Payload::CodeSectionEntry(body) => {
                    for operator in body.get_operators_reader()? {
                        is_constant &= !writes_table(&operator?);
                    }
                    layout.bodies.push(body);
                }
                _ => {}
            }
        }
        if !is_constant {
            layout.slots.clear();
        }
        Ok(layout)
    }

    pub fn body(&self, function: u32) -> &FunctionBody<'a> {
        &self.bodies[(function - self.imports) as usize]
    }

    pub fn ty(&self, function: u32) -> &FuncType {
        &self.types[self.types_of[function as usize] as usize]
    }

    /// Index of the global that the optimiser adds.
    pub fn guard(&self) -> u32 {
        self.counter + 1
    }
}

fn writes_table(operator: &Operator<'_>) -> bool {
    use Operator::{TableCopy, TableFill, TableInit, TableSet};
    matches!(operator, TableSet { .. } | TableFill { .. } | TableCopy { .. } | TableInit { .. })
}
