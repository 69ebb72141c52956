//! Network configuration, including the resource limits for peers. Python passes it as JSON.

use std::collections::HashSet;

use libp2p_core::Multiaddr;
use libp2p_swarm::StreamProtocol;
use serde::Deserialize;

use crate::addresses;

/// An invalid configuration. The message names the value and the reason.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConfig(pub String);

/// A gossip topic.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topic {
    pub name: String,
    /// Maximum message size.
    pub bytes_max: usize,
    /// Weight of the topic's first deliveries and invalid messages in a peer's score.
    pub weight: f64,
}

/// A request-response protocol.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Protocol {
    pub name: String,
    pub request_bytes_max: usize,
    pub response_bytes_max: usize,
    /// Time limit from opening the stream to the last byte of the response. Both ends enforce it.
    pub timeout_seconds: f64,
    /// Whether the bytes of a request and its response extend the time limit.
    #[serde(default)]
    pub is_bulk: bool,
}

/// The sustained rate and burst size of a token bucket.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Budget {
    pub per_second: f64,
    pub burst: f64,
}

/// Resource limits, per peer and in total.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    pub connections: u32,
    pub connections_per_ip: usize,
    /// Concurrent handshakes in each direction.
    pub pending_connections: u32,
    /// Open streams per connection.
    pub streams_per_connection: usize,
    /// Read rate per connection.
    pub connection_bytes: Budget,
    /// Rate of previously unseen messages per peer.
    pub peer_messages: Budget,
    /// Rate of inbound requests per peer.
    pub peer_requests: Budget,
    /// Concurrent inbound requests per peer.
    pub peer_requests_open: usize,
    /// Bytes per peer of open requests and undelivered responses. Raised to twice the largest frame if lower.
    pub peer_request_bytes: usize,
    /// Concurrent outbound requests.
    pub own_requests_open: usize,
    /// Messages that await validation.
    pub pending_messages: usize,
    pub pending_message_bytes: usize,
    /// Capacity of the event queue. Command outcomes do not count.
    pub queued_events: usize,
    /// Time limit for validating a message.
    pub validation_seconds: f64,
    /// Time limit for connecting, including all handshakes.
    pub handshake_seconds: f64,
    /// A peer that does not answer a ping is disconnected after this long.
    pub ping_seconds: f64,
}

/// The limits of a node that relays for others.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RelayLimits {
    pub reservations: usize,
    pub circuits: usize,
    /// A peer with this many circuits can open no more.
    pub circuits_per_peer: usize,
    /// The traffic of one circuit, in both directions together.
    pub circuit_bytes: u64,
    pub circuit_seconds: f64,
    /// Rate of circuit requests. One IP address may use half the rate and a quarter of the burst.
    pub new_circuits: Budget,
}

impl RelayLimits {
    fn check(&self) -> Result<(), InvalidConfig> {
        check_range("the number of reservations", self.reservations as f64, 1.0, 65536.0)?;
        check_range("the number of circuits", self.circuits as f64, 1.0, 65536.0)?;
        check_range("the number of circuits per peer", self.circuits_per_peer as f64, 1.0, 65536.0)?;
        check_range("the bytes of a circuit", self.circuit_bytes as f64, 65536.0, 1e15)?;
        check_range("the duration of a circuit", self.circuit_seconds, 1.0, 1e8)?;
        check_range("the budget of circuits per second", self.new_circuits.per_second, 0.001, 1e6)?;
        check_range("the burst of circuits", self.new_circuits.burst, 1.0, 1e9)
    }
}

/// The configuration of a network.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Name of the network. The node disconnects peers that report another name.
    pub network: String,
    /// Agent string that Identify sends to peers.
    pub agent: String,
    pub listen: Vec<Multiaddr>,
    /// Public addresses of this node, if they differ from the listen addresses.
    pub external: Vec<Multiaddr>,
    /// Peers that the node always redials.
    pub bootstrap: Vec<Multiaddr>,
    pub topics: Vec<Topic>,
    pub protocols: Vec<Protocol>,
    /// Whether to look for peers on the local network.
    pub mdns: bool,
    /// The node dials known peers until it has this many connected.
    pub peers_wanted: usize,
    /// Shortest and longest wait before a peer is dialled again.
    pub redial_seconds: (f64, f64),
    /// Interval of the gossipsub heartbeat.
    pub heartbeat_seconds: f64,
    /// The node bans a peer whose score falls to this value.
    pub ban_score: f64,
    pub ban_seconds: f64,
    pub threads: usize,
    pub limits: Limits,
    /// Without these limits the node cannot relay.
    pub relay: Option<RelayLimits>,
    /// Whether to try to replace circuits with direct connections.
    #[serde(default)]
    pub hole_punching: bool,
}

