//! Detects open connections on which gossip has stopped.
//!
//! After five broken streams, gossipsub permanently disables itself on a connection and emits no event. It does
//! withdraw its protocol, however. The swarm notifies each local handler of that, and Identify notifies the peer.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::task::{Context, Poll, Waker};

use libp2p_core::transport::PortUse;
use libp2p_core::upgrade::DeniedUpgrade;
use libp2p_core::{Endpoint, Multiaddr};
use libp2p_identity::PeerId;
use libp2p_swarm::handler::{ConnectionEvent, ProtocolsChange};
use libp2p_swarm::{
    ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm, NetworkBehaviour,
    StreamProtocol, SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};

/// Common prefix of all gossipsub protocol versions.
const GOSSIP: &str = "/meshsub/";

/// Gossip has permanently stopped on a connection.
#[derive(Debug)]
pub struct GossipEnded {
    pub connection: ConnectionId,
}

#[derive(Default)]
pub struct Behaviour {
    ended: VecDeque<GossipEnded>,
    waker: Option<Waker>,
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = GossipEnded;

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(Handler::default())
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(Handler::default())
    }

    fn on_swarm_event(&mut self, _: FromSwarm) {}

    fn on_connection_handler_event(&mut self, _: PeerId, connection: ConnectionId, (): THandlerOutEvent<Self>) {
        self.ended.push_back(GossipEnded { connection });
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        if let Some(ended) = self.ended.pop_front() {
            return Poll::Ready(ToSwarm::GenerateEvent(ended));
        }
        self.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Tracks whether each end of a connection supports gossip.
#[derive(Default)]
pub struct Handler {
    local: bool,
    remote: bool,
    ended: bool,
}

impl Handler {
    fn note(&mut self, change: ProtocolsChange<'_>, is_local: bool) {
        let gossip = |protocol: &StreamProtocol| protocol.as_ref().starts_with(GOSSIP);
        let both = self.local && self.remote;
        let supported = if is_local { &mut self.local } else { &mut self.remote };
        match change {
            ProtocolsChange::Added(mut added) => *supported |= added.any(gossip),
            ProtocolsChange::Removed(mut removed) => *supported &= !removed.any(gossip),
        }
        self.ended |= both && !(self.local && self.remote);
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Infallible;
    type ToBehaviour = ();
    type InboundProtocol = DeniedUpgrade;
    type OutboundProtocol = DeniedUpgrade;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = ();

    fn listen_protocol(&self) -> SubstreamProtocol<DeniedUpgrade> {
        SubstreamProtocol::new(DeniedUpgrade, ())
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ConnectionHandlerEvent<DeniedUpgrade, (), ()>> {
        // The swarm polls after each protocol change, so no waker is needed.
        if std::mem::take(&mut self.ended) {
            return Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(()));
        }
        Poll::Pending
    }

    fn on_behaviour_event(&mut self, event: Infallible) {
        match event {}
    }

    fn on_connection_event(&mut self, event: ConnectionEvent<DeniedUpgrade, DeniedUpgrade>) {
        match event {
            ConnectionEvent::LocalProtocolsChange(change) => self.note(change, true),
            ConnectionEvent::RemoteProtocolsChange(change) => self.note(change, false),
            _ => {}
        }
    }
}
