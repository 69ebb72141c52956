//! The price of a step. It depends on shapes and counts only, so a client can compute it without the weights.

use crate::{Plan, Tensor};

/// A token's work on each input and output of a matrix. It exceeds the products in a narrow model.
const VALUE: usize = 16;
/// A token's fixed work on each matrix.
const MATRIX: usize = 4096;
/// Sorting one position's best tokens.
const RANKING: usize = 65_536;
/// The softmax for one head and pair of positions.
const SOFTMAX: usize = 32;

/// A model's prices in fuel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prices {
    /// Per step, for reading the operators' weights.
    pub step: u64,
    /// Per new token.
    pub token: u64,
    /// Per step with scores, for reading the output matrix.
    pub output: u64,
    /// Per position with scores.
    pub scored: u64,
    /// Per pair of a new token and a position up to its own.
    pub attended: u64,
}

impl Prices {
    /// The fuel for adding `tokens` tokens to a context of `length` and scoring the `last` newest. It saturates, but
    /// not for a step that the model allows.
    pub fn fuel(&self, length: usize, tokens: usize, last: usize) -> u64 {
        let (length, tokens, last) = (length as u64, tokens as u64, last as u64);
        let pairs = tokens.saturating_mul(length).saturating_add(tokens.saturating_mul(tokens.saturating_add(1)) / 2);
        let terms = [(self.token, tokens), (self.output, last.min(1)), (self.scored, last), (self.attended, pairs)];
        terms.into_iter().fold(self.step, |sum, (price, count)| sum.saturating_add(price.saturating_mul(count)))
    }
}

impl Plan {
    pub fn prices(&self) -> Prices {
        use Tensor::*;
        let product = |rows: usize, columns: usize| rows * columns / 4 + VALUE * (rows + columns) + MATRIX;
        let (mut step, mut token) = (0, 0);
        for (tensor, rows, columns) in self.tensors() {
            if matches!(tensor, Query(_) | Key(_) | Value(_) | Mix(_) | Gate(_) | Up(_) | Down(_)) {
                step += rows * columns;
                token += product(rows, columns);
            }
        }
        let pair = self.head_size * (self.format.key_bytes() + 1) / 2 + SOFTMAX;
        Prices {
            step: step as u64,
            token: token as u64,
            output: (self.vocabulary * self.width) as u64,
            scored: (product(self.vocabulary, self.width) + RANKING) as u64,
            attended: self.heads().map(|(heads, _)| (heads * pair) as u64).sum(),
        }
    }
}
