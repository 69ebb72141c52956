"""Orders a driver's call from its host, as the only call of a detached job."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from noria.client.job.settings import JobThreadSettings
from noria.client.resume.run import ResumeSession
from noria.jail.driver.terms import COMMAND, driver_name
from noria.jail.protocol.calls import CommandPackages
from noria.native.detached.hiring import DetachedOpener
from noria.native.detached.thread import DetachedThread
from noria.native.executor import NativeExecutor
from noria.native.files.mirror import mirrored_folder
from noria.native.functions import PYTHON
from noria.operate.submitted.project import Project
from noria.primitives.keys import PrivateKey


class DriverThread(DetachedThread):
    """A detached job with a given session key, which neither awaits finality nor tells the user to leave.

    The host keeps a driver even if the job's branch is lost. The user must still wait for the purse.
    """

    def __init__(
        self, settings: JobThreadSettings, folder: Path, seconds: float, session: PrivateKey
    ) -> None:
        self._session = session
        super().__init__(settings, folder, seconds, locks_budget=False)

    def _adjusted(self, opener: DetachedOpener) -> DetachedOpener:
        context = replace(opener.context, is_script=True)
        return replace(opener, context=context, session_key=self._session)

    def _announce(self) -> None:
        self._detached.refresh()

    def _say_goodbye(self) -> None:
        """Say nothing, because the script's owner collects no call."""


class DriverExecutor(NativeExecutor):
    """A detached executor for one driver, whose job has the key `session`."""

    def __init__(self, session: PrivateKey, **options: Any) -> None:
        self._session = session
        super().__init__(**options)

    def _detached_thread(
        self, settings: JobThreadSettings, run: ResumeSession | None, seconds: float, connect: tuple[str, ...]
    ) -> DetachedThread:
        assert run is not None
        return DriverThread(settings, run.folder.path, seconds, self._session)

    def wait_to_leave(self, timeout_seconds: float) -> None:
        """Act like `leave`, but without the shutdown, so that another thread can wait."""
        assert self._detached is not None
        self._detached.wait_to_leave(timeout_seconds)

    def order(self, project: Project) -> None:
        """Queue the driver's call. `wait_to_leave` waits until the host has it."""
        native = self._backend.native
        header = msgspec.structs.replace(
            native.limits,
            driver=driver_name(self._session.address),
            folder=mirrored_folder(project.base),
            conda=project.conda,
        )
        # This also names the version of Python, so it is sent even without packages.
        native.limits = header.with_packages(CommandPackages(PYTHON, True, project.packages))
        self.use_folder(project.source)
        self._use_details(project.details)
        self.submit_command([*COMMAND, *project.command], label="the submitted script")
