//! Using relays: reservations, and dials through a circuit.
//!
//! Both wait until the relay is connected and has said where it sees this node, because DCUtR fixes its offer when a
//! circuit opens. libp2p could dial the relay itself, but would fail all other calls to that relay in the meantime.

use std::collections::{HashMap, HashSet};
use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use libp2p_core::Multiaddr;
use libp2p_core::multiaddr::Protocol;
use libp2p_core::transport::ListenerId;
use libp2p_identity::PeerId;
use libp2p_relay::outbound::hop::{ConnectError, ReserveError};
use libp2p_swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p_swarm::{ConnectionId, DialError};
use tokio::time::Instant;

use crate::addresses;
use crate::dialer::{Dial, Target};
use crate::events::{Event, Failure, FailureKind, NoticeKind};
use crate::negotiation::{causes, is_rejection};
use crate::peers::describe_dial_error;
use crate::service::Service;

const CALLS_MAX: usize = 256;
const NOT_A_RELAY: &str = "the node does not relay: use another relay";

/// A command that waits for its relay.
struct Call {
    ticket: u64,
    relay: PeerId,
    address: Multiaddr,
    /// The peer to dial, or `None` for a reservation.
    target: Option<PeerId>,
    /// The dial to the relay, which calls to the same address share.
    dial: Option<ConnectionId>,
    deadline: Instant,
}

#[derive(Default)]
pub struct RelayClient {
    calls: Vec<Call>,
    /// The listener and the relay's address of each requested or granted reservation. This node never removes such a
    /// listener, because libp2p panics if the relay's answer arrives afterwards.
    listeners: HashMap<PeerId, (ListenerId, Multiaddr)>,
    /// The IP addresses on which this node listens only for hole punching.
    punch_listeners: HashSet<IpAddr>,
}

impl RelayClient {
    /// Whether a connection is the dial to a relay.
    pub fn is_dialling(&self, connection: ConnectionId) -> bool {
        self.calls.iter().any(|call| call.dial == Some(connection))
    }
}

impl Service {
    /// Dial `target` through the relay at `address`, or make a reservation there.
    pub(crate) fn call_relay(&mut self, ticket: u64, relay: PeerId, address: Multiaddr, target: Option<PeerId>) {
        let deadline = Instant::now() + Duration::from_secs_f64(self.config.limits.handshake_seconds);
        let dial = self.relays.calls.iter().filter(|call| call.address == address).find_map(|call| call.dial);
        let mut call = Call { ticket, relay, address, target, dial, deadline };
        if self.relays.calls.len() >= CALLS_MAX {
            return self.fail_call(&call, "too many calls wait for a relay: retry later");
        }
        if call.dial.is_none() && !self.is_direct(&relay) {
            let options = DialOpts::peer_id(relay).condition(PeerCondition::Always);
            let options = options.addresses(vec![addresses::bare(&call.address)]).allocate_new_port().build();
            call.dial = Some(options.connection_id());
            if let Err(error) = self.swarm.dial(options) {
                return self.fail_call(&call, &describe_dial_error(&error));
            }
        }
        self.relays.calls.push(call);
        self.advance_calls();
    }

    /// Continue the calls whose relay is ready, and fail the overdue ones.
    pub(crate) fn advance_calls(&mut self) {
        for call in std::mem::take(&mut self.relays.calls) {
            let ready = self.swarm.behaviour().punching.is_observed_by(call.relay) && self.open_punch_port(call.relay);
            let circuit = call.address.clone().with(Protocol::P2pCircuit);
            let reserved = self.view.lock().reservations.contains_key(&call.relay);
            match call.target {
                Some(peer) if self.swarm.is_connected(&peer) => {
                    self.events.push(Event::Outcome { ticket: call.ticket, result: Ok(peer.to_base58().into_bytes()) });
                }
                Some(peer) if ready => {
                    self.dial(Dial { target: Target::Ticket(call.ticket), peer: Some(peer), addresses: vec![circuit] });
                }
                None if reserved => {
                    self.events.push(Event::Outcome { ticket: call.ticket, result: Ok(Vec::new()) });
                }
                _ if call.deadline <= Instant::now() => self.fail_call(&call, "the relay did not answer in time"),
                None if ready && !self.relays.listeners.contains_key(&call.relay) => {
                    match self.swarm.listen_on(circuit) {
                        Ok(listener) => {
                            self.relays.listeners.insert(call.relay, (listener, call.address.clone()));
                            self.relays.calls.push(call);
                        }
                        Err(error) => self.fail_call(&call, &root_cause(&error)),
                    }
                }
                _ => self.relays.calls.push(call),
            }
        }
    }

