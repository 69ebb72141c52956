//! The forward pass over a growing text.

use crate::arithmetic::{INPUT_MAX, gated, normalise, rotate};
use crate::attention::{Attention, Cache, Query};
use crate::kernel::ROWS;
use crate::matrix::{Batch, Runner};
use crate::memory::{copied, grown};
use crate::plan::HEAD_SIZE_MAX;
use crate::{Kernel, Model, Operator, Prices, StepError, Tensor};

/// So many tokens share one pass over the weights. This bounds the buffers and changes no result.
const BATCH: usize = 64;

/// The tokens that a model has read. It allocates memory only in steps.
pub struct Context {
    pub(crate) model: Model,
    prices: Prices,
    kernel: Kernel,
    pub(crate) state: State,
}

impl Context {
    pub fn new(model: &Model) -> Self {
        Self::with_kernel(model, Kernel::best())
    }

    pub fn with_kernel(model: &Model, kernel: Kernel) -> Self {
        Self { model: model.clone(), prices: model.plan().prices(), kernel, state: State::default() }
    }

    pub fn len(&self) -> usize {
        self.state.tokens.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the fuel of a step, or the reason why it is not allowed. It reads the tokens only if they fit.
    pub fn check(&self, tokens: &[u32], last: usize) -> Result<u64, StepError> {
        let plan = self.model.plan();
        if last > tokens.len() {
            return Err(StepError::TooManyScores);
        }
        if tokens.len() > plan.context_max - self.len() {
            return Err(StepError::Full);
        }
        if let Some(token) = tokens.iter().find(|token| **token as usize >= plan.vocabulary) {
            return Err(StepError::UnknownToken(*token));
        }
        Ok(self.prices.fuel(self.len(), tokens.len(), last))
    }

    /// Adds `tokens` and returns the new length, or stops soon after `interrupted` returns true.
    ///
    /// For each of the `last` newest positions in turn, `scores` receives all logits, with 12 fraction bits.
    pub fn step(
        &mut self,
        tokens: &[u32],
        last: usize,
        interrupted: &dyn Fn() -> bool,
        scores: &mut dyn FnMut(&[i32]),
    ) -> Result<usize, StepError> {
        self.check(tokens, last)?;
        let runner = Runner { kernel: self.kernel, interrupted };
        // A failure drops the half-updated state.
        let mut state = std::mem::take(&mut self.state);
        let first_scored = state.tokens.len() + tokens.len() - last;
        for tokens in tokens.chunks(BATCH) {
            let unscored = first_scored.saturating_sub(state.tokens.len()).min(tokens.len());
            runner.kernel.run(
                #[inline(always)]
                || state.pass(&self.model, runner, tokens, unscored, scores),
            )?;
        }
        self.state = state;
        Ok(self.len())
    }
}

#[derive(Default)]
pub(crate) struct State {
    pub tokens: Vec<u32>,
    /// By operator and key head.
    caches: Vec<Vec<Cache>>,
    /// The residual stream of the current batch.
    stream: Vec<i32>,
    /// The input of the next matrix.
    batch: Batch,
    buffers: [Vec<i32>; 3],
    attention: Attention,
}

impl State {
    /// Returns the state after the first tokens, of which there must be at least one.
    pub fn beginning(&self, length: usize) -> Result<Self, StepError> {
        let caches = self.caches.iter().map(|heads| heads.iter().map(|cache| cache.beginning(length)).collect());
        let (tokens, caches) = (copied(&self.tokens[..length])?, caches.collect::<Result<_, _>>()?);
        Ok(Self { tokens, caches, ..Self::default() })
    }

    #[inline(always)]
    fn pass(
        &mut self,
        model: &Model,
        runner: Runner,
        tokens: &[u32],
        unscored: usize,
        scores: &mut dyn FnMut(&[i32]),
    ) -> Result<(), StepError> {
        let plan = model.plan();
        self.stream.clear();
        let stream = grown(&mut self.stream, tokens.len() * plan.width, 0)?;
        for (token, values) in tokens.iter().zip(stream.chunks_exact_mut(plan.width)) {
            model.matrix(Tensor::Embedding).read_row(*token as usize, values);
        }
        for (index, operator) in plan.operators.iter().enumerate() {
            self.normalise(model, Tensor::Norm(index))?;
            let closing = match *operator {
                Operator::Attention { heads, key_heads } => {
                    self.attend(model, runner, index, heads, key_heads)?;
                    Tensor::Mix(index)
                }
                Operator::FeedForward { hidden } => {
                    self.gate(model, runner, index, hidden)?;
                    Tensor::Down(index)
                }
            };
            let changes = model.matrix(closing).multiply(runner, &mut self.batch, &mut self.buffers[0])?;
            for (value, change) in self.stream.iter_mut().zip(changes) {
                *value = value.saturating_add(*change);
            }
        }
        self.tokens.extend(tokens);
        if unscored < tokens.len() {
            self.stream.drain(..unscored * plan.width);
            self.normalise(model, Tensor::OutputNorm)?;
            let output = model.matrix(if plan.tied { Tensor::Embedding } else { Tensor::Output });
            let logits = output.multiply(runner, &mut self.batch, &mut self.buffers[0])?;
            for logits in logits.chunks_exact(plan.vocabulary.next_multiple_of(ROWS)) {
                scores(&logits[..plan.vocabulary]);
            }
        }
        Ok(())
    }

