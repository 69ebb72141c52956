"""Reviews and signs a network file on a founder's machine."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.upgrades import Upgrade, upgrades_of
from noria.network.joining.file_sources import (
    FILE_NAME,
    load_files,
    read_bounded,
    read_stored,
    source_urls,
    store_newest,
)
from noria.network.joining.network_file import (
    NetworkFile,
    NetworkFileError,
    WrongGenesisRoot,
    encode_text,
    parse_draft,
    text_digest,
)
from noria.node.storage.stored_chain import StoredChain
from noria.operate.miner.folder import NODE, read_account
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.file_lock import try_lock
from noria.primitives.disk.files import write_atomically
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hexes import format_data
from noria.primitives.keys import PrivateKey
from noria.primitives.times import DAY_SECONDS, format_iso_time

RECORD: Final = "signed-network-file.json"
"""The serial and the digest of the last text that this founder has signed."""
SEEDS_MIN: Final = 3
"""With fewer, two machines could mislead or shut out every newcomer. Four founders can drop a lost seed."""
SERIAL_STEP_MAX: Final = 1_000
"""A file with the highest serial could never be replaced, so nobody may jump there."""


class SigningRefused(OperationError):
    """The founder must not sign a text. Nothing was signed."""


class _LastSigned(msgspec.Struct, frozen=True):
    """The stored record of the last file that a founder has signed.

    It keeps the founder from signing two different files with one serial number.
    """

    serial: int
    digest: str


@dataclass(slots=True)
class FileSigner:
    """A founder's means to review and sign network files, while one command holds the folder's lock.

    Create it with `open_signer`.

    Attributes
    ----------
    current
        The newest known file with enough signatures, or None before the first one.
    """

    folder: Path
    chain: StoredChain
    key: PrivateKey
    last: _LastSigned
    current: NetworkFile | None

    @property
    def known_serial(self) -> int:
        """The highest serial that this founder has signed or seen published."""
        return max(self.last.serial, self.current.serial if self.current else 0)

    def read(self, path: Path) -> NetworkFile:
        """Read a file of this network, with any number of signatures."""
        try:
            return parse_draft(read_bounded(path), self.chain.genesis_root)
        except WrongGenesisRoot as error:
            raise BadArgument(
                f"{path} belongs to another chain than this founder's {format_data(self.chain.genesis_root)}:"
                " delete it if an earlier launch has left it, or compare the root with the other founders"
            ) from error
        except NetworkFileError as error:
            raise BadArgument(f"{path}: {error}") from error

    def look_up(self, report: Report) -> None:
        """Ask the published places for a newer file, because the notice rules compare with it."""
        if self.current is None:
            return
        files, failures = load_files(source_urls(self.current), self.chain.genesis_root)
        if failures and not files:
            report("warning", f"a file newer than serial {self.current.serial} may exist: {failures[0]}")
        self.current = max([self.current, *files], key=lambda file: file.serial)

    def text_for(
        self,
        serial: int,
        *,
        urls: Sequence[str],
        seeds: Sequence[str],
        rpc_urls: Sequence[str],
        contact: str,
        upgrades: Sequence[Upgrade],
    ) -> bytes:
        """Return a text with this node's genesis. It leaves out the programs that each operator chooses."""
        spec = replace(self.chain.spec, reporter_programs=())
        return encode_text(
            spec, serial=serial, urls=urls, seeds=seeds, rpc_urls=rpc_urls, contact=contact, upgrades=upgrades
        )

    def sign(
        self, draft: NetworkFile, path: Path, report: Report, confirm: Callable[[], None], *, is_halted: bool
    ) -> NetworkFile:
        """Check a draft, show its changes, and write it to `path` with this founder's signature.

        `confirm` raises to prevent the signature. A file with enough signatures also goes to the node.
        """
        is_published = self.current is not None and self.current.text == draft.text
        if self.current is not None and draft.serial <= self.current.serial and not is_published:
            raise SigningRefused(
                f"the network has another file with serial {self.current.serial}, so this one is outdated:"
                " run `noria network publish` again"
            )
        if self.key.address not in draft.signatures:
            self._check_serial(draft)
            self._check_content(draft, report)
            self._check_notice(draft, is_halted)
            report("block", "\n".join(_review(None if is_published else self.current, draft, self.key)))
            confirm()
            self._check_notice(draft, is_halted)  # The notice has shrunk while the founder was reading.
            # The record comes first, so that no crash can leave a signature that it does not know.
            record = _LastSigned(draft.serial, text_digest(draft.text).hex())
            with writing(self.folder / RECORD):
                write_atomically(self.folder / RECORD, msgspec.json.encode(record), sync="folder")
            draft = draft.signed_by(self.key)
        with writing(path):
            write_atomically(path, draft.data, sync="file", shared=True)
        if not draft.missing_signatures:
            store_newest(self.chain.node.path / FILE_NAME, draft)
        return draft

    def _check_notice(self, draft: NetworkFile, is_halted: bool) -> None:
        if self.current is None or self.current.text != draft.text:
            old = self.current.upgrades if self.current else upgrades_of(self.chain.spec)
            check_notice(old, draft.upgrades, time.time(), self.chain.newest_seconds if is_halted else None)

    def _check_serial(self, draft: NetworkFile) -> None:
        known = self.known_serial
        if draft.serial <= self.last.serial and self.last.digest != text_digest(draft.text).hex():
            raise SigningRefused(
                f"the file has serial {draft.serial}, but this founder has signed another text with serial"
                f" {self.last.serial}: run `noria network publish` again, with --serial {known + 1}"
            )
        if draft.serial > known + SERIAL_STEP_MAX:
            raise SigningRefused(
                f"the serial jumps from {known} to {draft.serial}, by more than {SERIAL_STEP_MAX}: ask for"
                " a lower one"
            )

    def _check_content(self, draft: NetworkFile, report: Report) -> None:
        if draft.unsupported is not None:
            raise SigningRefused(
                f"this Noria lacks {draft.unsupported}, or defines it differently: install the version with"
                " which the file was written"
            )
        shown = self.text_for(
            draft.serial,
            urls=draft.urls,
            seeds=draft.seeds,
            rpc_urls=draft.rpc_urls,
            contact=draft.contact,
            upgrades=draft.upgrades,
        )
        if shown != draft.text:
            raise SigningRefused(
                "the file holds something that this command cannot show: have it written by"
                " `noria network publish`, with this version of Noria"
            )
        count = len({seed.rpartition("/")[2] for seed in draft.seeds})
        if count < SEEDS_MIN or not draft.urls:
            raise SigningRefused(
                f"a file needs a --url and a --seed for each of at least {SEEDS_MIN} nodes, but this one"
                f" has {len(draft.urls)} and {count}: publish it again"
            )
        if count == SEEDS_MIN:
            report("warning", f"newcomers depend on only {count} seeds: add a node with --seed MULTIADDRESS")


