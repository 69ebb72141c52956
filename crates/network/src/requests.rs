//! The request-response wire format. Each request uses its own stream.
//!
//! A request is a four-byte big-endian length and the data. A response is the byte 0, a length and the data. A refusal
//! is the byte 1 (or 2 if a later retry may succeed), a length and the reason. The receiver reads nothing after the
//! frame.

use std::collections::HashMap;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{Either, select};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p_identity::PeerId;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::config::Protocol;
use crate::events::{Event, EventQueue, Failure, FailureKind};
use crate::negotiation::is_rejection;
use crate::permits::{Permit, Share};
use crate::streams::Substream;
use crate::time_limit::TimeLimit;
use crate::view::{View, count};

const ANSWER: u8 = 0;
const REFUSAL: u8 = 1;
const LATER: u8 = 2;
/// Maximum size of a refusal's reason.
const REFUSAL_BYTES_MAX: usize = 256;
const OVER_QUOTA: &str = "more bytes than your budget allows: wait until answers have come";
pub const TOO_MANY: &str = "more requests than your budget allows";
/// Time limit for sending a refusal.
const REFUSAL_TIME: Duration = Duration::from_secs(2);
/// The buffer is filled in such steps as bytes arrive, so an announced length takes no memory.
const STEP_BYTES: usize = 64 << 10;
/// So much address space is reserved at once, which saves copying a transfer's piece as its buffer grows.
const RESERVED_BYTES_MAX: usize = 2 << 20;

/// The data of an outbound request, which stays in its owner's memory.
pub type Body = Box<dyn AsRef<[u8]> + Send + Sync>;

/// A response, or the reason for a refusal.
pub type Answer = Result<Vec<u8>, String>;

/// Inbound requests that await their response.
#[derive(Default)]
pub struct OpenRequests {
    next: AtomicU64,
    waiting: Mutex<HashMap<u64, oneshot::Sender<Answer>>>,
}

impl OpenRequests {
    fn add(&self) -> (u64, oneshot::Receiver<Answer>) {
        let (sender, receiver) = oneshot::channel();
        let handle = self.next.fetch_add(1, Ordering::Relaxed);
        self.lock().insert(handle, sender);
        (handle, receiver)
    }

    /// Respond to a request. Returns false if the request is no longer open.
    pub fn answer(&self, handle: u64, answer: Answer) -> bool {
        self.lock().remove(&handle).is_some_and(|sender| sender.send(answer).is_ok())
    }

    fn forget(&self, handle: u64) {
        self.lock().remove(&handle);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<Answer>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sender of an inbound request, with its resource allowance.
pub struct Caller {
    pub peer: PeerId,
    /// The peer's quota of buffered bytes.
    pub quota: Share,
    pub permit: Permit,
    pub limit: TimeLimit,
}

/// Read a request, pass it to the application and send the response, all within the caller's time limit.
pub async fn serve(
    caller: Caller,
    protocol: Protocol,
    stream: Substream,
    open: Arc<OpenRequests>,
    events: Arc<EventQueue>,
    view: Arc<View>,
) {
    let Caller { peer, quota, permit: _permit, limit } = caller;
    let mut stream = limit.watch(stream);
    let work = async {
        let length = read_length(&mut stream, protocol.request_bytes_max).await?;
        // Start no work unless the largest possible response fits the quota.
        let asked = if quota.has(protocol.response_bytes_max) { quota.take(length) } else { None };
        let Some(asked) = asked else {
            count(&view.statistics.requests_refused);
            return write_refusal(&mut stream, LATER, OVER_QUOTA).await;
        };
        let data = read_body(&mut stream, length).await?;
        let (handle, answered) = open.add();
        let _forget = Forget { open: &open, handle };
        let queued = events.push(Event::Request { handle, protocol: protocol.name.clone(), peer, data });
        let answer = match (queued, answered) {
            (true, answered) => answered.await.unwrap_or_else(|_| Err("not answered".to_owned())),
            (false, _) => return write_refusal(&mut stream, LATER, "busy").await,
        };
        drop(asked);
        match answer {
            Ok(data) if data.len() <= protocol.response_bytes_max => match quota.take(data.len()) {
                Some(_sent) => write_frame(&mut stream, Some(ANSWER), &data).await,
                None => {
                    count(&view.statistics.requests_refused);
                    write_refusal(&mut stream, LATER, OVER_QUOTA).await
                }
            },
            Ok(_) => write_refusal(&mut stream, REFUSAL, "the answer is too long").await,
            Err(reason) => write_refusal(&mut stream, REFUSAL, &reason).await,
        }
    };
    // After a malformed request or a timeout, dropping the stream resets it.
    let _ = limit.run(work).await;
}

struct Forget<'a> {
    open: &'a OpenRequests,
    handle: u64,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        self.open.forget(self.handle);
    }
}

