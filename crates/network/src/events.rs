//! Network events and the bounded queue that delivers them.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, MutexGuard, PoisonError};

use libp2p_core::Multiaddr;
use libp2p_identity::PeerId;

/// The reason why a command failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The peer is not connected, or disconnected during the request.
    NotConnected,
    /// The peer does not support the protocol.
    Unsupported,
    /// The request timed out.
    Timeout,
    /// The peer refused the request. The message holds its reason.
    Refused,
    /// The peer refused for now, because this node has exhausted its budget there.
    OverBudget,
    /// The response is malformed or too long.
    Malformed,
    /// Too many operations are in flight.
    Busy,
    /// The dial failed.
    Dial,
    /// The relay granted no reservation.
    Reservation,
    /// The network has been closed.
    Closed,
}

impl FailureKind {
    /// The stable name that the bindings expose.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotConnected => "not-connected",
            Self::Unsupported => "unsupported",
            Self::Timeout => "timeout",
            Self::Refused => "refused",
            Self::OverBudget => "over-budget",
            Self::Malformed => "malformed",
            Self::Busy => "busy",
            Self::Dial => "dial",
            Self::Reservation => "reservation",
            Self::Closed => "closed",
        }
    }
}

/// The kind and description of a failed command.
#[derive(Clone, Debug)]
pub struct Failure {
    pub kind: FailureKind,
    pub message: String,
}

impl Failure {
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

/// The kind of a peer event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeKind {
    Connected,
    /// The peer has reported its agent and protocols.
    Identified,
    Disconnected,
    Banned,
    Unbanned,
    /// A relayed peer now has a direct connection.
    Direct,
    /// The reservation at this relay has ended.
    ReservationLost,
}

impl NoticeKind {
    /// The stable name that the bindings expose.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Identified => "identified",
            Self::Disconnected => "disconnected",
            Self::Banned => "banned",
            Self::Unbanned => "unbanned",
            Self::Direct => "direct",
            Self::ReservationLost => "reservation-lost",
        }
    }
}

/// A change in a peer's state.
#[derive(Clone, Debug)]
pub struct Notice {
    pub kind: NoticeKind,
    pub peer: PeerId,
    pub address: Option<Multiaddr>,
    /// The cause, or an empty string.
    pub reason: String,
}

/// An event for the application.
#[derive(Debug)]
pub enum Event {
    /// A gossip message that awaits validation.
    Message {
        handle: u64,
        topic: String,
        source: PeerId,
        data: Vec<u8>,
    },
    /// An inbound request that awaits its response.
    Request {
        handle: u64,
        protocol: String,
        peer: PeerId,
        data: Vec<u8>,
    },
    /// The outcome of the command with this ticket.
    Outcome {
        ticket: u64,
        result: Result<Vec<u8>, Failure>,
    },
    Peer(Notice),
    Listening(Multiaddr),
    /// The number of notices that were dropped because the queue was full.
    Lagged(u64),
}

impl Event {
    fn bytes(&self) -> usize {
        match self {
            Self::Message { data, .. } | Self::Request { data, .. } => data.len(),
            Self::Outcome { result: Ok(data), .. } => data.len(),
            _ => 0,
        }
    }

    /// Outcomes bypass the queue limit, because the limits on commands already bound them.
    fn is_outcome(&self) -> bool {
        matches!(self, Self::Outcome { .. })
    }
}

struct Queued {
    /// The write and read ends of the wake-up socket, or `None` once the queue is closed.
    wakeup: Option<(UnixStream, UnixStream)>,
    events: VecDeque<Event>,
    /// Number of events that count against the limit.
    counted: usize,
    bytes: usize,
    lost: u64,
    signalled: bool,
}

/// A FIFO event queue with one reader, which waits for a file descriptor to become readable.
pub struct EventQueue {
    queued: Mutex<Queued>,
    limit: usize,
}

impl EventQueue {
    /// A queue of at most `limit` events, not counting outcomes.
    pub fn new(limit: usize) -> io::Result<Self> {
        let (writer, reader) = UnixStream::pair()?;
        writer.set_nonblocking(true)?;
        reader.set_nonblocking(true)?;
        let queued = Queued {
            wakeup: Some((writer, reader)),
            events: VecDeque::new(),
            counted: 0,
            bytes: 0,
            lost: 0,
            signalled: false,
        };
        Ok(Self { queued: Mutex::new(queued), limit })
    }

    /// A descriptor that is readable while events are queued, or `None` once the queue is closed.
    pub fn descriptor(&self) -> Option<RawFd> {
        self.lock().wakeup.as_ref().map(|(_, reader)| reader.as_raw_fd())
    }

