//! Network state that any thread can read without waiting for the swarm.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use libp2p_core::Multiaddr;
use libp2p_identity::PeerId;

/// A connected peer.
#[derive(Clone, Debug)]
pub struct PeerView {
    pub peer: PeerId,
    /// The remote address of the connection.
    pub address: Multiaddr,
    /// The listen addresses that the peer advertises.
    pub listens: Vec<Multiaddr>,
    /// Whether this node dialled the peer.
    pub outbound: bool,
    /// The peer's agent string. Empty until the peer has identified itself.
    pub agent: String,
    pub protocols: Vec<String>,
    /// The sum of the gossipsub score and the application score.
    pub score: f64,
    pub round_trip: Option<Duration>,
    pub since: Instant,
}

/// A banned peer.
#[derive(Clone, Debug)]
pub struct Ban {
    pub peer: PeerId,
    pub until: Instant,
    pub reason: String,
}

/// Counters since the start.
#[derive(Default)]
pub struct Statistics {
    pub messages_received: AtomicU64,
    pub messages_published: AtomicU64,
    /// Messages dropped because a queue was full.
    pub messages_dropped: AtomicU64,
    /// Messages ignored because the sender exceeded its budget.
    pub messages_over_budget: AtomicU64,
    /// Messages whose validation timed out.
    pub messages_expired: AtomicU64,
    pub messages_accepted: AtomicU64,
    pub messages_ignored: AtomicU64,
    pub messages_rejected: AtomicU64,
    pub requests_received: AtomicU64,
    pub requests_refused: AtomicU64,
    pub requests_sent: AtomicU64,
    pub connections_refused: AtomicU64,
    pub dials_failed: AtomicU64,
    /// Connections closed for a redial because gossip had stopped on them.
    pub gossip_ended: AtomicU64,
    pub bans: AtomicU64,
    /// A gauge, not a counter.
    pub messages_pending: AtomicU64,
    /// The peers that hold a reservation at this node. A gauge.
    pub relay_reservations: AtomicU64,
    pub circuits_relayed: AtomicU64,
    pub circuits_refused: AtomicU64,
    pub circuits_ended: AtomicU64,
    /// Relayed peers that got a direct connection.
    pub punches_succeeded: AtomicU64,
    pub punches_failed: AtomicU64,
    /// Hole-punching dials that the guard refused.
    pub dials_refused: AtomicU64,
}

/// Increment a counter.
pub fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Statistics {
    /// All counters with their names.
    pub fn all(&self) -> Vec<(&'static str, u64)> {
        [
            ("messages_received", &self.messages_received),
            ("messages_published", &self.messages_published),
            ("messages_dropped", &self.messages_dropped),
            ("messages_over_budget", &self.messages_over_budget),
            ("messages_expired", &self.messages_expired),
            ("messages_accepted", &self.messages_accepted),
            ("messages_ignored", &self.messages_ignored),
            ("messages_rejected", &self.messages_rejected),
            ("requests_received", &self.requests_received),
            ("requests_refused", &self.requests_refused),
            ("requests_sent", &self.requests_sent),
            ("connections_refused", &self.connections_refused),
            ("dials_failed", &self.dials_failed),
            ("gossip_ended", &self.gossip_ended),
            ("bans", &self.bans),
            ("messages_pending", &self.messages_pending),
            ("relay_reservations", &self.relay_reservations),
            ("circuits_relayed", &self.circuits_relayed),
            ("circuits_refused", &self.circuits_refused),
            ("circuits_ended", &self.circuits_ended),
            ("punches_succeeded", &self.punches_succeeded),
            ("punches_failed", &self.punches_failed),
            ("dials_refused", &self.dials_refused),
        ]
        .map(|(name, counter)| (name, counter.load(Ordering::Relaxed)))
        .to_vec()
    }
}

/// State that the swarm task writes and other threads read.
#[derive(Default)]
pub struct View {
    pub statistics: Statistics,
    seen: Mutex<ViewState>,
}

#[derive(Default)]
pub struct ViewState {
    pub peers: HashMap<PeerId, PeerView>,
    pub bans: HashMap<PeerId, Ban>,
    pub listening: Vec<Multiaddr>,
    /// The address of each relay at which this node holds a reservation.
    pub reservations: HashMap<PeerId, Multiaddr>,
}

impl View {
    pub fn lock(&self) -> MutexGuard<'_, ViewState> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
