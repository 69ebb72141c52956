//! A model's operators and shapes. Their limits rule out every overflow, whatever the weights are.

use std::ops::RangeInclusive;

use crate::arithmetic::{FRACTION_BITS, GAIN_BITS};
use crate::kernel::{BLOCK_BYTES, COLUMNS, ROWS};
use crate::{BEST, InvalidModel, matrix};

pub const MAGIC: &[u8; 8] = b"noriamdl";
pub const MODEL_BYTES_MAX: usize = 1 << 33;
pub const CACHE_BYTES_MAX: usize = 1 << 30;
pub const CONTEXT_MAX: usize = 1 << 17;
/// [`Plan::read`] needs no more of a blob than this.
pub const PLAN_BYTES_MAX: usize = plan_bytes(OPERATORS_MAX);
pub(crate) const HEAD_SIZE_MAX: usize = 256;
const VOCABULARY_MAX: usize = 1 << 20;
const WIDTH_MAX: usize = 1 << 16;
const OPERATORS_MAX: usize = 512;

/// The version of a blob, and the parts of attention that it adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    First,
    /// Queries and keys have 16 bits, because a bias or gain can make one of their values far larger than the rest.
    Second {
        biases: bool,
        head_norms: bool,
    },
}

impl Format {
    pub(crate) fn has_biases(self) -> bool {
        matches!(self, Self::Second { biases: true, .. })
    }

    pub(crate) fn has_head_norms(self) -> bool {
        matches!(self, Self::Second { head_norms: true, .. })
    }

    /// The bytes of each value of a cached key.
    pub(crate) fn key_bytes(self) -> usize {
        if self == Self::First { 1 } else { 2 }
    }
}

/// Normalises the residual stream, transforms it, and adds the result to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// Causal attention with rotary positions. Consecutive heads share keys and values.
    Attention { heads: usize, key_heads: usize },
    /// SwiGLU.
    FeedForward { hidden: usize },
}

/// A part of a model. The number is the index of its operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tensor {
    /// For each position, the cosine and sine for each pair of neighbouring values in a head.
    Rotary,
    Embedding,
    Norm(usize),
    Query(usize),
    Key(usize),
    Value(usize),
    /// The output matrix of attention.
    Mix(usize),
    QueryBias(usize),
    KeyBias(usize),
    ValueBias(usize),
    QueryNorm(usize),
    KeyNorm(usize),
    Gate(usize),
    Up(usize),
    Down(usize),
    OutputNorm,
    Output,
}

impl Tensor {
    /// The fraction bits of a tensor that is a vector of `i32`.
    pub(crate) fn vector_bits(self) -> Option<u32> {
        match self {
            Self::Norm(_) | Self::QueryNorm(_) | Self::KeyNorm(_) | Self::OutputNorm => Some(GAIN_BITS),
            Self::QueryBias(_) | Self::KeyBias(_) | Self::ValueBias(_) => Some(FRACTION_BITS),
            _ => None,
        }
    }

    pub(crate) fn bytes(self, rows: usize, columns: usize) -> usize {
        match self {
            Self::Rotary => 2 * rows * columns,
            _ if self.vector_bits().is_some() => 4 * columns,
            _ => rows.div_ceil(ROWS) * matrix::tile_bytes(columns),
        }
    }
}

/// The shape of a model. Sizes and prices are defined only for a plan that passes [`Plan::check`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub format: Format,
    pub vocabulary: usize,
    /// Values per token in the residual stream.
    pub width: usize,
    pub head_size: usize,
    pub context_max: usize,
    /// RMSNorm's epsilon, times 2³².
    pub epsilon: u32,
    /// Whether the embedding is also the output matrix.
    pub tied: bool,
    pub operators: Vec<Operator>,
}

impl Plan {
    /// Reads and checks the plan at the start of a blob.
    pub fn read(blob: &[u8]) -> Result<Self, InvalidModel> {
        let Some(mut rest) = blob.strip_prefix(MAGIC) else {
            return Err(InvalidModel("this is not a Noria model; convert it with `noria model import`".into()));
        };
        let [version, vocabulary, width, head_size, context_max, epsilon, flags, count] = take(&mut rest)?;
        let [tied, biases, head_norms] = [1, 2, 4].map(|flag| flags & flag != 0);
        let (format, flags_max) = match version {
            1 => (Format::First, 1),
            2 => (Format::Second { biases, head_norms }, 7),
            _ => return Err(InvalidModel(format!("the model has format {version}, not 1 or 2; update Noria"))),
        };
        require("field of flags", flags, 0..=flags_max, 1)?;
        require("number of operators", count, 1..=OPERATORS_MAX, 1)?;
        let operators = (0..count).map(|_| match take(&mut rest)? {
            [1, heads, key_heads] => Ok(Operator::Attention { heads, key_heads }),
            [2, hidden, 0] => Ok(Operator::FeedForward { hidden }),
            other => Err(InvalidModel(format!("the model has the unknown operator {other:?}; import it again"))),
        });
        let operators = operators.collect::<Result<_, _>>()?;
        let plan = Self { format, vocabulary, width, head_size, context_max, epsilon: epsilon as u32, tied, operators };
        plan.check()?;
        Ok(plan)
    }

