"""The user's consent to a case, which publishes an input and spends money outside the job's budget."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.account.providers.light.folder import genesis_root_of
from noria.account.providers.local_network import FILE, NODE_VARIABLE, SPEC_FILE, local_networks
from noria.client.disputes.report import story
from noria.client.disputes.values import Dispute
from noria.execution.spec.chain_spec import ChainSpec, SpecError
from noria.primitives.system.keyboard import ask_yes_or_no
from noria.primitives.voice import show

ANSWER_SECONDS: Final = 120.0


async def obtain_consent(
    dispute: Dispute, *, given: bool | None, node: str | None, say: Callable[[str], None]
) -> bool:
    """Return whether to open a case. If the answer can be yes, show the terms first.

    Without a `given` answer, a public job on a local network needs none. Otherwise the terminal decides.
    """
    evidence = dispute.evidence
    if given is None and evidence.is_public and is_local_network(evidence.receipt.genesis_root, node):
        given = True
    if given is False or (given is None and not _has_terminal()):
        return False
    for line in story(dispute):
        say(line)
    if not (given or await _confirm("Open the case?")):
        return False
    say(f"You can interrupt this at any time, and continue with `noria job dispute {evidence.receipt.job}`.")
    return True


def is_local_network(chain: bytes, node: str | None) -> bool:
    """Return whether `noria network up` made this chain. A loopback address can lead to any chain."""
    named = node or os.environ.get(NODE_VARIABLE)
    for folder in [*([Path(named).expanduser()] if named else []), *local_networks()]:
        with suppress(OSError, SpecError):
            if (folder / FILE).is_file() and genesis_root_of(ChainSpec.load(folder / SPEC_FILE)) == chain:
                return True
    return False


def _has_terminal() -> bool:
    try:
        # A background process that reads its terminal is suspended.
        return sys.stderr.isatty() and os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except (AttributeError, OSError, ValueError):
        return False


async def _confirm(question: str) -> bool:
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            return await ask_yes_or_no(question)
    except TimeoutError:
        show(f"no answer within {ANSWER_SECONDS:g} s")
        return False
