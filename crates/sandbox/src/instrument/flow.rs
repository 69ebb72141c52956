//! First pass over a function: finds its metered blocks and plans the injected code.
//!
//! A function keeps the counter in a local, receives it as its last parameter and returns it as its last result. The
//! exported global must be up to date wherever it can be observed: at host calls, at throws and at every instruction
//! that may trap. The local is always up to date; `ahead` is set while the global lags behind it.
//!
//! The counter also holds the stack units in use. A function adds its units on entry and removes them at every exit, so
//! the local always has the correct level. After an exception the global has the thrower's level, so a handler restores
//! the level from its local.

use wasmparser::{Catch, FrameKind, Operator};

use super::function::Context;
use super::plan::{Action, Kind, has_length};
use crate::operators::OperatorInfo;

/// Maximum fuel along a path between two limit checks.
const CHECK_DISTANCE: u64 = 10_000;
/// The assumed distance since the last check when a call returns, because the callee's last charges were unchecked.
const DISTANCE_AFTER_CALL: u64 = CHECK_DISTANCE - 1_000;
/// A block leaves its limit check to the callee if it reaches a call within this much fuel.
const CHECKED_BY_CALLEE: u64 = 1_000;

/// A branch target.
struct Label {
    kind: FrameKind,
    /// A branch targets the label's end, so a metered block starts there.
    targeted: bool,
    /// A catch clause targets the label's end, so the fuel must be reloaded from the global there.
    caught: bool,
    /// The most unchecked fuel on any branch to the label's end.
    distance: u64,
    /// For `if`: the unchecked fuel at the condition, from which `else` continues.
    distance_at_if: u64,
}

impl Label {
    fn new(kind: FrameKind, distance: u64) -> Self {
        Self { kind, targeted: false, caught: false, distance: 0, distance_at_if: distance }
    }
}

/// The state of the pass.
pub(super) struct Flow {
    pub actions: Vec<Action>,
    /// A branch or catch clause targets the function's own label. Code cannot be injected there, so the body is wrapped
    /// in a block.
    pub wrapped: bool,
    /// The counter stays in the global, because a local cannot track it through this control flow.
    pub global_counter: bool,
    imports: u32,
    /// An indirect call may reach the host directly.
    imports_escape: bool,
    labels: Vec<Label>,
    /// The action that charges the current block.
    block: usize,
    distance: u64,
    reachable: bool,
    ahead: bool,
}

impl Flow {
    /// Starts a function whose entry costs `entry` fuel and whose first instruction is at `at`.
    pub fn new(actions: Vec<Action>, context: Context<'_>, at: u32, entry: u64) -> Self {
        let mut flow = Self {
            actions,
            wrapped: false,
            global_counter: false,
            imports: context.imports,
            imports_escape: context.imports_escape && !context.passes(),
            labels: vec![Label::new(FrameKind::Block, 0)],
            block: 0,
            distance: entry,
            reachable: true,
            ahead: true,
        };
        flow.push(at, Kind::Entry { fuel: entry });
        flow
    }

    fn push(&mut self, at: u32, kind: Kind) {
        self.actions.push(Action { at, kind });
    }

    /// Charges for the instruction at `at` and plans the code that must precede it.
    pub fn before(&mut self, at: u32, operator: &Operator<'_>, facts: &OperatorInfo) {
        let price = match operator {
            Operator::TryTable { try_table } => facts.price.of(try_table.catches.len() as u64),
            _ => u64::from(facts.price.fuel),
        };
        self.pay(at, price);
        if has_length(operator) {
            self.push(at, Kind::Bulk { per: facts.price.per, every: facts.price.every });
            (self.ahead, self.distance) = (false, 0);
            return;
        }
        if facts.traps {
            self.publish(at);
        }
        match operator {
            Operator::Call { function_index } => self.before_call(at, *function_index < self.imports),
            Operator::CallIndirect { .. } => {
                // An indirect call traps if the table has no matching function.
                self.publish(at);
                self.before_call(at, self.imports_escape);
            }
            Operator::Throw { .. } | Operator::ThrowRef => self.publish(at),
            Operator::Return => self.push(at, Kind::Leave),
            Operator::Br { relative_depth } | Operator::BrIf { relative_depth } => {
                self.before_branch(at, [*relative_depth]);
            }
            Operator::BrTable { targets } => {
                self.before_branch(at, targets.targets().filter_map(Result::ok).chain([targets.default()]));
            }
            Operator::TryTable { try_table } => self.catches(&try_table.catches),
            Operator::End => self.before_end(at),
            _ => {}
        }
    }

