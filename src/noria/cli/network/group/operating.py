"""`noria network up`, `status` and `down` for a group."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from noria.cli.mining.events import print_event
from noria.cli.network.activity import group_lines, machine_names
from noria.cli.network.output import printer
from noria.cli.shared.columns import fitted_text
from noria.cli.shared.confirmation import announce_step
from noria.cli.shared.node_access import connected
from noria.cli.shared.output import CliOutput, json_text, warn
from noria.operate.miner.config import describe_saved
from noria.operate.miner.events import enclave_line
from noria.operate.miner.settings import unread_variables
from noria.operate.network.disk import disk_line
from noria.operate.network.group import process
from noria.operate.network.group.folder import (
    Member,
    command_for,
    require_chain,
    running_pid,
)
from noria.operate.network.group.gateway import GATEWAY_VARIABLES
from noria.operate.network.group.leaving import describe_loss, remove_member
from noria.operate.network.stopping import BeforeStop, at_once
from noria.operate.network.upgrade.advice import coming_forks
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import count_of
from noria.primitives.system.keyboard import ask_yes_or_no
from noria.primitives.text import one_line


def up(folder: Path, member: Member, *, foreground: bool, as_json: bool) -> CliOutput | None:
    """Start this machine's node. In the foreground, it prints the events of `noria mine` until it stops."""
    if unread := unread_variables(GATEWAY_VARIABLES):
        warn(unread)
    # Nearly every member has these settings, so they are no news.
    notable = member.settings | dict.fromkeys(("job_workers", "native"))
    if running_pid(folder) is None and (saved := describe_saved(folder, notable, warn)):
        printer(as_json)("info", saved)
    if foreground:
        require_chain(folder, member)
        from noria.operate.network.group.node import run_member

        run_member(folder, member, partial(print_event, as_json=as_json))
        return None
    node = process.start(folder, member, printer(as_json))
    values = {
        "name": member.name,
        "folder": str(folder),
        "rpc": member.url,
        "pid": node.pid,
        "miners": node.miners,
        "autostart": node.autostart.name.lower(),
    }
    return CliOutput("", values)


def down(
    folder: Path,
    member: Member,
    *,
    remove: bool,
    is_named: bool,
    is_sure: bool = False,
    as_json: bool = False,
    before_stop: BeforeStop = at_once,
) -> CliOutput:
    """Stop this machine's node, and delete its folder if `remove` is set and the user named it.

    Keys that may still control money go only after a question, unless `is_sure` is set.
    """
    values = {"folder": str(folder), "removed": remove}
    if not remove:
        process.prepare_stop(folder, before_stop)
        process.stop(folder)
        text = f"This machine's node of {member.name} has stopped. Start it with {command_for('up', folder)}."
        return CliOutput(one_line(text), values)
    if not is_named:
        # The same command removes a local network, which is disposable, in another working directory.
        raise BadArgument(
            f"--remove deletes this machine's keys for {member.name}: confirm with --dir {folder}"
        )
    if not is_sure:
        confirm_loss(folder, member)
    report = printer(as_json)
    absence = remove_member(
        folder, member, report, force=is_sure, connect=partial(connected, pays=True), before_stop=before_stop
    )
    report("info", f"This machine has left {member.name}. Its keys and data in {folder} are deleted.")
    if absence:
        until = "for a day"
        if not member.is_public:
            until += ". If the others lack a majority, one founder must then run `noria network lost`"
        warn(
            f"the miner could not leave the voting set now ({absence}): unless it had left before, finality"
            f" counts it as an absent machine {until}"
        )
    return CliOutput("", values)


def confirm_loss(folder: Path, member: Member) -> None:
    """Raise `OperationError` unless the user agrees. A script goes on if the keys control no money."""
    if not (text := describe_loss(folder, member)):
        asyncio.run(announce_step(f"this deletes {folder}, with this machine's keys and data", yes=False))
        return
    if not sys.stdin.isatty():
        raise BadArgument(f"{text}; to give it up, add --yes")
    if not asyncio.run(ask_yes_or_no(one_line(f"warning: {text}. Delete the keys anyway?"))):
        raise OperationError("nothing was stopped or deleted")


def print_status(found: dict[str, Any], *, as_json: bool) -> None:
    """Print a group's state, and in text form its problems as warnings."""
    if as_json:
        print(json_text(found, indent=2))
        return
    machines = group_lines(found.get("machines"), found.get("machines_problem"))
    print(*machines, fitted_text(*_status_lines(found)), sep="\n", flush=True)
    for problem in found["problems"]:
        warn(problem)


def _status_lines(found: dict[str, Any]) -> Iterator[str]:
    if "rpc" in found:
        yield (
            f"{found['name']}: {count_of(found['miners'], 'miner')}, block {found['head_height']}, "
            f"epoch {found['epoch']}, final up to epoch {found['finalized_epoch']}."
        )
        peers = ", ".join(found["peers"]) or "no other machine"
        yield f"The node at {found['rpc']} is connected to {peers}."
        if unknown := found.get("unknown_releases"):
            yield f"It has no word from {machine_names(unknown)}, whose release is thus unknown."
        if (split := found.get("split")) and not split["established"]:
            yield f"Note: {split['text']}."
        if found["running"] and (summary := found["reachability"].get("summary")):
            yield f"This machine is {summary}."
        if (enclave := found["enclave"]) and not enclave["problem"]:
            yield enclave_line(enclave, enclave["registeredUntil"])
        if members := found["members"]:
            own = f" This machine runs {'it' if found['native'] else 'none'}." if found["running"] else ""
            wallet = " and your wallet" if members["wallet"] else ", but not your wallet"
            yield f"Members for native code: {count_of(len(members['miners']), 'miner')}{wallet}.{own}"
            if members["retired"]:
                yield f"Retired founders: {', '.join(members['retired'])}."
        if found["running"] and (gateway := found["gateway"]):
            yield f"This machine is a gateway: {gateway.replace('{name}', 'NAME')}."
        if disk := found.get("disk"):
            yield disk_line([disk])
        if oracle := found["oracle"]:
            yield f"Oracle: {oracle['reason']}."
    elif "final_height" in found:
        yield (
            f"{found['name']}: {count_of(found['miners'], 'miner')}, block {found['head_height']}, "
            f"final up to block {found['final_height']}."
        )
        yield "No saved node answers by RPC, so peers, releases and upgrades are unknown."
    elif found["running"]:
        yield f"{found['name']}: this machine's node runs, but its state is unknown."
    else:
        yield f"{found['name']}: no node answers on this machine."
    yield from found.get("invitations", ())
    yield from coming_forks(found.get("forks", {}), found.get("head_seconds"))
