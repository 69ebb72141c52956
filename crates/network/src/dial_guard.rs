//! Limits the dials whose target a stranger chooses, so that nobody can aim this node at a victim or its own network.

use std::net::IpAddr;

use libp2p_core::Multiaddr;
use tokio::time::Instant;

use crate::addresses;
use crate::budget::Bucket;
use crate::config::Budget;

const ADDRESSES_MAX: usize = 2;
const UNSOLICITED: Budget = Budget { per_second: 10.0 / 60.0, burst: 10.0 };

/// How widely an address is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Loopback,
    Private,
    Public,
}

/// The scope of an address, or `None` if it is link-local, multicast, reserved or a tunnel to an IPv4 address.
fn scope(address: &Multiaddr) -> Option<Scope> {
    match addresses::ip(address)? {
        ip if ip.is_loopback() => Some(Scope::Loopback),
        IpAddr::V4(ip) => match ip.octets() {
            [0 | 224.., ..] | [169, 254, ..] | [192, 0, 0, _] => None,
            [10, ..] | [100, 64..=127, ..] | [172, 16..=31, ..] | [192, 168, ..] | [198, 18 | 19, ..] => {
                Some(Scope::Private)
            }
            _ => Some(Scope::Public),
        },
        IpAddr::V6(ip) => match ip.segments() {
            [0x2002, ..] | [0x2001, 0, ..] => None,
            [0x2000..=0x3fff, ..] => Some(Scope::Public),
            _ => ip.is_unique_local().then_some(Scope::Private),
        },
    }
}

/// Decides which hole-punching dials a node makes.
pub struct DialGuard(Bucket);

impl Default for DialGuard {
    fn default() -> Self {
        Self(Bucket::new(UNSOLICITED))
    }
}

impl DialGuard {
    /// Whether to dial the targets that a peer has named through a relay. None may be more local than the relay.
    /// Only unsolicited dials have a rate limit, because a requester calls all the miners of a job at once.
    pub fn allows(&mut self, targets: &[Multiaddr], relay: &Multiaddr, unsolicited: bool, now: Instant) -> bool {
        let least = scope(relay).unwrap_or(Scope::Public);
        (1..=ADDRESSES_MAX).contains(&targets.len())
            && targets.iter().all(|target| addresses::check(target).is_ok() && scope(target) >= Some(least))
            && (!unsolicited || self.0.take(now))
    }
}