    /// A punch leaves from a listen port, so a node without one opens it now. Returns false while it is opening.
    fn open_punch_port(&mut self, relay: PeerId) -> bool {
        let ip = self.view.lock().peers.get(&relay).and_then(|view| addresses::ip(&view.address));
        let Some(ip) = ip.filter(|_| self.config.hole_punching && self.config.listen.is_empty()) else { return true };
        let own: IpAddr = match (ip.is_ipv4(), ip.is_loopback()) {
            (true, true) => Ipv4Addr::LOCALHOST.into(),
            (true, false) => Ipv4Addr::UNSPECIFIED.into(),
            (false, true) => Ipv6Addr::LOCALHOST.into(),
            (false, false) => Ipv6Addr::UNSPECIFIED.into(),
        };
        if !self.relays.punch_listeners.contains(&own) {
            if self.swarm.listen_on(Multiaddr::from(own).with(Protocol::Tcp(0))).is_err() {
                // The circuit works without the port.
                return true;
            }
            self.relays.punch_listeners.insert(own);
        }
        self.swarm.behaviour().punching.port_towards(ip).is_some()
    }

    pub(crate) fn on_reserved(&mut self, relay: PeerId) {
        if let Some((_, address)) = self.relays.listeners.get(&relay) {
            self.view.lock().reservations.insert(relay, address.clone());
            self.advance_calls();
        }
    }

    /// A closed listener is the only sign of a refused or lost reservation.
    pub(crate) fn on_listener_closed(&mut self, listener: ListenerId, error: Option<io::Error>) {
        let closed = self.relays.listeners.extract_if(|_, (id, _)| *id == listener).next();
        let Some((relay, (_, address))) = closed else { return };
        let reason = error.map_or("the connection to the relay has ended".to_owned(), |error| root_cause(&error));
        self.fail_calls(|call| call.relay == relay && call.target.is_none(), &reason);
        let held = self.view.lock().reservations.remove(&relay).is_some();
        if held {
            self.notice(NoticeKind::ReservationLost, relay, Some(address), reason);
        }
    }

    /// Fail the calls that depended on a dial.
    pub(crate) fn on_relay_unreachable(&mut self, connection: ConnectionId, error: &DialError) {
        self.fail_calls(|call| call.dial == Some(connection), &describe_dial_error(error));
    }

    /// Fail the calls that depended on a peer.
    pub(crate) fn on_relay_disconnected(&mut self, relay: PeerId) {
        self.fail_calls(|call| call.relay == relay, "the connection to the relay has ended");
    }

    fn fail_calls(&mut self, affected: impl FnMut(&mut Call) -> bool, reason: &str) {
        let failed: Vec<Call> = self.relays.calls.extract_if(.., affected).collect();
        for call in failed {
            self.fail_call(&call, reason);
        }
    }

    fn fail_call(&self, call: &Call, reason: &str) {
        let kind = if call.target.is_some() { FailureKind::Dial } else { FailureKind::Reservation };
        self.events.push(Event::Outcome { ticket: call.ticket, result: Err(Failure::new(kind, reason)) });
    }
}

/// The innermost cause of a transport's error, with a relay's refusals in plain words.
pub fn root_cause(error: &(dyn Error + 'static)) -> String {
    if is_rejection(error) && causes(error).any(|cause| cause.is::<ReserveError>() || cause.is::<ConnectError>()) {
        return NOT_A_RELAY.to_owned();
    }
    let error = causes(error).last().unwrap_or(error);
    match (error.downcast_ref::<ReserveError>(), error.downcast_ref::<ConnectError>()) {
        (Some(_), _) => "the relay is full or does not relay for this peer: use another relay",
        (_, Some(ConnectError::NoReservation)) => "the peer has no reservation at the relay",
        (_, Some(ConnectError::ResourceLimitExceeded)) => "the relay has no free circuit: retry later",
        (_, Some(_)) => "the relay cannot reach the peer",
        (None, None) => return error.to_string(),
    }
    .to_owned()
}
