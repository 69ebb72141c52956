"""The layout and the lock of a full node's data directory.

It contains ``chain.json`` (the specification), ``store/`` (the engine's store), ``blocks.sqlite``,
``identity`` (the seed of the peer id), ``known-peers``, ``blocked-peers`` and ``address.json`` (the listening
addresses). A miner adds ``journal`` (slashing protection), ``work/``, ``jobs/`` and the files of
`noria.market.miner.pause`, a reporter ``oracle/``, a host ``apps/`` and a miner with agents ``fleet/``.
"""

from __future__ import annotations

import os
import secrets
import shutil
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, TextIO

import msgspec

from noria._core import Engine, StoreUnsettled
from noria.chain.group.consent import read_lost, withdraw_lost
from noria.chain.step_store import FILE_NAME as STEPS_FILE
from noria.execution.spec.chain_spec import ChainSpec, SpecError
from noria.node.errors import ChainMismatch, InvalidConfiguration
from noria.node.storage import old_chain
from noria.node.storage.data_dir import SPEC_FILE, UnusableDataDirectory, save_spec, store_path
from noria.primitives.decoding import decode_text
from noria.primitives.disk.file_lock import lock_as_owner
from noria.primitives.disk.files import sync_folder, write_atomically
from noria.primitives.errors import NodeError

SEED_BYTES: Final = 32
BLOCKED_MAX: Final = 4_096
SEED_MODE: Final = 0o600
SQLITE_ENDINGS: Final = ("", "-wal", "-shm", "-journal")
RESYNC_FOLDER: Final = "resync"
"""While it holds a specification, the stores are void: the next process deletes them and adopts that one."""


class DataDirectoryInUse(NodeError):
    """Another process uses the folder."""


class RecordedAddress(msgspec.Struct, frozen=True):
    """The RPC URL, the peer id and the addresses for peers that a running node has recorded."""

    rpc: str
    peer_id: str | None = None
    addresses: tuple[str, ...] = ()


