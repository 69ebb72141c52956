//! Peer management in the swarm task: connections, scores, bans and dials.

use std::sync::atomic::Ordering;
use std::time::Duration;

use libp2p_core::{ConnectedPoint, Multiaddr};
use libp2p_identity::PeerId;
use libp2p_swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p_swarm::{ConnectionId, DialError};
use tokio::time::Instant;

use crate::addresses;
use crate::dialer::{Dial, Target};
use crate::events::{Event, Failure, FailureKind, Notice, NoticeKind};
use crate::gossip::Verdict;
use crate::relay_client::root_cause;
use crate::service::{ADVERTISED_MAX, CloseReason, Service};
use crate::view::{Ban, PeerView, count};

/// Maximum number of bans. A new ban evicts the one that expires first.
const BANS_MAX: usize = 4096;
/// Fraction of the ban score that excess requests can cost. It is too small to exclude a peer from gossip.
const EXCESS_PENALTY_MAX: f64 = 0.1;
/// Ban time for a peer of another network.
const FOREIGN_BAN: Duration = Duration::from_secs(60);
/// Two connections that open within this time come from simultaneous dials, not from a reconnection.
const SIMULTANEOUS: Duration = Duration::from_secs(2);
/// Maximum number of protocols accepted from one Identify message.
const PROTOCOLS_MAX: usize = 80;

/// An open connection.
pub struct Link {
    address: Multiaddr,
    /// Whether this node dialled the address, other than in a hole punch.
    outbound: bool,
    since: Instant,
}

impl Service {
    pub(crate) fn is_direct(&self, peer: &PeerId) -> bool {
        self.swarm.behaviour().gossip.reaches(peer)
    }

    pub(crate) fn on_connected(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        endpoint: &ConnectedPoint,
        first: bool,
    ) {
        let (now, address) = (Instant::now(), addresses::remote(endpoint));
        self.pings.answered(connection, now);
        // No other peer could use the address of a punched hole, and this node could not use it again.
        let outbound = self.dials.contains_key(&connection) || self.relays.is_dialling(connection);
        self.endpoints.insert(connection, Link { address: address.clone(), outbound, since: now });
        if outbound && !endpoint.is_relayed() {
            self.dialer.learn(peer, &address);
        }
        if first {
            let view = PeerView {
                peer,
                address: address.clone(),
                listens: Vec::new(),
                outbound,
                agent: String::new(),
                protocols: Vec::new(),
                score: 0.0,
                round_trip: None,
                since: std::time::Instant::now(),
            };
            self.view.lock().peers.insert(peer, view);
            let score = self.reputations.of(peer).score(now);
            self.swarm.behaviour_mut().gossip.set_application_score(&peer, score);
            self.notice(NoticeKind::Connected, peer, Some(address), String::new());
        } else {
            let was_relayed =
                self.view.lock().peers.get(&peer).is_some_and(|view| addresses::is_relayed(&view.address));
            self.show_best_link(peer);
            if was_relayed && !endpoint.is_relayed() {
                count(&self.view.statistics.punches_succeeded);
                self.notice(NoticeKind::Direct, peer, Some(address), String::new());
            }
        }
        if let Some(target) = self.dials.remove(&connection) {
            self.dialer.succeeded(target, peer, now);
            if let Target::Ticket(ticket) = target {
                self.events.push(Event::Outcome { ticket, result: Ok(peer.to_base58().into_bytes()) });
            }
        }
    }

    /// Show the connection that carries a peer's requests, and return it.
    fn show_best_link(&self, peer: PeerId) -> Option<(ConnectionId, &Link)> {
        let connection = self.swarm.behaviour().streams.routes.best(peer)?;
        let link = self.endpoints.get(&connection)?;
        if let Some(view) = self.view.lock().peers.get_mut(&peer) {
            view.address = link.address.clone();
            view.outbound = link.outbound;
        }
        Some((connection, link))
    }

    /// Forget a closed connection. If the peer has another one, show that address: the peer may have moved.
    pub(crate) fn forget_endpoint(&mut self, peer: PeerId, connection: ConnectionId) {
        let Some(closed) = self.endpoints.remove(&connection) else { return };
        let Some((remaining, link)) = self.show_best_link(peer) else { return };
        if addresses::is_relayed(&closed.address) || addresses::is_relayed(&link.address) {
            return;
        }
        // The peer reconnected before this node noticed the loss. Gossipsub sends its subscriptions only on a first
        // connection, so the peer could never publish to this node. A fresh connection restores them.
        if link.since > closed.since + SIMULTANEOUS && self.swarm.behaviour().gossip.topics().next().is_some() {
            self.close_connection(remaining, CloseReason::GossipStopped);
        }
    }

