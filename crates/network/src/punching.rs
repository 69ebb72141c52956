//! Hole punching: the two ends of a circuit dial each other at the same moment, which DCUtR agrees on.
//!
//! libp2p's DCUtR never forgets an attempt, retries after a success, offers any address that any peer claims to have
//! seen, and dials whatever the other end names. Here each circuit has its own instance, which ends with the circuit
//! and offers only the address that the relay sees. All its dials pass the `DialGuard`.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use either::Either;
use libp2p_core::multiaddr::Protocol;
use libp2p_core::transport::PortUse;
use libp2p_core::{Endpoint, Multiaddr};
use libp2p_dcutr as dcutr;
use libp2p_identity::PeerId;
use libp2p_swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p_swarm::{
    ConnectionDenied, ConnectionId, FromSwarm, ListenAddresses, NetworkBehaviour, NewExternalAddrCandidate, THandler,
    THandlerInEvent, THandlerOutEvent, ToSwarm, dummy,
};
use tokio::time::Instant;

use crate::addresses;
use crate::dial_guard::DialGuard;

/// Attempts per circuit. DCUtR limits only those that this node starts.
const ATTEMPTS_MAX: usize = 3;
/// Time for the other end's first packet to leave its router.
const REPEAT_DELAY: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub enum Event {
    /// DCUtR has given up on a circuit.
    Failed,
    /// The guard has refused a dial.
    Refused,
}

/// A direct connection.
struct Direct {
    peer: PeerId,
    remote: Multiaddr,
    /// Where the peer sees this node, once it has identified itself.
    observed: Option<IpAddr>,
}

struct Circuit {
    peer: PeerId,
    /// The address of the actual connection to the relay. The one in a circuit's address is only a claim.
    relay: Multiaddr,
    dcutr: dcutr::Behaviour,
    attempts: Vec<ConnectionId>,
    /// The targets of the caller's first attempt until it has repeated it, and the time of the latest failure.
    repeat: Option<Vec<Multiaddr>>,
    failed: Option<Instant>,
}

pub struct Behaviour {
    own: PeerId,
    enabled: bool,
    guard: DialGuard,
    listening: ListenAddresses,
    direct: HashMap<ConnectionId, Direct>,
    circuits: HashMap<ConnectionId, Circuit>,
    actions: VecDeque<ToSwarm<Event, THandlerInEvent<dcutr::Behaviour>>>,
}

impl Behaviour {
    pub fn new(own: PeerId, enabled: bool) -> Self {
        Self {
            own,
            enabled,
            guard: DialGuard::default(),
            listening: ListenAddresses::default(),
            direct: HashMap::new(),
            circuits: HashMap::new(),
            actions: VecDeque::new(),
        }
    }

    /// Record the address at which the other end of a connection sees this node.
    pub fn observe(&mut self, connection: ConnectionId, address: &Multiaddr) {
        if let Some(direct) = self.direct.get_mut(&connection) {
            direct.observed = addresses::ip(address);
        }
    }

    /// Whether a directly connected peer has reported where it sees this node.
    pub fn is_observed_by(&self, peer: PeerId) -> bool {
        self.direct.values().any(|direct| direct.peer == peer && direct.observed.is_some())
    }

    /// The listen port from which the TCP transport punches towards addresses of this kind.
    pub fn port_towards(&self, ip: IpAddr) -> Option<u16> {
        let mut sockets = self.listening.iter().filter_map(addresses::socket);
        let fitting = sockets.find(|own| own.is_ipv4() == ip.is_ipv4() && own.ip().is_loopback() == ip.is_loopback());
        fitting.map(|own| own.port())
    }

    /// The first attempts that have failed and are due to be repeated.
    ///
    /// If the caller's packet arrives first and the other router resets it, the other end's dial stays open and a second
    /// packet meets it. DCUtR retries only after that dial has timed out, and the router then drops the replies, because
    /// it expects the old sequence number.
    pub fn repeats(&mut self, now: Instant) -> Vec<DialOpts> {
        let mut dials = Vec::new();
        for circuit in self.circuits.values_mut() {
            if circuit.failed.is_some_and(|failed| now >= failed + REPEAT_DELAY)
                && let Some(targets) = circuit.repeat.take()
                && !self.direct.values().any(|direct| direct.peer == circuit.peer)
            {
                dials.push(DialOpts::peer_id(circuit.peer).condition(PeerCondition::Always).addresses(targets).build());
            }
        }
        dials
    }

