"""The protocol ``/noria/<chain>/service/1``: what gateways, owners and hosts ask about a native service.

A request is a `ServiceCall`. The docstring of its body names the answer, and says who may ask. A host that
does not act raises `noria.network.errors.Refusal`. Versions, chunks and logs are sent by hosting's protocol,
whose `encode` and `decode` also serve here.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal, TypeAlias

import msgspec
from msgspec import Meta

from noria.hosting.heads import Host, Number, Word
from noria.hosting.links import Links
from noria.hosting.services.binaries import BINARIES_MAX, Binary
from noria.hosting.services.protocol import BATCH_BYTES_MAX, service_protocol
from noria.hosting.services.settings import Command, ServiceSettings
from noria.hosting.stops import STOP_SECONDS_MAX
from noria.network.config import MEBIBYTE

OUTPUT_BYTES_MAX: Final = MEBIBYTE
EARLIER_MAX: Final = 7
LEADERS_MAX: Final = 32
RELEASE: Final = 1
"""The value of `stop_seconds` that ends a stop."""


_Id: TypeAlias = Annotated[bytes, Meta(min_length=16, max_length=16)]
_Session: TypeAlias = Annotated[bytes, Meta(max_length=16)]
_Text: TypeAlias = Annotated[str, Meta(max_length=4096)]
_Frames: TypeAlias = Annotated[bytes, Meta(max_length=BATCH_BYTES_MAX)]
Phase: TypeAlias = Literal["standby", "installing", "starting", "running", "paused", "stopped"]


class _ServiceMessage(msgspec.Struct, frozen=True, tag=True, array_like=True):
    """The base of all messages, whose class names are their tags."""


class AskConsent(_ServiceMessage, frozen=True):
    """A prospective owner asks whether this machine would run such a service. The answer is `Consent`."""

    settings: ServiceSettings
    has_command: bool = False
    """Whether the version or its packages bring the command, so that the machine need not have it."""
    binaries: Annotated[tuple[Binary, ...], Meta(max_length=BINARIES_MAX)] = ()
    """What the machine must be able to run."""


class Consent(_ServiceMessage, frozen=True):
    """A miner's answer to `AskConsent`.

    `refusal` gives the reason and the remedy, and is empty if the miner consents.
    """

    refusal: _Text = ""


class TryPackages(_ServiceMessage, frozen=True):
    """An owner that has the consent asks for a trial installation. The answer is `PackagesTried`."""

    settings: ServiceSettings


class PackagesTried(_ServiceMessage, frozen=True):
    """The progress of a trial installation. The `note` says what is being installed.

    The owner asks again until it `is_done` or has a `problem`.
    """

    is_done: bool
    problem: _Text = ""
    note: _Text = ""


class GetService(_ServiceMessage, frozen=True):
    """The owner, a seated host or a member asks for a host's `ServiceStatus`."""


class ServiceStatus(_ServiceMessage, frozen=True):
    """What one host reports about its part in a service.

    Attributes
    ----------
    phase, reason
        A host that does not lead is on ``standby`` or ``installing``. The reason explains any other wait.
    version
        The number of the update that the host works on.
    is_ready
        Whether it has the consent, the memory and the packages to run that version.
    run
        The random id of the present jail, or empty.
    port, restarts, exit_code
        The server's port, or 0; how often this version's server has ended here, and its last exit code.
    has_served
        Whether this version has answered an HTTP request on this host.
    copied_at
        The Unix time at which the confirmed copy was last known to equal ``/data``.
    skipped
        Some paths of ``/data`` that are not copied, such as sockets.
    left_at
        The Unix time at which this host has set newer data aside, or 0.
    is_slow
        Whether a start of this version has gone a minute without an answer. Its open port then counts as
        ``running``, but `port` stays 0 until the answer.
    stopped_until
        The Unix time at which the stop in this host's newest head ends, or 0.
    has_data
        Whether it has a ``/data``. One that no longer leads has yet to set that aside.
    term, former_leaders
        The hash of a term, and the leaders that were replaced in the week before, if it has seen them all.
    oversized_at
        The Unix time at which it has last set data aside that no copy can hold, or 0.
    is_copy_failing
        Whether it leads, and cannot confirm a copy. An update waits for one, so no new version would start.
    copy_note
        The bytes and the rate of a long copy while it lasts.
    """

    phase: Phase
    reason: _Text = ""
    version: Number = 0
    is_ready: bool = False
    run: Annotated[bytes, Meta(max_length=16)] = b""
    port: Number = 0
    restarts: Number = 0
    exit_code: Annotated[int, Meta(ge=-255, le=255)] | None = None
    has_served: bool = False
    copied_at: Number = 0
    skipped: Annotated[tuple[_Text, ...], Meta(max_length=8)] = ()
    left_at: Number = 0
    stopped_until: Number = 0
    has_data: bool = False
    term: Annotated[bytes, Meta(max_length=32)] = b""
    former_leaders: Annotated[tuple[Host, ...], Meta(max_length=LEADERS_MAX)] | None = None
    oversized_at: Number = 0
    is_slow: bool = False
    is_copy_failing: bool = False
    copy_note: _Text = ""


