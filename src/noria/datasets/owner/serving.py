"""Runs a data set's `Service`: in one process only, with scripts in the sandbox or in enclaves."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial

from noria.account.wallet import Wallet
from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.market.views import read_floor_price
from noria.datasets.owner.database import Permit
from noria.datasets.owner.private_folder import PrivateFolder
from noria.datasets.owner.rules import Rules
from noria.datasets.owner.service import Service
from noria.datasets.running import Enclaves, NoEnclaveYet, Outcome, run_script
from noria.market.requester.job_contract import PRICE_FACTOR
from noria.primitives.concurrency.background import race
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.disk.file_lock import lock_as_owner
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.work.files.source import FolderSource


@contextmanager
def serving_alone(folder: PrivateFolder) -> Iterator[None]:
    """Hold the data set's lock, or raise `OperationError` if another process serves it."""
    with (folder.path / "serve.lock").open("a+") as lock:
        if holder := lock_as_owner(lock):
            raise OperationError(
                f"process {holder} already serves {folder.path.name}: leave it running, or stop it first"
            )
        yield


def script_runner(
    access: ChainAccess, key: PrivateKey, rules: Rules, source: FolderSource, node: str | None
) -> Callable[[Permit], Awaitable[Outcome]]:
    """Return the function with which a `Service` runs scripts on `source`. `key` pays for any enclaves."""

    async def run(permit: Permit) -> Outcome:
        enclaves = None
        if rules.enclave is not None:
            try:
                budget = max(1, permit.fuel * PRICE_FACTOR * await read_floor_price(access))
            except ChainAccessError as error:
                raise NoEnclaveYet(str(error)) from error
            enclaves = Enclaves(rules.enclave, budget, node, Wallet(key))
        call = partial(run_script, permit.script, permit.arguments, source, enclaves=enclaves)
        call = partial(call, result_bytes=rules.result_bytes, fuel=permit.fuel)
        return await asyncio.wrap_future(call_in_daemon(call, "noria-script"))

    return run


async def serve_until_terminated(service: Service, *, once: bool) -> None:
    """Run a service. SIGTERM ends it without an error."""
    terminated = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, terminated.set)
    await race(service.serve(once), terminated.wait())
