//! Gossipsub configuration, peer scoring and the table of messages that await validation.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use libp2p_gossipsub::{
    self as gossipsub, DataTransform, IdentTopic, MaxCountSubscriptionFilter, Message, MessageAcceptance,
    MessageAuthenticity, MessageId, PeerScoreParams, PeerScoreThresholds, RawMessage, TopicHash, TopicScoreParams,
    ValidationMode, WhitelistSubscriptionFilter, score_parameter_decay,
};
use libp2p_identity::PeerId;
use tokio::time::Instant;

use crate::config::{Config, Limits};

pub type Behaviour = gossipsub::Behaviour<KnownTopics, MaxCountSubscriptionFilter<WhitelistSubscriptionFilter>>;

/// The result of validating a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Forward the message.
    Accept,
    /// Drop the message without a penalty.
    Ignore,
    /// Drop the message and penalise the peers that sent it.
    Reject,
}

impl From<Verdict> for MessageAcceptance {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Accept => Self::Accept,
            Verdict::Ignore => Self::Ignore,
            Verdict::Reject => Self::Reject,
        }
    }
}

/// Rejects messages on topics that this node has not subscribed to. Gossipsub would otherwise cache them.
#[derive(Clone, Default)]
pub struct KnownTopics(Arc<RwLock<HashSet<TopicHash>>>);

impl KnownTopics {
    pub fn set(&self, topic: TopicHash, known: bool) {
        let mut topics = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if known {
            topics.insert(topic);
        } else {
            topics.remove(&topic);
        }
    }
}

impl DataTransform for KnownTopics {
    fn inbound_transform(&self, raw: RawMessage) -> Result<Message, io::Error> {
        if !self.0.read().unwrap_or_else(PoisonError::into_inner).contains(&raw.topic) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "not subscribed to this topic"));
        }
        Ok(Message { source: raw.source, data: raw.data, sequence_number: raw.sequence_number, topic: raw.topic })
    }

    fn outbound_transform(&self, _: &TopicHash, data: Vec<u8>) -> Result<Vec<u8>, io::Error> {
        Ok(data)
    }
}

/// The message ID: BLAKE3 of the topic name's length, the topic name and the data.
pub fn message_id(message: &Message) -> MessageId {
    let topic = message.topic.as_str().as_bytes();
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(topic.len() as u32).to_be_bytes()).update(topic).update(&message.data);
    MessageId::new(hasher.finalize().as_bytes())
}

/// Protocol overhead per message.
const ENVELOPE_BYTES: usize = 256;
/// Size of the control messages (IHAVE, IWANT, IDONTWANT) that every peer accepts in one packet. A peer that receives
/// more closes the stream, and after five closed streams it disables gossip on the connection.
const CONTROL_BYTES_SENT: usize = 32 << 10;
/// Encoded size of a message ID in a list.
const ID_BYTES: usize = 34;
/// Maximum number of IDs per list, leaving space for the topic name.
const IDS_SENT: usize = (CONTROL_BYTES_SENT - ENVELOPE_BYTES) / ID_BYTES;
/// Peers of the first release send gossipsub's default of 5,000 IDs.
const CONTROL_BYTES_ACCEPTED: usize = 5_000 * ID_BYTES + ENVELOPE_BYTES;
/// Capacity of the send queue per peer. It holds all messages that the peer can request within the IWANT timeout, plus
/// a short burst of new ones.
const SEND_QUEUE_MAX: usize = 2_048;
/// If an advertised message does not arrive within this time, the node asks another peer.
const IWANT_TIME: Duration = Duration::from_secs(2);
/// How long a message may wait in a send queue before it is dropped.
const SEND_QUEUE_TIME: Duration = Duration::from_secs(10);
/// Mesh size: target, minimum and maximum. Each extra mesh peer costs another copy of every message, and authors
/// publish to all their peers anyway.
const MESH: (usize, usize, usize) = (4, 3, 6);
/// Messages up to this size trigger no IDONTWANT, which costs a packet per peer just as a duplicate does.
const IDONTWANT_THRESHOLD_BYTES: usize = 16 << 10;
/// How long the duplicate cache keeps a message ID.
const DUPLICATE_CACHE_TIME: Duration = Duration::from_secs(30);