    /// Create the DCUtR of a new connection, if it is a circuit and this node has an address to offer.
    fn begin(&mut self, connection: ConnectionId, peer: PeerId, address: &Multiaddr) -> Option<&mut dcutr::Behaviour> {
        let relay = addresses::relay(address).filter(|_| self.enabled)?;
        // An inbound circuit names its relay only if this node has dialled the relay by name.
        let named = addresses::peer(&relay);
        let (relay, observed) = self
            .direct
            .values()
            .filter(|direct| named.map_or(direct.remote == relay, |named| direct.peer == named))
            .find_map(|direct| Some((direct.remote.clone(), direct.observed?)))?;
        let offer = Multiaddr::from(observed).with(Protocol::Tcp(self.port_towards(observed)?));
        let mut dcutr = dcutr::Behaviour::new(self.own);
        dcutr.on_swarm_event(FromSwarm::NewExternalAddrCandidate(NewExternalAddrCandidate { addr: &offer }));
        let circuit = Circuit { peer, relay, dcutr, attempts: Vec::new(), repeat: None, failed: None };
        Some(&mut self.circuits.entry(connection).or_insert(circuit).dcutr)
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = THandler<dcutr::Behaviour>;
    type ToSwarm = Event;

    fn handle_pending_outbound_connection(
        &mut self,
        connection: ConnectionId,
        _: Option<PeerId>,
        targets: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        let Some(circuit) = self.circuits.values_mut().find(|circuit| circuit.attempts.contains(&connection)) else {
            return Ok(Vec::new());
        };
        // The end that accepted the circuit takes the listener's part in the handshake.
        let accepted = role.is_listener();
        if !self.guard.allows(targets, &circuit.relay, accepted, Instant::now()) {
            self.actions.push_back(ToSwarm::GenerateEvent(Event::Refused));
            return Err(ConnectionDenied::new("the peer may not make this node dial that address"));
        }
        if accepted && circuit.attempts.len() == 1 {
            // If the caller's port is open, the punch arrives at its listener and both ends wait for the other to
            // speak. An ordinary dial reaches such a caller through any router.
            let dial = DialOpts::peer_id(circuit.peer).condition(PeerCondition::Always).addresses(targets.to_vec());
            self.actions.push_back(ToSwarm::Dial { opts: dial.allocate_new_port().build() });
        } else if circuit.attempts.len() == 1 {
            circuit.repeat = Some(targets.to_vec());
        }
        Ok(Vec::new())
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        match self.begin(connection, peer, local) {
            Some(dcutr) => dcutr.handle_established_inbound_connection(connection, peer, local, remote),
            None => Ok(Either::Right(dummy::ConnectionHandler)),
        }
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        address: &Multiaddr,
        role: Endpoint,
        port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        match self.begin(connection, peer, address) {
            Some(dcutr) => dcutr.handle_established_outbound_connection(connection, peer, address, role, port),
            None => Ok(Either::Right(dummy::ConnectionHandler)),
        }
    }

    fn on_swarm_event(&mut self, event: FromSwarm) {
        self.listening.on_swarm_event(&event);
        match event {
            FromSwarm::ConnectionEstablished(made) if !made.endpoint.is_relayed() => {
                let (peer, remote) = (made.peer_id, addresses::remote(made.endpoint));
                self.direct.insert(made.connection_id, Direct { peer, remote, observed: None });
            }
            FromSwarm::ConnectionClosed(closed) => {
                self.direct.remove(&closed.connection_id);
                self.circuits.remove(&closed.connection_id);
            }
            FromSwarm::DialFailure(failure) => {
                for circuit in self.circuits.values_mut() {
                    circuit.dcutr.on_swarm_event(event);
                    if circuit.attempts.contains(&failure.connection_id) {
                        circuit.failed = Some(Instant::now());
                    }
                }
            }
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, peer: PeerId, connection: ConnectionId, event: THandlerOutEvent<Self>) {
        if let Some(circuit) = self.circuits.get_mut(&connection)
            && circuit.attempts.len() < ATTEMPTS_MAX
        {
            circuit.dcutr.on_connection_handler_event(peer, connection, event);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        // The swarm polls after each call that adds an action, so no waker is needed.
        if let Some(action) = self.actions.pop_front() {
            return Poll::Ready(action);
        }
        for circuit in self.circuits.values_mut() {
            while let Poll::Ready(action) = circuit.dcutr.poll(cx) {
                if let ToSwarm::Dial { opts } = &action {
                    circuit.attempts.push(opts.connection_id());
                }
                if !self.direct.values().any(|direct| direct.peer == circuit.peer) {
                    // DCUtR never hears of direct connections, so its only events are failures.
                    return Poll::Ready(action.map_out(|_| Event::Failed));
                }
            }
        }
        Poll::Pending
    }
}
