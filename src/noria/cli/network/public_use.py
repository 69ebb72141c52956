"""``noria network use`` and ``status`` for a public network."""

from __future__ import annotations

import asyncio
import os

from noria.account.providers.public_network import as_locator
from noria.account.providers.saved_network import GroupNetwork
from noria.cli.network.output import printer, sentences
from noria.cli.shared.columns import fitted_text
from noria.cli.shared.output import CliOutput, json_text, warn
from noria.network.joining.file_sources import InvalidLocator, Locator
from noria.node.group.errors import InvalidInvitation
from noria.node.group.invitation import Invitation, parse_invitation
from noria.operate.network.public_use import public_status, use_public_network
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.formatting import count_of, short_amount
from noria.primitives.hexes import format_data


def parse_network(line: str) -> Invitation | Locator:
    """Read the argument of ``use``, or raise `BadArgument`. A valid invitation always is one."""
    try:
        invitation = parse_invitation(line)
    except InvalidInvitation as error:
        with bad_argument(InvalidLocator):
            locator = as_locator(line.strip())
        if locator is None:
            raise BadArgument(
                f"{error}. For a public network, pass the URL of its file: no file has this path"
            ) from error
        return locator
    if os.path.isfile(line):  # noqa: PTH113 - it never raises
        warn("the argument is read as an invitation: to use the file of that name, write ./ before it")
    return invitation


async def use(locator: Locator) -> CliOutput:
    """Select a public network, and describe the result."""
    used = await use_public_network(locator, printer())
    root = format_data(used.genesis_root)
    paid = f"The faucet has paid {short_amount(used.received)}. " if used.received else ""
    verb = "answers" if used.miners == 1 else "answer"
    lines = [
        f"{used.name}: {count_of(used.miners, 'miner')} {verb}, "
        f"{count_of(used.cores, 'core')}. {paid}Your wallet contains {short_amount(used.balance)}."
    ]
    if locator.root is None:
        lines.append(f"This machine has pinned the genesis root {root}: compare it with the founders'.")
    values = {
        "name": used.name,
        "genesis_root": root,
        "miners": used.miners,
        "cores": used.cores,
        "balance_wei": str(used.balance),
        "received_wei": str(used.received),
        "allowance_left_wei": None,
        "expires": None,
        "python": None,
    }
    return CliOutput(sentences(*lines), values)


def print_status(network: GroupNetwork, *, as_json: bool) -> None:
    """Print the saved public network's state, and in text form its problems as warnings."""
    found = asyncio.run(public_status(network, printer(as_json)))
    if as_json:
        print(json_text(found, indent=2))
        return
    lines = [
        f"{found['name']}: block {found['head_height']}, final up to block {found['final_height']}.",
        f"This machine is a light client, and has file {found['serial']} of {found['network']}",
        *(f"The founders have scheduled {upgrade}." for upgrade in found["upgrades"]),
    ]
    print(fitted_text(*lines), flush=True)
    for problem in found["problems"]:
        warn(problem)
