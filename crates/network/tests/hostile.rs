//! Peers complete the handshake and then violate every protocol. The node must stay up, respect its memory limits and
//! keep serving other peers.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures::{AsyncReadExt, AsyncWriteExt, future};
use libp2p_core::muxing::{StreamMuxerBox, StreamMuxerExt, SubstreamBox};
use libp2p_core::transport::{DialOpts, PortUse, upgrade::Version};
use libp2p_core::{Endpoint, Multiaddr, Transport};
use libp2p_identity::Keypair;
use noria_network::{Config, Event, EventQueue, Network};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The tests measure the memory of the whole process, so they run one at a time.
static ALONE: Mutex<()> = Mutex::new(());

fn alone() -> MutexGuard<'static, ()> {
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

const WAIT: Duration = Duration::from_secs(20);
const ECHO: &str = "/test/echo/1";
const MEBIBYTE: usize = 1 << 20;

fn start(seed: u8) -> Network {
    let document = r#"{"network": "test", "agent": "noria/0", "listen": ["/ip4/127.0.0.1/tcp/0"], "external": [],
        "bootstrap": [], "topics": [{"name": "blocks", "bytes_max": 1048576, "weight": 1.0}],
        "protocols": [{"name": "/test/echo/1", "request_bytes_max": 65536, "response_bytes_max": 1048576,
        "timeout_seconds": 20.0}], "mdns": false, "peers_wanted": 8, "redial_seconds": [0.5, 60.0],
        "heartbeat_seconds": 0.2, "ban_score": -200.0, "ban_seconds": 3600.0, "threads": 1, "limits": {"connections": 64,
        "connections_per_ip": 32, "pending_connections": 32, "streams_per_connection": 64,
        "connection_bytes": {"per_second": 1e9, "burst": 1e9}, "peer_messages": {"per_second": 1e6, "burst": 1e6},
        "peer_requests": {"per_second": 1e2, "burst": 1e2}, "peer_requests_open": 8, "peer_request_bytes": 3145828, "own_requests_open": 64,
        "pending_messages": 64, "pending_message_bytes": 4194304,
        "queued_events": 64, "validation_seconds": 3.0, "handshake_seconds": 60.0, "ping_seconds": 20.0}}"#;
    let config = Config::from_json(document.as_bytes()).unwrap();
    // `start` blocks, which is not allowed inside a task.
    let network = std::thread::spawn(move || Network::start(&[seed; 32], config).unwrap()).join().unwrap();
    network.subscribe("blocks", true).unwrap();
    network.serve(&[ECHO.to_owned()]).unwrap();
    network
}

/// A raw connection that can send arbitrary bytes.
struct Attacker {
    streams: mpsc::Receiver<SubstreamBox>,
    driver: JoinHandle<()>,
}

impl Attacker {
    async fn connect(victim: &Network) -> io::Result<Self> {
        let keypair = Keypair::generate_ed25519();
        let mut transport = libp2p_tcp::tokio::Transport::new(libp2p_tcp::Config::default().nodelay(true))
            .upgrade(Version::V1Lazy)
            .authenticate(libp2p_noise::Config::new(&keypair).unwrap())
            .multiplex(libp2p_yamux::Config::default())
            .boxed();
        let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
        let address: Multiaddr = victim.listening()[0].clone();
        let (_, muxer) = transport.dial(address, options).map_err(io::Error::other)?.await?;
        let (sender, streams) = mpsc::channel(1);
        Ok(Self { streams, driver: tokio::spawn(drive(muxer, sender)) })
    }

    /// Open a stream and negotiate the protocol, if one is given.
    async fn stream(&mut self, protocol: Option<&'static str>) -> io::Result<Box<dyn AsyncStream>> {
        let gone = || io::Error::from(io::ErrorKind::ConnectionReset);
        let stream = timeout(WAIT, self.streams.recv()).await.map_err(io::Error::other)?.ok_or_else(gone)?;
        let Some(protocol) = protocol else { return Ok(Box::new(stream)) };
        let agreed = multistream_select::dialer_select_proto(stream, [protocol], multistream_select::Version::V1);
        let (_, stream) = timeout(WAIT, agreed).await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        Ok(Box::new(stream))
    }
}

