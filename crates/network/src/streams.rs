//! Opens and accepts the streams that carry requests.
//!
//! libp2p's request-response behaviour has one protocol list, one timeout and one size limit for all protocols, and it
//! reads a request before the application can apply a rate limit. This behaviour hands over each stream with its peer
//! ID as soon as the protocol is negotiated, and leaves all other decisions to the caller.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{AsyncRead, AsyncWrite};
use libp2p_core::transport::PortUse;
use libp2p_core::upgrade::{InboundUpgrade, OutboundUpgrade, UpgradeInfo};
use libp2p_core::{Endpoint, Multiaddr};
use libp2p_identity::PeerId;
use libp2p_swarm::handler::{ConnectionEvent, DialUpgradeError, FullyNegotiatedInbound, FullyNegotiatedOutbound};
use libp2p_swarm::{
    ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm, NetworkBehaviour,
    NotifyHandler, Stream, StreamProtocol, StreamUpgradeError, SubstreamProtocol, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm,
};
use tokio::sync::{oneshot, watch};

use crate::events::{Failure, FailureKind};
use crate::routes::{Lease, Routes};
use crate::time_limit::{BUFFERED_BYTES, at_floor};

/// A negotiation can wait behind the buffered data of other streams.
const NEGOTIATION_TIME: Duration = at_floor(BUFFERED_BYTES);

/// The channel that receives an outbound stream, or the failure to open it.
pub type Reply = oneshot::Sender<Result<Substream, Failure>>;

/// A stream that a peer has opened.
#[derive(Debug)]
pub struct Opened {
    pub peer: PeerId,
    pub protocol: StreamProtocol,
    pub stream: Substream,
}

/// A stream that fails when its connection closes. Yamux does not wake readers if this node closes the connection.
pub struct Substream {
    stream: Stream,
    /// Resolves when the connection closes, and is `None` afterwards.
    closed: Option<BoxFuture<'static, ()>>,
    /// Set if the stream runs through a relay.
    lease: Option<Lease>,
}

impl Substream {
    fn new(stream: Stream, mut alive: watch::Receiver<()>, lease: Option<Lease>) -> Self {
        let closed = async move { while alive.changed().await.is_ok() {} };
        Self { stream, closed: Some(Box::pin(closed)), lease }
    }
}

impl fmt::Debug for Substream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stream.fmt(f)
    }
}

impl AsyncRead for Substream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        // Data that arrived before the connection closed is still readable.
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if self.lease.is_some() && !buffer.is_empty() && matches!(read, Poll::Ready(Ok(0))) {
            // A relay cuts a circuit at its limit, so a truncated frame is not the peer's fault.
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if matches!(&read, Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof) {
            // The stream ended before the peer confirmed the protocol, so the peer has sent no malformed response.
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if read.is_ready() {
            return read;
        }
        if self.closed.as_mut().is_some_and(|closed| closed.as_mut().poll(cx).is_pending()) {
            return Poll::Pending;
        }
        self.closed = None;
        Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
    }
}

impl AsyncWrite for Substream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}

/// The protocols that peers may open streams for; shared with every connection.
#[derive(Clone, Default)]
pub struct Served(Arc<Mutex<Arc<[StreamProtocol]>>>);

impl Served {
    pub fn get(&self) -> Arc<[StreamProtocol]> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replace the set of accepted protocols.
    pub fn set(&self, protocols: Vec<StreamProtocol>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = protocols.into();
    }
}

pub struct Behaviour {
    served: Served,
    pub routes: Routes,
    events: VecDeque<ToSwarm<Opened, Open>>,
    waker: Option<Waker>,
}

impl Behaviour {
    pub fn new(served: Served) -> Self {
        Self { served, routes: Routes::default(), events: VecDeque::new(), waker: None }
    }

