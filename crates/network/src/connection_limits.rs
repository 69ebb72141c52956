//! Limits the connections and handshakes of a node, of each peer and of each IP address.
//!
//! libp2p's own limits keep an entry for each peer id that has ever connected, so strangers could fill the memory.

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

/// A circuit and the three dials of a hole punch. At a lower limit, each end could close a different connection.
const CONNECTIONS_PER_PEER: usize = 4;

#[derive(Debug, thiserror::Error)]
#[error("connection limit exceeded: at most {limit} {what} are allowed")]
struct TooMany {
    limit: usize,
    what: &'static str,
}

struct Connection {
    is_inbound: bool,
    /// The source of an inbound connection. Outbound connections cannot flood the node.
    address: Option<IpAddr>,
    /// `None` during the handshake.
    peer: Option<PeerId>,
}

pub struct Behaviour {
    established_max: usize,
    /// The limit of handshakes in each direction.
    pending_max: usize,
    per_ip_max: usize,
    connections: HashMap<ConnectionId, Connection>,
}

impl Behaviour {
    pub fn new(established_max: u32, pending_max: u32, per_ip_max: usize) -> Self {
        Self {
            established_max: established_max as usize,
            pending_max: pending_max as usize,
            per_ip_max,
            connections: HashMap::new(),
        }
    }

    fn begin(&mut self, id: ConnectionId, is_inbound: bool, address: Option<IpAddr>) -> Result<(), ConnectionDenied> {
        if address.is_some() {
            self.check(self.per_ip_max, "connections from one IP address", |each| each.address == address)?;
        }
        self.check(self.pending_max, "handshakes", |each| each.peer.is_none() && each.is_inbound == is_inbound)?;
        self.connections.insert(id, Connection { is_inbound, address, peer: None });
        Ok(())
    }

    fn establish(&mut self, id: ConnectionId, is_inbound: bool, peer: PeerId) -> Result<(), ConnectionDenied> {
        if is_inbound {
            // Reserve a quarter for outbound connections: one attacker may control all inbound ones.
            let limit = self.established_max.div_ceil(4) * 3;
            self.check(limit, "inbound connections", |each| each.peer.is_some() && each.is_inbound)?;
        }
        self.check(CONNECTIONS_PER_PEER, "connections to one peer", |each| each.peer == Some(peer))?;
        self.check(self.established_max, "connections", |each| each.peer.is_some())?;
        let address = self.connections.get(&id).and_then(|pending| pending.address);
        self.connections.insert(id, Connection { is_inbound, address, peer: Some(peer) });
        Ok(())
    }

    /// Counts anew each time, which costs far less than a handshake.
    fn check(
        &self,
        limit: usize,
        what: &'static str,
        counts: impl Fn(&Connection) -> bool,
    ) -> Result<(), ConnectionDenied> {
        if self.connections.values().filter(|each| counts(each)).count() >= limit {
            return Err(ConnectionDenied::new(TooMany { limit, what }));
        }
        Ok(())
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
        // A circuit hides the address of its peer, so it counts against that of its relay.
        let source = if addresses::is_relayed(local) { local } else { remote };
        self.begin(connection, true, addresses::ip(source))
    }

    fn handle_pending_outbound_connection(
        &mut self,
        connection: ConnectionId,
        _: Option<PeerId>,
        _: &[Multiaddr],
        _: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        self.begin(connection, false, None)?;
        Ok(Vec::new())
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.establish(connection, true, peer)?;
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.establish(connection, false, peer)?;
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm) {
        let ended = match event {
            FromSwarm::ConnectionClosed(closed) => closed.connection_id,
            // These two also cover connections that any behaviour has denied.
            FromSwarm::ListenFailure(failure) => failure.connection_id,
            FromSwarm::DialFailure(failure) => failure.connection_id,
            _ => return,
        };
        self.connections.remove(&ended);
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use libp2p_core::ConnectedPoint;
    use libp2p_swarm::ConnectionClosed;

    use super::*;

    fn id(number: usize) -> ConnectionId {
        ConnectionId::new_unchecked(number)
    }

    #[test]
    fn strangers_with_ever_new_ids_leave_nothing_behind() {
        let mut limits = Behaviour::new(4, 1, 1);
        let address: Multiaddr = "/ip4/192.0.2.1/tcp/1".parse().unwrap();
        let endpoint = ConnectedPoint::Listener { local_addr: address.clone(), send_back_addr: address.clone() };
        for connection_id in (0..100).map(id) {
            let peer_id = PeerId::random();
            limits.handle_pending_inbound_connection(connection_id, &address, &address).unwrap();
            limits.establish(connection_id, true, peer_id).unwrap();
            assert!(limits.handle_pending_inbound_connection(id(100), &address, &address).is_err());
            let closed =
                ConnectionClosed { peer_id, connection_id, endpoint: &endpoint, cause: None, remaining_established: 0 };
            limits.on_swarm_event(FromSwarm::ConnectionClosed(closed));
        }
        assert!(limits.connections.is_empty());
    }

    #[test]
    fn each_limit_leaves_room_for_other_kinds_of_connection() {
        let mut limits = Behaviour::new(8, 2, 1);
        let greedy = PeerId::random();
        assert_eq!((0..10).filter(|&n| limits.begin(id(n), true, None).is_ok()).count(), 2);
        assert_eq!((10..20).filter(|&n| limits.begin(id(n), false, None).is_ok()).count(), 2);
        assert_eq!((20..30).filter(|&n| limits.establish(id(n), true, greedy).is_ok()).count(), 4);
        assert_eq!((30..40).filter(|&n| limits.establish(id(n), true, PeerId::random()).is_ok()).count(), 2);
        assert_eq!((40..50).filter(|&n| limits.establish(id(n), false, PeerId::random()).is_ok()).count(), 2);
    }
}
