"""Attends to the outgoing connections of a service's jail: renews their fence, and writes the two logs."""

from __future__ import annotations

from typing import Final

import structlog

from noria.hosting.hub.views import App
from noria.hosting.services.host.fence import ConnectionFence
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.host.log import ServiceLog
from noria.hosting.services.host.run import JailRun
from noria.jail.connections.names import NOT_LISTED
from noria.jail.connections.traffic import TrafficReport
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import loop_time
from noria.primitives.concurrency.ticks import next_tick

NOT_DEPLOYED: Final = "is not listed: add it to --connect, and ask the hosts' owners to allow it"
"""The advice for a refused destination.

The relay that opens a jail's connections gives `NOT_LISTED`, which tells the user to change the ``connect=``
argument of a `NativeExecutor`. A service has no executor, and gets its destinations from the command line.
"""
REMARKS_MAX: Final = 64
"""The most remarks in one period. A server can invent any number of names, and remarks have no rate limit."""

_log = structlog.get_logger(__name__)


class ConnectionLog:
    """Reports one jail's outgoing connections in the service's log, and in that of the machine's owner.

    The service's log gets each refusal at once, but only once in a period, because clients try again.
    The machine's owner gets one line when the period ends.
    """

    def __init__(self, app: App, log: ServiceLog) -> None:
        self._app = app
        self._log = log
        self._total = TrafficReport()
        self._remarks: set[str] = set()

    def add(self, report: TrafficReport) -> None:
        """Take what the relay has counted since its last report."""
        self._total = self._total.merged(report)
        for _, remark in (*report.refusals, *report.undelivered):
            if remark not in self._remarks and len(self._remarks) < REMARKS_MAX:
                self._remarks.add(remark)
                self._log.remark(remark.replace(NOT_LISTED, NOT_DEPLOYED))

    def end_period(self) -> None:
        """Log the period's totals for the machine's owner, unless nothing has happened."""
        if self._total:
            requester = checksum_address(self._app.owner)
            _log.info(
                "service_connections", app=self._app.name, requester=requester, **self._total.log_fields()
            )
        self._total = TrafficReport()
        self._remarks.clear()


async def attend_connections(
    run: JailRun, fence: ConnectionFence, log: ConnectionLog, intervals: ServiceIntervals
) -> None:
    """Work until the jail ends.

    The jail's guard cannot do this, because it waits during a copy, which can outlast a promise.
    """
    due = loop_time() + intervals.connection_report
    try:
        while not run.is_closed:
            fence.renew()
            log.add(run.jail.take_report())
            if loop_time() >= due:
                due = loop_time() + intervals.connection_report
                log.end_period()
            await next_tick(intervals.check)
    finally:
        fence.close()
        log.add(run.jail.take_report())
        log.end_period()
