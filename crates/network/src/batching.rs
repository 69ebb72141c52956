//! Yamux with batched writes.
//!
//! Yamux flushes after each frame, so each gossip message would cost one encrypted record and one system call. Yamux
//! always reads before it waits for more work, so this wrapper defers the flush until that read.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::{AsyncRead, AsyncWrite};
use libp2p_core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade, UpgradeInfo};
use libp2p_yamux::{Config, Muxer};

/// The upgrade to Yamux, over a connection that is flushed when it is read.
#[derive(Clone)]
pub struct BatchingYamux(pub Config);

impl UpgradeInfo for BatchingYamux {
    type Info = <Config as UpgradeInfo>::Info;
    type InfoIter = <Config as UpgradeInfo>::InfoIter;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.protocol_info()
    }
}

impl<C: AsyncRead + AsyncWrite + Send + Unpin + 'static> InboundConnectionUpgrade<C> for BatchingYamux {
    type Output = Muxer<FlushedByReading<C>>;
    type Error = io::Error;
    type Future = <Config as InboundConnectionUpgrade<FlushedByReading<C>>>::Future;

    fn upgrade_inbound(self, connection: C, info: Self::Info) -> Self::Future {
        self.0.upgrade_inbound(FlushedByReading::new(connection), info)
    }
}

impl<C: AsyncRead + AsyncWrite + Send + Unpin + 'static> OutboundConnectionUpgrade<C> for BatchingYamux {
    type Output = Muxer<FlushedByReading<C>>;
    type Error = io::Error;
    type Future = <Config as OutboundConnectionUpgrade<FlushedByReading<C>>>::Future;

    fn upgrade_outbound(self, connection: C, info: Self::Info) -> Self::Future {
        self.0.upgrade_outbound(FlushedByReading::new(connection), info)
    }
}

/// A connection that flushes its writes only when it is read or closed.
pub struct FlushedByReading<C> {
    inner: C,
    unsent: bool,
}

impl<C> FlushedByReading<C> {
    fn new(inner: C) -> Self {
        Self { inner, unsent: false }
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncRead for FlushedByReading<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        // If the flush is incomplete, the task wakes when the socket is writable and reads again.
        if self.unsent && Pin::new(&mut self.inner).poll_flush(cx)?.is_ready() {
            self.unsent = false;
        }
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for FlushedByReading<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        self.unsent = true;
        Pin::new(&mut self.inner).poll_write(cx, buffer)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// A connection that counts flushes and never has data to read.
    #[derive(Default)]
    struct Wire {
        written: usize,
        flushed: usize,
    }

    impl AsyncRead for Wire {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Wire {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
            self.written += buffer.len();
            Poll::Ready(Ok(buffer.len()))
        }

        fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.flushed += 1;
            Poll::Ready(Ok(()))
        }

        fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn many_frames_are_sent_together_when_the_connection_is_read() {
        let (mut cx, mut wire) = (Context::from_waker(Waker::noop()), FlushedByReading::new(Wire::default()));
        for _ in 0..5 {
            assert!(Pin::new(&mut wire).poll_write(&mut cx, b"frame").is_ready());
            assert!(Pin::new(&mut wire).poll_flush(&mut cx).is_ready());
        }
        assert_eq!((wire.inner.written, wire.inner.flushed), (25, 0));
        for _ in 0..2 {
            assert!(Pin::new(&mut wire).poll_read(&mut cx, &mut [0; 8]).is_pending());
            assert_eq!(wire.inner.flushed, 1);
        }
    }
}
