"""Real nodes that host, and an owner who uses the ``noria`` command."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from noria.execution.accounts import dev_accounts
from noria.execution.contract import Hosting
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.devnet.creation import NetworkPlan, make_network
from noria.node.devnet.layout import Network, NodeEntry
from tests.cli.command import noria
from tests.node.networks import LEADER_GRANTS, QUICK, call, started, wait_for

SECONDS = 180


@dataclass
class Owner:
    network: Network
    key_file: Path
    node: int = 0

    def words(self, *words) -> list[str]:
        signs = words[1] not in ("status", "get")
        key = ("--private-key-file", self.key_file) if signs else ()
        return [*map(str, (*words, *key)), "--node", self.network.nodes[self.node].rpc_url]

    def run(self, *words):
        return noria(*self.words(*words))

    def says(self, *words) -> str:
        done = self.run(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def json(self, *words):
        return json.loads(self.says(*words, "--json"))

    def three_members(self, name: str) -> list[NodeEntry]:
        """Wait until three hosts answer and sign, and return them with the leader first."""
        nodes = {node.address.lower(): node for node in self.network.nodes}

        def members() -> list[NodeEntry]:
            hosts = self.json("app", "status", name)["hosts"]
            roles = {address: host["role"] for address, host in hosts.items() if host["answers"]}
            assert sorted(roles.values()) == ["leader", "member", "member"], hosts
            return [nodes[address.lower()] for address in sorted(roles, key=roles.get)]

        return wait_for("three members work", members, SECONDS, pause=3)


@contextmanager
def hosting_network(
    folder: Path, nodes: int, *, first_hosts: bool, lead: int | None = None, **fields
) -> Iterator[Owner]:
    """Run a network whose first node is a gateway, and finalises the chain alone if all others die.

    That node weighs `lead` times as much as each other one. `fields` change the specification.
    """

    def make() -> Network:
        plan = NetworkPlan(nodes=nodes, units=1, workers=1, parameters=QUICK, gateway=0)
        network = make_network(folder / "network", plan)
        spec = ChainSpec.load(network.spec)
        first, *others = spec.miners
        factor = lead or LEADER_GRANTS * len(others)
        first = replace(first, grant=first.grant * factor, bond=first.bond * factor)
        network.spec.write_bytes(replace(spec, miners=(first, *others), **fields).to_json())
        for node in network.nodes[0 if first_hosts else 1 :]:
            with network.config(node).open("a") as config:
                config.write("hosting = true\n")
        return network

    (key_file := folder / "key").write_text(dev_accounts()[0].private_key.hex())
    with started(make) as network:
        query = {"to": f"0x{Hosting.address.hex()}", "data": f"0x{Hosting.encode('miner_count').hex()}"}
        hosts = nodes - (not first_hosts)
        wait_for(
            "all hosts enrol",
            lambda: int(call(network.nodes[0], "eth_call", query, "latest"), 16) == hosts,
            SECONDS,
        )
        yield Owner(network, key_file)
