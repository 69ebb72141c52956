"""The state of a local network's nodes, and the wait until they reach a milestone."""

from __future__ import annotations

import time
from collections.abc import Sequence
from enum import StrEnum
from typing import Any, Final

from noria.account.providers.endpoint import Endpoint
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.devnet.layout import Network, NodeEntry, load_network
from noria.node.devnet.processes import running
from noria.operate.reports import Report
from noria.primitives.disk.file_lock import missing_locks
from noria.primitives.errors import BadArgument, OperationError

POLL_SECONDS_MIN: Final = 0.1
POLL_SECONDS: Final = 1.0
POLL_SHARE: Final = 0.05
"""A pause takes this share of the wait so far. A short wait then ends promptly, and a long one is cheap."""


class Until(StrEnum):
    """The milestone that `noria network up` waits for."""

    NOTHING = "nothing"
    BLOCKS = "blocks"
    FINALITY = "finality"
    PANEL = "panel"


def node_status(network: Network, node: NodeEntry) -> dict[str, Any]:
    """Query a node's status. Unavailable values are None."""
    pid = running(network, node)
    found = None
    problem = None
    if pid is None:
        problem = "not running"
    else:
        try:
            found = Endpoint(node.rpc_url).call("noria_status")
        except OperationError as error:
            problem = f"RPC not ready: {error}"
    return {
        "name": node.name,
        "running": pid is not None,
        "pid": pid,
        "rpc": node.rpc_url,
        "bootstrap": node.multiaddress,
        "head_slot": found and found["headSlot"],
        "head_root": found and found["headRoot"],
        "head_height": found and found["headHeight"],
        "justified_epoch": found and found["justified"]["epoch"],
        "finalized_epoch": found and found["finalised"]["epoch"],
        "finalized_root": found and found["finalised"]["root"],
        "peers": found and found["peers"],
        "slot": found and found["slot"],
        "blocks_made": found and (found["miner"] or {}).get("blocks"),
        **{name: found and found.get(name) for name in ("enclave", "oracle", "jury", "paused", "gateway")},
        "split": found and found.get("split"),
        "problem": problem,
        "storage_problems": found.get("storageProblems", []) if found else [],
    }


def await_milestone(network: Network, until: Until, wait_seconds: float, report: Report) -> None:
    """Wait until every node reaches the milestone, and report progress."""
    begin = time.monotonic()
    last_reported = ""
    while True:
        network = load_network(network.folder)  # A node with port 0 learns its port only when it starts.
        rows = [node_status(network, node) for node in network.nodes]
        waiting = _waiting_reason(network, rows, until) or _waiting_enclave(rows)
        if until is Until.PANEL:
            waiting = waiting or _waiting_panel(rows)
        if waiting is None:
            if until is Until.PANEL:
                report("note", "the oracle's panel is drawn")
            elif until is Until.FINALITY:
                epoch = min(row["finalized_epoch"] for row in rows)
                report("note", f"{_all_have(len(rows))} finalised epoch {epoch}")
            else:
                report("note", f"{_all_have(len(rows))} block {min(row['head_height'] for row in rows)}")
            return
        ended = [row["name"] for row in rows if not row["running"]]
        if ended and (missing := missing_locks(network.folder)):
            raise OperationError(f"no node can run in {network.folder}: {missing.strerror}")
        if ended:
            raise OperationError(
                f"{', '.join(ended)} exited: see `noria network logs {ended[0]} --dir {network.folder}`"
            )
        if waiting != last_reported:
            report("note", f"waiting: {waiting}")
            last_reported = waiting
        waited = time.monotonic() - begin
        if waited >= wait_seconds:
            reason = next((f"{row['name']}: {row['problem']}" for row in rows if row["problem"]), waiting)
            raise OperationError(f"not ready after {wait_seconds:g} s: {reason}; the nodes are still running")
        time.sleep(min(max(POLL_SHARE * waited, POLL_SECONDS_MIN), POLL_SECONDS))


def _waiting_reason(network: Network, rows: Sequence[dict[str, Any]], until: Until) -> str | None:
    for row in rows:
        if row["head_root"] is None:
            return f"{row['name']} does not answer yet"
    for row in rows:
        if row["peers"] == 0 and len(rows) > 1:
            return f"{row['name']} has no peers"
    if (begins := ChainSpec.load(network.spec, is_stored=True).timestamp) > time.time():
        return f"genesis is at {time.strftime('%H:%M:%S', time.localtime(begins))}"
    behind = min(rows, key=lambda row: (row["finalized_epoch"], row["justified_epoch"], row["head_height"]))
    if behind["finalized_epoch"] > 0:
        return None
    lowest = min(rows, key=lambda row: row["head_height"])
    if lowest["head_height"] == 0:
        return f"{lowest['name']} has no block yet"
    if until is not Until.FINALITY:
        return None
    if behind["justified_epoch"] == 0:
        return f"{behind['name']} has blocks but no justified epoch yet (needs two epochs of votes)"
    return f"{behind['name']} has justified epoch {behind['justified_epoch']} but no finality yet"


def _waiting_enclave(rows: Sequence[dict[str, Any]]) -> str | None:
    for row in rows:
        if row["enclave"] and not row["enclave"]["ready"]:
            return f"the enclave of {row['name']}: {row['enclave']['problem']}"
    return None


def _waiting_panel(rows: Sequence[dict[str, Any]]) -> str | None:
    reporters = [row for row in rows if row["oracle"]]
    if not reporters:
        raise BadArgument("--until panel needs reporters: add --oracle")
    waiting = (row for row in reporters if not row["oracle"]["panel"])
    return next((f"{row['name']}: {row['oracle']['reason']}" for row in waiting), None)


def _all_have(count: int) -> str:
    return "the node has" if count == 1 else f"all {count} nodes have"
