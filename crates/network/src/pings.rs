//! Detects unresponsive connections.

use std::collections::HashMap;
use std::time::Duration;

use libp2p_swarm::ConnectionId;
use tokio::time::Instant;

/// Number of pings per timeout period.
const PINGS: u32 = 4;

/// The libp2p ping configuration. libp2p does not report the first failure, so `Pings` tracks the replies instead and
/// libp2p's own timeout is too long to matter.
pub fn config(limit: Duration) -> libp2p_ping::Config {
    libp2p_ping::Config::new().with_interval(limit / PINGS).with_timeout(limit)
}

/// The time of each connection's last reply.
pub struct Pings {
    limit: Duration,
    answered: HashMap<ConnectionId, Instant>,
}

impl Pings {
    pub fn new(limit: Duration) -> Self {
        Self { limit, answered: HashMap::new() }
    }

    /// Record a new connection or a reply.
    pub fn answered(&mut self, connection: ConnectionId, now: Instant) {
        self.answered.insert(connection, now);
    }

    /// Stop tracking a connection that has closed or does not support ping.
    pub fn forget(&mut self, connection: ConnectionId) {
        self.answered.remove(&connection);
    }

    /// Remove and return the connections that have timed out.
    pub fn overdue(&mut self, now: Instant) -> Vec<ConnectionId> {
        let limit = self.limit;
        self.answered
            .extract_if(|_, at| now.saturating_duration_since(*at) >= limit)
            .map(|(silent, _)| silent)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_connection_is_overdue_after_the_limit_and_once() {
        let (limit, start) = (Duration::from_secs(20), Instant::now());
        let mut pings = Pings::new(limit);
        let [silent, lively, gone] = [1, 2, 3].map(ConnectionId::new_unchecked);
        for connection in [silent, lively, gone] {
            pings.answered(connection, start);
        }
        pings.answered(lively, start + limit / 2);
        pings.forget(gone);
        assert_eq!(pings.overdue(start + limit - Duration::from_millis(1)), []);
        assert_eq!(pings.overdue(start + limit), [silent]);
        assert_eq!(pings.overdue(start + limit), []);
        assert_eq!(pings.overdue(start + limit * 2), [lively]);
    }
}
