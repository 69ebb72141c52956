//! Reaching definitions of float locals.
//!
//! Compilers reuse one local for many variables: an integer counter in one loop may be a float sum in the next. The
//! analysis therefore distinguishes the definitions of a local, and joins them only where control flow merges and the
//! result is read.

/// An instruction that is relevant to the analysis.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// A write to a float local. `value` is an identifier chosen by the caller.
    Set {
        local: u32,
        value: u32,
    },
    /// A read of a float local. `read` is an identifier chosen by the caller.
    Get {
        local: u32,
        read: u32,
    },
    /// `block`, or `try_table` without clauses.
    Block,
    Loop,
    If,
    Else,
    End,
    /// A branch that may be taken, with its relative depth.
    Branch(u32),
    /// Control does not fall through to the next instruction.
    Leave,
}

/// Index of a definition: a local's initial value, a `set`, or a merge of control flow.
pub(super) type Definition = u32;

/// The data flow graph of a function's locals.
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// Number of definitions. The first ones are the initial values of the locals.
    pub defs: u32,
    /// Edges from a definition to the merge that it flows into.
    pub edges: Vec<(Definition, Definition)>,
    /// For each `set`, in event order: its definition and the caller's identifier.
    pub sets: Vec<(Definition, u32)>,
    /// For each `get`, in event order: the definition that it reads and the caller's identifier.
    pub gets: Vec<(Definition, u32)>,
    /// The analysis was skipped, so any definition may hold any bits.
    pub unknown: bool,
}

/// Analyses a function with `locals` locals. Returns `None` after `budget` steps, because a crafted function can take
/// quadratic time.
pub(super) fn trace(events: &[Event], locals: u32, budget: usize) -> Option<Trace> {
    let changed = changed(events, budget)?;
    let mut walk = Walk {
        trace: Trace { defs: locals, ..Trace::default() },
        state: (0..locals).collect(),
        frames: Vec::new(),
        reachable: true,
        left: budget,
    };
    let mut opened = changed.iter();
    for event in events {
        match *event {
            Event::Set { local, value } => {
                let def = walk.new_defs(1);
                walk.state[local as usize] = def;
                walk.trace.sets.push((def, value));
            }
            Event::Get { local, read } => walk.trace.gets.push((walk.state[local as usize], read)),
            Event::Block | Event::Loop | Event::If => walk.open(*event, opened.next()?)?,
            Event::Else => walk.otherwise()?,
            Event::End => walk.close()?,
            Event::Branch(depth) => {
                if let Some(frame) = walk.frames.len().checked_sub(depth as usize + 1) {
                    walk.join(frame)?;
                }
            }
            Event::Leave => walk.reachable = false,
        }
    }
    Some(walk.trace)
}

/// For each block, in opening order: the locals that it writes.
fn changed(events: &[Event], budget: usize) -> Option<Vec<Vec<u32>>> {
    let mut all: Vec<Vec<u32>> = Vec::new();
    let mut open: Vec<usize> = Vec::new();
    let mut left = budget;
    for event in events {
        match event {
            Event::Block | Event::Loop | Event::If => {
                open.push(all.len());
                all.push(Vec::new());
            }
            Event::Set { local, .. } => {
                if let Some(&block) = open.last() {
                    all[block].push(*local);
                }
            }
            Event::End => {
                let Some(block) = open.pop() else { continue };
                all[block].sort_unstable();
                all[block].dedup();
                left = left.checked_sub(all[block].len())?;
                if let Some(&outer) = open.last() {
                    let (before, inner) = all.split_at_mut(block);
                    before[outer].extend_from_slice(&inner[0]);
                }
            }
            _ => {}
        }
    }
    Some(all)
}

struct Frame<'a> {
    kind: Event,
    /// Locals written inside the block.
    changed: &'a [u32],
    /// The first of the merge definitions at the block's label, one per changed local.
    label: Option<Definition>,
    /// For `if`: the definitions of the changed locals on entry.
    before: Vec<Definition>,
    reachable_before: bool,
}

struct Walk<'a> {
    trace: Trace,
    /// The current definition of each local.
    state: Vec<Definition>,
    frames: Vec<Frame<'a>>,
    reachable: bool,
    left: usize,
}

impl<'a> Walk<'a> {
    fn new_defs(&mut self, count: usize) -> Definition {
        let first = self.trace.defs;
        self.trace.defs += count as u32;
        first
    }

    fn open(&mut self, kind: Event, changed: &'a [u32]) -> Option<()> {
        let before = match kind {
            Event::If => changed.iter().map(|local| self.state[*local as usize]).collect(),
            _ => Vec::new(),
        };
        self.left = self.left.checked_sub(before.len())?;
        self.frames.push(Frame { kind, changed, label: None, before, reachable_before: self.reachable });
        if matches!(kind, Event::Loop) {
            self.join(self.frames.len() - 1)?;
            self.enter_label(self.frames.len() - 1);
        }
        Some(())
    }

    /// Adds edges from the current definitions to a frame's label.
    fn join(&mut self, frame: usize) -> Option<()> {
        if !self.reachable {
            return Some(());
        }
        let changed = self.frames[frame].changed;
        self.left = self.left.checked_sub(changed.len())?;
        let label = match self.frames[frame].label {
            Some(label) => label,
            None => self.new_defs(changed.len()),
        };
        self.frames[frame].label = Some(label);
        for (&local, def) in changed.iter().zip(label..) {
            let from = self.state[local as usize];
            if from != def {
                self.trace.edges.push((from, def));
            }
        }
        Some(())
    }

