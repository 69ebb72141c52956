//! The combined libp2p behaviour of a node.

use std::io;
use std::time::Duration;

use libp2p_allow_block_list::BlockedPeers;
use libp2p_identity::Keypair;
use libp2p_swarm::NetworkBehaviour;
use libp2p_swarm::behaviour::toggle::Toggle;

use crate::config::Config;
use crate::direct_only::DirectOnly;
use crate::gossip::{self, KnownTopics};
use crate::relay_server::{self, Allowed};
use crate::streams::Served;
use crate::{connection_limits, gossip_watch, pings, punching, streams};

#[derive(NetworkBehaviour)]
#[behaviour(prelude = "libp2p_swarm::derive_prelude")]
pub struct Behaviour {
    // Behaviours that deny connections must come first.
    pub bans: libp2p_allow_block_list::Behaviour<BlockedPeers>,
    pub limits: connection_limits::Behaviour,
    pub ping: libp2p_ping::Behaviour,
    pub identify: libp2p_identify::Behaviour,
    pub mdns: Toggle<libp2p_mdns::tokio::Behaviour>,
    pub gossip: DirectOnly<gossip::Behaviour>,
    pub gossip_watch: gossip_watch::Behaviour,
    pub relay_server: Toggle<libp2p_relay::Behaviour>,
    pub relay_client: libp2p_relay::client::Behaviour,
    pub punching: punching::Behaviour,
    pub streams: streams::Behaviour,
}

impl Behaviour {
    pub fn new(
        config: &Config,
        keypair: &Keypair,
        topics: KnownTopics,
        served: Served,
        allowed: Allowed,
        relay_client: libp2p_relay::client::Behaviour,
    ) -> io::Result<Self> {
        let own = keypair.public().to_peer_id();
        let identify = libp2p_identify::Config::new(config.network.clone(), keypair.public())
            .with_agent_version(config.agent.clone())
            .with_push_listen_addr_updates(true)
            // Peers must not pass on a port that is only open for hole punching.
            .with_hide_listen_addrs(config.listen.is_empty())
            .with_cache_size(0);
        let mdns = if config.mdns {
            Some(libp2p_mdns::tokio::Behaviour::new(libp2p_mdns::Config::default(), own)?)
        } else {
            None
        };
        Ok(Self {
            bans: libp2p_allow_block_list::Behaviour::default(),
            limits: connection_limits::Behaviour::new(
                config.limits.connections,
                config.limits.pending_connections,
                config.limits.connections_per_ip,
            ),
            ping: libp2p_ping::Behaviour::new(pings::config(Duration::from_secs_f64(config.limits.ping_seconds))),
            identify: libp2p_identify::Behaviour::new(identify),
            mdns: mdns.into(),
            gossip: DirectOnly::new(gossip::build(config, topics).map_err(io::Error::other)?),
            gossip_watch: gossip_watch::Behaviour::default(),
            relay_server: config.relay.as_ref().map(|limits| relay_server::build(own, limits, allowed)).into(),
            relay_client,
            punching: punching::Behaviour::new(own, config.hole_punching),
            streams: streams::Behaviour::new(served),
        })
    }
}
