"""A child with a user's money, a stranger as its operator, and a real watcher."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace

from noria.bindings.access import ChainAccessError
from noria.bindings.unblocking_sender import parent_sender
from noria.childchain.follower.duties import WATCHER_DUTIES
from noria.childchain.follower.service import Follower
from noria.childchain.hub import calls, periods
from noria.childchain.replica.chain import Replica
from noria.execution.spec.chain_spec import GenesisAccount
from noria.execution.spec.forks import DEFENCES, FORKS
from noria.execution.spec.hub_parameters import LOCAL_HUB
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.types import NOR
from tests.childchain.parent import GENESIS_TIME, KEYS, local_parent, parent_spec
from tests.contracts import hostile
from tests.simulation.children.main_chain import THINKING_SECONDS, MainChain
from tests.simulation.children.stranger import CHILD, STRANGER, Stranger
from tests.simulation.kernel.processes import ABANDONED, Process
from tests.simulation.kernel.trace import say
from tests.simulation.kernel.world import World

USER, WATCHER = KEYS[1:3]
USERS_WEI = 1_000 * NOR
HOUR = 3_600
TERMS = replace(
    LOCAL_HUB, force_seconds=12 * HOUR, window_seconds=168 * HOUR, answer_seconds=72 * HOUR, proof_seconds=60
)
"""The main network's periods, without their numbers of blocks."""
START = GENESIS_TIME + TERMS.window_seconds + HOUR
"""By this time the user's deposit is in a final batch, and the story begins."""
SETTLING_BLOCKS_MAX = 12


@dataclass(frozen=True)
class Fork:
    """The newest fork begins so many hours into the story, instead of at genesis."""

    hours: int


class Stage:
    def __init__(self, world: World, chain: MainChain, stranger: Stranger, watcher: Follower) -> None:
        self.world = world
        self.chain = chain
        self.stranger = stranger
        self.watcher = watcher
        self.after_block = lambda: asyncio.sleep(0)

    @classmethod
    async def open(cls, world: World, fork: Fork | None) -> "Stage":
        start = 0 if fork is None else START + fork.hours * HOUR
        first = list(FORKS).index(DEFENCES)
        forks = tuple((name, start if index >= first else 0) for index, name in enumerate(FORKS))
        alloc = {
            **parent_spec().alloc,
            STRANGER.address: GenesisAccount(balance=10**6 * NOR),
            hostile.HOSTILE: GenesisAccount(nonce=1, code=hostile.code()),
        }
        opening = local_parent(world.folder / "main", TERMS, automine=False, forks=forks, alloc=alloc)
        ABANDONED.append(opening)
        chain = MainChain(await opening.__aenter__())
        stranger = await Stranger.start(chain, str(world.folder / "stranger"), TERMS.bond_min_wei)
        chain.attempt(USER, CHAIN_HUB, calls.deposit_call(CHILD, USER.address), USERS_WEI)
        await chain.mine()
        first, [block] = stranger.draft(1)
        stranger.send(calls.commit_call(first, block.posted), by_contract=True)
        await chain.mine()
        chain.next_time = START
        stranger.send(calls.finalize_call(stranger.record.live[0]))
        await chain.mine()
        chain.final_number = chain.dev.head.number
        computer = world.computer("watcher")
        replica = await Replica.open(chain.access, CHILD, computer.folder)
        watcher = Follower(replica, parent_sender(chain.access, WATCHER), WATCHER_DUTIES, report=say)
        Process("watcher", computer).serve(watcher.run())
        return cls(world, chain, stranger, watcher)

    async def mine(self, *, goes_first: bool = True) -> None:
        await self.chain.mine(goes_first=goes_first)
        await self.after_block()

    async def settle(self) -> None:
        """Make blocks until the watcher has nothing to send. It repeats a failed call at the next block."""
        for _ in range(SETTLING_BLOCKS_MAX):
            await self.mine()
            if self._is_quiet():
                # A call that has just ended may make another due, which the watcher's next poll would find.
                with suppress(ChainAccessError):
                    await self.watcher.step()
                if self._is_quiet():
                    return
                await asyncio.sleep(THINKING_SECONDS)

    def _is_quiet(self) -> bool:
        return not self.watcher._failed and all(task.done() for task in self.watcher._running.values())

    def period_ends(self) -> dict[str, list[int]]:
        """Return the times at which the running periods end, by their kind."""
        record = self.stranger.record
        challenges = record.open_challenges.values()
        waiting = record.entries[record.live[-1].inbox if record.live else 0 :][:1]
        return {
            "window": [periods.window_end(TERMS, batch).time for batch in record.pending],
            "answer": [periods.answer_end(TERMS, each).time for each in challenges],
            "half": [periods.answer_half(TERMS, each).time for each in challenges],
            "entry": [each.time + factor * TERMS.force_seconds for each in waiting for factor in (1, 2)],
            "fork": [self.chain.dev.spec.forks[-1][1]],
        }

    def next_end(self) -> int | None:
        ends = (end for ends in self.period_ends().values() for end in ends)
        return min((end for end in ends if end >= self.chain.next_time), default=None)

    async def pass_time(self, time: int) -> None:
        """Give the next block this time. As on a real chain, the watcher has blocks in each period."""
        while (end := self.next_end()) is not None and end < time:
            self.chain.next_time = end
            await self.settle()
        self.chain.next_time = max(self.chain.next_time, time)