    pub(crate) fn on_disconnected(&mut self, peer: PeerId, reason: String, redial: bool) {
        let address = self.view.lock().peers.remove(&peer).map(|view| view.address);
        self.inbound_requests.forget(&peer);
        self.inbound_bytes.forget(&peer);
        self.open_bytes.remove(&peer);
        self.outbound_requests.forget(&peer);
        self.on_relay_disconnected(peer);
        self.dialer.lost(&peer, redial, Instant::now());
        self.notice(NoticeKind::Disconnected, peer, address, reason);
    }

    pub(crate) fn on_identified(&mut self, peer: PeerId, connection: ConnectionId, info: libp2p_identify::Info) {
        if info.protocol_version != self.config.network {
            let reason = format!(
                "the peer belongs to network {:?}, not {:?}",
                clean(&info.protocol_version),
                self.config.network
            );
            self.ban(peer, FOREIGN_BAN, reason);
            return;
        }
        self.swarm.behaviour_mut().punching.observe(connection, &info.observed_addr);
        self.advance_calls();
        let mut seen = self.view.lock();
        let Some(view) = seen.peers.get_mut(&peer) else { return };
        let first = view.agent.is_empty();
        view.agent = clean(&info.agent_version);
        view.protocols = info.protocols.iter().take(PROTOCOLS_MAX).map(|protocol| clean(protocol.as_ref())).collect();
        view.listens = info
            .listen_addrs
            .into_iter()
            .take(ADVERTISED_MAX)
            .filter(|address| addresses::check(address).is_ok() && addresses::is_plausible(address, &view.address))
            .collect();
        let (listens, address) = (view.listens.clone(), view.address.clone());
        drop(seen);
        for advertised in &listens {
            self.dialer.learn(peer, advertised);
        }
        if first {
            self.notice(NoticeKind::Identified, peer, Some(address), String::new());
        }
    }

    pub(crate) fn on_tick(&mut self, scores: bool) {
        let now = Instant::now();
        while let Some(handle) = self.pending.expired(now) {
            if let Some((id, source)) = self.pending.take(handle) {
                count(&self.view.statistics.messages_expired);
                self.report(&id, &source, Verdict::Ignore);
            }
        }
        for silent in self.pings.overdue(now) {
            self.close_connection(silent, CloseReason::PingTimeout);
        }
        for repeat in self.swarm.behaviour_mut().punching.repeats(now) {
            let _ = self.swarm.dial(repeat);
        }
        for spare in self.swarm.behaviour_mut().streams.routes.spare(now) {
            self.swarm.close_connection(spare);
        }
        self.advance_calls();
        self.view.statistics.messages_pending.store(self.pending.len() as u64, Ordering::Relaxed);
        let over: Vec<PeerId> = {
            let seen = self.view.lock();
            seen.bans.values().filter(|ban| ban.until <= now.into_std()).map(|ban| ban.peer).collect()
        };
        for peer in over {
            self.unban(peer);
        }
        if scores {
            self.refresh_scores(now);
        }
        // Relayed peers bring no gossip, so they must not keep this node from dialling others.
        let (gossip, view) = (&self.swarm.behaviour().gossip, &self.view);
        let missing = self.config.peers_wanted.saturating_sub(gossip.reached());
        let dials = {
            let seen = view.lock();
            self.dialer.due(now, missing, |peer| gossip.reaches(peer), |peer| seen.bans.contains_key(peer))
        };
        for dial in dials {
            self.dial(dial);
        }
    }

    /// Copy the scores to the view, and disconnect peers that did not identify themselves in time.
    fn refresh_scores(&mut self, now: Instant) {
        let peers: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        let identify_timeout = Duration::from_secs_f64(self.config.limits.handshake_seconds);
        for peer in peers {
            let own = self.reputations.of(peer).score(now);
            self.swarm.behaviour_mut().gossip.set_application_score(&peer, own);
            let score = self.total_score(peer, own);
            let silent = {
                let mut seen = self.view.lock();
                seen.peers.get_mut(&peer).is_some_and(|view| {
                    view.score = score;
                    view.agent.is_empty() && view.since.elapsed() > identify_timeout
                })
            };
            if silent {
                let _ = self.swarm.disconnect_peer_id(peer);
            }
            self.ban_if_score_too_low(peer, "its score fell too low");
        }
    }

    /// Gossipsub adds the application score to its own, but does not know relayed peers.
    fn total_score(&self, peer: PeerId, own: f64) -> f64 {
        if self.swarm.is_connected(&peer) && !self.is_direct(&peer) {
            return own;
        }
        self.swarm.behaviour().gossip.peer_score(&peer).unwrap_or(own)
    }

    pub(crate) fn score(&mut self, peer: PeerId, delta: f64, reason: &str) {
        let score = self.reputations.of(peer).change(delta, Instant::now());
        self.swarm.behaviour_mut().gossip.set_application_score(&peer, score);
        self.ban_if_score_too_low(peer, reason);
    }

