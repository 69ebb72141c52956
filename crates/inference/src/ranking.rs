//! The best tokens of a position.

pub const BEST: usize = 256;

/// A token and its logit, which has 12 fraction bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub token: u32,
    pub score: i32,
}

/// The highest of at least [`BEST`] scores in falling order, equal ones by rising token. It takes linear time.
pub fn best(scores: &[i32]) -> [Candidate; BEST] {
    const RUN: usize = 16;
    // Lower keys are better.
    let mut keys = Vec::with_capacity(2 * BEST + RUN);
    let mut least = i32::MIN;
    let candidate = |key: i64| Candidate { token: key as u32, score: !(key >> 32) as i32 };
    for (index, run) in scores.chunks(RUN).enumerate() {
        if run.iter().fold(true, |all, score| all & (*score < least)) {
            continue;
        }
        let kept = run.iter().zip((index * RUN) as i64..).filter(|(score, _)| **score >= least);
        keys.extend(kept.map(|(score, token)| i64::from(!score) << 32 | token));
        if keys.len() >= 2 * BEST {
            least = candidate(*keys.select_nth_unstable(BEST - 1).1).score;
            keys.truncate(BEST);
        }
    }
    keys.sort_unstable();
    std::array::from_fn(|rank| candidate(keys[rank]))
}
