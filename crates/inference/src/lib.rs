//! Language models in integer arithmetic. Scores depend neither on the processor nor on how tokens are split into steps.
//!
//! A model is one blob: a [`Plan`], then its tensors. [`encode`] writes it, [`Model`] loads it, and a [`Context`] runs
//! it. `docs/protocol/model-format.md` defines the bytes, the arithmetic and the fuel. All three are part of a unit's result.

mod arithmetic;
mod attention;
mod context;
mod encode;
mod error;
mod fuel;
pub mod import;
mod kernel;
mod matrix;
mod memory;
mod model;
mod plan;
mod prompt_cache;
mod ranking;
mod tables;

pub use context::Context;
pub use encode::encode;
pub use error::{InvalidModel, StepError};
pub use fuel::Prices;
pub use kernel::Kernel;
pub use model::Model;
pub use plan::{CACHE_BYTES_MAX, CONTEXT_MAX, Format, MAGIC, MODEL_BYTES_MAX, Operator, PLAN_BYTES_MAX, Plan, Tensor};
pub use prompt_cache::PromptCache;
pub use ranking::{BEST, Candidate, best};