/// Refuse a request without reading it. The peer may retry later.
pub async fn postpone(mut stream: Substream, reason: &'static str, _permit: Permit) {
    let _ = write_refusal(&mut stream, LATER, reason).await;
}

async fn write_refusal<S: AsyncWrite + Unpin>(stream: &mut S, kind: u8, reason: &str) -> io::Result<()> {
    timeout(REFUSAL_TIME, write_frame(stream, Some(kind), truncate(reason).as_bytes())).await?
}

/// Send a request and wait for the response. The caller applies the timeout.
pub async fn ask<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    data: &[u8],
    bytes_max: usize,
) -> Result<Vec<u8>, Failure> {
    let (mut answers, mut asks) = stream.split();
    let mut kind = [0];
    let read = answers.read_exact(&mut kind);
    let write = write_frame(&mut asks, None, data);
    // A peer that refuses early stops reading and may reset the stream, so read its refusal while writing.
    let (written, read) = match select(pin!(write), pin!(read)).await {
        Either::Left((written, read)) => (written, read.await),
        Either::Right((read, _)) => (Err(io::Error::from(io::ErrorKind::ConnectionReset)), read),
    };
    if let Err(error) = read {
        if is_rejection(&error) {
            return Err(Failure::new(FailureKind::Unsupported, "the peer does not support this protocol"));
        }
        return Err(broken(written.err().unwrap_or(error)));
    }
    match kind[0] {
        ANSWER => read_frame(&mut answers, bytes_max).await.map_err(broken),
        REFUSAL | LATER => {
            let reason = read_frame(&mut answers, REFUSAL_BYTES_MAX).await.map_err(broken)?;
            let reason: String =
                String::from_utf8_lossy(&reason).chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
            let kind = if kind[0] == LATER { FailureKind::OverBudget } else { FailureKind::Refused };
            Err(Failure::new(kind, reason))
        }
        other => {
            Err(Failure::new(FailureKind::Malformed, format!("a response must begin with 0, 1 or 2, not {other}")))
        }
    }
}

fn broken(error: io::Error) -> Failure {
    let kind = match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => FailureKind::Malformed,
        _ => FailureKind::NotConnected,
    };
    Failure::new(kind, error.to_string())
}

async fn read_frame<S: AsyncRead + Unpin>(stream: &mut S, bytes_max: usize) -> io::Result<Vec<u8>> {
    let length = read_length(stream, bytes_max).await?;
    read_body(stream, length).await
}

async fn read_length<S: AsyncRead + Unpin>(stream: &mut S, bytes_max: usize) -> io::Result<usize> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let length = u32::from_be_bytes(length) as usize;
    if length > bytes_max {
        let message = format!("the peer announced {length} bytes, but at most {bytes_max} are allowed");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(length)
}

async fn read_body<S: AsyncRead + Unpin>(stream: &mut S, length: usize) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(length.min(RESERVED_BYTES_MAX));
    while data.len() < length {
        let (filled, step) = (data.len(), STEP_BYTES.min(length - data.len()));
        data.resize(filled + step, 0);
        stream.read_exact(&mut data[filled..]).await?;
    }
    Ok(data)
}

