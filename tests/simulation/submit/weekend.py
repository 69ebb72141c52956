"""A script is submitted on Friday and collected on Monday. Desktops come and go, and its host reboots twice.

Real are the contracts and their gas; `Submission` with its choice of a host, its grant and its purse; the
miners as a node starts them, with their journals, grants, stored orders and the drivers' supervisor; `enter`,
which closes the last start's jobs; the script's executors with their scheduler, top-ups and ``resume``; and
the collection of the files with `settle`.

These things are not real:

- The weekend is compressed. Its hour has `Weekend.hour` seconds, for calls, their time limit and absences
  alike. Noria's other time-outs keep their values, so those of over ten minutes never run out.
- Jails only let time pass. The script is a function here, and the wrapper is only its call of `enter`.
- Consensus is the kernel's model. Finality pauses when a machine leaves, but no branch is lost.
- The script reads the chain from a node, not as a light client. It reaches its peers without the relay.
- The wallet has its money from the genesis, not from an invitation.
- A power cut loses no write. Jobs have no guard. Nothing parses or prints a command.
"""

import asyncio
import json
from collections import Counter
from concurrent.futures import as_completed
from dataclasses import dataclass
from pathlib import Path

from noria import NativeExecutor
from noria.bindings.market.job_on_chain import JobOnChain, read_job_on_chain
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job_count
from noria.jail.machine import Run
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.primitives.types import NOR
from tests.hosting.chain import PRICE
from tests.simulation.jobs import calls
from tests.simulation.jobs.laptop import WALLET
from tests.simulation.jobs.sweep import BLAME
from tests.simulation.kernel.chain import FINAL_DEPTH
from tests.simulation.kernel.processes import current
from tests.simulation.kernel.trace import now, say
from tests.simulation.kernel.world import World
from tests.simulation.submit.group import Group, Member

SECOND_WEI = FUEL_PER_CORE_SECOND * PRICE
WALLET_WEI = 200_000 * NOR
HOURS = 64
"""From Friday at 17:00 to Monday at 9:00."""
LIMIT_HOURS = 2
"""A call's time limit, which most absences outlast."""
LEAVE_SECONDS = 30
RELEASE_SECONDS = 30
"""A start has had the refunds of the last one's jobs after this time."""


@dataclass(frozen=True)
class Weekend:
    """The number of calls in each step, and the members' cores. The first member is the host.

    A call takes between `call_hours`. Without a `budget` in wei, the script gets the default purse.
    """

    steps: tuple[int, int] = (800, 200)
    cores: tuple[int, ...] = (4, 4, 4, 8)
    hour: int = 60
    call_hours: tuple[float, float] = (0.2, 0.8)
    budget: int | None = None


