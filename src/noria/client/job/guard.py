"""A small process that closes a job if the job's own process is killed, or once it has lingered.

Before a deadline only the requester may close a job, and no call moves a deadline (protocol 5.2). Miners
therefore cannot end a dead client's job, and a default deadline would end live ones. The guard waits for the
end of a pipe, which the kernel closes when the client dies. A slow or suspended client keeps its job.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, TypeAlias

import msgspec

import noria
from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import RequesterAccess, open_requester_access
from noria.account.providers.saved_network import SavedNetworkError, node_for
from noria.account.wallet import Wallet
from noria.bindings.access import ChainAccessError
from noria.bindings.finality import FinalityWatch
from noria.bindings.sending import TransactionSender
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import LIVE_STATES, JobJournal, JournalError, StoredJob
from noria.market.requester.lifecycle.ending import CLOSE_REVERTED, end_stored_job
from noria.market.requester.lifecycle.unlocking import let_payments_pass
from noria.primitives.keys import PrivateKey
from noria.primitives.voice import LOGGER

GUARD_VARIABLE: Final = "NORIA_JOB_GUARD"
"""Environment variable whose value ``off`` runs jobs without a guard."""
GRACE_SECONDS: Final = 30.0
"""Delay after the client's death. A restarted client or `noria job cancel` then need not race for a nonce."""
RETRY_SECONDS: Final = 10.0
GIVE_UP_SECONDS: Final = 3_600.0

# The guard imports Noria only if it must close the job, so that waiting costs little memory.
_START: Final = (
    "import sys; order = sys.stdin.buffer.read(); sys.path[:] = sys.argv[1:]; "
    "from noria.client.linger.waiting import wait_while_lingering; lingered = wait_while_lingering(order); "
    "from noria.client.job.guard import close_after_death; close_after_death(order, lingered)"
)
_PIPES: Final[set[int]] = set()
"""The writing ends of this process's pipes to its guards."""


_Connect: TypeAlias = Callable[[str | None, Callable[[str], None]], Awaitable[RequesterAccess]]


class _GuardOrder(msgspec.Struct):
    """What a guard must know to close its job.

    It holds keys, so it is sent through the pipe: other users can read a process's arguments.
    """

    wallet_key: bytes
    session_key: bytes
    journal: str
    client: int
    guard: int = 0


@dataclass(slots=True)
class Guard:
    """A guard's process. If `stays` is set, it outlives the ``with`` block, because its job lingers."""

    pid: int
    stays: bool = False


@contextmanager
def guarded(wallet: Wallet, config: JobConfig, journal: JobJournal) -> Iterator[Guard | None]:
    """Have a guard close the job if this process dies inside the block. Enter it before opening the job."""
    guard = None
    with ExitStack() as stack:
        if os.environ.get(GUARD_VARIABLE) != "off":
            order = _GuardOrder(wallet.key.secret, config.session_key.secret, str(journal.path), os.getpid())
            try:
                guard = stack.enter_context(_guard(order))
            except OSError as error:
                LOGGER.warning("the job has no guard, so it stays open if this process is killed: %s", error)
        yield guard


@contextmanager
def _guard(order: _GuardOrder) -> Iterator[Guard]:
    root = Path(noria.__file__).resolve().parent.parent
    owner = os.getpid()
    reading, writing = os.pipe()
    _PIPES.add(writing)
    process = None
    guard = Guard(0)
    try:
        with os.fdopen(reading, "rb") as source:
            process = subprocess.Popen(
                [sys.executable, "-I", "-c", _START, *map(str, sys.path), str(root)],
                stdin=source,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                # Signals to the client's terminal or process group must not reach the guard.
                start_new_session=True,
            )
            guard.pid = order.guard = process.pid
            os.write(writing, msgspec.json.encode(order))
        yield guard
    finally:
        if os.getpid() == owner:
            if process is not None and guard.stays:
                _collect_later(process)
            elif process is not None:
                process.kill()
                process.wait()
            _PIPES.discard(writing)
            os.close(writing)


def _collect_later(process: subprocess.Popen[bytes]) -> None:
    try:
        threading.Thread(target=process.wait, name="noria-guard", daemon=True).start()
    except RuntimeError:
        # The interpreter is exiting, so the system collects the guard, and `Popen` need not warn of it.
        process.returncode = 0


def _close_inherited_pipes() -> None:
    """Keep a forked child that outlives the client from hiding the client's death."""
    while _PIPES:
        os.close(_PIPES.pop())


os.register_at_fork(after_in_child=_close_inherited_pipes)


def close_after_death(order: bytes, has_lingered: bool) -> None:
    """Run `close_guarded_job` in the guard's process."""
    asyncio.run(close_guarded_job(order, has_lingered, open_requester_access))


async def close_guarded_job(encoded_order: bytes, has_lingered: bool, connect: _Connect) -> None:
    """Close the job of a client that has died or left it lingering, and retry for `GIVE_UP_SECONDS`."""
    order = msgspec.json.decode(encoded_order, type=_GuardOrder)
    await asyncio.sleep(0 if has_lingered else GRACE_SECONDS)
    with suppress(TimeoutError):
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while Path(order.journal).exists():
                with (
                    suppress(NoNode, ChainAccessError, JournalError, SavedNetworkError, OSError),
                    closing(JobJournal(Path(order.journal))) as journal,
                ):
                    if await _close(order, journal, connect):
                        return
                await asyncio.sleep(RETRY_SECONDS)


def _own_row(order: _GuardOrder, journal: JobJournal) -> StoredJob | None:
    """Return the row that the guard was given, or else its client's. Other rows belong to other guards."""
    rows = {row.pid: row for row in journal.with_key(order.session_key)}
    return rows.get(order.guard) or rows.get(order.client)


async def _close(order: _GuardOrder, journal: JobJournal, connect: _Connect) -> bool:
    """Close the job, and no other. Return whether the guard is done; miners send the refund."""
    stored = _own_row(order, journal)
    if stored is None or stored.state not in LIVE_STATES:
        return True
    if stored.lingers_until is None:
        # A full disk must not prevent the closing.
        with suppress(JournalError):
            journal.release(stored.id)
    elif journal.release(stored.id):
        journal.set_state(stored.id, "closing")
    else:
        # Another script has adopted the job, or another process has closed it.
        return True
    stored = replace(stored, is_alive=False)
    access = await connect(node_for(stored.chain, stored.node), lambda _: None)
    try:
        if access.genesis_root != stored.chain:
            return False
        if stored.lingers_until is not None:
            # The successors of pending transactions need the next nonce.
            await let_payments_pass(access, stored.requester)
        chain = JobContract(access, TransactionSender(access, PrivateKey(order.wallet_key)))
        sighting = FinalityWatch(access)
        # Each further pass repeats a closing that a reorganisation has reverted.
        while True:
            before = await access.head()
            state, message, number = await end_stored_job(access, chain, stored)
            if number is None and state != "closed":
                return False
            is_final = message != CLOSE_REVERTED and await sighting.is_final(before)
            with suppress(JournalError):
                journal.set_state(stored.id, state if is_final else "closing", number)
            if is_final or message == CLOSE_REVERTED:
                return is_final
            await asyncio.sleep(RETRY_SECONDS)
            while await access.finalised_number() < sighting.number:
                await asyncio.sleep(RETRY_SECONDS)
    finally:
        await access.close()
