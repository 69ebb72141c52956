//! Limits the dials whose target a stranger chooses, so that nobody can aim this node at a victim or at its own network.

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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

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