    /// Fills the batch with the normalised stream.
    #[inline(always)]
    fn normalise(&mut self, model: &Model, gains: Tensor) -> Result<(), StepError> {
        let (plan, gains) = (model.plan(), model.bytes(gains));
        let normal = grown(&mut self.buffers[0], self.stream.len(), 0)?;
        for (values, output) in self.stream.chunks_exact(plan.width).zip(normal.chunks_exact_mut(plan.width)) {
            normalise(values, gains, plan.epsilon, output);
        }
        self.batch.quantise(normal.chunks_exact(plan.width), plan.width, INPUT_MAX)
    }

    /// Replaces the batch with the hidden values of a feed-forward operator.
    #[inline(always)]
    fn gate(&mut self, model: &Model, runner: Runner, index: usize, hidden: usize) -> Result<(), StepError> {
        let [gates, ups, _] = &mut self.buffers;
        let gates = model.matrix(Tensor::Gate(index)).multiply(runner, &mut self.batch, gates)?;
        let ups = model.matrix(Tensor::Up(index)).multiply(runner, &mut self.batch, ups)?;
        for (gate, up) in gates.iter_mut().zip(ups) {
            *gate = gated(*gate, *up);
        }
        self.batch.quantise(gates.chunks_exact(hidden), hidden, INPUT_MAX)
    }

    /// Replaces the batch with the results of all heads.
    #[inline(always)]
    fn attend(
        &mut self,
        model: &Model,
        runner: Runner,
        index: usize,
        heads: usize,
        key_heads: usize,
    ) -> Result<(), StepError> {
        let (format, size, group) = (model.plan().format, model.plan().head_size, heads / key_heads);
        let [queries, keys, values] = &mut self.buffers;
        let queries = model.matrix(Tensor::Query(index)).multiply(runner, &mut self.batch, queries)?;
        let keys = model.matrix(Tensor::Key(index)).multiply(runner, &mut self.batch, keys)?;
        let values = model.matrix(Tensor::Value(index)).multiply(runner, &mut self.batch, values)?;
        if format.has_biases() {
            add_biases(queries, model.bytes(Tensor::QueryBias(index)));
            add_biases(keys, model.bytes(Tensor::KeyBias(index)));
            add_biases(values, model.bytes(Tensor::ValueBias(index)));
        }
        if format.has_head_norms() {
            normalise_heads(queries, model, Tensor::QueryNorm(index));
            normalise_heads(keys, model, Tensor::KeyNorm(index));
        }
        let rotary = model.bytes(Tensor::Rotary);
        let caches = &mut grown(&mut self.caches, index + 1, Vec::new())?[index];
        for (key_head, cache) in grown(caches, key_heads, Cache::default())?.iter_mut().enumerate() {
            let mut sharing = Vec::new();
            for (token, queries) in queries.chunks_exact_mut(heads * size).enumerate() {
                let (position, start) = (self.tokens.len() + token, (token * key_heads + key_head) * size);
                let (key, angles) = (&mut keys[start..][..size], &rotary[2 * size * position..]);
                rotate(key, angles);
                cache.store(format, position, key, &values[start..][..size])?;
                for values in queries[key_head * group * size..].chunks_exact_mut(size).take(group) {
                    rotate(values, angles);
                    sharing.push(Query { values, length: position + 1 });
                }
            }
            self.attention.attend(runner, cache, &mut sharing)?;
        }
        self.batch.quantise(queries.chunks_exact(heads * size), heads * size, INPUT_MAX)
    }
}

#[inline(always)]
fn add_biases(vectors: &mut [i32], biases: &[u8]) {
    let (biases, _) = biases.as_chunks();
    for vector in vectors.chunks_exact_mut(biases.len()) {
        for (value, bias) in vector.iter_mut().zip(biases) {
            *value = value.saturating_add(i32::from_le_bytes(*bias));
        }
    }
}

#[inline(always)]
fn normalise_heads(heads: &mut [i32], model: &Model, gains: Tensor) {
    let (plan, gains) = (model.plan(), model.bytes(gains));
    let normal = &mut [0; HEAD_SIZE_MAX][..plan.head_size];
    for head in heads.chunks_exact_mut(plan.head_size) {
        normalise(head, gains, plan.epsilon, normal);
        head.copy_from_slice(normal);
    }
}