    /// Open a stream to a connected peer.
    pub fn open(&mut self, peer: PeerId, protocol: StreamProtocol, reply: Reply) {
        let Some(connection) = self.routes.best(peer) else {
            let _ = reply.send(Err(Failure::new(FailureKind::NotConnected, format!("{peer} is not connected"))));
            return;
        };
        self.events.push_back(ToSwarm::NotifyHandler {
            peer_id: peer,
            handler: NotifyHandler::One(connection),
            event: Open { protocol, reply, lease: self.routes.lease(peer, connection) },
        });
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn handler(&self) -> Handler {
        Handler { served: self.served.clone(), events: VecDeque::new(), alive: watch::Sender::new(()) }
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = Opened;

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler())
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler())
    }

    fn on_swarm_event(&mut self, event: FromSwarm) {
        match event {
            FromSwarm::ConnectionEstablished(made) => self.routes.add(made.peer_id, made.connection_id, made.endpoint),
            FromSwarm::ConnectionClosed(closed) => self.routes.remove(closed.peer_id, closed.connection_id),
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, connection: ConnectionId, event: THandlerOutEvent<Self>) {
        let (protocol, mut stream) = event;
        stream.lease = self.routes.lease(peer, connection);
        self.events.push_back(ToSwarm::GenerateEvent(Opened { peer, protocol, stream }));
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        if let Some(event) = self.events.pop_front() {
            return Poll::Ready(event);
        }
        self.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// A command to open an outbound stream.
#[derive(Debug)]
pub struct Open {
    protocol: StreamProtocol,
    reply: Reply,
    lease: Option<Lease>,
}

pub struct Handler {
    served: Served,
    events: VecDeque<ConnectionHandlerEvent<Negotiation, Open, (StreamProtocol, Substream)>>,
    /// Dropped when the connection is closed.
    alive: watch::Sender<()>,
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Open;
    type ToBehaviour = (StreamProtocol, Substream);
    type InboundProtocol = Negotiation;
    type OutboundProtocol = Negotiation;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = Open;

    fn listen_protocol(&self) -> SubstreamProtocol<Negotiation> {
        SubstreamProtocol::new(Negotiation(self.served.get()), ()).with_timeout(NEGOTIATION_TIME)
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ConnectionHandlerEvent<Negotiation, Open, Self::ToBehaviour>> {
        // The swarm polls after each call that adds an event, so no waker is needed.
        self.events.pop_front().map_or(Poll::Pending, Poll::Ready)
    }

    fn on_behaviour_event(&mut self, open: Open) {
        if !open.reply.is_closed() {
            self.events.push_back(ConnectionHandlerEvent::OutboundSubstreamRequest {
                protocol: SubstreamProtocol::new(Negotiation(Arc::new([open.protocol.clone()])), open)
                    .with_timeout(NEGOTIATION_TIME),
            });
        }
    }

    fn on_connection_event(&mut self, event: ConnectionEvent<Negotiation, Negotiation, (), Open>) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol: (protocol, stream), ..
            }) => {
                let stream = Substream::new(stream, self.alive.subscribe(), None);
                self.events.push_back(ConnectionHandlerEvent::NotifyBehaviour((protocol, stream)));
            }
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound {
                protocol: (_, stream),
                info: Open { reply, lease, .. },
            }) => {
                let _ = reply.send(Ok(Substream::new(stream, self.alive.subscribe(), lease)));
            }
            ConnectionEvent::DialUpgradeError(DialUpgradeError { error, info: Open { reply, .. } }) => {
                let failure = match error {
                    StreamUpgradeError::Timeout => Failure::new(FailureKind::Timeout, "opening a stream timed out"),
                    // Negotiation is lazy, so only a read can show that the peer lacks the protocol.
                    error => Failure::new(FailureKind::NotConnected, error.to_string()),
                };
                let _ = reply.send(Err(failure));
            }
            _ => {}
        }
    }
}

/// An upgrade that negotiates one of these protocols and returns the raw stream.
pub struct Negotiation(Arc<[StreamProtocol]>);

impl UpgradeInfo for Negotiation {
    type Info = StreamProtocol;
    type InfoIter = Vec<StreamProtocol>;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.to_vec()
    }
}

impl InboundUpgrade<Stream> for Negotiation {
    type Output = (StreamProtocol, Stream);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Self::Error>>;

    fn upgrade_inbound(self, stream: Stream, protocol: Self::Info) -> Self::Future {
        ready(Ok((protocol, stream)))
    }
}

impl OutboundUpgrade<Stream> for Negotiation {
    type Output = (StreamProtocol, Stream);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Self::Error>>;

    fn upgrade_outbound(self, stream: Stream, protocol: Self::Info) -> Self::Future {
        ready(Ok((protocol, stream)))
    }
}
