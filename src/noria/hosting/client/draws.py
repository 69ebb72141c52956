"""Warns of the random values that a start-up keeps in memory. `noria.hosting.adapter.draws` says how."""

from __future__ import annotations

import asyncio
import os
from typing import Any, Final

import msgspec

from noria.hosting.machine import Position
from noria.hosting.runner import App, Chunks, Runner
from noria.hosting.state import KEY_BYTES, clock_of, state_of
from noria.hosting.version import CHUNK_BYTES, InvalidVersion, Read, read_file
from noria.primitives.text import one_line
from noria.work.files.manifest import Entry, Folder

NAMES_MAX: Final = 5


async def warning_of_draws(runner: Runner, position: Position, chunks: Chunks) -> bytes:
    """Return a line for the log, or nothing. `position` must follow a start-up.

    The trials begin with its state, so a key that this start-up has stored is the same in both.
    """
    # Trials take time, and without a draw they cannot differ.
    if not _read_object(position.state, "noria-start", chunks.read).get("has_drawn"):
        return b""
    first, second = await asyncio.gather(_trial(runner, position, chunks), _trial(runner, position, chunks))
    names = [name for name in first if name in second and first[name] != second[name]]
    if not names:
        return b""
    listed = ", ".join(names[:NAMES_MAX])
    if len(names) > NAMES_MAX:
        listed += " and others"
    text = (
        f"noria: the start-up keeps a random value in {listed}, so every request gets the same one, and each "
        "later start-up draws another, which ends any login that rests on it; draw a token in the request, "
        "and keep a secret key in a variable from --env-file or in the database"
    )
    return f"{one_line(text)}\n".encode(errors="replace")


async def _trial(runner: Runner, position: Position, chunks: Chunks) -> dict[str, Any]:
    """Return the hashes of a start-up with new random bytes, or none if it fails. Its state is dropped."""
    marked = [*position.version.entries, Entry("noria/trial", 0, ())]
    version = Folder(marked, CHUNK_BYTES, position.version.salt)
    # Without the state's clock it begins at a whole second, so it counts as an update and not as a repeat.
    state = state_of(position.state.entries, os.urandom(KEY_BYTES))
    ran = await runner.start(App(version, state, clock_of(position.state) // 10**9 + 1), chunks)
    return _read_object(ran.state, "noria-hashes", lambda each: ran.new_chunks.get(each) or chunks.read(each))


def _read_object(state: Folder, path: str, read: Read) -> dict[str, Any]:
    """Return a JSON file of the adapter, or nothing. Only a Python application has an adapter."""
    try:
        return msgspec.json.decode(read_file(state, path, read), type=dict[str, Any])
    except (InvalidVersion, msgspec.MsgspecError):
        return {}
