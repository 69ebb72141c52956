//! Second pass over a function: copies its code and inserts the planned instructions.

use wasm_encoder::{BlockType, Encode, InstructionSink, ValType};

use super::counter::{self, BEYOND, STACK_BITS, STACK_MASK};
use super::function::Context;
use super::plan::{Action, Kind, Plan, Replacement};
use super::{Counter, NanRule, Options};
use crate::operators::Shape;
use crate::profile::FUNCTION_MAX;

const CANONICAL_F32: u32 = 0x7fc0_0000;
const CANONICAL_F64: u64 = 0x7ff8_0000_0000_0000;

/// Injected locals, created when first needed.
#[derive(Default)]
struct Locals {
    /// Index of the first injected local.
    first: u32,
    types: Vec<ValType>,
    counter: Option<u32>,
    level: Option<u32>,
    length: Option<u32>,
    floats: [Option<u32>; 3],
}

impl Locals {
    fn get(place: &mut Option<u32>, types: &mut Vec<ValType>, first: u32, ty: ValType) -> u32 {
        *place.get_or_insert_with(|| {
            types.push(ty);
            first + types.len() as u32 - 1
        })
    }

    fn counter(&mut self) -> u32 {
        Self::get(&mut self.counter, &mut self.types, self.first, ValType::I64)
    }

    /// Local for the stack level including this frame. Used if the counter stays in the global.
    fn level(&mut self) -> u32 {
        Self::get(&mut self.level, &mut self.types, self.first, ValType::I64)
    }

    /// Scratch local for a length or a table index.
    fn length(&mut self) -> u32 {
        Self::get(&mut self.length, &mut self.types, self.first, ValType::I32)
    }

    fn float(&mut self, shape: Shape) -> u32 {
        let (place, ty) = match shape {
            Shape::F32 => (0, ValType::F32),
            Shape::F64 => (1, ValType::F64),
            Shape::F32x4 | Shape::F64x2 => (2, ValType::V128),
        };
        Self::get(&mut self.floats[place], &mut self.types, self.first, ty)
    }
}

/// Appends one length-prefixed function to `out`, stopping early if it exceeds the size limit.
///
/// Returns its size in bytes with all rules injected, even if this engine needs fewer, so that every engine accepts the
/// same modules.
pub(super) fn emit(body: &[u8], plan: &Plan, global: u32, context: Context<'_>, out: &mut Vec<u8>) -> u64 {
    let function = written(body, plan, global, context);
    let mut longest = function.len();
    if context.options.nan == NanRule::Engine && plan.canonicalises() {
        let options = Options { nan: NanRule::Injected, ..context.options };
        longest = written(body, plan, global, Context { options, ..context }).len();
    }
    (function.len() as u32).encode(out);
    out.extend_from_slice(&function);
    longest as u64
}

/// Encodes the function without its length prefix.
fn written(body: &[u8], plan: &Plan, global: u32, context: Context<'_>) -> Vec<u8> {
    let mut code = Vec::with_capacity(body.len() * 2);
    let mut groups = plan.local_groups.clone();
    let mut locals = Locals { first: plan.locals, ..Locals::default() };
    if context.passes() {
        // The counter becomes the last parameter. The local that had this index moves to the end.
        locals.first += 1;
        locals.counter = Some(plan.parameters);
        if let Some(first) = groups.iter_mut().find(|group| group.0 > 0) {
            first.0 -= 1;
            let moved = (1, first.1);
            groups.push(moved);
        }
    }
    let units = if context.options.stack { plan.stack.cast_signed() } else { 0 };
    let mut writer = Writer { plan, global, context, units, locals, code: &mut code };
    let mut copied = plan.code_at as usize;
    for action in &plan.actions {
        let at = action.at as usize;
        writer.code.extend_from_slice(&body[copied..at]);
        copied = at;
        writer.action(action);
        if let Kind::Replacement { end, .. } = action.kind {
            copied = end as usize;
        }
        if writer.code.len() as u64 > FUNCTION_MAX {
            return code;
        }
    }
    writer.code.extend_from_slice(&body[copied..]);
    groups.extend(writer.locals.types.iter().map(|ty| (1, *ty)));

    let mut head = Vec::new();
    (groups.len() as u32).encode(&mut head);
    for (count, ty) in groups {
        count.encode(&mut head);
        ty.encode(&mut head);
    }
    head.extend_from_slice(&code);
    head
}

