//! Records a profile: how often each branch and call of an instrumented module runs.

use std::collections::BTreeMap;
use std::fmt::Write;

use wasm_encoder::reencode::{Error, Reencode, RoundtripReencoder};
use wasm_encoder::{CodeSection, Instruction as I, Module, RawSection};
use wasmparser::{Parser, Payload};

use super::layout::Layout;

/// The odds of a condition that is nearly always true. Those of one that is nearly always false are 0.
pub(super) const ALWAYS: u32 = 8;
/// The odds of a branch that never ran.
pub(super) const NEVER_RAN: u32 = 9;
/// The rarer side of a branch is cold if it has less than this share.
const COLD_SHARE: u64 = 16;
/// An indirect call names the slots that have at least this share of its calls.
const LIKELY_SHARE: u64 = 6;
/// A function is hot if its sites ran at least this often, for each of its sites.
const HOT_COUNT: u64 = 200;

pub(super) fn is_site(instruction: &I<'_>) -> bool {
    matches!(instruction, I::If(_) | I::BrIf(_) | I::Call(_) | I::CallIndirect { .. })
}

/// The counts of a module's sites, which are its conditional branches and its calls.
///
/// In a profile, a branch has its odds, from 0 to 8, or 9 if it never ran. A call has the logarithm of its count, and an
/// indirect one also its likely slots, after commas.
pub struct Training {
    hash: blake3::Hash,
    /// The function of each site, and whether it is a branch.
    sites: Vec<(u32, bool)>,
    /// For each site, how often its value was zero and how often it was not.
    counts: Vec<[u64; 2]>,
    slots: BTreeMap<u32, BTreeMap<u32, u64>>,
}

/// Makes each site of an instrumented module pass its value and its number to the import `hook`, which must call
/// [`Training::note`] and return that value.
pub fn counting(module: &[u8], hook: u32) -> Result<(Vec<u8>, Training), Error> {
    let (layout, mut code, mut sites) = (Layout::read(module)?, CodeSection::new(), Vec::new());
    for (index, body) in (layout.imports..).zip(&layout.bodies) {
        let mut function = RoundtripReencoder.new_function_with_parsed_locals(body)?;
        for operator in body.get_operators_reader()? {
            let instruction = RoundtripReencoder.instruction(operator?)?;
            let (mut sink, site) = (function.instructions(), sites.len() as i32);
            match instruction {
                I::Call(_) => _ = sink.i32_const(0).i32_const(site).call(hook).drop(),
                _ if is_site(&instruction) => _ = sink.i32_const(site).call(hook),
                _ => {}
            }
            sites.extend(is_site(&instruction).then_some((index, matches!(instruction, I::If(_) | I::BrIf(_)))));
            function.instruction(&instruction);
        }
        code.function(&function);
    }
    let mut out = Module::new();
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::CodeSectionStart { .. } => out.section(&code),
            other => match other.as_section() {
                Some((id, range)) => out.section(&RawSection { id, data: &module[range] }),
                None => continue,
            },
        };
    }
    let counts = vec![[0; 2]; sites.len()];
    Ok((out.finish(), Training { hash: blake3::hash(module), sites, counts, slots: BTreeMap::new() }))
}

impl Training {
    /// Counts one execution of a site.
    pub fn note(&mut self, value: u32, site: u32) {
        self.counts[site as usize][usize::from(value != 0)] += 1;
        if value != 0 && !self.sites[site as usize].1 {
            *self.slots.entry(site).or_default().entry(value).or_default() += 1;
        }
    }

    /// The module's hash, and a line for each hot function.
    #[must_use]
    pub fn profile(&self) -> String {
        let (mut text, mut first) = (self.hash.to_string(), 0);
        for sites in self.sites.chunk_by(|one, next| one.0 == next.0) {
            let numbers = first..first + sites.len();
            first = numbers.end;
            if self.counts[numbers.clone()].as_flattened().iter().sum::<u64>() >= HOT_COUNT * sites.len() as u64 {
                let words: Vec<String> = numbers.map(|site| self.word(site)).collect();
                write!(text, "\n{} {}", sites[0].0, words.join(" ")).ok();
            }
        }
        text + "\n"
    }

    fn word(&self, site: usize) -> String {
        let [zero, other] = self.counts[site];
        let (all, always) = (zero + other, u64::from(ALWAYS));
        let number = match self.sites[site].1 {
            false => all.checked_ilog2().unwrap_or(0).into(),
            true if all == 0 => NEVER_RAN.into(),
            true if other * COLD_SHARE < all => 0,
            true if zero * COLD_SHARE < all => always,
            true => ((other * always + all / 2) / all).clamp(1, always - 1),
        };
        let slots = self.slots.get(&(site as u32)).into_iter().flatten();
        let mut likely: Vec<_> =
            slots.filter(|(_, count)| **count * LIKELY_SHARE >= all.max(HOT_COUNT * 100)).collect();
        likely.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        likely.iter().fold(number.to_string(), |word, (slot, _)| format!("{word},{slot}"))
    }
}