const NAME_BYTES_MAX: usize = 128;
const TOPICS_MAX: usize = 64;
const PROTOCOLS_MAX: usize = 64;
const PEER_REQUEST_BYTES_MAX: f64 = (256 << 20) as f64;
/// Upper bound on the size limits of topics and protocols.
pub const FRAME_BYTES_MAX: usize = 64 << 20;

impl Config {
    /// Parse and validate a configuration.
    pub fn from_json(document: &[u8]) -> Result<Self, InvalidConfig> {
        let config: Self = serde_json::from_slice(document)
            .map_err(|error| InvalidConfig(format!("the network configuration cannot be read: {error}")))?;
        config.check()?;
        Ok(config)
    }

    fn check(&self) -> Result<(), InvalidConfig> {
        let wrong = |message: String| Err(InvalidConfig(message));
        for (what, value) in [("network name", &self.network), ("agent", &self.agent)] {
            if value.is_empty() || value.len() > NAME_BYTES_MAX || !value.chars().all(|c| c.is_ascii_graphic()) {
                return wrong(format!(
                    "the {what} must be 1 to {NAME_BYTES_MAX} printable ASCII characters, not {value:?}"
                ));
            }
        }
        if self.topics.len() > TOPICS_MAX || self.protocols.len() > PROTOCOLS_MAX {
            return wrong(format!("at most {TOPICS_MAX} topics and {PROTOCOLS_MAX} protocols are allowed"));
        }
        let mut names = HashSet::new();
        for topic in &self.topics {
            check_name("topic", &topic.name, &mut names)?;
            check_size(&topic.name, topic.bytes_max)?;
            check_range(&format!("the weight of {}", topic.name), topic.weight, 0.0, 100.0)?;
        }
        for protocol in &self.protocols {
            check_protocol(&protocol.name, &mut names)?;
            check_size(&protocol.name, protocol.request_bytes_max)?;
            check_size(&protocol.name, protocol.response_bytes_max)?;
            check_range(&format!("the time limit of {}", protocol.name), protocol.timeout_seconds, 0.01, 3600.0)?;
        }
        for address in self.listen.iter().chain(&self.external).chain(&self.bootstrap) {
            addresses::check(address).map_err(InvalidConfig)?;
        }
        check_range("the shorter wait before a redial", self.redial_seconds.0, 0.01, 3600.0)?;
        check_range("the longer wait before a redial", self.redial_seconds.1, self.redial_seconds.0, 86400.0)?;
        check_range("the heartbeat", self.heartbeat_seconds, 0.05, 10.0)?;
        check_range("the ban score", self.ban_score, -1e9, -1.0)?;
        check_range("the length of a ban", self.ban_seconds, 0.1, 1e8)?;
        check_range("the number of threads", self.threads as f64, 1.0, 64.0)?;
        check_range("the validation timeout", self.limits.validation_seconds, 0.01, 60.0)?;
        check_range("the handshake timeout", self.limits.handshake_seconds, 0.1, 60.0)?;
        check_range("the ping timeout", self.limits.ping_seconds, 0.1, 600.0)?;
        let bytes = self.limits.peer_request_bytes as f64;
        check_range("the bytes of a peer's requests", bytes, 1.0, PEER_REQUEST_BYTES_MAX)?;
        check_range("the number of streams", self.limits.streams_per_connection as f64, 8.0, 1024.0)?;
        for (what, budget) in [
            ("bytes", self.limits.connection_bytes),
            ("messages", self.limits.peer_messages),
            ("requests", self.limits.peer_requests),
        ] {
            check_range(&format!("the budget of {what} per second"), budget.per_second, 0.001, 1e12)?;
            check_range(&format!("the burst of {what}"), budget.burst, 1.0, 1e12)?;
        }
        self.relay.as_ref().map_or(Ok(()), RelayLimits::check)
    }
}

fn check_name(what: &str, name: &str, names: &mut HashSet<String>) -> Result<(), InvalidConfig> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(|c| c.is_ascii_graphic()) {
        return Err(InvalidConfig(format!(
            "a {what}'s name must be 1 to {NAME_BYTES_MAX} printable ASCII characters, not {name:?}"
        )));
    }
    if !names.insert(format!("{what} {name}")) {
        return Err(InvalidConfig(format!("there are two {what}s named {name:?}")));
    }
    Ok(())
}

fn check_protocol(name: &str, names: &mut HashSet<String>) -> Result<(), InvalidConfig> {
    check_name("protocol", name, names)?;
    if StreamProtocol::try_from_owned(name.to_owned()).is_err() {
        return Err(InvalidConfig(format!("the protocol name {name:?} must begin with '/'")));
    }
    Ok(())
}

fn check_size(name: &str, bytes: usize) -> Result<(), InvalidConfig> {
    if bytes == 0 || bytes > FRAME_BYTES_MAX {
        return Err(InvalidConfig(format!("the sizes of {name:?} must be 1 to {FRAME_BYTES_MAX} bytes, not {bytes}")));
    }
    Ok(())
}