class Opening(_ServiceMessage, frozen=True):
    """The first message of a pipe's channel: the address that the visitor has used, and its ticket.

    With `is_probe`, the host only checks the ticket, and connects to no server. If the request `may_write`,
    the host holds its response until the other hosts have the changes to ``/data``.
    """

    origin: Annotated[str, Meta(max_length=300)]
    ticket: Annotated[str, Meta(max_length=200)] = ""
    is_probe: bool = False
    may_write: bool = False


class Push(_ServiceMessage, frozen=True):
    """A gateway's numbered batch of frames, counted from 1. Anybody may send it, and gets an empty `Batch`.

    Number 0, without frames or `session`, is the greeting, whose answer names the session. A farewell makes
    the host forget the pipe.
    """

    pipe: _Id
    number: Number
    frames: _Frames
    session: _Session = b""
    is_farewell: bool = False


class Pull(_ServiceMessage, frozen=True):
    """A gateway's long poll for the host's `Batch` with this number, from 1. Anybody may send it."""

    pipe: _Id
    number: Number
    session: _Session = b""
    hold_milliseconds: Annotated[int, Meta(ge=0, le=20_000)] = 0


class Batch(_ServiceMessage, frozen=True):
    """A host's frames in answer to `Pull`. If it is empty, the gateway asks for the same number again.

    A batch without frames also acknowledges a `Push`. Only the answer to the greeting names the `session`.
    """

    frames: _Frames
    session: _Session = b""


class Exec(_ServiceMessage, frozen=True):
    """The owner's order to run a command in the jail with the id `run`. The answer is `Progress`.

    The owner repeats it to poll, and the host starts each `id` only once. The host waits a few seconds for
    output after the first `offset` pieces. With `stops`, it ends the command.
    """

    run: _Id
    id: _Id
    command: Command
    offset: Number = 0
    stops: bool = False


class Progress(_ServiceMessage, frozen=True):
    """Pieces of a command's output, each with its stream, 1 or 2.

    The `exit_code` comes with the last of them, and only after a copy. If that copy has failed, or the
    jail has ended first, `problem` says so. Before the end, it says why the command is held up.
    """

    output: tuple[tuple[Literal[1, 2], Annotated[bytes, Meta(max_length=OUTPUT_BYTES_MAX)]], ...] = ()
    exit_code: Annotated[int, Meta(ge=-255, le=255)] | None = None
    problem: _Text = ""


class TakeCopy(_ServiceMessage, frozen=True):
    """The owner's order to confirm a fresh copy. The owner repeats its `id` to poll, and gets `Copied`.

    Before a closing or a restore, `stop_seconds` stops the server first, and the copy's head keeps it stopped
    for at least half that time. `RELEASE` ends the stop and takes no copy. The host then refuses later stops
    of that `session`, because an order can arrive after the release that should have followed it.
    """

    id: _Id
    stop_seconds: Annotated[int, Meta(ge=0, le=STOP_SECONDS_MAX)] = 0
    session: _Session = b""


class Copied(_ServiceMessage, frozen=True):
    """The progress of a `TakeCopy` or a `Prepare`. The caller polls until it is done or has a problem."""

    is_done: bool
    problem: _Text = ""
    note: _Text = ""
    """As `ServiceStatus.copy_note`."""


class Prepare(_ServiceMessage, frozen=True):
    """The leader asks a follower to fetch a state that it will propose. The answer is `Copied`."""

    state: Word


class AwaitLeader(_ServiceMessage, frozen=True):
    """A leader that stops without a last copy asks a follower to wait for its return, or takes that back.

    The answer is true.
    """

    is_awaited: bool


class GetLeft(_ServiceMessage, frozen=True):
    """The owner asks for the data that a former leader has set aside. The answer is `Left`."""


class Aside(_ServiceMessage, frozen=True):
    """One folder that a former leader has set aside: its `state`, and the Unix `time` at which it did so.

    `update` is the owner's encoded update, which names the version below that state. The host gives the
    chunks of both by hosting's protocol.
    """

    update: Annotated[bytes, Meta(max_length=256)]
    state: Word
    time: Number


class Left(Aside, frozen=True):
    """The folder that a host has set aside last, with the `earlier` ones of the same week, newest first."""

    earlier: Annotated[tuple[Aside, ...], Meta(max_length=EARLIER_MAX)] = ()


ServiceBody: TypeAlias = (
    AskConsent | TryPackages | GetService | Push | Pull | Exec | TakeCopy | Prepare | GetLeft | AwaitLeader
)


class ServiceCall(_ServiceMessage, frozen=True):
    """A request about a service. All but gateways add their signature of hosting's `caller_digest`."""

    name: Annotated[str, Meta(max_length=40)]
    body: ServiceBody
    caller: Annotated[bytes, Meta(max_length=65)] = b""


def service_links(links: Links) -> Links:
    """Return links for `ServiceCall`. The transport must have been started with `service_protocol`."""
    return Links(links.access, links.transport, service_protocol(links.access.genesis_root))
