"""Makes a node follow its public network's file: the seeds, the upgrades and newer versions of the file.

A fork needs a new version of Noria, and so a restart. A node therefore adopts a schedule only at its start
(`adopt_file`). While it runs, `FileFollower` compares that schedule with the newest file. From the time at
which they differ, the node signs and imports nothing. So a late operator has no blocks to delete, and no
votes on a chain that the others have left.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from noria.consensus.slots import slot_start_seconds
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.upgrades import first_difference, upgrades_of
from noria.light.genesis import genesis_root_of
from noria.network.config import ProtocolSpec
from noria.network.discovery.outbound import named_peer
from noria.network.errors import TransportError
from noria.network.joining.file_sources import (
    FILE_NAME,
    Locator,
    parse_locator,
    read_stored,
    refresh_file,
    source_urls,
    store_newest,
)
from noria.network.joining.network_file import (
    FILE_BYTES_MAX,
    NetworkFile,
    NetworkFileError,
    parse_network_file,
)
from noria.network.peers import PeerEvent, PeerEventKind, PeerId, follow_peers
from noria.network.transport import Request
from noria.node.config import NodeConfig
from noria.node.errors import ChainMismatch, InvalidConfiguration
from noria.node.storage.data_dir import SPEC_FILE, save_spec
from noria.node.storage.node_folder import NodeFolder
from noria.node.storage.stored_chain import StoredChain
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.diagnostics.lazy_log import LazyLogger
from noria.primitives.errors import NodeError
from noria.primitives.hexes import format_data
from noria.primitives.times import format_time
from noria.primitives.types import Hash32

if TYPE_CHECKING:
    from noria.chain.validator.duties import ValidatorDuties
    from noria.node.full import FullNode

REFRESH_SECONDS: Final = 3_600.0
POLL_SECONDS: Final = 30.0
"""Pause between looks at the seeds' files and at the stored copy, which `noria network sign` may replace."""
SERIAL_BYTES: Final = 4

_T = TypeVar("_T")
_log = LazyLogger(__name__)


class UpgradeNeeded(NodeError):
    """The node cannot follow its network until the operator acts."""


def file_protocol(genesis_root: Hash32) -> ProtocolSpec:
    """Return the protocol in which a peer sends its serial, and gets a newer file or an empty answer."""
    return ProtocolSpec(f"/noria/{genesis_root.hex()[:16]}/network-file/1", SERIAL_BYTES, FILE_BYTES_MAX)


def adopt_file(config: NodeConfig) -> NetworkFile | None:
    """Refresh the file and store its schedule in the unlocked folder. Return None if the node has no file.

    Raises
    ------
    InvalidConfiguration, ChainMismatch
        If the first file cannot be fetched, or the folder holds another chain.
    UpgradeNeeded
        If the folder's blocks contradict the schedule, or a new node cannot execute today's blocks.
    """
    path = config.data_dir
    has_chain = (path / SPEC_FILE).exists()
    own = [NodeFolder(path).specification(None)] if has_chain else []
    own += [ChainSpec.load(config.spec, is_stored=has_chain)] if config.spec else []
    try:
        file = _refresh(config, genesis_root_of(own[0]) if own else None)
    except NetworkFileError as error:
        raise InvalidConfiguration(f"network: {error}") from error
    if file is None:
        return None
    if not all(file.spec.is_same_chain(spec) for spec in own):
        raise ChainMismatch(f"{path} or --spec has another chain than the network file: use a new folder")
    if not has_chain:
        save_spec(path, listed_spec(own[0], file) if own else file.spec)
    _adopt_schedule(StoredChain(path), file)
    return file


def listed_spec(own: ChainSpec, file: NetworkFile) -> ChainSpec:
    """Return a node's specification with the file's schedule. The programs that it needs stay the same."""
    return replace(file.spec, reporter_programs=own.reporter_programs)


