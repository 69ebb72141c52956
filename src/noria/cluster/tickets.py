"""Tickets, which let agents work for a miner.

The holder has the secret. The miner keeps only its hash, in one file for each ticket, and reads that file at
every check. A command therefore reaches a running miner without a connection.
"""

from __future__ import annotations

import hmac
import re
import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path
from typing import Annotated, Final, Literal

import msgspec
from msgspec.structs import replace

from noria.primitives.decoding import decode_text
from noria.primitives.disk.file_lock import wait_for_lock
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hashes import blake3
from noria.primitives.text import one_line
from noria.primitives.times import DAY_SECONDS, format_time

CORES_MAX: Final = 1_024
LIFETIME_SECONDS: Final = 90 * DAY_SECONDS
LIFETIME_SECONDS_MAX: Final = 3_650 * DAY_SECONDS
NOTE_CHARACTERS_MAX: Final = 200
ADDRESSES_MAX: Final = 16
FILE_BYTES_MAX: Final = 64 << 10
SECRET_BYTES: Final = 32
LOCK_SECONDS: Final = 5.0
FORMAT: Final = "noria-ticket-1"
_ID: Final = re.compile("[0-9a-f]{12}")
_ADDRESS: Final = r"/(?:ip4|ip6|dns)/[\w.:-]{1,253}/tcp/\d{1,5}/p2p/\w{1,128}"
_TICKET: Final = re.compile(
    rf"(?P<body>{FORMAT},(?P<addresses>(?:{_ADDRESS},){{1,{ADDRESSES_MAX}}})(?P<secret>[0-9a-f]{{64}}))"
    r",(?P<checksum>[0-9a-f]{8})",
    re.ASCII,
)
_RENEW: Final = "get a new one with `noria miner ticket` on the miner"


class InvalidTicketFile(BadArgument):
    """A file holds no ticket. The message never quotes the file."""


class TicketRefused(OperationError):
    """The miner does not accept a ticket."""


class TicketUsed(TicketRefused):
    """A single-use ticket has admitted another agent, whose peer id is `holder`."""

    def __init__(self, message: str, holder: str) -> None:
        super().__init__(message)
        self.holder = holder


class TicketsUnavailable(OperationError):
    """The miner's records of tickets cannot be read or written."""


@dataclass(frozen=True, slots=True)
class Ticket:
    """What an agent needs: the miner's multiaddresses, each with its peer id, and a secret."""

    addresses: tuple[str, ...]
    secret: bytes = field(repr=False)

    @property
    def id(self) -> str:
        """The ticket's public name."""
        return _id_of(self.secret)

    @property
    def peer_id(self) -> str:
        """The identity of the miner's port for agents."""
        return self.addresses[0].rpartition("/")[2]

    def text(self) -> str:
        """Return the line of a ticket's file. It contains the secret."""
        body = ",".join([FORMAT, *self.addresses, self.secret.hex()])
        return f"{body},{_checksum(body)}"


class TicketRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The miner's record of a ticket.

    Attributes
    ----------
    digest
        The hash of the secret.
    issued, expires
        Times in Unix seconds.
    cores
        Most cores of all the ticket's agents together.
    native
        Whether its agents may get native calls.
    single_use, peer
        Whether only one agent's process may use it, and the peer id of that process once it has joined.
    ended, reason
        Whether the operator has revoked it or a check has suspended it, and what the check found.
    """

    id: str
    digest: bytes
    note: str
    issued: float
    expires: Annotated[float, msgspec.Meta(ge=0, le=2**36)]
    cores: int
    native: bool
    single_use: bool
    peer: str | None = None
    ended: Literal["", "revoked", "suspended"] = ""
    reason: str = ""

    def state(self, now: float) -> str:
        """Return ``valid``, ``expired``, ``revoked`` or ``suspended``."""
        return self.ended or ("valid" if now < self.expires else "expired")


def read_ticket(path: Path) -> Ticket:
    """Read a ticket's file, whatever its encoding and line breaks, or raise `InvalidTicketFile`."""
    if f"{FORMAT}," in str(path):
        raise InvalidTicketFile(
            "pass the ticket's file, not its content, which other users can see in the list of processes:"
            f" revoke this ticket, and {_RENEW}"
        )
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX)
    except OSError as error:
        raise InvalidTicketFile(
            f"the ticket {path} cannot be read: {error.strerror}; check the path"
        ) from None
    text = "".join(decode_text(data, is_lossy=True).split())
    if text.count(f"{FORMAT},") > 1:
        raise InvalidTicketFile(f"{path} holds several tickets: keep one")
    found = _TICKET.search(text)
    if found is None or found["checksum"] != _checksum(found["body"]):
        raise InvalidTicketFile(f"{path} holds no intact ticket: copy it again, or {_RENEW}")
    return Ticket(tuple(found["addresses"].split(",")[:-1]), bytes.fromhex(found["secret"]))


