//! A prompt cache that outlives units. It saves time, and changes neither a result nor its fuel.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use noria_inference::{Context, PromptCache};

/// One requester's view of a shared cache. After a panic, the cache is no longer used.
#[derive(Clone)]
pub struct Prompts {
    cache: Arc<Mutex<PromptCache>>,
    reused: Arc<AtomicUsize>,
    requester: Arc<[u8]>,
}

impl Prompts {
    /// Creates a cache for at most this many bytes of keys and values.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let cache = Arc::new(Mutex::new(PromptCache::new(bytes_max)));
        Self { cache, reused: Arc::default(), requester: Arc::default() }
    }

    /// Another requester's view.
    #[must_use]
    pub fn of(&self, requester: &[u8]) -> Self {
        Self { requester: requester.into(), ..self.clone() }
    }

    /// The size of all requesters' keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.cache.lock().map_or(0, |cache| cache.bytes())
    }

    /// The number of tokens that all units have taken from the cache.
    #[must_use]
    pub fn reused_tokens(&self) -> usize {
        self.reused.load(Ordering::Relaxed)
    }

    pub(crate) fn restore(&self, context: &mut Context, tokens: &[u32]) -> usize {
        let known = self.cache.lock().map_or(0, |cache| cache.restore(&self.requester, context, tokens));
        self.reused.fetch_add(known, Ordering::Relaxed);
        known
    }

    pub(crate) fn keep(&self, context: &Context) {
        if let Ok(mut cache) = self.cache.lock() {
            cache.keep(&self.requester, context);
        }
    }
}

impl fmt::Debug for Prompts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prompts").finish_non_exhaustive()
    }
}
