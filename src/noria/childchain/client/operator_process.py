"""Runs ``noria child start`` in a process of its own, because a client contains no node."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from noria.account.providers.local_network import NODE_VARIABLE
from noria.childchain.client.errors import OperatorFailed
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Report
from noria.primitives.keys import PrivateKey

STOP_SECONDS: Final = 60.0
"""Time for the operator to commit its last blocks."""


@asynccontextmanager
async def run_operator(
    name: str, parent_url: str, key: PrivateKey, options: list[str], report: Report
) -> AsyncIterator[int]:
    """Start an operator, yield its child's number once it listens, and stop it on exit."""
    # Other users can read a command line, so it contains neither the key nor the node's URL.
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "noria.cli.main", "child", "start", *options, "--json"),
        *("--private-key-file", "/dev/stdin", "--owner-pid", str(os.getpid()), "--log-level", "warning"),
        *("--", name),
        stdin=(key_pipe := _pipe_with(key.secret.hex())),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env={**os.environ, NODE_VARIABLE: parent_url},
        start_new_session=True,
    )
    os.close(key_pipe)
    assert process.stdout is not None
    assert process.stderr is not None
    last_line = asyncio.create_task(_relay(process.stderr, report))
    try:
        if not (ready := await process.stdout.readline()):
            raise OperatorFailed(f"the operator did not start: {(await last_line).removeprefix('error: ')}")
        yield int(json.loads(ready)["child"])
    finally:
        with suppress(ProcessLookupError):
            if not process.stdout.at_eof():
                process.terminate()
            try:
                await asyncio.wait_for(process.wait(), STOP_SECONDS)
            except TimeoutError:
                process.kill()
        await process.wait()
        await last_line


def _pipe_with(text: str) -> int:
    reader, writer = os.pipe()
    with os.fdopen(writer, "w") as file:
        file.write(text)
    return reader


async def _relay(lines: asyncio.StreamReader, report: Report) -> str:
    text = "it ended without a message"
    async for line in lines:
        text = line.decode(errors="replace").rstrip()
        report(Step(text))
    return text