/// Build an anonymous gossipsub. Payloads that need authentication carry their own signatures.
pub fn build(config: &Config, topics: KnownTopics) -> Result<Behaviour, String> {
    let heartbeat = Duration::from_secs_f64(config.heartbeat_seconds);
    // The forwarding cache must keep a message for longer than its validation may take.
    let kept = (config.limits.validation_seconds / config.heartbeat_seconds).ceil() as usize + 3;
    let longest = config.topics.iter().map(|topic| topic.bytes_max).max().unwrap_or_default();
    let mut builder = gossipsub::ConfigBuilder::default();
    builder
        .validation_mode(ValidationMode::Anonymous)
        .validate_messages()
        .message_id_fn(message_id)
        .heartbeat_interval(heartbeat)
        .heartbeat_initial_delay(heartbeat / 2)
        .history_gossip(3)
        // Advertise each message to all peers. A node with only one peer may be in no mesh.
        .gossip_factor(1.0)
        .iwant_followup_time(IWANT_TIME)
        .history_length(kept.max(6))
        .duplicate_cache_time(DUPLICATE_CACHE_TIME)
        // The codec measures its whole read buffer, which may include the start of the next packet.
        .max_transmit_size(longest + ENVELOPE_BYTES + CONTROL_BYTES_ACCEPTED + (64 << 10))
        .max_control_message_size(CONTROL_BYTES_ACCEPTED)
        .max_control_messages_sent(IDS_SENT)
        .max_publish_messages(64)
        .connection_handler_queue_len(SEND_QUEUE_MAX)
        .publish_queue_duration(SEND_QUEUE_TIME)
        .forward_queue_duration(SEND_QUEUE_TIME)
        .idontwant_message_size_threshold(IDONTWANT_THRESHOLD_BYTES)
        .mesh_n(MESH.0)
        .mesh_n_low(MESH.1)
        .mesh_n_high(MESH.2)
        .prune_backoff(Duration::from_secs(30));
    for topic in &config.topics {
        let hash = IdentTopic::new(&topic.name).hash();
        builder.max_transmit_size_for_topic(topic.bytes_max + ENVELOPE_BYTES, hash);
    }
    let settings = builder.build().map_err(|error| error.to_string())?;
    let names: HashSet<TopicHash> = config.topics.iter().map(|topic| IdentTopic::new(&topic.name).hash()).collect();
    let filter = MaxCountSubscriptionFilter {
        max_subscribed_topics: names.len(),
        max_subscriptions_per_request: 2 * names.len().max(8),
        filter: WhitelistSubscriptionFilter(names),
    };
    let mut behaviour = gossipsub::Behaviour::new_with_subscription_filter_and_transform(
        MessageAuthenticity::Anonymous,
        settings,
        filter,
        topics,
    )?;
    behaviour.with_peer_score(scores(config), thresholds(config.ban_score))?;
    Ok(behaviour)
}

/// Peer scoring. It penalises only faulty or hostile behaviour, never the effects of load.
///
/// A peer that delivers advertised messages late or reads slowly is merely busy. `n` recently rejected messages cost `5
/// n²`: one is harmless, and seven within a few minutes reach the default ban score of -200. First deliveries earn a
/// small reward, so a long honest history outweighs one mistake. A low delivery rate costs nothing, because a quiet
/// network would penalise every peer. IP addresses are limited at connection time and not scored.
fn scores(config: &Config) -> PeerScoreParams {
    let topics = config.topics.iter().map(|topic| (IdentTopic::new(&topic.name).hash(), topic_scores(topic.weight)));
    PeerScoreParams {
        topics: topics.collect(),
        topic_score_cap: 40.0,
        app_specific_weight: 1.0,
        ip_colocation_factor_weight: 0.0,
        // No penalty for undelivered IHAVE promises, or for rejoining a mesh early, as after a quick restart.
        behaviour_penalty_weight: 0.0,
        decay_interval: Duration::from_secs(1),
        // Keep a disconnected peer's score for half the ban time, so a banned peer returns with a clean score.
        retain_score: Duration::from_secs_f64(config.ban_seconds * 0.5),
        // No penalty for reading slowly.
        slow_peer_weight: 0.0,
        ..PeerScoreParams::default()
    }
}

pub fn topic_scores(weight: f64) -> TopicScoreParams {
    TopicScoreParams {
        topic_weight: weight,
        time_in_mesh_weight: 0.01,
        time_in_mesh_quantum: Duration::from_secs(10),
        time_in_mesh_cap: 300.0,
        first_message_deliveries_weight: 0.1,
        first_message_deliveries_decay: score_parameter_decay(Duration::from_secs(600)),
        first_message_deliveries_cap: 100.0,
        mesh_message_deliveries_weight: 0.0,
        mesh_failure_penalty_weight: 0.0,
        invalid_message_deliveries_weight: -5.0,
        invalid_message_deliveries_decay: score_parameter_decay(Duration::from_secs(600)),
        ..TopicScoreParams::default()
    }
}

fn thresholds(ban_score: f64) -> PeerScoreThresholds {
    PeerScoreThresholds {
        gossip_threshold: ban_score * 0.2,
        publish_threshold: ban_score * 0.4,
        // Gossipsub does not validate a greylisted peer's messages, so with a higher threshold its score would never
        // fall to the ban score.
        graylist_threshold: ban_score,
        accept_px_threshold: 1e6,
        opportunistic_graft_threshold: 1.0,
    }
}

