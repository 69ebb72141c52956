//! Chooses the connection for each request, and finds the circuits that are no longer needed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use libp2p_core::ConnectedPoint;
use libp2p_identity::PeerId;
use libp2p_swarm::ConnectionId;
use tokio::time::Instant;

/// Idle time before a replaced circuit closes. The last answer and the peer's last requests may still be in transit.
const LINGER: Duration = Duration::from_secs(3);

/// Keeps a replaced circuit open while a request uses it.
pub type Lease = Arc<()>;

struct Route {
    connection: ConnectionId,
    relayed: bool,
    outbound: bool,
    leases: Lease,
    needed: Instant,
}

/// The connections of each peer, oldest first.
#[derive(Default)]
pub struct Routes(HashMap<PeerId, Vec<Route>>);

impl Routes {
    pub fn add(&mut self, peer: PeerId, connection: ConnectionId, endpoint: &ConnectedPoint) {
        let (relayed, outbound) = (endpoint.is_relayed(), endpoint.is_dialer());
        let route = Route { connection, relayed, outbound, leases: Lease::default(), needed: Instant::now() };
        self.0.entry(peer).or_default().push(route);
    }

    pub fn remove(&mut self, peer: PeerId, connection: ConnectionId) {
        if let Some(routes) = self.0.get_mut(&peer) {
            routes.retain(|route| route.connection != connection);
            if routes.is_empty() {
                self.0.remove(&peer);
            }
        }
    }

    /// The oldest direct connection, or else the newest circuit: an older one may have lost its relay.
    pub fn best(&self, peer: PeerId) -> Option<ConnectionId> {
        let routes = self.0.get(&peer)?;
        routes.iter().find(|route| !route.relayed).or(routes.last()).map(|route| route.connection)
    }

    /// A lease on a connection, if it is a circuit.
    pub fn lease(&mut self, peer: PeerId, connection: ConnectionId) -> Option<Lease> {
        let route = self.0.get_mut(&peer)?.iter_mut().find(|route| route.relayed && route.connection == connection)?;
        route.needed = Instant::now();
        Some(route.leases.clone())
    }

    /// The idle circuits that this node has opened and since replaced.
    pub fn spare(&mut self, now: Instant) -> Vec<ConnectionId> {
        let mut spare = Vec::new();
        for routes in self.0.values_mut() {
            let mut replaced = routes.iter().any(|route| !route.relayed);
            for route in routes.iter_mut().rev().filter(|route| route.relayed && route.outbound) {
                if !replaced || Arc::strong_count(&route.leases) > 1 {
                    route.needed = now;
                } else if now >= route.needed + LINGER {
                    spare.push(route.connection);
                }
                replaced = true;
            }
        }
        spare
    }
}
