"""Starts, splits and deletes a network whose nodes all run on this machine."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from noria.account.providers.local_network import pointed_folder, pointer_file
from noria.account.wallet import (
    FAUCET_WEI,
    WalletError,
    expected_address,
    open_wallet,
    wallet_address,
    wallet_folder,
)
from noria.node.config import check_system
from noria.node.config_file import LIMITS, changes_to, describe_settings, read_settings
from noria.node.devnet.layout import Network, NodeEntry, has_network, load_network
from noria.node.devnet.processes import NodeLauncher, partition, stop_nodes
from noria.node.devnet.settings import change_settings
from noria.node.errors import InvalidConfiguration
from noria.node.programs.science import install_science
from noria.node.storage.data_dir import save_spec
from noria.operate.miner.agents import is_batch_edited
from noria.operate.miner.settings import SIMULATED_NETWORK
from noria.operate.network.founders import admit_wallet
from noria.operate.network.local_nodes import Until, await_milestone
from noria.operate.network.reporter_programs import with_programs
from noria.operate.network.stopping import BeforeStop, at_once, running_configs
from noria.operate.reports import Report
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import BadArgument
from noria.primitives.formatting import count_of
from noria.primitives.system import require_linux
from noria.primitives.types import Address, Hash32, Wei
from noria.work.runtimes import install_or_warn

WAIT_SECONDS: Final = 180.0
ENCLAVES_SECONDS: Final = 900.0
"""The first enclave on a machine compiles Python."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalOptions:
    """What a local network should have. None keeps a saved value, or selects the default.

    Attributes
    ----------
    nodes, units, enclaves, science, gateway
        See `noria.node.devnet.creation.NetworkPlan`. They do not change an existing network.
    hosting
        Whether the miners host web applications. In a new network they do by default.
    programs
        The programs that the oracle's reporters run.
    settings
        Further settings of `noria.node.config.NodeConfig` for each node.
    fleet
        The settings for agents. Only the first node gets them.
    """

    nodes: int | None = None
    units: int = 64
    enclaves: bool = False
    science: bool = False
    gateway: int = 0
    hosting: bool | None = None
    programs: tuple[Hash32, ...] | None = None
    settings: Mapping[str, Any] = field(default_factory=dict, repr=False)
    fleet: Mapping[str, Any] | None = None

    def __post_init__(self) -> None:
        """Raise `NeedsLinux` if this system cannot honour an option."""
        if self.enclaves:
            require_linux("--enclaves")
        check_system({**self.settings, **(self.fleet or {})})

    @property
    def is_native(self) -> bool:
        """Whether the settings allow native code."""
        return bool(self.settings.get("native"))


def start_network(
    folder: Path,
    options: LocalOptions,
    report: Report,
    until: Until = Until.BLOCKS,
    wait_seconds: float | None = None,
    before_stop: BeforeStop = at_once,
) -> Network:
    """Create a network unless it exists, start its stopped nodes, and wait until all reach a milestone.

    Nodes whose settings change start again. The nodes outlive this process, even if the wait fails.

    Raises
    ------
    BadArgument
        If the existing network cannot have these options.
    OperationError
        If a node exits, or the milestone takes too long.
    """
    network = _launch(folder, options, report, before_stop)
    for node in network.nodes:
        report("note", f"{node.name} is running: RPC {node.rpc_url}, log {network.log(node)}")
    if limits := first_settings(folder, [name for name in LIMITS if name not in ("listen", "job_workers")]):
        report("note", f"{network.config(network.nodes[0])} keeps {describe_settings(limits)}")
    if network.has_simulated_enclaves:
        report("note", SIMULATED_NETWORK)
    if options.settings.get("oracle") and until is not Until.PANEL:
        command = f"`noria network up --dir {folder} --until panel`"
        report("note", f"a panel needs four seats and a draw: wait with {command}")
    save_pointer(network.folder, report)
    if until is not Until.NOTHING or options.is_native:
        enclave_seconds = ENCLAVES_SECONDS * (3 if network.has_science else 1)
        usual_seconds = enclave_seconds if network.has_simulated_enclaves else WAIT_SECONDS
        await_milestone(network, until, wait_seconds or usual_seconds, report)
        network = load_network(network.folder)
        network.save()
    if options.is_native:
        asyncio.run(admit_wallet(network, report))
    return network


def first_settings(folder: Path, names: Sequence[str]) -> dict[str, Any]:
    """Return these settings of the first node's file; none if the folder has no network."""
    if has_network(folder):
        network = load_network(folder.absolute())
        # The node itself reports a damaged configuration when it starts.
        with suppress(InvalidConfiguration, IndexError):
            saved = read_settings(network.config(network.nodes[0]))
            return {name: saved[name] for name in names if name in saved}
    return {}


def split_network(network: Network, groups: Sequence[Sequence[str]]) -> list[list[str]]:
    """Isolate groups of nodes, given by name or number, and return their names. No groups reconnect all."""
    chosen = [[network.node(name.strip()) for name in group] for group in groups]
    everyone = [node.name for node in network.nodes]
    if groups and sorted(node.name for group in chosen for node in group) != sorted(everyone):
        raise BadArgument("each node must be in exactly one group: " + ", ".join(everyone))
    partition(network, chosen)
    return [[node.name for node in group] for group in chosen]


