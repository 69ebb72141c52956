"""The drivers of one host: which it takes, when it ends them, and how long it keeps their folders."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path
from typing import Final

import msgspec
import structlog

from noria.bindings.access import ChainAccessError, HistoryAccess
from noria.bindings.lost_branches import REPLAY_SECONDS
from noria.bindings.market.job_search import search_job
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_assignment
from noria.jail.conda.locks import conda_need
from noria.jail.driver import terms
from noria.jail.driver.requests import ScriptRequests
from noria.jail.driver.store import StoredDriver, folder_of, stored_drivers
from noria.jail.driver.supervisor import Driver, DriverSite
from noria.jail.driver.support import DriverNetwork, own_entries
from noria.jail.machine import Machine
from noria.jail.protocol.calls import Call
from noria.market.messages import AskScript, Grant, ScriptAnswer, Scripts
from noria.market.miner.assignment import Assignment
from noria.market.miner.native import OrphanCall
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import Error
from noria.primitives.types import Address, Hash32

SHARE: Final = 2
"""All drivers together get one part in this many of the memory and of the storage, so that calls have room.
"""
SHARE_BYTES_MIN: Final = 1 << 20
"""With less room, a driver could not even keep its wallet and its journal."""
SCRIPTS_MAX: Final = 256
"""Most folders of one owner."""
LOOK_SECONDS: Final = 1.0
"""How often the chain is read for each living driver. Its owner waits for `is_funded` before leaving."""
LOST_SECONDS: Final = 3600.0
"""How long a driver goes on while the chain has neither its job nor its owner's admission."""
PAYLOAD_BYTES_MAX: Final = 64 << 10
"""Beside its standard input, a command's payload has only a few hints."""
CLOCK_SECONDS: Final = 3600
"""How far the owner's clock may be ahead."""
NO_CONSENT: Final = "runs no submitted scripts: its owner can allow that with --native-scripts"
NO_CONDA: Final = (
    "does not install the script's conda packages: its owner can allow their channels with --native-conda, "
    "unless it has another processor"
)

_log = structlog.get_logger(__name__)


class DriverRefused(Error):
    """A host does not take a driver. The message continues "this miner", and names the remedy."""


@dataclass(frozen=True, slots=True)
class HostTerms:
    """Who a host is, and whom it serves.

    Attributes
    ----------
    folder
        Holds the drivers' folders.
    places
        How many drivers may live at once. With 0, the host only keeps the folders of earlier ones.
    serves
        Returns whether an account may run code here, or raises `ChainAccessError`.
    """

    folder: Path
    places: int
    account: Address
    genesis_root: Hash32
    serves: Callable[[Address], Awaitable[bool]]