def write_ticket(path: Path, ticket: Ticket) -> None:
    """Write a ticket's file, which only its owner can read, or raise `OSError`."""
    write_atomically(path, f"{ticket.text()}\n".encode(), sync="file", mode=PRIVATE)


class TicketStore:
    """A miner's records of tickets, one file each below `folder`. Processes and threads may share it.

    A method raises `TicketsUnavailable` if the disk fails. `clock` returns Unix seconds.
    """

    def __init__(self, folder: Path, clock: Callable[[], float] = time.time) -> None:
        self.folder = folder
        self._grants = folder / "tickets"
        self._clock = clock

    def publish(self, addresses: Sequence[str]) -> None:
        """Store the multiaddresses for new tickets, the best first and each with the peer id."""
        with self._locked():
            text = "\n".join(addresses[:ADDRESSES_MAX])
            write_atomically(self.folder / "addresses", text.encode(), sync="file")

    def addresses(self) -> tuple[str, ...]:
        """Return the published addresses; empty if the miner has never listened for agents."""
        with self._disk(), suppress(FileNotFoundError):
            text = (self.folder / "addresses").read_text(errors="replace")
            return tuple(re.findall(_ADDRESS, text, re.ASCII))
        return ()

    def issue(
        self,
        note: str = "",
        *,
        seconds: float = LIFETIME_SECONDS,
        cores: int = CORES_MAX,
        native: bool = False,
        single_use: bool = False,
        host: str | None = None,
    ) -> Ticket:
        """Create a ticket that expires after `seconds`. See `TicketRecord` for its terms.

        `host` is a name or an IP address, optionally with ``:PORT``, that replaces the published addresses.

        Raises
        ------
        BadArgument
            If a term is out of bounds, or the miner has no address.
        """
        if not 0 < seconds <= LIFETIME_SECONDS_MAX:
            raise BadArgument("a ticket lasts between a second and ten years: choose such a time")
        if not 1 <= cores <= CORES_MAX:
            raise BadArgument(f"a ticket cannot allow {cores} cores: choose 1 to {CORES_MAX}")
        if len(note) > NOTE_CHARACTERS_MAX:
            raise BadArgument(f"the note has more than {NOTE_CHARACTERS_MAX} characters: shorten it")
        if not (addresses := self.addresses()):
            raise BadArgument("this miner has no port for agents: start it with --agents PORT")
        if host is not None:
            addresses = (_at_host(addresses[0], host),)
        ticket = Ticket(addresses, secrets.token_bytes(SECRET_BYTES))
        now = self._clock()
        grant = TicketRecord(
            id=ticket.id,
            digest=_digest(ticket.secret),
            note=one_line(note),
            issued=now,
            expires=now + seconds,
            cores=cores,
            native=native,
            single_use=single_use,
        )
        with self._locked():
            self._write(grant)
        return ticket

    def admit(self, secret: bytes, peer: str) -> TicketRecord:
        """Return the terms of an agent that joins, or raise `TicketRefused`. It may wait for the disk."""
        known = self.get(_id_of(secret))
        if known is None or not hmac.compare_digest(known.digest, _digest(secret)):
            raise TicketRefused(f"the miner does not know this ticket: {_RENEW}")
        # Only a single-use ticket changes on admission, and so needs the lock.
        if not known.single_use:
            return self.check(known.id)
        with self._locked():
            grant = self.check(known.id)
            if grant.peer is None:
                grant = replace(grant, peer=peer)
                self._write(grant)
        if grant.peer is not None and grant.peer != peer:
            raise TicketUsed(f"another agent has used the single-use ticket {grant.id}: {_RENEW}", grant.peer)
        return grant

    def check(self, ticket_id: str) -> TicketRecord:
        """Return the terms of a ticket that is still valid, or raise `TicketRefused`."""
        grant = self.get(ticket_id)
        if grant is None:
            raise TicketRefused(f"the miner does not know this ticket: {_RENEW}")
        if grant.ended == "suspended":
            raise TicketRefused(
                f"ticket {grant.id} is suspended, because {grant.reason}: test its machines, and {_RENEW}"
            )
        if grant.ended:
            raise TicketRefused(f"ticket {grant.id} was revoked: {_RENEW}")
        if self._clock() >= grant.expires:
            raise TicketRefused(f"ticket {grant.id} expired at {format_time(grant.expires)}: {_RENEW}")
        return grant

    def get(self, ticket_id: str) -> TicketRecord | None:
        """Return a ticket's record. A damaged record counts as none, so it admits nobody."""
        if _ID.fullmatch(ticket_id):
            with self._disk(), suppress(FileNotFoundError, msgspec.MsgspecError, UnicodeDecodeError):
                return msgspec.json.decode((self._grants / ticket_id).read_bytes(), type=TicketRecord)
        return None

    def is_distrusted(self, ticket_id: str) -> bool:
        """Return whether a ticket is revoked or suspended, or its record is damaged."""
        if (grant := self.get(ticket_id)) is not None:
            return bool(grant.ended)
        with self._disk():
            return bool(_ID.fullmatch(ticket_id)) and (self._grants / ticket_id).exists()

    def all(self) -> list[TicketRecord]:
        """Return all records, the oldest first."""
        with self._disk():
            grants = [self.get(path.name) for path in self._grants.glob("*")]
        return sorted(filter(None, grants), key=lambda grant: grant.issued)

    def revoke(self, ticket_id: str) -> TicketRecord:
        """End a ticket for good, or raise `BadArgument` if there is none."""
        grant = self._end(ticket_id, "revoked", "")
        if grant is None:
            # The text may be a secret that was pasted by mistake.
            raise BadArgument("this miner has no ticket with that id: see `noria miner ticket --list`")
        return grant

    def suspend(self, ticket_id: str, reason: str) -> None:
        """End a ticket whose agent has failed a check, even if its batch job has removed it meanwhile."""
        if self._end(ticket_id, "suspended", one_line(reason)) is None and _ID.fullmatch(ticket_id):
            grant = TicketRecord(
                id=ticket_id,
                digest=b"",
                note="removed before its check",
                issued=self._clock(),
                expires=self._clock(),
                cores=0,
                native=False,
                single_use=True,
                ended="suspended",
                reason=one_line(reason),
            )
            with self._locked():
                self._write(grant)

    def remove(self, ticket_id: str) -> None:
        """Forget a ticket that nobody needs any more. An ended one stays, so its results stay void."""
        with self._locked():
            grant = self.get(ticket_id)
            if grant is not None and not grant.ended:
                (self._grants / ticket_id).unlink()

    def _end(
        self, ticket_id: str, ended: Literal["revoked", "suspended"], reason: str
    ) -> TicketRecord | None:
        with self._locked():
            grant = self.get(ticket_id)
            if grant is None or grant.ended:
                return grant
            grant = replace(grant, ended=ended, reason=reason)
            try:
                self._write(grant)
            except OSError:
                # A full disk must not keep the ticket valid. An empty record needs no room.
                (self._grants / ticket_id).write_bytes(b"")
            return grant

    def _write(self, grant: TicketRecord) -> None:
        write_atomically(self._grants / grant.id, msgspec.json.encode(grant), sync="folder", mode=PRIVATE)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        with self._disk():
            self.folder.mkdir(0o700, parents=True, exist_ok=True)
            self._grants.mkdir(0o700, exist_ok=True)
            with (self._grants / "lock").open("a") as lock:
                if not wait_for_lock(lock, LOCK_SECONDS, pause_seconds=0.01):
                    raise TicketsUnavailable(f"another process has locked {self._grants}: try again")
                yield

    @contextmanager
    def _disk(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise TicketsUnavailable(
                f"{self.folder} cannot be used: {error.strerror}; check its disk and its owner"
            ) from None


def _digest(secret: bytes) -> bytes:
    return blake3(b"noria/ticket/1" + secret)


def _id_of(secret: bytes) -> str:
    return _digest(secret).hex()[:12]


def _checksum(body: str) -> str:
    return blake3(body.encode()).hex()[:8]


def _at_host(address: str, host: str) -> str:
    """Return a multiaddress with another host, and with another port if `host` has one."""
    *_, port, _, peer = address.split("/")
    name = host.strip()
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]{1,5})", name):
        name, port = with_port.groups()
    name = name.strip("[]")
    if 0 < int(port) < 2**16 and "%" not in name:
        with suppress(ValueError):
            return f"/ip{ip_address(name).version}/{name}/tcp/{port}/p2p/{peer}"
        if re.fullmatch(r"[\w.-]{1,253}", name, re.ASCII):
            return f"/dns/{name}/tcp/{port}/p2p/{peer}"
    raise BadArgument(f"{host!r:.80} is not a host: use a form like login.example.org or 192.0.2.1:30401")
