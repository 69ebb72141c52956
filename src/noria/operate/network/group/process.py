"""Starts and stops a member's node, which outlives the starting command."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from noria.account.providers.endpoint import Endpoint
from noria.node.devnet.processes import POLL_SECONDS, STOP_SECONDS
from noria.node.logs import CRASH_LOG, rotate_crash_log
from noria.node.storage.data_dir import SPEC_FILE, save_spec
from noria.operate.miner.agents import is_batch_edited
from noria.operate.miner.folder import NODE
from noria.operate.miner.log import last_lines
from noria.operate.network.group import service
from noria.operate.network.group.folder import (
    STATE,
    Member,
    NodeState,
    command_for,
    has_chain,
    load_state,
    require_chain,
    running_pid,
    save_member,
)
from noria.operate.network.group.node_facts import miner_count, refuse_other_node
from noria.operate.network.group.service import Autostart
from noria.operate.network.group.settings import member_config, with_settings
from noria.operate.network.group.using import admit_own_accounts, select_own_network
from noria.operate.network.reporter_programs import with_programs
from noria.operate.network.stopping import BeforeStop, at_once
from noria.operate.reports import Progress, Report
from noria.operate.version import is_outdated
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of
from noria.primitives.hexes import parse_data
from noria.primitives.system import require_linux
from noria.primitives.types import Hash32

STALL_SECONDS: Final = 150.0
"""Time limit for one step of a node's start. The node's own limits are shorter and give better reasons."""
ALONE_SECONDS: Final = 15.0
"""Time after which the command stops waiting for the peers of a registered miner."""
RELAY_SECONDS: Final = 30.0
"""Time for which the command waits for a private miner's first relay."""
_ROUTINE: Final = ("gateway", "node", "synced", "faucet")


@dataclass(frozen=True, slots=True)
class RunningNode:
    """A member's node after its start. `miners` is None if no other machine of the group answers."""

    pid: int | None
    autostart: Autostart
    miners: int | None


def start(folder: Path, member: Member, report: Report) -> RunningNode:
    """Start the node unless it runs, wait until it mines, and select it for this user's clients.

    A failure or Ctrl-C stops the node that this call has started.
    """
    require_linux("a group's miner")
    require_chain(folder, member)
    is_ours = running_pid(folder) is None
    try:
        if is_ours and not member.service:
            service.remove(folder)
        if member.service and (host := service.other_host(folder)):
            report(
                "warning",
                f"the node started with the host {host} so far; from now on it starts with this one",
            )
        autostart = service.register(folder, member.name) if member.service else Autostart.NEVER
        state = _await(folder, _launch(folder, autostart) if is_ours else None, report)
    except BaseException:
        if is_ours:
            stop(folder)
        raise
    if state.notice and is_ours:
        report("warning", state.notice)
    node = Endpoint(member.url)
    status = node.call("noria_status")
    refuse_other_node(folder, status)
    root = parse_data(status["genesisRoot"])
    select_own_network(folder, member, root, report, node.call("noria_nodes"))
    if state.is_funded and is_ours:
        report(
            "info", f"Joined {member.name}. The invitation paid the bond. Work can arrive within a minute."
        )
    if member.is_native and state.event != "alone":
        asyncio.run(admit_own_accounts(folder, member, report))
    _report_relays(node, report)
    _report_problems(node.call("noria_status"), report)
    miners = _report_start(folder, member, state, autostart, report)
    if gateway := status["gateway"]:
        report("info", f"Gateway: {gateway.replace('{name}', 'NAME')}")
    return RunningNode(running_pid(folder), autostart, miners)


def stop(folder: Path) -> None:
    """Stop the node and keep it from starting with the machine."""
    service.remove(folder)
    for number in (signal.SIGTERM, signal.SIGKILL):
        if (pid := running_pid(folder)) is None:
            return
        with suppress(ProcessLookupError):
            os.kill(pid, number)
            os.kill(pid, signal.SIGCONT)
        end = time.monotonic() + STOP_SECONDS
        while running_pid(folder) is not None and time.monotonic() < end:
            time.sleep(POLL_SECONDS)
    if running_pid(folder) is not None:
        raise OperationError(f"process {pid} survived SIGKILL: check this machine's disk")


def prepare_stop(folder: Path, before_stop: BeforeStop) -> bool:
    """Call `before_stop` if the node runs, and return whether it has waited."""
    return running_pid(folder) is not None and before_stop([folder])


def stop_for_restart(folder: Path, report: Report, before_stop: BeforeStop) -> None:
    """Stop the node if it runs, and tell the user why."""
    if running_pid(folder) is not None:
        before_stop([folder])
        report("info", "Stopping this machine's node to set it up again.")
        stop(folder)


def stop_if_outdated(folder: Path, member: Member, report: Report, before_stop: BeforeStop) -> bool:
    """Stop the node if it runs an older Noria than the installed one, and return whether it did."""
    if running_pid(folder) is None or not is_outdated(Endpoint(member.url).call("web3_clientVersion")):
        return False
    before_stop([folder])
    report("info", "Restarting this machine's node with the installed version.")
    stop(folder)
    return True


def change_settings(
    folder: Path,
    member: Member,
    settings: dict[str, Any],
    report: Report,
    programs: tuple[Hash32, ...] | None = None,
    before_stop: BeforeStop = at_once,
) -> Member:
    """Check and store a member's settings and reporters' programs, and stop its node if they are new."""
    changed = with_settings(folder, member, settings)
    member_config(folder, changed)
    change_reporter_programs(folder, programs, report, before_stop)
    if is_batch_edited(folder, changed.settings.get("batch")) or changed != member:
        stop_for_restart(folder, report, before_stop)
        save_member(folder, changed)
    return changed


