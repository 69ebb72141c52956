//! The keys and values of earlier texts, so that a text with the same beginning need not compute them again.
//!
//! They depend only on the tokens up to their position, so the cache changes no score.

use std::collections::VecDeque;

use crate::context::State;
use crate::kernel::COLUMNS;
use crate::{Context, Model};

/// Bounds the search, and the bookkeeping that the limit in bytes omits.
const ENTRIES_MAX: usize = 64;

/// The most recent texts. No owner gets another's, because the time of an answer would reveal them.
pub struct PromptCache {
    bytes_max: usize,
    /// Oldest first.
    entries: VecDeque<Entry>,
}

struct Entry {
    owner: Vec<u8>,
    model: Model,
    state: State,
    bytes: usize,
}

impl Entry {
    /// The number of leading tokens that this entry can supply.
    fn shared(&self, owner: &[u8], model: &Model, tokens: &[u32]) -> usize {
        if self.owner != owner || !self.model.is(model) {
            return 0;
        }
        self.state.tokens.iter().zip(tokens).take_while(|(kept, token)| kept == token).count()
    }
}

impl PromptCache {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, entries: VecDeque::new() }
    }

    /// The size of all keys and values.
    pub fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.bytes).sum()
    }

    /// Gives an empty context the longest known beginning of `tokens`. Returns the number of tokens that it has added.
    pub fn restore(&self, owner: &[u8], context: &mut Context, tokens: &[u32]) -> usize {
        let entries = self.entries.iter().map(|entry| (entry.shared(owner, &context.model, tokens), entry));
        if context.is_empty()
            && let Some((length @ 1.., entry)) = entries.max_by_key(|(length, _)| *length)
            && let Ok(state) = entry.state.beginning(length)
        {
            context.state = state;
            return length;
        }
        0
    }

    /// Keeps as much of a context's beginning as fits, in place of the oldest texts.
    pub fn keep(&mut self, owner: &[u8], context: &Context) {
        let (model, token_bytes) = (&context.model, context.model.plan().cache_bytes_per_token().max(1));
        let tokens = &context.state.tokens[..context.len().min(self.bytes_max / token_bytes / COLUMNS * COLUMNS)];
        if tokens.is_empty() {
            return;
        }
        self.entries.retain(|entry| entry.shared(owner, model, tokens) < entry.state.tokens.len());
        let bytes = tokens.len().next_multiple_of(COLUMNS) * token_bytes;
        while self.entries.len() == ENTRIES_MAX || self.bytes() + bytes > self.bytes_max {
            self.entries.pop_front();
        }
        if let Ok(state) = context.state.beginning(tokens.len()) {
            self.entries.push_back(Entry { owner: owner.into(), model: model.clone(), state, bytes });
        }
    }
}
