//! The swarm task, which executes commands and emits events.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use libp2p_core::Multiaddr;
use libp2p_gossipsub::{self as gossipsub, IdentTopic, MessageAcceptance, PublishError};
use libp2p_identity::PeerId;
use libp2p_swarm::{ConnectionId, StreamProtocol, Swarm, SwarmEvent};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::addresses;
use crate::behaviour::{Behaviour, BehaviourEvent};
use crate::config::{Config, Protocol};
use crate::dialer::{Dial, Dialer, Target};
use crate::events::{Event, EventQueue, Failure, FailureKind};
use crate::gossip::{self, KnownTopics, PendingMessages, Verdict};
use crate::gossip_watch::GossipEnded;
use crate::negotiation::is_rejection;
use crate::peers::Link;
use crate::permits::Permits;
use crate::pings::Pings;
use crate::punching;
use crate::relay_client::RelayClient;
use crate::relay_server::Allowed;
use crate::reputation::{MessageRate, Reputations};
use crate::requests::{self, Body, Caller, OpenRequests};
use crate::streams::Opened;
use crate::time_limit::{OpenBytes, TimeLimit};
use crate::view::{View, count};

/// A command for the swarm task.
pub enum Command {
    Publish { ticket: u64, topic: String, data: Vec<u8> },
    Subscribe { topic: String, wanted: bool },
    Verdict { handle: u64, verdict: Verdict },
    Request { ticket: u64, peer: PeerId, protocol: Protocol, data: Body, time: Duration },
    Abandon { ticket: u64 },
    Dial { ticket: u64, address: Multiaddr },
    CallRelay { ticket: u64, relay: PeerId, address: Multiaddr, target: Option<PeerId> },
    RelayFor { peers: HashSet<PeerId>, addresses: Vec<Multiaddr> },
    Disconnect(PeerId),
    Score { peer: PeerId, delta: f64, reason: String },
    Ban { peer: PeerId, time: Duration, reason: String },
    Unban(PeerId),
}

/// Interval between checks for timeouts and due dials.
const TICK: Duration = Duration::from_millis(200);
/// Ticks between score updates.
const TICKS_PER_SCORES: u32 = 5;
/// Time limit for disconnecting all peers at shutdown.
const DISCONNECT_TIME: Duration = Duration::from_secs(1);
/// Penalty per flood message. It can lead to a ban, because an honest node cannot validate and forward at that rate.
const FLOOD_PENALTY: f64 = -1.0;
/// Maximum number of addresses accepted from one Identify message or mDNS discovery.
pub(crate) const ADVERTISED_MAX: usize = 32;

pub struct Service {
    pub config: Config,
    pub own: PeerId,
    pub swarm: Swarm<Behaviour>,
    pub topics: KnownTopics,
    pub events: Arc<EventQueue>,
    pub view: Arc<View>,
    pub open: Arc<OpenRequests>,
    pub pending: PendingMessages,
    /// Limits outbound requests. Exceeding a connection's stream limit would close the connection.
    pub outbound_requests: Permits,
    /// Limits on the number and the buffered bytes of inbound requests.
    pub inbound_requests: Permits,
    pub inbound_bytes: Permits,
    pub open_bytes: HashMap<PeerId, OpenBytes>,
    /// The time limits of the outbound requests, by ticket.
    pub time_limits: HashMap<u64, Weak<TimeLimit>>,
    pub reputations: Reputations,
    pub dialer: Dialer,
    pub dials: HashMap<ConnectionId, Target>,
    pub endpoints: HashMap<ConnectionId, Link>,
    pub pings: Pings,
    /// The connections that this node is closing, with the reason.
    pub closing: HashMap<ConnectionId, CloseReason>,
    pub relays: RelayClient,
    pub allowed: Allowed,
    /// The peers that hold a reservation at this node.
    pub holders: HashSet<PeerId>,
}

/// The reason why this node closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The peer does not answer pings.
    PingTimeout,
    /// Gossip has stopped on the connection. The node redials the peer.
    GossipStopped,
}

impl CloseReason {
    fn message(self) -> &'static str {
        match self {
            Self::PingTimeout => "ping timed out",
            Self::GossipStopped => "gossip stopped on the connection: reconnecting",
        }
    }
}

