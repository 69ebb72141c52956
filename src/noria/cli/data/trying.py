"""``noria data try``: run a script on a data set's sample, as its owner would run it on the data."""

from __future__ import annotations

import asyncio
import tempfile
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.bindings.access import ChainAccessError
from noria.cli.run.display import show_log
from noria.cli.shared.errors import CommandError
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption, requester_access
from noria.cli.shared.output import note, warn
from noria.cli.shared.quantities import parse_fuel
from noria.client.providers.local_network import NoNode
from noria.datasets.arguments import parse_arguments
from noria.datasets.errors import NoDataMarket
from noria.datasets.hub.views import read_set
from noria.datasets.listing import Listing, read_listing
from noria.datasets.running import read_folder
from noria.datasets.scripts import check_arguments, read_approvable, script_hash
from noria.datasets.trials.doubts import doubts_after_trying
from noria.datasets.trials.runs import Trials
from noria.primitives.text import printable_json
from noria.primitives.types import FUEL_MAX

EXAMPLES: Final = examples("noria data try cardio.dataset risk.py min_age=40")
CHAIN_SECONDS: Final = 10.0


def try_script(
    dataset: Annotated[Path, typer.Argument(help="The .dataset file from the owner.")],
    script: Annotated[Path, typer.Argument(help="A Python file that defines main.")],
    arguments: Annotated[
        list[str] | None, typer.Argument(metavar="NAME=VALUE...", help="The arguments of main.")
    ] = None,
    fuel: Annotated[
        str, typer.Option(metavar="N", help="The fuel limit, such as 2e11.", show_default="the highest")
    ] = str(FUEL_MAX),
    node: NodeOption = None,
) -> None:
    """Run a script on a data set's sample, free of charge.

    It prints the result that the owner would send for these records, and needs no wallet.
    """
    listing, source, limit = read_listing(dataset), read_approvable(script), parse_fuel(fuel)
    check_arguments(source, named := parse_arguments(arguments or ()))
    if not asyncio.run(_compare(listing, node)):
        note(f"no node of its chain answers, so {dataset} is unchecked; `noria data ask` checks it")
    with tempfile.TemporaryDirectory() as folder:
        listing.write_sample(Path(folder))
        trials = Trials(source, read_folder(Path(folder)), result_bytes=listing.result_bytes, fuel=limit)
        outcome = trials.run(named)
        show_log(outcome.log.encode())
        for doubt in doubts_after_trying(trials, arguments or ()):
            warn(doubt)
    if outcome.result is None:
        raise CommandError(
            f"{script} failed on the sample ({', '.join(sorted(listing.sample)[:3])}). On the data, you "
            "would pay for a failure and not learn its cause: correct the script"
        )
    print(printable_json(outcome.result.decode()))
    size = f"{len(outcome.result):,} of {listing.result_bytes:,} bytes"
    note(f"{size}, {outcome.fuel:,} fuel; the script's hash is 0x{script_hash(source).hex()}")


async def _compare(listing: Listing, node: str | None) -> bool:
    """Return whether a node of the listing's chain confirms it. Raise `BadListing` if one contradicts it."""
    try:
        async with asyncio.timeout(CHAIN_SECONDS), requester_access(node) as access:
            if access.genesis_root != listing.chain:
                return False
            listing.check(access.genesis_root, await read_set(access, listing.set))
    except (NoNode, ChainAccessError, NoDataMarket, TimeoutError):
        return False
    return True
