//! The time limit of a request. On a bulk protocol it limits silence, and otherwise the request's duration.
//!
//! Each byte of a bulk request or its response buys the time that it takes at `FLOOR_BYTES_PER_SECOND`. A slow line
//! therefore only slows a request down, while a peer that trickles gains almost nothing.

use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};

/// The slowest accepted transfer. Fifteen peers can share a line of 1 Mbit/s at this rate.
pub const FLOOR_BYTES_PER_SECOND: usize = 8 << 10;
/// Yamux's first window. So many written bytes can be on their way without any sign of progress.
pub const BUFFERED_BYTES: usize = 256 << 10;

/// The bytes that the open bulk requests with one peer have moved, in both directions.
pub type OpenBytes = Arc<AtomicUsize>;

struct Progress {
    bytes: usize,
    at: Instant,
    /// The most bytes of other requests behind which this one may have waited.
    queued: usize,
}

/// The time limit of one request.
pub struct TimeLimit {
    time: Duration,
    began: Instant,
    /// `None` unless the protocol is a bulk protocol.
    open: Option<OpenBytes>,
    progress: Mutex<Progress>,
    is_abandoned: AtomicBool,
}

impl TimeLimit {
    pub fn new(time: Duration, open: Option<OpenBytes>) -> Self {
        let began = Instant::now();
        let progress = Mutex::new(Progress { bytes: 0, at: began, queued: 0 });
        Self { time, began, open, progress, is_abandoned: AtomicBool::new(false) }
    }

    /// Never extend the time again. The request goes on until then, because its sender may count on its arrival.
    pub fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }

    /// Run `work` until it ends, or return `None` when the time is over.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            if let Ok(result) = timeout_at(self.deadline(), &mut work).await {
                return Some(result);
            }
            if self.is_abandoned.load(Ordering::Relaxed) || self.deadline() <= Instant::now() {
                return None;
            }
        }
    }

    /// Wrap the request's stream, so that its bytes count as progress.
    pub fn watch<S>(&self, stream: S) -> Watched<'_, S> {
        Watched { stream, limit: self }
    }

    fn deadline(&self) -> Instant {
        let Some(open) = &self.open else { return self.began + self.time };
        let mut progress = self.lock();
        let others = open.load(Ordering::Relaxed).saturating_sub(progress.bytes);
        progress.queued = progress.queued.max(others).min(BUFFERED_BYTES);
        let bytes = progress.bytes + progress.queued;
        let trickling = self.began + at_floor(bytes);
        let silent = progress.at + at_floor(bytes.min(BUFFERED_BYTES));
        trickling.min(silent) + self.time
    }

    fn count(&self, bytes: usize) {
        if let Some(open) = self.open.as_ref().filter(|_| bytes > 0) {
            open.fetch_add(bytes, Ordering::Relaxed);
            let mut progress = self.lock();
            progress.bytes += bytes;
            progress.at = Instant::now();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for TimeLimit {
    fn drop(&mut self) {
        if let Some(open) = &self.open {
            open.fetch_sub(self.lock().bytes, Ordering::Relaxed);
        }
    }
}

/// The time that so many bytes take at the slowest accepted rate.
pub const fn at_floor(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 * 1000 / FLOOR_BYTES_PER_SECOND as u64)
}

/// A stream that reports its bytes to a `TimeLimit`.
pub struct Watched<'a, S> {
    stream: S,
    limit: &'a TimeLimit,
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<'_, S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.limit.count(read);
        Poll::Ready(Ok(read))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<'_, S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, buffer))?;
        self.limit.count(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::AsyncReadExt;

    use super::*;
    use crate::budget::Metered;
    use crate::config::Budget;

    const TIME: Duration = Duration::from_millis(50);

    /// Whether so many bytes arrive in time from a peer that sends `burst` at once, and the rest at this rate.
    fn arrives(bytes: usize, burst: f64, per_second: f64, open: Option<OpenBytes>) -> bool {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let limit = TimeLimit::new(TIME, open);
            let mut stream = limit.watch(Metered::new(futures::io::repeat(7), Budget { per_second, burst }));
            limit.run(stream.read_exact(&mut vec![0; bytes])).await.is_some()
        })
    }

    #[test]
    fn only_a_bulk_request_outlasts_its_time_on_a_slow_line() {
        assert!(arrives(300_000, 50_000.0, 1e6, Some(OpenBytes::default())));
        assert!(!arrives(300_000, 50_000.0, 1e6, None));
    }

    #[test]
    fn a_peer_that_trickles_runs_out_of_time() {
        assert!(!arrives(300_000, 40.0, FLOOR_BYTES_PER_SECOND as f64 / 2.0, Some(OpenBytes::default())));
    }

    #[test]
    fn earlier_bytes_buy_a_bounded_silence() {
        let limit = TimeLimit::new(TIME, Some(OpenBytes::default()));
        limit.count(64 << 20);
        let last = limit.lock().at;
        assert_eq!(limit.deadline(), last + TIME + Duration::from_secs(32));
    }

    #[test]
    fn a_request_waits_a_bounded_time_behind_others() {
        let open = OpenBytes::default();
        let [large, small] = [(), ()].map(|()| TimeLimit::new(TIME, Some(open.clone())));
        large.count(64 << 20);
        let deadline = small.began + TIME + Duration::from_secs(32);
        assert_eq!(small.deadline(), deadline);
        drop(large);
        assert_eq!(small.deadline(), deadline);
        let later = TimeLimit::new(TIME, Some(open));
        assert_eq!(later.deadline(), later.began + TIME);
    }
}