class Drivers:
    """A host's drivers. Use it from one event loop, and close it before the machine.

    Attributes
    ----------
    on_change
        Is called when `memory_bytes` changes.
    """

    def __init__(
        self,
        host: HostTerms,
        machine: Machine,
        network: DriverNetwork,
        access: HistoryAccess,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._host = host
        self._machine = machine
        self._access = access
        self._clock = clock
        self.on_change: Callable[[], None] = lambda: None
        self._site = DriverSite(machine, network, lambda: self.on_change(), clock)
        self._drivers: dict[tuple[bytes, str], Driver] = {}
        self._requests = ScriptRequests(self._drivers, machine.settings.storage_bytes)
        self._uptime = Uptime(host.folder / "uptime.json")
        self._tasks = BackgroundTasks("drivers")
        machine.storage.lasting_bytes = self._lasting_bytes

    async def open(self) -> None:
        """Load the stored drivers, and start those that have not ended. May raise `OSError`."""
        for stored in await asyncio.to_thread(self._load):
            self._add(stored)
        for driver in self._living()[self._host.places :]:
            driver.end("the machine's owner no longer allows it", may_clean_up=False)
        self._tasks.spawn(self._keep_up())

    def _load(self) -> list[StoredDriver]:
        self._host.folder.mkdir(0o700, parents=True, exist_ok=True)
        if self._host.places:
            own_entries()
        return list(stored_drivers(self._host.folder))

    async def close(self) -> None:
        """Stop the jails. The drivers start again with the node."""
        await self._requests.close()
        await self._tasks.stop()

    def _add(self, stored: StoredDriver) -> Driver:
        key = stored.grant.owner, stored.call.driver
        driver = self._drivers[key] = Driver(self._site, folder_of(self._host.folder, *key), stored)
        if not driver.has_ended:
            self._tasks.spawn(driver.live())
        return driver

    def _living(self) -> list[Driver]:
        return [each for each in self._drivers.values() if not each.has_ended]

    # ------------------------------------------------------------ shares

    @property
    def memory_bytes(self) -> int:
        """The memory that the living drivers take from calls."""
        return sum(each.stored.call.memory_bytes for each in self._living())

    @property
    def _free_memory_bytes(self) -> int:
        return max(0, self._machine.settings.memory_bytes // SHARE - self.memory_bytes)

    @property
    def _free_places(self) -> int:
        return max(0, self._host.places - len(self._living()))

    @property
    def _next_share_bytes(self) -> int:
        """The room for a further driver's files. Each keeps its share, so none can end another by writing."""
        drivers = self._drivers.values()
        taken = sum(each.stored.size if each.has_ended else each.stored.size_max for each in drivers)
        left = self._machine.settings.storage_bytes // SHARE - taken
        return max(0, left) // max(1, self._free_places)

    @property
    def size_bytes(self) -> int:
        """The size of all drivers' files. Any thread may read it."""
        return sum(each.stored.size for each in self._drivers.copy().values())

    def _lasting_bytes(self) -> int:
        # A script can exceed its share before it is stopped. That must not keep all calls away for weeks.
        return min(self.size_bytes, self._machine.settings.storage_bytes // SHARE)

    def offer(self) -> Scripts | None:
        """Return what the host offers; None without its owner's consent."""
        if not self._host.places:
            return None
        share_bytes = self._next_share_bytes
        free = self._free_places if share_bytes >= SHARE_BYTES_MIN else 0
        percent, hours = self._uptime.measure()
        return Scripts(free, percent, hours, self._free_memory_bytes, share_bytes)

    # ------------------------------------------------------------ orders

    def accept(
        self, assignment: Assignment, number: int, unit: bytes, call: Call, pieces: Sequence[bytes]
    ) -> Driver:
        """Return the driver that an order names, or raise `DriverRefused`. A new one takes its place now."""
        record = assignment.record
        if (driver := self._drivers.get((assignment.job.requester, call.driver))) is not None:
            known = driver.stored
            if (known.job, known.k, known.number, known.unit) != (record.job, record.k, number, unit):
                raise DriverRefused("has another script with this name: submit it anew")
            return driver
        self._check_room(assignment.job.requester, call)
        self._check_call(call, sum(map(len, pieces)) - call.input_bytes)
        grant = self._grant_of(assignment, call)
        stored = StoredDriver(
            grant=grant,
            call=call,
            payload=b"".join(pieces),
            job=record.job,
            k=record.k,
            number=number,
            unit=unit,
            until=min(grant.until, int(self._clock()) + call.seconds),
            size_max=self._next_share_bytes,
        )
        driver = self._add(stored)
        self.on_change()
        return driver

    def _check_room(self, owner: bytes, call: Call) -> None:
        places = self._host.places
        if not places:
            raise DriverRefused(NO_CONSENT)
        if not self._free_places:
            raise DriverRefused(f"runs as many scripts as it allows ({places}): wait, or choose another")
        if call.memory_bytes > self._free_memory_bytes:
            left = self._free_memory_bytes >> 20
            raise DriverRefused(f"has only {left:,} MiB of memory left for scripts: lower --memory")
        if sum(each == owner for each, _ in self._drivers) >= SCRIPTS_MAX:
            raise DriverRefused(f"keeps the folders of {SCRIPTS_MAX} of your scripts: collect them")
        if self._next_share_bytes < SHARE_BYTES_MIN:
            raise DriverRefused("has no storage left for scripts: collect those that have ended")

    def _check_call(self, call: Call, payload_bytes: int) -> None:
        is_wrapped = call.command[1 : len(terms.COMMAND)] == terms.COMMAND[1:]
        if not (is_wrapped and call.command[len(terms.COMMAND) :] and payload_bytes <= PAYLOAD_BYTES_MAX):
            raise DriverRefused("runs only the scripts of `noria job submit` in this way")
        if call.cores != 1 or call.gpus or call.checkpoint or call.signal or call.keep_on_failure:
            raise DriverRefused("gives a script one core, and no GPU, checkpoint, signal or keep_on_failure")
        if not self._machine.view.is_free(call.folder, ()):
            raise DriverRefused(f"needs the path {call.folder[:200]!r} for its jail: move the project")
        if missing := self._machine.allowed.missing(call.connect):
            raise DriverRefused(f"does not allow {missing[0]}: its owner can add that to --native-connect")
        if call.conda and not self._machine.has_command(conda_need(call.conda)):
            raise DriverRefused(NO_CONDA)

    def _grant_of(self, assignment: Assignment, call: Call) -> Grant:
        """Return a call's grant, if it ties the name to this job and this host."""
        job = assignment.job
        try:
            grant = terms.decode_grant(dict(call.env).get(terms.GRANT_VARIABLE, ""))
        except ValueError as error:
            raise DriverRefused("needs a grant with each script: use `noria job submit`") from error
        stated = grant.owner, grant.host, grant.session, call.driver
        expected = job.requester, self._host.account, job.session_key, terms.driver_name(job.session_key)
        if stated != expected or not grant.is_signed(self._host.genesis_root):
            raise DriverRefused("has got a grant for another job or host: submit the script anew")
        if not 0 < grant.until - self._clock() <= terms.LIMIT_SECONDS_MAX + CLOCK_SECONDS:
            raise DriverRefused("runs a script for at most 14 days from now: check the limit and the clocks")
        return grant

    # ------------------------------------------------------------ owners

    async def answer(self, owner: Address, request: AskScript) -> ScriptAnswer:
        """Serve the request of a script's owner, or raise `Declined`."""
        if request.action == "state" and (driver := self._drivers.get((owner, request.name))) is not None:
            await self._read_chain(driver)
        return await self._requests.answer(owner, request)

    def orphans(self) -> list[OrphanCall]:
        """Return the living drivers that have no order at present."""
        now = time.monotonic()
        stored = (each.stored for each in self._living() if not each.orders)
        return [OrphanCall(each.job, each.grant.owner, 0, now) for each in stored]

    def names(self) -> dict[int, str]:
        """Return the name of each living driver, by the number of its outer job."""
        return {each.stored.job: each.name for each in self._living()}

    def end_job(self, job: int) -> None:
        """End the driver of an outer job, for the machine's owner."""
        for driver in self._living():
            if driver.stored.job == job:
                driver.end("the machine's owner has ended its job", may_clean_up=False)

    # ------------------------------------------------------------ upkeep

    async def _keep_up(self) -> None:
        marked_at = 0.0
        while True:
            for driver in self._living():
                await self._read_chain(driver)
            if abs(self._clock() - marked_at) >= MARK_SECONDS:
                marked_at = self._clock()
                await asyncio.to_thread(self._uptime.mark, marked_at)
                await self._tend_ended()
            await asyncio.sleep(LOOK_SECONDS if self._host.places else MARK_SECONDS)

    async def _tend_ended(self) -> None:
        """Delete the old folders, and store the ends for which the disk had no room."""
        for key, driver in list(self._drivers.items()):
            if not driver.has_ended or (ended_at := driver.stored.ended_at) is None:
                continue
            if self._clock() >= ended_at + terms.KEPT_SECONDS:
                _log.info("script_expired", name=driver.name)
                await self._requests.delete(key)
            elif key in self._drivers:
                await driver.store_end()

    async def _read_chain(self, driver: Driver) -> None:
        """End a driver whose owner is expelled or whose job is closed.

        A lost branch takes the job away, and perhaps a new owner's admission. Both may return, the job even
        under another number. So a missing job is not closed, and only a lasting "no" is an expulsion.
        """
        grant = driver.stored.grant
        owner = Address(grant.owner)
        with suppress(ChainAccessError):
            job = await search_job(
                self._access,
                owner,
                Address(grant.session),
                number=driver.job_number,
                block=grant.since_block,
                ruled_out=driver.ruled_out,
            )
            patience = LOST_SECONDS if job is None else REPLAY_SECONDS
            if await self._host.serves(owner):
                driver.unserved_since = inf
            elif driver.unserved_since + patience <= time.monotonic():
                driver.end("its owner is no member any more", may_clean_up=False)
            else:
                driver.unserved_since = min(driver.unserved_since, time.monotonic())
            if job is None:
                driver.is_funded = False
                return
            driver.job_number = job.number
            if job.state >= JobState.CLOSING:
                driver.end("the job is over", may_clean_up=False)
            driver.is_funded = driver.is_funded or await self._has_money(driver)

    async def _has_money(self, driver: Driver) -> bool:
        """Return whether the chain shows the outer job's cap and the purse."""
        account = Address(driver.stored.grant.account)
        place = await read_assignment(self._access, driver.job_number, driver.stored.k)
        # A script may have put its whole purse into jobs, but has then sent a transaction.
        has_purse = await self._access.balance(account) or await self._access.nonce(account)
        return bool(place is not None and place.cap and has_purse)


# Measures how much of the recent time a node has been on, so that an owner can choose a host that stays.


SLOT_SECONDS: Final = 600
SLOTS: Final = 14 * 86_400 // SLOT_SECONDS
"""Two weeks, so that two weekends count."""
MARK_SECONDS: Final = 120
"""Each slot has several marks, so a node that is only late misses none."""


class _Marks(msgspec.Struct):
    """The first slot that was ever marked, and the recent ones. A slot's number counts from 1970."""

    first: int
    slots: list[int]


class Uptime:
    """The slots of time in which the node has run. Those in which the machine was off or asleep are missing.

    Its methods block. A missing or damaged file starts the measurement anew.
    """

    def __init__(self, file: Path) -> None:
        self._file = file
        self._marks: _Marks | None = None
        with suppress(OSError, msgspec.DecodeError):
            self._marks = msgspec.json.decode(file.read_bytes(), type=_Marks)

    def mark(self, now: float) -> None:
        """Note that the node is on."""
        slot = int(now) // SLOT_SECONDS
        marks = self._marks or _Marks(slot, [])
        if slot in marks.slots:
            return
        # Slots in the future come from a wrong clock.
        recent = [each for each in marks.slots if slot - SLOTS < each < slot]
        self._marks = _Marks(min(marks.first, slot), [*recent, slot])
        with suppress(OSError):
            write_atomically(self._file, msgspec.json.encode(self._marks), sync="file")

    def measure(self) -> tuple[int, int]:
        """Return the percentage of the time in which the node was on, and the hours that this covers."""
        if (marks := self._marks) is None or not marks.slots:
            return 0, 0
        observed = max(1, min(SLOTS, marks.slots[-1] - marks.first + 1))
        return min(100, 100 * len(marks.slots) // observed), (observed - 1) * SLOT_SECONDS // 3600
