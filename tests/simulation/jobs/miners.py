"""Miners as a node starts them, with their real journals, stores, settlement and refunds."""

import asyncio
import contextvars
import pickle
from contextlib import AsyncExitStack
from functools import cache
from types import SimpleNamespace

from noria.bindings.sending import TransactionSender
from noria.chain.certificates.work_archive import WorkArchive
from noria.client.job.programs import RUNTIME
from noria.execution.contract import Contract
from noria.market.protocol import work_protocol
from noria.node.config import NodeConfig
from noria.node.services import market, native
from noria.node.storage.node_folder import NodeFolder
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import Error
from noria.work.runtimes import pinned
from tests.hosting.chain import OWNER, miner_key
from tests.simulation.jobs.calls import Jails, Sandboxes
from tests.simulation.kernel.chain import Chain, ChainView
from tests.simulation.kernel.network import SimulatedTransport
from tests.simulation.kernel.processes import Process, current
from tests.simulation.kernel.trace import say
from tests.simulation.kernel.world import World

PYTHON = pinned(RUNTIME).program_id
RETRY_SECONDS = 2


async def start_chain(world: World, miners: int, **options) -> Chain:
    """Start a chain that pins the Python runtime, and put the models beneath its miners."""
    market.WorkerPool = Sandboxes
    native.Machine = Jails
    native.StorageKeeper = lambda *_: None  # No packages need tidying.
    native.Packages = lambda *_: SimpleNamespace(cache=None)
    native.find_gpus = lambda _: ()
    native.start_scripts = lambda *_: asyncio.sleep(0)
    # These two read the blocks of consensus, which is a model.
    market.follow_blocks = lambda *_: asyncio.sleep(0)
    market.batches_in_window = lambda *_: None
    _cache_decoding()
    chain = await world.create_chain(miners, enrol=False, programs=(PYTHON,), **options)
    await chain.start()
    return chain


def _cache_decoding() -> None:
    """All processes decode the same few answers after each block. Each gets a copy, which it may change."""
    decode = Contract.decode
    pickled = cache(lambda *arguments: pickle.dumps(decode(*arguments)))
    Contract.decode = lambda *arguments: pickle.loads(pickled(*arguments))


class Miner:
    """The chain's miner `number`, on a computer of its own. It serves `OWNER`, with 1 GiB a core."""

    def __init__(self, world: World, number: int, cores: int = 1) -> None:
        self.number = number
        self.key = miner_key(number)
        self.computer = world.computer(f"miner{number}")
        self.process: Process | None = None
        self.service = None
        self._world = world
        self._cores = cores
        self._signers = AsyncExitStack()

    @property
    def is_running(self) -> bool:
        return self.process is not None and not self.process.is_dead

    def start(self) -> None:
        """Start the node, unless it runs."""
        if not self.is_running:
            say(self.computer.name, "starts")
            self.process = Process(self.computer.name, self.computer)
            self.process.serve(self._serve())

    async def stop(self) -> None:
        """End the node as SIGTERM does."""
        if self.is_running:
            say(self.computer.name, "shuts down")
            await self.process.run(self._signers.aclose())

    async def _serve(self) -> None:
        node = self._node()
        self._signers = node.signers
        sender = TransactionSender(node.access, self.key)
        try:
            archive = WorkArchive(self.computer.folder / "work")
            self.service = await market.start_market(node, self.key, sender, archive)
            is_whole = self.service.native is not None
        except (Error, OSError):
            if self.computer.free_bytes:
                raise
            is_whole = False
        if not is_whole:
            # A node whose disk is full refuses to start, or offers no native work. Its owner tries again.
            self.process.loop.call_later(RETRY_SECONDS, self.start, context=contextvars.Context())
            self.process.kill()

    def _node(self) -> SimpleNamespace:
        """Return what `start_market` needs of a `FullNode`."""
        chain = self._world.chain
        folder = self.computer.folder
        protocol = work_protocol(chain.direct.access.genesis_root)
        transport = SimulatedTransport(self._world.network, f"peer {self.number}", [protocol])
        signers = AsyncExitStack()

        def spawn_signer(_: str, *duties) -> None:
            for duty in duties:
                signers.callback(current().serve(duty).cancel)

        return SimpleNamespace(
            progress=say,
            config=self._config(),
            folder=NodeFolder(folder),
            chain=chain.direct.access._chain,
            spec=chain.direct.spec,
            access=ChainView(chain, transport),
            transport=transport,
            signers=signers,
            own_wallet=lambda: None,
            spawn_signer=spawn_signer,
            programs={PYTHON: folder},  # The path need only exist.
            cache=None,
            enclave=None,
            fleet=None,
            follower=SimpleNamespace(is_holding=lambda: False),
        )

    def _config(self) -> NodeConfig:
        folder = self.computer.folder
        return NodeConfig(
            miner_keystore=folder / "key",
            miner_account_keystore=folder / "account",
            password_file=folder / "password",
            miner_address=checksum_address(self.key.address),
            models=folder / "models",
            job_workers=self._cores,
            job_memory_mb=self._cores << 10,
            native=True,
            native_for=(checksum_address(OWNER.address),),
        )
