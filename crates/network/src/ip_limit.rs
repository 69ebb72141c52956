//! Limits inbound connections per IP address, including those that are still in their handshake.
//!
//! A circuit hides the address of its peer, so it counts against that of its relay.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::task::{Context, Poll};

use libp2p_core::transport::PortUse;
use libp2p_core::{Endpoint, Multiaddr};
use libp2p_identity::PeerId;
use libp2p_swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, NetworkBehaviour, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
    dummy,
};

use crate::addresses;

/// An IP address has reached its connection limit.
#[derive(Debug, thiserror::Error)]
#[error("{address} already has {limit} connections")]
struct TooMany {
    address: IpAddr,
    limit: usize,
}

pub struct Behaviour {
    limit: usize,
    /// The IP address of each inbound connection. Outbound connections cannot flood the node.
    connections: HashMap<ConnectionId, IpAddr>,
    counts: HashMap<IpAddr, usize>,
}

impl Behaviour {
    pub fn new(limit: usize) -> Self {
        Self { limit, connections: HashMap::new(), counts: HashMap::new() }
    }

    fn forget(&mut self, connection: ConnectionId) {
        let Some(address) = self.connections.remove(&connection) else { return };
        if let Some(count) = self.counts.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&address);
            }
        }
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        let source = if addresses::is_relayed(local) { local } else { remote };
        let Some(address) = addresses::ip(source) else { return Ok(()) };
        let count = self.counts.entry(address).or_default();
        if *count >= self.limit {
            return Err(ConnectionDenied::new(TooMany { address, limit: self.limit }));
        }
        *count += 1;
        self.connections.insert(connection, address);
        Ok(())
    }

    fn handle_established_inbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm) {
        match event {
            FromSwarm::ConnectionClosed(closed) => self.forget(closed.connection_id),
            // This event also covers connections that any behaviour has denied.
            FromSwarm::ListenFailure(failure) => self.forget(failure.connection_id),
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}
