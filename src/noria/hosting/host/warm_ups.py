"""Rebuilds an application's image outside any request.

A worker that lacks the image repeats the start-up within the next request, as after the host's restart. A
request has less time than a start-up, and its end also ends the worker. On a slow host, every request would
thus begin the start-up again, and none would finish it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import NoReturn

from noria._core import MachineFailure
from noria.hosting.host.shares import WorkerShares
from noria.hosting.host.store import STORAGE_ERRORS, AppStore
from noria.hosting.machine import Position
from noria.hosting.runner import App, Runner
from noria.hosting.start_ups import START_SECONDS
from noria.primitives.types import Hash32


class WarmUps:
    """Runs one start-up at a time for one application, and only after one of its requests was ended.

    Each counts towards the application's share of the workers, and ends after `START_SECONDS`.
    """

    def __init__(self, app: Hash32, runner: Runner, workers: WorkerShares, store: AppStore) -> None:
        self._app = app
        self._runner = runner
        self._workers = workers
        self._store = store
        self._position = Position()
        self._is_wanted = asyncio.Event()

    def ask(self, position: Position) -> None:
        """Have the image of this position built, unless a warm-up is under way."""
        self._position = position
        self._is_wanted.set()

    async def run(self) -> NoReturn:
        """Work until cancelled."""
        while True:
            await self._is_wanted.wait()
            # After a failure, the next request reports the cause. `TimeoutError` is one of these errors.
            with suppress(MachineFailure, KeyError, *STORAGE_ERRORS):
                async with self._workers.take(self._app, is_read=True), asyncio.timeout(START_SECONDS):
                    position = self._position
                    app = App(position.version, position.start_state, position.start_time)
                    await self._runner.warm_up(app, self._store)
            self._is_wanted.clear()
