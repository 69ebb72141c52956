//! Converts a model of the Llama or Qwen family to integers, and measures what the conversion loses.
//!
//! The conversion uses only the basic operations of IEEE 754, so every machine produces the same blob.

mod encoding;
mod perplexity;
mod reference;
mod rotary;

pub use encoding::Encoding;
pub use perplexity::integer_losses;

use crate::kernel::COLUMNS;
use crate::{CACHE_BYTES_MAX, CONTEXT_MAX, Format, InvalidModel, Operator, Plan, Tensor, encode};

/// In the second format, the stream and the operators' inner values are this many times the maker's. Their 12 fraction
/// bits would be coarse in the first layers. The range is still twice that of a 16-bit float.
const MAGNIFICATION: f32 = 4.0;

/// The settings that a model's maker publishes beside the weights.
pub struct Llama {
    pub vocabulary: u32,
    pub width: u32,
    pub hidden: u32,
    pub layers: u16,
    pub heads: u32,
    pub key_heads: u32,
    pub head_size: u32,
    pub context: u32,
    pub epsilon: f32,
    pub rotary_base: f32,
    /// The embedding is also the output matrix.
    pub tied: bool,
    /// Each rotary pair has one value in each half of a head. Otherwise its values are neighbours.
    pub split_pairs: bool,
    /// Queries, keys and values have biases.
    pub biases: bool,
    /// Each head's query and key pass through an RMSNorm.
    pub head_norms: bool,
    /// Empty, or a divisor for each rotary pair's frequency.
    pub rotary_divisors: Vec<f32>,
}

/// Returns the values of the tensor with this GGUF name, in the shape that [`Import::tensors`] lists.
pub type Reader<'a, E> = &'a mut dyn FnMut(&str) -> Result<Vec<f32>, E>;

/// A model that the engine can run once it is converted.
pub struct Import {
    settings: Llama,
    plan: Plan,
}

impl Llama {
    fn plan(&self, format: Format) -> Result<Plan, InvalidModel> {
        let layer = [
            Operator::Attention { heads: self.heads as usize, key_heads: self.key_heads as usize },
            Operator::FeedForward { hidden: self.hidden as usize },
        ];
        let epsilon = self.epsilon * if format == Format::First { 1.0 } else { MAGNIFICATION * MAGNIFICATION };
        if epsilon > 1.0 {
            return Err(InvalidModel(format!("the model's epsilon {} is too large; use another model", self.epsilon)));
        }
        let mut plan = Plan {
            format,
            vocabulary: self.vocabulary as usize,
            width: self.width as usize,
            head_size: self.head_size as usize,
            context_max: 1,
            epsilon: (f64::from(epsilon) * (1u64 << 32) as f64 + 0.5) as u32,
            tied: self.tied,
            operators: layer.repeat(self.layers.into()),
        };
        plan.check()?;
        let cached_max = CACHE_BYTES_MAX / plan.cache_bytes_per_token().max(1) / COLUMNS * COLUMNS;
        plan.context_max = (self.context as usize).min(CONTEXT_MAX).min(cached_max);
        plan.check()?;
        Ok(plan)
    }
}

impl Import {
    /// Checks the settings, and shortens the context if it exceeds the engine's limits.
    pub fn new(mut settings: Llama) -> Result<Self, InvalidModel> {
        let Llama { biases, head_norms, .. } = settings;
        let plan = match settings.plan(Format::First) {
            // Releases have converted such models, and their ids must stay.
            Ok(plan) if !biases && !head_norms && settings.rotary_divisors.is_empty() => plan,
            _ => settings.plan(Format::Second { biases, head_norms })?,
        };
        let (divisors, pairs) = (&mut settings.rotary_divisors, plan.head_size / 2);
        if divisors.is_empty() {
            divisors.resize(pairs, 1.0);
        }
        if divisors.len() != pairs || !divisors.iter().all(|divisor| *divisor >= 1.0) {
            return Err(InvalidModel(format!(
                "the model's rotary scaling is not {pairs} factors of at least 1; use another file"
            )));
        }
        Ok(Self { settings, plan })
    }

    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The GGUF name, rows and columns of each tensor that the model's files must hold.
    pub fn tensors(&self) -> Vec<(String, usize, usize)> {
        let named = |(tensor, rows, columns)| Some((gguf_name(tensor)?, rows, columns));
        self.plan.tensors().into_iter().filter_map(named).collect()
    }

