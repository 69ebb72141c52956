//! The unconverted model in float arithmetic. It only serves comparisons, so its bits may differ between machines.

use super::perplexity::{log_sum_exp, loss};
use super::{Import, Reader};
use crate::{Kernel, Operator, Plan, StepError, Tensor};

/// The number of tokens that share one pass over a matrix.
const TILE: usize = 32;

/// One vector for each token.
type States = Vec<Vec<f32>>;

impl Import {
    /// Returns the loss for each token after the first. Only one matrix is in memory at a time.
    pub fn float_losses<E: From<StepError>>(&self, tokens: &[u32], read: Reader<E>) -> Result<Vec<f64>, E> {
        use Tensor::*;
        let Plan { vocabulary, width, head_size, context_max, tied, .. } = self.plan;
        if let Some(&unknown) = tokens.iter().find(|&&token| token as usize >= vocabulary) {
            return Err(StepError::UnknownToken(unknown).into());
        }
        if tokens.len() > context_max {
            return Err(StepError::Full.into());
        }
        let mut weights = |tensor| self.values(tensor, read);
        let mut states: States = {
            let embedding = weights(Embedding)?;
            tokens.iter().map(|&token| embedding[token as usize * width..][..width].to_vec()).collect()
        };
        for (index, operator) in self.plan.operators.iter().enumerate() {
            let inputs = self.normalise(&states, &weights(Norm(index))?);
            let (closing, inner) = match operator {
                Operator::Attention { .. } => {
                    let mut project = |matrix, biases, gains: Option<Tensor>| -> Result<States, E> {
                        let mut heads = multiply(&weights(matrix)?, &inputs);
                        if self.settings.biases {
                            combine(&mut heads, &vec![weights(biases)?; tokens.len()], |value, bias| value + bias);
                        }
                        Ok(match gains {
                            Some(gains) if self.settings.head_norms => self.normalise(&heads, &weights(gains)?),
                            _ => heads,
                        })
                    };
                    let queries = self.rotate(project(Query(index), QueryBias(index), Some(QueryNorm(index)))?);
                    let keys = self.rotate(project(Key(index), KeyBias(index), Some(KeyNorm(index)))?);
                    let values = project(Value(index), ValueBias(index), None)?;
                    let attended = (0..tokens.len()).map(|at| attend(&queries[at], &keys[..=at], &values, head_size));
                    (Mix(index), attended.collect())
                }
                Operator::FeedForward { .. } => {
                    let mut hidden = multiply(&weights(Gate(index))?, &inputs);
                    let ups = multiply(&weights(Up(index))?, &inputs);
                    combine(&mut hidden, &ups, |gate, up| gate / (1.0 + (-gate).exp()) * up);
                    (Down(index), hidden)
                }
            };
            let outputs = multiply(&weights(closing)?, &inner);
            combine(&mut states, &outputs, |state, output| state + output);
        }
        let states = self.normalise(&states, &weights(OutputNorm)?);
        let output = weights(if tied { Embedding } else { Output })?;
        let logits = states.chunks(TILE).flat_map(|tile| multiply(&output, tile));
        Ok(logits.zip(tokens.iter().skip(1)).map(|(logits, &next)| loss(&logits, next)).collect())
    }

    /// Normalises each part of a state that is as long as `gains`.
    fn normalise(&self, states: &States, gains: &[f32]) -> States {
        let mut states = states.clone();
        for part in states.iter_mut().flat_map(|state| state.chunks_mut(gains.len())) {
            let root = (dot(part, part) / part.len() as f32 + self.settings.epsilon).sqrt();
            part.iter_mut().zip(gains).for_each(|(value, gain)| *value = *value / root * gain);
        }
        states
    }

    /// Avoids the importer's table, so that the comparison covers the table too.
    fn rotate(&self, mut states: States) -> States {
        let pairs = self.plan.head_size / 2;
        for (pair, divisor) in self.settings.rotary_divisors.iter().enumerate() {
            let frequency = self.settings.rotary_base.powf(-(pair as f32) / pairs as f32) / divisor;
            for (position, state) in states.iter_mut().enumerate() {
                let (sin, cos) = (position as f32 * frequency).sin_cos();
                for [x, y] in state.as_chunks_mut::<2>().0.iter_mut().skip(pair).step_by(pairs) {
                    (*x, *y) = (*x * cos - *y * sin, *x * sin + *y * cos);
                }
            }
        }
        states
    }
}

fn attend(queries: &[f32], keys: &[Vec<f32>], values: &States, head_size: usize) -> Vec<f32> {
    let heads_per_key = queries.len() / keys[0].len();
    let mut outputs = vec![0.0; queries.len()];
    for (head, (query, output)) in queries.chunks(head_size).zip(outputs.chunks_mut(head_size)).enumerate() {
        let start = head / heads_per_key * head_size;
        let scores: Vec<f32> = keys.iter().map(|key| dot(query, &key[start..]) / (head_size as f32).sqrt()).collect();
        let total = log_sum_exp(&scores) as f32;
        for (score, value) in scores.iter().zip(values) {
            let share = (score - total).exp();
            output.iter_mut().zip(&value[start..]).for_each(|(sum, value)| *sum += share * value);
        }
    }
    outputs
}

fn multiply(matrix: &[f32], inputs: &[Vec<f32>]) -> States {
    let mut outputs = Vec::with_capacity(inputs.len());
    for tile in inputs.chunks(TILE) {
        let column = |index: usize| std::array::from_fn(|token| tile.get(token).map_or(0.0, |input| input[index]));
        let columns: Vec<[f32; TILE]> = (0..tile[0].len()).map(column).collect();
        let sums = |row| {
            Kernel::best().run(
                #[inline(always)]
                || weighted_sum(row, &columns),
            )
        };
        let rows: Vec<_> = matrix.chunks_exact(columns.len()).map(sums).collect();
        outputs.extend((0..tile.len()).map(|token| rows.iter().map(|row| row[token]).collect::<Vec<_>>()));
    }
    outputs
}

/// The sums of the tokens are independent, so the compiler can use vector instructions.
#[inline(always)]
fn weighted_sum(weights: &[f32], columns: &[[f32; TILE]]) -> [f32; TILE] {
    let mut sums = [0.0; TILE];
    for (weight, column) in weights.iter().zip(columns) {
        sums.iter_mut().zip(column).for_each(|(sum, value)| *sum += weight * value);
    }
    sums
}

fn dot(left: &[f32], right: &[f32]) -> f32 {
    left.iter().zip(right).map(|(left, right)| left * right).sum()
}

fn combine(targets: &mut States, others: &States, operation: impl Fn(f32, f32) -> f32) {
    for (target, other) in targets.iter_mut().flatten().zip(others.iter().flatten()) {
        *target = operation(*target, *other);
    }
}