impl Service {
    /// Run until the shutdown signal.
    pub async fn run(mut self, mut commands: mpsc::Receiver<Command>, mut shutdown: oneshot::Receiver<()>) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ticks: u32 = 0;
        loop {
            tokio::select! {
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
                Some(command) = commands.recv() => self.on_command(command),
                _ = tick.tick() => {
                    ticks = ticks.wrapping_add(1);
                    self.time_limits.retain(|_, limit| limit.strong_count() > 0);
                    self.on_tick(ticks.is_multiple_of(TICKS_PER_SCORES));
                }
                _ = &mut shutdown => break,
            }
        }
        let peers: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        for peer in peers {
            let _ = self.swarm.disconnect_peer_id(peer);
        }
        let gone = async {
            while self.swarm.connected_peers().next().is_some() {
                self.swarm.select_next_some().await;
            }
        };
        let _ = timeout(DISCONNECT_TIME, gone).await;
        self.events.close();
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Publish { ticket, topic, data } => {
                let result = self.publish(&topic, data);
                self.events.push(Event::Outcome { ticket, result });
            }
            Command::Subscribe { topic, wanted } => {
                let scores = self.config.topics.iter().find(|known| known.name == topic).map(|known| {
                    // Messages still in flight after unsubscribing are rejected. Weight 0 spares their senders.
                    gossip::topic_scores(if wanted { known.weight } else { 0.0 })
                });
                let topic = IdentTopic::new(topic);
                self.topics.set(topic.hash(), wanted);
                let gossip = &mut self.swarm.behaviour_mut().gossip;
                if let Some(scores) = scores {
                    let _ = gossip.set_topic_params(topic.clone(), scores);
                }
                if wanted {
                    // The filter allows every configured topic, and subscribing twice is harmless.
                    let _ = gossip.subscribe(&topic);
                } else {
                    gossip.unsubscribe(&topic);
                }
            }
            Command::Verdict { handle, verdict } => self.on_verdict(handle, verdict),
            Command::Request { ticket, peer, protocol, data, time } => {
                self.request(ticket, peer, protocol, data, time);
            }
            Command::Abandon { ticket } => {
                if let Some(limit) = self.time_limits.get(&ticket).and_then(Weak::upgrade) {
                    limit.abandon();
                }
            }
            Command::Dial { ticket, address } => {
                let (peer, addresses) = (addresses::peer(&address), vec![addresses::bare(&address)]);
                if let Some(peer) = peer.filter(|peer| self.swarm.is_connected(peer)) {
                    let result = Ok(peer.to_base58().into_bytes());
                    self.events.push(Event::Outcome { ticket, result });
                } else {
                    self.dial(Dial { target: Target::Ticket(ticket), peer, addresses });
                }
            }
            Command::CallRelay { ticket, relay, address, target } => self.call_relay(ticket, relay, address, target),
            Command::RelayFor { peers, addresses } => self.relay_for(peers, &addresses),
            Command::Disconnect(peer) => {
                let _ = self.swarm.disconnect_peer_id(peer);
            }
            Command::Score { peer, delta, reason } => self.score(peer, delta, &reason),
            Command::Ban { peer, time, reason } => self.ban(peer, time, reason),
            Command::Unban(peer) => self.unban(peer),
        }
    }

    // ------------------------------------------------------------ gossip

    fn publish(&mut self, topic: &str, data: Vec<u8>) -> Result<Vec<u8>, Failure> {
        match self.swarm.behaviour_mut().gossip.publish(IdentTopic::new(topic), data) {
            // A duplicate is already on the network, so it counts as published.
            Ok(_) | Err(PublishError::Duplicate) => {
                count(&self.view.statistics.messages_published);
                Ok(vec![1])
            }
            Err(PublishError::NoPeersSubscribedToTopic) => Ok(vec![0]),
            Err(PublishError::AllQueuesFull(peers)) => {
                Err(Failure::new(FailureKind::Busy, format!("the send queues of all {peers} peers are full")))
            }
            Err(error) => Err(Failure::new(FailureKind::Malformed, error.to_string())),
        }
    }

    fn on_message(&mut self, source: PeerId, id: gossipsub::MessageId, message: gossipsub::Message) {
        let statistics = &self.view.statistics;
        count(&statistics.messages_received);
        let rate = self.reputations.of(source).charge_message(Instant::now());
        let within = rate == MessageRate::Within;
        let handle = if within { self.pending.add(id.clone(), source, message.data.len()) } else { None };
        let taken = handle.is_some_and(|handle| {
            let topic = message.topic.into_string();
            self.events.push(Event::Message { handle, topic, source, data: message.data })
        });
        if taken {
            return;
        }
        if let Some(handle) = handle {
            self.pending.take(handle);
        }
        count(if within { &statistics.messages_dropped } else { &statistics.messages_over_budget });
        self.report(&id, &source, Verdict::Ignore);
        if rate == MessageRate::Flood {
            self.score(source, FLOOD_PENALTY, "a flood of messages");
        }
    }

    fn on_verdict(&mut self, handle: u64, verdict: Verdict) {
        // After a validation timeout the message is gone.
        let Some((id, source)) = self.pending.take(handle) else { return };
        let statistics = &self.view.statistics;
        count(match verdict {
            Verdict::Accept => &statistics.messages_accepted,
            Verdict::Ignore => &statistics.messages_ignored,
            Verdict::Reject => &statistics.messages_rejected,
        });
        self.report(&id, &source, verdict);
        if verdict == Verdict::Reject {
            self.ban_if_score_too_low(source, "its messages were rejected");
        }
    }

    pub(crate) fn report(&mut self, id: &gossipsub::MessageId, source: &PeerId, verdict: Verdict) {
        let acceptance = MessageAcceptance::from(verdict);
        self.swarm.behaviour_mut().gossip.report_message_validation_result(id, source, acceptance);
    }

    // ------------------------------------------------------------ requests

    fn request(&mut self, ticket: u64, peer: PeerId, protocol: Protocol, data: Body, time: Duration) {
        let Some(permit) = self.outbound_requests.take(peer) else {
            let message = "too many requests are in flight: wait for some to complete";
            self.events.push(Event::Outcome { ticket, result: Err(Failure::new(FailureKind::Busy, message)) });
            return;
        };
        count(&self.view.statistics.requests_sent);
        let (reply, opened) = oneshot::channel();
        // The configuration check has validated the name.
        if let Ok(name) = StreamProtocol::try_from_owned(protocol.name.clone()) {
            self.swarm.behaviour_mut().streams.open(peer, name, reply);
        }
        let events = self.events.clone();
        let limit = Arc::new(self.time_limit(peer, &protocol, time));
        self.time_limits.insert(ticket, Arc::downgrade(&limit));
        tokio::spawn(async move {
            let gone = || Failure::new(FailureKind::NotConnected, format!("{peer} was disconnected"));
            let work = async {
                let mut stream = limit.watch(opened.await.map_err(|_| gone())??);
                requests::ask(&mut stream, (*data).as_ref(), protocol.response_bytes_max).await
            };
            let result = limit.run(work).await.unwrap_or_else(|| {
                Err(Failure::new(FailureKind::Timeout, format!("no answer within {} seconds", time.as_secs_f64())))
            });
            drop(permit);
            events.push(Event::Outcome { ticket, result });
        });
    }

    fn time_limit(&mut self, peer: PeerId, protocol: &Protocol, time: Duration) -> TimeLimit {
        // Only a disconnection removes an entry.
        let is_bulk = protocol.is_bulk && self.swarm.is_connected(&peer);
        TimeLimit::new(time, is_bulk.then(|| self.open_bytes.entry(peer).or_default().clone()))
    }

    fn on_request(&mut self, opened: Opened) {
        let Opened { peer, protocol, stream } = opened;
        let statistics = &self.view.statistics;
        count(&statistics.requests_received);
        let spec = self.config.protocols.iter().find(|spec| spec.name == protocol.as_ref());
        let (Some(protocol), Some(permit)) = (spec, self.inbound_requests.take(peer)) else {
            // Even a refusal needs a permit. Dropping the stream resets it.
            count(&statistics.requests_refused);
            return;
        };
        if self.reputations.of(peer).charge_request(Instant::now()) {
            let protocol = protocol.clone();
            let limit = self.time_limit(peer, &protocol, Duration::from_secs_f64(protocol.timeout_seconds));
            let caller = Caller { peer, quota: self.inbound_bytes.of(peer), permit, limit };
            let (open, events, view) = (self.open.clone(), self.events.clone(), self.view.clone());
            tokio::spawn(requests::serve(caller, protocol, stream, open, events, view));
        } else {
            count(&statistics.requests_refused);
            tokio::spawn(requests::postpone(stream, requests::TOO_MANY, permit));
            self.penalise_excess(peer);
        }
    }

    // ------------------------------------------------------------ peers

    fn on_swarm_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour_event(event),
            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, num_established, .. } => {
                self.on_connected(peer_id, connection_id, &endpoint, num_established.get() == 1);
            }
            SwarmEvent::ConnectionClosed { peer_id, connection_id, num_established, cause, .. } => {
                self.pings.forget(connection_id);
                self.forget_endpoint(peer_id, connection_id);
                let close_reason = self.closing.remove(&connection_id);
                if num_established == 0 {
                    let cause = cause.map(|cause| cause.to_string()).unwrap_or_default();
                    let reason = close_reason.map_or(cause, |reason| reason.message().to_owned());
                    self.on_disconnected(peer_id, reason, close_reason == Some(CloseReason::GossipStopped));
                }
            }
            SwarmEvent::OutgoingConnectionError { connection_id, error, .. } => {
                if let Some(target) = self.dials.remove(&connection_id) {
                    self.on_dial_failed(target, &error);
                } else {
                    self.on_relay_unreachable(connection_id, &error);
                }
            }
            SwarmEvent::IncomingConnectionError { .. } => count(&self.view.statistics.connections_refused),
            SwarmEvent::ListenerClosed { listener_id, reason, .. } => {
                self.on_listener_closed(listener_id, reason.err())
            }
            // The port is only open for hole punching.
            SwarmEvent::NewListenAddr { .. } if self.config.listen.is_empty() => self.advance_calls(),
            SwarmEvent::NewListenAddr { address, .. } => {
                self.view.lock().listening.push(address.clone());
                self.events.push(Event::Listening(address));
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                self.view.lock().listening.retain(|listening| *listening != address);
            }
            _ => {}
        }
    }

    fn on_behaviour_event(&mut self, event: BehaviourEvent) {
        match event {
            BehaviourEvent::Gossip(gossipsub::Event::Message { propagation_source, message_id, message }) => {
                self.on_message(propagation_source, message_id, message);
            }
            BehaviourEvent::Streams(opened) => self.on_request(opened),
            BehaviourEvent::Ping(libp2p_ping::Event { peer, connection, result }) => match result {
                Ok(time) => {
                    self.pings.answered(connection, Instant::now());
                    if let Some(view) = self.view.lock().peers.get_mut(&peer) {
                        view.round_trip = Some(time);
                    }
                }
                Err(failure) if is_rejection(&failure) => self.pings.forget(connection),
                Err(_) => self.close_connection(connection, CloseReason::PingTimeout),
            },
            BehaviourEvent::GossipWatch(GossipEnded { connection }) => {
                count(&self.view.statistics.gossip_ended);
                self.close_connection(connection, CloseReason::GossipStopped);
            }
            BehaviourEvent::Identify(libp2p_identify::Event::Received { peer_id, info, connection_id }) => {
                self.on_identified(peer_id, connection_id, info);
            }
            BehaviourEvent::RelayServer(event) => self.on_relay_event(event),
            BehaviourEvent::RelayClient(libp2p_relay::client::Event::ReservationReqAccepted {
                relay_peer_id, ..
            }) => self.on_reserved(relay_peer_id),
            BehaviourEvent::Punching(punching::Event::Failed) => count(&self.view.statistics.punches_failed),
            BehaviourEvent::Punching(punching::Event::Refused) => count(&self.view.statistics.dials_refused),
            BehaviourEvent::Mdns(libp2p_mdns::Event::Discovered(found)) => {
                for (peer, address) in found.into_iter().take(ADVERTISED_MAX) {
                    if peer != self.own && addresses::check(&address).is_ok() {
                        self.dialer.learn(peer, &address);
                    }
                }
            }
            _ => {}
        }
    }

    /// Close a connection and keep the reason for the disconnection notice.
    pub(crate) fn close_connection(&mut self, connection: ConnectionId, close_reason: CloseReason) {
        if self.swarm.close_connection(connection) {
            self.closing.insert(connection, close_reason);
        }
    }
}
