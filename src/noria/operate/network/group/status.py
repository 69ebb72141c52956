"""The state of a group, in the form of ``noria network status --json``."""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from noria.account.providers.endpoint import Endpoint
from noria.account.providers.local_network import NoNode, find_networks
from noria.account.providers.network_access import finality_problem, open_access, open_requester_access
from noria.account.providers.rpc_access import RpcAccess
from noria.account.providers.saved_network import GroupNetwork
from noria.account.wallet import wallet_address
from noria.bindings.access import ChainAccessError
from noria.bindings.members import is_member, read_members, read_retired
from noria.bindings.miner_list import read_miner_addresses
from noria.execution.spec.chain_spec import SpecError
from noria.node.group.ports import ONE_REACHABLE
from noria.node.services.conda_settings import conda_channels
from noria.node.storage.native_storage import usage_json
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.folder import NODE
from noria.operate.miner.local_miner import LocalMiner
from noria.operate.network.disk import disk_use
from noria.operate.network.group import service
from noria.operate.network.group.activity import read_machines
from noria.operate.network.group.allowances import held_lines, issued_lines
from noria.operate.network.group.folder import Member, command_for, has_chain, load_state, running_pid
from noria.operate.network.group.node_facts import miner_count, refuse_other_node
from noria.operate.network.group.releases import read_risks
from noria.operate.network.upgrade.advice import fork_problems
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.storage_faults import write_problem
from noria.primitives.errors import OperationError
from noria.primitives.hexes import format_data
from noria.primitives.releases import release_problem


def member_status(folder: Path, member: Member) -> dict[str, Any]:
    """Return the group's state as this machine's node sees it."""
    pid = running_pid(folder)
    state = load_state(folder)
    found: dict[str, Any] = {"name": member.name, "running": pid is not None, "pid": pid, "problems": []}
    found["native"] = member.runs_native
    found["native_disk"] = usage_json(NodeFolder(folder / NODE))
    found["conda_channels"] = list(conda_channels(member.settings.get("native_conda")))
    if not member.is_public:
        found["invitations"] = asyncio.run(held_lines(member.sponsor(), is_member=True)) + issued_lines(
            folder
        )
    if not has_chain(folder):
        found["problems"] = ["the network has not started: repeat `create` or `join` unless it is waiting"]
    elif pid is None:
        reason = f" ({state.text})" if state.event == "error" else ""
        found["problems"] = [f"the node has stopped{reason}: start it with {command_for('up', folder)}"]
        found["problems"] += filter(None, [write_problem(folder)])
    else:
        try:
            refuse_other_node(folder, Endpoint(member.url).call("noria_status"))
            found |= _ask(member.url)
            found["disk"] = disk_use(member.url)
            if member.is_public:
                found["members"] = None
                if found["head_seconds"] is not None:
                    found["problems"] += absent_founders(folder, Endpoint(member.url))
            else:
                asyncio.run(_add_risks(found))
                asyncio.run(_add_machines(found, folder))
        except OperationError as error:
            found["problems"] = [str(error)]
        if state.event != "registered":
            found["problems"].append(state.text)
    if has_chain(folder):
        # The node itself reports a damaged specification.
        with suppress(SpecError):
            found["forks"] = dict(NodeFolder(folder / NODE).specification(None).forks)
            command = f"{command_for('upgrade', folder)} on each member"
            # A public network's node compares its forks with the network's file itself.
            if not member.is_public:
                found["problems"] += fork_problems(found["forks"], found.get("head_seconds"), command)
    if host := service.other_host(folder):
        found["problems"].append(
            f"systemd starts the node only on the host {host}, and this one has another name: if the machine "
            f"was renamed, run {command_for('up', folder)}"
        )
    return found


def miner_status(folder: Path) -> dict[str, Any]:
    """Return the state of the network on which `noria mine` runs, as its node sees it."""
    miner = LocalMiner(folder)
    name = str(folder) if miner.chain is None else miner.chain.name
    url = asyncio.run(miner.own_url())
    found: dict[str, Any] = {"name": name, "running": url is not None, "pid": None}
    found["native_disk"] = usage_json(miner.node)
    if url is None:
        return found | {"problems": [f"if the miner has stopped, start it with {miner.start_command}"]}
    return found | _ask(url) | {"disk": disk_use(url), "members": None}


def user_status(network: GroupNetwork, report: Report) -> dict[str, Any]:
    """Return the group's state on a machine that has saved it, but has no node."""
    found: dict[str, Any] = {"name": network.name, "running": False, "pid": None}
    try:
        url = asyncio.run(_answering_url(report))
    except NoNode:
        if find_networks(None)[0].folder is None:
            raise
        return found | asyncio.run(_light_status(network, report))
    found |= _ask(url)
    if network.public is None:
        found["invitations"] = asyncio.run(held_lines(network.sponsor, is_member=False))
        asyncio.run(_add_risks(found))
        asyncio.run(_add_machines(found, None))
    command = "`noria network upgrade` on each member"
    found["problems"] += fork_problems(found["forks"], found["head_seconds"], command)
    return found


