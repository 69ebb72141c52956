//! The transport stack: rate-limited TCP or a circuit, then Noise and Yamux.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use libp2p_core::muxing::StreamMuxerBox;
use libp2p_core::transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent, upgrade::Version};
use libp2p_core::{Multiaddr, Transport};
use libp2p_identity::{Keypair, PeerId};
use libp2p_relay::client;

use crate::batching::BatchingYamux;
use crate::budget::Metered;
use crate::config::Limits;

/// Build an authenticated, multiplexed transport.
pub fn build(
    keypair: &Keypair,
    limits: &Limits,
    circuits: client::Transport,
) -> io::Result<Boxed<(PeerId, StreamMuxerBox)>> {
    let noise = libp2p_noise::Config::new(keypair).map_err(io::Error::other)?;
    let mut yamux = libp2p_yamux::Config::default();
    yamux.set_max_num_streams(limits.streams_per_connection);
    let budget = limits.connection_bytes;
    let tcp = libp2p_tcp::tokio::Transport::new(libp2p_tcp::Config::default().nodelay(true))
        .map(move |stream, _| Metered::new(stream, budget));
    Ok(Circuits(circuits)
        .or_transport(tcp)
        .upgrade(Version::V1Lazy)
        .authenticate(noise)
        .multiplex(BatchingYamux(yamux))
        .timeout(Duration::from_secs_f64(limits.handshake_seconds))
        .boxed())
}

/// The circuit transport without its listen addresses. The relay chooses those, so it could grow the swarm's list with
/// every renewal, and make this node's Identify message too long for its peers.
struct Circuits(client::Transport);

impl Transport for Circuits {
    type Output = client::Connection;
    type Error = client::transport::Error;
    type ListenerUpgrade = <client::Transport as Transport>::ListenerUpgrade;
    type Dial = <client::Transport as Transport>::Dial;

    fn listen_on(&mut self, listener: ListenerId, address: Multiaddr) -> Result<(), TransportError<Self::Error>> {
        self.0.listen_on(listener, address)
    }

    fn remove_listener(&mut self, listener: ListenerId) -> bool {
        self.0.remove_listener(listener)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<Self::Error>> {
        self.0.dial(address, options)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        loop {
            let event = ready!(Pin::new(&mut self.0).poll(cx));
            if !matches!(event, TransportEvent::NewAddress { .. }) {
                return Poll::Ready(event);
            }
        }
    }
}
