"""Packs the end of a call on an agent, and checks it on the miner before anybody pays for it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

import msgspec

from noria.cluster.messages import BadReport
from noria.cluster.native.messages import INLINE_BYTES_MAX, AgentCallOutcome
from noria.jail.machine import Ended
from noria.jail.protocol.calls import Call
from noria.jail.protocol.outputs import is_salvage, split_result, spooled
from noria.work.errors import MalformedResult
from noria.work.files.source import ChunkUnavailable
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status

DRIFT: Final = 1.01
"""An agent's clock may run this much faster than the miner's."""


def pack(ended: Ended, spool: Path) -> tuple[bytes, bool]:
    """Return a call's report, and whether `spool` must go with it. Blocks."""
    is_inline = len(ended.output) <= INLINE_BYTES_MAX
    chunk_bytes = sum(split_result(ended.status, ended.output)[1].chunks.values())
    if not is_inline:
        with spool.open("ab" if chunk_bytes else "wb") as file:
            file.write(ended.output)
    outcome = AgentCallOutcome(
        status=ended.status,
        output=ended.output if is_inline else None,
        output_bytes=len(ended.output),
        output_id=blob_id(ended.output),
        log=ended.log,
        milliseconds=ended.milliseconds,
    )
    return msgspec.msgpack.encode(outcome), bool(chunk_bytes) or not is_inline


def unpack(call: Call, report: bytes, file: Path | None, observed_seconds: float) -> Ended:
    """Check an untrusted report and its file, in which it leaves only the chunks. Blocks.

    Raises
    ------
    BadReport
        If a part of the result is missing, or the call cannot have run for so long.
    """
    try:
        outcome = msgspec.msgpack.decode(report, type=AgentCallOutcome)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        raise BadReport("its report of a native call is malformed") from None
    limit = call.seconds * 1000
    # A call that reaches its time limit is charged the whole limit, whatever time it reports.
    charged = limit if outcome.status is Status.OUT_OF_FUEL else outcome.milliseconds
    if outcome.milliseconds > limit or charged > observed_seconds * 1000 * DRIFT + 1:
        raise BadReport(f"it has claimed {charged / 1000:,.1f} s for a call after {observed_seconds:,.1f} s")
    output = _cut_output(file, outcome.output_bytes) if outcome.output is None else outcome.output
    if blob_id(output) != outcome.output_id:
        raise BadReport("the output of its call is damaged")
    _check_files(call, outcome.status, output, file)
    return Ended(outcome.status, output, outcome.log, outcome.milliseconds)


def _cut_output(file: Path | None, size: int) -> bytes:
    if file is None or file.stat().st_size < size:
        raise BadReport("the output of its call is missing")
    with file.open("r+b") as opened:
        start = opened.seek(-size, os.SEEK_END)
        output = opened.read()
        opened.truncate(start)
    return output


def _check_files(call: Call, status: Status, output: bytes, file: Path | None) -> None:
    try:
        folder = split_result(status, output)[1]
    except MalformedResult:
        raise BadReport("the output of its call is malformed") from None
    if status is not Status.OK and folder.entries and not is_salvage(folder, call):
        raise BadReport("it has sent other files than the checkpoint of a failed call")
    size = 0 if file is None else file.stat().st_size
    if size != (expected := sum(folder.chunks.values())):
        raise BadReport(f"it has sent {size:,} bytes of a call's files, not {expected:,}")
    if file is not None:
        source = spooled(folder, file)
        try:
            for chunk in folder.chunks:
                source.read(chunk)
        except ChunkUnavailable:
            raise BadReport("a new file of its call is damaged") from None