    pub(crate) fn write(&self, blob: &mut Vec<u8>) {
        let (version, flags) = match self.format {
            Format::First => (1, 0),
            Format::Second { biases, head_norms } => (2, 2 * usize::from(biases) + 4 * usize::from(head_norms)),
        };
        let shape = [version, self.vocabulary, self.width, self.head_size, self.context_max];
        let settings = [self.epsilon as usize, flags + usize::from(self.tied), self.operators.len()];
        let operators = self.operators.iter().flat_map(|operator| match *operator {
            Operator::Attention { heads, key_heads } => [1, heads, key_heads],
            Operator::FeedForward { hidden } => [2, hidden, 0],
        });
        blob.extend(MAGIC);
        blob.extend(shape.into_iter().chain(settings).chain(operators).flat_map(|word| (word as u32).to_le_bytes()));
        blob.resize(self.bytes(), 0);
    }

    /// Checks all limits of the format.
    pub fn check(&self) -> Result<(), InvalidModel> {
        require("vocabulary", self.vocabulary, BEST..=VOCABULARY_MAX, 1)?;
        require("width", self.width, COLUMNS..=WIDTH_MAX, COLUMNS)?;
        require("head size", self.head_size, COLUMNS..=HEAD_SIZE_MAX, COLUMNS)?;
        require("context length", self.context_max, 1..=CONTEXT_MAX, 1)?;
        require("number of operators", self.operators.len(), 1..=OPERATORS_MAX, 1)?;
        for operator in &self.operators {
            match *operator {
                Operator::Attention { heads, key_heads } => {
                    let most = WIDTH_MAX / self.head_size;
                    require("number of key heads", key_heads, 1..=most, 1)?;
                    require("number of heads", heads, key_heads..=most, key_heads)?;
                }
                Operator::FeedForward { hidden } => require("hidden width", hidden, COLUMNS..=WIDTH_MAX, COLUMNS)?,
            }
        }
        let bytes_max = if self.format == Format::First { 1 << 31 } else { MODEL_BYTES_MAX };
        require("size in bytes", self.blob_bytes(), 0..=bytes_max, 1)?;
        let cache = self.cache_bytes_per_token() * self.context_max.next_multiple_of(COLUMNS);
        require("cache size in bytes", cache, 0..=CACHE_BYTES_MAX, 1)
    }

    /// Each tensor with its rows and columns, in the blob's order.
    pub fn tensors(&self) -> Vec<(Tensor, usize, usize)> {
        use Tensor::*;
        let width = self.width;
        let mut all = vec![(Rotary, self.context_max, self.head_size), (Embedding, self.vocabulary, width)];
        for (index, operator) in self.operators.iter().enumerate() {
            all.push((Norm(index), 1, width));
            match *operator {
                Operator::Attention { heads, key_heads } => {
                    let (queries, keys) = (heads * self.head_size, key_heads * self.head_size);
                    all.extend([(Query(index), queries, width), (Key(index), keys, width)]);
                    all.extend([(Value(index), keys, width), (Mix(index), width, queries)]);
                    if self.format.has_biases() {
                        all.extend([
                            (QueryBias(index), 1, queries),
                            (KeyBias(index), 1, keys),
                            (ValueBias(index), 1, keys),
                        ]);
                    }
                    if self.format.has_head_norms() {
                        all.extend([QueryNorm(index), KeyNorm(index)].map(|gains| (gains, 1, self.head_size)));
                    }
                }
                Operator::FeedForward { hidden } => {
                    all.extend([(Gate(index), hidden, width), (Up(index), hidden, width), (Down(index), width, hidden)])
                }
            }
        }
        all.push((OutputNorm, 1, width));
        all.extend((!self.tied).then_some((Output, self.vocabulary, width)));
        all
    }

    /// The number of trained parameters.
    pub fn weights(&self) -> u64 {
        let trained = self.tensors().into_iter().filter(|(tensor, ..)| *tensor != Tensor::Rotary);
        trained.map(|(_, rows, columns)| (rows * columns) as u64).sum()
    }

    pub fn blob_bytes(&self) -> usize {
        self.tensors().into_iter().fold(self.bytes(), |sum, (tensor, rows, columns)| sum + tensor.bytes(rows, columns))
    }

    /// The memory for one token's keys and values. The cache grows by 32 tokens at a time.
    pub fn cache_bytes_per_token(&self) -> usize {
        let bytes = (self.format.key_bytes() + 1) * self.head_size;
        let head_bytes = bytes * BLOCK_BYTES / (ROWS * COLUMNS) + 2 * size_of::<u32>();
        self.heads().map(|(_, key_heads)| key_heads * head_bytes).sum()
    }

    /// The heads and key heads of each attention operator.
    pub(crate) fn heads(&self) -> impl Iterator<Item = (usize, usize)> {
        self.operators.iter().filter_map(|operator| match *operator {
            Operator::Attention { heads, key_heads } => Some((heads, key_heads)),
            Operator::FeedForward { .. } => None,
        })
    }

    /// The offset of the first tensor.
    pub(crate) fn bytes(&self) -> usize {
        plan_bytes(self.operators.len())
    }
}

const fn plan_bytes(operators: usize) -> usize {
    (MAGIC.len() + 4 * (8 + 3 * operators)).next_multiple_of(64)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[usize; N], InvalidModel> {
    let truncated = || InvalidModel("the model ends inside its plan; import or install it again".into());
    let (words, _) = bytes.split_off(..4 * N).ok_or_else(truncated)?.as_chunks();
    Ok(std::array::from_fn(|index| u32::from_le_bytes(words[index]) as usize))
}

fn require(name: &str, value: usize, range: RangeInclusive<usize>, step: usize) -> Result<(), InvalidModel> {
    if range.contains(&value) && value.is_multiple_of(step) {
        return Ok(());
    }
    let multiple = if step > 1 { format!("a multiple of {step} ") } else { String::new() };
    let (least, most) = range.into_inner();
    Err(InvalidModel(format!(
        "the model's {name} is {value}, but must be {multiple}from {least} to {most}; use another model"
    )))
}