impl Drop for Attacker {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

trait AsyncStream: futures::AsyncRead + futures::AsyncWrite + Unpin + Send {}
impl<T: futures::AsyncRead + futures::AsyncWrite + Unpin + Send> AsyncStream for T {}

/// Open streams on demand, and hold the victim's streams open without replying. The victim would disable gossip if the
/// negotiation failed.
async fn drive(mut muxer: StreamMuxerBox, sender: mpsc::Sender<SubstreamBox>) {
    let (mut opened, mut held) = (None, Vec::new());
    future::poll_fn(|cx| {
        loop {
            if muxer.poll_unpin(cx).is_ready() {
                return Poll::Ready(());
            }
            while let Poll::Ready(inbound) = muxer.poll_inbound_unpin(cx) {
                match inbound {
                    Ok(stream) => held.push(stream),
                    Err(_) => return Poll::Ready(()),
                }
            }
            if opened.is_none() {
                match muxer.poll_outbound_unpin(cx) {
                    Poll::Ready(Ok(stream)) => opened = Some(stream),
                    Poll::Ready(Err(_)) => return Poll::Ready(()),
                    Poll::Pending => return Poll::Pending,
                }
            }
            match sender.try_reserve() {
                Ok(permit) => permit.send(opened.take().unwrap()),
                Err(mpsc::error::TrySendError::Closed(())) => return Poll::Ready(()),
                Err(mpsc::error::TrySendError::Full(())) => {
                    // Poll again on connection activity or after 2 ms.
                    let waker = cx.waker().clone();
                    tokio::spawn(async move {
                        tokio::time::sleep(Duration::from_millis(2)).await;
                        waker.wake();
                    });
                    return Poll::Pending;
                }
            }
        }
    })
    .await;
}

/// A deterministic pseudo-random generator.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..count).map(|_| self.next() as u8).collect()
    }
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

fn field(number: u64, contents: &[u8]) -> Vec<u8> {
    [varint(number << 3 | 2), varint(contents.len() as u64), contents.to_vec()].concat()
}

/// A gossip packet with one message.
fn packet(topic: &str, data: &[u8]) -> Vec<u8> {
    let message = field(2, &[field(2, data), field(4, topic.as_bytes())].concat());
    [varint(message.len() as u64), message].concat()
}

fn memory() -> usize {
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else {
        let pid = std::process::id().to_string();
        let listed = std::process::Command::new("ps").args(["-o", "rss=", "-p", &pid]).output().unwrap();
        return String::from_utf8(listed.stdout).unwrap().trim().parse::<usize>().unwrap() * 1024;
    };
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() * 1024
}