def absent_founders(folder: Path, node: Endpoint) -> list[str]:
    """Name the founders that do not vote. Peers prove nothing: two founders need not be connected."""
    try:
        founders = NodeFolder(folder / NODE).specification(None).miners
    except SpecError as error:
        return [f"the founders' votes are unknown: {error}"]
    problems = []
    for founder in founders:
        address = checksum_address(founder.address)
        row = node.call("noria_minerTerms", address)
        if row is None or not int(row["bondWei"]):
            problems.append(f"the founder {address} has no bond, so finality depends on the others")
        elif row["missedVotes"] or not row["active"]:
            problems.append(
                f"this node has seen no vote of the founder {address} after epoch {row['lastActiveEpoch']}: "
                "have its node checked, and keep the other founders running, or finality may stop"
            )
    return problems


async def _answering_url(report: Report) -> str:
    access = await open_access(None, partial(report, "warning"))
    try:
        # The status itself describes a group's stall.
        if problem := await finality_problem(access, math.inf):
            report("warning", problem)
        return access.url
    finally:
        await access.close()


async def _light_status(network: GroupNetwork, report: Report) -> dict[str, Any]:
    """Ask the members as a job does. It also reaches those whose RPC is closed, or was never saved."""
    access = await open_requester_access(None, partial(report, "warning"))
    try:
        return {
            "miners": len(await read_miner_addresses(access)),
            "head_height": (await access.head()).number,
            "final_height": await access.finalised_number(),
            "invitations": await held_lines(network.sponsor, is_member=False),
            "problems": list(filter(None, [await finality_problem(access)])),
            **await read_machines(access, None),
        }
    finally:
        await access.close()


def _ask(url: str) -> dict[str, Any]:
    node = Endpoint(url)
    at = node.call("noria_status")
    try:
        return _described(url, node, at)
    except KeyError as error:
        # Another release is worth a try, because the status names the members that still need the update.
        if problem := release_problem(at["version"]):
            raise OperationError(f"the node at {url} {problem}") from error
        raise


def _described(url: str, node: Endpoint, at: dict[str, Any]) -> dict[str, Any]:
    miners = miner_count(url)
    peers = [peer["address"].split("/")[2] for peer in node.call("noria_peers") if peer["headRoot"]]
    head = node.call("eth_getBlockByNumber", "latest", False)
    private = at["reachability"].get("privateMembers")
    if private and asyncio.run(_has_one_reachable(url, private)):
        at["problems"].append(ONE_REACHABLE)
    return {
        "rpc": url,
        "miners": miners,
        "members": asyncio.run(_members(url)),
        "peers": sorted(peers),
        "head_height": at["headHeight"],
        "head_root": at["headRoot"],
        "head_seconds": None if at["syncing"] else int(head["timestamp"], 16),
        "forks": at["forks"],
        "epoch": at["epoch"],
        "finalized_epoch": at["finalised"]["epoch"],
        "bootstrap": at["addresses"],
        "enclave": at["enclave"],
        "oracle": at["oracle"],
        "gateway": at["gateway"],
        "reachability": at["reachability"],
        "split": at["split"],
        "problems": at["problems"],
    }


async def _has_one_reachable(url: str, private: list[str]) -> bool:
    """Return whether all of several miners but one are known to have a closed port."""
    with suppress(ChainAccessError):
        async with RpcAccess(url) as access:
            miners = set(map(format_data, await read_miner_addresses(access)))
        return len(miners) > 1 and len(miners.difference(private)) == 1
    return False


async def _add_risks(found: dict[str, Any]) -> None:
    try:
        async with RpcAccess(found["rpc"]) as access:
            risks = await read_risks(access)
    except ChainAccessError as error:
        found["problems"].append(f"the members' releases are unknown: {error}")
    else:
        found["problems"] += risks.problems
        found["unknown_releases"] = risks.unknown


async def _add_machines(found: dict[str, Any], folder: Path | None) -> None:
    try:
        async with RpcAccess(found["rpc"]) as access:
            found |= await read_machines(access, folder)
    except ChainAccessError as error:
        found |= {"machines": None, "machines_problem": str(error)}


async def _members(url: str) -> dict[str, Any] | None:
    """Return the members among the miners and the wallet, and who has retired; None without the fork."""
    with suppress(ChainAccessError):
        async with RpcAccess(url) as access:
            if (miners := await read_members(access)) is not None:
                has_wallet = (wallet := wallet_address()) is not None and await is_member(access, wallet)
                return {
                    "miners": list(map(checksum_address, miners)),
                    "wallet": has_wallet,
                    "retired": list(map(checksum_address, await read_retired(access) or ())),
                }
    return None
