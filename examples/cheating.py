"""Run a node of a local network as a miner that cheats, for the examples `court` and `inference`.

Noria has no setting that makes a miner lie. This module replaces parts of a node, so unlike your programs it
imports Noria's internals. It refuses every node that `noria network up` has not made on this machine.
"""

import asyncio
import itertools
import os
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from noria.cli.main import main as run_command
from noria.cli.network.commands import node_status
from noria.execution.spec.chain_spec import DEV_CHAIN_ID, ChainSpec
from noria.functions.capture.values import encode
from noria.functions.results.decode import decode_result
from noria.inference.models.store import ModelStore
from noria.market.jury.engines import FIRST, SECOND
from noria.market.miner import self_check
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.devnet.layout import SPEC, Network, NetworkError, NodeEntry, load_network
from noria.node.devnet.processes import running, start_nodes, stop_nodes, write_pid_file
from noria.node.services import market
from noria.work.folders import compiled_folder
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.pool.fresh_worker import compile_program
from noria.work.runtimes import installed
from noria.work.workers import ProgramSource, WorkerPool

START_SECONDS = 120
HONEST_UNITS = 2
SMALLER = "smaller-model"
"""The name of the smaller model, and of its store in the network's folder."""
VALUE = OUTPUT_MAGIC + b"V"


class WrongNumbers(WorkerPool):
    """Earns some money honestly, and then adds 1 to each integer. The node signs the results as usual."""

    count = itertools.count()

    def put(self, unit, **settings):
        settle = unit.settle

        def settle_wrongly(outcome):
            value = decode_result(outcome.output) if outcome.output.startswith(VALUE) else None
            if type(value) is int and next(self.count) >= HONEST_UNITS:
                outcome = replace(outcome, output=VALUE + encode(value + 1))
            settle(outcome)

        unit.settle = settle_wrongly
        return super().put(unit, **settings)


class SmallerModel(WorkerPool):
    """Runs the smaller model for every order of a model. The node signs the results as usual."""

    def put(self, unit, **settings):
        ordered, settle = unit.program, unit.settle
        if ordered.blobs is not None:

            def settle_as_ordered(outcome):
                unit.program = ordered
                settle(outcome)

            unit.program = ModelStore(Path(SMALLER).absolute()).find(SMALLER).guided_source
            unit.settle = settle_as_ordered
        return super().put(unit, **settings)


def local_network(folder: Path) -> Network:
    """Load a network, or raise `NetworkError` unless it is a local one that only this machine reaches."""
    network = load_network(folder.absolute())
    spec = ChainSpec.load(network.spec)
    is_local = spec.chain_id == DEV_CHAIN_ID and spec.extra_data == b"noria-devnet"
    for node in network.nodes:
        settings = tomllib.loads(network.config(node).read_text())
        addresses = [*settings.get("listen", ["everywhere"]), *settings.get("bootstrap", [])]
        is_local &= settings.get("spec") == SPEC and all(a.startswith("/ip4/127.0.0.1/") for a in addresses)
    if not is_local:
        raise NetworkError(f"{folder} is not a local network of this machine alone: no miner may cheat there")
    return network


def start_cheater(network: Network, cheat: type[WorkerPool]) -> None:
    """Start the network's last node as a cheating miner. It stops like any other node."""
    node = network.nodes[-1]
    stop_nodes(network, [node])
    with network.log(node).open("ab") as log:
        process = subprocess.Popen(
            [sys.executable, "-P", Path(__file__).absolute(), cheat.__name__],
            cwd=network.folder,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    write_pid_file(network.pid_file(node), process.pid)
    await_node(network, node)


def await_node(network: Network, node: NodeEntry) -> None:
    deadline = time.monotonic() + START_SECONDS
    while problem := node_status(network, node)["problem"]:
        if time.monotonic() > deadline or running(network, node) is None:
            raise NetworkError(f"{node.name} did not start ({problem}): see {network.log(node)}")
        time.sleep(0.2)


@contextmanager
def network_with_a_liar(folder: Path) -> Iterator[Network]:
    """Run a new network of an honest miner and one with `WrongNumbers`, with short epochs and full slots."""
    usual = NetworkPlan().parameters
    quick = replace(usual, epoch_slots=8, win_numerator=1, win_denominator=1, close_blocks=6)
    network = make_network(folder, NetworkPlan(nodes=2, units=1, workers=1, parameters=quick))
    # With most of the weight, the honest miner makes a block in nearly every slot.
    spec = ChainSpec.load(network.spec)
    honest, liar = spec.miners
    network.spec.write_bytes(replace(spec, miners=(replace(honest, grant=20 * honest.grant), liar)).to_json())
    # Jurors use two engines, and have no time to compile during a case.
    runtime = installed("python")
    source = ProgramSource(runtime.program_id, runtime.path)
    for engine in FIRST, SECOND:
        asyncio.run(compile_program(source, compiled_folder(), engine))
    try:
        start_nodes(network, network.nodes[:1])
        start_cheater(network, WrongNumbers)
        await_node(network, network.nodes[0])
        yield network
    finally:
        stop_nodes(network, network.nodes)


def run_cheater(arguments: list[str]) -> None:
    """Become the last node of the local network in the current folder."""
    cheats = {cheat.__name__: cheat for cheat in (WrongNumbers, SmallerModel)}
    if len(arguments) != 1 or arguments[0] not in cheats:
        sys.exit("error: this module only serves the examples `court` and `inference`: see README.md")
    try:
        network = local_network(Path())
    except NetworkError as error:
        sys.exit(f"error: {error}")
    # A node's own variables could replace the settings that were just checked.
    for name in ("SPEC", "DATA_DIR", "LISTEN", "BOOTSTRAP"):
        os.environ.pop(f"NORIA_{name}", None)
    market.WorkerPool = cheats[arguments[0]]
    self_check.SHARE = 0
    sys.argv[1:] = ["node", "--config", str(network.config(network.nodes[-1]))]
    run_command()


if __name__ == "__main__":
    run_cheater(sys.argv[1:])