    /// Passes the model blob to `write` in parts.
    pub fn convert<E: From<InvalidModel>>(
        &self,
        read: Reader<E>,
        write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let magnified = |tensor| {
            let (mut values, factor) = (self.values(tensor, read)?, self.factor(tensor));
            values.iter_mut().for_each(|value| *value *= factor);
            Ok(values)
        };
        encode(&self.plan, magnified, write)
    }

    /// A tensor's share of the [`MAGNIFICATION`], which each RMSNorm removes again.
    fn factor(&self, tensor: Tensor) -> f32 {
        use Tensor::*;
        match tensor {
            _ if self.plan.format == Format::First => 1.0,
            Embedding | Value(_) | ValueBias(_) | Up(_) => MAGNIFICATION,
            Query(_) | QueryBias(_) | Key(_) | KeyBias(_) if self.settings.head_norms => MAGNIFICATION,
            OutputNorm if self.plan.tied => 1.0 / MAGNIFICATION,
            _ => 1.0,
        }
    }

    fn values<E>(&self, tensor: Tensor, read: Reader<E>) -> Result<Vec<f32>, E> {
        use Tensor::*;
        let Plan { width, head_size, context_max, .. } = self.plan;
        let Some(name) = gguf_name(tensor) else {
            return Ok(rotary::table(self.settings.rotary_base, &self.settings.rotary_divisors, context_max));
        };
        let values = read(&name)?;
        Ok(match tensor {
            _ if !self.settings.split_pairs => values,
            Query(_) | Key(_) => rotary::join_pairs(&values, head_size, width),
            QueryBias(_) | KeyBias(_) | QueryNorm(_) | KeyNorm(_) => rotary::join_pairs(&values, head_size, 1),
            _ => values,
        })
    }
}

/// The rotary table has no name, because no file stores it.
fn gguf_name(tensor: Tensor) -> Option<String> {
    let in_layer = |operator: usize, role: &str| format!("blk.{}.{role}.weight", operator / 2);
    Some(match tensor {
        Tensor::Rotary => return None,
        Tensor::Embedding => "token_embd.weight".into(),
        Tensor::Norm(operator) => in_layer(operator, ["attn_norm", "ffn_norm"][operator % 2]),
        Tensor::Query(operator) => in_layer(operator, "attn_q"),
        Tensor::Key(operator) => in_layer(operator, "attn_k"),
        Tensor::Value(operator) => in_layer(operator, "attn_v"),
        Tensor::Mix(operator) => in_layer(operator, "attn_output"),
        Tensor::QueryBias(operator) => format!("blk.{}.attn_q.bias", operator / 2),
        Tensor::KeyBias(operator) => format!("blk.{}.attn_k.bias", operator / 2),
        Tensor::ValueBias(operator) => format!("blk.{}.attn_v.bias", operator / 2),
        Tensor::QueryNorm(operator) => in_layer(operator, "attn_q_norm"),
        Tensor::KeyNorm(operator) => in_layer(operator, "attn_k_norm"),
        Tensor::Gate(operator) => in_layer(operator, "ffn_gate"),
        Tensor::Up(operator) => in_layer(operator, "ffn_up"),
        Tensor::Down(operator) => in_layer(operator, "ffn_down"),
        Tensor::OutputNorm => "output_norm.weight".into(),
        Tensor::Output => "output.weight".into(),
    })
}
