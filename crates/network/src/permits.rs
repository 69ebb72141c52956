//! Concurrency limits, per peer and in total.

use std::collections::HashMap;
use std::sync::Arc;

use libp2p_identity::PeerId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A pool of permits with a limit per peer.
pub struct Permits {
    each: usize,
    all: Arc<Semaphore>,
    peers: HashMap<PeerId, Arc<Semaphore>>,
}

/// One peer's share of the pool.
#[derive(Clone)]
pub struct Share {
    own: Arc<Semaphore>,
    all: Arc<Semaphore>,
}

/// One or more permits, released on drop.
pub struct Permit(#[allow(dead_code)] (OwnedSemaphorePermit, OwnedSemaphorePermit));

impl Permits {
    /// Allow each peer `each` permits from the pool `all`.
    pub fn new(each: usize, all: Arc<Semaphore>) -> Self {
        Self { each, all, peers: HashMap::new() }
    }

    /// This peer's share.
    pub fn of(&mut self, peer: PeerId) -> Share {
        let own = self.peers.entry(peer).or_insert_with(|| Arc::new(Semaphore::new(self.each)));
        Share { own: own.clone(), all: self.all.clone() }
    }

    /// Acquire one permit for this peer, if available.
    pub fn take(&mut self, peer: PeerId) -> Option<Permit> {
        self.of(peer).take(1)
    }

    /// Forget a disconnected peer. Its open requests keep their permits until they finish or time out.
    pub fn forget(&mut self, peer: &PeerId) {
        self.peers.remove(peer);
    }
}

impl Share {
    /// Whether `count` permits are available.
    pub fn has(&self, count: usize) -> bool {
        self.own.available_permits().min(self.all.available_permits()) >= count
    }

    /// Acquire `count` permits, all or none.
    pub fn take(&self, count: usize) -> Option<Permit> {
        let count = u32::try_from(count).ok()?;
        let own = self.own.clone().try_acquire_many_owned(count).ok()?;
        Some(Permit((own, self.all.clone().try_acquire_many_owned(count).ok()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_bounded_per_peer_and_in_total() {
        let mut permits = Permits::new(2, Arc::new(Semaphore::new(4)));
        let peers = [PeerId::random(), PeerId::random(), PeerId::random()];
        let taken: Vec<Permit> = (0..3).filter_map(|_| permits.take(peers[0])).collect();
        assert_eq!(taken.len(), 2);
        let (_other, third) = ([permits.take(peers[1]), permits.take(peers[1])], permits.take(peers[2]));
        assert!(third.is_none(), "all permits are taken");
        // Reconnecting does not help while the old permits are held.
        permits.forget(&peers[0]);
        assert!(permits.take(peers[0]).is_none());
        drop(taken);
        assert!(permits.take(peers[0]).is_some());
    }

    #[test]
    fn several_permits_are_acquired_all_or_none() {
        let mut permits = Permits::new(5, Arc::new(Semaphore::new(7)));
        let [one, other] = [PeerId::random(), PeerId::random()].map(|peer| permits.of(peer));
        let taken = one.take(3).unwrap();
        assert!(one.take(3).is_none());
        assert!(one.has(2) && !one.has(3));
        let all = other.take(4).unwrap();
        assert!(one.take(1).is_none(), "all permits are taken");
        assert!(!one.has(1));
        drop((taken, all));
        assert!(one.take(6).is_none());
        assert!(one.take(5).is_some());
    }
}
