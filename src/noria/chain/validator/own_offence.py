"""The durable note that a miner's own key has signed conflicting messages (protocol 4.8)."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import structlog

from noria.chain.validator.owner_word import WORD_COMMAND
from noria.primitives.disk.files import write_atomically

KEY_CONFLICT: Final = (
    "this miner's key has signed two conflicting messages, so the miner signs no votes or blocks; this node"
    " does not publish them, but anyone who has both can take the bond: stop every other copy of the miner,"
    f" check the clock, and then run {WORD_COMMAND}"
)
_STOPPED: Final = "stopped"
_RESUMED: Final = "resumed"

_log = structlog.get_logger(__name__)


class OwnOffence:
    """The latest known offence of a miner's key, in a file beside its signing record.

    Attributes
    ----------
    epoch
        The offence's epoch, or -1. It outlasts `resume`, because a restart can find the same evidence again.
    stops_signing
        Whether the miner waits for its owner's word. It also does if the file is unreadable.
    """

    def __init__(self, journal: Path) -> None:
        self._path = journal.with_name(f"{journal.name}.offence")
        self.epoch = -1
        try:
            epoch, state = self._path.read_text().split()
            self.epoch = int(epoch)
        except FileNotFoundError:
            state = _RESUMED
        except (OSError, ValueError):
            state = _STOPPED
        self.stops_signing = state != _RESUMED

    def note(self, epoch: int) -> None:
        """Stop the miner for an offence, unless a later one or one of the same epoch is known."""
        if epoch > self.epoch:
            _log.error("own_offence_noticed", epoch=epoch)
            self.epoch = epoch
            self.stops_signing = True
            self._save()

    def resume(self) -> None:
        """Let the miner sign again."""
        self.stops_signing = False
        self._save()

    def _save(self) -> None:
        state = _STOPPED if self.stops_signing else _RESUMED
        try:
            write_atomically(self._path, f"{self.epoch} {state}\n".encode(), sync="folder")
        except OSError as error:
            # The caller may be importing a block, which must go on. The state holds until a restart.
            _log.error("own_offence_not_saved", file=str(self._path), reason=error.strerror)
