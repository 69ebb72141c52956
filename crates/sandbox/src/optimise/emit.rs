//! Writes the fast version of a function.
//!
//! Charges are deferred: the true counter is always its local plus a constant, `pending`, that is known here. Paths that
//! meet must agree on that constant, so all but the most frequent one add their difference to the local.

use std::collections::BTreeMap;

use wasm_encoder::reencode::{Error, Reencode, RoundtripReencoder};
use wasm_encoder::{BlockType, BranchHint, Function, Instruction as I, ValType};

use super::layout::Layout;
use super::steps::{self, Hot, Step};
use super::training::{ALWAYS, NEVER_RAN};

/// The most steps of an inlined function.
const CALLEE_MAX: usize = 400;
/// Inlining may double a function's steps, and add this many.
const GROWTH_MAX: usize = 2000;
/// A call must have run 2 to this power times for each step that is inlined.
const HEAT_PER_STEP: u32 = 10;
/// The most nested inlined calls.
const DEPTH_MAX: usize = 4;

/// Returns the fast version of `function` and its branch hints. `exact` is the index of its exact version.
pub(super) fn fast_version(
    layout: &Layout<'_>,
    hot: &BTreeMap<u32, Hot<'_>>,
    function: u32,
    exact: u32,
) -> Result<(Function, Vec<BranchHint>), Error> {
    let own = &hot[&function];
    let mut writer = Writer {
        layout,
        hot,
        counter: own.counter,
        locals: own.locals.clone(),
        code: Vec::new(),
        labels: Vec::new(),
        path: Some(Path { pending: 0, weight: 1 << 32 }),
        inlined: Vec::new(),
        deepest: 0,
        room: GROWTH_MAX + own.steps.len(),
    };
    writer.body(function, &(0..own.locals.len() as u32).collect::<Vec<_>>(), u32::MAX)?;
    writer.read();

    // One check covers the stack units of every inlined call. Near a limit, the exact version decides.
    let mut out = Function::new_with_locals_types(writer.locals[own.counter as usize + 1..].iter().copied());
    let mut hints = Vec::new();
    let mut hint_unlikely = |out: &Function| {
        hints.push(BranchHint { branch_func_offset: out.byte_len() as u32, branch_hint_value: 0 });
    };
    out.instructions().local_get(own.counter).i64_const(writer.deepest).i64_add();
    out.instructions().global_get(layout.guard()).i64_and().i64_const(0).i64_ne();
    hint_unlikely(&out);
    out.instructions().if_(BlockType::Empty);
    for parameter in 0..=own.counter {
        out.instructions().local_get(parameter);
    }
    out.instructions().return_call(exact).end();
    for piece in &writer.code {
        match piece {
            Piece::Plain(instruction) => _ = out.instruction(instruction),
            Piece::Add(0) => {}
            Piece::Add(amount) => {
                out.instructions().local_get(own.counter).i64_const(*amount).i64_add().local_set(own.counter);
            }
            // Cranelift moves only a hinted branch's own target out of line, so each cold block gets a branch.
            Piece::Cold => {
                out.instructions().block(BlockType::Empty).i32_const(0);
                hint_unlikely(&out);
                out.instructions().br_if(0).end();
            }
        }
    }
    out.instructions().end();
    Ok((out, hints))
}

enum Piece<'a> {
    Plain(I<'a>),
    /// Adds to the counter's local.
    Add(i64),
    /// The basic block that begins here rarely runs.
    Cold,
}

/// The state on one way through the code.
#[derive(Clone, Copy)]
struct Path {
    pending: i64,
    /// Its estimated frequency, or 0 if it is rare.
    weight: u64,
}

#[derive(Default)]
struct Label {
    is_loop: bool,
    /// Nothing may be pending at this label, because a branch to it has no place for an addition of its own.
    is_settled: bool,
    /// Whether a branch to it carries values.
    has_values: bool,
    /// The paths that lead to its end, each with the place of its addition.
    arrivals: Vec<(Path, Option<usize>)>,
    /// For an `if` whose `else` has not begun: the path of a false condition.
    otherwise: Option<Option<Path>>,
}

struct Writer<'a, 'm> {
    layout: &'a Layout<'m>,
    hot: &'a BTreeMap<u32, Hot<'m>>,
    counter: u32,
    locals: Vec<ValType>,
    code: Vec<Piece<'m>>,
    labels: Vec<Label>,
    /// `None` in unreachable code.
    path: Option<Path>,
    /// The function and the calls that are being inlined into it.
    inlined: Vec<u32>,
    /// The most stack units that those have used together.
    deepest: i64,
    /// The number of steps that may still be inlined.
    room: usize,
}