def close_lingering_jobs(network: Network) -> None:
    """Close the wallet's lingering jobs while their miners can still be paid. Their guards then end."""
    from noria.account.jobs.lingering import close_lingering_at
    from noria.market.requester.lifecycle.unlocking import lingered_jobs

    with suppress(WalletError):
        if (account := wallet_address()) is not None and lingered_jobs(account):
            close_lingering_at(str(network.folder), open_wallet(create=False).key)


def delete_network(network: Network) -> None:
    """Delete a stopped network's folder, and mark its jobs in this user's journal."""
    from noria.account.jobs.store import mark_deleted

    mark_deleted(network.spec)
    shutil.rmtree(network.folder)
    if pointed_folder() == network.folder:
        pointer_file().unlink(missing_ok=True)


def save_pointer(folder: Path, report: Report) -> None:
    """Record the network's folder so that commands find it from any working directory."""
    file = pointer_file()
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(file, os.fsencode(f"{folder}\n"), sync="nothing", shared=True)
    except OSError as error:
        report(
            "note",
            f"cannot write {file}: {error.strerror}; in other folders, select this network with --node",
        )


def _launch(folder: Path, options: LocalOptions, report: Report, before_stop: BeforeStop) -> Network:
    settings = dict(options.settings)
    with NodeLauncher() as launcher:
        if has_network(folder):
            network = _reopen(folder, options)
            report("note", f"using the network of {count_of(len(network.nodes), 'node')} in {folder}")
        else:
            network = _create(folder, options, report)
            settings.setdefault("hosting", True)
        if options.hosting is not None:
            settings["hosting"] = options.hosting
        before_stop(running_configs(network, _changing_nodes(network, options, settings)))
        if options.fleet and is_batch_edited(folder, options.fleet.get("batch")):
            report("note", "applying the new batch settings")
            stop_nodes(network, network.nodes[:1])
        if (changed := with_programs(network.spec, options.programs)) is not None:
            stop_nodes(network, network.nodes)
            save_spec(network.folder, changed, replace=True)
        if settings:
            stop_nodes(network, change_settings(network, settings))
        if options.fleet:
            first = replace(network, nodes=network.nodes[:1])
            stop_nodes(network, change_settings(first, options.fleet))
        launcher.start(network, network.nodes)
    return network


def _changing_nodes(network: Network, options: LocalOptions, settings: Mapping[str, Any]) -> list[NodeEntry]:
    """Return the nodes that `_launch` will restart, without changing anything."""

    def is_new(node: NodeEntry, values: Mapping[str, Any]) -> bool:
        return bool(values and changes_to(read_settings(network.config(node)), values))

    if with_programs(network.spec, options.programs) is not None:
        return list(network.nodes)
    nodes = [node for node in network.nodes if is_new(node, settings)]
    fleet = options.fleet or {}
    for first in network.nodes[:1]:
        if first not in nodes and (
            is_new(first, fleet) or is_batch_edited(network.folder, fleet.get("batch"))
        ):
            nodes.append(first)
    return nodes


def _reopen(folder: Path, options: LocalOptions) -> Network:
    network = load_network(folder.absolute())
    if network.has_simulated_enclaves:
        require_linux(f"the network in {folder}, which has enclaves,")
    if options.enclaves and not network.has_simulated_enclaves:
        raise BadArgument(
            f"the network in {folder} was created without --enclaves: pass another --dir, or delete"
            f" it with `noria network down --remove --dir {folder}`"
        )
    if options.science and not network.has_science:
        raise BadArgument(
            f"the network in {folder} was created without --science: pass another --dir, or omit the"
            " option, because ordinary jobs can use NumPy without it"
        )
    if network.has_science:
        install_science()
    network.save()  # Clients read the ports from the list of nodes.
    install_or_warn("nodes that lack it must fetch it from peers")
    return network


def _create(folder: Path, options: LocalOptions, report: Report) -> Network:
    from noria.node.devnet.creation import NATIVE_DEV_FUNDS, NetworkPlan, make_network

    plan = NetworkPlan() if options.nodes is None else NetworkPlan(nodes=options.nodes)
    plan = replace(
        plan,
        units=options.units,
        enclaves=options.enclaves,
        science=options.science,
        gateway=options.gateway,
        funds=NATIVE_DEV_FUNDS if options.is_native else plan.funds,
        # `admit_wallet` must wait for a block anyway, and fills the wallet meanwhile.
        wallets={} if options.is_native else _wallet_funds(folder),
    )
    return make_network(folder, plan, lambda what, _: report("note", f"preparing {what}"))


def _wallet_funds(folder: Path) -> dict[Address, Wei]:
    """Return the faucet's first payment for a new genesis, which saves the user's first job a block."""
    if Path(os.path.realpath(wallet_folder())).is_relative_to(os.path.realpath(folder)):
        return {}  # A new network needs an empty folder.
    address = expected_address()
    return {} if address is None else {address: FAUCET_WEI}