def change_reporter_programs(
    folder: Path, programs: tuple[Hash32, ...] | None, report: Report, before_stop: BeforeStop = at_once
) -> None:
    """Store this member's list of reporters' programs, and stop its node if the list is new."""
    if has_chain(folder) and (spec := with_programs(folder / NODE / SPEC_FILE, programs)) is not None:
        stop_for_restart(folder, report, before_stop)
        save_spec(folder / NODE, spec, replace=True)


def connected_nodes(folder: Path, member: Member) -> set[str]:
    """Return the peer ids of the nodes with which this member's node exchanges blocks, if it runs."""
    if running_pid(folder) is not None:
        with suppress(OperationError):
            return {peer["peerId"] for peer in Endpoint(member.url).call("noria_peers") if peer["headRoot"]}
    return set()


def _exit_reason(folder: Path) -> str:
    """Return the last words of the node's background process, if it has left any."""
    # The stacks of 100 threads with 100 frames each can follow a crash's first line.
    lines = last_lines(folder / CRASH_LOG, 11_000)
    if any(line.startswith("Fatal Python error") for line in lines):
        return f"{folder / CRASH_LOG} records a crash"
    return "".join(lines[-1:]).removeprefix("error: ")


def _report_start(
    folder: Path, member: Member, state: NodeState, autostart: Autostart, report: Report
) -> int | None:
    """Report that the node runs, and return the number of miners unless it is alone."""
    restart = {
        Autostart.AT_BOOT: "It starts again when this machine starts.",
        Autostart.AT_LOGIN: "After a restart of this machine, it starts again when you log in.",
        Autostart.NEVER: f"After a restart of this machine, run {command_for('up', folder)}.",
    }[autostart]
    miners = None
    if state.event == "alone":
        remedy = "; if their addresses changed, join again with a member's current invitation"
        report("warning", state.text if member.is_public else state.text + remedy)
        if member.science:
            report(
                "info", "At their first start, the others take minutes to fetch and compile python-science."
            )
        report("info", f"{member.name} is running on this machine and keeps dialling the others. {restart}")
    else:
        miners = miner_count(member.url)
        report("info", f"{member.name} is running here and has {count_of(miners, 'miner')}. {restart}")
    report("info", f"Pages: {member.url}/")
    return miners


def _report_problems(status: dict[str, Any], report: Report) -> None:
    """Warn of a split, storage problems and a miner that earns nothing, because the node has no console."""
    if (split := status["split"]) and split["established"]:
        report("warning", split["text"])
    for problem in status["storageProblems"]:
        report("warning", problem)
    standing = status["miner"] and status["miner"]["standing"]
    if standing and (standing["fault"] or standing["state"] in ("leaving", "left")):
        report("warning", f"{standing['summary']}: {standing['nextStep']}")


def _report_relays(node: Endpoint, report: Report) -> None:
    """Wait for the first relay if this machine is behind a router, and report the result."""
    progress = Progress(report)
    end = time.monotonic() + RELAY_SECONDS
    while (found := node.call("noria_status")["reachability"])["state"] == "private":
        if found["relays"]:
            report("info", f"This machine is {found['summary']}.")
            return
        if time.monotonic() > end:
            report("warning", found["problem"] or f"this machine is {found['summary']}")
            return
        progress("this machine's port is closed: looking for a relay")
        time.sleep(POLL_SECONDS)


def _launch(folder: Path, autostart: Autostart) -> subprocess.Popen[bytes] | None:
    """Start the node's process, and return it unless systemd owns it."""
    (folder / STATE).unlink(missing_ok=True)
    rotate_crash_log(folder)
    # A unit that starts at login would end at logout, so only a lingering user's unit runs the node now.
    if autostart is Autostart.AT_BOOT and service.start(folder):
        return None
    with (folder / CRASH_LOG).open("ab") as output:
        return subprocess.Popen(
            service.node_command(folder),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=output,
            start_new_session=True,
        )


def _await(folder: Path, child: subprocess.Popen[bytes] | None, report: Report) -> NodeState:
    """Report the node's progress until it mines, or until it is clear that all other machines are away."""
    progress = Progress(report)
    last = NodeState()
    since = time.monotonic()
    has_run = False
    try:
        while True:
            has_exited = child is not None and child.poll() is not None
            is_running = running_pid(folder) is not None
            state = load_state(folder)
            if state.event == "error":
                raise OperationError(state.text)
            if not is_running and (has_run or has_exited):
                reason = _exit_reason(folder) or "no message"
                raise OperationError(f"the node has exited ({reason}): see {command_for('logs', folder)}")
            has_run = is_running
            if state != last:
                last = state
                since = time.monotonic()
            waited = time.monotonic() - since
            if state.event == "registered" or (state.event == "alone" and waited > ALONE_SECONDS):
                return state
            # A large enclave loads for minutes, and the node limits that wait itself.
            if waited > STALL_SECONDS and state.event != "enclave":
                raise OperationError(
                    f"no progress for {STALL_SECONDS:g} s ({state.text}): see {command_for('logs', folder)}"
                )
            if state.event not in _ROUTINE and (waited > 2 or state.event not in ("alone", "peers")):
                progress(state.text)
            time.sleep(POLL_SECONDS)
    except BaseException:
        # `stop` cannot find a process that has not written its pid file yet.
        if child is not None and running_pid(folder) != child.pid:
            child.kill()
            child.wait()
        raise
