//! Noria's peer-to-peer layer: validated gossip, requests and peer management.
//!
//! A [`Network`] runs a libp2p swarm on its own threads. Its methods do not block. It reports events through one
//! bounded [`EventQueue`], which wakes the reader through a file descriptor. The crate does not interpret messages: the
//! [`Config`] declares all topics, protocols, sizes and timeouts.
//!
//! A peer cannot make this crate hold more memory than the configuration allows. Reads are rate-limited per connection,
//! messages await validation in a bounded table, open requests are limited, and peers that keep misbehaving are banned.

pub mod addresses;
mod batching;
mod behaviour;
mod budget;
mod config;
mod connection_limits;
mod dial_guard;
mod dialer;
mod direct_only;
mod events;
mod gossip;
mod gossip_watch;
mod identity;
mod negotiation;
mod network;
mod peers;
mod permits;
mod pings;
mod punching;
mod relay_client;
mod relay_server;
mod reputation;
mod requests;
mod routes;
mod service;
mod streams;
mod time_limit;
mod transport;
mod view;

pub use config::{Budget, Config, InvalidConfig, Limits, Protocol, RelayLimits, Topic};
pub use dial_guard::DialGuard;
pub use events::{Event, EventQueue, Failure, FailureKind, Notice, NoticeKind};
pub use gossip::Verdict;
pub use identity::{peer_id, peer_sign, peer_verify};
pub use libp2p_identity::PeerId;
pub use network::{Network, StartError};
pub use view::{Ban, PeerView, Statistics};
