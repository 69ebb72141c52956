"""The full node: starts its services in dependency order and stops them in reverse."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

import structlog

from noria._core import Engine
from noria.bindings.sending import TransactionSender
from noria.chain.certificates.unit_runner import CHECK_WORKERS, PoolRunner
from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.operation_pool import OperationPool
from noria.chain.pruning import Retention
from noria.chain.recovery import open_chain, open_engine
from noria.chain.validator.duties import ValidatorDuties
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.consensus.rules import chain_rules
from noria.consensus.signatures import BLS
from noria.execution.chain import ExecutionChain
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.forks import DEFENCES, LACKS_DEFENCES
from noria.execution.spec.upgrades import missing_forks, upgrades_of
from noria.hosting.protocol import app_protocol
from noria.hosting.services.protocol import service_protocol
from noria.inference.models.store import ModelStore
from noria.inference.models.transfer import ModelFiles
from noria.market.miner.service import MinerService
from noria.market.protocol import work_protocol
from noria.market.standing import MinerStanding
from noria.network.blobs import PROTOCOL as BLOBS
from noria.network.blobs import BlobServer
from noria.network.config import RelayLimits, TransportConfig
from noria.network.joining.steps import steps_protocol
from noria.network.light import light_protocol
from noria.network.names import has_name
from noria.network.peers import PeerId
from noria.network.topics import chain_topics, protocol_specs, topic_specs
from noria.network.transport import Transport
from noria.node.bans import BanLogger
from noria.node.clock_guard import ClockGuard
from noria.node.config import PORT_MAX, NodeConfig
from noria.node.discovery import own_relay
from noria.node.discovery.eviction import limits_with_room
from noria.node.discovery.key_guard import MinerKey
from noria.node.discovery.service import Discovery
from noria.node.disk_watch import DiskWatch
from noria.node.errors import InvalidConfiguration
from noria.node.fork_watch import UPGRADE_COMMANDS
from noria.node.gossip import Gossip
from noria.node.programs.files import ProgramFiles, ProgramsMissing, fetch_programs, find_programs
from noria.node.programs.precompile import compile_python
from noria.node.programs.science import pins_science, prepare_science, require_science_memory
from noria.node.public_network import FileFollower, file_protocol
from noria.node.services.jury import JuryService, start_jury
from noria.node.services.market import account_key, start_market
from noria.node.services.market_access import NodeAccess
from noria.node.services.registry_duty import RegistryDuty, start_registry_duty
from noria.node.services.standing import follow_standing, update_standing
from noria.node.spec_exchange import serve_spec
from noria.node.storage.bls_keystore import read_keystore, read_password_file
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.old_chain import Rejoining, read_rejoining
from noria.node.sync.checkpoint.service import (
    checkpoint_protocols,
    finish_rejoining,
    named_nodes,
    prepare_stores,
    share_history,
)
from noria.node.sync.light_server import LightServer
from noria.node.sync.peer_heads import BACKOFF_SECONDS
from noria.node.sync.service import STATUS_SECONDS, Sync
from noria.node.sync.splits import SplitWatch
from noria.node.sync.step_service import StepService
from noria.oracle.panel.protocol import oracle_protocol
from noria.primitives.addresses import parse_address
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.errors import NodeError
from noria.primitives.hexes import format_data
from noria.primitives.keys import BlsSecretKey, PrivateKey
from noria.primitives.machine.keep_awake import SleepInhibitor
from noria.primitives.types import Address, BlsPublicKey
from noria.work.folders import compiled_folder
from noria.work.units.ids import ProgramId
from noria.work.workers import WorkerPool

if TYPE_CHECKING:
    from noria.hosting.host.service import Host
    from noria.hosting.links import Links
    from noria.hosting.services.host.consent import ServiceMachine
    from noria.node.faucet import Faucet
    from noria.node.services.enclave import NodeEnclave
    from noria.node.services.fleet import FleetService
    from noria.oracle.panel.reporter import Reporter

FOREVER_SECONDS: Final = 10 * 365 * 86_400.0
"""Ban duration for a peer that the operator has blocked."""

SYNC_IDLE_SLOTS: Final = 5
"""Slots without a new head after which a starting miner stops waiting for its peers."""
POLL_SECONDS: Final = 0.1
MDNS_SECONDS: Final = 2.0
"""Time that mDNS gets to find a peer before a miner starts."""

_log = structlog.get_logger(__name__)


class FullNode:
    """Runs the services of a networked node. The caller adds the RPC server.

    Parameters
    ----------
    config
        The node's validated settings.
    version
        The agent string that the node announces to peers.
    progress
        Receives lines for the user: why the start waits, and later problems with peers, clock or port.
    capacity
        The miner's capacity in fuel per epoch, if its operator has chosen one. The caller declares it.

    Attributes
    ----------
    execution, chain, operations, transport, discovery, gossip, sync, access, miner, market, enclave, oracle
        The services, available between `start` and `stop`. `miner` is `None` unless the node mines,
        `market` unless it accepts jobs, `enclave` unless it accepts confidential ones, and `oracle` unless
        it is a reporter.
    standing
        The standing of the node's miner, or `None` if it has none or cannot read its chain.
    host
        Hosts web applications, if the miner does or did.
    faucet
        Gives coins to strangers, if the setting `faucet` is on.
    own_machine
        What native services share with the miner's native calls, if it has a jail.
    follower
        Follows a public network's file. It does nothing on other chains.
    fleet
        The miner's agents, if it takes any.
    native_problem
        Why a miner offers no native work although its owner consents, with the remedy; normally empty.
    programs, cache
        The module of each pinned program, and the folder for their compiled code.
    signers
        Stops the services that use the miner's keys. It closes first, or when another node has the keys.

    Examples
    --------
    >>> async def run(config: NodeConfig) -> None:
    ...     async with FullNode(config, "noria/0") as node:
    ...         print(node.chain.status)
    """

    spec: ChainSpec
    programs: dict[ProgramId, Path]
    execution: ExecutionChain
    chain: ConsensusChain
    operations: OperationPool
    transport: Transport
    discovery: Discovery
    gossip: Gossip
    steps: StepService
    sync: Sync
    splits: SplitWatch
    access: NodeAccess
    miner: ValidatorDuties | None
    market: MinerService | None
    registry_duty: RegistryDuty | None
    jury: JuryService | None
    enclave: NodeEnclave | None
    oracle: Reporter | None
    standing: MinerStanding | None = None
    rejoining: Rejoining | None = None
    host: Host | None = None
    faucet: Faucet | None = None
    own_machine: ServiceMachine | None = None
    gateway_url: str | None = None

    def __init__(
        self,
        config: NodeConfig,
        version: str,
        progress: Callable[[str], None] = lambda line: None,
        capacity: int | None = None,
    ) -> None:
        self.config = config
        self.version = version
        self.progress = progress
        self.folder = folder = NodeFolder(config.data_dir)
        self.cache = compiled_folder()
        self.disk = DiskWatch([folder.path, folder.engine, folder.jobs, folder.work, folder.oracle])
        self.miner = self.market = self.jury = self.enclave = self.oracle = None
        self.registry_duty = None
        self.follower = FileFollower(self)
        self._capacity = capacity
        self.native_problem = ""
        self.inhibitor: SleepInhibitor | None = None
        self.own_wallet: Callable[[], bytes | None] = lambda: None
        """Returns the address of the user's wallet, if there is one. It may read the disk."""
        self.fleet: FleetService | None = None
        self.started_seconds = time.time()
        self._stack = AsyncExitStack()
        self._blocked: frozenset[str] = frozenset()
        self._tasks = BackgroundTasks("node")
        self.signers = AsyncExitStack()
        self._problem: NodeError | None = None
        self._has_problem = asyncio.Event()

    async def start(self) -> None:
        """Start all services. A failed or cancelled start leaves none running.

        Raises
        ------
        NodeError, SpecError, TransportError
            If the configuration, the specification or a network address is unusable.
        KeyInUse
            If another node runs with this miner key. This node has signed nothing.
        StoreError, BlockStoreError, SlashingProtectionError, MinerJournalError
            If stored data is unusable. Each message gives the problem and the remedy on one line.
        """
        async with AsyncExitStack() as stack:
            await self._start(stack)
            self._stack = stack.pop_all()

    async def stop(self) -> None:
        """Stop all services, the miner first, and finish pending writes."""
        _log.info("node_stopping")
        await self._stack.aclose()
        _log.info("node_stopped")

    async def __aenter__(self) -> Self:
        """Start the node."""
        await self.start()
        return self

    async def __aexit__(self, *exception: object) -> None:
        """Stop the node."""
        await self.stop()

    @cached_property
    def links(self) -> Links:
        """The calls to hosts, which a started node's host and gateway share."""
        from noria.hosting.links import Links

        return Links(self.access, self.transport)

    @cached_property
    def service_links(self) -> Links:
        """The same for the calls about native services."""
        from noria.hosting.services.messages import service_links

        return service_links(self.links)

    def announce_rpc(self, port: int) -> None:
        """Put the RPC port on a started miner's card. Call this only if other machines can use the RPC."""
        if not 0 < port <= PORT_MAX:
            raise InvalidConfiguration(f"rpc_port: {port} is out of bounds, 1 to {PORT_MAX}")
        self.discovery.rpc_port = port

    async def check_reachable(self) -> None:
        """Ask the connected nodes to dial back. Do nothing if none of them offers that.

        Raises
        ------
        Unreachable
            If they cannot connect and no relay is available. The message names the port to forward.
        """
        await self.discovery.require_reachable()

    def stop_for(self, problem: NodeError) -> None:
        """End `fatal_problem` with a problem, unless the node is already stopping for another one."""
        if self._problem is None:
            self._problem = problem
            self._has_problem.set()

    async def fatal_problem(self) -> NodeError:
        """Wait until the node must stop, and return the reason. The miner no longer signs by then."""
        await self._has_problem.wait()
        assert self._problem is not None
        return self._problem

    # ------------------------------------------------------------ services

    async def _start(self, stack: AsyncExitStack) -> None:
        await self._open_folder(stack)
        key = await asyncio.to_thread(self._read_key)
        account = await asyncio.to_thread(account_key, self.config)
        folders = [self.folder.programs, *([self.config.programs] if self.config.programs else [])]
        self.programs, missing = await asyncio.to_thread(find_programs, self.spec, folders)

        engine = await self._open_engine(stack)
        await self._start_network(engine, key, stack)
        await self._start_execution(engine, missing, stack)
        await self._open_chain(stack)
        # Listeners must be registered before the chain starts.
        work = None if key is None else await self._open_work()
        miner = None if key is None else self._miner(key, work)
        self.follower.start(miner)
        await self._start_chain(key, stack)
        self._start_sync(stack)

        await stack.enter_async_context(self.signers)
        stack.push_async_callback(self._tasks.stop)
        sender = None if account is None or work is None else await self._start_jobs(account, work)
        if miner is not None:
            await self._start_miner(miner, sender)
        self._log_start()

    async def _open_folder(self, stack: AsyncExitStack) -> None:
        await self.follower.adopt()
        self.folder.lock()
        stack.callback(self.folder.release)
        self.rejoining = read_rejoining(self.folder.path)
        if self.rejoining is not None:
            bootstrap = dict.fromkeys([*self.rejoining.addresses, *self.config.bootstrap])
            self.config = replace(self.config, bootstrap=tuple(bootstrap))
        self.spec = await asyncio.to_thread(self.folder.specification, self.follower.given_spec)
        if pins_science(self.spec):
            require_science_memory()

    async def _open_engine(self, stack: AsyncExitStack) -> Engine:
        """Open the store. A thread cannot be cancelled, so a cancelled start waits for it and closes it."""
        opening = asyncio.create_task(asyncio.to_thread(open_engine, self.folder.engine, self.spec))

        async def close() -> None:
            await asyncio.wait([opening])
            if opening.exception() is None:
                await asyncio.to_thread(opening.result().close)

        stack.push_async_callback(close)
        return await asyncio.shield(opening)

    async def _start_network(self, engine: Engine, key: BlsSecretKey | None, stack: AsyncExitStack) -> None:
        """Start the transport and connect to peers. Each service registers its own request handlers later."""
        config = self.config
        parameters = self.spec.parameters
        genesis = engine.header(engine.genesis_hash)
        assert genesis is not None
        genesis_root = chain_rules(self.spec, genesis, BLS).genesis_root
        self._topics = topics = chain_topics(genesis_root)
        limits = config.transport_limits(is_public=self.spec.is_public)
        self.transport = await Transport.start(
            self.folder.seed(),
            TransportConfig(
                network=genesis_root.hex(),
                agent=self.version,
                topics=topic_specs(topics, parameters),
                protocols=(
                    *protocol_specs(topics, parameters),
                    *checkpoint_protocols(genesis_root, parameters),
                    light_protocol(genesis_root),
                    work_protocol(genesis_root),
                    steps_protocol(genesis_root),
                    oracle_protocol(genesis_root),
                    app_protocol(genesis_root),
                    service_protocol(genesis_root),
                    file_protocol(genesis_root),
                ),
                listen=config.listen,
                external=config.external,
                bootstrap=tuple(address for address in config.bootstrap if not has_name(address)),
                mdns=config.mdns,
                # The transport would dial any address that an inbound peer has advertised.
                peers_wanted=0 if config.seeds and not config.mdns else config.peers_wanted,
                limits=limits_with_room(limits, config.max_peers),
                # A laptop has a new peer ID for each job, so a group's limits must hold for every caller.
                relay=own_relay.LIMITS if self.spec.is_group else RelayLimits(),
            ),
        )
        stack.push_async_callback(self.transport.close)
        serve_spec(self.transport, topics, self.spec)
        bans = BanLogger(self.transport)
        bans.start()
        stack.push_async_callback(bans.stop)
        self.apply_blocked()
        miner = None if key is None else MinerKey(self.miner_address, key.secret)
        self.discovery = Discovery(self.transport, genesis_root, self.folder, miner, self.progress, config)
        self.discovery.start()
        stack.push_async_callback(self.discovery.stop)
        await asyncio.gather(self.discovery.seeds.resolve_all(), self.discovery.names.resolve_all())

    async def _start_execution(
        self, engine: Engine, missing: Sequence[ProgramId], stack: AsyncExitStack
    ) -> None:
        """Get a state and the pinned programs, and make sure that no other node has the miner's key."""
        guard = self.discovery.guard
        is_new = not engine.head.number
        await guard.check()
        await prepare_stores(self, engine)
        self.execution = await stack.enter_async_context(ExecutionChain(engine, self.spec))
        await self._share_programs(missing, stack)
        if has_science := pins_science(self.spec):
            await prepare_science(self.programs, self.progress)
        if missing or self.config.mdns or has_science or (is_new and engine.start_block):
            # The first check may have found no peer to ask.
            needs_peer = self.config.miner_keystore is not None and not self.transport.peers()
            await asyncio.sleep(MDNS_SECONDS if needs_peer else 0)
            await guard.check(dials_entries=False)
        guard.is_signing = True

    async def _share_programs(self, missing: Sequence[ProgramId], stack: AsyncExitStack) -> None:
        """Serve the local pinned programs and a miner's models, and fetch the missing programs."""
        files = ProgramFiles(self.programs)
        models = ModelStore(self.config.models)
        server = BlobServer(ModelFiles(models, others=files) if self.config.takes_jobs else files)
        self.transport.serve(BLOBS.name, server.answer)
        stack.callback(server.close)
        if missing and not (self.config.first_peers or self.config.mdns):
            raise ProgramsMissing(
                f"pinned program {format_data(missing[0])} is not on this machine and no peers are set:"
                " pass its folder with --programs, or add peers with --bootstrap"
            )
        if missing:
            self.progress("fetching the chain's programs from peers")
        self.programs |= await fetch_programs(
            self.transport, missing, self.folder.programs, progress=self.progress
        )

    async def _open_chain(self, stack: AsyncExitStack) -> None:
        """Start the workers that check certificates, and open the block store."""
        pool = await asyncio.to_thread(WorkerPool, CHECK_WORKERS, cache=self.cache)
        stack.push_async_callback(asyncio.to_thread, pool.close)
        runner = PoolRunner(pool, self.programs, cache=self.cache)
        retention = None if self.config.archive else Retention(self.config.keep_blocks_days)
        self.chain = await open_chain(
            self.execution,
            self.folder.blocks,
            wall=time.time,
            runner=runner,
            retention=retention,
            progress=self.progress,
        )
        stack.callback(self.chain.store.close)
        # Peers' requests read the store, so close the transport before the store.
        stack.push_async_callback(self.transport.close)
        self.operations = OperationPool(self.chain)

    async def _start_chain(self, key: BlsSecretKey | None, stack: AsyncExitStack) -> None:
        self.access = NodeAccess(self.chain, self.transport)
        self.gossip = Gossip(self.transport, self._topics, self.chain, self.operations)
        self.sync = Sync(self.transport, self._topics, self.chain, upgrades_of(self.spec))
        self.sync.forks.warns = not self.spec.is_public
        evictor = self.discovery.evictor
        evictor.rankings += [
            lambda: evictor.with_neighbours(self.market.requesters() if self.market else ()),
            lambda: self.gossip.block_sources,
        ]
        await self.chain.start(self.progress)
        stack.push_async_callback(self.chain.stop)
        self.steps = StepService(self.chain, self.transport)
        self.steps.start()
        self.chain.spawn(self.disk.run())
        if key is not None:
            await asyncio.to_thread(self._check_registered, key)

    def _start_sync(self, stack: AsyncExitStack) -> None:
        """Exchange blocks, cards and history with peers, and answer light clients."""
        self.splits = SplitWatch(
            self.transport, self._topics, self.chain, self.access, self.steps.store, lambda: named_nodes(self)
        )
        self.chain.spawn(self.splits.run())
        self.sync.on_status = self.splits.hear
        self.gossip.has_split = lambda peer: self.sync.forks.has_split(peer) or self.splits.excuses(peer)
        if self.rejoining is not None:
            finish_rejoining(self.folder.path, self.rejoining, self.chain, self.sync)
        self.gossip.start()
        stack.push_async_callback(self.gossip.stop)
        # The exchange of cards reads the chain, so discovery must also stop before the chain does.
        stack.push_async_callback(self.discovery.stop)
        self.discovery.start_cards(self.chain, self.access, self.sync)
        LightServer(self.chain, self.access).serve(self.transport)
        self.sync.start()
        stack.push_async_callback(self.sync.stop)
        self.backfill = share_history(self.transport, self._topics, self.chain, self.sync)

    async def _open_work(self) -> WorkArchive:
        quota_bytes = self.config.work_storage_bytes(is_public=self.spec.is_public)
        return await asyncio.to_thread(WorkArchive, self.folder.work, quota_bytes=quota_bytes)

    async def _start_jobs(self, account: PrivateKey, work: WorkArchive) -> TransactionSender:
        """Start the services that use the miner's account, and return the sender that they share."""
        sender = TransactionSender(self.access, account)
        if self.config.enclave:
            from noria.node.services.enclave import start_enclave

            self.enclave = await start_enclave(self, account, sender)
        self.market = await start_market(self, account, sender, work)
        self.jury = start_jury(self, account, sender)
        if self.config.oracle:
            from noria.node.services.oracle import start_reporter

            self.oracle = await start_reporter(self, account, sender)
        # A miner that no longer hosts must still start its host, which withdraws its offer.
        if self.config.hosting or self.folder.apps.exists():
            from noria.node.services.hosting import start_host

            self.host = start_host(self, account, sender)
        if self.config.faucet:
            from noria.node.faucet import start_faucet

            self.faucet = await start_faucet(self, sender)
        return sender

    def _log_start(self) -> None:
        status = self.chain.status
        _log.info(
            "node_started",
            chain=self.spec.name,
            genesis=self.chain.rules.genesis_root.hex(),
            peer=self.transport.peer_id,
            addresses=self.transport.addresses,
            height=status.head_height,
            final_epoch=status.finalised.epoch,
            miner=self.config.miner_address or "no",
            takes_jobs=self.market is not None,
        )
        if DEFENCES in missing_forks(self.spec):
            _log.warning("fork_missing", reason=f"{LACKS_DEFENCES}: run {UPGRADE_COMMANDS}")

    # ------------------------------------------------------------ the miner

    @property
    def miner_address(self) -> Address:
        """The account of a node that mines."""
        assert self.config.miner_address is not None
        return parse_address(self.config.miner_address)

    def spawn_signer(self, name: str, *duties: Coroutine[Any, Any, None]) -> None:
        """Run coroutines until `signers` closes."""
        tasks = BackgroundTasks(name)
        self.signers.push_async_callback(tasks.stop)
        for duty in duties:
            tasks.spawn(duty)

    def _read_key(self) -> BlsSecretKey | None:
        """Decrypt the key. Check a genesis miner's against the specification, before opening any store."""
        config = self.config
        if config.miner_keystore is None:
            return None
        assert config.password_file is not None
        key = read_keystore(config.miner_keystore, read_password_file(config.password_file))
        address = self.miner_address
        for miner in self.spec.miners:
            if miner.address == address:
                self._check_key(key, miner.bls_key)
        return key

    def _check_registered(self, key: BlsSecretKey) -> None:
        """Check the miner's key against its registration at the local head, if it has one."""
        view = self.chain.tree.view(self.chain.head.root)
        record = None if view is None else view.state.miner(self.miner_address)
        if record is not None:
            self._check_key(key, record.bls_key)

    def _check_key(self, key: BlsSecretKey, registered: BlsPublicKey) -> None:
        if registered != key.public_key:
            raise InvalidConfiguration(
                f"miner_keystore: {self.config.miner_keystore} is not the key with which"
                f" {self.config.miner_address} is registered: use the registered key's file"
            )

    def _miner(self, key: BlsSecretKey, work: WorkArchive | None) -> ValidatorDuties:
        config = self.config
        chain = self.chain
        address = self.miner_address
        protection = SlashingProtection(self.folder.journal, chain.rules.genesis_root, address, new_from=None)
        self._clock_guard = ClockGuard(
            chain,
            self.transport,
            address,
            protection,
            addresses=lambda: self.config.first_peers,
            expects_peers=bool(config.first_peers or config.mdns or self.discovery.known.addresses),
            trusts_clock=config.trust_clock,
        )
        recipient = None if config.fee_recipient is None else parse_address(config.fee_recipient)
        return ValidatorDuties(
            chain,
            self.operations,
            address,
            key,
            protection,
            work=work,
            fee_recipient=recipient,
            # A chain's only miner may never get a peer, so it insists on one only without a record.
            is_synced=lambda: self._is_synced() if protection.is_new else self.sync.has_all_heads,
        )

    def _is_synced(self) -> bool:
        """Return whether the node has every peer's head. A node that expects peers needs at least one."""
        return (
            bool(self.sync.peers or not (self.config.first_peers or self.config.mdns))
            and self.sync.has_all_heads
        )

    async def _start_miner(self, miner: ValidatorDuties, sender: TransactionSender | None) -> None:
        self._clock_guard.protect(miner.holds)
        self._tasks.spawn(self._clock_guard.run(self.sync.request_status))
        self.miner = miner
        task = self.chain.spawn(self._mine(miner))

        async def end() -> None:
            # Cancel under the chain's lock, so that a proposal is never interrupted halfway.
            async with self.chain.lock:
                task.cancel()
            await asyncio.gather(task, return_exceptions=True)

        self.signers.push_async_callback(end)
        self.registry_duty = await start_registry_duty(self, sender, self._capacity)
        self._tasks.spawn(self._guard_key())
        self._tasks.spawn(compile_python(self.programs, self.cache))
        await update_standing(self)
        self._tasks.spawn(follow_standing(self))

    async def _guard_key(self) -> None:
        """Stop signing if an earlier node with this key appears, as it can when a partition ends."""
        self._problem = await self.discovery.guard.watch(self.discovery.nodes)
        _log.error("key_in_use", reason=str(self._problem))
        self.operations.alarm_signer = self.market = self.jury = self.enclave = self.oracle = self.host = None
        try:
            await self.signers.aclose()
            await self.discovery.stop()
        finally:
            self._has_problem.set()

    async def _mine(self, miner: ValidatorDuties) -> None:
        # Catch up first: blocks on a stale head would be orphaned.
        if self.config.first_peers:
            await self._wait_until_synced(SYNC_IDLE_SLOTS * self.chain.rules.parameters.slot_seconds)
        await miner.run()

    async def _wait_until_synced(self, idle_seconds: float) -> None:
        """Wait until no peer is ahead or the head is recent. Give up if the head stops advancing.

        If all peers that are ahead are in backoff, wait for one backoff period: they may be the only source.
        """
        loop = asyncio.get_running_loop()
        height = -1
        until = 0.0
        may_extend = True
        while not self.sync.peers or self.sync.is_far_behind:
            now = loop.time()
            if self.chain.head.node.height != height:
                height = self.chain.head.node.height
                until = now + idle_seconds
                may_extend = True
            if may_extend and self.sync.is_backing_off:
                until = now + BACKOFF_SECONDS + STATUS_SECONDS + idle_seconds
                may_extend = False
            if now >= until:
                return
            await asyncio.sleep(POLL_SECONDS)

    # ------------------------------------------------------------ blocked peers

    def apply_blocked(self) -> None:
        """Reload the operator's list of blocked peers and update the bans."""
        try:
            wanted = self.folder.blocked_peers()
            for peer in self._blocked - wanted:
                self.transport.unban(PeerId(peer))
            for peer in wanted - self._blocked:
                self.transport.ban(PeerId(peer), FOREVER_SECONDS, "blocked by the operator")
        except Exception as error:
            # A mistake in the file must not stop a running node.
            _log.error("blocked_peers_unreadable", file=str(self.folder.blocked), reason=str(error))
            return
        if wanted != self._blocked:
            _log.info("peers_blocked", count=len(wanted))
        self._blocked = wanted