def _adopt_schedule(chain: StoredChain, file: NetworkFile) -> None:
    wanted = listed_spec(chain.spec, file)
    lacking = file.unsupported
    # Such a node would start at a checkpoint whose state it cannot continue.
    if lacking and lacking.seconds <= time.time() and chain.newest_seconds == chain.spec.timestamp:
        raise UpgradeNeeded(f"{wanted.name} has {lacking}, which this Noria lacks: install a newer version")
    # Nobody should delete blocks for a schedule that is incomplete. `FileFollower` holds such a node.
    if wanted == chain.spec or (lacking and chain.is_late_for(wanted)):
        return

    def refuse() -> None:
        raise UpgradeNeeded(
            f"{chain.obstacle(wanted)} than those of the network file: to delete them and sync again, run"
            f" `noria chain upgrade --dir {chain.node.path}`"
        )

    try:
        chain.store(wanted, refuse)
    except ChainMismatch as error:
        # This start rebuilds the engine's store, and `FileFollower` asks for another one.
        _log.warning("schedule_not_adopted", reason=str(error))
        return
    _log.info("schedule_adopted", upgrades=[str(upgrade) for upgrade in upgrades_of(wanted)])


def _refresh(config: NodeConfig, root: Hash32 | None) -> NetworkFile | None:
    """Ask all known places for the file of the chain `root`. Return None if no place is known."""
    path = config.data_dir / FILE_NAME
    if config.network is not None:
        locator = parse_locator(config.network)
    elif (stored := read_stored(path, root)) is not None:
        locator = Locator(next(iter(source_urls(stored)), str(path)))
    else:
        return None
    if root and locator.root and locator.root != root:
        raise ChainMismatch(
            f"{config.data_dir} or --spec has the chain {format_data(root)}, but --network names another:"
            " use a new folder"
        )
    result = refresh_file(Locator(locator.place, root or locator.root), path)
    if not result.is_confirmed:
        reason = "; ".join(result.failures) or "every place has an older file"
        _log.warning("network_file_not_refreshed", serial=result.file.serial, reason=reason)
    return result.file


async def _in_daemon(call: Callable[[], _T]) -> _T:
    """Run a call that waits for servers, without delaying the node's exit."""
    return await asyncio.wrap_future(call_in_daemon(call, "network-file"))


