"""Connects a host of web applications and native services to its node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from noria._core import NoriaError
from noria.bindings.access import HistoryAccess
from noria.bindings.sending import TransactionSender
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.upgrades import has_strangers
from noria.hosting.host.events import Timing
from noria.hosting.host.service import Host
from noria.hosting.links import Links
from noria.hosting.runner import Runner
from noria.hosting.services.host.consent import NO_HOSTING, NO_NATIVE, Consents, ServiceMachine
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.host.server import ServiceServer
from noria.hosting.services.jail.server import StartJail
from noria.node.services.market_access import FinalAccess
from noria.primitives.keys import PrivateKey
from noria.primitives.system.limits import total_cores
from noria.work.runtimes import RuntimeProblem, ensure_installed

if TYPE_CHECKING:
    from noria.node.full import FullNode

LOCAL_TIMING: Final = Timing(silence=3, vacancy=20)
"""For a local network or a rehearsal, whose slots take one second."""
READERS_MAX: Final = 8


def start_host(node: FullNode, account: PrivateKey, sender: TransactionSender) -> Host:
    """Start a node's host in the background. Closing the node's `signers` stops it."""
    config = node.config
    readers = min(config.job_workers or total_cores(), READERS_MAX)
    runner = Runner(readers + 1, cache=node.cache)
    node.signers.push_async_callback(runner.close)
    machine = node.own_machine if config.hosting else None
    host, services = assemble_host(
        node.folder.apps,
        node.spec,
        sender,
        account,
        node.links,
        node.service_links,
        FinalAccess(node.chain, node.transport),
        runner,
        machine,
        machine_problem="" if machine else _no_services(node),
        limit=config.hosting_apps if config.hosting else 0,
        readers=readers,
        is_behind=lambda: node.sync.is_far_behind,
    )

    async def run() -> None:
        # The folder tells a later start without hosting to withdraw the offer.
        try:
            node.folder.apps.mkdir(mode=0o700, exist_ok=True)
            if config.hosting:
                host.problem = "it offers hosting once Python is compiled"
                await asyncio.to_thread(ensure_installed)
                await runner.prepare()
        except (RuntimeProblem, NoriaError, OSError) as error:
            host.problem = f"this miner hosts nothing: {error}"
            return
        await host.run()

    node.spawn_signer("hosting", run())
    # They stop first, because their last copies need the host.
    node.spawn_signer("services", services.run())
    return host


def assemble_host(
    folder: Path,
    spec: ChainSpec,
    sender: TransactionSender,
    account: PrivateKey,
    links: Links,
    service_links: Links,
    final: HistoryAccess,
    runner: Runner,
    machine: ServiceMachine | None,
    *,
    machine_problem: str = "",
    limit: int,
    readers: int = 1,
    is_behind: Callable[[], bool] = lambda: False,
    start_jail: StartJail | None = None,
) -> tuple[Host, ServiceServer]:
    """Return a host and its services, which already answer calls. The caller runs both.

    `machine` runs the services. If it is None, `machine_problem` says why.
    `Host` explains the other arguments.
    """
    intervals = ServiceIntervals()
    consents = Consents(account.address, links.access, machine, intervals.membership, machine_problem)
    host = Host(
        folder,
        account,
        links,
        final,
        sender,
        runner,
        timing=_timing_of(spec),
        limit=limit,
        readers=readers,
        is_behind=is_behind,
        has_strangers=lambda timestamp: has_strangers(spec, timestamp),
        consents=consents.accepts,
        is_group=spec.is_group,
        # A step without a new block only retries a failure, and a resting group's blocks come sooner.
        idle_seconds=15.0 if spec.is_group else 1.0,
    )
    services = ServiceServer(folder, account, host, service_links, consents, intervals, start_jail)
    # The node's own gateway cancels calls, and a cancelled run would lose its worker and its fee.
    links.local = lambda request: asyncio.shield(host.answer(request))
    links.serve(host.answer)
    service_links.local = services.answer
    service_links.serve(services.answer)
    return host, services


def _timing_of(spec: ChainSpec) -> Timing:
    # A group also has slots of one second, but its machines are apart.
    is_local = spec.parameters.slot_seconds == 1 and not spec.is_group
    return LOCAL_TIMING if is_local else Timing()


def _no_services(node: FullNode) -> str:
    """Return why a node without a machine for services has none."""
    if not node.config.hosting:
        return NO_HOSTING
    if not node.config.native:
        return NO_NATIVE
    return (
        node.native_problem or "this miner lends only its agents, and a service needs the miner's own machine"
    )
