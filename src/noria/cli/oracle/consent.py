"""Prints the warnings about a source, and decides whether the command goes on."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from enum import Enum, auto

from noria.cli.oracle.source_options import CheckOptions, TrialOptions
from noria.cli.shared.output import note
from noria.oracle.sources.doubts import Concern, SourceDoubt
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of
from noria.primitives.system.keyboard import ask_yes_or_no


class SourceUse(Enum):
    """What a command does with a source after its checks."""

    KEEP = auto()
    """The source stays on this machine."""
    ASK = auto()
    """The source becomes public, and serves one request."""
    PUBLISH = auto()
    """The source becomes public, and contracts will rely on it."""


async def heed(
    doubts: Sequence[SourceDoubt], options: CheckOptions | TrialOptions, purpose: SourceUse
) -> None:
    """Print the warnings that ``--accept`` does not cover. Raise `OperationError` if the command must end."""
    doubts = show_doubts(doubts, options)
    stopping = [doubt for doubt in doubts if doubt.stops()]
    if stopping and not options.force:
        raise OperationError(
            f"{count_of(len(stopping), 'warning')}: correct the source, or accept each warning with the "
            "option that it names"
        )
    if not (sys.stdin and sys.stdin.isatty()):
        return
    if purpose in (SourceUse.ASK, SourceUse.PUBLISH) and any(
        doubt.concern is Concern.SECRET for doubt in doubts
    ):
        question = "Everybody will be able to read this secret, for ever. Publish it?"
    elif purpose is SourceUse.PUBLISH and doubts and not options.force:
        question = "Publish the source anyway?"
    else:
        return
    if not await ask_yes_or_no(question):
        raise OperationError("nothing was published")


def show_doubts(doubts: Sequence[SourceDoubt], options: CheckOptions | TrialOptions) -> list[SourceDoubt]:
    """Print and return the warnings that ``--accept`` does not cover, each with its own consent."""
    left = [doubt for doubt in doubts if doubt.concern not in (options.accept or ())]
    for doubt in left:
        note(f"warning: {doubt} ({doubt.concern.condition}: --accept {doubt.concern})")
    return left
