"""A public network's file: its genesis, seeds and upgrades, signed by its founders.

The file is JSON with two members. ``network`` is the *text*, and ``signatures`` maps founders' accounts to
their signatures of the text's exact bytes. The founders are the genesis miners of the specification in the
text, so a file proves nothing until its genesis root equals one that the reader already trusts.

`parse_network_file` accepts a file with more than half of the signatures. `parse_draft` also accepts one that
is still collecting them. `file_sources` fetches and stores files.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address
from typing import Any, Final

import msgspec

from noria._core import NoriaError, StoreError
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.checks import SpecError, read_address, read_bytes
from noria.execution.spec.forks import FORKS, FOUNDERS_MAX, MAX_TIMESTAMP_SECONDS
from noria.execution.spec.parsing import parse_json
from noria.execution.spec.upgrades import Upgrade, cancelled, upgrades_of
from noria.light.genesis import genesis_root_of
from noria.primitives.decoding import decode_text
from noria.primitives.errors import Error
from noria.primitives.hashes import keccak256
from noria.primitives.hexes import format_data
from noria.primitives.keys import InvalidKey, PrivateKey, recover_address
from noria.primitives.text import one_line
from noria.primitives.types import Address, Hash32, Signature

NETWORK_TAG: Final = b"noria/network/1"
FILE_BYTES_MAX: Final = 256 << 10
"""The file of 64 founders needs about a quarter of this."""
SERIAL_MAX: Final = 2**31 - 1
URLS_MAX: Final = 8
SEEDS_MAX: Final = 32
UPGRADES_MAX: Final = 64
CHARACTERS_MAX: Final = 300
"""The longest URL or address."""

# Users paste these strings into shells, and pages show them. So none may contain a space, a quote, a control
# character or a shell's operator.
_NAME: Final = r"(?:[A-Za-z0-9][A-Za-z0-9-]{0,62}\.)*+[A-Za-z0-9][A-Za-z0-9-]{0,62}"
_URL: Final = re.compile(
    rf"https?://(?:{_NAME}|\[(?P<ip6>[0-9A-Fa-f:.]+)\])(?::(?P<port>[0-9]{{1,5}}))?(?:/[\w.~%/:@+=,?-]*)?",
    re.ASCII,
)
_CONTACT: Final = re.compile(rf"{_URL.pattern}(?:#[\w.~%/:@+=,#-]*)?|mailto:[\w.+-]+@{_NAME}", re.ASCII)
_SEED: Final = re.compile(
    rf"/(?:dns[46]?/{_NAME}|ip4/(?P<ip4>[0-9.]+)|ip6/(?P<ip6>[0-9A-Fa-f:.]+))/tcp/(?P<port>[0-9]{{1,5}})"
    r"/p2p/12D3KooW[1-9A-HJ-NP-Za-km-z]{44}"
)
_FORK_NAME: Final = re.compile(r"[a-z][a-z0-9-]{0,31}")


class NetworkFileError(Error):
    """A network file cannot be used. The subclass gives the reason."""


class InvalidNetworkFile(NetworkFileError):
    """The file is malformed, exceeds a limit or has a wrong signature."""


class TooFewSignatures(InvalidNetworkFile):
    """At most half of the founders have signed the file."""


class WrongGenesisRoot(NetworkFileError):
    """The file has another genesis root than the expected one."""


@dataclass(frozen=True, slots=True)
class NetworkFile:
    """A public network's file, whose content and signatures have been verified.

    Attributes
    ----------
    serial
        Grows with each new text.
    urls
        Where the founders publish the file.
    spec
        The specification, with the listed upgrades that precede `unsupported`.
    seeds
        Multiaddresses of nodes, each with its peer id. They may contain host names.
    rpc_urls
        Public JSON-RPC endpoints.
    contact
        A URL at which people can ask for coins, or an empty string.
    upgrades
        All upgrades after genesis, oldest first.
    unsupported
        The first upgrade that this version of Noria lacks, or for which it computes another digest.
    text
        The signed bytes.
    """

    serial: int
    urls: tuple[str, ...]
    spec: ChainSpec = field(repr=False)
    seeds: tuple[str, ...]
    rpc_urls: tuple[str, ...]
    contact: str
    upgrades: tuple[Upgrade, ...]
    unsupported: Upgrade | None
    genesis_root: Hash32
    text: bytes = field(repr=False)
    signatures: Mapping[Address, Signature] = field(repr=False)

    @property
    def founders(self) -> tuple[Address, ...]:
        """The accounts that may sign."""
        return tuple(miner.address for miner in self.spec.miners)

    @property
    def missing_signatures(self) -> int:
        """How many more founders must sign, until more than half have."""
        return max(len(self.founders) // 2 + 1 - len(self.signatures), 0)

    @property
    def data(self) -> bytes:
        """The whole file."""
        return encode_file(self.text, self.signatures)

    def signed_by(self, key: PrivateKey) -> NetworkFile:
        """Return the file with one more signature. The key must be a founder's."""
        signature = key.sign(text_digest(self.text))
        return replace(self, signatures={**self.signatures, key.address: signature})


