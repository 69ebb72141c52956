"""An owner gets an address that its own browser can reach, from whichever member has one."""

import asyncio
from types import SimpleNamespace

import pytest

from noria.account.providers.node_errors import NodeUnreachable
from noria.hosting.client import gateways

LOCAL = "http://{name}.localhost:8088"
PUBLIC = "https://{name}.apps.example.org"
HERE = "http://127.0.0.1:8545"
THERE = "http://192.0.2.1:8545"
OTHER = "http://192.0.2.2:8545"


@pytest.mark.parametrize(
    ("own", "nodes", "expected"),
    [
        (HERE, {HERE: LOCAL, OTHER: PUBLIC}, "http://notes.localhost:8088"),
        (THERE, {THERE: PUBLIC}, "https://notes.apps.example.org"),
        (THERE, {THERE: LOCAL}, None),
        (HERE, {HERE: None, THERE: LOCAL, OTHER: PUBLIC}, "https://notes.apps.example.org"),
        (HERE, {HERE: None, THERE: "silent", OTHER: PUBLIC}, "https://notes.apps.example.org"),
        (HERE, {HERE: None, THERE: "dead", OTHER: PUBLIC + "/\x1b[2J"}, None),
    ],
)
async def test_the_address_is_at_this_machine_or_at_a_public_gateway(monkeypatch, own, nodes, expected):
    class Node:
        def __init__(self, url, genesis_root=b"g"):
            self.url, self.genesis_root = url, genesis_root

        async def __aenter__(self):
            if nodes[self.url] == "dead":
                raise NodeUnreachable("it is dead")
            if nodes[self.url] == "silent":
                await asyncio.Event().wait()

        async def __aexit__(self, *_):
            pass

        async def ask(self, _method, kind):
            return {"gateway": nodes[self.url]}

    monkeypatch.setattr(gateways, "RpcAccess", Node)
    monkeypatch.setattr(gateways, "ADVISORY_SECONDS", 0.01)
    monkeypatch.setattr(gateways, "interface_addresses", list)
    monkeypatch.setattr(gateways, "load_network", lambda: SimpleNamespace(genesis_root=b"g", rpc_urls=nodes))
    assert await gateways.address_of(Node(own), "notes") == expected


def test_the_advice_allows_for_gateways_that_this_machine_does_not_know():
    advice = gateways.gateway_advice("notes")
    assert advice.startswith("this machine knows no gateway")
    assert "http://notes.localhost:PORT" in advice