    /// Updates the state after an instruction, and opens a metered block if one starts at offset `next`.
    pub fn after(&mut self, next: u32, operator: &Operator<'_>) {
        match operator {
            Operator::Block { .. } => self.labels.push(Label::new(FrameKind::Block, 0)),
            Operator::TryTable { .. } => self.labels.push(Label::new(FrameKind::TryTable, 0)),
            Operator::Loop { .. } => {
                self.labels.push(Label::new(FrameKind::Loop, 0));
                self.open(next, true);
            }
            Operator::If { .. } => {
                self.labels.push(Label::new(FrameKind::If, self.distance));
                self.open(next, false);
            }
            Operator::Else => {
                let (reachable, distance) = (self.reachable, self.distance);
                if let Some(label) = self.labels.last_mut() {
                    label.kind = FrameKind::Else;
                    if reachable {
                        label.distance = label.distance.max(distance);
                    }
                    self.distance = label.distance_at_if;
                }
                self.reachable = true;
                self.open(next, false);
            }
            Operator::End => self.after_end(next),
            Operator::BrIf { .. } => self.open(next, false),
            Operator::Br { .. }
            | Operator::BrTable { .. }
            | Operator::Return
            | Operator::Unreachable
            | Operator::Throw { .. }
            | Operator::ThrowRef => {
                self.reachable = false;
                self.open(next, false);
            }
            Operator::Call { function_index } if *function_index < self.imports => {
                self.push(next, Kind::Reload { caught: false });
                self.distance = self.distance.max(DISTANCE_AFTER_CALL);
            }
            Operator::Call { .. } | Operator::CallIndirect { .. } => {
                self.ahead = true;
                self.distance = self.distance.max(DISTANCE_AFTER_CALL);
            }
            _ => {}
        }
    }

    /// Adds a price to the current block, splitting the block if a limit check is due.
    fn pay(&mut self, at: u32, price: u64) {
        if price == 0 {
            return;
        }
        if self.distance + price > CHECK_DISTANCE {
            self.open(at, true);
        }
        self.distance += price;
        match &mut self.actions[self.block].kind {
            Kind::Entry { fuel } | Kind::Charge { fuel, .. } => *fuel += price,
            _ => unreachable!("a block begins with an action that charges"),
        }
    }

    /// Starts a metered block at `at`.
    fn open(&mut self, at: u32, check: bool) {
        self.block = self.actions.len();
        self.push(at, Kind::Charge { fuel: 0, check });
        self.ahead = true;
        if check {
            self.distance = 0;
        }
    }

    /// Brings the global up to date.
    fn publish(&mut self, at: u32) {
        if self.ahead {
            self.push(at, Kind::Publish);
            self.ahead = false;
        }
    }

    /// Guest functions check the limit on entry. A host call needs a check at the call site.
    fn before_call(&mut self, at: u32, may_be_host: bool) {
        if let Kind::Charge { fuel, check } = &mut self.actions[self.block].kind {
            *check &= *fuel > CHECKED_BY_CALLEE;
        }
        if may_be_host {
            self.publish(at);
            self.push(at, Kind::HostCheck);
        }
    }

    fn before_branch(&mut self, at: u32, depths: impl IntoIterator<Item = u32>) {
        let mut caught = false;
        for depth in depths {
            let Some(place) = self.labels.len().checked_sub(depth as usize + 1) else { continue };
            let label = &mut self.labels[place];
            self.wrapped |= place == 0;
            caught |= label.caught;
            if label.kind != FrameKind::Loop {
                label.targeted = true;
                label.distance = label.distance.max(self.distance);
            }
        }
        if caught {
            self.publish(at);
        }
    }

    /// Records the clauses of a `try_table`. Their label depths are relative to the enclosing block.
    fn catches(&mut self, clauses: &[Catch]) {
        for clause in clauses {
            let (Catch::One { label, .. }
            | Catch::OneRef { label, .. }
            | Catch::All { label }
            | Catch::AllRef { label }) = clause;
            let Some(place) = self.labels.len().checked_sub(*label as usize + 1) else { continue };
            let label = &mut self.labels[place];
            // It is too late to publish the counter on earlier branches to this label, on the other paths to the end of
            // an `if`, or at the start of a loop.
            let unpublished = label.targeted && !label.caught;
            let passed = matches!(label.kind, FrameKind::Loop | FrameKind::If | FrameKind::Else);
            self.wrapped |= place == 0;
            self.global_counter |= passed || unpublished;
            label.targeted = true;
            label.caught = true;
            label.distance = label.distance.max(DISTANCE_AFTER_CALL);
        }
    }

    fn before_end(&mut self, at: u32) {
        let last = self.labels.len() == 1;
        let caught = self.labels.last().is_some_and(|label| label.caught);
        if caught {
            self.publish(at);
        }
        if last {
            self.push(at, Kind::Finish { caught });
        }
    }

    fn after_end(&mut self, next: u32) {
        let Some(label) = self.labels.pop() else { return };
        if self.labels.is_empty() {
            return;
        }
        if !starts_block(&label) {
            return;
        }
        self.distance = if self.reachable { self.distance.max(label.distance) } else { label.distance };
        if label.kind == FrameKind::If {
            // Without `else`, a false condition leads here too.
            self.distance = self.distance.max(label.distance_at_if);
        }
        self.reachable = true;
        if label.caught {
            self.push(next, Kind::Reload { caught: true });
        }
        self.open(next, false);
    }
}

/// Whether control can reach a label's end other than by falling through.
fn starts_block(label: &Label) -> bool {
    label.targeted || matches!(label.kind, FrameKind::If | FrameKind::Else)
}
