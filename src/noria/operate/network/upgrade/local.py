"""Changes the forks of a local network, whose nodes all change together."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from noria.account.providers.endpoint import Endpoint
from noria.consensus.slots import slot_start_seconds
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.devnet.layout import Network, load_network
from noria.node.devnet.processes import running, start_nodes, stop_nodes
from noria.node.storage.data_dir import SPEC_FILE, save_spec
from noria.node.storage.stored_chain import StoredChain
from noria.operate.network.stopping import BeforeStop, at_once, running_configs
from noria.operate.network.upgrade.advice import coming_forks, fork_problems
from noria.operate.network.upgrade.choosing import (
    ScheduleChange,
    agreed,
    report_outcome,
    with_time,
    without_coming,
)
from noria.operate.network.upgrade.stored import one_at_a_time
from noria.operate.reports import Report
from noria.operate.version import is_outdated
from noria.primitives.errors import BadArgument

LEAD_SECONDS: Final = 60


def upgrade_local(
    folder: Path,
    seconds: int | None,
    report: Report,
    *,
    cancel: bool = False,
    before_stop: BeforeStop = at_once,
) -> ScheduleChange:
    """Change the schedule of all nodes, and restart those that ran. `seconds` is the value of ``--at``."""
    network = load_network(folder.absolute())
    with one_at_a_time(network.folder):
        own = ChainSpec.load(network.spec, is_stored=True)
        chains, wanted = _plan(network, own, seconds, cancel=cancel)
        must_restart = wanted != own or any(chain.spec != wanted for chain in chains)
        # Jobs of the installed release would find no miner among the nodes of an earlier one.
        if not cancel and _has_outdated_node(network):
            report("info", "Restarting the nodes with the installed version.")
            must_restart = True
        if must_restart and before_stop(running_configs(network, network.nodes)):
            # The chosen time may have passed meanwhile.
            chains, wanted = _plan(network, own, seconds, cancel=cancel)
        active = [node for node in network.nodes if running(network, node) is not None]
        if must_restart:
            stop_nodes(network, active)
            for chain in chains:
                chain.store(wanted, partial(_refuse, chain, wanted))
            save_spec(network.folder, wanted, replace=True)
            if active:
                start_nodes(network, active)
    report_outcome(own, wanted, report, cancel=cancel)
    if not active:
        report("info", f"Start the nodes with `noria network up --dir {folder}`.")
    return ScheduleChange(own, wanted)


def _has_outdated_node(network: Network) -> bool:
    urls = (node.rpc_url for node in network.nodes if running(network, node) is not None)
    return any(is_outdated(Endpoint(url).call("web3_clientVersion")) for url in urls)


def _plan(
    network: Network, own: ChainSpec, seconds: int | None, *, cancel: bool
) -> tuple[list[StoredChain], ChainSpec]:
    """Return the nodes' chains and the wanted specification, or raise `BadArgument`."""
    paths = map(network.node_folder, network.nodes)
    chains = [StoredChain(path) for path in paths if (path / SPEC_FILE).exists()]
    # An interrupted run may have changed some nodes. The network's own file changes last.
    others = {chain.node.path.name: chain.spec for chain in chains}
    newest = max((chain.newest_seconds for chain in chains), default=own.timestamp)
    if cancel:
        wanted = without_coming(own, newest)
    elif seconds is None:
        wanted = agreed(own, others, int(time.time()) + LEAD_SECONDS)
    else:
        wanted = with_time(own, newest, others, seconds)
    for chain in chains:
        if chain.is_late_for(wanted):
            _refuse(chain, wanted)
    return chains, wanted


def report_forks(network: Network, head_slots: Sequence[int], report: Report) -> None:
    """Report the forks that are to come, and warn of missing ones. `head_slots` are the running nodes'."""
    spec = ChainSpec.load(network.spec, is_stored=True)
    head = slot_start_seconds(spec.parameters, spec.timestamp, max(head_slots)) if head_slots else None
    for line in coming_forks(dict(spec.forks), head):
        report("info", line)
    for line in fork_problems(dict(spec.forks), head, f"`noria network upgrade --dir {network.folder}`"):
        report("warning", line)


def _refuse(chain: StoredChain, wanted: ChainSpec) -> None:
    raise BadArgument(f"{chain.obstacle(wanted)}: pass a later time with --at")