async fn write_frame<S: AsyncWrite + Unpin>(stream: &mut S, kind: Option<u8>, data: &[u8]) -> io::Result<()> {
    let mut head = Vec::with_capacity(5);
    head.extend(kind);
    head.extend((data.len() as u32).to_be_bytes());
    stream.write_all(&head).await?;
    stream.write_all(data).await?;
    stream.close().await
}

fn truncate(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REFUSAL_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use futures::io::Cursor;

    use super::*;

    fn block<T>(work: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work)
    }

    /// The result of a request to which the peer responds with these bytes.
    fn answered(bytes: &[u8]) -> Result<Vec<u8>, Failure> {
        struct Peer(Cursor<Vec<u8>>, Vec<u8>);
        impl AsyncRead for Peer {
            fn poll_read(
                mut self: std::pin::Pin<&mut Self>,
                cx: &mut std::task::Context<'_>,
                buffer: &mut [u8],
            ) -> std::task::Poll<io::Result<usize>> {
                std::pin::Pin::new(&mut self.0).poll_read(cx, buffer)
            }
        }
        impl AsyncWrite for Peer {
            fn poll_write(
                mut self: std::pin::Pin<&mut Self>,
                cx: &mut std::task::Context<'_>,
                buffer: &[u8],
            ) -> std::task::Poll<io::Result<usize>> {
                std::pin::Pin::new(&mut self.1).poll_write(cx, buffer)
            }
            fn poll_flush(
                self: std::pin::Pin<&mut Self>,
                _: &mut std::task::Context<'_>,
            ) -> std::task::Poll<io::Result<()>> {
                std::task::Poll::Ready(Ok(()))
            }
            fn poll_close(
                self: std::pin::Pin<&mut Self>,
                _: &mut std::task::Context<'_>,
            ) -> std::task::Poll<io::Result<()>> {
                std::task::Poll::Ready(Ok(()))
            }
        }
        block(ask(&mut Peer(Cursor::new(bytes.to_vec()), Vec::new()), b"question", 8))
    }

    #[test]
    fn frames_come_back_as_they_were_written() {
        for size in [0, 1, STEP_BYTES, 3 * STEP_BYTES + 1] {
            let data = vec![9; size];
            let mut written = Vec::new();
            block(write_frame(&mut written, None, &data)).unwrap();
            assert_eq!(block(read_frame(&mut Cursor::new(written), size)).unwrap(), data);
        }
    }

    #[test]
    fn a_promised_length_takes_no_memory() {
        let promised = u32::MAX.to_be_bytes();
        let error = block(read_frame(&mut Cursor::new(promised), 100)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        let error = block(read_frame(&mut Cursor::new(promised), usize::MAX)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn each_bad_response_has_a_failure_kind() {
        assert_eq!(answered(b"\0\0\0\0\x03yes").unwrap(), b"yes");
        for (bytes, kind, expected) in [
            (&b"\x01\0\0\0\x06bu\nsy!"[..], FailureKind::Refused, "bu sy!"),
            (b"", FailureKind::Malformed, ""),
            (b"\x02\0\0\0\x05later", FailureKind::OverBudget, "later"),
            (b"\x03", FailureKind::Malformed, "not 3"),
            (b"\0\0\0", FailureKind::Malformed, ""),
            (b"\0\0\0\0\x09123456789", FailureKind::Malformed, "at most 8"),
            (b"\0\0\0\0\x08123", FailureKind::Malformed, ""),
            (b"\x01\0\0\xff\xff", FailureKind::Malformed, "at most 256"),
        ] {
            let failure = answered(bytes).unwrap_err();
            assert_eq!(failure.kind, kind, "{bytes:?}");
            assert!(failure.message.contains(expected), "{failure:?}");
        }
    }

    #[test]
    fn a_long_reason_is_truncated_at_a_character_boundary() {
        assert_eq!(truncate("short"), "short");
        assert_eq!(truncate(&"ä".repeat(200)).len(), REFUSAL_BYTES_MAX);
        assert_eq!(truncate(&format!("a{}", "ä".repeat(200))).len(), REFUSAL_BYTES_MAX - 1);
    }
}