class Story:
    """`saved` has the calls whose results a start has got, and `worked` the seconds of all finished runs."""

    def __init__(self, world: World, weekend: Weekend) -> None:
        self.world = world
        self.weekend = weekend
        self.group = Group(world, weekend.cores, [self._script], self._note_run)
        dice = world.dice("calls")
        self.seconds = [
            round(weekend.hour * dice.uniform(*weekend.call_hours)) for _ in range(sum(weekend.steps))
        ]
        self.saved: set[int] = set()
        self.runs: Counter[int] = Counter()
        self.users: set[str] = set()
        self.worked = 0
        self.starts = 0
        self.absences = 0
        self.stale_runs = 0
        self.ended_at: float | None = None
        self._wakes_at: dict[str, float] = {}

    # ------------------------------------------------------------ the script

    def _script(self, project: Path) -> None:
        self.starts += 1
        first, second = self.weekend.steps
        results = self._step(project, "first", range(first))
        results += self._step(project, "second", range(first, first + second))
        (project / "summary").write_bytes(b"\n".join(results))
        self.ended_at = now()

    def _step(self, project: Path, name: str, numbers: range) -> list[bytes]:
        limits = {"memory": "512 MiB", "time_limit": LIMIT_HOURS * self.weekend.hour}
        with NativeExecutor(resume=project / name, output=project / "out", **limits) as executor:
            futures = {
                executor.submit_command(["compute", calls.argument(number, self.seconds[number])]): number
                for number in numbers
            }
            for future in as_completed(futures):
                if not current().is_dead:
                    self.world.require(not future.exception(), "all calls finish", repr(future.exception()))
                    self.saved.add(futures[future])
            return [future.result() for future in futures]

    def _note_run(self, number: int, run: Run) -> None:
        def note_end(_: Run) -> None:
            self.world.require(run.cancelled() or not is_saved, "no saved call runs again", number)
            self.worked += 0 if run.cancelled() else self.seconds[number]

        say("call", number, "begins")
        is_saved = number in self.saved
        # A machine that wakes cannot know yet that its waiting call has moved. The script must then stop it.
        is_waking = abs(now() - self._wakes_at.get(current().computer.name, -1)) < 1
        self.world.require(is_waking or not is_saved, "no saved call runs again", number)
        self.stale_runs += is_saved
        self.runs[number] += 1
        self.users.add(current().computer.name)
        run.add_done_callback(note_end)

    # ------------------------------------------------------------ the machines

    async def _leave(self, member: Member, how: str, seconds: float) -> None:
        self.absences += 1
        self.group.chain.stall_finality(min(seconds, self.weekend.hour))
        if how == "sleep":
            self.world.network.cut(member.computer, seconds)
            member.process.stall(seconds)
            self._wakes_at[member.computer.name] = now() + seconds
        elif how == "power cut":
            member.process.kill()
        else:
            await member.stop()
        await asyncio.sleep(seconds)
        member.start()

    async def _come_and_go(self, member: Member) -> None:
        dice = self.world.dice(member.computer.name)
        hour = self.weekend.hour
        while True:
            await asyncio.sleep(hour * dice.uniform(2, 12))
            await self._leave(member, dice.choice(("sleep", "power cut", "down")), hour * dice.uniform(1, 12))

    async def _reboot_twice(self) -> None:
        """Reboot in the middle of each step, once in order and once by a power cut."""
        dice = self.world.dice("host")
        first, second = self.weekend.steps
        counts = first * dice.uniform(0.2, 0.7), first + second * dice.uniform(0.1, 0.5)
        for count, how in zip(counts, dice.sample(("down", "power cut"), 2), strict=True):
            while len(self.saved) < count:
                await asyncio.sleep(1)
            earlier = await self._jobs(self.record.grant.account)
            starts = self.starts
            await self._leave(self.group.members[0], how, dice.uniform(0.5, 2) * self.weekend.hour)
            while self.starts == starts:
                await asyncio.sleep(1)
            await asyncio.sleep(RELEASE_SECONDS)
            jobs = (await self._jobs(self.record.grant.account))[: len(earlier)]
            unreleased = [each.job.number for each in jobs if each.job.state is not JobState.ENDED]
            self.world.require(not unreleased, "a start frees the money of the last one", unreleased)

    # ------------------------------------------------------------ the owner

    async def play(self) -> None:
        group = self.group
        require = self.world.require
        await group.start(WALLET_WEI)
        group.laptop.listeners.append(
            lambda text: require(not any(word in text for word in BLAME), "no honest miner is blamed", text)
        )
        friday = now()
        self.record = await group.submit(self.weekend.budget, "3d")
        left_at = now()
        require(left_at - friday < LEAVE_SECONDS, "the user can soon leave", left_at - friday)
        serve = group.chain.process.serve
        rebooting = serve(self._reboot_twice())
        for desktop in group.members[1:]:
            serve(self._come_and_go(desktop))
        await self.world.until(lambda: self.ended_at and rebooting.done(), HOURS * self.weekend.hour, 1)
        require(self.ended_at, "all calls finish", f"{len(self.saved)} are saved on Monday")
        require(self.starts == 3, "each reboot starts the script once", self.starts)
        require(len(self.users) == len(group.members), "each machine gets calls", self.users)
        await asyncio.sleep(RELEASE_SECONDS)
        await self._collect()
        await self._audit(self.ended_at - friday)
        say(
            f"{len(self.saved)} calls in {self.runs.total()} runs, of which {self.stale_runs} were stale; "
            f"{self.absences} absences, left after {left_at - friday:.0f} s, "
            f"ended after {(self.ended_at - friday) / self.weekend.hour:.1f} hours"
        )

    async def _collect(self) -> None:
        group = self.group
        collected = await group.collect(self.record)
        say(collected.money)
        self.world.require(not (collected.failure or collected.problem), "the files return", collected)
        numbers = range(len(self.seconds))
        wanted = {f"out/{name}": data for number in numbers for name, data in calls.files(number).items()}
        wanted["summary"] = b"\n".join(map(calls.value, numbers))
        paths = {name: group.project / name for name in wanted}
        wrong = [
            name for name, path in paths.items() if not path.exists() or path.read_bytes() != wanted[name]
        ]
        self.world.require(not wrong, "the files return", wrong)
        group.chain.heal()
        await asyncio.sleep(2 * FINAL_DEPTH)
        await group.review()
        self.world.require(not await group.review(), "the purse is settled")

    async def _jobs(self, account: bytes) -> list[JobOnChain]:
        access = self.group.chain.direct.access
        jobs = [await read_job_on_chain(access, 1 + index) for index in range(await read_job_count(access))]
        return [each for each in jobs if each.job.requester == account]

    async def _audit(self, script_seconds: float) -> None:
        """Compare the wallet with the blocks' fees and the miners' pay, and that pay with the jails' time."""
        require = self.world.require
        account = self.record.grant.account
        own_core = sum(each.committed for each in await self._jobs(WALLET.address))
        work = sum(each.committed for each in await self._jobs(account))
        fees = self._fees({WALLET.address, account})
        lost = WALLET_WEI - await self.group.chain.direct.access.balance(WALLET.address)
        missing = lost - work - own_core - fees
        require(not missing, "the wallet has all but the work and the fees", f"{missing} wei are missing")
        left = self.record.budget - work - self._fees({account})
        require(self.record.returned == left, "the returned sum is true", self.record.returned - left)
        require(0 < work <= self.worked * SECOND_WEI, "only work is paid", work / SECOND_WEI)
        require(0 < own_core <= script_seconds * SECOND_WEI, "only work is paid", own_core / SECOND_WEI)
        say(
            f"of a purse of {self.record.budget / NOR:.0f} NOR, calls worth "
            f"{sum(self.seconds) * SECOND_WEI / NOR:.2f} have cost {work / NOR:.2f}; "
            f"the script's core {own_core / NOR:.2f}, fees {fees} wei"
        )

    def _fees(self, accounts: set[bytes]) -> int:
        dev = self.group.chain.direct.chain
        blocks = map(dev.engine.canonical_hash, range(1, dev.head.number + 1))
        receipts = [each for block in blocks for each in json.loads(dev.engine.block_receipts_json(block))]
        own = [each for each in receipts if bytes.fromhex(each["from"][2:]) in accounts]
        return sum(int(each["gasUsed"], 16) * int(each["effectiveGasPrice"], 16) for each in own)


async def play(world: World, weekend: Weekend) -> None:
    await Story(world, weekend).play()
