//! Dial scheduling. The node always redials bootstrap addresses, and dials known peers while it has too few.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::Duration;

use libp2p_core::Multiaddr;
use libp2p_identity::PeerId;
use tokio::time::Instant;

use crate::addresses;

/// Maximum number of known peers, and of addresses per peer.
const KNOWN_MAX: usize = 1024;
const ADDRESSES_MAX: usize = 4;
/// Consecutive failed redials after which the dialer forgets a known peer.
const FAILURES_MAX: u32 = 8;
/// Maximum number of dials per round.
const DIALS_PER_ROUND: usize = 8;

/// Exponential backoff with ±50 % jitter, so that the dials of two peers do not keep colliding.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub shortest: Duration,
    pub longest: Duration,
}

impl Backoff {
    fn wait(&self, failures: u32) -> Duration {
        let doubled = self.shortest.saturating_mul(1 << failures.min(20)).min(self.longest);
        let random = RandomState::new().build_hasher().finish() as f64 / u64::MAX as f64;
        doubled.mul_f64(0.5 + random)
    }
}

/// A bootstrap address.
struct Bootnode {
    address: Multiaddr,
    /// The peer ID in the address. If set, the dial accepts no other peer.
    named: Option<PeerId>,
    /// The peer that last answered at this address.
    met: Option<PeerId>,
    /// Whether the address belongs to this node.
    own: bool,
    attempt: Attempt,
}

/// A peer with known addresses.
#[derive(Default)]
struct Known {
    addresses: Vec<Multiaddr>,
    /// Dial this peer even if enough others are connected.
    wanted: bool,
    attempt: Attempt,
}

#[derive(Default)]
struct Attempt {
    failures: u32,
    next: Option<Instant>,
    in_flight: bool,
}

impl Attempt {
    fn due(&self, now: Instant) -> bool {
        !self.in_flight && self.next.is_none_or(|next| next <= now)
    }
}

/// A dial to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dial {
    pub target: Target,
    pub peer: Option<PeerId>,
    pub addresses: Vec<Multiaddr>,
}

/// The origin of a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Bootnode(usize),
    Known(PeerId),
    /// The application requested the dial and receives its outcome under this ticket.
    Ticket(u64),
}

pub struct Dialer {
    backoff: Backoff,
    bootnodes: Vec<Bootnode>,
    known: HashMap<PeerId, Known>,
}

impl Dialer {
    pub fn new(own: PeerId, bootstrap: &[Multiaddr], backoff: Backoff) -> Self {
        let bootnodes = bootstrap
            .iter()
            .map(|address| Bootnode {
                address: addresses::bare(address),
                named: addresses::peer(address),
                met: addresses::peer(address),
                own: addresses::peer(address) == Some(own),
                attempt: Attempt::default(),
            })
            .collect();
        Self { backoff, bootnodes, known: HashMap::new() }
    }

    /// Record an address of a peer.
    pub fn learn(&mut self, peer: PeerId, address: &Multiaddr) {
        if self.known.len() >= KNOWN_MAX && !self.known.contains_key(&peer) {
            // Evict the peer with the most failures. If no peer has failed, drop the new one.
            let worst = self.known.iter().max_by_key(|(_, known)| known.attempt.failures);
            match worst.filter(|(_, known)| known.attempt.failures > 0).map(|(peer, _)| *peer) {
                Some(worst) => self.known.remove(&worst),
                None => return,
            };
        }
        let known = self.known.entry(peer).or_default();
        let address = addresses::bare(address);
        if known.addresses.contains(&address) {
            return;
        }
        if known.addresses.len() >= ADDRESSES_MAX {
            known.addresses.remove(0);
        }
        known.addresses.push(address);
    }

    /// Forget a peer that is banned, belongs to another network or is this node.
    pub fn forget(&mut self, peer: &PeerId) {
        self.known.remove(peer);
    }

