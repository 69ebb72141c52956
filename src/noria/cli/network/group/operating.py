"""`noria network status` and `down` for a group."""

from __future__ import annotations

import asyncio
import json
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any

from noria.bindings.access import ChainAccessError
from noria.bindings.members import is_member, read_members, read_retired
from noria.cli.network.output import say
from noria.cli.shared.node_access import answering_url
from noria.cli.shared.output import warn
from noria.client.providers.endpoint import Endpoint
from noria.client.providers.rpc_access import RpcAccess
from noria.client.providers.saved_network import GroupNetwork, forget_network, load_network
from noria.client.wallet import wallet_address
from noria.execution.spec.chain_spec import SpecError
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.events import enclave_line
from noria.operate.miner.folder import NODE, MineFolder
from noria.operate.network.disk import disk_line, disk_use
from noria.operate.network.group import process, service
from noria.operate.network.group.folder import Member, command_for, has_chain, load_state, running_pid
from noria.operate.network.group.leaving import StillVoting, confirm_loss, leave_voting_set
from noria.operate.network.upgrade.advice import coming_forks, fork_problems
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.storage_faults import write_problem
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import count_of
from noria.primitives.text import one_line


def member_status(folder: Path, member: Member, *, as_json: bool) -> None:
    """Print the group's state as this machine's node sees it."""
    pid = running_pid(folder)
    state = load_state(folder)
    found: dict[str, Any] = {"name": member.name, "running": pid is not None, "pid": pid, "problems": []}
    found["native"] = member.runs_native
    if not has_chain(folder):
        found["problems"] = ["the network has not started: repeat `create` or `join` unless it is waiting"]
    elif pid is None:
        reason = f" ({state.text})" if state.event == "error" else ""
        found["problems"] = [f"the node has stopped{reason}: start it with {command_for('up', folder)}"]
        found["problems"] += filter(None, [write_problem(folder)])
    else:
        try:
            found |= _ask(member.url)
            found["disk"] = disk_use(member.url)
        except OperationError as error:
            found["problems"] = [str(error)]
        if state.event != "registered":
            found["problems"].append(state.text)
    if has_chain(folder):
        # The node itself reports a damaged specification.
        with suppress(SpecError):
            found["forks"] = dict(NodeFolder(folder / NODE).specification(None).forks)
            command = f"{command_for('upgrade', folder)} on each member"
            found["problems"] += fork_problems(found["forks"], found.get("head_seconds"), command)
    if host := service.other_host(folder):
        found["problems"].append(
            f"systemd starts the node only on the host {host}, and this one has another name: if the machine "
            f"was renamed, run {command_for('up', folder)}"
        )
    _print(found, as_json)


def user_status(network: GroupNetwork, *, as_json: bool) -> None:
    """Print the group's state on a machine that has no node."""
    found: dict[str, Any] = {"name": network.name, "running": False, "pid": None}
    found |= _ask(asyncio.run(answering_url()))
    command = "`noria network upgrade` on each member"
    found["problems"] += fork_problems(found["forks"], found["head_seconds"], command)
    _print(found, as_json)


def down(folder: Path, member: Member, *, remove: bool, is_named: bool, is_sure: bool = False) -> None:
    """Stop this machine's node, and delete its folder if `remove` is set and the user named it.

    Keys that may still control money go only after a question, unless `is_sure` is set. Their miner
    first leaves the voting set, so that finality does not wait for it.
    """
    if remove and not is_named:
        # The same command removes a local network, which is disposable, in another working directory.
        raise BadArgument(
            f"--remove deletes this machine's keys for {member.name}: confirm with --dir {folder}"
        )
    if remove and not is_sure:
        confirm_loss(folder, member)
    try:
        absence = leave_voting_set(folder, member) if remove else ""
    except StillVoting as error:
        if not is_sure:
            raise OperationError(
                f"the miner has not left the voting set ({error}), so nothing was deleted: start the members"
                " that are away and repeat this command, or add --yes"
            ) from None
        absence = str(error)
    process.stop(folder)
    if not remove:
        say(f"This machine's node of {member.name} has stopped. Start it with {command_for('up', folder)}.")
        return
    with MineFolder(folder):
        shutil.rmtree(folder)
    saved = load_network()
    if saved is not None and (
        saved.invitation.endswith(member.code) or saved.invitation == member.invited_by
    ):
        forget_network()
    say(f"This machine has left {member.name}. Its keys and data in {folder} are deleted.")
    if absence:
        warn(
            f"the miner could not leave the voting set now ({absence}): unless it had left before, finality"
            " counts it as an absent machine for a day"
        )


def _ask(url: str) -> dict[str, Any]:
    node = Endpoint(url)
    at = node.call("noria_status")
    miners = process.miner_count(url)
    peers = [peer["address"].split("/")[2] for peer in node.call("noria_peers") if peer["headRoot"]]
    head = node.call("eth_getBlockByNumber", "latest", False)
    return {
        "rpc": url,
        "miners": miners,
        "members": asyncio.run(_members(url)),
        "peers": sorted(peers),
        "head_height": at["headHeight"],
        "head_root": at["headRoot"],
        "head_seconds": None if at["syncing"] else int(head["timestamp"], 16),
        "forks": at.get("forks", {}),
        "epoch": at["epoch"],
        "finalized_epoch": at["finalised"]["epoch"],
        "bootstrap": at["addresses"],
        "enclave": at.get("enclave"),
        "oracle": at.get("oracle"),
        "reachability": at.get("reachability", {}),
        "problems": at["problems"],
    }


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


def _print(found: dict[str, Any], as_json: bool) -> None:
    if as_json:
        print(json.dumps(found, indent=2))
        return
    if "rpc" in found:
        say(
            f"{found['name']}: {count_of(found['miners'], 'miner')}, block {found['head_height']}, "
            f"epoch {found['epoch']}, final up to epoch {found['finalized_epoch']}."
        )
        say(f"The node at {found['rpc']} is connected to {', '.join(found['peers']) or 'no other machine'}.")
        if found["running"] and (summary := found["reachability"].get("summary")):
            say(one_line(f"This machine is {summary}."))
        if (enclave := found["enclave"]) and not enclave["problem"]:
            say(enclave_line(enclave, enclave["registeredUntil"]))
        if members := found["members"]:
            own = f" This machine runs {'it' if found['native'] else 'none'}." if found["running"] else ""
            wallet = " and your wallet" if members["wallet"] else ", but not your wallet"
            say(f"Members for native code: {count_of(len(members['miners']), 'miner')}{wallet}.{own}")
            if members["retired"]:
                say(f"Retired founders: {', '.join(members['retired'])}.")
        if disk := found.get("disk"):
            say(disk_line([disk]))
        if oracle := found["oracle"]:
            say(one_line(f"Oracle: {oracle['reason']}."))
    else:
        say(f"{found['name']}: no node answers on this machine.")
    for line in coming_forks(found.get("forks", {}), found.get("head_seconds")):
        say(line)
    for problem in found["problems"]:
        warn(problem)
