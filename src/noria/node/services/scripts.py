"""Starts the part of a miner that runs its members' submitted scripts."""

from __future__ import annotations

from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING

from noria.jail.driver.hosting import Drivers, HostTerms
from noria.jail.driver.members import MemberFinder, write_network
from noria.jail.driver.support import DriverNetwork
from noria.jail.driver.terms import HOST_FOLDER
from noria.jail.machine import Machine
from noria.jail.miner.host import Host
from noria.network.member_names import MEMBERS_ENTRY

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
    finder = MemberFinder(node.access, node.transport.config)
    stack.push_async_callback(finder.close)
    network = DriverNetwork(folder / "network", MEMBERS_ENTRY, finder.policy(machine.settings.connections))
    write_network(network.folder, node.spec, node.transport.peer_id)
    drivers = Drivers(terms, machine, network, node.access)
    stack.push_async_callback(drivers.close)
    await drivers.open()
    host.add_drivers(drivers)