@dataclass(slots=True)
class NodeFolder:
    """The paths in the data directory ``path``, and the lock that limits it to one process."""

    path: Path
    _lock: TextIO | None = field(default=None, repr=False)

    @property
    def engine(self) -> Path:
        """The engine's store."""
        return store_path(self.path)

    @property
    def blocks(self) -> Path:
        """The block store."""
        return self.path / "blocks.sqlite"

    @property
    def journal(self) -> Path:
        """The miner's signing record, for slashing protection."""
        return self.path / "journal"

    @property
    def work(self) -> Path:
        """The archive of the miner's credited work."""
        return self.path / "work"

    @property
    def jobs(self) -> Path:
        """The miner's job journal and the requesters' uploads."""
        return self.path / "jobs"

    @property
    def job_journal(self) -> Path:
        """The miner's assignments, receipts and stored orders."""
        return self.jobs / "journal.sqlite"

    @property
    def native(self) -> Path:
        """The packages, files and results of native calls."""
        return self.jobs / "native"

    @property
    def oracle(self) -> Path:
        """The reporter's signed observations and their records."""
        return self.path / "oracle"

    @property
    def apps(self) -> Path:
        """The stores of the applications that the miner hosts."""
        return self.path / "apps"

    @property
    def fleet(self) -> Path:
        """The tickets of the miner's agents, and the identity of their port."""
        return self.path / "fleet"

    @property
    def fleet_status(self) -> Path:
        """The file that lists the running miner's agents."""
        return self.fleet / "status.json"

    @property
    def programs(self) -> Path:
        """Pinned modules that are not bundled with the package."""
        return self.path / "programs"

    @property
    def blocked(self) -> Path:
        """The ids of blocked peers, one per line. The node reads the file at the start and on SIGHUP."""
        return self.path / "blocked-peers"

    @property
    def known_peers(self) -> Path:
        """The addresses of recent peers, which the node dials at the start."""
        return self.path / "known-peers"

    @property
    def address(self) -> Path:
        """The file with the running node's addresses."""
        return self.path / "address.json"

    def lock(self) -> None:
        """Create the folder and lock it for this process. Finish an interrupted removal of its chain.

        Raises
        ------
        DataDirectoryInUse
            If another process holds the lock.
        UnusableDataDirectory
            If the folder cannot be created or written.
        """
        try:
            self.path.mkdir(parents=True, exist_ok=True)
            file = (self.path / "lock").open("a+")
            holder = lock_as_owner(file)
        except OSError as error:
            raise UnusableDataDirectory(
                f"data directory {self.path} cannot be used: {error.strerror}; fix it or choose another"
            ) from error
        if holder:
            raise DataDirectoryInUse(
                f"data directory {self.path} is in use by process {holder}: stop it, or choose another"
            )
        self._lock = file
        with suppress(OSError):
            self.fleet_status.unlink()  # A killed node has left it.
        old_chain.finish_moving(self.path, self._chain_files())
        if self.is_discarding:
            self._finish_discarding()

    def release(self) -> None:
        """Remove the address file and release the lock."""
        self.address.unlink(missing_ok=True)
        if self._lock is not None:
            self._lock.close()
            self._lock = None

    def specification(self, given: Path | None) -> ChainSpec:
        """Return the stored chain specification. In a new folder, store ``given`` first.

        If ``given`` only adds or changes forks that are still to come, it replaces the stored one.

        Raises
        ------
        ChainMismatch
            If ``given`` is another chain, or lacks a scheduled fork.
        StoreForeign
            If ``given`` changes the forks of stored blocks.
        InvalidConfiguration
            If the folder is new and ``given`` is `None`.
        SpecError
            If either specification is damaged.
        """
        path = self.path / SPEC_FILE
        is_stored = path.exists()
        wanted = None if given is None else ChainSpec.load(given, is_stored=is_stored)
        if is_stored:
            try:
                saved = ChainSpec.load(path, is_stored=True)
            except SpecError as error:
                advice = "if the file is damaged, replace only it, with that of another node of the chain"
                raise SpecError(f"{error}; {advice}") from error
            if wanted is None or wanted.to_json() == saved.to_json():
                return saved
            if not wanted.is_same_chain(saved):
                raise ChainMismatch(
                    f"{self.path} holds the chain {saved.name!r}, whose specification differs from {given}: "
                    "omit --spec or use another directory"
                )
            if dropped := saved.forks[len(wanted.forks) :]:
                # An outdated file must not cancel a fork unnoticed.
                raise ChainMismatch(
                    f"{self.path} has scheduled the fork {dropped[0][0]}, which the given specification"
                    f" lacks: give the current one, which is {path}, or omit --spec"
                )
            return self.reschedule(wanted)
        if wanted is None:
            raise InvalidConfiguration(f"spec: is missing; {self.path} holds no chain yet: give --spec FILE")
        return save_spec(self.path, wanted)

    def reschedule(self, wanted: ChainSpec) -> ChainSpec:
        """Store another schedule of the same chain, or raise `StoreForeign` if it changes a stored block."""
        unchecked = ChainMismatch(
            f"{self.engine} must be rebuilt before forks can change: start the node once with its old forks"
        )
        if self.blocks.exists() and not self.engine.exists():
            raise unchecked
        try:
            Engine(str(self.engine), wanted.engine_json()).close()
        except StoreUnsettled as error:
            raise unchecked from error
        return save_spec(self.path, wanted, replace=True)

    def discard_chain(self, wanted: ChainSpec) -> None:
        """Delete a locked folder's blocks and states, and store another schedule of the same chain.

        The first write decides, so a crash leaves either the old chain or a folder that `lock` completes.
        """
        save_spec(self.path / RESYNC_FOLDER, wanted, replace=True)
        sync_folder(self.path)
        self._finish_discarding()

    @property
    def is_discarding(self) -> bool:
        """Whether a `discard_chain` has begun and not finished."""
        return (self.path / RESYNC_FOLDER / SPEC_FILE).exists()

    def set_chain_aside(self, choice: old_chain.Rejoining) -> None:
        """Move a locked folder's chain aside for a peer's. Raises `OSError` and `UnusableDataDirectory`."""
        # The miners that this side has declared lost are the ones that it now joins.
        if lost := read_lost(self.journal):
            withdraw_lost(self.journal, lost)
        # A host deletes the applications and versions that its final chain lacks.
        old_chain.decide(self.path, choice, copied=[self.apps])
        old_chain.finish_moving(self.path, self._chain_files())

    def _chain_files(self) -> Iterator[Path]:
        # Peers would ban this node for the steps of the old branch.
        databases = [name + end for name in (self.blocks.name, STEPS_FILE) for end in SQLITE_ENDINGS]
        for pattern in (f"{self.engine.name}/*", *databases):
            yield from list(self.path.glob(pattern))

    def _finish_discarding(self) -> None:
        try:
            for file in self._chain_files():
                if file.is_dir():
                    shutil.rmtree(file)
                else:
                    file.unlink()
            with suppress(OSError):
                self.engine.rmdir()  # A link to another disk stays.
            sync_folder(self.path)
            (self.path / RESYNC_FOLDER / SPEC_FILE).replace(self.path / SPEC_FILE)
            sync_folder(self.path)
            shutil.rmtree(self.path / RESYNC_FOLDER)
        except OSError as error:
            raise UnusableDataDirectory(
                f"the old blocks in {self.path} cannot be deleted: {error.strerror}; fix it and try again"
            ) from error

    def seed(self) -> bytes:
        """Return the secret seed of the peer id, creating it on the first start.

        Raises
        ------
        UnusableDataDirectory
            If the identity file is damaged or inaccessible.
        """
        path = self.path / "identity"
        try:
            if not path.exists():
                self.write_seed(secrets.token_bytes(SEED_BYTES))
            seed = path.read_bytes()
        except OSError as error:
            raise UnusableDataDirectory(
                f"{path}: {error.strerror}; fix it, or remove it for a new peer id"
            ) from error
        if len(seed) != SEED_BYTES:
            raise UnusableDataDirectory(f"{path}: is damaged; restore it, or remove it for a new peer id")
        return seed

    def write_seed(self, seed: bytes) -> None:
        """Store the secret seed of the peer id."""
        self.path.mkdir(parents=True, exist_ok=True)
        write_atomically(self.path / "identity", seed, sync="file", mode=SEED_MODE)

    def blocked_peers(self) -> frozenset[str]:
        """Return the ids of the blocked peers; empty if the file is missing."""
        try:
            lines = decode_text(self.blocked.read_bytes(), is_lossy=True).splitlines()
        except FileNotFoundError:
            return frozenset()
        return frozenset(line.strip() for line in lines[:BLOCKED_MAX] if line.strip())

    def read_address(self) -> RecordedAddress | None:
        """Return what `write_address` wrote, or None. A node that was killed has left its file behind."""
        try:
            return msgspec.json.decode(self.address.read_bytes(), type=RecordedAddress)
        except (OSError, ValueError):
            return None

    def write_address(self, **values: object) -> None:
        """Write the node's process id and addresses atomically, for the user's other programs."""
        write_atomically(self.address, msgspec.json.encode({"pid": os.getpid(), **values}), sync="nothing")
