"""What the lease of a native call carries. See `docs/protocol/native.md`."""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta

from noria.jail.protocol.calls import OUTPUT_BYTES_MAX, Call
from noria.work.units.logs import LOG_BYTES_MAX
from noria.work.units.receipts import Status

NATIVE: Final = "native"
INLINE_BYTES_MAX: Final = 96 << 10
"""A payload or an output up to this size needs no request of its own."""
WHEEL_BYTES_MAX: Final = 16 << 30
"""For all wheels and conda archives of one attempt."""
PAYLOAD: Final = b"payload"
WHEEL: Final = b"wheel"
"""Names the wheel or the conda archive that the lease has asked for last."""
QUERY: Final = b"which wheel?"
"""Precedes a `WheelQuery` in a name."""
ARCHIVE_QUERY: Final = b"which archive?"
"""Precedes a line of the call's conda lock in a name."""

Size: TypeAlias = Annotated[int, Meta(ge=0, le=2**53)]
PlatformTag: TypeAlias = Annotated[str, Meta(pattern=r"\A(many|musl)?linux[a-z0-9_]{1,30}\Z")]


class _NativeLeaseMessage(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The base of the bodies that the orders, results and requests of a native lease carry."""

    pass


class AgentCallOrder(_NativeLeaseMessage, frozen=True, omit_defaults=True):
    """The body of the order for one attempt at a native call on an agent.

    `owner` stands for the program that has ordered the call in one job on the chain. Only calls with the same
    number may share a jail. `payload` is None if it is too large, and the agent then fetches it.
    Only a call with destinations names its `requester`, for the log of whoever operates the agent's machine.
    A call that may ask its client about the project has the `position` of its order.
    """

    owner: int
    call: Call
    payload: bytes | None
    payload_bytes: Size
    folder: Annotated[bytes, Meta(min_length=32, max_length=32)] | None
    manifest_bytes: Size
    put_bytes_max: Size
    requester: Annotated[str, Meta(max_length=100)] = ""
    position: Annotated[int, Meta(ge=0, le=2**62)] | None = None


class AgentCallOutcome(_NativeLeaseMessage, frozen=True):
    """An agent's report of how a native call has ended.

    The agent uploads one file for the lease. That file holds the chunks of the files that the call returns,
    followed by the call's output if that is too large for this report. `output` is None in that case.
    """

    status: Status
    output: Annotated[bytes, Meta(max_length=INLINE_BYTES_MAX)] | None
    output_bytes: Annotated[int, Meta(ge=0, le=OUTPUT_BYTES_MAX)]
    output_id: Annotated[bytes, Meta(min_length=32, max_length=32)]
    log: Annotated[bytes, Meta(max_length=LOG_BYTES_MAX)]
    milliseconds: Size


class WheelQuery(_NativeLeaseMessage, frozen=True):
    """A requirement and an agent's platform. pip can take no field for an option, a path or a URL."""

    line: Annotated[
        str, Meta(max_length=1000, pattern=r"\A[a-z0-9][a-z0-9-]*([<>=!~][A-Za-z0-9_.,*+!<>=~]*)?\Z")
    ]
    python: Annotated[str, Meta(pattern=r"\A3\.[0-9]{1,2}\.[0-9]{1,3}\Z")]
    abi: Annotated[str, Meta(pattern=r"\Acp3[0-9]{1,2}t?d?\Z")]
    platforms: Annotated[tuple[PlatformTag, ...], Meta(min_length=1, max_length=100)]

    def options(self) -> list[str]:
        """Return the platform as options of ``pip download``."""
        platforms = [f"--platform={tag}" for tag in self.platforms]
        return ["--implementation=cp", f"--python-version={self.python}", f"--abi={self.abi}", *platforms]


class WheelAnswer(_NativeLeaseMessage, frozen=True):
    """The wheel's file, or why there is none. With neither, the agent must ask again."""

    file: Annotated[str, Meta(pattern=r"\A([A-Za-z0-9][A-Za-z0-9_.+!-]{0,250}\.whl)?\Z")] = ""
    size: Annotated[int, Meta(ge=0, le=WHEEL_BYTES_MAX)] = 0
    problem: str = ""


class ArchiveAnswer(_NativeLeaseMessage, frozen=True):
    """The size of a conda archive. Without one, the agent must ask again."""

    size: Annotated[int, Meta(ge=0, le=WHEEL_BYTES_MAX)] | None = None