impl<'m> Writer<'_, 'm> {
    fn push(&mut self, instructions: impl IntoIterator<Item = I<'m>>) {
        self.code.extend(instructions.into_iter().map(Piece::Plain));
    }

    /// Writes a function's steps as a block. `locals` maps its locals, and `heat_max` is the heat of the call.
    fn body(&mut self, function: u32, locals: &[u32], heat_max: u32) -> Result<(), Error> {
        let all = self.hot;
        let (hot, outside) = (&all[&function], self.labels.len());
        self.inlined.push(function);
        self.deepest = self.deepest.max(self.inlined.iter().map(|function| all[function].stack_units).sum());
        self.plain(I::Block(hot.results));
        for step in &hot.steps {
            match step {
                Step::Add(amount) => self.path.iter_mut().for_each(|path| path.pending += amount),
                Step::Read => self.read(),
                Step::Write => self.write(),
                Step::Branch(I::BrIf(depth), odds) => self.branch_if(*depth, *odds),
                Step::Branch(I::If(ty), odds) => self.begin_if(*ty, *odds),
                Step::Return => self.plain(I::Br((self.labels.len() - 1 - outside) as u32)),
                Step::Call { function, heat } => self.call(*function, heat_max.min(*heat))?,
                Step::Indirect { ty, table, place, heat, likely } => {
                    self.indirect(*ty, *table, locals[*place as usize], likely, heat_max.min(*heat))?;
                }
                Step::Plain(I::LocalGet(local)) => self.push([I::LocalGet(locals[*local as usize])]),
                Step::Plain(I::LocalSet(local)) => self.push([I::LocalSet(locals[*local as usize])]),
                Step::Plain(I::LocalTee(local)) => self.push([I::LocalTee(locals[*local as usize])]),
                Step::Plain(other) | Step::Branch(other, _) => self.plain(other.clone()),
            }
        }
        self.inlined.pop();
        Ok(())
    }

    fn read(&mut self) {
        let pending = self.path.map_or(0, |path| path.pending);
        self.push([I::LocalGet(self.counter), I::I64Const(pending), I::I64Add]);
    }

    fn write(&mut self) {
        self.push([I::LocalSet(self.counter)]);
        self.path.iter_mut().for_each(|path| path.pending = 0);
    }

    /// Brings the local up to date.
    fn settle(&mut self) {
        self.code.extend(self.path.as_mut().map(|path| Piece::Add(std::mem::take(&mut path.pending))));
    }

    /// Continues in a new basic block.
    fn begin(&mut self, path: Option<Path>) {
        self.path = path;
        self.code.extend(path.filter(|path| path.weight == 0).map(|_| Piece::Cold));
    }

    /// Leads the current path to a label. The branch itself must follow.
    fn arrive(&mut self, depth: u32, has_own_place: bool) {
        let place = self.labels.len() - 1 - depth as usize;
        if self.labels[place].is_loop || !has_own_place {
            self.labels[place].is_settled = true;
            self.settle();
            self.labels[place].arrivals.extend(self.path.map(|path| (path, None)));
        } else if let Some(path) = self.path {
            self.labels[place].arrivals.push((path, Some(self.code.len())));
            self.code.push(Piece::Add(0));
        }
    }

    fn plain(&mut self, instruction: I<'m>) {
        match &instruction {
            I::Block(ty) => self.labels.push(Label { has_values: has_values(*ty), ..Label::default() }),
            I::Loop(ty) => return self.begin_loop(*ty),
            I::Else => return self.begin_else(),
            I::End => return self.end(),
            I::Br(depth) => self.arrive(*depth, true),
            I::BrTable(depths, default) => depths.iter().chain([default]).for_each(|depth| self.arrive(*depth, false)),
            // If the fuel has run out, the host learns it here and need not repeat the run.
            I::Unreachable => {
                self.read();
                self.push([I::GlobalSet(self.layout.counter)]);
            }
            _ => {}
        }
        self.path = self.path.filter(|_| !matches!(instruction, I::Br(_) | I::BrTable(..) | I::Unreachable));
        self.push([instruction]);
    }

    /// Every loop checks the fuel, and so does every call that is not inlined. Nothing else can run for long.
    fn begin_loop(&mut self, ty: BlockType) {
        self.settle();
        self.labels.push(Label { is_loop: true, has_values: has_values(ty), ..Label::default() });
        let counter = || I::LocalGet(self.counter);
        let check = [counter(), I::I64Const(0), I::I64LtS, I::If(BlockType::Empty), counter()];
        self.push([I::Loop(ty)]);
        self.begin(self.path);
        self.push(check);
        self.push([I::GlobalSet(self.layout.counter), I::Unreachable, I::End]);
        self.begin(self.path);
    }

    fn begin_if(&mut self, ty: BlockType, odds: u32) {
        let part = |odds: u32| {
            let odds = if odds < NEVER_RAN { odds } else { 0 };
            self.path.map(|path| Path { weight: (path.weight * u64::from(odds)).div_ceil(ALWAYS.into()), ..path })
        };
        let (then, otherwise) = (part(odds), Some(part(ALWAYS.wrapping_sub(odds))));
        self.labels.push(Label { has_values: has_values(ty), otherwise, ..Label::default() });
        self.push([I::If(ty)]);
        self.begin(then);
    }

    fn begin_else(&mut self) {
        self.arrive(0, true);
        self.push([I::Else]);
        let otherwise = self.labels.last_mut().and_then(|label| label.otherwise.take());
        self.begin(otherwise.flatten());
    }

    fn branch_if(&mut self, depth: u32, odds: u32) {
        if self.labels[self.labels.len() - 1 - depth as usize].has_values {
            self.arrive(depth, false);
            return self.push([I::BrIf(depth)]);
        }
        self.begin_if(BlockType::Empty, odds);
        self.plain(I::Br(depth + 1));
        self.end();
    }

    fn end(&mut self) {
        if self.labels.last().is_some_and(|label| label.otherwise.is_some()) {
            self.begin_else();
        }
        if self.labels.last().is_some_and(|label| !label.is_loop) {
            self.arrive(0, true);
        }
        let label = self.labels.pop().unwrap_or_default();
        self.push([I::End]);
        if label.is_loop {
            return self.begin(self.path);
        }
        let usual = label.arrivals.iter().map(|(path, _)| *path).max_by_key(|path| path.weight);
        let pending = usual.filter(|_| !label.is_settled).map_or(0, |path| path.pending);
        for (path, place) in &label.arrivals {
            place.iter().for_each(|place| self.code[*place] = Piece::Add(path.pending - pending));
        }
        let weight = label.arrivals.iter().map(|(path, _)| path.weight).sum::<u64>().min(1 << 40);
        self.begin(usual.map(|_| Path { pending, weight }));
    }

    /// Pops operands of these types into new locals.
    fn pop(&mut self, types: &[ValType]) -> std::ops::Range<u32> {
        let first = self.locals.len() as u32;
        self.locals.extend(types);
        let locals = first..self.locals.len() as u32;
        self.push(locals.clone().rev().map(I::LocalSet));
        locals
    }

    fn call(&mut self, function: u32, heat: u32) -> Result<(), Error> {
        let size_max = (1 << heat.min(30) >> HEAT_PER_STEP).min(CALLEE_MAX).min(self.room);
        let may_inline = self.inlined.len() <= DEPTH_MAX && !self.inlined.contains(&function);
        let all = self.hot;
        let Some(callee) = all.get(&function).filter(|callee| may_inline && callee.steps.len() <= size_max) else {
            self.read();
            self.push([I::Call(function)]);
            self.write();
            return Ok(());
        };
        self.room -= callee.steps.len();
        let (parameters, declared) = callee.locals.split_at(callee.counter as usize);
        self.push(declared.iter().map(zero));
        let locals: Vec<u32> = self.pop(&[parameters, declared].concat()).collect();
        self.body(function, &locals, heat)
    }

    /// Calls the likely functions directly.
    fn indirect(&mut self, ty: u32, table: u32, place: u32, likely: &[(u32, u32)], heat: u32) -> Result<(), Error> {
        let signature = &self.layout.types[ty as usize];
        let results = steps::results(signature);
        let mut parameters = RoundtripReencoder.val_types(signature.params().to_vec())?;
        parameters.pop();
        let arguments = self.pop(&parameters).map(I::LocalGet);
        let mut open = 0;
        for ((slot, function), results) in likely.iter().zip(results.iter().cycle()) {
            self.push([I::LocalGet(place), I::I32Const(slot.cast_signed()), I::I32Eq]);
            self.begin_if(*results, ALWAYS - 2);
            self.push(arguments.clone());
            self.call(*function, heat.saturating_sub(open))?;
            self.begin_else();
            open += 1;
        }
        self.push(arguments);
        self.read();
        self.push([I::LocalGet(place), I::CallIndirect { type_index: ty, table_index: table }]);
        self.write();
        (0..open).for_each(|_| self.end());
        Ok(())
    }
}

/// The initial value of a local. A hot function has none of a reference type.
fn zero<'a>(ty: &ValType) -> I<'a> {
    match ty {
        ValType::I64 => I::I64Const(0),
        ValType::F32 => I::F32Const(0.0.into()),
        ValType::F64 => I::F64Const(0.0.into()),
        ValType::V128 => I::V128Const(0),
        ValType::I32 | ValType::Ref(_) => I::I32Const(0),
    }
}

fn has_values(ty: BlockType) -> bool {
    !matches!(ty, BlockType::Empty)
}
