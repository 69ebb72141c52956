//! Relaying for other peers: the limits, and who may hold a reservation.

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use libp2p_core::Multiaddr;
use libp2p_identity::PeerId;
use libp2p_relay::{Behaviour, Config, Event, Status};
use libp2p_swarm::behaviour::ExternalAddrConfirmed;
use libp2p_swarm::{FromSwarm, NetworkBehaviour};

use crate::addresses;
use crate::budget::Bucket;
use crate::config::RelayLimits;
use crate::service::Service;
use crate::view::count;

/// A reservation lasts as long as its connection. libp2p refuses renewals while the relay is full, and panics if a
/// reservation expires during its renewal.
const RESERVATION_TIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The peers that may make a reservation.
#[derive(Clone, Default)]
pub struct Allowed(Arc<Mutex<HashSet<PeerId>>>);

impl Allowed {
    fn lock(&self) -> MutexGuard<'_, HashSet<PeerId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A relay that is switched off.
pub fn build(own: PeerId, limits: &RelayLimits, allowed: Allowed) -> Behaviour {
    let is_allowed = move |peer: PeerId, _: &Multiaddr, _: Instant| allowed.lock().contains(&peer);
    let rate = limits.new_circuits;
    let mut config = Config {
        max_reservations: limits.reservations,
        // libp2p admits one more than each of its two limits per peer.
        max_reservations_per_peer: 0,
        max_circuits_per_peer: limits.circuits_per_peer - 1,
        reservation_duration: RESERVATION_TIME,
        reservation_rate_limiters: vec![Box::new(is_allowed)],
        max_circuits: limits.circuits,
        max_circuit_duration: Duration::from_secs_f64(limits.circuit_seconds),
        max_circuit_bytes: limits.circuit_bytes,
        circuit_src_rate_limiters: Vec::new(),
    }
    .circuit_src_per_ip(
        NonZeroU32::new((rate.burst / 4.0) as u32).unwrap_or(NonZeroU32::MIN),
        Duration::from_secs_f64(2.0 / rate.per_second),
    );
    // Only this rate bounds the traffic, because a peer can replace a used-up circuit at once.
    let mut total = Bucket::new(rate);
    config
        .circuit_src_rate_limiters
        .push(Box::new(move |_: PeerId, _: &Multiaddr, now: Instant| total.take(now.into())));
    let mut relay = Behaviour::new(own, config);
    // Otherwise any external address would switch it on, even that of this node's own reservation.
    relay.set_status(Some(Status::Disable));
    relay
}

impl Service {
    /// Relay for these peers, or for nobody if this node has no address at which others reach it.
    pub(crate) fn relay_for(&mut self, mut peers: HashSet<PeerId>, own: &[Multiaddr]) {
        let Some(relay) = self.swarm.behaviour_mut().relay_server.as_mut() else { return };
        for address in own.iter().map(addresses::bare) {
            relay.on_swarm_event(FromSwarm::ExternalAddrConfirmed(ExternalAddrConfirmed { addr: &address }));
        }
        relay.set_status(Some(if own.is_empty() { Status::Disable } else { Status::Enable }));
        if own.is_empty() {
            peers.clear();
        }
        // The protocol has no message that revokes a reservation.
        for holder in self.holders.difference(&peers) {
            let _ = self.swarm.disconnect_peer_id(*holder);
        }
        *self.allowed.lock() = peers;
    }

    pub(crate) fn on_relay_event(&mut self, event: Event) {
        let statistics = &self.view.statistics;
        match event {
            Event::ReservationReqAccepted { src_peer_id: peer, .. } => {
                self.holders.insert(peer);
                if !self.allowed.lock().contains(&peer) {
                    let _ = self.swarm.disconnect_peer_id(peer);
                }
            }
            // libp2p reports this for every closed connection, with or without a reservation.
            Event::ReservationClosed { src_peer_id: peer } if !self.is_direct(&peer) => {
                self.holders.remove(&peer);
            }
            Event::CircuitReqAccepted { .. } => count(&statistics.circuits_relayed),
            Event::CircuitReqDenied { .. } => count(&statistics.circuits_refused),
            Event::CircuitClosed { .. } => count(&statistics.circuits_ended),
            _ => {}
        }
        statistics.relay_reservations.store(self.holders.len() as u64, Ordering::Relaxed);
    }
}
