//! The host functions `noria.model_step` and `noria.model_scores` of a program with a model.

use noria_inference::{BEST, Context, Kernel, StepError, best};

use super::{EngineKind, MachineError};
use crate::gemm;
use crate::wasi::{GuestMemory, Meter, Stop, price};
use crate::weights::Weights;

/// The result of a step whose tokens do not fit into the context.
const FULL: i32 = -1;
/// The size of one position's best tokens and their scores.
const RANKED_BYTES: u32 = 8 * BEST as u32;

/// The reason a step ends its unit.
pub(super) enum StepFailure {
    Stop(Stop),
    Machine(MachineError),
}

const TRAP: StepFailure = StepFailure::Stop(Stop::Trap);

impl From<StepError> for StepFailure {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Full | StepError::UnknownToken(_) | StepError::TooManyScores => TRAP,
            StepError::Interrupted => Self::Machine(MachineError::Interrupted),
            StepError::OutOfMemory => Self::Machine(MachineError::NoMemory("the model's context cannot grow".into())),
        }
    }
}

/// One unit's context. It lives outside the guest's memory.
pub(super) struct UnitContext {
    weights: Weights,
    context: Context,
}

impl UnitContext {
    pub(super) fn new(weights: &Weights, engine: EngineKind) -> Self {
        let kernel = if matches!(engine.kernel(), gemm::Kernel::Vector) { Kernel::best() } else { Kernel::PLAIN };
        Self { weights: weights.clone(), context: Context::with_kernel(&weights.model, kernel) }
    }

    /// Validates a step, charges for it and then computes it. The order of the checks is part of a unit's result.
    pub(super) fn step(
        &mut self,
        [tokens, count, last, results]: [u32; 4],
        is_ranked: bool,
        memory: &mut GuestMemory<'_>,
        meter: &mut Meter,
    ) -> Result<i32, StepFailure> {
        meter.charge(price::CALL).map_err(StepFailure::Stop)?;
        let position_bytes = if is_ranked { RANKED_BYTES } else { 4 * self.weights.model.plan().vocabulary as u32 };
        let result_bytes = last.checked_mul(position_bytes).filter(|_| last <= count).ok_or(TRAP)?;
        memory.probe(results, result_bytes).or(Err(TRAP))?;
        let (tokens, _) = memory.bytes(tokens, count.checked_mul(4).ok_or(TRAP)?).or(Err(TRAP))?.as_chunks();
        // A program can repeat this case for almost no fuel, so it must read no token.
        if tokens.len() > self.weights.model.plan().context_max - self.context.len() {
            return Ok(FULL);
        }
        let tokens: Vec<u32> = tokens.iter().copied().map(u32::from_le_bytes).collect();
        meter.charge(self.context.check(&tokens, last as usize)?).map_err(StepFailure::Stop)?;

        let mut words = memory.bytes_mut(results, result_bytes).or(Err(TRAP))?.chunks_exact_mut(4);
        // Reading a truncated file would crash the process.
        self.weights.check_unchanged().map_err(StepFailure::Machine)?;
        let unscored = &tokens[..(count - last) as usize];
        let known = self.weights.prompts.as_ref().map_or(0, |prompts| prompts.restore(&mut self.context, unscored));
        let length = self.context.step(&tokens[known..], last as usize, &|| false, &mut |scores| {
            let ranked = is_ranked.then(|| best(scores).map(|each| [each.token.cast_signed(), each.score]));
            for (value, word) in ranked.as_ref().map_or(scores, |pairs| pairs.as_flattened()).iter().zip(&mut words) {
                word.copy_from_slice(&value.to_le_bytes());
            }
        })?;
        self.weights.check_unchanged().map_err(StepFailure::Machine)?;
        Ok(length as i32)
    }
}

impl Drop for UnitContext {
    fn drop(&mut self) {
        if let Some(prompts) = self.weights.prompts.as_ref().filter(|_| self.weights.check_unchanged().is_ok()) {
            prompts.keep(&self.context);
        }
    }
}
