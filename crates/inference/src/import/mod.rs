//! Converts a model of the `llama` architecture to integers, and measures what the conversion loses.
//!
//! The conversion uses only the basic operations of IEEE 754, so every machine produces the same blob.

mod encoding;
mod perplexity;
mod reference;
mod rotary;

pub use encoding::Encoding;
pub use perplexity::integer_losses;

use crate::kernel::COLUMNS;
use crate::{CACHE_BYTES_MAX, CONTEXT_MAX, InvalidModel, Operator, Plan, Tensor, encode};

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
}

/// Returns the values of the tensor with this GGUF name, in the shape that [`Import::tensors`] lists.
pub type Reader<'a, E> = &'a mut dyn FnMut(&str) -> Result<Vec<f32>, E>;

/// A model that the engine can run once it is converted.
pub struct Import {
    settings: Llama,
    plan: Plan,
}

impl Import {
    /// Checks the settings, and shortens the context if it exceeds the engine's limits.
    pub fn new(settings: Llama) -> Result<Self, InvalidModel> {
        let layer = [
            Operator::Attention { heads: settings.heads as usize, key_heads: settings.key_heads as usize },
            Operator::FeedForward { hidden: settings.hidden as usize },
        ];
        let mut plan = Plan {
            vocabulary: settings.vocabulary as usize,
            width: settings.width as usize,
            head_size: settings.head_size as usize,
            context_max: 1,
            epsilon: (f64::from(settings.epsilon) * (1u64 << 32) as f64 + 0.5) as u32,
            tied: settings.tied,
            operators: layer.repeat(settings.layers.into()),
        };
        plan.check()?;
        let cached_max = CACHE_BYTES_MAX / plan.cache_bytes_per_token().max(1) / COLUMNS * COLUMNS;
        plan.context_max = (settings.context as usize).min(CONTEXT_MAX).min(cached_max);
        plan.check()?;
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

    /// Returns the model blob.
    pub fn convert<E: From<InvalidModel>>(&self, read: Reader<E>) -> Result<Vec<u8>, E> {
        encode(&self.plan, |tensor| self.values(tensor, read))
    }

    fn values<E>(&self, tensor: Tensor, read: Reader<E>) -> Result<Vec<f32>, E> {
        let Plan { width, head_size, context_max, .. } = self.plan;
        let Some(name) = gguf_name(tensor) else {
            return Ok(rotary::table(self.settings.rotary_base, head_size / 2, context_max));
        };
        let values = read(&name)?;
        let is_split = self.settings.split_pairs && matches!(tensor, Tensor::Query(_) | Tensor::Key(_));
        Ok(if is_split { rotary::join_pairs(&values, head_size, width) } else { values })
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
        Tensor::Gate(operator) => in_layer(operator, "ffn_gate"),
        Tensor::Up(operator) => in_layer(operator, "ffn_up"),
        Tensor::Down(operator) => in_layer(operator, "ffn_down"),
        Tensor::OutputNorm => "output_norm.weight".into(),
        Tensor::Output => "output.weight".into(),
    })
}
