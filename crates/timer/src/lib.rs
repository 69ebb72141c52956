//! A replacement for the `futures-timer` crate, built on tokio's timers and patched in by `Cargo.toml`.
//!
//! libp2p creates a timer for each message to each peer and drops it unused a moment later. The original crate wakes a
//! helper thread both times, which costs more CPU time than encrypting the message. Here a timer is only a deadline
//! until its first poll, which registers it with the runtime.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Cap on delays, so that the deadline cannot overflow the clock.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// A future that completes after a delay. It must be polled within a tokio runtime.
pub struct Delay {
    until: Instant,
    /// Created on the first poll.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Delay {
    /// A delay that begins now.
    #[must_use]
    pub fn new(duration: Duration) -> Self {
        Self { until: Instant::now() + duration.min(LONGEST), sleep: None }
    }

    /// Restart the delay with a new duration.
    pub fn reset(&mut self, duration: Duration) {
        *self = Self::new(duration);
    }
}

impl Future for Delay {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let until = self.until;
        if until <= Instant::now() {
            return Poll::Ready(());
        }
        self.sleep.get_or_insert_with(|| Box::pin(sleep_until(until))).as_mut().poll(cx)
    }
}

impl fmt::Debug for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delay").field("until", &self.until).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
    }

    #[test]
    fn a_delay_takes_its_time_and_stays_ready() {
        runtime().block_on(async {
            let (begin, time) = (Instant::now(), Duration::from_millis(30));
            let mut delay = Delay::new(time);
            (&mut delay).await;
            assert!(begin.elapsed() >= time);
            (&mut delay).await;
            delay.reset(time);
            delay.await;
            assert!(begin.elapsed() >= 2 * time);
        });
    }

    #[test]
    fn no_wait_is_too_long_for_the_clock() {
        runtime().block_on(async {
            let mut cx = Context::from_waker(Waker::noop());
            let mut delay = Delay::new(Duration::MAX);
            assert!(Pin::new(&mut delay).poll(&mut cx).is_pending());
            delay.reset(Duration::ZERO);
            assert!(Pin::new(&mut delay).poll(&mut cx).is_ready());
        });
    }
}
