"""Watches for files that a running service keeps outside ``/data``, and names them in its log."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NoReturn

from noria.hosting.services.home import about_fleeting
from noria.hosting.services.host.log import ServiceLog
from noria.hosting.services.host.run import JailRun

LOGGED_MAX: Final = 32
"""Temporary files have ever new names, which must not fill the log."""
LOOK_SECONDS: Final = 2.0
"""A slow disk can hold the jail's thread for long. The owner's commands would take that host for silent."""


class FleetingFiles:
    """Remembers the last listing of a jail's scratch folders, for `ServiceStatus.fleeting`."""

    def __init__(self, name: str, present_run: Callable[[], JailRun | None], log: ServiceLog) -> None:
        self._name = name
        self._present_run = present_run
        self._log = log
        self._run_id = b""
        self._paths: tuple[str, ...] = ()
        self._logged: set[str] = set()
        self._turn = asyncio.Lock()

    @property
    def paths(self) -> tuple[str, ...]:
        """The last listing, if it is of the present jail."""
        run = self._present_run()
        return self._paths if run and run.id == self._run_id else ()

    async def look_regularly(self, seconds: float) -> NoReturn:
        """Work until cancelled."""
        while True:
            await asyncio.sleep(seconds)
            await self._look()

    async def look_briefly(self) -> None:
        """List the folders again, or keep the last listing if that takes long."""
        with suppress(TimeoutError):
            async with asyncio.timeout(LOOK_SECONDS):
                await self._look()

    async def _look(self) -> None:
        # The listings share a thread with the checks of the jail's limits, so they must not queue there.
        async with self._turn:
            run = self._present_run()
            if run is None or run.is_closed:
                return
            self._paths = await run.jail.fleeting_files()
            if run.id != self._run_id:
                self._run_id = run.id
                self._logged.clear()
            if len(self._logged) < LOGGED_MAX and not self._logged.issuperset(self._paths):
                self._logged.update(self._paths)
                self._log.remark(about_fleeting(self._name, self._paths))
