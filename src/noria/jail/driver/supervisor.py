"""The life of one driver on its host: it is unpacked, started, started again, stopped and recorded.

A driver does not depend on its order, which only pays for it. So it outlives a lost branch of the chain. Only
the node records the end, and its own shutdown is none.
"""

from __future__ import annotations

import asyncio
import errno
import re
import threading
import time
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Final

import msgspec
import structlog

from noria._core import MachineFailure
from noria.bindings.market.job_search import RuledOut
from noria.jail.driver import terms
from noria.jail.driver.store import DriverFolder, StoredDriver
from noria.jail.driver.support import DriverJail, DriverNetwork, installation, packages_for, python_for
from noria.jail.exchange import LimitReached
from noria.jail.machine import Ended, Machine, Run
from noria.jail.protocol.calls import Call
from noria.jail.usage import TOO_MUCH, disk_bytes
from noria.market.messages import REASON_CHARACTERS_MAX, ScriptPhase, ScriptState
from noria.work.errors import NodeFault
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.files.source import FolderSource
from noria.work.units.receipts import Status

STARTS_MAX: Final = 3
STARTS_SECONDS: Final = 600
"""A script that has crashed `STARTS_MAX` times in this time may be what brings the machine down. A start does
not count if the node's shutdown or a full disk has ended it, or if it has failed before the script began."""
RESTART_SECONDS: Final = 30.0
"""The pause after the system has ended a jail. In a shutdown, the node's own signal arrives meanwhile."""
RESTART_SECONDS_MAX: Final = 600.0
"""The pause doubles up to this while the script cannot begin, because each attempt may install packages."""
ORDER_SECONDS: Final = 150.0
"""After a restart, the order returns once the node knows that the job is still open, which takes at most two
minutes. A driver whose job a lost branch has removed starts after this time."""
KILL_SECONDS: Final = terms.STOP_SECONDS + 5.0
"""The wrapper kills the script earlier. The node does so too, because the script can stop the wrapper."""
POLL_SECONDS: Final = 0.5
INTERRUPTED: Final = f"it was interrupted {STARTS_MAX} times within {STARTS_SECONDS // 60} minutes"
OUT_OF_TIME: Final = "it reached its time limit"
FILES_LOST: Final = "the machine has lost its sent files"
_SHORTAGES: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE, errno.ENOMEM})
_INTO_LOG: Final = ("/bin/sh", "-c", f'exec "$@" >> {terms.JAIL_KEPT}/{terms.LOG} 2>&1', "sh")
"""The log then also has the errors of a wrapper that cannot even start."""
_EXIT_CODE: Final = re.compile(rb"exit code ([0-9]{1,3})")

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class DriverSite:
    """What the drivers of a host share.

    Attributes
    ----------
    on_end
        Is called when a driver has ended.
    """

    machine: Machine
    network: DriverNetwork
    on_end: Callable[[], None]
    clock: Callable[[], float] = time.time