class _ListedUpgrade(msgspec.Struct):
    """One upgrade as the file lists it: the names of its forks, its Unix time and its digest."""

    names: tuple[str, ...]
    time: int
    digest: str


class _NetworkFileBody(msgspec.Struct):
    """The signed part of a network file, before its values are checked.

    Unknown members are ignored, so that a node can still learn from a newer file that it is outdated.
    """

    serial: int
    urls: tuple[str, ...]
    seeds: tuple[str, ...]
    rpc_urls: tuple[str, ...]
    contact: str
    upgrades: tuple[_ListedUpgrade, ...]
    spec: dict[str, Any]


class _Envelope(msgspec.Struct, forbid_unknown_fields=True):
    """The outer object of a network file. `network` stays raw, because the signatures cover its bytes."""

    network: msgspec.Raw
    signatures: dict[str, str]


def text_digest(text: bytes) -> Hash32:
    """Return what a founder signs: ``K("noria/network/1" ‖ text)``."""
    return keccak256(NETWORK_TAG + text)


def encode_text(
    spec: ChainSpec,
    *,
    serial: int,
    urls: Sequence[str],
    seeds: Sequence[str],
    rpc_urls: Sequence[str],
    contact: str,
    upgrades: Sequence[Upgrade],
) -> bytes:
    """Return a text without checking it. Only `upgrades` counts, not the later forks of `spec`."""
    # An older version could not read a specification that names a fork which it lacks.
    genesis = msgspec.json.decode(cancelled(spec, spec.timestamp).to_json())
    listed = tuple(_ListedUpgrade(each.names, each.seconds, format_data(each.digest)) for each in upgrades)
    text = _NetworkFileBody(serial, tuple(urls), tuple(seeds), tuple(rpc_urls), contact, listed, genesis)
    return msgspec.json.format(msgspec.json.encode(text), indent=2)


def encode_file(text: bytes, signatures: Mapping[Address, Signature]) -> bytes:
    """Return the file of a text and its signatures."""
    signed = {format_data(account): format_data(signatures[account]) for account in sorted(signatures)}
    block = msgspec.json.format(msgspec.json.encode(signed), indent=2)
    return b'{"signatures": ' + block + b',\n"network": ' + text + b"}\n"


def parse_network_file(data: bytes, root: bytes | None) -> NetworkFile:
    """Verify an untrusted file. Without a genesis `root`, the caller trusts the place that it came from.

    Raises
    ------
    InvalidNetworkFile
        If the file is invalid. `TooFewSignatures` is a subclass.
    WrongGenesisRoot
        If it belongs to another chain than `root`.
    """
    file = parse_draft(data, root)
    if file.missing_signatures:
        raise TooFewSignatures(
            f"only {len(file.signatures)} of the {len(file.founders)} founders have signed it:"
            f" {file.missing_signatures} more must run `noria network sign`"
        )
    return file


def parse_draft(data: bytes, root: bytes | None) -> NetworkFile:
    """Verify a file as `parse_network_file` does, but accept any number of signatures."""
    if len(data) > FILE_BYTES_MAX:
        raise InvalidNetworkFile(f"it is not a network file: it has more than {FILE_BYTES_MAX:,} bytes")
    try:
        # This pass rejects deep nesting, and duplicate members, which two parsers could read differently.
        parse_json(data)
        envelope = msgspec.json.decode(decode_text(data), type=_Envelope)
        file = _read(bytes(envelope.network), envelope.signatures)
    except (SpecError, NoriaError, msgspec.DecodeError, UnicodeError) as error:
        raise InvalidNetworkFile(f"it is not a valid network file: {one_line(str(error))[:300]}") from error
    if root is not None and file.genesis_root != root:
        raise WrongGenesisRoot(
            f"it belongs to the chain {format_data(file.genesis_root)}, not to {format_data(root)}:"
            " check the address with the founders"
        )
    return file


def is_url(text: str) -> bool:
    """Return whether a network file may list this URL."""
    return _matches(_URL, text)


def _read(text: bytes, signatures: Mapping[str, str]) -> NetworkFile:
    """Check a text, with the cheap checks first. Raise `SpecError` for an invalid field."""
    raw = msgspec.json.decode(text, type=_NetworkFileBody)
    if not 1 <= raw.serial <= SERIAL_MAX:
        raise SpecError(f"serial: must be from 1 to {SERIAL_MAX}")
    _check_list("urls", raw.urls, _URL, URLS_MAX, "https://example.org/network.json")
    _check_list("rpc_urls", raw.rpc_urls, _URL, URLS_MAX, "https://rpc.example.org")
    _check_list("seeds", raw.seeds, _SEED, SEEDS_MAX, "/dns4/example.org/tcp/30400/p2p/PEER_ID")
    if not raw.seeds:
        raise SpecError("seeds: is empty")
    if raw.contact:
        _check_list("contact", [raw.contact], _CONTACT, 1, "https://example.org/help or mailto:a@example.org")
    genesis = _read_genesis(raw.spec)
    upgrades = _read_upgrades(raw.upgrades, genesis.timestamp)
    verified = _read_signatures(signatures, text, genesis)
    spec, unsupported = _apply(genesis, upgrades)
    root = _root_of(genesis)
    return NetworkFile(
        raw.serial, raw.urls, spec, raw.seeds, raw.rpc_urls, raw.contact, upgrades, unsupported, root, text,
        verified,
    )  # fmt: skip


