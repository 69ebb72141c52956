//! The rate limits and application score of each peer. Both outlive the peer's connection.

use std::collections::HashMap;
use std::time::Duration;

use libp2p_identity::PeerId;
use tokio::time::Instant;

use crate::budget::Bucket;
use crate::config::{Budget, Limits};

/// Half-life of the application score.
const HALF_LIFE: Duration = Duration::from_secs(600);
/// Bounds of the application score. The cap stops a peer from saving up rewards to offset misbehaviour.
const SCORE_MAX: f64 = 50.0;
const SCORE_MIN: f64 = -100_000.0;
/// Maximum number of tracked peers.
const REMEMBERED_MAX: usize = 4096;

/// Multiple of the message budget above which a peer is penalised. In a busy network, an honest peer can exceed the
/// budget just by forwarding.
const FLOOD: f64 = 4.0;

/// A sender's message rate relative to its budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageRate {
    Within,
    /// Ignore the message.
    Over,
    /// Ignore the message and penalise the sender.
    Flood,
}

/// The rate limits and application score of one peer.
pub struct Reputation {
    messages: Bucket,
    flood: Bucket,
    requests: Bucket,
    score: f64,
    scored: Instant,
    seen: Instant,
}

impl Reputation {
    /// Charge one message to the peer's budget.
    pub fn charge_message(&mut self, now: Instant) -> MessageRate {
        match (self.flood.take(now), self.messages.take(now)) {
            (true, true) => MessageRate::Within,
            (true, false) => MessageRate::Over,
            (false, _) => MessageRate::Flood,
        }
    }

    /// Charge one request to the peer's budget. Returns false if the budget is exhausted.
    pub fn charge_request(&mut self, now: Instant) -> bool {
        self.requests.take(now)
    }

    /// The application score after decay.
    pub fn score(&mut self, now: Instant) -> f64 {
        let passed = now.saturating_duration_since(self.scored).as_secs_f64();
        self.score *= 0.5_f64.powf(passed / HALF_LIFE.as_secs_f64());
        self.scored = now;
        self.score
    }

    /// Subtract one from the score, but do not push it below `least`.
    pub fn penalise_excess(&mut self, least: f64, now: Instant) -> f64 {
        let score = self.score(now);
        if score > least { self.change((least - score).max(-1.0), now) } else { score }
    }

    /// Add `delta` to the score.
    pub fn change(&mut self, delta: f64, now: Instant) -> f64 {
        self.score = (self.score(now) + delta).clamp(SCORE_MIN, SCORE_MAX);
        self.score
    }
}

/// The reputations of all peers. A full table evicts the least recently seen half.
pub struct Reputations {
    limits: Limits,
    peers: HashMap<PeerId, Reputation>,
}

impl Reputations {
    pub fn new(limits: Limits) -> Self {
        Self { limits, peers: HashMap::new() }
    }

    pub fn of(&mut self, peer: PeerId) -> &mut Reputation {
        let now = Instant::now();
        if self.peers.len() >= REMEMBERED_MAX && !self.peers.contains_key(&peer) {
            self.forget_older_half();
        }
        let limits = &self.limits;
        let reputation = self.peers.entry(peer).or_insert_with(|| Reputation {
            messages: Bucket::new(limits.peer_messages),
            flood: Bucket::new(Budget {
                per_second: limits.peer_messages.per_second * FLOOD,
                burst: limits.peer_messages.burst * FLOOD,
            }),
            requests: Bucket::new(limits.peer_requests),
            score: 0.0,
            scored: now,
            seen: now,
        });
        reputation.seen = now;
        reputation
    }

    /// Reset a negative application score to zero.
    pub fn clear_penalties(&mut self, peer: &PeerId) {
        if let Some(reputation) = self.peers.get_mut(peer) {
            reputation.score = reputation.score.max(0.0);
        }
    }

    fn forget_older_half(&mut self) {
        let mut seen: Vec<Instant> = self.peers.values().map(|reputation| reputation.seen).collect();
        let middle = seen.len() / 2;
        let (_, median, _) = seen.select_nth_unstable(middle);
        let median = *median;
        self.peers.retain(|_, reputation| reputation.seen > median);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::limits;

    #[test]
    fn a_score_decays_and_is_capped() {
        let mut reputations = Reputations::new(limits());
        let (reputation, now) = (reputations.of(PeerId::random()), Instant::now());
        assert_eq!(reputation.change(1e9, now), SCORE_MAX);
        reputation.change(-SCORE_MAX - 80.0, now);
        let later = reputation.score(now + HALF_LIFE);
        assert!((later + 40.0).abs() < 0.1, "{later}");
    }

    #[test]
    fn the_penalty_for_excess_requests_is_bounded() {
        let mut reputations = Reputations::new(limits());
        let (reputation, now) = (reputations.of(PeerId::random()), Instant::now());
        for _ in 0..1000 {
            reputation.penalise_excess(-20.0, now);
        }
        assert_eq!(reputation.score(now), -20.0);
        reputation.change(-50.0, now);
        assert_eq!(reputation.penalise_excess(-20.0, now), -70.0, "a lower score stays unchanged");
    }

    #[test]
    fn exceeding_the_budget_is_not_yet_a_flood() {
        let budget = Budget { per_second: 1.0, burst: 10.0 };
        let mut reputations = Reputations::new(Limits { peer_messages: budget, ..limits() });
        let (reputation, now) = (reputations.of(PeerId::random()), Instant::now());
        let rates: Vec<MessageRate> = (0..50).map(|_| reputation.charge_message(now)).collect();
        let count = |wanted| rates.iter().filter(|rate| **rate == wanted).count();
        assert_eq!((count(MessageRate::Within), count(MessageRate::Over), count(MessageRate::Flood)), (10, 30, 10));
    }

    #[test]
    fn the_number_of_tracked_peers_is_bounded() {
        let mut reputations = Reputations::new(limits());
        for _ in 0..REMEMBERED_MAX * 2 {
            reputations.of(PeerId::random());
        }
        let last = PeerId::random();
        reputations.of(last).change(-7.0, Instant::now());
        assert!(reputations.peers.len() <= REMEMBERED_MAX);
        assert!(reputations.of(last).score(Instant::now()) < -6.9);
    }
}