fn check_range(what: &str, value: f64, least: f64, most: f64) -> Result<(), InvalidConfig> {
    if value.is_finite() && (least..=most).contains(&value) {
        return Ok(());
    }
    Err(InvalidConfig(format!("{what} must be between {least} and {most}, not {value}")))
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn limits() -> Limits {
        let budget = Budget { per_second: 100.0, burst: 100.0 };
        Limits {
            connections: 64,
            connections_per_ip: 16,
            pending_connections: 32,
            streams_per_connection: 64,
            connection_bytes: Budget { per_second: 1e7, burst: 1e7 },
            peer_messages: budget,
            peer_requests: budget,
            peer_requests_open: 8,
            peer_request_bytes: 1 << 20,
            own_requests_open: 64,
            pending_messages: 64,
            pending_message_bytes: 1 << 20,
            queued_events: 64,
            validation_seconds: 3.0,
            handshake_seconds: 10.0,
            ping_seconds: 20.0,
        }
    }

    fn document(change: &[(&str, &str)]) -> Vec<u8> {
        let mut text = r#"{"network": "test", "agent": "noria/0", "listen": ["/ip4/127.0.0.1/tcp/0"], "external": [],
            "bootstrap": [], "topics": [{"name": "blocks", "bytes_max": 10, "weight": 1.0}],
            "protocols": [{"name": "/status", "request_bytes_max": 1, "response_bytes_max": 1, "timeout_seconds": 1.0}],
            "mdns": false, "peers_wanted": 8, "redial_seconds": [0.5, 60.0], "heartbeat_seconds": 0.7,
            "ban_score": -200.0, "ban_seconds": 3600.0, "threads": 1, "limits": {"connections": 64,
            "connections_per_ip": 16, "pending_connections": 32, "streams_per_connection": 64,
            "connection_bytes": {"per_second": 1e6, "burst": 1e6}, "peer_messages": {"per_second": 1e3, "burst": 1e3},
            "peer_requests": {"per_second": 1e2, "burst": 1e2}, "peer_requests_open": 8,
            "peer_request_bytes": 1048576, "own_requests_open": 64,
            "pending_messages": 64, "pending_message_bytes": 1048576,
            "queued_events": 64, "validation_seconds": 3.0, "handshake_seconds": 10.0, "ping_seconds": 20.0}}"#
            .to_owned();
        for (old, new) in change {
            assert!(text.contains(old), "{old}");
            text = text.replace(old, new);
        }
        text.into_bytes()
    }

    #[test]
    fn a_sound_configuration_is_read() {
        let config = Config::from_json(&document(&[])).unwrap();
        assert_eq!((config.topics.len(), config.protocols.len()), (1, 1));
        assert_eq!(config.limits.connections, 64);
    }

    #[test]
    fn each_mistake_has_its_own_message() {
        for (old, new, expected) in [
            ("\"test\"", "\"te st\"", "network name"),
            ("\"mdns\": false", "\"mdns\": 7", "cannot be read"),
            ("\"mdns\": false", "\"mdns\": false, \"quic\": 1", "unknown field `quic`"),
            ("\"blocks\"", "\"\"", "topic's name"),
            ("\"bytes_max\": 10", "\"bytes_max\": 0", "sizes of \"blocks\""),
            ("\"/status\"", "\"status\"", "must begin with '/'"),
            ("/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0", "invalid address /ip4/127.0.0.1/udp/0"),
            ("\"ban_score\": -200.0", "\"ban_score\": 0.0", "ban score"),
            ("\"peer_messages\": {\"per_second\": 1e3", "\"peer_messages\": {\"per_second\": 0", "messages per second"),
            ("[0.5, 60.0]", "[0.5, 0.1]", "longer wait"),
            ("\"peer_request_bytes\": 1048576", "\"peer_request_bytes\": 0", "bytes of a peer's requests"),
            ("\"peer_request_bytes\": 1048576", "\"peer_request_bytes\": 1073741824", "bytes of a peer's requests"),
        ] {
            let error = Config::from_json(&document(&[(old, new)])).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn no_two_topics_share_a_name() {
        let topic = r#"{"name": "blocks", "bytes_max": 10, "weight": 1.0}"#;
        let error = Config::from_json(&document(&[(topic, &format!("{topic}, {topic}"))])).unwrap_err();
        assert!(error.to_string().contains("two topics"), "{error}");
    }

    #[test]
    fn no_two_protocols_share_a_name() {
        let status = r#"{"name": "/status", "request_bytes_max": 1, "response_bytes_max": 1, "timeout_seconds": 1.0}"#;
        let error = Config::from_json(&document(&[(status, &format!("{status}, {status}"))])).unwrap_err();
        assert!(error.to_string().contains("two protocols"), "{error}");
    }
}