@lru_cache(maxsize=8)
def _root_of(genesis: ChainSpec) -> Hash32:
    """Return the genesis root. It needs a temporary store, so the cache keeps a later full disk harmless."""
    try:
        return genesis_root_of(genesis)
    except (OSError, StoreError) as error:
        # This is not `InvalidNetworkFile`, because even an older file may replace an invalid copy.
        raise NetworkFileError(
            f"it cannot be checked without a temporary folder ({error}): free some space, or set TMPDIR"
        ) from error


def _check_list(name: str, values: Sequence[str], form: re.Pattern[str], most: int, example: str) -> None:
    if len(values) > most:
        raise SpecError(f"{name}: has {len(values)} entries, and at most {most} are allowed")
    for value in values:
        if not _matches(form, value):
            raise SpecError(f"{name}: {value[:120]!a} does not have the form {example}")
    if len(set(values)) != len(values):
        raise SpecError(f"{name}: an entry appears twice")


def _matches(form: re.Pattern[str], text: str) -> bool:
    """Match a text, and check the ranges of its port and IP address."""
    match = form.fullmatch(text) if len(text) <= CHARACTERS_MAX else None
    if match is None:
        return False
    parts = match.groupdict()
    try:
        IPv4Address(parts.get("ip4") or 0)
        IPv6Address(parts.get("ip6") or 0)
    except ValueError:
        return False
    return 0 < int(parts.get("port") or 1) < 1 << 16


def _read_genesis(document: dict[str, Any]) -> ChainSpec:
    # Count the miners first, because reading each one verifies a signature.
    miners = document.get("miners")
    if not isinstance(miners, list) or not 1 <= len(miners) <= FOUNDERS_MAX:
        raise SpecError(f"spec: must have 1 to {FOUNDERS_MAX} genesis miners")
    spec = ChainSpec.from_json(msgspec.json.encode(document))
    if not spec.is_public:
        raise SpecError("spec: it is not a public network's")
    if any(seconds > spec.timestamp for _, seconds in spec.forks):
        raise SpecError("spec: a fork after genesis belongs under upgrades")
    return spec


def _read_upgrades(listed: Sequence[_ListedUpgrade], genesis_seconds: int) -> tuple[Upgrade, ...]:
    if len(listed) > UPGRADES_MAX:
        raise SpecError(f"upgrades: has {len(listed)} entries, and at most {UPGRADES_MAX} are allowed")
    upgrades = []
    earlier = genesis_seconds
    for each in listed:
        _check_list("upgrades", each.names, _FORK_NAME, UPGRADES_MAX, "of a fork's name")
        if not each.names or not earlier < each.time <= MAX_TIMESTAMP_SECONDS:
            raise SpecError("upgrades: each needs a name, and a time after genesis and the previous upgrade")
        upgrades.append(Upgrade(each.time, each.names, Hash32(read_bytes("upgrades", each.digest, 32))))
        earlier = each.time
    return tuple(upgrades)


def _read_signatures(listed: Mapping[str, str], text: bytes, spec: ChainSpec) -> dict[Address, Signature]:
    founders = {miner.address for miner in spec.miners}
    digest = text_digest(text)
    verified: dict[Address, Signature] = {}
    for name, value in listed.items():
        account = read_address("signatures", name)
        if account not in founders or account in verified:
            raise SpecError(f"signatures: {format_data(account)} is not a founder, or appears twice")
        signature = Signature(read_bytes("signatures", value, 65))
        wrong = f"signatures: {format_data(account)} has not signed this text; has an editor changed it?"
        try:
            signer = recover_address(digest, signature)
        except InvalidKey as error:
            raise SpecError(wrong) from error
        if signer != account:
            raise SpecError(wrong)
        verified[account] = signature
    return verified


def _apply(spec: ChainSpec, upgrades: Sequence[Upgrade]) -> tuple[ChainSpec, Upgrade | None]:
    """Add upgrades to a specification, up to the first that this version would execute differently."""
    for upgrade in upgrades:
        if upgrade.names != tuple(FORKS)[len(spec.forks) :][: len(upgrade.names)]:
            return spec, upgrade
        try:
            later = replace(spec, forks=(*spec.forks, *((name, upgrade.seconds) for name in upgrade.names)))
        except SpecError:
            return spec, upgrade
        if upgrades_of(later)[-1] != upgrade:
            return spec, upgrade
        spec = later
    return spec, None
