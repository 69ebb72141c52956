"""``noria data serve``: answer the requests of a data set."""

from __future__ import annotations

import asyncio
import signal
import warnings
from contextlib import closing, suppress
from functools import partial
from typing import Annotated

import typer

from noria.bindings.access import ChainAccessError
from noria.bindings.market.views import read_floor_price
from noria.cli.data.owner_options import NameArgument, OwnerOptions, open_folder, owner_key, published
from noria.cli.shared.errors import show_warning
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import connected
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note, warn
from noria.client.wallet import Wallet
from noria.datasets.owner.approvals import mixed_list_warnings
from noria.datasets.owner.database import Permit
from noria.datasets.owner.service import Service
from noria.datasets.running import Enclaves, NoEnclaveYet, Outcome, run_script
from noria.market.requester.job_contract import PRICE_FACTOR
from noria.node.logs import configure_logging
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.disk.file_lock import lock_as_owner
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line

app = typer.Typer()


@app.command(epilog=examples("noria data serve cardio", "noria data serve cardio --once"))
@with_groups
def serve(
    *,
    name: NameArgument,
    once: Annotated[bool, typer.Option("--once", help="Handle the present requests, then end.")] = False,
    options: OwnerOptions,
    keys: KeyOptions,
) -> None:
    """Run the scripts that researchers pay for, and answer."""
    configure_logging("warning")
    warnings.showwarning = show_warning
    folder = open_folder(name, options)
    key = owner_key(folder, keys)
    rules = folder.rules
    lock = (folder.path / "serve.lock").open("a+")
    if holder := lock_as_owner(lock):
        raise OperationError(f"process {holder} already serves {name}: leave it running, or stop it first")

    async def work() -> None:
        async with connected(options.node, pays=True) as access:
            await published(access, folder, options)

            async def run(permit: Permit) -> Outcome:
                enclaves = None
                if rules.enclave is not None:
                    try:
                        budget = max(1, permit.fuel * PRICE_FACTOR * await read_floor_price(access))
                    except ChainAccessError as error:
                        raise NoEnclaveYet(str(error)) from None
                    enclaves = Enclaves(rules.enclave, budget, options.node, Wallet(key))
                call = partial(run_script, permit.script, permit.arguments, source, enclaves=enclaves)
                call = partial(call, result_bytes=rules.result_bytes, fuel=permit.fuel)
                return await asyncio.wrap_future(call_in_daemon(call, "noria-script"))

            note(f"serving {name} in {'enclaves' if rules.enclave else 'the sandbox of this machine'}")
            service = Service(folder, database, access, key, run, lambda line: note(one_line(line)))
            task = asyncio.create_task(service.serve(once))
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
            await task

    with lock, closing(folder.database()) as database, suppress(asyncio.CancelledError):
        source = folder.source()
        for text in mixed_list_warnings(database.approvals()):
            warn(text)
        asyncio.run(work())