/// Wait for the first event for which `find` returns a value.
async fn event<T>(events: &EventQueue, mut find: impl FnMut(Event) -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = events.drain(1).into_iter().find_map(&mut find) {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(WAIT, found).await.expect("an event")
}

fn outcome(ticket: u64) -> impl FnMut(Event) -> Option<Vec<u8>> {
    move |event| match event {
        Event::Outcome { ticket: found, result } if found == ticket => Some(result.unwrap()),
        _ => None,
    }
}

/// Check that an honest peer can connect and get a response.
async fn still_serves(victim: &Network, seed: u8) {
    let honest = start(seed);
    let ticket = honest.dial(victim.listening()[0].clone()).unwrap();
    event(honest.events(), outcome(ticket)).await;
    let ticket = honest.request(victim.peer(), ECHO, b"hello".to_vec(), None).unwrap();
    let (handle, data) = event(victim.events(), |event| match event {
        Event::Request { handle, peer, data, .. } if peer == honest.peer() => Some((handle, data)),
        _ => None,
    })
    .await;
    assert!(victim.respond(handle, Ok(data)));
    assert_eq!(event(honest.events(), outcome(ticket)).await, b"hello");
    std::thread::spawn(move || honest.close()).join().unwrap();
}

fn asked(event: Event) -> Option<u64> {
    match event {
        Event::Request { handle, .. } => Some(handle),
        _ => None,
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Send garbage on one protocol. The victim may close the stream or the connection at any time.
async fn abuse(attacker: &mut Attacker, protocol: Option<&'static str>, random: &mut Random) -> io::Result<()> {
    let mut stream = attacker.stream(protocol).await?;
    let size = (random.next() % 5000) as usize;
    let garbage = random.bytes(size);
    let sent = match random.next() % 6 {
        0 => garbage,
        1 => [varint(random.next() >> (random.next() % 64)), garbage].concat(),
        2 => [varint(garbage.len() as u64), garbage].concat(),
        3 => [vec![0xff; 1 + size % 12], garbage].concat(),
        4 => [varint(garbage.len() as u64 + 2), field(2, &garbage)].concat(),
        _ => [vec![0xff, 0xff, 0xff, 0xff], garbage].concat(),
    };
    stream.write_all(&sent).await?;
    stream.flush().await?;
    match random.next() % 3 {
        0 => stream.close().await,
        1 => {
            timeout(Duration::from_millis(20), stream.read(&mut [0; 64])).await.map_or(Ok(()), |read| read.map(|_| ()))
        }
        _ => Ok(()),
    }
}

#[test]
fn garbage_in_every_protocol_does_not_affect_other_peers() {
    let _alone = alone();
    let victim = start(1);
    runtime().block_on(async {
        let mut random = Random(7);
        let protocols = [
            None,
            Some("/meshsub/1.1.0"),
            Some("/meshsub/1.2.0"),
            Some("/ipfs/id/1.0.0"),
            Some("/ipfs/id/push/1.0.0"),
            Some("/ipfs/ping/1.0.0"),
            Some(ECHO),
        ];
        let before = memory();
        let mut reached = 0;
        for round in 0..60 {
            let Ok(mut attacker) = Attacker::connect(&victim).await else { continue };
            for _ in 0..8 {
                let protocol = protocols[(random.next() % protocols.len() as u64) as usize];
                reached += usize::from(abuse(&mut attacker, protocol, &mut random).await.is_ok());
            }
            if round % 20 == 19 {
                still_serves(&victim, 2).await;
            }
        }
        assert!(reached > 200, "the attacks did not get through: {reached}");
        let grown = memory().saturating_sub(before);
        assert!(grown < 64 * MEBIBYTE, "{grown} bytes");
    });
    victim.close();
}

#[test]
fn unread_responses_are_limited_to_the_peers_quota() {
    let _alone = alone();
    let victim = start(6);
    runtime().block_on(async {
        let mut attacker = Attacker::connect(&victim).await.unwrap();
        let mut streams = Vec::new();
        for _ in 0..8 {
            let mut stream = attacker.stream(Some(ECHO)).await.unwrap();
            stream.write_all(&[0, 0, 0, 1, 9]).await.unwrap();
            stream.flush().await.unwrap();
            streams.push(stream);
        }
        // The attacker reads no response to its end, so all stay buffered. The quota holds three.
        let mut handles = Vec::new();
        while handles.len() < 8 {
            handles.push(event(victim.events(), asked).await);
        }
        assert!(handles.into_iter().all(|handle| victim.respond(handle, Ok(vec![7; MEBIBYTE]))));
        let mut answered = Vec::new();
        for mut stream in streams {
            let mut kind = [0];
            timeout(WAIT, stream.read_exact(&mut kind)).await.unwrap().unwrap();
            if kind == [0] {
                answered.push(stream);
                continue;
            }
            let mut refusal = Vec::new();
            timeout(WAIT, stream.read_to_end(&mut refusal)).await.unwrap().unwrap();
            assert_eq!(kind, [2]);
            assert!(refusal[4..].starts_with(b"more bytes than your budget allows"), "{refusal:?}");
        }
        assert_eq!(answered.len(), 3);
        still_serves(&victim, 7).await;
        // Reading a response frees its quota.
        let mut data = Vec::new();
        timeout(WAIT, answered[0].read_to_end(&mut data)).await.unwrap().unwrap();
        assert_eq!(data.len(), 4 + MEBIBYTE);
        let mut stream = attacker.stream(Some(ECHO)).await.unwrap();
        stream.write_all(&[0, 0, 0, 1, 9]).await.unwrap();
        stream.flush().await.unwrap();
        let handle = event(victim.events(), asked).await;
        assert!(victim.respond(handle, Ok(vec![7; MEBIBYTE])));
        let mut kind = [1];
        timeout(WAIT, stream.read_exact(&mut kind)).await.unwrap().unwrap();
        assert_eq!(kind, [0]);
    });
    victim.close();
}

/// Send packets until `bytes` bytes are sent or the victim stops reading.
async fn flood(attacker: &mut Attacker, bytes: usize, mut next: impl FnMut(usize) -> Vec<u8>) -> usize {
    let mut stream = attacker.stream(Some("/meshsub/1.1.0")).await.unwrap();
    let (mut sent, mut number) = (0, 0);
    while sent < bytes {
        let packet = next(number);
        number += 1;
        match timeout(WAIT, stream.write_all(&packet)).await {
            Ok(Ok(())) => sent += packet.len(),
            _ => break,
        }
    }
    let _ = timeout(WAIT, stream.flush()).await;
    sent
}

#[test]
fn unvalidated_messages_take_no_more_memory_than_declared() {
    let _alone = alone();
    let victim = start(3);
    runtime().block_on(async {
        let before = memory();
        let mut attacker = Attacker::connect(&victim).await.unwrap();
        let mut data = Random(9).bytes(500_000);
        // The test does not drain events, so only the queue and the validation table can hold messages.
        let sent = flood(&mut attacker, 300 * MEBIBYTE, |number| {
            data[..8].copy_from_slice(&(number as u64).to_be_bytes());
            packet("blocks", &data)
        })
        .await;
        assert!(sent >= 300 * MEBIBYTE, "{sent}");
        let grown = memory().saturating_sub(before);
        assert!(grown < 48 * MEBIBYTE, "{grown} bytes");
        victim.events().drain(1000);
        still_serves(&victim, 4).await;
    });
    let dropped = victim.statistics().into_iter().find(|(name, _)| *name == "messages_dropped").unwrap().1;
    assert!(dropped > 400, "{dropped}");
    victim.close();
}

#[test]
fn messages_on_unknown_topics_take_no_memory() {
    let _alone = alone();
    let victim = start(5);
    runtime().block_on(async {
        let before = memory();
        let mut attacker = Attacker::connect(&victim).await.unwrap();
        let data = Random(9).bytes(500_000);
        let sent =
            flood(&mut attacker, 200 * MEBIBYTE, |number| packet(&format!("topic {number}"), &data[number..])).await;
        assert!(sent >= 200 * MEBIBYTE, "{sent}");
        let grown = memory().saturating_sub(before);
        assert!(grown < 48 * MEBIBYTE, "{grown} bytes");
        still_serves(&victim, 6).await;
    });
    victim.close();
}

#[test]
fn silent_connections_do_not_shut_others_out() {
    let _alone = alone();
    let victim = start(7);
    let address = victim.listening()[0].to_string();
    let port: u16 = address.rsplit('/').next().unwrap().parse().unwrap();
    // These connections never start the handshake and last until its timeout.
    let silent: Vec<_> = (0..24).map(|_| std::net::TcpStream::connect(("127.0.0.1", port)).unwrap()).collect();
    runtime().block_on(async { still_serves(&victim, 8).await });
    drop(silent);
    victim.close();
}

mod dial_guard {
    use std::time::Duration;

    use libp2p_core::Multiaddr;
    use noria_network::DialGuard;
    use tokio::time::Instant;

    fn at(ip: &str) -> Multiaddr {
        format!("/ip{}/{ip}/tcp/1", if ip.contains(':') { 6 } else { 4 }).parse().unwrap()
    }

    #[test]
    fn no_target_is_more_local_than_the_relay() {
        for (targets, expected) in [
            ("192.0.2.7 2001:db8::7", [true, true, true]),
            ("10.0.0.1 172.31.0.1 192.168.1.1 100.64.0.1 fd12::1 ::ffff:10.0.0.1", [false, true, true]),
            ("127.0.0.2 ::1 ::ffff:127.0.0.1", [false, false, true]),
            ("0.0.0.0 169.254.1.1 224.0.0.1 255.255.255.255 :: fe80::1 64:ff9b::a00:1 2002:a00:1::", [false; 3]),
        ] {
            for target in targets.split(' ') {
                let allows = |relay| DialGuard::default().allows(&[at(target)], &at(relay), true, Instant::now());
                assert_eq!(["192.0.2.1", "10.0.0.9", "127.0.0.1"].map(allows), expected, "{target}");
            }
        }
    }

    #[test]
    fn one_bad_target_or_too_many_refuse_the_dial() {
        let public = at("192.0.2.1");
        // The TCP transport would dial the last IP address.
        let nested = "/ip4/192.0.2.1/tcp/1/ip4/10.0.0.1/tcp/1".parse().unwrap();
        for targets in [vec![], vec![public.clone(); 3], vec![public.clone(), at("10.0.0.1")], vec![nested]] {
            assert!(!DialGuard::default().allows(&targets, &public, false, Instant::now()), "{targets:?}");
        }
    }

    #[test]
    fn strangers_get_ten_dials_a_minute() {
        let (mut guard, start, targets) = (DialGuard::default(), Instant::now(), [at("192.0.2.1")]);
        let mut allowed =
            |unsolicited, now| (0..30).filter(|_| guard.allows(&targets, &targets[0], unsolicited, now)).count();
        assert_eq!(allowed(true, start), 10);
        assert_eq!(allowed(false, start), 30);
        assert_eq!(allowed(true, start + Duration::from_secs(31)), 5);
    }
}
