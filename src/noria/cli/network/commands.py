"""``noria network``: a local network with one process per node, or this machine's node of a group."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.mining.enclave import notify_if_simulated
from noria.cli.mining.native import NativeOptions
from noria.cli.mining.oracle import OracleOptions
from noria.cli.network import members
from noria.cli.network.folder import DEFAULT_FOLDER, AnyDirOption, find_folder, local_folder
from noria.cli.network.group import commands as group
from noria.cli.network.group.options import ForegroundOption, ScienceOption
from noria.cli.network.output import note
from noria.cli.network.reporter_programs import ReporterProgramOption, install_programs, with_programs
from noria.cli.network.upgrade.commands import network_app
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.option_groups import with_groups
from noria.client.providers import saved_network
from noria.client.providers.local_network import pointed_folder, pointer_file
from noria.client.providers.saved_network import GroupNetwork
from noria.node.devnet.layout import Network, has_network, load_network
from noria.node.devnet.processes import NodeLauncher, stop_nodes
from noria.node.devnet.processes import kill_node as kill
from noria.node.devnet.processes import partition as cut
from noria.node.devnet.settings import change_settings
from noria.node.programs.science import install_science
from noria.node.storage.data_dir import save_spec
from noria.operate.miner.folder import LOG
from noria.operate.miner.log import last_lines
from noria.operate.network.disk import disk_line, disk_use
from noria.operate.network.local_nodes import Until, await_milestone, node_status, print_nodes
from noria.operate.network.upgrade.local import report_forks
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import BadArgument, OperationError
from noria.work.runtimes import install_or_warn

app = typer.Typer(help="Run a network on this machine, or on the machines of a group.", no_args_is_help=True)
app.add_typer(group.app)
app.add_typer(members.app)
app.add_typer(network_app)
GATEWAY_PORT: Final = 8088
"""`noria model serve` has 8080. A network in a named folder takes a free port: it is seldom the only one."""
WAIT_SECONDS: Final = 180.0
ENCLAVES_SECONDS: Final = 900.0
"""The first enclave on a machine compiles Python."""


DirOption = Annotated[
    Path | None,
    typer.Option(
        "--dir",
        help="The network's folder.",
        show_default="./noria-network, or the network that you started last",
    ),
]


@app.command(
    "up",
    epilog=examples(
        "noria network up --nodes 4",
        "noria network up --science",
        "noria network up --native",
        "noria network up --enclaves",
        "noria network up --oracle --until panel",
        "noria network up --dir ./net --until finality",
    ),
)
@with_groups
def up(
    *,
    nodes: Annotated[
        int | None,
        typer.Option(help="Number of nodes in a new local network. Each runs a miner.", show_default="4"),
    ] = None,
    given: AnyDirOption = None,
    units: Annotated[int, typer.Option(help="Units of genesis work per miner.")] = 64,
    enclaves: Annotated[
        bool,
        typer.Option("--enclaves", help="Give each miner of a new network a simulated enclave, for tests."),
    ] = False,
    science: ScienceOption = False,
    oracle: OracleOptions,
    reporter_program: ReporterProgramOption = None,
    native: NativeOptions,
    hosting: Annotated[
        bool | None,
        typer.Option(
            "--hosting/--no-hosting",
            help="Let the local miners host web applications.",
            show_default="yes, in a new network",
        ),
    ] = None,
    until: Annotated[
        Until,
        typer.Option(help="Milestone that every node must reach before the command returns."),
    ] = Until.BLOCKS,
    wait_seconds: Annotated[
        float | None,
        typer.Option(
            "--wait",
            "--wait-seconds",
            metavar="SECONDS",
            help="Longest wait for --until.",
            min=1,
            show_default="180; 900 with enclaves, 2700 with science too",
        ),
    ] = None,
    foreground: ForegroundOption = False,
) -> None:
    """Create a local network, or restart its stopped nodes.

    For a new network, the command generates keys and runs each miner's genesis work. The nodes keep running
    in the background until `noria network down`.

    On a member of a group, the command starts this machine's node. Pass --nodes for a local network instead.
    """
    reporting = oracle.settings()
    local = "--enclaves" if enclaves else "--science" if science else None
    folder, member = find_folder(given if nodes is None and not local else given or DEFAULT_FOLDER)
    if member is not None and local:
        raise BadArgument(f"{folder} holds a group, and {local} makes a local network: pass another --dir")
    if member is not None and (reporting or hosting is not None):
        verb = "create" if member.is_creator else "join"
        options = "the oracle's options" if reporting else f"--{'' if hosting else 'no-'}hosting"
        raise BadArgument(f"{folder} holds a group: repeat `noria network {verb}` with {options}")
    programs = install_programs(reporter_program)
    if member is not None:
        from noria.operate.network.group import process

        process.change_reporter_programs(folder, programs)
        member = process.change_native(folder, member, native.settings(folder, member.native))
        process.start(folder, member, foreground=foreground)
        return
    if foreground:
        raise BadArgument(f"--foreground applies only to a group, and {folder} holds none: remove it")
    consent = native.settings(folder)
    is_native = consent.get("native", False)

    with NodeLauncher() as launcher:
        if has_network(folder):
            network = load_network(folder.absolute())
            for option, is_missing in (
                ("--enclaves", enclaves and not network.has_simulated_enclaves),
                ("--science", science and not network.has_science),
            ):
                if is_missing:
                    raise BadArgument(
                        f"the network in {folder} was created without {option}: pass another --dir, or delete"
                        f" it with `noria network down --remove --dir {folder}`"
                    )
            if network.has_science:
                install_science()
            network.save()  # Clients read the ports from the list of nodes.
            install_or_warn("nodes that lack it must fetch it from peers")
            note(f"using the network of {len(network.nodes)} nodes in {folder}")
        else:
            from noria.node.devnet.creation import NATIVE_DEV_FUNDS, NetworkPlan, make_network

            plan = NetworkPlan(units=units) if nodes is None else NetworkPlan(nodes=nodes, units=units)
            plan = replace(
                plan, enclaves=enclaves, science=science, funds=NATIVE_DEV_FUNDS if is_native else plan.funds
            )
            plan = replace(plan, gateway=GATEWAY_PORT if given is None else 0)
            network = make_network(folder, plan, lambda what, share: note(f"preparing {what}"))
            hosting = hosting is not False
        if (changed := with_programs(network.spec, programs)) is not None:
            stop_nodes(network, network.nodes)
            save_spec(network.folder, changed, replace=True)
        if settings := reporting | consent | ({} if hosting is None else {"hosting": hosting}):
            stop_nodes(network, change_settings(network, settings))
        launcher.start(network, network.nodes)
    for node in network.nodes:
        note(f"{node.name} started: RPC {node.rpc_url}, log {network.log(node)}")
    notify_if_simulated(network.has_simulated_enclaves)
    if oracle.oracle and until is not Until.PANEL:
        note(
            f"a panel needs four seats and a draw: wait with `noria network up --dir {folder} --until panel`"
        )
    _save_pointer(network.folder)
    if until is not Until.NOTHING or is_native:
        enclave_seconds = ENCLAVES_SECONDS * (3 if network.has_science else 1)
        usual_seconds = enclave_seconds if network.has_simulated_enclaves else WAIT_SECONDS
        await_milestone(network, until, wait_seconds or usual_seconds)
        network = load_network(network.folder)
        network.save()
    if is_native:
        asyncio.run(members.admit_wallet(network))
    if (used := saved_network.load_network()) is not None:
        note(f"jobs still go to {used.name}: pass --node {folder}, or run `noria network forget`")
    note(f"pages: {network.nodes[0].rpc_url}/ shows the chain, and `noria web` also your jobs")
    note(f"other nodes on this machine join with --bootstrap {network.nodes[0].multiaddress}")
    note(
        "\nnext steps:\n"
        "  from noria import Executor             # like ProcessPoolExecutor, but runs on miners\n"
        "  noria job run script.py --map FILE     # call main(...) once per line of JSON\n"
        "  noria mine                             # join as a miner and earn NOR\n"
        "  noria network create NAME              # a network on several machines instead\n"
        f"see `noria network status --dir {folder}`; stop it with `noria network down --dir {folder}`"
    )


@app.command("status", epilog=examples("noria network status", "noria network status --json"))
def status(given: AnyDirOption = None, json_output: JsonOption = False) -> None:
    """Show each node's head, finality and peer count, and the disk in use."""
    folder, member = find_folder(given)
    if member is not None:
        from noria.cli.network.group import operating

        operating.member_status(folder, member, as_json=json_output)
        return
    if (used := _used_group(given)) is not None:
        from noria.cli.network.group import operating

        operating.user_status(used, as_json=json_output)
        return
    network = _load(local_folder(given))
    rows = [node_status(network, node) for node in network.nodes]
    for row in rows:
        row["disk"] = None if row["problem"] else disk_use(row["rpc"])
    if json_output:
        print(json.dumps({"nodes": rows}, indent=2))
        return
    print_nodes(rows)
    if disks := [row["disk"] for row in rows if row["disk"]]:
        print(disk_line(disks))
    report_forks(network, [row["head_slot"] for row in rows if row["head_slot"] is not None])


