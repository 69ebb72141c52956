//! Reads an instrumented function back as its own instructions and its changes of the counter.
//!
//! The patterns mirror `instrument/emit.rs`. Only injected code names the counter, so a program cannot imitate them.

use std::collections::BTreeMap;

use wasm_encoder::reencode::{Error, Reencode, RoundtripReencoder};
use wasm_encoder::{BlockType, Instruction as I, MemArg, ValType};
use wasmparser::{ContType, FrameKind, FuncType, ModuleArity, RefType, SubType};

use super::layout::Layout;
use super::training::{NEVER_RAN, is_site};
use crate::instrument::stack_of;

/// The largest constant that moves into an access. A sum that wraps around then traps, and programs rarely do that to
/// reach the lowest addresses.
const OFFSET_MAX: i32 = 1 << 16;

pub(super) enum Step<'a> {
    /// Adds a constant to the counter.
    Add(i64),
    /// Pushes the counter.
    Read,
    /// Pops the counter.
    Write,
    /// `if` or `br_if`, with the odds of a true condition.
    Branch(I<'a>, u32),
    /// A call that passes the counter, with the logarithm of its count.
    Call {
        function: u32,
        heat: u32,
    },
    /// The same through a table. The slot is in the local `place`, and `likely` has the usual ones with their functions.
    Indirect {
        ty: u32,
        table: u32,
        place: u32,
        heat: u32,
        likely: Vec<(u32, u32)>,
    },
    /// Returns the results on the stack, and the counter.
    Return,
    Plain(I<'a>),
}

/// A function that can have a fast version.
pub(super) struct Hot<'a> {
    /// Its parameters and locals.
    pub locals: Vec<ValType>,
    /// The local of the counter, which is the last parameter.
    pub counter: u32,
    /// Its results without the counter.
    pub results: BlockType,
    pub stack_units: i64,
    /// They end with the `end` of the function.
    pub steps: Vec<Step<'a>>,
}

/// The functions of a profile, except those that must stay exact.
pub(super) fn of_profile<'a>(layout: &Layout<'a>, profile: &str) -> Result<BTreeMap<u32, Hot<'a>>, Error> {
    let mut found = BTreeMap::new();
    for mut words in profile.lines().map(str::split_whitespace) {
        let defined = layout.imports..layout.types_of.len() as u32;
        let Some(index) = words.next().and_then(|word| word.parse().ok()).filter(|index| defined.contains(index))
        else {
            continue;
        };
        let mut sites = words.map(|word| word.split(',').filter_map(|number| number.parse().ok()).collect());
        let code = instructions(layout, index)?.into_iter();
        let (code, notes): (Vec<_>, Vec<_>) = code
            .map(|instruction| {
                let note = if is_site(&instruction) { sites.next().unwrap_or_default() } else { Vec::new() };
                (instruction, note)
            })
            .unzip();
        let mut locals = RoundtripReencoder.val_types(layout.ty(index).params().to_vec())?;
        for group in layout.body(index).get_locals_reader()? {
            let (count, ty) = group?;
            locals.extend(vec![RoundtripReencoder.val_type(ty)?; count as usize]);
        }
        found.extend(lift(layout, index, locals, &code, &notes).map(|hot| (index, hot)));
    }
    Ok(found)
}

/// The result types of a function that passes the counter, if a block can have them without a type of its own.
pub(super) fn results(ty: &FuncType) -> Option<BlockType> {
    match ty.results() {
        [_] => Some(BlockType::Empty),
        [result, _] => Some(BlockType::Result((*result).try_into().ok()?)),
        _ => None,
    }
}

