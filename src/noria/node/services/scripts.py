"""Starts the part of a miner that runs its members' submitted scripts."""

from __future__ import annotations

from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from noria.native.connections.destinations import AllowList
from noria.native.driver.hosting import Drivers, HostTerms
from noria.native.driver.support import DriverNetwork
from noria.native.driver.terms import HOST_FOLDER
from noria.native.machine import Machine
from noria.native.miner.host import Host

if TYPE_CHECKING:
    from noria.node.full import FullNode


async def start_scripts(
    node: FullNode, host: Host, machine: Machine, folder: Path, stack: AsyncExitStack
) -> None:
    """Give a host its drivers, which `stack` closes. `folder` is that of the native calls.

    A host without consent has them too, so that the files of earlier scripts can still be collected.
    """
    places = node.config.native_scripts
    if places and not node.spec.is_group:
        node.native_problem = "this miner runs no submitted scripts: only the members of a group can"
        places = 0
    genesis_root = node.chain.rules.genesis_root
    terms = HostTerms(folder / HOST_FOLDER, places, node.miner_address, genesis_root, host.serves_directly)
    drivers = Drivers(terms, machine, _network(machine, folder / "network"), node.access)
    stack.push_async_callback(drivers.close)
    await drivers.open()
    host.add_drivers(drivers)


def _network(machine: Machine, folder: Path) -> DriverNetwork:
    folder.mkdir(0o755, exist_ok=True)
    entry = "*.member.noria.example:30400"
    policy = machine.settings.connections
    allowed = replace(policy.allowed, entries=(*policy.allowed.entries, *AllowList.parse(entry).entries))
    return DriverNetwork(folder, entry, replace(policy, allowed=allowed))