@contextmanager
def open_signer(folder: Path) -> Iterator[FileSigner]:
    """Lock a founder's folder against other signing commands. Its node may be running."""
    chain = StoredChain(folder / NODE)
    if not chain.spec.is_public:
        raise OperationError(
            f"{chain.spec.name} is not public: only `network create --public` makes such a chain"
        )
    key = read_account(folder)
    if all(miner.address != key.address for miner in chain.spec.miners):
        raise OperationError(f"this machine is not a founder of {chain.spec.name}: run this on a founder")
    path = folder / f"{RECORD}.lock"
    with writing(path):
        lock = path.open("a")
    with lock:
        if not try_lock(lock):
            raise OperationError("another `noria network publish` or `sign` is running here: let it finish")
        current = read_stored(chain.node.path / FILE_NAME, chain.genesis_root)
        yield FileSigner(folder, chain, key, _read_record(folder / RECORD), current)


def seed_owners(spec: ChainSpec) -> dict[str, str]:
    """Return the founders' accounts by their peer ids."""
    return {miner.peer_id.decode(errors="replace"): checksum_address(miner.address) for miner in spec.miners}


def _read_record(path: Path) -> _LastSigned:
    try:
        return msgspec.json.decode(path.read_bytes(), type=_LastSigned)
    except FileNotFoundError:
        return _LastSigned(0, "")
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise SigningRefused(
            f"{path} cannot be read, so this founder cannot tell what it has signed: restore it, or delete it"
            " and sign only a serial above all earlier ones"
        ) from error


def _review(old: NetworkFile | None, new: NetworkFile, key: PrivateKey) -> list[str]:
    """List all that a file says, with a mark on each line that it adds or removes."""
    own = checksum_address(key.address)
    before = [] if old is None else _entries(old, own)
    after = _entries(new, own)
    compared = "" if old is None else f", compared with serial {old.serial}"
    return [
        f"{new.spec.name}, serial {new.serial}{compared}:",
        *(f"- {line}" for line in before if line not in after),
        *(f"{' ' if line in before else '+'} {line}" for line in after),
    ]


def _entries(file: NetworkFile, own_account: str) -> list[str]:
    owners = {
        peer: "this founder" if account == own_account else f"founder {account}"
        for peer, account in seed_owners(file.spec).items()
    }
    return [
        *(f"URL      {url}" for url in file.urls),
        *(f"seed     {seed} ({owners.get(seed.rpartition('/')[2], 'not a founder')})" for seed in file.seeds),
        *(f"RPC      {url}" for url in file.rpc_urls),
        *([f"contact  {file.contact}"] if file.contact else []),
        *(f"upgrade  {upgrade} (digest {upgrade.digest.hex()[:16]})" for upgrade in file.upgrades),
    ]


# The notice that operators must get of a change to the upgrades.


NOTICE_SECONDS: Final = 7 * DAY_SECONDS
"""Time for every operator to install a new version."""
FROZEN_SECONDS: Final = DAY_SECONDS
"""An upgrade that is this close cannot change. Clients refresh daily, so some would miss the change."""
HALTED_SECONDS: Final = 3_600
"""Time without a block after which founders may declare that the chain has halted."""


class NoticeTooShort(OperationError):
    """A change of the upgrades would come too late for some nodes."""


def check_notice(
    old: Sequence[Upgrade], new: Sequence[Upgrade], now_seconds: float, halted_since: int | None
) -> None:
    """Raise `NoticeTooShort` unless a schedule may replace another one now.

    `halted_since` is the time of the newest block, if the founder declares that the chain has halted. Such a
    chain needs no notice, but the rules of its blocks stay.
    """
    if halted_since is None:
        frozen_until = now_seconds + FROZEN_SECONDS
        earliest = now_seconds + NOTICE_SECONDS
    elif now_seconds - halted_since >= HALTED_SECONDS:
        frozen_until = halted_since
        earliest = now_seconds
    else:
        raise NoticeTooShort(
            "this node has a block from the last hour, so the chain has not halted: omit --halted"
        )
    for upgrade in old:
        if upgrade not in new and upgrade.seconds <= frozen_until:
            raise NoticeTooShort(
                f"the file changes {upgrade}, which has begun or is less than a day away: keep that upgrade"
            )
    for upgrade in new:
        if upgrade not in old and upgrade.seconds < earliest:
            raise NoticeTooShort(
                f"operators get too little notice of {upgrade}: publish a time after"
                f" {format_iso_time(earliest)}, late enough for the others to sign"
                + ("; if the chain has halted, pass --halted" if halted_since is None else "")
            )
