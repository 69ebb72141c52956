//! Groups values into webs: the values that can reach one read of a local, or the operands of a `select`. Decides for
//! each web whether to canonicalise its values on write or on read.

use super::definitions::{Definition, Trace};
use super::nan::{Point, Value};
use crate::operators::Shape;

/// Maximum loop depth in the frequency estimate. Each level multiplies the estimate by eight.
const MAX_LOOP_DEPTH: u32 = 15;

/// A set of definitions that share a read.
#[derive(Clone, Copy, Default)]
pub(super) struct Web {
    /// The common shape of its arithmetic results.
    pub shape: Option<Shape>,
    /// The web may hold bits that must be preserved, so arithmetic results are canonicalised on write.
    exact: bool,
    /// The web is observed more often than written, so canonicalising on write is cheaper.
    canonical_on_write: bool,
    written: u64,
    observed: u64,
}

impl Web {
    /// Whether values read from the web already have deterministic bits.
    pub fn determined(&self) -> bool {
        self.exact || self.canonical_on_write
    }

    /// Merges in the properties of a value. Returns whether the web changed.
    fn take(&mut self, exact: bool, shape: Option<Shape>) -> bool {
        let before = (self.exact, self.shape);
        self.exact |= exact || (shape.is_some() && self.shape.is_some() && self.shape != shape);
        self.shape = self.shape.or(shape);
        (self.exact, self.shape) != before
    }
}

/// The result of the analysis.
pub(super) struct Webs {
    pub webs: Vec<Web>,
    /// For each point, the web that it reads.
    pub read_by: Vec<Option<u32>>,
}

/// Groups definitions into webs and marks the points whose results must be canonicalised on write.
pub(super) fn build_webs(
    points: &mut [Point],
    trace: &Trace,
    parameters: u32,
    set_to: &[Value],
    chosen: &[(u32, [Value; 2])],
) -> Webs {
    let defs = trace.defs + chosen.len() as u32;
    let selects = || (trace.defs..).zip(chosen);
    let live = live(defs, trace);
    let mut union = UnionFind((0..defs).collect());
    for &(from, to) in trace.edges.iter().filter(|edge| live[edge.1 as usize]) {
        union.join(from, to);
    }
    let mut read_by = vec![None; points.len()];
    for &(def, point) in &trace.gets {
        read_by[point as usize] = Some(union.find(def));
    }
    for (def, (point, _)) in selects() {
        read_by[*point as usize] = Some(def);
    }
    let mut given: Vec<(u32, Value)> = Vec::new();
    let sets = trace.sets.iter().filter(|set| live[set.0 as usize]);
    given.extend(sets.map(|&(def, value)| (union.find(def), set_to[value as usize])));
    given.extend(selects().flat_map(|(def, (_, values))| values.map(|value| (def, value))));

    let mut webs = vec![Web::default(); defs as usize];
    let from_elsewhere = if trace.unknown { trace.defs } else { parameters };
    for def in 0..from_elsewhere {
        webs[union.find(def) as usize].exact |= live[def as usize];
    }
    for &(web, value) in &given {
        take(&mut webs[web as usize], value, points, &read_by);
    }
    spread(&mut webs, &given, &read_by);
    choose_canonical_on_write(&mut webs, points, &given, &read_by);
    for &(web, value) in &given {
        if let Value::From { point, .. } = value
            && webs[web as usize].determined()
        {
            points[point as usize].observed = true;
        }
    }
    Webs { webs, read_by }
}

/// Finds the definitions that can reach a read.
fn live(defs: u32, trace: &Trace) -> Vec<bool> {
    let mut edges = trace.edges.clone();
    edges.sort_unstable_by_key(|edge| edge.1);
    let mut live = vec![false; defs as usize];
    let mut waiting: Vec<Definition> = trace.gets.iter().map(|get| get.0).collect();
    while let Some(def) = waiting.pop() {
        if std::mem::replace(&mut live[def as usize], true) {
            continue;
        }
        let first = edges.partition_point(|edge| edge.1 < def);
        waiting.extend(edges[first..].iter().take_while(|edge| edge.1 == def).map(|edge| edge.0));
    }
    live
}

fn take(web: &mut Web, value: Value, points: &mut [Point], read_by: &[Option<u32>]) {
    match value {
        Value::Clean => {}
        Value::From { point, direct: true } => {
            let from = &points[point as usize];
            if read_by[point as usize].is_none() {
                web.take(false, from.shape);
            }
            web.written = web.written.saturating_add(weight(from));
        }
        Value::From { point, direct: false } => {
            points[point as usize].observed = true;
            web.exact = true;
        }
        Value::Exact => web.exact = true,
    }
}

/// Propagates exactness and shapes along copies between webs until it reaches a fixed point.
fn spread(webs: &mut [Web], given: &[(u32, Value)], read_by: &[Option<u32>]) {
    let copy = |&(to, value): &(u32, Value)| match value {
        Value::From { point, .. } => read_by[point as usize].map(|from| (from, to)),
        _ => None,
    };
    let mut copies: Vec<(u32, u32)> = given.iter().filter_map(copy).collect();
    copies.sort_unstable();
    copies.dedup();
    let mut waiting: Vec<u32> = copies.iter().map(|copy| copy.0).collect();
    while let Some(from) = waiting.pop() {
        let Web { exact, shape, .. } = webs[from as usize];
        let first = copies.partition_point(|copy| copy.0 < from);
        for &(_, to) in copies[first..].iter().take_while(|copy| copy.0 == from) {
            if webs[to as usize].take(exact, shape) {
                waiting.push(to);
            }
        }
    }
}

/// Chooses canonicalisation on write for webs that are observed more often than written.
fn choose_canonical_on_write(webs: &mut [Web], points: &[Point], given: &[(u32, Value)], read_by: &[Option<u32>]) {
    // A copy into an exact web also counts as an observation.
    let mut observed: Vec<bool> = points.iter().map(|point| point.observed).collect();
    for &(web, value) in given {
        if let Value::From { point, .. } = value {
            observed[point as usize] |= webs[web as usize].exact;
        }
    }
    for ((point, observed), web) in points.iter().zip(observed).zip(read_by) {
        if let Some(web) = web
            && observed
        {
            let web = &mut webs[*web as usize];
            web.observed = web.observed.saturating_add(weight(point));
        }
    }
    for web in webs {
        web.canonical_on_write = web.shape.is_some() && web.written < web.observed;
    }
}

fn weight(point: &Point) -> u64 {
    1 << (3 * point.loops.min(MAX_LOOP_DEPTH))
}

/// A union-find structure over definitions.
struct UnionFind(Vec<u32>);

impl UnionFind {
    fn find(&mut self, mut def: u32) -> u32 {
        while self.0[def as usize] != def {
            self.0[def as usize] = self.0[self.0[def as usize] as usize];
            def = self.0[def as usize];
        }
        def
    }

    fn join(&mut self, one: u32, other: u32) {
        let (one, other) = (self.find(one), self.find(other));
        // The lower index becomes the root, so that the result does not depend on the order of joins.
        self.0[one.max(other) as usize] = one.min(other);
    }
}