/// A message that awaits validation.
struct Pending {
    id: MessageId,
    source: PeerId,
    bytes: usize,
    until: Instant,
}

/// A bounded table of the messages that await validation. One peer may fill at most a quarter of its entries.
pub struct PendingMessages {
    limit: usize,
    bytes_limit: usize,
    time: Duration,
    next: u64,
    bytes: usize,
    waiting: BTreeMap<u64, Pending>,
    by_peer: HashMap<PeerId, usize>,
}

impl PendingMessages {
    pub fn new(limits: &Limits) -> Self {
        Self {
            limit: limits.pending_messages,
            bytes_limit: limits.pending_message_bytes,
            time: Duration::from_secs_f64(limits.validation_seconds),
            next: 1,
            bytes: 0,
            waiting: BTreeMap::new(),
            by_peer: HashMap::new(),
        }
    }

    /// Add a message and return its handle, or `None` if a limit is reached.
    pub fn add(&mut self, id: MessageId, source: PeerId, bytes: usize) -> Option<u64> {
        let of_peer = self.by_peer.get(&source).copied().unwrap_or_default();
        if self.waiting.len() >= self.limit
            || self.bytes + bytes > self.bytes_limit
            || of_peer >= self.limit.div_ceil(4)
        {
            return None;
        }
        let handle = self.next;
        self.next += 1;
        self.bytes += bytes;
        self.by_peer.insert(source, of_peer + 1);
        self.waiting.insert(handle, Pending { id, source, bytes, until: Instant::now() + self.time });
        Some(handle)
    }

    /// Remove a message and return its ID and source.
    pub fn take(&mut self, handle: u64) -> Option<(MessageId, PeerId)> {
        let pending = self.waiting.remove(&handle)?;
        self.bytes -= pending.bytes;
        if let Some(count) = self.by_peer.get_mut(&pending.source) {
            *count -= 1;
            if *count == 0 {
                self.by_peer.remove(&pending.source);
            }
        }
        Some((pending.id, pending.source))
    }

    /// The handle of a message whose validation has timed out, if any.
    pub fn expired(&self, now: Instant) -> Option<u64> {
        // All messages have the same timeout, so the oldest expires first.
        self.waiting.first_key_value().filter(|(_, pending)| pending.until <= now).map(|(handle, _)| *handle)
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::limits;

    fn id(number: u8) -> MessageId {
        MessageId::new(&[number])
    }

    #[test]
    fn the_same_bytes_on_another_topic_are_another_message() {
        let message = |topic: &str, data: &[u8]| {
            message_id(&Message {
                source: None,
                data: data.to_vec(),
                sequence_number: None,
                topic: IdentTopic::new(topic).hash(),
            })
        };
        assert_eq!(message("a", b"bc"), message("a", b"bc"));
        assert_ne!(message("a", b"bc"), message("ab", b"c"));
    }

    #[test]
    fn the_longest_id_list_fits_the_control_size_limit() {
        // Protobuf puts a tag and a length before each ID, the topic, the list and the control section.
        let (longest_topic, tag_and_length) = (128, 4);
        let packet = IDS_SENT * (2 + blake3::OUT_LEN) + longest_topic + 3 * tag_and_length;
        assert!(packet <= CONTROL_BYTES_SENT, "{packet}");
    }

    #[test]
    fn one_peer_cannot_fill_the_table() {
        let mut pending = PendingMessages::new(&Limits { pending_messages: 8, ..limits() });
        let (greedy, other) = (PeerId::random(), PeerId::random());
        let handles: Vec<u64> = (0..8).filter_map(|number| pending.add(id(number), greedy, 1)).collect();
        assert_eq!(handles.len(), 2);
        assert!(pending.add(id(9), other, 1).is_some());
        assert_eq!(pending.take(handles[0]), Some((id(0), greedy)));
        assert_eq!(pending.take(handles[0]), None);
        assert!(pending.add(id(10), greedy, 1).is_some());
    }

    #[test]
    fn bytes_are_bounded_too_and_given_back() {
        let mut pending = PendingMessages::new(&Limits { pending_message_bytes: 10, ..limits() });
        let handle = pending.add(id(1), PeerId::random(), 8).unwrap();
        assert_eq!(pending.add(id(2), PeerId::random(), 3), None);
        pending.take(handle);
        assert!(pending.add(id(2), PeerId::random(), 10).is_some());
    }

    #[test]
    fn an_unvalidated_message_expires() {
        let mut pending = PendingMessages::new(&Limits { validation_seconds: 5.0, ..limits() });
        let handle = pending.add(id(1), PeerId::random(), 8).unwrap();
        assert_eq!(pending.expired(Instant::now()), None);
        assert_eq!(pending.expired(Instant::now() + Duration::from_secs(6)), Some(handle));
        pending.take(handle);
        assert_eq!(pending.expired(Instant::now() + Duration::from_secs(6)), None);
    }
}
