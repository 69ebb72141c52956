"""The base of the network state machines: virtual time, killable nodes and a block observer."""

from __future__ import annotations

import asyncio
import shutil
import sys
import tempfile
from collections.abc import Callable, Coroutine, Iterable
from pathlib import Path
from typing import Any

from hypothesis.stateful import RuleBasedStateMachine

from noria.chain.blocks.tree import KnownBlock
from noria.consensus.blocks import Block
from tests.chain.harness import Network, Node
from tests.chain.invariants.mortal import NEVER, Mortal
from tests.virtual_time import VirtualLoop


class WatchedNode(Mortal):
    """A killable node whose imported blocks the test observes."""

    def __init__(
        self,
        network: Network,
        number: int,
        on_publish: Callable[[int, str, bytes], None],
        imported: Callable[[Node, Block, KnownBlock], None],
    ) -> None:
        super().__init__(network, number, on_publish)
        self.look = imported

    def watch(self) -> None:
        super().watch()
        self.chain.listeners.append(Witness(self))


class Witness:
    """Observes the blocks that a node imports or produces."""

    def __init__(self, node: WatchedNode) -> None:
        self._node = node

    def forwardable(self, block: Block) -> None:
        pass

    def imported(self, block: Block, known: KnownBlock) -> None:
        # Ignore the in-memory activity of a killed node.
        if not self._node.dead:
            try:
                self._node.look(self._node, block, known)
            except Exception as error:
                self._node.failure = self._node.failure or error
                raise

    def finalised(self, final: KnownBlock) -> None:
        pass


class NetworkMachine(RuleBasedStateMachine):
    """Runs a network in virtual time, in a temporary folder."""

    network: Network

    def __init__(self) -> None:
        super().__init__()
        self.folder = Path(tempfile.mkdtemp(prefix="noria-machine-"))
        self.loop = VirtualLoop()
        self.nodes: list[Mortal] = []

    def do(self, work: Coroutine[Any, Any, None]) -> None:
        asyncio.set_event_loop(self.loop)
        try:
            self.loop.run_until_complete(work)
        finally:
            asyncio.set_event_loop(None)
        for node in self.nodes:
            if node.failure is not None:
                raise node.failure

    @property
    def slot(self) -> int:
        """The current slot."""
        return int(self.loop.time())

    def running(self, numbers: Iterable[int]) -> list[Mortal]:
        """The running nodes among ``numbers``."""
        return [node for node in self.nodes if node.number in set(numbers) and node.running]

    @staticmethod
    def deliver(hearers: Iterable[Node], kind: str, messages: Iterable[bytes], source: Node) -> None:
        """Deliver messages without awaiting their outcomes, which can take a minute."""
        for data in messages:
            for node in hearers:
                node._spawn(node.hear(kind, data, source))

    async def to_slot(self, slot: int) -> None:
        """Advance to a slot and clean up the killed nodes."""
        await self.network.run_to(slot)
        for node in self.nodes:
            if node.dead and node.remains.exists():
                await node.bury()

    async def killed(self, node: Mortal, steps: int) -> None:
        """Kill a node after ``steps`` steps, or after a few slots if it takes fewer steps."""
        node.steps_left = steps
        await self.to_slot(self.slot + 1 + steps // 4)
        if node.running:
            node.kill()
            await self.to_slot(self.slot + 1)

    async def all_again(self) -> None:
        """Heal the network and restart all stopped nodes."""
        self.network.partition()
        for node in self.nodes:
            node.lag, node.steps_left = 0.0, NEVER
            if not node.running:
                await node.rise(0.0, NEVER)
        for node in self.nodes:
            for other in self.network.others(node):
                await node.catch_up(other)

    def teardown(self) -> None:
        try:
            # After a failure, skip the final checks so that they do not hide its cause.
            if self.nodes and sys.exception() is None:
                self.end()
        finally:
            tasks = asyncio.all_tasks(self.loop)
            for task in tasks:
                task.cancel()
            if tasks:
                self.loop.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
            self.loop.close()
            shutil.rmtree(self.folder)

    def end(self) -> None:
        """Run the final checks and stop the network."""
        raise NotImplementedError
