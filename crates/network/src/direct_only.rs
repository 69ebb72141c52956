//! Hides relayed connections from a behaviour. Gossip would soon use up a circuit, at the relay's expense.

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::task::{Context, Poll};

use either::Either;
use libp2p_core::transport::PortUse;
use libp2p_core::{Endpoint, Multiaddr};
use libp2p_identity::PeerId;
use libp2p_swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
    dummy,
};

use crate::addresses;

/// The inner behaviour must address its handlers by connection, never with `NotifyHandler::Any`.
pub struct DirectOnly<B> {
    inner: B,
    /// The number of direct connections of each peer that has any.
    counts: HashMap<PeerId, usize>,
}

impl<B> DirectOnly<B> {
    pub fn new(inner: B) -> Self {
        Self { inner, counts: HashMap::new() }
    }

    /// Whether a peer has a direct connection.
    pub fn reaches(&self, peer: &PeerId) -> bool {
        self.counts.contains_key(peer)
    }

    /// The number of peers with a direct connection.
    pub fn reached(&self) -> usize {
        self.counts.len()
    }
}

impl<B> Deref for DirectOnly<B> {
    type Target = B;

    fn deref(&self) -> &B {
        &self.inner
    }
}

impl<B> DerefMut for DirectOnly<B> {
    fn deref_mut(&mut self) -> &mut B {
        &mut self.inner
    }
}

impl<B: NetworkBehaviour> NetworkBehaviour for DirectOnly<B> {
    type ConnectionHandler = Either<THandler<B>, dummy::ConnectionHandler>;
    type ToSwarm = B::ToSwarm;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        if addresses::is_relayed(local) {
            return Ok(Either::Right(dummy::ConnectionHandler));
        }
        self.inner.handle_established_inbound_connection(connection, peer, local, remote).map(Either::Left)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        if addresses::is_relayed(address) {
            return Ok(Either::Right(dummy::ConnectionHandler));
        }
        self.inner.handle_established_outbound_connection(connection, peer, address, role, port).map(Either::Left)
    }

    fn on_swarm_event(&mut self, mut event: FromSwarm) {
        // Gossipsub acts on a peer's first and last connection, so the counts must omit circuits too.
        match &mut event {
            FromSwarm::ConnectionEstablished(made) if made.endpoint.is_relayed() => return,
            FromSwarm::ConnectionClosed(closed) if closed.endpoint.is_relayed() => return,
            FromSwarm::ConnectionEstablished(made) => {
                let count = self.counts.entry(made.peer_id).or_default();
                made.other_established = *count;
                *count += 1;
            }
            FromSwarm::ConnectionClosed(closed) => {
                closed.remaining_established = self.counts.remove(&closed.peer_id).map_or(0, |count| count - 1);
                if closed.remaining_established > 0 {
                    self.counts.insert(closed.peer_id, closed.remaining_established);
                }
            }
            _ => {}
        }
        self.inner.on_swarm_event(event);
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, connection: ConnectionId, event: THandlerOutEvent<Self>) {
        let Either::Left(event) = event;
        self.inner.on_connection_handler_event(peer, connection, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        self.inner.poll(cx).map(|action| action.map_in(Either::Left))
    }
}
