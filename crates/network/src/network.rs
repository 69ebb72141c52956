//! The handle of a running network.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use libp2p_core::Multiaddr;
use libp2p_identity::PeerId;
use libp2p_swarm::{StreamProtocol, Swarm, SwarmEvent};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::addresses;
use crate::behaviour::Behaviour;
use crate::config::{Config, InvalidConfig, Protocol};
use crate::dialer::{Backoff, Dialer};
use crate::events::{EventQueue, Failure, FailureKind};
use crate::gossip::{KnownTopics, PendingMessages, Verdict};
use crate::identity::keypair;
use crate::negotiation;
use crate::permits::Permits;
use crate::pings::Pings;
use crate::relay_client::{RelayClient, root_cause};
use crate::relay_server::Allowed;
use crate::reputation::Reputations;
use crate::requests::{Answer, OpenRequests};
use crate::service::{Command, Service};
use crate::streams::Served;
use crate::transport;
use crate::view::{Ban, PeerView, View};

/// Why a network could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    #[error("an identity seed must have 32 bytes, not {0}")]
    Seed(usize),
    #[error("cannot listen on {0}: {1}; choose another address or port")]
    Listen(Multiaddr, String),
    #[error("the network cannot be started: {0}")]
    System(#[from] io::Error),
}

/// Capacity of the command queue.
const COMMANDS_MAX: usize = 4096;
/// Time limit for opening the listeners.
const LISTEN_TIME: Duration = Duration::from_secs(5);
/// Time limit for each step of the shutdown.
const CLOSE_TIME: Duration = Duration::from_secs(3);
/// Maximum number of streams per connection in protocol negotiation.
const NEGOTIATING_MAX: usize = 32;
/// Idle connections stay open. The connection limits bound their number.
const IDLE: Duration = Duration::from_secs(365 * 24 * 3600);

struct Running {
    runtime: Runtime,
    shutdown: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

/// A running network. Only `start` and `close` block.
pub struct Network {
    peer: PeerId,
    topics: HashMap<String, usize>,
    protocols: HashMap<String, Protocol>,
    commands: mpsc::Sender<Command>,
    events: Arc<EventQueue>,
    view: Arc<View>,
    open: Arc<OpenRequests>,
    served: Served,
    tickets: AtomicU64,
    running: Mutex<Option<Running>>,
}

impl Network {
    /// Start a network with a 32-byte identity seed. The listeners are open when this returns.
    pub fn start(seed: &[u8], config: Config) -> Result<Self, StartError> {
        let keypair = keypair(seed)?;
        let own = keypair.public().to_peer_id();
        let runtime = Builder::new_multi_thread()
            .worker_threads(config.threads)
            .max_blocking_threads(2)
            .thread_name("noria-network")
            .enable_all()
            .build()?;
        let (topics, protocols) = (
            config.topics.iter().map(|topic| (topic.name.clone(), topic.bytes_max)).collect(),
            config.protocols.iter().map(|protocol| (protocol.name.clone(), protocol.clone())).collect(),
        );
        let events = Arc::new(EventQueue::new(config.limits.queued_events)?);
        let (view, open) = (Arc::<View>::default(), Arc::<OpenRequests>::default());
        let own_requests = Arc::new(Semaphore::new(config.limits.own_requests_open));
        let (known, served) = (KnownTopics::default(), Served::default());
        let allowed = Allowed::default();
        let mut swarm = {
            let _context = runtime.enter();
            let settings = libp2p_swarm::Config::with_tokio_executor()
                .with_idle_connection_timeout(IDLE)
                .with_substream_upgrade_protocol_override(negotiation::VERSION)
                .with_max_negotiating_inbound_streams(NEGOTIATING_MAX);
            let (circuits, relay_client) = libp2p_relay::client::new(own);
            let behaviour =
                Behaviour::new(&config, &keypair, known.clone(), served.clone(), allowed.clone(), relay_client)?;
            Swarm::new(transport::build(&keypair, &config.limits, circuits)?, behaviour, own, settings)
        };
        view.lock().listening = runtime.block_on(listen(&mut swarm, &config.listen))?;
        for address in &config.external {
            swarm.add_external_address(address.clone());
        }
        let backoff = Backoff {
            shortest: Duration::from_secs_f64(config.redial_seconds.0),
            longest: Duration::from_secs_f64(config.redial_seconds.1),
        };
        let longest = config.protocols.iter().map(|one| one.request_bytes_max.max(one.response_bytes_max)).max();
        let quota = config.limits.peer_request_bytes.max(2 * longest.unwrap_or(0));
        let service = Service {
            own,
            swarm,
            topics: known,
            events: events.clone(),
            view: view.clone(),
            open: open.clone(),
            pending: PendingMessages::new(&config.limits),
            outbound_requests: Permits::new(config.limits.streams_per_connection / 2, own_requests),
            inbound_requests: Permits::new(
                config.limits.peer_requests_open,
                Arc::new(Semaphore::new(config.limits.peer_requests_open * config.limits.connections as usize)),
            ),
            inbound_bytes: Permits::new(quota, Arc::new(Semaphore::new(quota * config.limits.connections as usize))),
            open_bytes: HashMap::new(),
            time_limits: HashMap::new(),
            reputations: Reputations::new(config.limits.clone()),
            dialer: Dialer::new(own, &config.bootstrap, backoff),
            dials: HashMap::new(),
            endpoints: HashMap::new(),
            pings: Pings::new(Duration::from_secs_f64(config.limits.ping_seconds)),
            closing: HashMap::new(),
            relays: RelayClient::default(),
            allowed,
            holders: HashSet::new(),
            config,
        };
        let (commands, received) = mpsc::channel(COMMANDS_MAX);
        let (shutdown, shutdown_signal) = oneshot::channel();
        let task = runtime.spawn(service.run(received, shutdown_signal));
        Ok(Self {
            peer: own,
            topics,
            protocols,
            commands,
            events,
            view,
            open,
            served,
            tickets: AtomicU64::new(1),
            running: Mutex::new(Some(Running { runtime, shutdown, task })),
        })
    }