    /// The dials that are due.
    pub fn due(
        &mut self,
        now: Instant,
        missing: usize,
        is_connected: impl Fn(&PeerId) -> bool,
        is_banned: impl Fn(&PeerId) -> bool,
    ) -> Vec<Dial> {
        let mut dials = Vec::new();
        for (index, bootnode) in self.bootnodes.iter_mut().enumerate() {
            let wanted = !bootnode.own && !bootnode.met.is_some_and(|peer| is_connected(&peer) || is_banned(&peer));
            if wanted && bootnode.attempt.due(now) && dials.len() < DIALS_PER_ROUND {
                bootnode.attempt.in_flight = true;
                let addresses = vec![bootnode.address.clone()];
                dials.push(Dial { target: Target::Bootnode(index), peer: bootnode.named, addresses });
            }
        }
        let mut due: Vec<(bool, u32, PeerId)> = self
            .known
            .iter()
            .filter(|(peer, known)| {
                known.attempt.due(now) && !known.addresses.is_empty() && !is_connected(peer) && !is_banned(peer)
            })
            .map(|(peer, known)| (!known.wanted, known.attempt.failures, *peer))
            .collect();
        due.sort_unstable_by_key(|(unwanted, failures, _)| (*unwanted, *failures));
        let wanted = due.iter().filter(|(unwanted, ..)| !unwanted).count();
        for (.., peer) in due.into_iter().take(missing.max(wanted).min(DIALS_PER_ROUND - dials.len())) {
            if let Some(known) = self.known.get_mut(&peer) {
                known.attempt.in_flight = true;
                dials.push(Dial { target: Target::Known(peer), peer: Some(peer), addresses: known.addresses.clone() });
            }
        }
        dials
    }

    /// Record a successful dial.
    pub fn succeeded(&mut self, target: Target, peer: PeerId, now: Instant) {
        match target {
            Target::Bootnode(index) => {
                let bootnode = &mut self.bootnodes[index];
                bootnode.met = Some(peer);
                bootnode.attempt = Attempt { failures: 0, next: Some(now + self.backoff.wait(0)), in_flight: false };
            }
            Target::Known(_) | Target::Ticket(_) => {}
        }
        if let Some(known) = self.known.get_mut(&peer) {
            known.attempt = Attempt { failures: 0, next: Some(now + self.backoff.wait(0)), in_flight: false };
            known.wanted = false;
        }
    }

    /// Record a failed dial. `own` means that the dial reached this node.
    pub fn failed(&mut self, target: Target, own: bool, now: Instant) {
        let attempt = match target {
            Target::Bootnode(index) => {
                let bootnode = &mut self.bootnodes[index];
                bootnode.own |= own;
                &mut bootnode.attempt
            }
            Target::Known(peer) => {
                let Some(known) = self.known.get_mut(&peer) else { return };
                if own || known.attempt.failures >= FAILURES_MAX {
                    self.known.remove(&peer);
                    return;
                }
                &mut known.attempt
            }
            Target::Ticket(_) => return,
        };
        attempt.in_flight = false;
        attempt.next = Some(now + self.backoff.wait(attempt.failures));
        attempt.failures += 1;
    }

