"""The owner's word that a held miner may sign. It reaches the running node as a file beside the record.

The file holds the time of the word, so a copy in a backup releases nothing. The node answers by deleting it.
"""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Final

from noria.primitives.disk.files import delete_file, write_atomically
from noria.primitives.errors import OperationError

WORD_COMMAND: Final = "`noria miner resume-signing`"
WORD_SECONDS: Final = 15.0
"""How long a word is valid. A held miner looks for it in every slot."""
_POLL_SECONDS: Final = 0.1


class WordNotTaken(OperationError):
    """No miner has taken the owner's word, and none will take it later."""


async def give_word(journal: Path) -> None:
    """Release the running miner that has this signing record, or raise `WordNotTaken`."""
    path = word_file(journal)
    try:
        write_atomically(path, str(time.time()).encode(), sync="nothing")
    except OSError as error:
        raise WordNotTaken(
            f"{path} cannot be written: {error.strerror}; run this as the miner's user, and name its folder"
        ) from error
    loop = asyncio.get_running_loop()
    deadline = loop.time() + WORD_SECONDS
    try:
        while path.exists() and loop.time() < deadline:
            await asyncio.sleep(_POLL_SECONDS)
    finally:
        # Only one side can delete the file, so both agree on whether the word was taken.
        is_withdrawn = delete_file(path)
    if is_withdrawn:
        raise WordNotTaken(
            f"no running miner in {journal.parent} waits for your word, so nothing has changed: start the"
            " miner if it is stopped, and see `noria miner status`"
        )


def take_word(journal: Path, since_seconds: float, now_seconds: float) -> bool:
    """Return whether the owner has given a valid word since a Unix time, and use it up."""
    path = word_file(journal)
    try:
        given_seconds = float(path.read_bytes())
        is_valid = max(since_seconds, now_seconds - WORD_SECONDS) <= given_seconds <= now_seconds
        return is_valid and delete_file(path)
    except (OSError, ValueError):
        return False


def word_file(journal: Path) -> Path:
    """Return the file that carries the word for a signing record."""
    return journal.with_name(f"{journal.name}.word")
