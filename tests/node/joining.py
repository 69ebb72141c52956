"""Nodes on the in-memory network that start at a checkpoint and serve other new nodes."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

from noria._core import Engine
from noria.consensus.rules import chain_rules
from noria.network.joining.steps import steps_protocol
from noria.network.transport import Request
from noria.node.sync.checkpoint.service import checkpoint_protocols, share_history
from noria.node.sync.checkpoint.start import CheckpointStart, StartOptions
from noria.node.sync.step_service import StepService
from tests.node.networked import TOPICS, Networked, NetworkedNode


class JoiningNode(NetworkedNode):
    network: Networked

    def __init__(self, network: Networked, number: int, *, mines: bool = False, name: str = "") -> None:
        super().__init__(network, number, mines, name)
        self.options = StartOptions()
        self.lines: list[str] = []
        network.nodes.append(self)

    async def prepare(self) -> None:
        network, spec = self.network, self.network.spec
        self.folder.mkdir(exist_ok=True)
        with closing(Engine(str(self.folder / "engine"), spec.engine_json(), sync=False)) as engine:
            rules = chain_rules(spec, engine.header(engine.genesis_hash), network.scheme)
            specs = (
                *checkpoint_protocols(rules.genesis_root, spec.parameters),
                steps_protocol(rules.genesis_root),
            )
            network.memory.protocols |= {each.name: each for each in specs}
            self.transport = network.memory.connect(self.peer)
            await CheckpointStart(
                engine=engine,
                path=self.folder / "blocks.sqlite",
                spec=spec,
                rules=rules,
                wall=self.wall,
                transport=self.transport,
                topics=TOPICS,
                sources=lambda: [info.peer for info in self.transport.peers()],
                options=self.options,
                progress=self.lines.append,
            ).run()

    async def start(self) -> None:
        await self.prepare()
        await super().start()
        StepService(self.chain, self.transport).start()
        self.backfill = share_history(self.transport, TOPICS, self.chain, self.sync)

    def alter(self, protocol: str, change: Callable[[Request, bytes], bytes]) -> None:
        """Pass the node's answers in one protocol through a function."""
        (name,) = [each for each in self.transport._handlers if f"/{protocol}/" in each]
        honest = self.transport._handlers[name]

        async def answer(request: Request) -> bytes:
            return change(request, await honest(request))

        self.transport.serve(name, answer)


async def started(network: Networked, number: int, *, mines: bool = False, name: str = "") -> JoiningNode:
    node = JoiningNode(network, number, mines=mines, name=name)
    await node.start()
    return node
