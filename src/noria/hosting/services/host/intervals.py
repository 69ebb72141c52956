"""How often a host acts for a service, and how long it waits."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ServiceIntervals:
    """The periods and timeouts with which a host supervises its services, in seconds.

    Attributes
    ----------
    tick, check
        Between the steps of a change, and between looks at a jail's promise, CPU time and limits.
    copy, copy_failure, last_copy
        Between copies; how long they may fail before the server stops; how long a stopping node tries one.
    response
        How long a response waits for a copy. It outlasts the replacement of a dead standby.
    standby_failure
        How long a standby may fail to take a copy, before the leader proposes it all the same.
    grace
        From SIGTERM to SIGKILL.
    restart, restart_max
        The first and the longest pause after a failure.
    step_down
        How long a leader's own machine may fail while another is ready.
    membership
        How long an answer about a member counts, and how often open channels are checked.
    opening
        How long a new channel or command waits for the service.
    poll
        How long a call waits for news.
    connection_report
        Between the lines about a service's outgoing connections in the log of the machine's owner.
    """

    tick: float = 0.1
    check: float = 0.25
    copy: float = 60
    copy_failure: float = 300
    last_copy: float = 15
    response: float = 60
    grace: float = 5
    restart: float = 1
    restart_max: float = 60
    step_down: float = 60
    membership: float = 3
    opening: float = 20
    poll: float = 3
    standby_failure: float = 15
    connection_report: float = 3600

    @property
    def rest(self) -> float:
        """The time between steps while nothing changes. It delays a scheduled command or a restart."""
        return 10 * self.tick

    @property
    def standby_rest(self) -> float:
        """The same for a standby that is ready. It delays only the news that a consent has ended."""
        return 10 * self.rest
