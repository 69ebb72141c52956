//! Why a model is refused or a step fails.

use std::fmt;

/// A blob, plan or tensor that the format does not allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidModel(pub(crate) String);

impl fmt::Display for InvalidModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvalidModel {}

/// A failed step. The first three cases are the same on every machine and leave the context unchanged. The others
/// empty it, and must not become a unit's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepError {
    Full,
    UnknownToken(u32),
    TooManyScores,
    Interrupted,
    OutOfMemory,
}

impl fmt::Display for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full => f.write_str("the tokens do not fit into the model's context; use a shorter text"),
            Self::UnknownToken(token) => write!(f, "the model has no token {token}; use the model's own tokeniser"),
            Self::TooManyScores => f.write_str("a step cannot score more positions than it adds; ask for fewer"),
            Self::Interrupted => f.write_str("the model's step was interrupted"),
            Self::OutOfMemory => f.write_str("no memory is left for the model's context; run fewer units at once"),
        }
    }
}

impl std::error::Error for StepError {}