    /// Penalise a request over the peer's budget. Load alone can cause this, so the penalty is small and never bans.
    pub(crate) fn penalise_excess(&mut self, peer: PeerId) {
        let (reputation, least) = (self.reputations.of(peer), self.config.ban_score * EXCESS_PENALTY_MAX);
        let score = reputation.penalise_excess(least, Instant::now());
        self.swarm.behaviour_mut().gossip.set_application_score(&peer, score);
    }

    pub(crate) fn ban_if_score_too_low(&mut self, peer: PeerId, reason: &str) {
        let own = self.reputations.of(peer).score(Instant::now());
        let score = self.total_score(peer, own);
        if score <= self.config.ban_score {
            let time = Duration::from_secs_f64(self.config.ban_seconds);
            self.ban(peer, time, format!("{reason} (score {score:.0})"));
        }
    }

    pub(crate) fn ban(&mut self, peer: PeerId, time: Duration, reason: String) {
        let until = std::time::Instant::now() + time;
        let known = {
            let mut seen = self.view.lock();
            if seen.bans.len() >= BANS_MAX && !seen.bans.contains_key(&peer) {
                let first = seen.bans.values().min_by_key(|ban| ban.until).map(|ban| ban.peer);
                if let Some(first) = first {
                    seen.bans.remove(&first);
                    self.swarm.behaviour_mut().bans.unblock_peer(first);
                }
            }
            seen.bans.insert(peer, Ban { peer, until, reason: reason.clone() }).is_some()
        };
        self.swarm.behaviour_mut().bans.block_peer(peer);
        // Clear the penalties, so the same offence does not ban the peer again when it returns.
        self.reputations.clear_penalties(&peer);
        self.dialer.forget(&peer);
        if !known {
            count(&self.view.statistics.bans);
            self.notice(NoticeKind::Banned, peer, None, reason);
        }
    }

    pub(crate) fn unban(&mut self, peer: PeerId) {
        let known = self.view.lock().bans.remove(&peer).is_some();
        if known {
            self.swarm.behaviour_mut().bans.unblock_peer(peer);
            self.notice(NoticeKind::Unbanned, peer, None, String::new());
        }
    }

    pub(crate) fn notice(&self, kind: NoticeKind, peer: PeerId, address: Option<Multiaddr>, reason: String) {
        self.events.push(Event::Peer(Notice { kind, peer, address, reason }));
    }

    // ------------------------------------------------------------ dials

    pub(crate) fn dial(&mut self, dial: Dial) {
        let condition = if dial.addresses.iter().any(addresses::is_relayed) {
            // A direct dial that a router ignores must not hold up the circuit.
            PeerCondition::Always
        } else if dial.peer.is_some_and(|peer| self.is_direct(&peer)) {
            PeerCondition::Disconnected
        } else {
            PeerCondition::NotDialing
        };
        // Dial from a new port. If two peers dialled each other at once from their listen ports, they would share one
        // TCP connection and both act as its initiator.
        let options = match dial.peer {
            Some(peer) => {
                DialOpts::peer_id(peer).condition(condition).addresses(dial.addresses).allocate_new_port().build()
            }
            None => match dial.addresses.into_iter().next() {
                Some(address) => DialOpts::unknown_peer_id().address(address).allocate_new_port().build(),
                None => return,
            },
        };
        let connection = options.connection_id();
        self.dials.insert(connection, dial.target);
        if let Err(error) = self.swarm.dial(options) {
            self.dials.remove(&connection);
            self.on_dial_failed(dial.target, &error);
        }
    }

    pub(crate) fn on_dial_failed(&mut self, target: Target, error: &DialError) {
        count(&self.view.statistics.dials_failed);
        // The swarm removes its own listen addresses from a dial, which can leave none.
        let own = matches!(error, DialError::LocalPeerId { .. } | DialError::NoAddresses);
        self.dialer.failed(target, own, Instant::now());
        if let Target::Ticket(ticket) = target {
            let failure = Failure::new(FailureKind::Dial, describe_dial_error(error));
            self.events.push(Event::Outcome { ticket, result: Err(failure) });
        }
    }
}

/// Why a dial failed, in one sentence.
pub(crate) fn describe_dial_error(error: &DialError) -> String {
    match error {
        DialError::LocalPeerId { .. } | DialError::NoAddresses => "the address belongs to this node itself".to_owned(),
        DialError::WrongPeerId { obtained, .. } => format!("the address belongs to another peer: {obtained}"),
        DialError::DialPeerConditionFalse(_) => "the peer is already connected or being dialled".to_owned(),
        DialError::Denied { cause } => cause.to_string(),
        DialError::Transport(errors) => errors.first().map_or_else(
            || "no address was tried".to_owned(),
            |(address, error)| format!("{}: {}", addresses::bare(address), root_cause(error)),
        ),
        other => other.to_string(),
    }
}

/// Make text from a peer safe to log.
fn clean(text: &str) -> String {
    text.chars().filter(|c| c.is_ascii_graphic() || *c == ' ').take(128).collect()
}
