"""End a run over many inputs at its first failure, and say what has become of the other inputs."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Literal, TypeAlias, cast

from noria.client.futures import CallFuture
from noria.client.network_futures import NetworkFuture
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line

When: TypeAlias = Literal["soon", "now"]
"""After a failure, ``soon`` lets the calls that have begun finish, and ``now`` stops them."""


@dataclass(slots=True)
class Halt:
    """The state of ``--halt`` in one run. Without `when`, a failure changes nothing.

    Attributes
    ----------
    jobs
        The most calls that run at once, if that is known.
    cause
        The name of the input that has failed first; empty until then.
    stopped, unbegun
        The inputs whose calls were ended after they may have begun, and those that have not begun.
    """

    when: When | None = None
    jobs: int | None = None
    cause: str = ""
    stopped: int = 0
    unbegun: int = 0

    @property
    def window(self) -> int:
        """The most calls to submit before their endings are seen.

        An executor begins a waiting call as soon as another ends, and does not look at the result first.
        """
        return self.jobs if self.when and self.jobs else sys.maxsize

    def on_failure(self, name: str, unfinished: Iterable[Future[Any]] = ()) -> None:
        """Note that an input has failed. If it is the first, cancel or stop the other calls."""
        if self.when is None or self.cause:
            return
        self.cause = name
        self.end_calls(unfinished)

    def end_calls(self, unfinished: Iterable[Future[Any]]) -> None:
        """Cancel the calls that have not begun, and with ``now`` stop the others."""
        futures = cast("list[CallFuture[Any] | NetworkFuture[Any]]", list(unfinished))
        # The waiting calls go first, or they would begin in the places of the stopped ones.
        begun = [each for each in futures if not each.cancel()]
        if self.when == "now":
            for future in begun:
                future.stop()

    def has_ended(self, future: Future[Any]) -> bool:
        """Return whether the halt has ended a call that is done, and if so, count it."""
        if not (self.cause and future.cancelled()):
            return False
        # Noria's futures call a stopped call cancelled too. The standard method means one that never began.
        if Future.cancelled(future):
            self.unbegun += 1
        else:
            self.stopped += 1
        return True

    @property
    def has_cut_short(self) -> bool:
        """Whether the halt has left an input without a result."""
        return bool(self.stopped or self.unbegun)

    def counts(self) -> list[str]:
        """Return the words about the inputs that the halt has left without a result."""
        counts = {"stopped": self.stopped, "never began": self.unbegun}
        return [f"{count:,} {what}" for what, count in counts.items() if count]

    def error(self, succeeded: int, failed: int, *remarks: str) -> OperationError:
        """Return the run's last words. The counts include the results of earlier runs."""
        counts = ", ".join([f"{succeeded:,} succeeded", f"{failed:,} failed", *self.counts()])
        words = f"halted, because {one_line(self.cause)} failed: {counts}"
        return OperationError("; ".join([words, *remarks]))
