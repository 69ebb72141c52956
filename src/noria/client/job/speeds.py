"""Find the machines of a group that are awake, and give each its measured speed for the draw.

A group's registered capacities say nothing: its members have equal bonds, and money to raise them.
`noria.market.requester.speed_measurement` has the method. This module pays for a measurement with jobs of its
own, and keeps the figures for later scripts.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from secrets import SystemRandom
from statistics import median_high
from typing import Final

import msgspec

from noria.account.wallet import Wallet
from noria.bindings.access import ChainAccessError
from noria.bindings.market.calls import MINERS_MAX
from noria.client.job.guard import guarded
from noria.client.job.programs import RUNTIME
from noria.client.job.settings import settings_of
from noria.client.job.setup import (
    Connected,
    JobProgram,
    fund_default,
    installed_source,
    job_config,
    local_executions,
)
from noria.functions.capture.recipes import guest_function
from noria.functions.captured import capture
from noria.market.requester.assignment.connection import WorkTransport
from noria.market.requester.errors import JobError, NotFunded
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.client_draw import AwakeMachine, LiveMarket
from noria.market.requester.lifecycle.tickets import DrawRules, GroupMember
from noria.market.requester.machine_names import machine_name
from noria.market.requester.speed_measurement import (
    UNIT_SECONDS,
    WEIGHT_MIN,
    WORKERS_MAX,
    Measurement,
    TimingUnits,
    measure_speeds,
    scale_for,
    units_per_cap,
)
from noria.primitives.disk.file_lock import release_lock, try_lock
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import Error
from noria.primitives.types import Address, Wei
from noria.work.runtimes import Progress, pinned
from noria.work.units.ids import ProgramId

STEPS: Final = 100_000
FUEL_LIMIT: Final = 6 * 10**9
"""A timing unit has so many steps, which take `UNIT_SECONDS` and about three quarters of this fuel."""
IDLE_SECONDS: Final = 7 * 86_400.0
BUSY_SECONDS: Final = 900.0
"""How long figures are kept. Those of busy machines show only the speed that was free at that time."""
VAGUE_WORKERS: Final = 16
"""A machine of unknown size lengthens the units like a large workstation. More would make them too dear."""
KEPT_MAX: Final = 8
"""So many measurements are kept, because different machines are awake at different times."""
TURN_SECONDS: Final = 180.0
"""How long a script waits for another one's measurement."""
POLL_SECONDS: Final = 0.2
TITLE: Final = "measuring the machines' speeds"
UNMEASURED: Final = "the machines' speeds could not be measured, so all get equally many calls: {}"


class _StoredSpeeds(msgspec.Struct, frozen=True):
    """The weights of one measurement, by the miners' addresses in hexadecimal, and when they expire."""

    weights: dict[str, int]
    expires: float


def _timing_call(seed: bytes, steps: int) -> int:
    """Burn fuel whose exact amount depends on many branches inside the interpreter.

    The output alone could be computed much faster outside the sandbox, but the receipt has the fuel too.
    """
    state = int.from_bytes(seed)
    counts: dict[str, int] = {}
    for _ in range(steps):
        state = (state * state + 1) % (2**127 - 1)
        word = str(state)[: 1 + state % 4]
        counts[word] = counts.get(word, 0) + 1
    return state + max(counts.values())