class Driver:
    """One driver. Use it from one event loop, and await `live` once unless it has ended.

    Attributes
    ----------
    is_funded
        Whether the node has seen the outer job, its cap and the purse.
    job_number, ruled_out
        The outer job's last known number, and the memory of the searches for it.
    unserved_since
        The monotonic time since which the chain has not shown its owner as a member.
    orders
        What to call at the end, for each order that waits for it.
    """

    def __init__(self, site: DriverSite, folder: DriverFolder, stored: StoredDriver) -> None:
        self._site = site
        self.folder = folder
        self.stored = stored
        self.has_ended = stored.ended_at is not None
        self._is_end_stored = self.has_ended
        self.is_funded = False
        self.job_number = stored.job
        self.ruled_out = RuledOut()
        self.unserved_since = inf
        self.orders: dict[object, Callable[[], None]] = {}
        self._files: FolderSource | None = None
        self._run: Run | None = None
        self._note = ""
        self._may_clean_up = True
        self._is_counted = False
        """Whether the last of the `start_times` is that of a start which is not known to have crashed."""
        self._has_begun = False
        self._pause_seconds = 0.0
        self._is_closed = threading.Event()

    @property
    def name(self) -> str:
        """The name under which its owner knows it."""
        return self.stored.call.driver

    @property
    def note(self) -> str:
        """What it waits for; empty while it runs."""
        return self._note if self._run is None else self._run.note

    def state(self) -> ScriptState:
        """Describe it to its owner."""
        stored = self.stored
        is_running = self._run is not None and self._run.limit_ends_at is not None
        phase: ScriptPhase = "ended" if self.has_ended else "running" if is_running else "stored"
        reason = stored.reason if self.has_ended else stored.reason or self.note
        exit_code = stored.exit_code if self.has_ended else None
        shown = reason[:REASON_CHARACTERS_MAX]
        return ScriptState(
            self.name, phase, shown, exit_code, stored.starts, self.is_funded, stored.has_dropped_files
        )

    def attach(self, order: object, files: FolderSource | None, on_end: Callable[[], None]) -> None:
        """Take an order, whose files become the project at the first start and after each restart."""
        if self.has_ended:
            on_end()
            return
        self.orders[order] = on_end
        self._files = files or FolderSource(EMPTY_FOLDER, {})

    def end(self, reason: str, *, may_clean_up: bool) -> None:
        """End it for good. If it `may_clean_up`, the script gets Ctrl-C and some time first."""
        if self.stored.ended_at is None:
            self.stored.reason = self.stored.reason or reason
            self._may_clean_up &= may_clean_up

    async def live(self) -> None:
        """Run the driver to its end. A cancellation leaves it to the node's next start."""
        try:
            self._note = "waiting for its order"
            await self._wait(lambda: bool(self.orders), ORDER_SECONDS)
            if not (self.stored.is_unpacked or self.stored.reason):
                await self._unpack()
            while not self.stored.reason and self.stored.exit_code is None:
                await self._start_and_recover()
        except asyncio.CancelledError:
            self._is_closed.set()
            if self._run is not None:
                self._run.stop()
            if self._take_count_back():
                with suppress(OSError):
                    self.folder.save(msgspec.json.encode(self.stored))
            raise
        except OSError as error:
            # The error names a path on this machine, which is not for the script's owner.
            _log.warning("script_storage_failed", name=self.name, reason=str(error))
            self.end(f"the machine's disk has failed ({error.strerror})", may_clean_up=False)
        except Exception as error:
            _log.exception("script_failed", name=self.name)
            self.end(f"the machine cannot run it ({type(error).__name__})", may_clean_up=False)
        await self._finish()

    def _must_end(self) -> bool:
        if self._site.clock() >= self.stored.until - terms.INTERRUPT_SECONDS:
            self.end(OUT_OF_TIME, may_clean_up=True)
        return bool(self.stored.reason)

    async def _wait(self, is_ready: Callable[[], bool], seconds: float) -> None:
        """Wait for a condition, but only for so long, and only while the driver may go on."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not (self._must_end() or is_ready()):
                    await asyncio.sleep(POLL_SECONDS)

    async def _wait_for_room(self, needed_bytes: int) -> None:
        """Wait while the disk is full. A start would fail, and count against the driver."""
        storage = self._site.machine.storage
        self._note = "waiting until the machine's disk has room"
        await self._wait(lambda: storage.free_bytes() >= needed_bytes, terms.LIMIT_SECONDS_MAX)
        self._note = ""

    def _share(self) -> str:
        return f"the {self.stored.size_max >> 20:,} MiB that the machine keeps for it"

    async def _save(self) -> None:
        await asyncio.to_thread(self.folder.save, msgspec.json.encode(self.stored))

    def _check(self) -> None:
        if self._is_closed.is_set() or self.stored.reason:
            raise MachineFailure("it has been stopped")

    async def _unpack(self) -> None:
        if (files := self._files) is None:
            self.end("its order has not arrived", may_clean_up=False)
            return
        if files.folder.size > self.stored.size_max:
            self.end(f"its files exceed {self._share()}: send fewer", may_clean_up=False)
            return
        await self._wait_for_room(files.folder.size)
        try:
            self._check()
            await asyncio.to_thread(self.folder.unpack, files, self.stored.call, self._check)
        except MachineFailure:
            self.end(FILES_LOST, may_clean_up=False)
            return
        self.stored.is_unpacked = True
        self.stored.size = files.folder.size

    async def _reset(self) -> None:
        """Give the project its submitted state again."""
        stored = self.stored
        stored.is_resetting = True
        await self._save()
        if lacking := await asyncio.to_thread(self.folder.set_aside, stored.starts, stored.size_max):
            # Only the order has those files, and after a power cut the network may return much later.
            self._note = "waiting for its order"
            await self._wait(lambda: self._files is not None, terms.LIMIT_SECONDS_MAX)
            with suppress(MachineFailure):
                if self._files is not None:
                    place = partial(self.folder.place, self._files, stored.call, lacking.__contains__)
                    lacking = lacking - (await asyncio.to_thread(place, self._check)).keys()
        stored.is_resetting = bool(lacking)
        if lacking:
            self.end(FILES_LOST, may_clean_up=False)

    def _take_count_back(self) -> bool:
        """Hold the present start no longer against the script. Return False if there is none."""
        if was_counted := self._is_counted:
            self.stored.start_times.pop()
        self._is_counted = False
        return was_counted

    async def _start_and_recover(self) -> None:
        """Start the script. Afterwards it has a reason or an exit code, or may start again."""
        stored = self.stored
        earlier = stored.starts
        try:
            await self._start_once()
            return
        except MachineFailure as error:
            cause = str(error)
            is_machines = isinstance(error, NodeFault)
        except OSError as error:
            if error.errno not in _SHORTAGES:
                raise
            cause = f"the machine is short of resources ({error.strerror})"
            is_machines = True
        if not self._has_begun:
            # Later, the same packages may fail only because the network is not up yet.
            if not (earlier or is_machines or self._is_disk_full()):
                self.end(cause, may_clean_up=False)
                return
            stored.starts = earlier
        # The next start waits for room, so a full disk cannot make this repeat quickly.
        if not self._has_begun or self._is_disk_full():
            self._take_count_back()
        doubled = 0 if self._has_begun else min(2 * self._pause_seconds, RESTART_SECONDS_MAX)
        self._pause_seconds = max(RESTART_SECONDS, doubled)
        self._note = f"waiting to start again, because {cause}"
        await self._wait(lambda: False, self._pause_seconds)
        if self._is_counted and len(stored.start_times) == STARTS_MAX:
            self.end(f"{INTERRUPTED}, last because {cause}", may_clean_up=False)
        self._is_counted = False

    def _is_disk_full(self) -> bool:
        return self._site.machine.storage.free_bytes() < 0

    async def _start_once(self) -> None:
        """Run the script from its top. Raise `MachineFailure` or `OSError` if the machine spoils that."""
        self._has_begun = False
        stored = self.stored
        await self._wait_for_room(0)
        now = int(self._site.clock())
        recent = [each for each in stored.start_times if abs(now - each) < STARTS_SECONDS]
        if len(recent) >= STARTS_MAX:
            self.end(f"{INTERRUPTED}: check whether it overloads the machine", may_clean_up=False)
        if stored.starts and not (self._must_end() or dict(stored.call.env).get(terms.KEEP_VARIABLE)):
            await self._reset()
        if self._must_end():
            return
        stored.starts += 1
        stored.start_times = [*recent, now]
        self._is_counted = True
        # The count is on the disk first, because the script may crash the machine.
        await self._save()
        _log.info("script_started", name=self.name, owner=f"0x{stored.grant.owner.hex()}", job=stored.job)
        installed = installation()
        run = self._run = self._begin()
        try:
            await self._watch(run)
        except BaseException:
            run.stop()
            raise
        finally:
            self._run = None
            self._has_begun = run.limit_ends_at is not None
        try:
            self._record(run.result(), installed)
        except CancelledError:
            self.end("the machine has stopped it", may_clean_up=False)

    def _begin(self) -> Run:
        site = self._site
        stored = self.stored
        sent = stored.call
        view = site.machine.view
        # With -P and -E, neither the project nor a conda environment can replace the wrapper's modules.
        wrapper = terms.JAIL_PYTHON, "-P", "-E", "-m", terms.MODULE, sent.folder, str(stored.starts)
        call = Call(
            cores=1,
            memory_bytes=sent.memory_bytes,
            seconds=sent.seconds,
            nonce=b"",
            command=(*_INTO_LOG, *wrapper, *sent.command[len(terms.COMMAND) :]),
            packages=packages_for(view, sent),
            env=sent.env,
            connect=tuple(sorted({*sent.connect, site.network.entry})),
            conda=sent.conda,
            conda_variables=sent.conda_variables,
            input_bytes=sent.input_bytes,
        )
        jail = DriverJail(self.folder, sent.folder, python_for(view, sent), site.network, self._on_size)
        return site.machine.start(
            self,
            call,
            memoryview(stored.payload),
            None,
            self.folder.path / "spool",
            allowed_bytes=stored.size_max,
            requester=f"0x{stored.grant.owner.hex()}",
            driver=jail,
        )

    def _on_size(self, size: int) -> int:
        """Note the jail's bytes on the disk, and end it if they are too many. See `DriverJail.on_size`."""
        stored = self.stored
        excess = size - stored.size_max
        freed = min(size, self.folder.make_room(excess, stored.starts)) if excess > 0 else 0
        stored.size = size - freed
        stored.has_dropped_files |= freed > 0
        if freed < excess:
            raise LimitReached(Status.OUTPUT_LIMIT, f"it wrote more than {self._share()}")
        return freed

    async def _watch(self, run: Run) -> None:
        """Wait until the jail is dead, and end it if the driver must end."""
        loop = asyncio.get_running_loop()
        kill_at: float | None = None
        while not run.done():
            await asyncio.sleep(POLL_SECONDS)
            if run.limit_ends_at is not None:
                seconds = time.monotonic() - run.limit_ends_at + self.stored.call.seconds
                self.stored.milliseconds = max(1, round(seconds * 1000))
            if not self._must_end():
                continue
            if kill_at is None:
                kill_at = loop.time() + KILL_SECONDS
                # On a full disk, the script still ends, though without Ctrl-C.
                with suppress(OSError):
                    await asyncio.to_thread(self.folder.interrupt)
                with suppress(OSError):
                    await self._save()
            if loop.time() >= kill_at or not self._may_clean_up or run.limit_ends_at is None:
                run.stop()

    def _record(self, ended: Ended, installed: tuple[int, int] | None) -> None:
        stored = self.stored
        stored.milliseconds = max(1, ended.milliseconds)
        if ended.status is Status.OK:
            stored.exit_code = 0
        elif ended.status is Status.FAILED and self._is_disk_full():
            # A disk can fill up between two looks of the watch, and then fails the script's own writes.
            raise NodeFault("the miner's disk is full")
        elif ended.status is Status.FAILED and installation() != installed:
            raise NodeFault("an update has replaced the machine's Noria")
        elif found := _EXIT_CODE.fullmatch(ended.output):
            stored.exit_code = min(int(found[1]), 255)
        elif ended.output.startswith(b"signal "):
            self.end(f"it was ended by {ended.output.decode(errors='replace')}", may_clean_up=False)
        else:
            self.end(ended.output.decode(errors="replace"), may_clean_up=False)

    async def _finish(self) -> None:
        """Record the end. While the disk fails, the owner can still collect the files from this process."""
        stored = self.stored
        stored.ended_at = int(self._site.clock())
        stored.call = msgspec.structs.replace(stored.call, env=())
        stored.payload = b""
        self._files = None
        size = await asyncio.to_thread(disk_bytes, [self.folder.kept])
        stored.size = stored.size_max if size >= TOO_MUCH else size
        await self.store_end()
        self.has_ended = True
        _log.info("script_ended", name=self.name, exit_code=stored.exit_code, reason=stored.reason)
        for on_end in list(self.orders.values()):
            on_end()
        self.orders.clear()
        self._site.on_end()

    async def store_end(self) -> None:
        """Write the end to the disk, unless it is there. Without it, the next start of the node reruns it."""
        if self._is_end_stored:
            return
        try:
            if self.stored.is_unpacked:
                await asyncio.to_thread(self.folder.sync)
            await self._save()
        except OSError as error:
            _log.error("script_end_not_stored", name=self.name, reason=str(error))
        else:
            self._is_end_stored = True
