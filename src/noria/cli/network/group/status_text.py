"""The text of `noria network status` for a group."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from noria.cli.network.activity import group_lines, machine_names
from noria.cli.shared.columns import fitted_text
from noria.cli.shared.output import json_text, warn
from noria.operate.miner.events import enclave_line
from noria.operate.network.disk import disk_line, native_disk_line
from noria.operate.network.upgrade.advice import coming_forks
from noria.primitives.formatting import count_of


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
        if found["running"] and found.get("native") and (channels := found.get("conda_channels")):
            yield f"This machine installs conda packages from {', '.join(channels)}."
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
    if native_disk := found.get("native_disk"):
        yield native_disk_line([native_disk])
    yield from found.get("invitations", ())
    yield from coming_forks(found.get("forks", {}), found.get("head_seconds"))