    /// Record a disconnection and allow a redial after a short delay. `wanted` forces the redial.
    pub fn lost(&mut self, peer: &PeerId, wanted: bool, now: Instant) {
        let next = Some(now + self.backoff.wait(0));
        if let Some(known) = self.known.get_mut(peer) {
            known.attempt = Attempt { next, ..Attempt::default() };
            known.wanted = wanted;
        }
        for bootnode in self.bootnodes.iter_mut().filter(|bootnode| bootnode.met == Some(*peer)) {
            bootnode.attempt = Attempt { next, ..Attempt::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff { shortest: Duration::from_secs(1), longest: Duration::from_secs(60) };

    fn address(port: u16) -> Multiaddr {
        addresses::parse(&format!("/ip4/127.0.0.1/tcp/{port}")).unwrap()
    }

    fn due(dialer: &mut Dialer, now: Instant, missing: usize) -> Vec<Target> {
        dialer.due(now, missing, |_| false, |_| false).into_iter().map(|dial| dial.target).collect()
    }

    #[test]
    fn waits_double_up_to_the_longest() {
        for (failures, seconds) in [(0, 1), (1, 2), (5, 32), (6, 60), (1000, 60)] {
            let (wait, middle) = (BACKOFF.wait(failures), Duration::from_secs(seconds));
            assert!((middle / 2..=middle * 3 / 2).contains(&wait), "{wait:?} after {failures}");
        }
    }

    #[test]
    fn a_bootstrap_address_is_dialled_for_ever_and_one_dial_at_a_time() {
        let mut dialer = Dialer::new(PeerId::random(), &[address(1)], BACKOFF);
        let mut now = Instant::now();
        for _ in 0..50 {
            assert_eq!(due(&mut dialer, now, 0), [Target::Bootnode(0)]);
            assert_eq!(due(&mut dialer, now, 0), [], "one is under way");
            dialer.failed(Target::Bootnode(0), false, now);
            assert_eq!(due(&mut dialer, now, 0), [], "too early");
            now += Duration::from_secs(91);
        }
    }

    #[test]
    fn this_node_is_not_dialled_again() {
        let own = PeerId::random();
        let mut dialer = Dialer::new(own, &[address(1), addresses::with_peer(&address(2), own)], BACKOFF);
        let now = Instant::now();
        assert_eq!(due(&mut dialer, now, 0), [Target::Bootnode(0)], "the other one names this node");
        dialer.failed(Target::Bootnode(0), true, now);
        assert_eq!(due(&mut dialer, now + Duration::from_secs(1000), 0), []);
    }

    #[test]
    fn known_peers_are_dialled_while_some_are_missing_and_forgotten_in_the_end() {
        let mut dialer = Dialer::new(PeerId::random(), &[], BACKOFF);
        let peer = PeerId::random();
        dialer.learn(peer, &address(1));
        let mut now = Instant::now();
        assert_eq!(due(&mut dialer, now, 0), []);
        for _ in 0..=FAILURES_MAX {
            assert_eq!(due(&mut dialer, now, 1), [Target::Known(peer)]);
            dialer.failed(Target::Known(peer), false, now);
            now += Duration::from_secs(91);
        }
        assert_eq!(due(&mut dialer, now, 1), []);
        assert!(dialer.known.is_empty());
    }

    #[test]
    fn a_wanted_peer_is_redialled_even_with_enough_peers() {
        let mut dialer = Dialer::new(PeerId::random(), &[], BACKOFF);
        let (wanted, other, now) = (PeerId::random(), PeerId::random(), Instant::now());
        for peer in [wanted, other] {
            dialer.learn(peer, &address(1));
            dialer.lost(&peer, peer == wanted, now);
        }
        let later = now + BACKOFF.shortest * 2;
        assert_eq!(due(&mut dialer, later, 0), [Target::Known(wanted)]);
        dialer.succeeded(Target::Known(wanted), wanted, later);
        dialer.lost(&wanted, false, later);
        assert_eq!(due(&mut dialer, later + BACKOFF.shortest * 2, 0), []);
    }

    #[test]
    fn the_connected_and_the_banned_are_left_alone() {
        let mut dialer = Dialer::new(PeerId::random(), &[], BACKOFF);
        let (connected, banned) = (PeerId::random(), PeerId::random());
        dialer.learn(connected, &address(1));
        dialer.learn(banned, &address(2));
        assert_eq!(dialer.due(Instant::now(), 9, |peer| *peer == connected, |peer| *peer == banned), []);
    }

    #[test]
    fn addresses_and_peers_are_bounded() {
        let mut dialer = Dialer::new(PeerId::random(), &[], BACKOFF);
        let peer = PeerId::random();
        for port in 1..100 {
            dialer.learn(peer, &address(port));
        }
        assert_eq!(dialer.known[&peer].addresses.len(), ADDRESSES_MAX);
        assert!(dialer.known[&peer].addresses.contains(&address(99)));
        for _ in 0..2 * KNOWN_MAX {
            dialer.learn(PeerId::random(), &address(1));
        }
        assert_eq!(dialer.known.len(), KNOWN_MAX);
    }
}