@app.command("down", epilog=examples("noria network down", "noria network down --remove"))
def down(
    given: AnyDirOption = None,
    remove: Annotated[
        bool, typer.Option("--remove", help="Also delete the network's folder and all its data.")
    ] = False,
    yes: Annotated[
        bool, typer.Option("--yes", "-y", help="Delete a member's keys even if they still control money.")
    ] = False,
) -> None:
    """Stop the network's nodes on this machine and wait for them to exit."""
    folder, member = find_folder(given)
    if member is not None:
        from noria.cli.network.group import operating

        operating.down(folder, member, remove=remove, is_named=given is not None, is_sure=yes)
        return
    if (used := _used_group(given)) is not None:
        raise OperationError(f"found no node of {used.name} here: pass --dir, or run `noria network forget`")
    folder = local_folder(given)
    if not has_network(folder):
        raise OperationError(
            f"{folder.absolute()} holds no network, so there is nothing to stop: check --dir"
        )
    if remove and given is None and folder != DEFAULT_FOLDER:
        raise BadArgument(f"your last network is in another folder: to delete it, add --dir {folder}")
    network = _load(folder)
    killed = stop_nodes(network, network.nodes)
    for name in killed:
        note(f"{name} did not stop in time and was killed")
    note(f"all nodes in {folder} have stopped")
    if remove:
        from noria.cli.job.store import mark_deleted

        mark_deleted(network.spec)
        shutil.rmtree(network.folder)
        if pointed_folder() == network.folder:
            pointer_file().unlink(missing_ok=True)