@dataclass(frozen=True, slots=True)
class GroupSpeeds:
    """Weighs the machines for a group's job.

    `download` fetches a runtime from the miners, `tell` shows progress, and `warn` receives a warning.
    """

    connected: Connected
    transport: WorkTransport
    journal: JobJournal
    wallet: Wallet
    download: Callable[[ProgramId, Path, Progress], None]
    tell: Callable[[str], None]
    warn: Callable[[str], None]

    async def weigh(self, config: JobConfig) -> JobConfig:
        """Return the configuration with a draw by speed. It is unchanged if no machine answers."""
        assert config.draw is not None
        access = self.connected.access
        market = LiveMarket(access, self.transport, config.protocol)
        try:
            awake = await market.survey(
                self.wallet.key, config.draw.max_price, self.journal.bans(access.genesis_root)
            )
        except ChainAccessError:
            return config  # The draw waits for the node, or reports its failure.
        if (weights := self._known(awake)) is None:
            async with self._turn():
                weights = await self._weights(awake, config)
        members = tuple(GroupMember(miner, awake[miner].price, weight) for miner, weight in weights.items())
        return replace(config, draw=replace(config.draw, members=members))

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        """Wait while another script measures. Colluders could serve only one, and seem twice as fast."""
        with ExitStack() as stack:
            with suppress(OSError, TimeoutError):
                lock = stack.enter_context(self._path.with_suffix(".lock").open("a"))
                async with asyncio.timeout(TURN_SECONDS):
                    while not try_lock(lock):
                        await asyncio.sleep(POLL_SECONDS)
                stack.callback(release_lock, lock)
            yield

    def _known(self, awake: Mapping[Address, AwakeMachine]) -> dict[Address, int] | None:
        # Figures from different measurements are never mixed, or colluders could count a machine in each.
        for stored in self._stored():
            if all(miner.hex() in stored.weights for miner in awake):
                return {miner: stored.weights[miner.hex()] for miner in awake}
        return None

    async def _weights(self, awake: Mapping[Address, AwakeMachine], config: JobConfig) -> dict[Address, int]:
        chain = self.connected.access.genesis_root
        banned = self.journal.bans(chain)
        awake = {miner: machine for miner, machine in awake.items() if miner not in banned}
        if (known := self._known(awake)) is not None:
            return known
        equal = dict.fromkeys(awake, 1)
        # A budget is the most that its job may cost, so such a job pays for no measurement.
        if len(awake) <= config.replicas or not config.tops_up:
            return equal
        self.tell(f"{TITLE}, which takes some seconds")
        try:
            found = await self._measure(awake, config)
        except Error as error:
            self.warn(UNMEASURED.format(error))
            self._store(equal, BUSY_SECONDS)
            return equal
        for miner, reason in found.liars.items():
            self.journal.ban(chain, miner, reason)
            self.warn(f"miner {machine_name(miner)} is banned, because {reason}")
        # The measuring jobs can have banned miners too, for invalid receipts.
        if not awake.keys().isdisjoint(self.journal.bans(chain)):
            return await self._weights(awake, config)
        # A miner that has withdrawn from the opening counts as one that has returned nothing.
        weights = {miner: found.weights.get(miner, WEIGHT_MIN) for miner in awake}
        is_busy = any(each.is_busy for each in awake.values()) or WEIGHT_MIN in weights.values()
        self._store(weights, BUSY_SECONDS if is_busy else IDLE_SECONDS)
        return weights

    async def _measure(self, awake: Mapping[Address, AwakeMachine], users: JobConfig) -> Measurement:
        runtime = pinned(RUNTIME).program_id
        program = JobProgram(runtime, True, installed_source(runtime))
        scale = scale_for([VAGUE_WORKERS if each.is_vague else each.workers for each in awake.values()])
        function = await asyncio.to_thread(capture, guest_function(_timing_call))
        units = TimingUnits(
            runtime,
            lambda seed: function.call((seed, int(STEPS * scale))).archive,
            int(FUEL_LIMIT * scale),
            UNIT_SECONDS * scale,
        )
        cap = await self._funded_cap(awake, units.fuel_limit, users.plan.budget)
        miners = [GroupMember(miner, machine.price, 1) for miner, machine in awake.items()]
        chain = self.connected.job_contract(self.wallet)
        local_runs, _ = local_executions(program, None, partial(self.download, runtime))
        assert local_runs is not None
        with ExitStack() as stack:
            stack.enter_context(closing(local_runs))
            runners = []
            for first in range(0, len(miners), MINERS_MAX):
                config = await self._config(program, miners[first : first + MINERS_MAX], cap, users)
                stack.enter_context(guarded(self.wallet, config, self.journal))
                runners.append(
                    JobRunner(chain, self.transport, config, local_runs=local_runs, journal=self.journal)
                )
            return await measure_speeds(runners, units, local_runs, SystemRandom())

    async def _funded_cap(self, awake: Mapping[Address, AwakeMachine], fuel_limit: int, budget: Wei) -> Wei:
        """Return the most that a miner may earn, or raise `JobError`. `budget` is that of the user's job.

        Slow colluders would gain by a failure, so their prices and workers must not make the caps too dear.
        """
        workers = [each.workers for each in awake.values()]
        unit_price = fuel_limit * median_high(each.price for each in awake.values())
        # A cap must not limit the speed of a large machine whose size is unknown.
        sizes = [WORKERS_MAX if each.is_vague else each.workers for each in awake.values()]
        wanted = units_per_cap(sizes) * unit_price
        with suppress(NotFunded):
            await fund_default(self.connected, self.wallet, Wei(wanted * len(awake) + budget))
        # The refunds come after the user's job has opened, and that job needs money for its top-ups too.
        spare = (await self.connected.access.balance(self.wallet.address) - budget) // 2
        cap = min(wanted, spare // len(awake))
        if cap < units_per_cap([min(workers)]) * unit_price:
            raise JobError("the wallet has too little money")
        return Wei(cap)

    async def _config(
        self, program: JobProgram, members: list[GroupMember], cap: Wei, users: JobConfig
    ) -> JobConfig:
        settings = settings_of(
            cap * len(members),
            {
                "miners": len(members),
                "replicas": 1,
                "sample": 0,
                "max_price": users.plan.max_price,
                "title": TITLE,
            },
            warns_of_waits=False,
        )
        config = await job_config(self.connected, program, settings)
        # This draw hires them all. Unlike a list of miners, it opens again without one that has withdrawn.
        draw = DrawRules(
            is_lot=True,
            miners=len(members),
            replicas=1,
            max_price=users.plan.max_price,
            may_grow=False,
            members=tuple(members),
        )
        return replace(config, plan=replace(config.plan, share=cap), choose="best", draw=draw)

    @property
    def _path(self) -> Path:
        return self.journal.path.with_name(f"speeds-{self.connected.access.genesis_root.hex()[:16]}.json")

    def _stored(self) -> list[_StoredSpeeds]:
        """Return the valid measurements, latest expiry first, which prefers those of idle machines."""
        try:
            stored = msgspec.json.decode(self._path.read_bytes(), type=list[_StoredSpeeds])
        except (OSError, msgspec.DecodeError):
            return []
        return sorted((each for each in stored if each.expires > time.time()), key=lambda each: -each.expires)

    def _store(self, weights: Mapping[Address, int], seconds: float) -> None:
        new = _StoredSpeeds({miner.hex(): weight for miner, weight in weights.items()}, time.time() + seconds)
        # If the disk is full, the next job measures again.
        with suppress(OSError):
            write_atomically(
                self._path, msgspec.json.encode([new, *self._stored()][:KEPT_MAX]), sync="nothing"
            )