struct Writer<'a> {
    plan: &'a Plan,
    /// Index of the counter global.
    global: u32,
    context: Context<'a>,
    /// Stack units of one call.
    units: i64,
    locals: Locals,
    code: &'a mut Vec<u8>,
}

impl Writer<'_> {
    fn sink(&mut self) -> InstructionSink<'_> {
        InstructionSink::new(self.code)
    }

    fn action(&mut self, action: &Action) {
        if let Kind::Canonical { shape: Some(shape), needed: true } = action.kind
            && self.context.options.nan == NanRule::Injected
        {
            self.canonical(shape);
        }
        if self.context.options.fuel == Counter::Off {
            return;
        }
        match action.kind {
            Kind::Entry { fuel } => self.entry(fuel),
            Kind::Charge { fuel, check } => self.charge(fuel, check),
            Kind::Publish => self.publish(),
            Kind::Reload { caught } => self.reload(caught),
            Kind::HostCheck => self.host_check(),
            Kind::Leave => self.leave(),
            Kind::Finish { caught } => self.finish(caught),
            Kind::Replacement { of, .. } => self.replacement(of),
            Kind::Bulk { per, every } => self.bulk(per, every),
            Kind::Canonical { .. } => {}
        }
    }

    fn get_counter(&mut self) {
        if self.plan.global_counter {
            let global = self.global;
            self.sink().global_get(global);
        } else {
            let local = self.locals.counter();
            self.sink().local_get(local);
        }
    }

    fn set_counter(&mut self) {
        if self.plan.global_counter {
            let global = self.global;
            self.sink().global_set(global);
        } else {
            let local = self.locals.counter();
            self.sink().local_set(local);
        }
    }

    /// Sets the counter to the number on the stack and leaves it there.
    fn tee_counter(&mut self) {
        if self.plan.global_counter {
            self.set_counter();
            self.get_counter();
        } else {
            let local = self.locals.counter();
            self.sink().local_tee(local);
        }
    }

    fn publish(&mut self) {
        if !self.plan.global_counter {
            let (local, global) = (self.locals.counter(), self.global);
            self.sink().local_get(local).global_set(global);
        }
    }

    /// Copies the global into the local. After a possible catch, the local keeps its own stack level.
    fn reload(&mut self, caught: bool) {
        if self.plan.global_counter {
            return;
        }
        let (local, global) = (self.locals.counter(), self.global);
        self.sink().global_get(global);
        if caught && self.units != 0 {
            self.sink().i64_const(!STACK_MASK).i64_and();
            self.sink().local_get(local).i64_const(STACK_MASK).i64_and().i64_or();
        }
        self.sink().local_set(local);
    }

    /// Charges the stack units and the first block's fuel, and checks both limits with one branch.
    fn entry(&mut self, fuel: u64) {
        let (global, units) = (self.global, self.units);
        if self.context.passes() {
            let passed = self.plan.parameters;
            self.sink().local_get(passed);
        } else {
            self.get_counter();
        }
        self.sink().i64_const(units - price(fuel)).i64_add();
        self.tee_counter();
        self.sink().i64_const(if units == 0 { i64::MIN } else { BEYOND }).i64_and();
        self.sink().i64_const(0).i64_ne().if_(BlockType::Empty);
        self.publish();
        self.sink().unreachable().end();
        if self.plan.global_counter && units != 0 {
            let level = self.locals.level();
            self.sink().global_get(global).i64_const(STACK_MASK).i64_and().local_set(level);
        }
        if let Some(ty) = self.plan.wrapped {
            self.sink().block(ty);
        }
    }

    fn charge(&mut self, fuel: u64, check: bool) {
        self.set_level();
        if fuel > 0 {
            self.get_counter();
            self.sink().i64_const(price(fuel)).i64_sub();
            if check {
                self.tee_counter();
            } else {
                self.set_counter();
            }
        } else if check {
            self.get_counter();
        }
        if check {
            self.sink().i64_const(0).i64_lt_s().if_(BlockType::Empty);
            self.publish();
            self.sink().unreachable().end();
        }
    }

    /// Restores the stack level if the counter stays in the global, because an exception may have changed it.
    fn set_level(&mut self) {
        if self.plan.global_counter && self.units != 0 {
            let (level, global) = (self.locals.level(), self.global);
            self.sink().global_get(global).i64_const(!STACK_MASK).i64_and();
            self.sink().local_get(level).i64_or().global_set(global);
        }
    }

    /// Releases the function's stack units and returns the counter to the caller.
    fn leave(&mut self) {
        let (passes, units) = (self.context.passes(), self.units);
        if units == 0 && !passes {
            return;
        }
        self.get_counter();
        if units != 0 {
            self.sink().i64_const(units).i64_sub();
        }
        if !passes {
            self.set_counter();
        }
    }

    fn finish(&mut self, caught: bool) {
        if self.plan.wrapped.is_some() {
            self.sink().end();
            if caught {
                self.reload(true);
                self.set_level();
            }
        }
        self.leave();
    }

    /// Traps before a host call if the fuel is exhausted. The global is already up to date.
    fn host_check(&mut self) {
        self.get_counter();
        self.sink().i64_const(0).i64_lt_s().if_(BlockType::Empty).unreachable().end();
    }

    fn replacement(&mut self, of: Replacement) {
        let Context { passing_types, import_wrappers, .. } = self.context;
        let moved = self.plan.locals;
        match of {
            Replacement::Call { function } => {
                self.get_counter();
                self.sink().call(function);
                self.set_counter();
            }
            Replacement::CallIndirect { ty, table } => {
                let place = self.locals.length();
                self.sink().local_set(place);
                self.get_counter();
                self.sink().local_get(place).call_indirect(table, passing_types + ty);
                self.set_counter();
            }
            Replacement::RefFunc { import } => {
                self.sink().ref_func(import_wrappers + import);
            }
            Replacement::LocalGet => {
                self.sink().local_get(moved);
            }
            Replacement::LocalSet => {
                self.sink().local_set(moved);
            }
            Replacement::LocalTee => {
                self.sink().local_tee(moved);
            }
        }
    }

    /// Charges a bulk operation by length. The length is a `u32`, so the product fits in 64 bits and the counter cannot
    /// wrap (a test of the price table checks this).
    fn bulk(&mut self, per: u32, every: u32) {
        let length = self.locals.length();
        self.sink().local_set(length);
        self.get_counter();
        self.sink().local_get(length).i64_extend_i32_u();
        if per != 1 {
            self.sink().i64_const(per.into()).i64_mul();
        }
        if every != 1 {
            self.sink().i64_const(every.into()).i64_div_u();
        }
        self.sink().i64_const(STACK_BITS.into()).i64_shl().i64_sub();
        self.set_counter();
        self.publish();
        self.get_counter();
        self.sink().i64_const(0).i64_lt_s().if_(BlockType::Empty).unreachable().end();
        self.sink().local_get(length);
    }

    /// Emits `x == x ? x : NaN` for each lane. For vectors this sits behind a rarely taken branch; otherwise each
    /// addition in a sum would wait for the comparison. For scalars, compilers turn `select` into such a branch.
    fn canonical(&mut self, shape: Shape) {
        let local = self.locals.float(shape);
        let mut sink = self.sink();
        match shape {
            Shape::F32 => {
                sink.local_tee(local).f32_const(f32::from_bits(CANONICAL_F32).into());
                sink.local_get(local).local_get(local).f32_eq().select();
            }
            Shape::F64 => {
                sink.local_tee(local).f64_const(f64::from_bits(CANONICAL_F64).into());
                sink.local_get(local).local_get(local).f64_eq().select();
            }
            Shape::F32x4 => {
                sink.local_tee(local).local_get(local).f32x4_ne().v128_any_true().if_(BlockType::Empty);
                sink.local_get(local).v128_const(i128::from_ne_bytes(lanes(CANONICAL_F32.to_ne_bytes())));
                sink.local_get(local).local_get(local).f32x4_eq().v128_bitselect().local_set(local).end();
                sink.local_get(local);
            }
            Shape::F64x2 => {
                sink.local_tee(local).local_get(local).f64x2_ne().v128_any_true().if_(BlockType::Empty);
                sink.local_get(local).v128_const(i128::from_ne_bytes(lanes(CANONICAL_F64.to_ne_bytes())));
                sink.local_get(local).local_get(local).f64x2_eq().v128_bitselect().local_set(local).end();
                sink.local_get(local);
            }
        }
    }
}

/// The amount to subtract from the counter for `fuel`.
fn price(fuel: u64) -> i64 {
    counter::with_fuel(fuel.cast_signed())
}

/// A vector with the same bytes in each lane.
fn lanes<const N: usize>(lane: [u8; N]) -> [u8; 16] {
    std::array::from_fn(|at| lane[at % N])
}
