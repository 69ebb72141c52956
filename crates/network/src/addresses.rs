//! Peer addresses, such as `/ip4/127.0.0.1/tcp/30400/p2p/12D3Koo…`.

use std::net::{IpAddr, SocketAddr};

use libp2p_core::multiaddr::Protocol;
use libp2p_core::{ConnectedPoint, Multiaddr};
use libp2p_identity::PeerId;

const EXAMPLE: &str = "/ip4/127.0.0.1/tcp/30400";

/// Check that this transport can use an address. The error shows the expected form.
pub fn check(address: &Multiaddr) -> Result<(), String> {
    let mut parts = address.iter();
    let usable = matches!(parts.next(), Some(Protocol::Ip4(_) | Protocol::Ip6(_)))
        && matches!(parts.next(), Some(Protocol::Tcp(_)))
        && matches!(parts.next(), None | Some(Protocol::P2p(_)))
        && parts.next().is_none();
    if usable { Ok(()) } else { Err(format!("invalid address {address}: expected the form {EXAMPLE}")) }
}

/// Parse and check an address.
pub fn parse(text: &str) -> Result<Multiaddr, String> {
    let address = text.parse().map_err(|_| format!("invalid address {text:?}: expected the form {EXAMPLE}"))?;
    check(&address)?;
    Ok(address)
}

/// Parse the address of a relay, which must end in its peer ID.
pub fn parse_relay(text: &str) -> Result<(PeerId, Multiaddr), String> {
    let address = parse(text)?;
    let relay =
        peer(&address).ok_or_else(|| format!("invalid relay address {address}: append /p2p/<the relay's peer ID>"))?;
    Ok((relay, address))
}

/// Whether an address leads through a relay.
pub fn is_relayed(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

/// The relay's part of a circuit address.
pub fn relay(address: &Multiaddr) -> Option<Multiaddr> {
    is_relayed(address).then(|| address.iter().take_while(|part| *part != Protocol::P2pCircuit).collect())
}

/// The remote address of a connection. For a circuit, that is the relay's address followed by `/p2p-circuit`.
pub fn remote(endpoint: &ConnectedPoint) -> Multiaddr {
    match endpoint {
        ConnectedPoint::Listener { local_addr, .. } if is_relayed(local_addr) => bare(local_addr),
        _ => bare(endpoint.get_remote_address()),
    }
}

/// Parse a peer ID.
pub fn parse_peer(text: &str) -> Result<PeerId, String> {
    text.parse().map_err(|_| {
        format!("invalid peer ID {:?}: expected the form 12D3KooW…", text.chars().take(80).collect::<String>())
    })
}

/// The peer ID at the end of an address, if any.
pub fn peer(address: &Multiaddr) -> Option<PeerId> {
    match address.iter().last() {
        Some(Protocol::P2p(peer)) => Some(peer),
        _ => None,
    }
}

/// The address without its peer ID.
pub fn bare(address: &Multiaddr) -> Multiaddr {
    address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect()
}

/// The address with the given peer ID.
pub fn with_peer(address: &Multiaddr, peer: PeerId) -> Multiaddr {
    bare(address).with(Protocol::P2p(peer))
}

/// The IP address of a multiaddress.
pub fn ip(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => Some(ip.into()),
        Some(Protocol::Ip6(ip)) => Some(ip.to_ipv4_mapped().map_or(IpAddr::V6(ip), IpAddr::V4)),
        _ => None,
    }
}

/// The IP address and port of a multiaddress.
pub fn socket(address: &Multiaddr) -> Option<SocketAddr> {
    let port = address.iter().find_map(|part| match part {
        Protocol::Tcp(port) => Some(port),
        _ => None,
    })?;
    Some(SocketAddr::new(ip(address)?, port))
}

/// Whether to dial the address that a peer advertises, given the address that it connected from. It needs a unicast IP
/// address and a port. Only a peer that connected over loopback may advertise a loopback address. A relayed peer
/// may advertise none, because its own address is unknown.
pub fn is_plausible(advertised: &Multiaddr, seen: &Multiaddr) -> bool {
    let real_port = socket(advertised).is_some_and(|socket| socket.port() != 0);
    let direct = !is_relayed(seen);
    match (ip(advertised), ip(seen)) {
        (Some(advertised), Some(seen)) => {
            real_port
                && direct
                && !advertised.is_unspecified()
                && !advertised.is_multicast()
                && (!advertised.is_loopback() || seen.is_loopback())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tcp_addresses_are_valid() {
        for good in ["/ip4/127.0.0.1/tcp/0", "/ip6/::1/tcp/30400"] {
            assert_eq!(parse(good).unwrap().to_string(), good);
        }
        for bad in
            ["", "127.0.0.1:1", "/ip4/127.0.0.1", "/ip4/127.0.0.1/udp/1", "/dns4/a.example/tcp/1", "/ip4/1/tcp/1"]
        {
            assert!(parse(bad).unwrap_err().contains("invalid address"), "{bad}");
        }
    }

    #[test]
    fn a_remote_peer_cannot_advertise_a_loopback_address() {
        let address = |text: &str| parse(text).unwrap();
        assert!(is_plausible(&address("/ip4/10.0.0.2/tcp/9"), &address("/ip4/10.0.0.2/tcp/4000")));
        assert!(is_plausible(&address("/ip4/127.0.0.1/tcp/9"), &address("/ip4/127.0.0.1/tcp/4000")));
        assert!(!is_plausible(&address("/ip4/127.0.0.1/tcp/9"), &address("/ip4/10.0.0.2/tcp/4000")));
        assert!(!is_plausible(&address("/ip4/0.0.0.0/tcp/9"), &address("/ip4/10.0.0.2/tcp/4000")));
        assert!(!is_plausible(&address("/ip4/10.0.0.2/tcp/0"), &address("/ip4/10.0.0.2/tcp/4000")));
    }
}
