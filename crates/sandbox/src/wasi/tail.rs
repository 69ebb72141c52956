//! The newest bytes of a running unit's log, which another thread takes from time to time.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The end of one unit's log, also beyond [`LOG_MAX`](super::LOG_MAX). A slow reader loses older bytes, and never
/// delays the unit.
#[derive(Debug)]
pub struct LogTail {
    capacity: usize,
    unread: Mutex<Unread>,
}

#[derive(Debug, Default)]
struct Unread {
    /// Up to twice the capacity, so that old bytes are dropped in bulk.
    bytes: Vec<u8>,
    /// The length of the whole log.
    end: u64,
}

impl LogTail {
    /// Creates a tail that keeps the last `capacity` bytes.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { capacity, unread: Mutex::default() }
    }

    /// Removes the unread bytes. Returns their offset in the log, and the bytes.
    pub fn take(&self) -> (u64, Vec<u8>) {
        let mut unread = self.lock();
        let bytes = last(&unread.bytes, self.capacity).to_vec();
        unread.bytes.clear();
        (unread.end - bytes.len() as u64, bytes)
    }

    /// Adds a write after which the log has `end` bytes. An engine that repeats a run repeats its writes, which count once.
    pub(super) fn write(&self, bytes: &[u8], end: u64) {
        let mut unread = self.lock();
        if end <= unread.end {
            return;
        }
        unread.end = end;
        let bytes = last(bytes, self.capacity);
        let length = unread.bytes.len() + bytes.len();
        if length > self.capacity.saturating_mul(2) {
            unread.bytes.drain(..length - self.capacity);
        }
        unread.bytes.extend_from_slice(bytes);
    }

    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn last(bytes: &[u8], count: usize) -> &[u8] {
    &bytes[bytes.len().saturating_sub(count)..]
}