/// Returns `None` for a wrapper, and for a function that calls the host, throws or catches: those need the global.
fn lift<'a>(
    layout: &Layout<'_>,
    index: u32,
    locals: Vec<ValType>,
    code: &[I<'a>],
    notes: &[Vec<u32>],
) -> Option<Hot<'a>> {
    let counter = layout.ty(index).params().len().checked_sub(1)? as u32;
    let [I::LocalGet(first), I::I64Const(entry), I::I64Add, I::LocalTee(_), I::I64Const(_), I::I64And, ..] = *code
    else {
        return None;
    };
    let [I::I64Const(0), I::I64Ne, I::If(_), I::LocalGet(_), I::GlobalSet(global), I::Unreachable, I::End, ..] =
        code[6..]
    else {
        return None;
    };
    if (first, global) != (counter, layout.counter) || locals.iter().any(|ty| matches!(ty, ValType::Ref(_))) {
        return None;
    }
    let (mut steps, mut at) = (vec![Step::Add(entry)], 13);
    while at < code.len() {
        let number = |ahead: usize, otherwise| notes[at + ahead].first().copied().unwrap_or(otherwise);
        let (step, length) = match (&code[at], &code[at + 1..]) {
            (I::LocalGet(local), rest) if *local == counter => match *rest {
                [I::I64Const(price), I::I64Sub, I::LocalSet(to), ..] if to == counter => (Step::Add(-price), 4),
                [I::I64Const(price), I::I64Sub, I::LocalTee(to), ..] if to == counter && is_check(&rest[3..]) => {
                    (Step::Add(-price), 11)
                }
                [I::I64Const(units), I::I64Sub, I::Return, ..] => {
                    steps.push(Step::Add(-units));
                    (Step::Return, 4)
                }
                [I::I64Const(units), I::I64Sub, I::End] => (Step::Add(-units), 3),
                [I::Call(function), I::LocalSet(to), ..] if to == counter => {
                    (Step::Call { function, heat: number(1, 0) }, 3)
                }
                [I::LocalGet(place), I::CallIndirect { type_index: ty, table_index: table }, I::LocalSet(_), ..] => {
                    let slots = notes[at + 2].iter().skip(1).filter(|_| table == 0);
                    let likely = slots.filter_map(|slot| Some((*slot, *layout.slots.get(slot)?)));
                    let likely = likely.filter(|(_, function)| *layout.ty(*function) == layout.types[ty as usize]);
                    (Step::Indirect { ty, table, place, heat: number(2, 0), likely: likely.collect() }, 4)
                }
                [I::GlobalSet(_), ..] => (Step::Add(0), 2),
                _ if is_check(rest) => (Step::Add(0), 8),
                _ => (Step::Read, 1),
            },
            (I::LocalSet(local), _) if *local == counter => (Step::Write, 1),
            (I::LocalTee(local), _) if *local == counter => return None,
            (I::GlobalGet(global) | I::GlobalSet(global), _) if *global == layout.counter => return None,
            (I::Call(_) | I::CallIndirect { .. } | I::Return | I::TryTable(..) | I::Throw(_) | I::ThrowRef, _) => {
                return None;
            }
            (branch @ (I::If(_) | I::BrIf(_)), _) => (Step::Branch(branch.clone(), number(0, NEVER_RAN)), 1),
            (other, _) => (Step::Plain(other.clone()), 1),
        };
        steps.push(step);
        at += length;
    }
    steps.retain(|step| !matches!(step, Step::Add(0)));
    let stack_units = stack_of(entry).cast_signed();
    Some(Hot { locals, counter, results: results(layout.ty(index))?, stack_units, steps })
}

/// Whether `code` begins with a check of the fuel limit, which follows the counter.
fn is_check(code: &[I<'_>]) -> bool {
    matches!(code, [I::I64Const(0), I::I64LtS, I::If(_), I::LocalGet(_), I::GlobalSet(_), I::Unreachable, I::End, ..])
}

/// A function's instructions. The constant in an address `x + constant` moves into the offset of its access.
fn instructions<'a>(layout: &Layout<'a>, function: u32) -> Result<Vec<I<'a>>, Error> {
    let mut code = Vec::new();
    // For each of the topmost operands that is such a sum: the place of its constant.
    let mut sums: Vec<Option<usize>> = Vec::new();
    for operator in layout.body(function).get_operators_reader()? {
        let operator = operator?;
        // Control instructions and calls have no arity without a module.
        let (taken, given) = operator.operator_arity(&NoModule).unwrap_or((u32::MAX, 0));
        let first = sums.len().checked_sub(taken as usize);
        let address = first.filter(|_| taken > 0).and_then(|first| sums[first]);
        let mut offset = Offset { added: 0, is_used: false };
        if let Some(I::I32Const(constant)) = address.map(|at| &code[at]) {
            offset.added = constant.cast_unsigned().into();
        }
        let instruction = offset.instruction(operator)?;
        if let Some(at) = address.filter(|_| offset.is_used) {
            code[at..at + 2].fill(I::Nop);
        }
        sums.truncate(first.unwrap_or(0));
        let is_sum = matches!((code.last(), &instruction), (Some(I::I32Const(0..=OFFSET_MAX)), I::I32Add));
        sums.extend((0..given).map(|_| is_sum.then(|| code.len() - 1)));
        if matches!(instruction, I::Block(_) | I::Loop(_) | I::If(_) | I::TryTable(..) | I::Unreachable) {
            sums.clear();
        }
        code.push(instruction);
    }
    code.retain(|instruction| !matches!(instruction, I::Nop));
    Ok(code)
}

/// Adds to the offset of an instruction that accesses memory. The address is always its first operand.
struct Offset {
    added: u64,
    is_used: bool,
}

impl Reencode for Offset {
    type Error = std::convert::Infallible;

    fn mem_arg(&mut self, access: wasmparser::MemArg) -> Result<MemArg, Error> {
        let sum = u32::try_from(access.offset + self.added).ok();
        self.is_used = sum.is_some();
        Ok(MemArg { offset: sum.map_or(access.offset, u64::from), ..RoundtripReencoder.mem_arg(access)? })
    }
}

struct NoModule;

#[rustfmt::skip]
impl ModuleArity for NoModule {
    fn sub_type_at(&self, _: u32) -> Option<&SubType> { None }
    fn tag_type_arity(&self, _: u32) -> Option<(u32, u32)> { None }
    fn type_index_of_function(&self, _: u32) -> Option<u32> { None }
    fn func_type_of_cont_type(&self, _: &ContType) -> Option<&FuncType> { None }
    fn sub_type_of_ref_type(&self, _: &RefType) -> Option<&SubType> { None }
    fn control_stack_height(&self) -> u32 { 0 }
    fn label_block(&self, _: u32) -> Option<(wasmparser::BlockType, FrameKind)> { None }
}
