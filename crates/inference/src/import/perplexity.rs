//! A model's loss on a text: the negative natural logarithm of the probability that it gives to each next token.

use crate::{Context, Model, StepError};

const SCORE_ONE: f32 = 4096.0;

/// Returns the engine's loss for each token after the first.
pub fn integer_losses(model: &Model, tokens: &[u32], interrupted: &dyn Fn() -> bool) -> Result<Vec<f64>, StepError> {
    let mut losses = Vec::new();
    Context::new(model).step(tokens, tokens.len(), interrupted, &mut |scores| {
        if let Some(&next) = tokens.get(losses.len() + 1) {
            let logits: Vec<f32> = scores.iter().map(|&score| score as f32 / SCORE_ONE).collect();
            losses.push(loss(&logits, next));
        }
    })?;
    Ok(losses)
}

pub fn loss(logits: &[f32], token: u32) -> f64 {
    log_sum_exp(logits) - f64::from(logits[token as usize])
}

pub fn log_sum_exp(logits: &[f32]) -> f64 {
    let largest = logits.iter().copied().fold(f32::MIN, f32::max);
    f64::from(largest) + logits.iter().map(|logit| f64::from((logit - largest).exp())).sum::<f64>().ln()
}
