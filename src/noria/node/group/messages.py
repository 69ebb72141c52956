"""The messages between an invited machine and a member. The RPC method ``noria_group`` carries them.

Both directions are authenticated with an invitation's key, or between members with the group's key. They are
not encrypted. A running member answers `Hello`; a lobby also answers `Enter` and `Poll`.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable
from importlib.metadata import version
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Struct

from noria.market import sponsorship
from noria.network.names import is_name
from noria.node.devnet.founding import Founder
from noria.node.group.errors import GroupError
from noria.node.group.invitation import KEY_BYTES, GroupKeys
from noria.primitives.types import Hash32

METHOD: Final = "noria_group"
WRONG_CODE: Final = sponsorship.WRONG_CODE
STORE_UNUSABLE: Final = sponsorship.STORE_UNUSABLE
VERSION: Final = version("noria")
REQUEST_BYTES_MAX: Final = 1 << 13
REPLY_BYTES_MAX: Final = 1 << 20
FOUNDERS_MAX: Final = 64
PEERS_MAX: Final = 64
NONCE_BYTES: Final = 16
NAME: Final = r"[a-z0-9][a-z0-9-]{0,31}"
UNREADABLE: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)

NetworkKind = Literal["group", "public", "rehearsal"]
"""What a lobby founds. A rehearsal is a public network with short periods."""
Label = Annotated[str, Meta(pattern=r"\A[A-Za-z0-9._+!-]{1,64}\Z")]
Port = Annotated[int, Meta(ge=1, le=65_535)]
Timestamp = Annotated[int, Meta(ge=0, le=2**40)]


class Machine(Struct, frozen=True):
    """A machine's host name, its peer id and its port for peers."""

    name: Label
    peer_id: Label
    port: Port

    def multiaddress(self, host: str) -> str:
        """Return the address that peers dial, given the machine's IP address or host name."""
        kind = "dns4" if is_name(host) else "ip4"
        return f"/{kind}/{host}/tcp/{self.port}/p2p/{self.peer_id}"


class Hello(Struct, frozen=True, tag=True):
    """Asks for a `Welcome`."""


class Enter(Struct, frozen=True, tag=True):
    """Asks for a seat in the lobby. `session` comes from the `Welcome`, so a recorded request is useless."""

    session: bytes
    machine: Machine
    account: bytes
    bls_key: bytes


class Poll(Struct, frozen=True, tag=True):
    """Keeps a seat, and delivers the machine's signature for the genesis time `timestamp`, if it has one."""

    session: bytes
    timestamp: Timestamp | None = None
    founder: Founder | None = None


class Running(Struct, frozen=True):
    """A started network: its specification, and the addresses of the member's current peers."""

    spec: bytes
    genesis_root: Annotated[bytes, Meta(min_length=32, max_length=32)]
    peers: Annotated[tuple[str, ...], Meta(max_length=PEERS_MAX)]


class Admission(Struct, frozen=True):
    """An invitation's expiry, the rest of its allowance, and the group's key under `GroupKeys.mask`."""

    expires: Annotated[int, Meta(ge=0, le=2**34)]
    left_wei: sponsorship.Digits
    masked_key: Annotated[bytes, Meta(min_length=KEY_BYTES, max_length=KEY_BYTES)]
    used_wei: sponsorship.Digits = "0"
    """What the invitation has paid."""


class Welcome(Struct, frozen=True, tag=True):
    """Describes the group and the inviting machine. `running` is None while the lobby is open."""

    group: Annotated[str, Meta(pattern=rf"\A{NAME}\Z")]
    version: Label
    clock: float
    machine: Machine
    session: bytes = b""
    running: Running | None = None
    science: bool = False
    """Whether the lobby's chain will pin ``python-science``."""
    admission: Admission | None = None
    """None for a request with the group's key, which is also that of an invitation from release 0.2."""
    native: bool = False
    """Whether the group uses the native tier. It sets defaults, and is never a machine's consent."""
    kind: NetworkKind = "group"


class Waiting(Struct, frozen=True, tag=True):
    """The reason why the network has not started, and the genesis time to sign once the lobby has set it."""

    reason: Annotated[str, Meta(max_length=200)]
    timestamp: Timestamp | None = None


class Founded(Struct, frozen=True, tag=True):
    """The lobby's result, from which each founder builds the specification. `peers` omits the lobby's own."""

    timestamp: Timestamp
    founders: Annotated[tuple[Founder, ...], Meta(min_length=1, max_length=FOUNDERS_MAX)]
    spec_hash: bytes
    peers: Annotated[tuple[str, ...], Meta(max_length=PEERS_MAX)]
    reporter_programs: Annotated[tuple[Hash32, ...], Meta(max_length=64)] = ()


class Refused(Struct, frozen=True, tag=True):
    """The reason for a refusal, and the remedy."""

    reason: Annotated[str, Meta(max_length=1_000)]


Request = Hello | Enter | Poll
Reply = Welcome | Waiting | Founded | Refused


def seal_request(keys: GroupKeys, request: Request) -> bytes:
    """Encode and authenticate a request with a new nonce."""
    return keys.seal(secrets.token_bytes(NONCE_BYTES) + msgspec.json.encode(request))


async def answer(keys: GroupKeys, message: bytes, handler: Callable[[Request], Awaitable[Reply]]) -> bytes:
    """Return the sealed reply to a sealed request, or raise `WrongCode`."""
    body = keys.unseal(message[:REQUEST_BYTES_MAX])[NONCE_BYTES:]
    try:
        reply = await handler(msgspec.json.decode(body, type=Request))
    except UNREADABLE:
        reply = Refused(f"its noria {VERSION} cannot read the request: install the same version")
    except GroupError as error:
        reply = Refused(str(error))
    return keys.seal(msgspec.json.encode(reply), message)