@app.command("logs", epilog=examples("noria network logs", "noria network logs node-2 --lines 50"))
def logs(
    name: Annotated[str | None, typer.Argument(help="Node name or number. Defaults to all nodes.")] = None,
    given: AnyDirOption = None,
    lines: Annotated[int, typer.Option(help="Number of lines to print per log.", min=1)] = 20,
) -> None:
    """Print the last lines of the nodes' logs."""
    folder, member = find_folder(given)
    if member is None:
        network = _load(local_folder(given))
        paths = [network.log(node) for node in ([network.node(name)] if name else network.nodes)]
    elif name:
        raise BadArgument(f"each machine of {member.name} has only its own log: remove {name!r:.80}")
    else:
        paths = [folder / LOG]
    for path in paths:
        print(f"==> {path}", *last_lines(path, lines), sep="\n")


@app.command("kill-node", epilog=examples("noria network kill-node node-2"))
def kill_node(
    name: Annotated[str, typer.Argument(help="Node name or number.")],
    given: DirOption = None,
) -> None:
    """Kill a node with SIGKILL to simulate a crash.

    Restart it with `noria network up`.
    """
    network = _load(folder := local_folder(given))
    node = network.node(name)
    kill(network, node)
    note(f"{node.name} was killed; restart it with `noria network up --dir {folder}`")


@app.command(
    "partition",
    epilog=examples(
        "noria network partition 1,2 3,4", "noria network partition 1,2,3 4", "noria network partition --heal"
    ),
)
def partition(
    groups: Annotated[
        list[str] | None,
        typer.Argument(help="Groups of nodes that stay connected, such as 1,2 3,4."),
    ] = None,
    given: DirOption = None,
    heal: Annotated[bool, typer.Option("--heal", help="Reconnect all nodes.")] = False,
) -> None:
    """Split the network into isolated groups, or heal it.

    Each node disconnects from the peers listed in the `blocked-peers` file in its folder, and refuses them
    until the list changes.
    """
    network = _load(local_folder(given))
    if bool(groups) == heal:
        raise BadArgument("pass either groups of nodes, such as `1,2 3,4`, or --heal")
    chosen = [[network.node(name.strip()) for name in group.split(",")] for group in groups or []]
    members = [node for group in chosen for node in group]
    if groups and sorted(node.name for node in members) != sorted(node.name for node in network.nodes):
        raise BadArgument(
            "each node must be in exactly one group: " + ", ".join(n.name for n in network.nodes)
        )
    cut(network, chosen)
    note(
        "all nodes can connect again"
        if heal
        else " | ".join(", ".join(n.name for n in group) for group in chosen)
    )


def _save_pointer(folder: Path) -> None:
    """Record the network's folder so that commands find it from any working directory."""
    file = pointer_file()
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(file, os.fsencode(f"{folder}\n"), sync="nothing", shared=True)
    except OSError as error:
        note(f"cannot write {file}: {error.strerror}; in other folders, select this network with --node")


def _used_group(given: Path | None) -> GroupNetwork | None:
    """Return the group that this user sends jobs to, unless the command means a local network."""
    return None if given is not None or has_network(DEFAULT_FOLDER) else saved_network.load_network()


def _load(folder: Path) -> Network:
    network = load_network(folder.absolute())
    notify_if_simulated(network.has_simulated_enclaves)
    return network