    /// This node's peer ID.
    pub fn peer(&self) -> PeerId {
        self.peer
    }

    /// The event queue.
    pub fn events(&self) -> &EventQueue {
        &self.events
    }

    /// Publish a message. The outcome is one byte: 1 if the message had at least one recipient.
    pub fn publish(&self, topic: &str, data: Vec<u8>) -> Result<u64, Failure> {
        let most = self.topic(topic)?;
        if data.len() > most {
            let message = format!("a message on {topic} may have at most {most} bytes, not {}", data.len());
            return Err(Failure::new(FailureKind::Malformed, message));
        }
        self.ticketed(|ticket| Command::Publish { ticket, topic: topic.to_owned(), data })
    }

    /// Subscribe to a topic, or unsubscribe from it.
    pub fn subscribe(&self, topic: &str, wanted: bool) -> Result<(), Failure> {
        self.topic(topic)?;
        self.send(Command::Subscribe { topic: topic.to_owned(), wanted })
    }

    /// Report a validation result. A late verdict has no effect, because the swarm has already ignored the message.
    pub fn verdict(&self, handle: u64, verdict: Verdict) -> Result<(), Failure> {
        self.send(Command::Verdict { handle, verdict })
    }

    /// Send a request to a connected peer. The outcome is the response.
    pub fn request(
        &self,
        peer: PeerId,
        protocol: &str,
        data: impl AsRef<[u8]> + Send + Sync + 'static,
        time: Option<Duration>,
    ) -> Result<u64, Failure> {
        let protocol = self.protocol(protocol)?.clone();
        let length = data.as_ref().len();
        if length > protocol.request_bytes_max {
            let most = protocol.request_bytes_max;
            let message = format!("a request on {} may have at most {most} bytes, not {length}", protocol.name);
            return Err(Failure::new(FailureKind::Malformed, message));
        }
        let longest = Duration::from_secs_f64(protocol.timeout_seconds);
        let time = time.unwrap_or(longest).min(longest);
        self.ticketed(|ticket| Command::Request { ticket, peer, protocol, data: Box::new(data), time })
    }

    /// Say that nobody waits for a request's outcome, so that further bytes buy it no more time.
    pub fn abandon(&self, ticket: u64) -> Result<(), Failure> {
        self.send(Command::Abandon { ticket })
    }

    /// Replace the set of protocols for which this node accepts requests.
    pub fn serve(&self, protocols: &[String]) -> Result<(), Failure> {
        let mut names = Vec::new();
        for name in protocols {
            names.push(self.protocol(name)?.name.clone());
        }
        self.served.set(names.into_iter().filter_map(|name| StreamProtocol::try_from_owned(name).ok()).collect());
        Ok(())
    }

    /// Respond to an inbound request. Returns false if the request is no longer open.
    pub fn respond(&self, handle: u64, answer: Answer) -> bool {
        self.open.answer(handle, answer)
    }

    /// Connect to an address. The outcome is the remote peer ID.
    pub fn dial(&self, address: Multiaddr) -> Result<u64, Failure> {
        self.ticketed(|ticket| Command::Dial { ticket, address })
    }

    /// Connect to a peer through the relay at `address`. The outcome is the remote peer ID.
    pub fn dial_through(&self, relay: PeerId, address: Multiaddr, peer: PeerId) -> Result<u64, Failure> {
        self.ticketed(|ticket| Command::CallRelay { ticket, relay, address, target: Some(peer) })
    }

    /// Make a reservation at the relay at `address`. It lasts as long as the connection to the relay.
    pub fn reserve(&self, relay: PeerId, address: Multiaddr) -> Result<u64, Failure> {
        self.ticketed(|ticket| Command::CallRelay { ticket, relay, address, target: None })
    }

    /// The addresses of the relays at which this node holds a reservation.
    pub fn reservations(&self) -> Vec<Multiaddr> {
        self.view.lock().reservations.values().cloned().collect()
    }

    /// Relay for exactly these peers. Without an address at which others reach this node, stop relaying.
    pub fn relay_for(&self, peers: HashSet<PeerId>, addresses: Vec<Multiaddr>) -> Result<(), Failure> {
        self.send(Command::RelayFor { peers, addresses })
    }