    /// Continues at a frame's label.
    fn enter_label(&mut self, frame: usize) {
        let frame = &self.frames[frame];
        let Some(label) = frame.label else { return };
        self.reachable = true;
        for (&local, def) in frame.changed.iter().zip(label..) {
            self.state[local as usize] = def;
        }
    }

    fn otherwise(&mut self) -> Option<()> {
        let at = self.frames.len().checked_sub(1)?;
        self.join(at)?;
        self.back_to_the_start(at);
        self.frames[at].kind = Event::Else;
        Some(())
    }

    fn back_to_the_start(&mut self, frame: usize) {
        let frame = &self.frames[frame];
        self.reachable = frame.reachable_before;
        for (&local, &def) in frame.changed.iter().zip(&frame.before) {
            self.state[local as usize] = def;
        }
    }

    fn close(&mut self) -> Option<()> {
        let Some(at) = self.frames.len().checked_sub(1) else { return Some(()) };
        let kind = self.frames[at].kind;
        // Merge the fall-through path and, for an `if` without `else`, the path that skips it.
        if matches!(kind, Event::If | Event::Else) || (matches!(kind, Event::Block) && self.frames[at].label.is_some())
        {
            self.join(at)?;
        }
        if matches!(kind, Event::If) {
            self.back_to_the_start(at);
            self.join(at)?;
        }
        if !matches!(kind, Event::Loop) {
            self.enter_label(at);
        }
        self.frames.pop();
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{Block, Branch, Else, End, Get, If, Leave, Loop, Set};
    use super::*;

    /// The identifiers of the `set`s that reach each read. Initial values are numbered from 1000.
    fn reaching(events: &[Event]) -> Vec<Vec<u32>> {
        let trace = trace(events, 4, 10_000).expect("a small function");
        let name = |def: Definition| {
            let set = trace.sets.iter().find(|set| set.0 == def).map(|set| set.1);
            set.or((def < 4).then_some(1000 + def))
        };
        let from = |def: Definition| {
            let (mut seen, mut waiting) = (vec![def], vec![def]);
            while let Some(next) = waiting.pop() {
                for (from, _) in trace.edges.iter().filter(|edge| edge.1 == next) {
                    if !seen.contains(from) {
                        seen.push(*from);
                        waiting.push(*from);
                    }
                }
            }
            let mut names: Vec<u32> = seen.into_iter().filter_map(name).collect();
            names.sort_unstable();
            names
        };
        trace.gets.iter().map(|(def, _)| from(*def)).collect()
    }

    fn set(local: u32, value: u32) -> Event {
        Set { local, value }
    }

    const GET: Event = Get { local: 0, read: 0 };

    #[test]
    fn the_last_set_on_a_straight_line_counts() {
        assert_eq!(reaching(&[GET, set(0, 1), GET, set(0, 2), set(1, 3), GET]), [vec![1000], vec![1], vec![2]]);
    }

    #[test]
    fn ways_join_after_an_if() {
        let with_else = [set(0, 1), If, GET, set(0, 2), Else, GET, set(0, 3), End, GET];
        assert_eq!(reaching(&with_else), [vec![1], vec![1], vec![2, 3]]);
        assert_eq!(reaching(&[set(0, 1), If, set(0, 2), End, GET]), [vec![1, 2]]);
        assert_eq!(reaching(&[set(0, 1), If, set(0, 2), Leave, End, GET]), [vec![1]]);
        assert_eq!(reaching(&[set(0, 1), If, set(0, 2), Leave, Else, set(0, 3), End, GET]), [vec![3]]);
    }

    #[test]
    fn a_branch_takes_what_was_set_before_it() {
        let events = [Block, set(0, 1), Branch(0), set(0, 2), Branch(0), Leave, set(0, 3), End, GET];
        assert_eq!(reaching(&events), [vec![1, 2]]);
        let past_a_block = [Block, Block, Branch(1), set(0, 1), End, set(0, 2), End, GET];
        assert_eq!(reaching(&past_a_block), [vec![2, 1000]]);
    }

    #[test]
    fn a_loop_sees_its_own_sets_again() {
        assert_eq!(reaching(&[set(0, 1), Loop, GET, set(0, 2), Branch(0), End, GET]), [vec![1, 2], vec![2]]);
        // The set also reaches an exit that precedes it in the loop.
        let out = [set(0, 1), Block, Loop, Branch(1), set(0, 2), Branch(0), Leave, End, End, GET];
        assert_eq!(reaching(&out), [vec![1, 2]]);
        assert_eq!(reaching(&[set(0, 1), Loop, set(0, 2), Branch(0), GET, End]), [vec![2]]);
        let nested = [Loop, Loop, GET, Branch(0), set(0, 1), Branch(1), End, End];
        assert_eq!(reaching(&nested), [vec![1, 1000]]);
    }

    #[test]
    fn a_function_written_to_be_slow_is_given_up() {
        let locals = 1_000;
        let mut events = vec![Block; 1_000];
        events.extend((0..locals).map(|local| set(local, 0)));
        events.extend([End; 1_000]);
        assert!(trace(&events, locals, 100_000).is_none());
        assert!(trace(&events, locals, 10_000_000).is_some());
    }
}
