"""Starts the jail and the stores with which a consenting miner runs its members' native calls."""

from __future__ import annotations

import asyncio
import shutil
import time
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import structlog

from noria.bindings.members import is_member
from noria.hosting.services.host.consent import ServiceMachine
from noria.hosting.services.probe import await_answer
from noria.jail.conda.channels import has_rattler
from noria.jail.driver.hosting import Drivers, HostTerms
from noria.jail.driver.members import MemberFinder, write_network
from noria.jail.driver.support import DriverNetwork
from noria.jail.driver.terms import HOST_FOLDER
from noria.jail.gpus.discovery import find_gpus
from noria.jail.machine import JailUnavailable, Machine, MachineSettings
from noria.jail.miner.host import Host
from noria.jail.miner.kept import KeptResults
from noria.jail.miner.places import MachineCluster
from noria.jail.packages import Packages
from noria.jail.protocol.calls import FOLDER_BYTES_MAX
from noria.market.messages import GPU_CORES
from noria.market.miner.grants import Grants
from noria.market.miner.storage.journal import MinerJournal
from noria.market.miner.storage.uploads import UploadStore
from noria.network.member_names import MEMBERS_ENTRY
from noria.node.services.conda_settings import NO_RATTLER, conda_channels
from noria.node.services.connection_settings import connection_policy
from noria.node.storage.native_storage import NativeUsage, StorageKeeper, claim_storage, read_usage
from noria.primitives.addresses import parse_address
from noria.primitives.machine.priority import job_niceness
from noria.work.blobs.errors import BlobStoreError

if TYPE_CHECKING:
    from noria.node.full import FullNode


_log = structlog.get_logger(__name__)


async def start_native(
    node: FullNode, journal: MinerJournal, cores: int, grants: Grants | None = None
) -> tuple[Host, StorageKeeper] | tuple[None, None]:
    """Return the host for native calls and the keeper of its disk; none without a jail or a port for agents.

    Closing the node's ``signers`` stops it. A failure sets ``node.native_problem``. If the miner has a jail
    of its own, services get it as ``node.own_machine``.
    """
    try:
        async with AsyncExitStack() as stack:
            host, keeper = await _start(node, journal, cores, grants, stack)
            node.signers.push_async_exit(stack.pop_all())
    except (JailUnavailable, ValueError, OSError, BlobStoreError) as error:
        node.native_problem = f"this miner offers no native work: {error}"
        _log.error("native_unavailable", reason=str(error))
        return None, None
    _log.info("native_offered", **host.status())
    return host, keeper


async def _start(
    node: FullNode, journal: MinerJournal, cores: int, grants: Grants | None, stack: AsyncExitStack
) -> tuple[Host, StorageKeeper]:
    config = node.config
    if node.spec.is_public and not config.native_for:
        # Any one founder could otherwise admit anybody to this machine.
        raise ValueError(
            "a public network has no members: name the accounts that you trust with --native-for"
        )
    folder = node.folder.native
    await asyncio.to_thread(claim_storage, node.folder, stack)
    if config.native_storage_mb is None:
        # What the calls have counts as free, or each start would lower the quota and evict their packages.
        used_bytes = (read_usage(node.folder) or NativeUsage()).total_bytes
        storage_bytes = ((await asyncio.to_thread(shutil.disk_usage, folder)).free + used_bytes) // 2
    else:
        storage_bytes = config.native_storage_mb << 20
    # PyTorch alone takes 6 GB. Uploads, the calls' working folders and kept results share the other half.
    package_bytes = storage_bytes // 2
    part = storage_bytes // 6
    secrets = (node.folder.path, config.miner_account_keystore, config.miner_keystore, config.password_file)
    policy = connection_policy(config.native_connect, config.native_proxy)
    settings = MachineSettings(
        folder=folder / "machine",
        cores=cores,
        memory_bytes=config.share().memory_bytes,
        storage_bytes=part,
        paths=tuple(map(Path, config.native_paths)),
        pythons=tuple(map(Path, config.native_pythons)),
        niceness=job_niceness(),
        hidden=tuple(Path(path) for path in secrets if path is not None),
        gpus=await asyncio.to_thread(find_gpus, config.native_gpus),
        gpu_cores=config.native_gpu_price or GPU_CORES,
        connections=replace(policy, own_addresses=partial(_own_addresses, node)),
        conda_channels=conda_channels(config.native_conda),
    )
    packages = await asyncio.to_thread(Packages, folder / "packages", package_bytes)
    machine: Machine | MachineCluster
    local: Machine | None
    if node.fleet is None:
        machine = local = await asyncio.to_thread(Machine, settings, packages)
        stack.push_async_callback(asyncio.to_thread, machine.close)
    else:
        from noria.node.services.native_agents import start_cluster

        machine = await start_cluster(node, settings, packages, stack)
        local = machine.local
    if local is not None and local.connection_problem:
        node.native_problem = f"this machine offers no connections: {local.connection_problem}"
        _log.error("connections_unavailable", reason=local.connection_problem)
    if local is not None and (problem := local.view.python_problem()):
        node.native_problem = "; ".join(filter(None, [node.native_problem, problem]))
        _log.warning("python_unavailable", reason=problem)
    if local is not None and settings.conda_channels and not has_rattler():
        node.native_problem = "; ".join(filter(None, [node.native_problem, NO_RATTLER]))
        _log.error("conda_unavailable", reason=NO_RATTLER)
    uploads = await asyncio.to_thread(
        UploadStore,
        folder,
        quota_bytes=part,
        pinned={},
        program_bytes_max=0,
        share_bytes=part,
        folder_bytes_max=FOLDER_BYTES_MAX,
        syncs_inputs=False,
    )
    stack.callback(uploads.close)
    kept = KeptResults(folder / "kept", journal, part, time.time)
    await kept.open()
    members = frozenset(map(parse_address, config.native_for)) or partial(is_member, node.access)
    host = Host(machine, settings, uploads, kept, members, grants)
    stack.push_async_callback(host.close)
    if local is not None:
        reserve = partial(_reserve, node, host, settings)
        # A machine whose trial of connections has failed allows none, whatever its owner has listed.
        tried = replace(settings, connections=replace(settings.connections, allowed=local.allowed))
        node.own_machine = ServiceMachine(
            tried, local.view, packages, host.serves_directly, reserve, await_answer
        )
        await start_scripts(node, host, local, folder, stack)

    def measure() -> NativeUsage:
        assignments = () if node.market is None else node.market.status().assignments
        calls = (unit.native for each in assignments for unit in each.queue if unit.native)
        return NativeUsage(
            limit_bytes=storage_bytes,
            result_bytes=kept.size,
            script_bytes=host.script_bytes,
            working_bytes=0 if local is None else local.storage.size_bytes,
            has_waiting=not all(call.is_installed for call in calls),
        )

    return host, StorageKeeper(node.folder, packages.cache, uploads.trim_cache, measure)


def _own_addresses(node: FullNode) -> tuple[str, ...]:
    """Return the multiaddresses under which others reach the node. The relay's thread calls this."""
    return *node.config.external, *node.discovery.bootstrap_addresses()


def _reserve(node: FullNode, host: Host, settings: MachineSettings, memory_bytes: int) -> None:
    host.reserve(memory_bytes)
    if node.fleet is not None and (own := node.fleet.fleet.snapshot().own) is not None:
        left = max(settings.memory_bytes - memory_bytes, 1)
        node.fleet.fleet.set_own(replace(own.offer, memory_bytes=left))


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