    /// Close all connections to a peer. The peer may reconnect.
    pub fn disconnect(&self, peer: PeerId) -> Result<(), Failure> {
        self.send(Command::Disconnect(peer))
    }

    /// Add `delta` to a peer's application score. If that causes a ban, the ban records `reason`.
    pub fn score(&self, peer: PeerId, delta: f64, reason: String) -> Result<(), Failure> {
        if !delta.is_finite() {
            return Err(Failure::new(FailureKind::Malformed, format!("a score change must be finite, not {delta}")));
        }
        self.send(Command::Score { peer, delta, reason })
    }

    /// Disconnect a peer and deny its connections for the given time.
    pub fn ban(&self, peer: PeerId, time: Duration, reason: String) -> Result<(), Failure> {
        self.send(Command::Ban { peer, time, reason })
    }

    /// Lift a ban.
    pub fn unban(&self, peer: PeerId) -> Result<(), Failure> {
        self.send(Command::Unban(peer))
    }

    /// The connected peers.
    pub fn peers(&self) -> Vec<PeerView> {
        self.view.lock().peers.values().cloned().collect()
    }

    /// Whether `peer` is among the connected peers.
    pub fn is_connected(&self, peer: &PeerId) -> bool {
        self.view.lock().peers.contains_key(peer)
    }

    /// The active bans.
    pub fn bans(&self) -> Vec<Ban> {
        self.view.lock().bans.values().cloned().collect()
    }

    /// The listen addresses.
    pub fn listening(&self) -> Vec<Multiaddr> {
        self.view.lock().listening.clone()
    }

    /// Counters since the start.
    pub fn statistics(&self) -> Vec<(&'static str, u64)> {
        self.view.statistics.all()
    }

    /// Disconnect all peers and stop all threads. Further calls do nothing.
    pub fn close(&self) {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Running { runtime, shutdown, task }) = running {
            let _ = shutdown.send(());
            let _ = runtime.block_on(async { timeout(CLOSE_TIME, task).await });
            runtime.shutdown_timeout(CLOSE_TIME);
        }
        self.events.close();
    }

    fn topic(&self, name: &str) -> Result<usize, Failure> {
        self.topics.get(name).copied().ok_or_else(|| {
            Failure::new(FailureKind::Unsupported, format!("there is no topic {name:?} in the configuration"))
        })
    }

    fn protocol(&self, name: &str) -> Result<&Protocol, Failure> {
        self.protocols.get(name).ok_or_else(|| {
            Failure::new(FailureKind::Unsupported, format!("there is no protocol {name:?} in the configuration"))
        })
    }

    fn ticketed(&self, command: impl FnOnce(u64) -> Command) -> Result<u64, Failure> {
        let ticket = self.tickets.fetch_add(1, Ordering::Relaxed);
        self.send(command(ticket))?;
        Ok(ticket)
    }

    fn send(&self, command: Command) -> Result<(), Failure> {
        self.commands.try_send(command).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                Failure::new(FailureKind::Busy, "the command queue is full: retry later")
            }
            mpsc::error::TrySendError::Closed(_) => Failure::new(FailureKind::Closed, "the network is closed"),
        })
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Running { runtime, shutdown, .. }) = running {
            let _ = shutdown.send(());
            runtime.shutdown_background();
        }
    }
}

/// Open the listeners and return their addresses, with the ports that the system chose.
async fn listen(swarm: &mut Swarm<Behaviour>, wanted: &[Multiaddr]) -> Result<Vec<Multiaddr>, StartError> {
    let mut waiting = HashMap::new();
    for address in wanted {
        ensure_free(address)?;
        let listener = swarm
            .listen_on(address.clone())
            .map_err(|error| StartError::Listen(address.clone(), root_cause(&error)))?;
        waiting.insert(listener, address.clone());
    }
    let mut listening = Vec::new();
    let opened = async {
        while !waiting.is_empty() {
            match swarm.select_next_some().await {
                SwarmEvent::NewListenAddr { listener_id, address } => {
                    waiting.remove(&listener_id);
                    listening.push(address);
                }
                SwarmEvent::ListenerClosed { listener_id, reason: Err(error), .. } => {
                    if let Some(address) = waiting.remove(&listener_id) {
                        return Err(StartError::Listen(address, error.to_string()));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    };
    match timeout(LISTEN_TIME, opened).await {
        Ok(result) => result?,
        Err(_) => {
            let address = wanted.first().cloned().unwrap_or_else(Multiaddr::empty);
            return Err(StartError::Listen(address, "timed out waiting for a listen address".to_owned()));
        }
    }
    Ok(listening)
}

/// Check that the port is free by binding it exclusively. The swarm would silently share it with another listener.
fn ensure_free(address: &Multiaddr) -> Result<(), StartError> {
    match addresses::socket(address) {
        Some(socket) if socket.port() != 0 => std::net::TcpListener::bind(socket)
            .map(drop)
            .map_err(|error| StartError::Listen(address.clone(), error.to_string())),
        _ => Ok(()),
    }
}
