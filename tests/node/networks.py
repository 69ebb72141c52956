"""Test networks of real node processes, with short epochs, free ports and reliable clean-up."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from noria.account.providers.endpoint import Endpoint
from noria.cli.network.commands import node_status
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.parameters import DEVNET, ChainParameters
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.devnet.layout import Network, NodeEntry
from noria.node.devnet.processes import NodeLauncher, running, stop_nodes

PARAMETERS = replace(DEVNET, epoch_slots=8)
QUICK = replace(PARAMETERS, win_numerator=1, win_denominator=1, close_blocks=6)
"""One winner per slot. Blocks come sooner, so miners get more of them to commit in after a job closes."""
LEADER_GRANTS = 20
T = TypeVar("T")


def network_of(
    folder: Path, nodes: int = 4, *, parameters: ChainParameters = PARAMETERS, units: int = 16
) -> AbstractContextManager[Network]:
    """Run a new network of equal miners."""
    plan = NetworkPlan(nodes=nodes, units=units, parameters=parameters)
    return started(lambda: make_network(folder, plan))


def quick_network(folder: Path, nodes: int) -> AbstractContextManager[Network]:
    """Run a new network of `make_quick_network`."""
    return started(lambda: make_quick_network(folder, nodes))


def make_quick_network(folder: Path, nodes: int, *, enclaves: bool = False) -> Network:
    """Create a network for tests that wait for blocks but do not test how miners compete.

    Equal miners leave about half of the slots empty. Here the first miner has most of the weight, so nearly
    every slot has a block, and no more slots have two. That miner must keep running.
    """
    plan = NetworkPlan(nodes=nodes, units=1, workers=1, parameters=QUICK, enclaves=enclaves)
    network = make_network(folder, plan)
    spec = ChainSpec.load(network.spec)
    first, *others = spec.miners
    leader = replace(first, grant=first.grant * max(1, LEADER_GRANTS * len(others)))
    network.spec.write_bytes(replace(spec, miners=(leader, *others)).to_json())
    return network


@contextmanager
def started(make: Callable[[], Network]) -> Iterator[Network]:
    """Create and start a network, and always stop its processes afterwards."""
    with NodeLauncher() as launcher:
        network = make()
        try:
            launcher.start(network, network.nodes)
            yield network
        finally:
            stop_nodes(network, network.nodes, limit_seconds=10)
            assert [node.name for node in network.nodes if running(network, node)] == []


def wait_for(what: str, check: Callable[[], T | None], seconds: float, *, pause: float = 0.3) -> T:
    """Poll until ``check`` returns a value. On timeout, report the condition and the last observation."""
    end = time.monotonic() + seconds
    last: object = None
    while True:
        try:
            found = check()
            if found:
                return found
            last = found
        except Exception as error:
            last = error
        assert time.monotonic() < end, f"{what}: not within {seconds:g} s; last seen: {last!r}"
        time.sleep(pause)


def statuses(network: Network, nodes: Sequence[NodeEntry] | None = None) -> list[dict[str, Any]]:
    return [node_status(network, node) for node in nodes or network.nodes]


def wait_for_final(
    network: Network, epoch: int, seconds: float, nodes: Sequence[NodeEntry] | None = None
) -> list[dict[str, Any]]:
    """Wait until nodes have finalised an epoch."""

    def reached() -> list[dict[str, Any]] | None:
        rows = statuses(network, nodes)
        if all((row["finalized_epoch"] or 0) >= epoch for row in rows):
            return rows
        seen = [(row["name"], row["head_slot"], row["finalized_epoch"], row["problem"]) for row in rows]
        raise AssertionError(str(seen))

    return wait_for(f"all finalise epoch {epoch}", reached, seconds)


def call(node: NodeEntry, method: str, *params: object) -> Any:
    return Endpoint(node.rpc_url).call(method, *params)


def final_hashes(node: NodeEntry, last: int) -> list[str]:
    """Hashes of the canonical blocks up to a number."""
    return [call(node, "eth_getBlockByNumber", hex(number), False)["hash"] for number in range(last + 1)]


def final_number(node: NodeEntry) -> int:
    return int(call(node, "eth_getBlockByNumber", "finalized", False)["number"], 16)


def assert_same_final_history(nodes: Sequence[NodeEntry]) -> int:
    """Assert that the nodes agree on their final blocks, and return the highest number compared."""
    last = min(final_number(node) for node in nodes)
    histories = [final_hashes(node, last) for node in nodes]
    assert all(history == histories[0] for history in histories)
    return last


def assert_no_offences(network: Network, nodes: Sequence[NodeEntry] | None = None) -> None:
    """Assert that no node has detected an offence or slashed a miner."""
    for node in nodes or network.nodes:
        assert "offence_noticed" not in network.log(node).read_text()
        for miner in network.nodes:
            found = call(node, "noria_miner", miner.address)
            assert found is not None
            assert found["slashedEpoch"] in (None, 0), found
            assert found["jailed"] is False