    /// Add an event, or return false if it does not fit. `Event::Lagged` later reports the dropped notices.
    pub fn push(&self, event: Event) -> bool {
        let mut queued = self.lock();
        if queued.wakeup.is_none() {
            return false;
        }
        if !event.is_outcome() {
            if queued.counted >= self.limit {
                queued.lost += u64::from(matches!(event, Event::Peer(_) | Event::Listening(_)));
                return false;
            }
            queued.counted += 1;
        }
        queued.bytes += event.bytes();
        queued.events.push_back(event);
        signal(&mut queued);
        true
    }

    /// Take at most `limit` events. The descriptor stays readable while more remain.
    pub fn drain(&self, limit: usize) -> Vec<Event> {
        let mut queued = self.lock();
        if let Some((_, reader)) = &mut queued.wakeup {
            // At most one byte is pending, so one read clears the signal.
            let _ = reader.read(&mut [0; 16]);
        }
        queued.signalled = false;
        let taken = limit.min(queued.events.len());
        let mut events: Vec<Event> = queued.events.drain(..taken).collect();
        for event in &events {
            queued.counted -= usize::from(!event.is_outcome());
            queued.bytes -= event.bytes();
        }
        if queued.lost > 0 && queued.events.is_empty() {
            events.push(Event::Lagged(std::mem::take(&mut queued.lost)));
        }
        if !queued.events.is_empty() {
            signal(&mut queued);
        }
        events
    }

    /// The number of queued events and their size in bytes.
    pub fn waiting(&self) -> (usize, usize) {
        let queued = self.lock();
        (queued.events.len(), queued.bytes)
    }

    /// Drop all events, accept no more and close the descriptor.
    pub fn close(&self) {
        let mut queued = self.lock();
        queued.wakeup = None;
        queued.events.clear();
        (queued.counted, queued.bytes, queued.lost) = (0, 0, 0);
    }

    fn lock(&self) -> MutexGuard<'_, Queued> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn signal(queued: &mut Queued) {
    if !queued.signalled
        && let Some((writer, _)) = &mut queued.wakeup
    {
        queued.signalled = true;
        let _ = writer.write(&[1]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the descriptor is readable. This clears the signal, as draining does.
    fn is_signalled(queue: &EventQueue) -> bool {
        queue.lock().wakeup.as_mut().is_some_and(|(_, reader)| reader.read(&mut [0; 8]).is_ok_and(|count| count == 1))
    }

    fn request(size: usize) -> Event {
        Event::Request { handle: 0, protocol: String::new(), peer: PeerId::random(), data: vec![0; size] }
    }

    fn outcome(ticket: u64) -> Event {
        Event::Outcome { ticket, result: Ok(vec![0; 3]) }
    }

    #[test]
    fn a_full_queue_accepts_only_outcomes() {
        let queue = EventQueue::new(2).unwrap();
        assert!(queue.push(request(5)) && queue.push(request(6)));
        assert!(!queue.push(request(7)));
        assert!(queue.push(outcome(1)));
        assert_eq!(queue.waiting(), (3, 14));
        assert_eq!(queue.drain(10).len(), 3);
        assert_eq!(queue.waiting(), (0, 0));
        assert!(queue.push(request(7)));
    }

    #[test]
    fn lost_notices_are_reported_after_the_queued_events() {
        let queue = EventQueue::new(1).unwrap();
        let notice = || {
            Event::Peer(Notice {
                kind: NoticeKind::Connected,
                peer: PeerId::random(),
                address: None,
                reason: String::new(),
            })
        };
        assert!(queue.push(notice()));
        assert!(!queue.push(notice()) && !queue.push(notice()) && !queue.push(request(1)));
        let events = queue.drain(10);
        assert!(matches!(events[..], [Event::Peer(_), Event::Lagged(2)]), "{events:?}");
        assert!(queue.drain(10).is_empty());
    }

    #[test]
    fn the_descriptor_is_signalled_while_events_remain() {
        let queue = EventQueue::new(9).unwrap();
        assert!(!is_signalled(&queue));
        queue.push(outcome(1));
        queue.push(outcome(2));
        assert!(is_signalled(&queue), "two events cause one signal");
        assert_eq!(queue.drain(1).len(), 1);
        assert!(is_signalled(&queue), "one is left");
        assert_eq!(queue.drain(1).len(), 1);
        assert!(!is_signalled(&queue), "none is left");
    }

    #[test]
    fn a_closed_queue_takes_nothing() {
        let queue = EventQueue::new(9).unwrap();
        queue.push(outcome(1));
        queue.close();
        assert!(!queue.push(outcome(2)));
        assert!(queue.drain(9).is_empty());
        assert_eq!(queue.descriptor(), None);
    }
}