class FileFollower:
    """The service that keeps a running node's copy of the network file current, and serves it to peers.

    From the time at which the node's schedule of forks differs from the file's, it stops the node from
    signing and from importing blocks.

    Attributes
    ----------
    file
        The newest valid file. It is None until the founders have published one.
    problem
        How the node's schedule differs from the file's, with the remedy; normally empty.
    """

    def __init__(self, node: FullNode) -> None:
        self._node = node
        self._path = node.folder.path / FILE_NAME
        self._halt_seconds: float = math.inf
        self._stored_at = 0
        self._greeted: set[PeerId] = set()
        """The new peers whose answers are outstanding, so that reconnecting cannot multiply the checks."""
        self.file: NetworkFile | None = None
        self.problem = ""

    async def adopt(self) -> None:
        """Run `adopt_file`, and add the file's seeds to the node's settings."""
        config = self._node.config
        if config.network is not None or self._path.exists():
            self.file = await _in_daemon(lambda: adopt_file(config))
        if self.file is not None:
            self._replace_seeds((), self.file.seeds)

    @property
    def given_spec(self) -> Path | None:
        """The setting ``spec``, unless a file has decided the schedule."""
        return self._node.config.spec if self.file is None else None

    def start(self, miner: ValidatorDuties | None) -> None:
        """Follow the file until the chain stops. Call this before the node signs or imports anything."""
        node = self._node
        if not node.spec.is_public:
            return
        node.chain.importer.hold = self.hold
        if miner is not None:
            miner.holds.add(self.hold)
        if self.file is not None:
            self._compare_schedules(self.file)
        node.transport.serve(self._protocol, self._answer)
        node.chain.spawn(self._run())
        node.chain.spawn(follow_peers(node.transport, self._greet_all, self._peer_changed))

    @property
    def _root(self) -> Hash32:
        return self._node.chain.rules.genesis_root

    @property
    def _protocol(self) -> str:
        return file_protocol(self._root).name

    def hold(self, slot: int) -> str | None:
        """Return why the node must neither sign in a slot nor import its blocks, or None."""
        spec = self._node.spec
        is_held = slot_start_seconds(spec.parameters, spec.timestamp, slot) >= self._halt_seconds
        return self.problem if is_held else None

    def is_holding(self) -> bool:
        """Return whether the node has stopped at an upgrade."""
        return self.hold(self._node.chain.slot) is not None

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time() + REFRESH_SECONDS
        while True:
            await asyncio.sleep(POLL_SECONDS)
            await self.poll()
            if loop.time() >= due:
                due = loop.time() + REFRESH_SECONDS
                await self.refresh()

    async def refresh(self) -> None:
        """Ask the file's web servers. A failure changes nothing."""
        try:
            self._accept(await _in_daemon(lambda: _refresh(self._node.config, self._root)))
        except (NetworkFileError, NodeError) as error:
            _log.warning("network_file_not_refreshed", reason=str(error))

    async def poll(self) -> None:
        """Read a changed stored copy, and ask the connected seeds and founders for a newer file."""
        with suppress(OSError, NetworkFileError):
            changed_at = self._path.stat().st_mtime_ns
            if changed_at != self._stored_at:
                self._accept(await asyncio.to_thread(read_stored, self._path, self._root))
                self._stored_at = changed_at
        peers = [info.peer for info in self._node.transport.peers()]
        await asyncio.gather(*map(self._ask, filter(self._is_source, peers)))

    def _is_source(self, peer: PeerId) -> bool:
        """Return whether a peer is a seed or a founder. Checking strangers' forged files would take time."""
        is_seed = any(named_peer(seed) == peer for seed in self._node.config.seeds)
        return is_seed or any(miner.peer_id == peer.encode() for miner in self._node.spec.miners)

    def _greet_all(self) -> None:
        for info in self._node.transport.peers():
            self._greet(info.peer)

    def _peer_changed(self, event: PeerEvent) -> None:
        if event.kind is PeerEventKind.IDENTIFIED:
            self._greet(event.peer)

    def _greet(self, peer: PeerId) -> None:
        """Ask a new peer at once. After a missed upgrade, it disconnects long before the next `poll`."""
        if peer not in self._greeted and self._is_source(peer):
            self._greeted.add(peer)
            self._node.chain.spawn(self._ask(peer)).add_done_callback(lambda _: self._greeted.discard(peer))

    @property
    def _serial(self) -> int:
        return 0 if self.file is None else self.file.serial

    async def _ask(self, peer: PeerId) -> None:
        try:
            data = await self._node.transport.request(
                peer, self._protocol, self._serial.to_bytes(SERIAL_BYTES)
            )
            if data:
                file = await asyncio.to_thread(parse_network_file, data, self._root)
                # The hold must not depend on the disk.
                self._accept(file)
                await asyncio.to_thread(store_newest, self._path, file)
        except TransportError as error:
            _log.debug("network_file_not_asked", peer=peer, reason=str(error))
        except NetworkFileError as error:
            _log.warning("network_file_not_refreshed", peer=peer, reason=str(error))

    async def _answer(self, request: Request) -> bytes:
        return self.file.data if self.file and self.file.serial > int.from_bytes(request.data) else b""

    def _accept(self, file: NetworkFile | None) -> None:
        # An older file still has valid signatures, so only its serial keeps a peer from replaying it.
        if file is None or file.serial <= self._serial:
            return
        self._replace_seeds(() if self.file is None else self.file.seeds, file.seeds)
        self._node.discovery.seeds.replace(self._node.config.seeds)
        self.file = file
        self._compare_schedules(file)

    def _replace_seeds(self, old: Sequence[str], new: Sequence[str]) -> None:
        config = self._node.config
        kept = [seed for seed in config.seeds if seed not in old]
        self._node.config = replace(config, seeds=tuple(dict.fromkeys((*new, *kept))))

    def _compare_schedules(self, file: NetworkFile) -> None:
        node = self._node
        _log.info("network_file_followed", serial=file.serial)
        seconds = first_difference(upgrades_of(node.spec), file.upgrades)
        self._halt_seconds = math.inf if seconds is None else seconds
        self.problem = "" if seconds is None else _describe(file, seconds)
        if self.problem:
            _log.warning("upgrade_needed", reason=self.problem)
            node.progress(self.problem)


def _describe(file: NetworkFile, seconds: int) -> str:
    effect = f"from {format_time(seconds)}, this node signs nothing and imports no block"
    if file.unsupported is None:
        return f"the network file has changed the upgrades, so {effect}: restart it to adopt them"
    return (
        f"the network file lists {file.unsupported}, which this Noria lacks or defines differently, so"
        f" {effect}: install the version that the founders name, and restart the node"
    )
